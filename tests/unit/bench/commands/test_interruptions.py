"""A command that saves its work after a signal still exits with that signal's status."""

from __future__ import annotations

import signal
from pathlib import Path

import pytest
from click.testing import CliRunner

from bench.commands.main import cli
from tests.unit.bench.cases import shorten_schedules

EXPLORE = "explore --jobs 1 --nodes 2 --seeds 2 --flaw forget_vote"


@pytest.mark.parametrize(
    ("command", "number", "status"),
    [
        ("shrink last --jobs 1", signal.SIGTERM, 143),
        ("shrink last --jobs 1", signal.SIGINT, 130),
        (EXPLORE, signal.SIGTERM, 143),
        (f"{EXPLORE} --keep-going", signal.SIGINT, 130),
    ],
)
def test_signal_while_shrinking_keeps_the_case_and_sets_the_status(
    command: str, number: int, status: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    shorten_schedules(monkeypatch, 1)
    runner = CliRunner(env={"BENCH_RUNS": str(tmp_path)})
    assert runner.invoke(cli, f"{EXPLORE} --no-shrink").exit_code == 1
    monkeypatch.setattr("bench.search.worlds.shrink", lambda *_: signal.raise_signal(number))
    result = runner.invoke(cli, command)
    assert (result.exit_code, "smallest.json" in result.output) == (status, True), result.output
