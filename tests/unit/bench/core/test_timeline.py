"""The timeline in memory."""

from __future__ import annotations

from bench.core.timeline import Killed, Record, Started, StateDigest, Status, Timeline, UnrecordedResponse


def timeline_of(*records: Record) -> Timeline:
    timeline = Timeline(lambda: 0.0)
    for record in records:
        timeline.record(record)
    return timeline


def test_old_observations_are_discarded_except_for_the_last_status_in_each_role() -> None:
    kept = [Started(0, "n1"), Status(3, "n1", 3, "Leader", 1), Status(4, "n1", 4, "Follower", 2), Killed(5, "n1")]
    old = [Status(1, "n1", 1, "Leader", 1), StateDigest(1, "n1", 7, "a"), UnrecordedResponse(2, 0)]
    recent = [StateDigest(10, "n1", 8, "b"), Status(11, "n1", 11, "Follower", 2)]
    timeline = timeline_of(kept[0], *old, *kept[1:], *recent)
    timeline.discard_before(10)
    assert timeline == [*kept, *recent]
    assert timeline.since(10) == recent


def test_a_reader_skips_no_record_while_others_are_discarded() -> None:
    timeline = timeline_of(StateDigest(1, "n1", 7, "a"), Killed(2, "n1"))
    reader = iter(timeline)
    next(reader)
    timeline.discard_before(10)
    assert list(reader) == [Killed(2, "n1")]
