"""Message storms and dropped requests. `bench.checkers.liveness` checks that a healthy majority makes progress."""

from __future__ import annotations

from bench.simulated.invariants.ledger import Ledger
from bench.simulated.invariants.violation import violated
from node.raft import Role
from node.server import ClientRequest, Consistency, MakeSnapshot, Read, TransferLeadership

MOST_ROUNDS = 20_000
"""In which a server may send something in `ledger.COUNTED_S` although it has nothing to do. A correct one does so some
hundred times, and some thousand when a link brings it all that it held back."""


def nobody_talks_for_nothing(ledger: Ledger, name: str) -> None:
    """A server that has nothing to write and is asked nothing sends its heartbeats and no more. One that answers each
    answer, or owes another one at every instant, would keep all busy, and an exploration would never end."""
    server = ledger.servers[name]
    if server.rounds > MOST_ROUNDS:
        words = f"{name} has sent messages {server.rounds} times since {server.counted_since_s:.3f}"
        violated(nobody_talks_for_nothing, f"{words}, and had nothing to write and no question to answer", [name])


def nobody_waits_in_vain(ledger: Ledger, name: str, question: ClientRequest, busy: bool) -> None:
    """A client that waits at a server that can do nothing for it is told so, and does not have to time out.

    Called when a question's time is over. A leader may wait for others, and one that hands over for its successor; a
    stale read or a snapshot waits for nobody. A `busy` server may not have taken the question in yet.
    """
    leads = ledger.servers[name].role is Role.LEADER
    waits_for_nobody = isinstance(question, MakeSnapshot) or (
        isinstance(question, Read) and question.consistency is Consistency.DEFAULT
    )
    if not busy and (waits_for_nobody or not (leads or isinstance(question, TransferLeadership))):
        violated(
            nobody_waits_in_vain, f"{name}, which leads: {leads}, has never answered {question}", [name], since_s=0.0
        )


def questions_are_answered_in_the_end(name: str, question: ClientRequest) -> None:
    """With every fault over, each question that reached a live server has an answer."""
    violated(questions_are_answered_in_the_end, f"{name} has not answered {question}", [name], since_s=0.0)
