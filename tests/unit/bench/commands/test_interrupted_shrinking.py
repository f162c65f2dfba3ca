"""Ctrl-C and the time limit of `shrink`, on simulated clusters."""

import signal
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from bench.replays import case_file
from bench.search.shrink import ShrinkProgress, shrink_case
from tests.round_cases import case_of, write_rounds
from tests.unit.bench.searches import bench, simulate_clusters


def test_ctrl_c_ends_shrinking_with_the_smallest_case_so_far(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def saved_rounds() -> int:
        (smallest,) = map(case_file.read, tmp_path.rglob("smallest.json"))
        return len(smallest.body.entries)

    def interrupt_once_saved(*arguments: Any) -> Iterator[ShrinkProgress]:
        for progress in shrink_case(*arguments):
            yield progress
            if saved_rounds() == 1:
                signal.raise_signal(signal.SIGINT)

    simulate_clusters(monkeypatch)
    monkeypatch.setattr("bench.search.shrinker.shrink_case", interrupt_once_saved)
    monkeypatch.chdir(tmp_path)
    Path("large.json").write_bytes(case_of("harmless", "once", seeded_bug="commit_old_term").to_json())

    result = bench(tmp_path, f"shrink large.json --rounds {write_rounds(tmp_path).name}")

    assert result.exit_code == 130, result.output
    assert "may reduce it further" in result.output
    assert saved_rounds() == 1
    assert "failed again" not in result.output
    assert "--as-test" in result.output
    assert "before you change the code: " in bench(tmp_path, "show last --as-test").stderr


def test_without_time_to_shrink_the_test_has_the_rounds_as_found(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    simulate_clusters(monkeypatch)
    monkeypatch.setattr("bench.commands.shrink.SHRINK_S", 1e-9)
    monkeypatch.chdir(tmp_path)
    Path("large.json").write_bytes(case_of("harmless", "once", seeded_bug="commit_old_term").to_json())

    output = bench(tmp_path, f"shrink large.json --rounds {write_rounds(tmp_path).name}").output
    assert "kept 2 rounds on 3 nodes: no attempt ended in time" in output

    for source in ("last", *tmp_path.rglob("smallest.json")):
        shown = bench(tmp_path, f"show {source} --as-test")
        assert shown.stdout.count("PlannedRound(") == 2
        assert "No replay has reproduced" in shown.stdout
        assert "bench shrink " in shown.stderr
