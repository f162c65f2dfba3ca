"""Progress output while toxiproxy-server is built by a fake `go`."""

from __future__ import annotations

from pathlib import Path

import pytest

from bench.commands.common.prerequisites import fetch_programs
from bench.systems.spec import DEFAULT_SYSTEM

BUILDS = """#!/bin/sh
/bin/mkdir -p "$GOBIN"
echo example.com/a >&2
echo built > "$GOBIN/server"
"""


@pytest.fixture
def go(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Make a fake `go` the only program on PATH, the release unreachable, and the cache empty."""
    monkeypatch.delenv("TOXIPROXY_SERVER", raising=False)
    monkeypatch.setattr("faults.install.download.RELEASE", "http://127.0.0.1:9/release")
    monkeypatch.setenv("PATH", str(tmp_path / "path"))
    for home in ("HOME", "XDG_CACHE_HOME"):
        monkeypatch.setenv(home, str(tmp_path / "home"))
    script = tmp_path / "path" / "go"
    script.parent.mkdir()
    script.touch(0o755)
    script.write_text(BUILDS)
    return script


def test_piped_progress_shows_only_start_and_end(go: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert fetch_programs(DEFAULT_SYSTEM).read_text() == "built\n"
    out, err = capsys.readouterr()
    began, ended = err.splitlines()
    assert out == ""
    assert began.startswith("first use: installing toxiproxy-server 2.13.0 in ")
    assert ended.startswith("go install: toxiproxy-server 2.13.0 is in the cache after ")


def test_cached_program_prints_nothing(go: Path, capsys: pytest.CaptureFixture[str]) -> None:
    fetch_programs(DEFAULT_SYSTEM)
    capsys.readouterr()
    fetch_programs(DEFAULT_SYSTEM)
    assert capsys.readouterr() == ("", "")
