"""The interface behind which a cluster runs, live or simulated.

* `protocol`: `Backend`, which has the nodes, links, clients and clock of one cluster.
* `state`: the plan, capabilities, evidence and lifecycle that a backend shares with its parts.
* `injector`: the start and end of every fault on a backend, and their records.
* `shards`: one key of each shard.
* `fail_fast`: the checks during a run, which announce a violation once it is certain, or stop the run at it.
"""
