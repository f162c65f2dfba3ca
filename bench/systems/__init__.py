"""The systems under test: their names, their definitions, and the adapters that run their nodes.

`spec` parses a system's name, and `protocol` has the two interfaces that all other code depends on. `bundled`
implements them for the bundled node, and `config` for any other program, defined by a system config or `--command`.
`shipped` has the system configs for etcd, ZooKeeper, Redis and others.
"""
