"""The systems under test: their names, their definitions, and the adapters that run their nodes.

* `spec`: parses a system's name. `protocol`: the two interfaces that all other code depends on.
* `bundled`: the adapter for the bundled node, the only system that can be simulated.
* `config`: the adapter for any other program, defined by a system config or `--command`.
* `shipped`: system configs for etcd, ZooKeeper, Redis and others, one per folder.
* `files`: finds the files that a system config refers to. `bundle`: packs them for another machine.
* `program`, `forkserver`: node processes. `log_files`, `log_format`: their logs.
* `http_request`, `sessions`: shared HTTP code.
* `stacks`: stack dumps of running nodes.
* `direct_traffic`: detects clients that bypass their link. `wire`: decodes the requests of external clients.
"""
