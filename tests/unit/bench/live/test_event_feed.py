"""What happened lately, as a page and a terminal are told it."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from bench.live.event_feed import MOST, TAIL_BYTES, EventFeed

LEADS = "n1      1.5000 INFO    node.driver: Leader in term 2\n"


@pytest.fixture
def log(tmp_path: Path) -> Path:
    file = tmp_path / "cluster.log"
    file.write_text(LEADS)
    return file


def add(log: Path, text: str) -> None:
    with log.open("a") as stream:
        stream.write(text)


def test_what_nodes_log_and_what_the_bench_does_is_told_in_one_order_and_once(log: Path) -> None:
    done: list[dict[str, Any]] = [{"at_s": 1.0, "event": "kill", "node": "n3"}, {"at_s": 2.0, "event": "scenario_end"}]
    happenings = EventFeed(log, done)
    assert happenings.after(0) == [(1, 1.0, "n3", "was killed"), (2, 1.5, "n1", "Leader in term 2")]
    assert happenings.after(2) == []
    add(log, "n2     12.2500 WARNING node.disk: slow <b>\n  a traceback\n")
    assert happenings.after(2) == [(3, 12.25, "n2", "WARNING: slow <b>")]
    assert len(happenings.after(0)) == 3, "who comes later is told of what was before"


def test_a_line_that_is_being_written_is_told_when_it_is_whole(log: Path) -> None:
    happenings = EventFeed(log, [])
    happenings.after(0)
    add(log, LEADS[:30])
    assert happenings.after(1) == []
    add(log, LEADS[30:])
    assert [one.what for one in happenings.after(1)] == ["Leader in term 2"]


def test_of_a_log_that_nobody_has_read_for_long_the_end_is_told(log: Path) -> None:
    add(log, LEADS * (TAIL_BYTES // len(LEADS)) + LEADS.replace("term 2", "term 3"))
    told = EventFeed(log, []).after(0)
    assert (len(told), told[-1].what) == (MOST, "Leader in term 3")
