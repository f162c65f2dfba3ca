from __future__ import annotations

import io
from pathlib import Path

import msgspec
import pytest

from node.records import Leased, Stopped
from node.trace import Trace

FIRST, SECOND = Stopped(at_s=1.0, term=1), Stopped(at_s=2.0, term=2)


class RecordingStream(io.BytesIO):
    """A stream that records each write, or fails if `full`."""

    def __init__(self, *, full: bool = False) -> None:
        super().__init__()
        self.written: list[bytes] = []
        self._full = full

    def write(self, data: bytes) -> int:  # type: ignore[override]
        if self._full:
            raise OSError("no space left on device")
        self.written.append(data)
        return len(data)


def lines_of(file: Path) -> list[float]:
    return [msgspec.json.decode(line)["at_s"] for line in file.read_bytes().splitlines()]


def test_lines_are_appended_unbuffered(tmp_path: Path) -> None:
    for incarnation in (1, 2):
        trace = Trace(tmp_path / "trace")
        trace.write([FIRST, SECOND])
        trace.write([])
        assert lines_of(tmp_path / "trace") == [1, 2] * incarnation
        trace.close()


def test_round_is_written_in_one_call(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A concurrent reader sees all of a round or none of it."""
    calls = RecordingStream()
    monkeypatch.setattr(Path, "open", lambda *_, **__: calls)
    trace = Trace(Path("trace"))
    trace.write([FIRST, SECOND])
    trace.write([])
    (written,) = calls.written
    assert written.count(b"\n") == 2
    assert written.endswith(b"\n")


def test_restart_after_torn_line_starts_new_line(tmp_path: Path) -> None:
    """Otherwise the first new record would be unreadable too."""
    file = tmp_path / "trace"
    file.write_bytes(b'{"event":"stop","at_s":0.5,"term":1}\n{"event":"stop","at')
    for incarnation in (1, 2):
        trace = Trace(file)
        trace.write([FIRST])
        trace.close()
        assert len(file.read_bytes().splitlines()) == 2 + incarnation
    assert [msgspec.json.decode(line)["at_s"] for line in file.read_bytes().splitlines()[2:]] == [1, 1]


def test_partial_write_is_not_treated_as_success(monkeypatch: pytest.MonkeyPatch) -> None:

    class NearlyFullStream(RecordingStream):
        def write(self, data: bytes) -> int:  # type: ignore[override]
            self._full = len(self.written) == 1
            return super().write(data[:10])

    disk = NearlyFullStream()
    monkeypatch.setattr(Path, "open", lambda *_, **__: disk)
    with pytest.raises(OSError, match="no space"):
        Trace(Path("trace")).write([FIRST])


def test_write_error_propagates(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Path, "open", lambda *_, **__: RecordingStream(full=True))
    with pytest.raises(OSError, match="no space"):
        Trace(Path("trace")).write([FIRST])


def test_times_are_relative_to_zero_and_keep_raw_clock(tmp_path: Path) -> None:
    trace = Trace(tmp_path / "trace", zero_s=1000.5)
    trace.write([Leased(at_s=1001.0, term=1, until_s=1003.0), Leased(at_s=1001.25, term=1, until_s=None)])
    trace.close()
    lines = [msgspec.json.decode(line) for line in (tmp_path / "trace").read_bytes().splitlines()]
    assert lines == [
        {"event": "lease", "at_s": 0.5, "term": 1, "until_s": 2.5, "monotonic_s": 1001.0},
        {"event": "lease", "at_s": 0.75, "term": 1, "until_s": None, "monotonic_s": 1001.25},
    ]


def test_without_a_file_records_are_not_even_read() -> None:
    records = iter([FIRST])
    trace = Trace(None)
    trace.write(records)
    trace.close()
    assert list(records) == [FIRST]
