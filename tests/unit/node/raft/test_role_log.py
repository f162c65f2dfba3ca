"""Every change of role is logged with its cause."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from node.raft import Heartbeat, Raft, RequestVoteResponse
from node.raft.messages import AnyMessage, SteppedDown, TimeoutNow
from tests.unit.node.raft.servers import NOW, append, candidate, elected, follower

HIGHER_TERM = RequestVoteResponse(sender="n3", recipient="n1", term=5, granted=False, sent_at_s=NOW)
HEARTBEAT = Heartbeat(sender="n2", recipient="n1", term=2, lease_s=0.5, sent_at_s=NOW)


def follower_of_n2() -> Raft:
    node = follower()
    append(node, term=1, prev=(1, 1), terms=[])
    return node


def next_line(node: Raft) -> str:
    """Run the node's timers until it logs a line."""
    for _ in range(100):
        if lines := node.take_effects().log_lines:
            return lines[0]
        node.tick(node.deadline)
    pytest.fail("the node logged nothing")


def test_winner_logs_its_voters() -> None:
    assert elected().take_effects().log_lines == (
        "Candidate in term 2: pre-votes from n1, n2",
        "Leader in term 2: votes from n1, n2",
    )


@pytest.mark.parametrize(
    ("create", "cause"),
    [
        (follower, "election timeout, no known leader"),
        (follower_of_n2, "election timeout, no heartbeat from the leader n2"),
        (candidate, "election timeout, too few votes"),
        (elected, "lease expired"),
    ],
)
def test_timeout_is_logged_as_the_cause(create: Callable[[], Raft], cause: str) -> None:
    node = create()
    node.take_effects()
    assert cause in next_line(node)


@pytest.mark.parametrize(
    ("create", "message", "cause"),
    [
        (elected, HIGHER_TERM, "n3 has a higher term"),
        (candidate, HIGHER_TERM, "n3 has a higher term"),
        (candidate, HEARTBEAT, "n2 is the leader"),
        (follower_of_n2, SteppedDown(sender="n2", recipient="n1", term=1), "n2 stepped down"),
        (follower_of_n2, TimeoutNow(sender="n2", recipient="n1", term=1), "handing over"),
    ],
)
def test_message_is_logged_as_the_cause(create: Callable[[], Raft], message: AnyMessage, cause: str) -> None:
    node = create()
    node.take_effects()
    node.receive(message, NOW)
    assert cause in next_line(node)


@pytest.mark.parametrize(("create", "cause"), [(follower_of_n2, "leader n2 broke"), (elected, "majority broke")])
def test_broken_connection_is_logged_as_the_cause(create: Callable[[], Raft], cause: str) -> None:
    node = create()
    node.take_effects()
    node.report_unreachable("n2", NOW)
    node.report_unreachable("n3", NOW)
    assert cause in next_line(node)
