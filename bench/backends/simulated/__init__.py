"""A deterministic simulator: the real server in virtual time, on one thread, from one seed.

`node.server` uses no clock, thread, socket or file, so this package can model them all with an event queue. A second of
virtual time takes a few milliseconds.

Determinism
-----------
The same seed and version give the same events on any machine and any Python from 3.11 on; the tests compare digests. So
nothing here reads the wall clock or depends on hash order. Each component has its own random generator, derived from
the seed and a name. Delays use only sums and products, because the last bit of a logarithm depends on the platform.

The server, state machine, endpoints, scenarios, workloads and checkers are the real ones. The driver thread, wire
format, sockets and SQLite are not simulated; unit tests and live runs cover them.

Modules
-------
* `engine`, `clock`: the event queue and the nodes' drifting clocks.
* `network`, `disk`: the live faults, plus message loss, duplication, reordering and torn writes.
* `process`: the counterpart of `node.driver`. `requests`, `http_server`: HTTP without sockets.
* `node`, `environment`: one node, and the state that nodes share, including the run's digest.
* `simulator`: the whole simulation.
* `backend`, `clients`: the `Backend` and the workload clients that scenarios use.
* `mechanisms`: its processes, disks and links, as faults see them.
* `observer`: hooks for every event, which the invariants in tools/fuzz_node use.
* `seeded_bugs`: the descriptions of the seeded bugs.
"""
