"""The stored results of searches: resuming, shards and merging."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from concurrent.futures import Executor
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result
from hypothesis import given
from hypothesis import strategies as st

from bench.commands.main import cli
from bench.core.case import Case
from bench.core.verdict import Finding, Verdict, Visibility
from bench.live.waiting import wait_until
from bench.runs import case_file
from bench.search.case_result import CaseResult, simulate
from bench.search.cases import SearchSpace
from bench.search.explore import Search, run_chunk
from bench.search.pool import WorkerPool
from bench.search.reductions import size
from bench.search.search_result import read
from bench.search.seeds import count, difference, ranges_of, union
from bench.search.worlds import Live
from bench.systems.spec import SystemSpec
from faults.errors import UserError
from tests.unit.bench.cases import shorten_schedules

EXPLORE = "explore --jobs 1 --nodes 2 --json"
TWO_VIOLATIONS = f"{EXPLORE} --seeds 40 --flaw count_own_vote_twice --no-shrink"


@pytest.fixture(autouse=True)
def short_schedules(monkeypatch: pytest.MonkeyPatch) -> None:
    shorten_schedules(monkeypatch, 2)


def bench(runs: Path, command: str) -> Result:
    return CliRunner().invoke(cli, command, env={"BENCH_RUNS": str(runs)})


def output(runs: Path, command: str) -> Any:
    return json.loads(bench(runs, command).stdout)


def stored(runs: Path) -> dict[str, Any]:
    """Return the content of the stored files, apart from whether shards have produced it."""
    files = runs.glob("searches/*/*.json")
    return {file.name: json.loads(file.read_bytes()) | {"is_sharded": None} for file in files}


@given(st.sets(st.integers(0, 20)), st.sets(st.integers(0, 20)))
def test_ranges_behave_like_sets(first: set[int], second: set[int]) -> None:
    ranges = ranges_of(sorted(first)), ranges_of(sorted(second))
    assert union(*ranges) == ranges_of(sorted(first | second))
    assert difference(*ranges) == ranges_of(sorted(first - second))
    assert count(ranges[0]) == len(first)


def test_merged_shards_equal_the_whole_in_any_order_and_with_repeats(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    shorten_schedules(monkeypatch, 1)
    whole = output(tmp_path / "whole", f"{TWO_VIOLATIONS} --keep-going")
    assert len(whole["search"]["violations"]) == 2
    shards = [output(tmp_path / str(index), f"{TWO_VIOLATIONS} --shard {index}/3") for index in (1, 2, 3)]
    assert [shard["schedules"] for shard in shards] == [13, 13, 14]
    merged = bench(tmp_path / "merged", "runs merge " + " ".join(str(tmp_path / index) for index in "3121"))
    assert merged.exit_code == 1
    assert stored(tmp_path / "merged") == stored(tmp_path / "whole")


def test_merge_keeps_the_smallest_case(tmp_path: Path) -> None:
    command = f"{EXPLORE} --seeds 2 --flaw forget_vote"
    found = output(tmp_path / "found", f"{command} --shard 1/2 --no-shrink")["search"]
    shrunk = output(tmp_path / "shrunk", f"{command} --shard 2/2")["search"]
    (merged,) = output(tmp_path / "merged", f"runs merge {tmp_path} --json")
    large, small, kept = (Path(result["violations"][0]["file"]) for result in (found, shrunk, merged))
    assert kept.read_bytes() == small.read_bytes()
    assert size(case_file.load(kept)).faults == 0 < size(case_file.load(large)).faults
    assert bench(tmp_path, f"replay {kept}").exit_code == 1
    assert "shrinking" not in bench(tmp_path / "merged", f"{command} --resume").output


def test_missing_shard_is_listed_and_is_all_that_runs_afterwards(tmp_path: Path) -> None:
    bench(tmp_path / "shard", f"{EXPLORE} --seeds 6 --shard 2/3")
    assert "not run: 0-1, 4-5" in bench(tmp_path, f"runs merge {tmp_path / 'shard'}").output
    rest = output(tmp_path, f"{EXPLORE} --seeds 6 --resume")
    assert (rest["schedules"], rest["search"]["not_run"], rest["search"]["verdict"]) == (4, [], "VALID")


@pytest.mark.parametrize(("present", "missing"), [("1", "1-2"), ("13", "1"), ("233", "0"), ("123", None)])
def test_merge_is_unknown_while_a_shard_is_missing(tmp_path: Path, present: str, missing: str | None) -> None:
    for shard in present:
        assert bench(tmp_path / "shards" / shard, f"{EXPLORE} --seeds 3 --shard {shard}/3").exit_code == 0
    result = bench(tmp_path / "merged", f"runs merge {tmp_path / 'shards'} --json")
    assert (result.exit_code, json.loads(result.stdout)[0]["verdict"]) == ((2, "UNKNOWN") if missing else (0, "VALID"))
    assert (f"no shard reported {missing};" in result.stderr) == bool(missing)


@pytest.mark.parametrize(("first_not_run", "status"), [(2, 2), (3, 0)])
def test_shard_that_ended_early_is_missing_only_without_any_seed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, first_not_run: int, status: int
) -> None:
    def interrupt(case: Case, visibility: Visibility) -> CaseResult:
        if case.seed == first_not_run:
            raise KeyboardInterrupt
        return simulate(case, visibility)

    monkeypatch.setattr("bench.search.worlds.simulate", interrupt)
    for shard in "12":
        bench(tmp_path / "shards" / shard, f"{EXPLORE} --seeds 4 --shard {shard}/2")
    assert bench(tmp_path / "merged", f"runs merge {tmp_path / 'shards'}").exit_code == status


@pytest.mark.parametrize("options", ["", "--keep-going", "--shard 1/2"])
def test_interrupted_search_resumes(tmp_path: Path, options: str) -> None:
    def interrupt_at_second_seed(case: Case, visibility: Visibility) -> CaseResult:
        if case.seed == 1:
            raise KeyboardInterrupt
        return simulate(case, visibility)

    command = f"{EXPLORE} --seeds {6 if 'shard' in options else 3} {options}"
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("bench.search.worlds.simulate", interrupt_at_second_seed)
        interrupted = bench(tmp_path, command)
    assert (interrupted.exit_code, "the same command with --resume" in interrupted.stderr) == (130, True)
    resumed = bench(tmp_path, f"{command} --resume")
    assert "with 1 of 3 seeds done earlier: 2 to run" in resumed.stderr
    document = json.loads(resumed.stdout)
    assert (resumed.exit_code, document["schedules"], document["search"]["done"]) == (0, 2, [[0, 2]])


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_killed_search_resumes(tmp_path: Path, number: int) -> None:
    def done() -> int:
        return sum(count(read(file).done) for file in tmp_path.rglob("search.json"))

    command = f"{EXPLORE} --seeds 100000"
    main = "import bench.search.explore as search, bench.commands.main as cli; search.SAVE_EVERY_S = 0; cli.main()"
    environment = {**os.environ, "BENCH_RUNS": str(tmp_path)}
    with subprocess.Popen([sys.executable, "-c", main, *command.split()], env=environment) as process:
        try:
            wait_until(done, "a seed is stored as done", 60)
        finally:
            process.send_signal(number)
    stored_seeds = done()
    resumed = output(tmp_path, f"{command} --resume --for 1ms")
    assert (resumed["done_earlier"], resumed["schedules"]) == (stored_seeds, 1)


@pytest.mark.parametrize("options", ["", "--keep-going", "--shard 1/1"])
def test_repeated_command_starts_anew_unless_it_is_a_shard(tmp_path: Path, options: str) -> None:
    def fail(case: Case, _: Visibility) -> CaseResult:
        return CaseResult(case, Finding("since_repaired", Verdict.INVALID, ""))

    command = f"{EXPLORE} --seeds 2 {options}"
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("bench.search.worlds.simulate", fail)
        assert bench(tmp_path, command).exit_code == 1
    repeated = output(tmp_path, command)
    expected = (0, 2, "INVALID") if "--shard" in options else (2, 0, "VALID")
    assert (repeated["schedules"], repeated["done_earlier"], repeated["search"]["verdict"]) == expected


def test_resumed_search_continues_past_its_invalid_only_with_keep_going(tmp_path: Path) -> None:
    command = f"{EXPLORE} --seeds 3 --flaw forget_vote --no-shrink --resume"
    assert "nothing to resume" in bench(tmp_path, command).stderr
    stopped = bench(tmp_path, command)
    assert (stopped.exit_code, json.loads(stopped.stdout)["schedules"]) == (1, 0)
    assert "it ended at an INVALID" in stopped.stderr
    assert "no case ran now" in stopped.stderr
    assert output(tmp_path, f"{command} --keep-going")["schedules"] == 2


def test_merges_add_up(tmp_path: Path) -> None:
    for shard in "12":
        bench(tmp_path / shard, f"{EXPLORE} --seeds 2 --shard {shard}/2")
    assert bench(tmp_path / "merged", f"runs merge {tmp_path / '1'}").exit_code == 2
    assert bench(tmp_path / "merged", f"runs merge {tmp_path / '2'}").exit_code == 0


def test_search_without_shards_does_not_stand_in_for_a_missing_one(tmp_path: Path) -> None:
    bench(tmp_path, f"{EXPLORE} --seeds 2")
    (file,) = tmp_path.glob("searches/*/search.json")
    file.write_text(json.dumps(json.loads(file.read_text()) | {"done": [[0, 0]]}))  # As if it had run out of time.
    bench(tmp_path, f"{EXPLORE} --seeds 2 --shard 1/2")
    assert "no shard reported 1" in bench(tmp_path, f"runs merge {tmp_path}").output


def test_shards_in_one_runs_folder_merge(tmp_path: Path) -> None:
    for shard in "12":
        bench(tmp_path, f"{EXPLORE} --seeds 2 --shard {shard}/2")
    (merged,) = output(tmp_path, f"runs merge {tmp_path} --json")
    assert (merged["verdict"], merged["done"]) == ("VALID", [[0, 1]])


def test_other_options_or_sources_start_another_search(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    command = f"{EXPLORE} --seeds 1 --resume"
    bench(tmp_path, command)
    assert output(tmp_path, f"{command} --black-box")["schedules"] == 1
    for module in ("explore", "dask_cluster"):
        monkeypatch.setattr(f"bench.search.{module}.code_digest", lambda: "changed")
    assert output(tmp_path, command)["schedules"] == 1
    assert "form 3 searches" in bench(tmp_path, f"runs merge {tmp_path}").output


def test_another_build_of_the_program_is_another_search(tmp_path: Path) -> None:
    (tmp_path / "db").mkdir()
    (tmp_path / "db" / "system.toml").write_text('command = "../mydb"')
    space = SearchSpace(system=SystemSpec(str(tmp_path / "db")))
    ids = []
    for build in ("first", "first", "second"):
        (tmp_path / "mydb").write_text(build)
        ids.append(Search(space, Live(tmp_path), ((0, 0),)).result.id)
    assert ids[0] == ids[1] != ids[2]


def test_shard_that_ran_nothing_does_not_pass_on_other_seeds(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert bench(tmp_path, f"{EXPLORE} --seeds 2 --shard 1/2").exit_code == 0
    monkeypatch.setattr("bench.search.worlds.this_process", lambda: WorkerPool(Executor(), lambda _: 0))
    monkeypatch.setattr("bench.search.explore.POLL_S", 0)
    result = bench(tmp_path, f"{EXPLORE} --seeds 2 --shard 2/2 --for 1ms")
    assert (result.exit_code, "none of the seeds was run" in result.output) == (2, True)


def test_seed_without_a_verdict_is_not_done_and_runs_again(tmp_path: Path) -> None:
    def starve_odd_seeds(case: Case, _: Visibility) -> CaseResult:
        return CaseResult(case, Finding("outcome", Verdict.UNKNOWN if case.seed % 2 else Verdict.VALID, ""))

    command = f"{EXPLORE} --seeds 3 --keep-going"
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("bench.search.worlds.simulate", starve_odd_seeds)
        first = output(tmp_path, command)["search"]
        assert bench(tmp_path, f"{EXPLORE} --seeds 1-1 --keep-going").exit_code == 2
    assert (first["done"], first["unknown"], first["not_run"]) == ([[0, 0], [2, 2]], [[1, 1]], [])
    second = output(tmp_path, f"{command} --resume")
    assert (second["schedules"], second["search"]["done"], second["search"]["unknown"]) == (1, [[0, 2]], [])


def test_worker_with_other_sources_refuses_a_chunk() -> None:
    with pytest.raises(UserError, match="not 0123; install the same version"):
        run_chunk("0123", range(1), SearchSpace(), simulate, keep_going=True)


@pytest.mark.parametrize("damage", [(b"}\n", b""), (b"seeds", b"sedes"), (b"[0,0]", b"[9,0]")])
def test_damaged_shard_merges_nothing(tmp_path: Path, damage: tuple[bytes, bytes]) -> None:
    bench(tmp_path / "a", f"{EXPLORE} --seeds 1 --shard 1/1")
    (file,) = tmp_path.rglob("search.json")
    (tmp_path / "search.json").write_bytes(file.read_bytes().replace(*damage))
    result = bench(tmp_path / "merged", f"runs merge {tmp_path}")
    assert (result.exit_code, stored(tmp_path / "merged")) == (2, {})
    assert f"cannot read {tmp_path / 'search.json'}" in result.output


@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("explore --shard 0/3", "counting from 1"),
        ("explore --shard 4/3", "invalid --shard '4/3'"),
        ("explore --shard 3", "invalid --shard '3'"),
        ("explore --shard 1/3 --seeds 2", "needs at least 3 seeds"),
        ("runs merge {}", "there is no search.json under"),
        ("runs --prune 1 merge {}", "do not apply"),
    ],
)
def test_bad_input_is_refused(tmp_path: Path, command: str, message: str) -> None:
    result = bench(tmp_path, command.format(tmp_path))
    assert result.exit_code == 2
    assert message in result.output
