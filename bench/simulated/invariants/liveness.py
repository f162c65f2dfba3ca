"""Message storms and dropped requests. `bench.checkers.liveness` checks that a healthy majority makes progress."""

from __future__ import annotations

from bench.simulated.invariants.ledger import Ledger
from bench.simulated.invariants.violation import violated
from node.raft import Role
from node.server import ClientRequest, Consistency, MakeSnapshot, Read, TransferLeadership

MOST_ROUNDS = 20_000
"""Maximum steps per `COUNTED_S` in which an idle server sends messages. A correct server takes hundreds, or thousands
after a held link heals."""


def nobody_talks_for_nothing(ledger: Ledger, name: str) -> None:
    """Check that an idle server sends little but heartbeats. A message loop would stall the exploration."""
    server = ledger.servers[name]
    if server.rounds > MOST_ROUNDS:
        words = f"{name} has sent messages {server.rounds} times since {server.counted_since_s:.3f}"
        violated(nobody_talks_for_nothing, f"{words} without new entries or client requests", [name])


def nobody_waits_in_vain(ledger: Ledger, name: str, question: ClientRequest, busy: bool) -> None:
    """Check that a request timed out only because the server was waiting for other nodes.

    A leader may wait for its followers, and a former leader for its successor. Stale reads and snapshots are local. A
    `busy` server may not have read the request yet.
    """
    leads = ledger.servers[name].role is Role.LEADER
    waits_for_nobody = isinstance(question, MakeSnapshot) or (
        isinstance(question, Read) and question.consistency is Consistency.DEFAULT
    )
    if not busy and (waits_for_nobody or not (leads or isinstance(question, TransferLeadership))):
        violated(
            nobody_waits_in_vain,
            f"{name}, {'the' if leads else 'not the'} leader, has never answered {question}",
            [name],
            since_s=0.0,
        )


def questions_are_answered_in_the_end(name: str, question: ClientRequest) -> None:
    """Report a request that a running server has not answered after all faults have healed."""
    violated(questions_are_answered_in_the_end, f"{name} has not answered {question}", [name], since_s=0.0)
