"""Ctrl-C and the time limit of `shrink`, and going on after them, on simulated clusters."""

import signal
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from bench.core.case import Case
from bench.replays import case_file
from bench.runs import store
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


@pytest.mark.parametrize("name", ["", "case.json"], ids=["run", "its case"])
def test_shrinking_a_run_again_goes_on_from_its_smallest_case(
    name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def smallest_cases() -> dict[Path, Case]:
        return {file: case_file.read(file) for file in tmp_path.rglob("smallest.json")}

    simulate_clusters(monkeypatch)
    monkeypatch.chdir(tmp_path)
    Path("large.json").write_bytes(case_of("harmless", "once", seeded_bug="commit_old_term").to_json())
    rounds = f"--rounds {write_rounds(tmp_path).name}"
    bench(tmp_path, f"shrink large.json {rounds}")
    ((file, first),) = smallest_cases().items()
    manifest = file.with_name(store.MANIFEST)
    manifest.write_text(manifest.read_text().replace('"simulated"', '"live"'))  # Shrinking reuses only a live run.

    output = bench(tmp_path, f"shrink {file.parent / name} {rounds} --for 0s").output

    assert f"going on from {file.relative_to(tmp_path)}" in output
    cases = smallest_cases()
    assert cases.pop(file) == first
    (second,) = cases.values()
    assert (second.body, second.found) == (first.body, first.found)
    assert len(second.body.entries) == 1
