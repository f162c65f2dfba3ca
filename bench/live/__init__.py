"""`bench.core.cluster.Cluster` implemented with real processes on this machine.

Each cluster has one Toxiproxy, which carries N*(N-1) directed links between nodes and one client link per node. Users
get the addresses of the client links, so ``cut client n1`` also affects their own curl. The bench reads node status
from the real ports, which no network fault affects.

* `cluster`: `LiveCluster`. `capabilities`: the faults it supports.
* `ports`, `disks`, `rlimits`: node resources and their faults.
* `connections`, `workers`: clients.
* `log`, `message_counts`, `bypasses`, `state_digests`, `watchdog`, `waiting`: observation.

This package reaches nodes only through `bench.systems.protocol` and depends on no particular system.
"""
