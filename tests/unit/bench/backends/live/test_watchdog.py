"""Detection of failures in the bench itself."""

from __future__ import annotations

import errno
import queue
from collections.abc import Iterable
from contextlib import closing
from pathlib import Path

import pytest

from bench.backends.live import watchdog
from bench.backends.live.watchdog import Watchdog

WAIT_S = 10.0


def nothing() -> Iterable[str]:
    return ()


def first_failure(probe: watchdog.Probe, folder: Path) -> str:
    reported = queue.SimpleQueue[str]()
    with closing(Watchdog(probe, reported.put, folder)):
        return reported.get(timeout=WAIT_S)


def test_a_failure_is_reported_once(tmp_path: Path) -> None:
    probes, reported = queue.SimpleQueue[None](), list[str]()

    def probe() -> Iterable[str]:
        probes.put(None)
        yield "Toxiproxy has ended"

    with closing(Watchdog(probe, reported.append, tmp_path)):
        for _ in range(3):
            probes.get(timeout=WAIT_S)
    assert reported == ["Toxiproxy has ended"]


def test_failure_just_before_close_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watchdog, "POLL_S", WAIT_S)
    reported = list[str]()
    Watchdog(lambda: ["late"], reported.append, tmp_path).close()
    assert reported == ["late"]


def test_descriptor_exhaustion_reports_the_limit(tmp_path: Path) -> None:
    def probe() -> Iterable[str]:
        raise OSError(errno.EMFILE, "Too many open files")

    assert first_failure(probe, tmp_path).startswith("the bench ran out of file descriptors: the limit is ")


def test_full_disk_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watchdog, "MIN_FREE_BYTES", 1 << 62)
    assert first_failure(nothing, tmp_path) == f"the disk of {tmp_path} is full"


def test_close_raises_the_error_that_ended_the_thread(tmp_path: Path) -> None:
    def fail(failure: str) -> None:
        raise OSError(errno.ENOSPC, failure)

    failing = Watchdog(lambda: ["no room"], fail, tmp_path)
    with pytest.raises(OSError, match="no room"):
        failing.close()
