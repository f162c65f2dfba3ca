"""Tests for the pace of status polls."""

from __future__ import annotations

from bench.core.timeline import Status
from bench.live.poll_pace import PollPace


def polls(pace: PollPace, second: int, term: int = 1) -> int:
    """Offer ten turns during this second, and count those taken."""
    return sum(pace.take_turn(second + tenth / 10, [Status(0.0, "n1", 0.0, "Leader", term)]) for tenth in range(10))


def test_polls_slow_down_until_a_fault_or_a_new_term() -> None:
    pace = PollPace()
    first, *_, calm = (polls(pace, second) for second in range(60))
    assert 2 <= calm <= 3 < 7 <= first
    pace.note_change(60.0)
    assert polls(pace, 60) >= 7
    assert polls(pace, 70) <= 3
    assert polls(pace, 71, term=2) >= 7


def test_a_change_makes_a_poll_due_at_once() -> None:
    pace = PollPace()
    assert [pace.take_turn(5.0, []) for _ in range(2)] == [True, False]
    pace.note_change(5.0)
    assert pace.take_turn(5.0, [])
