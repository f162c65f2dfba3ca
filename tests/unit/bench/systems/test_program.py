"""Log files are followed from their present end, through rotation and truncation. A large output is shortened."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from bench.systems import program
from bench.systems.program import GAP, MAX_LINE_CHARS, LogFiles, OutputFile


@pytest.fixture
def logs(tmp_path: Path) -> Iterator[LogFiles]:
    (tmp_path / "a.log").write_text("old\n")
    with closing(LogFiles(["*.log", "absent"], tmp_path, tmp_path / "stdout.log")) as files:
        yield files


def new_text(logs: LogFiles) -> str:
    return "".join(data.decode() for _, data in logs.read())


def test_only_new_lines_are_read_and_only_once(tmp_path: Path, logs: LogFiles) -> None:
    (tmp_path / "a.log").write_text("old\nnew\n")
    (tmp_path / "b.log").write_text("other\n")
    (tmp_path / "stdout.log").write_text("output\n")
    assert [new_text(logs), new_text(logs)] == ["new\nother\n", ""]
    assert logs.unmatched == ["absent"]


@pytest.mark.parametrize("text", ["x\n", "longer than before\n"])
def test_rewritten_file_is_read_from_its_start(tmp_path: Path, logs: LogFiles, text: str) -> None:
    (tmp_path / "a.log").write_text(text)
    assert new_text(logs) == text


def test_rotated_file_is_read_to_its_end(tmp_path: Path, logs: LogFiles) -> None:
    (tmp_path / "a.log").write_text("old\nlast\n")
    (tmp_path / "a.log").rename(tmp_path / "a.log.1")
    (tmp_path / "a.log").write_text("first\n")
    assert new_text(logs) == "last\nfirst\n"


@pytest.mark.parametrize("chunk_bytes", [77, 5000])
def test_a_large_output_keeps_its_ends_and_its_long_lines(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, chunk_bytes: int
) -> None:
    monkeypatch.setattr(program, "KEPT_BYTES", 100)
    monkeypatch.setattr(program, "MAX_OUTPUT_BYTES", 1000)
    lines = [b"line %d\n" % number for number in range(5000)]
    for number in 1000, 3000:
        lines[number] = b"%d" % number * MAX_LINE_CHARS + b"\n"
    data = b"".join(lines)
    output = OutputFile(tmp_path / "stdout.log", drops_old=True)
    for start in range(0, len(data), chunk_bytes):
        output.append(data[start : start + chunk_bytes])
    kept = output.path.read_bytes().splitlines(keepends=True)
    kept.remove(GAP)
    assert len(kept) < 200
    assert kept == list(filter(set(kept).__contains__, lines))
    assert {*lines[:10], lines[1000], lines[3000], *lines[-5:]} <= set(kept)
