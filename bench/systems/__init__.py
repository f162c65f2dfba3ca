"""The systems under test: their names, their definitions, and the adapters that run their nodes.

* `spec`: a system's name, parsed. It leads to the two interfaces in `protocol`, on which all other code depends.
* `konsul`, `konsul_http`: the bundled node, the only one that can be simulated.
* `config`: any other program, described by a TOML file or `--command`.
* `shipped`: such system configs of etcd, ZooKeeper, Redis and others, a folder each.
* `files`: the files that a system config mentions. `bundle`: their content, for another machine.
* `program`, `module`, `forkserver`: node processes. `http_request`, `sessions`: shared HTTP code.
* `stacks`: the stacks of any node's processes.
* `direct_traffic`: clients that bypass their link. `wire`: what the requests of other clients write.
"""
