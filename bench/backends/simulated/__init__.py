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
"""
