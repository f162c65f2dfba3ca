"""Checks that run after every event of a simulation.

Raft's rules for terms, votes, roles, commits and membership are stated once, in `bench.checkers.traces.rules`.
`Invariants` applies them to each trace record as a node writes it. The invariants in this package add only what traces
cannot show: disks, log contents, messages, match indexes, state machines and the log positions of client responses.

An invariant is a function that reads the `Ledger` and one event, and raises on a violation. It changes nothing, and its
cost does not grow with the length of the run. `watch` checks each event first and records it in the ledger afterwards.

A step is checked once it is durable, because until then a crash can undo it.
Reports quote the first paragraph of an invariant's docstring, so that paragraph must state the property.
"""

from tools.fuzz_node.invariants.ledger import Ledger
from tools.fuzz_node.invariants.watch import Invariants

__all__ = ["Invariants", "Ledger"]
