"""The `bench.core.backend.Backend` of real processes on this machine.

Each cluster has one Toxiproxy, which carries N*(N-1) directed links between nodes and one client link per node. Users
get the addresses of the client links, so ``cut client n1`` also affects their own curl. The bench reads node status
from the real ports, which no network fault affects.

* `backend`: `LiveBackend` and `LiveCluster`. `capabilities`: the faults that they support.
* `node`, `startup`, `exits`, `membership`: the life of a node.
* `layout`, `ports`, `files`, `disks`, `rlimits`: node resources and their faults.
* `connections`, `workers`: clients.
* `log`, `message_counts`, `bypasses`, `statuses`, `monitoring`, `watchdog`, `waiting`: observation.

This package reaches nodes only through `bench.systems.protocol` and depends on no particular system.
"""
