"""The bench notices when something fails that it provides itself."""

from __future__ import annotations

import errno
import queue
from collections.abc import Iterable
from contextlib import closing
from pathlib import Path

import pytest

from bench.live import watchdog
from bench.live.watchdog import Watchdog

WAIT_S = 10.0


def nothing() -> Iterable[str]:
    return ()


def first_of(look: watchdog.Look, folder: Path) -> str:
    """The first failure that is reported."""
    reported = queue.SimpleQueue[str]()
    with closing(Watchdog(look, reported.put, folder)):
        return reported.get(timeout=WAIT_S)


def test_a_failure_is_reported_once(tmp_path: Path) -> None:
    looks, reported = queue.SimpleQueue[None](), list[str]()

    def look() -> Iterable[str]:
        looks.put(None)
        yield "Toxiproxy has ended"

    with closing(Watchdog(look, reported.append, tmp_path)):
        for _ in range(3):
            looks.get(timeout=WAIT_S)
    assert reported == ["Toxiproxy has ended"]


def test_what_fails_just_before_the_end_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watchdog, "LOOK_S", WAIT_S)
    reported = list[str]()
    Watchdog(lambda: ["late"], reported.append, tmp_path).close()
    assert reported == ["late"]


def test_a_bench_that_cannot_open_files_says_how_many_it_may_have(tmp_path: Path) -> None:
    def look() -> Iterable[str]:
        raise OSError(errno.EMFILE, "Too many open files")

    assert first_of(look, tmp_path).startswith("the bench ran out of file descriptors: it may have ")


def test_a_full_disk_is_noticed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watchdog, "LEAST_BYTES", 1 << 62)
    assert first_of(nothing, tmp_path) == f"the disk of {tmp_path} is full"


def test_a_bench_that_is_held_up_notices(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watchdog, "STARVED_S", 0.0)
    assert first_of(nothing, tmp_path).startswith("the bench got no processor time for ")


def test_what_ends_the_watchdog_is_raised_in_the_end(tmp_path: Path) -> None:
    def fail(failure: str) -> None:
        raise OSError(errno.ENOSPC, failure)

    found = Watchdog(lambda: ["no room"], fail, tmp_path)
    with pytest.raises(OSError, match="no room"):
        found.close()
