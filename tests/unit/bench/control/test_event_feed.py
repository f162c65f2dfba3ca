"""The merged feed of node logs and bench actions."""

from __future__ import annotations

from pathlib import Path

import pytest

from bench.control.event_feed import MAX_EVENTS, TAIL_BYTES, EventFeed
from bench.core.timeline import Killed, ScenarioEnded, Timeline
from faults.kinds import Pause
from tests.unit.bench.records import active

LEADER_LINE = "n1      1.5000 INFO    node.driver: Leader in term 2\n"


@pytest.fixture
def log(tmp_path: Path) -> Path:
    file = tmp_path / "cluster.log"
    file.write_text(LEADER_LINE)
    return file


def add(log: Path, text: str) -> None:
    with log.open("a") as stream:
        stream.write(text)


def test_log_and_timeline_are_merged_in_order_without_duplicates(log: Path) -> None:
    timeline = Timeline(lambda: 0.0)
    timeline.record(Killed(1.0, "n3"))
    feed = EventFeed(log, timeline)
    timeline.record(ScenarioEnded(2.0))
    assert feed.after(0) == [(1, 1.0, "n3", "was killed"), (2, 1.5, "n1", "Leader in term 2")]
    assert feed.after(2) == []
    add(log, "n2     12.2500 WARNING node.disk: slow <b>\n  a traceback\n")
    assert feed.after(2) == [(3, 12.25, "n2", "WARNING: slow <b>")]
    assert len(feed.after(0)) == 3, "a new reader gets earlier events"


def test_partial_line_is_reported_once_complete(log: Path) -> None:
    feed = EventFeed(log, Timeline(lambda: 0.0))
    feed.after(0)
    add(log, LEADER_LINE[:30])
    assert feed.after(1) == []
    add(log, LEADER_LINE[30:])
    assert [event.message for event in feed.after(1)] == ["Leader in term 2"]


def test_long_log_yields_only_its_tail(log: Path) -> None:
    add(log, LEADER_LINE * (TAIL_BYTES // len(LEADER_LINE)) + LEADER_LINE.replace("term 2", "term 3"))
    events = EventFeed(log, Timeline(lambda: 0.0)).after(0)
    assert len(events) == MAX_EVENTS
    assert events[-1].message == "Leader in term 3"


def test_a_fault_of_several_nodes_names_them_all(log: Path) -> None:
    timeline = Timeline(lambda: 0.0)
    timeline.record(*active(Pause(("n2", "n3")), 1.0))
    assert EventFeed(log, timeline).after(0)[0] == (1, 1.0, "n2,n3", "were paused")


def test_a_line_of_json_is_shown_as_text(log: Path) -> None:
    line = r'{"level":"warn","ts":"2026-01-01T00:00:00Z","msg":"lost leader","term":2,"stacktrace":"main\n\tmain.go"}'
    add(log, f"n2      2.0000 INFO    log: {line}\n")
    assert EventFeed(log, Timeline(lambda: 0.0)).after(1) == [(2, 2.0, "n2", "warn: lost leader [term=2]")]
