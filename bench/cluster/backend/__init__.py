"""The interface of the live and simulated backends, and the code that they share.

* `protocol`: `Backend`, which has the nodes, links, clients and clock of one cluster.
* `state`: the plan, capabilities, evidence and lifecycle that a backend shares with its parts.
* `injector`: begins, ends and records every fault.
* `shards`: finds one key per shard.
* `fail_fast`: checks a run in progress, and can stop it at the first violation.
"""
