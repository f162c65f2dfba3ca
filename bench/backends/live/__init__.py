"""The `bench.cluster.backend.protocol.Backend` of real processes on this machine.

Toxiproxy carries the N*(N-1) directed links between a cluster's nodes, and one client link per node. Users get the
addresses of the client links, so ``cut client n1`` also affects their own curl. The bench reads node status from the
real ports, which no network fault affects.

`backend` connects the other modules, and none of them imports it. They share `state`. Faults act on `processes`,
`disks` and `links`. This package reaches nodes only through `bench.systems.protocol`.
"""
