"""A command that saves its work after a signal still exits with that signal's status."""

from __future__ import annotations

import signal
from pathlib import Path

import pytest
from click.testing import CliRunner

from bench.commands.main import cli
from tests.unit.bench.searches import FAILING_SEARCH, SHORT_ROUND_FILE, simulate_clusters

EXPLORE = f"{FAILING_SEARCH} --seeds 1"
SHRINK = f"shrink last --rounds {SHORT_ROUND_FILE}"


@pytest.mark.parametrize(
    ("command", "number", "status"),
    [
        (SHRINK, signal.SIGTERM, 143),
        (SHRINK, signal.SIGINT, 130),
        (EXPLORE, signal.SIGTERM, 143),
        (f"{EXPLORE} --keep-going", signal.SIGINT, 130),
    ],
)
@pytest.mark.usefixtures("light_load")
def test_signal_while_shrinking_keeps_the_case_and_sets_the_status(
    command: str, number: int, status: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    simulate_clusters(monkeypatch)
    runner = CliRunner(env={"BENCH_RUNS": str(tmp_path)})
    if command == SHRINK:
        assert runner.invoke(cli, f"{EXPLORE} --no-shrink").exit_code == 1
    monkeypatch.setattr("bench.search.shrinker.shrink_case", lambda *_: signal.raise_signal(number))
    result = runner.invoke(cli, command)
    assert result.exit_code == status, result.output
    assert "smallest.json" in result.output
