"""The `bench.cluster.backend.protocol.Backend` of real processes on this machine.

Toxiproxy carries the N*(N-1) directed links between a cluster's nodes, and one client link per node. Users get the
addresses of the client links, so ``cut client n1`` also affects their own curl. The bench reads node status from the
real ports, which no network fault affects.

The modules are listed from the lowest layer up. `backend` connects the others, and none of them imports it.

* `layout`, `ports`: the addresses and folders of a cluster. `capabilities`: the faults that it supports.
* `state`: the system adapter, files, evidence and clock that all parts share.
* `node`, `application`: one node, and one user program. Both are a `program`, a process with its faults.
  `versions`: upgrades and downgrades.
* `links`: Toxiproxy and datagrams, with `bypasses`. `disks`: the data folders.
* `toxiproxy_api`: the user's own changes to Toxiproxy.
* `joins`: adding members. `triggers`: faults at a file syscall or a log line.
* `processes`: the starts, stops and exits of all nodes.
* `connections`, `clients`: the bench's clients. `external_clients`: other clients, such as curl.
* `waiting`: polling for a condition. `startup`: the waits during the cluster's first start.
* `statuses`, `log`, `stacks`, `watchdog`: the observers of statuses, output, threads and the bench itself.
* `monitoring`: Prometheus.
* `backend`: `LiveBackend` and `LiveCluster`.

This package reaches nodes only through `bench.systems.protocol`.
"""
