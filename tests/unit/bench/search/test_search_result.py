"""The stored results of searches, and resuming them."""

from __future__ import annotations

import json
import os
import shlex
import signal
from concurrent.futures import Executor
from contextlib import nullcontext
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from bench.backends.live.waiting import wait_until
from bench.core.verdict import CheckResult, Verdict
from bench.search.case_runner import CaseRunner
from bench.search.cases import SearchSpace
from bench.search.explore import Search, run_seed
from bench.search.pool import WorkerPool
from bench.search.search_result import read
from bench.search.seeds import count, difference, ranges_of, union
from bench.systems.spec import SystemSpec
from faults.errors import UserError
from tests import forked
from tests.unit.bench.cases import PASSED
from tests.unit.bench.searches import FAILING_SEARCH, SHORT_SEARCH, bench, simulate_clusters

pytestmark = pytest.mark.usefixtures("light_load")

EXPLORE = f"{SHORT_SEARCH} --no-shrink --json"
SAVING_AT_ONCE = """
import pytest
from bench.commands.main import main
from bench.search import explore
from tests.unit.bench.searches import simulate_clusters

simulate_clusters(pytest.MonkeyPatch())
explore.SAVE_EVERY_S = 0
main()
"""


@pytest.fixture(autouse=True)
def simulated(monkeypatch: pytest.MonkeyPatch) -> None:
    simulate_clusters(monkeypatch)


def output(runs: Path, command: str) -> Any:
    return json.loads(bench(runs, command).stdout)


@given(st.sets(st.integers(0, 20)), st.sets(st.integers(0, 20)))
def test_ranges_behave_like_sets(first: set[int], second: set[int]) -> None:
    ranges = ranges_of(sorted(first)), ranges_of(sorted(second))
    assert union(*ranges) == ranges_of(sorted(first | second))
    assert difference(*ranges) == ranges_of(sorted(first - second))
    assert count(ranges[0]) == len(first)


def test_an_ignored_signature_names_the_others_that_it_has_covered(tmp_path: Path) -> None:
    bench(tmp_path, f"{EXPLORE} --seeds 1 --ignore 'lost write after cut'")
    (result,) = map(read, tmp_path.glob("searches/*/search.json"))
    result.failing_seeds = {"lost write (faults: cut, kill)": ranges_of([1]), "lost write after kill": ranges_of([2])}
    assert result.describe_ignored() == [
        "ignored, in 1 case: lost write after cut; this includes lost write (faults: cut, kill)"
    ]


@pytest.mark.parametrize("options", ["", "--keep-going"])
def test_interrupted_search_resumes(tmp_path: Path, options: str) -> None:
    def interrupt_at_second_seed(seed: int) -> CheckResult:
        if seed == 1:
            raise KeyboardInterrupt
        return PASSED

    command = f"{EXPLORE} --seeds 3 {options}"
    with pytest.MonkeyPatch.context() as patch:
        simulate_clusters(patch, interrupt_at_second_seed)
        interrupted = bench(tmp_path, command)
    assert interrupted.exit_code == 130
    assert "the same command with --resume" in interrupted.stderr
    assert "1 passed" in interrupted.stderr
    resumed = bench(tmp_path, f"{command} --resume")
    assert "with 1 of 3 seeds done earlier: 2 to run" in resumed.stderr
    document = json.loads(resumed.stdout)
    assert resumed.exit_code == 0
    assert document["cases"] == 2
    assert document["search"]["done"] == [[0, 2]]


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_killed_search_resumes(tmp_path: Path, number: int) -> None:
    def done() -> int:
        return sum(count(read(file).done) for file in tmp_path.glob("searches/*/search.json"))

    command = f"{EXPLORE} --seeds 100000"
    environment = {**os.environ, "BENCH_RUNS": str(tmp_path)}
    with forked.started("-c", SAVING_AT_ONCE, *shlex.split(command), env=environment) as process:
        wait_until(done, "a seed is stored as done", 60)
        process.send_signal(number)
        process.wait()
    stored_seeds = done()
    resumed = output(tmp_path, f"{command} --resume --for 1ms")
    assert resumed["done_earlier"] == stored_seeds
    assert resumed["cases"] == 1


@pytest.mark.parametrize("options", ["", "--keep-going"])
def test_repeated_command_starts_anew(tmp_path: Path, options: str) -> None:
    def fail(seed: int) -> CheckResult:
        return CheckResult("since_repaired", Verdict.INVALID, "")

    command = f"{EXPLORE} --seeds 2 {options}"
    with pytest.MonkeyPatch.context() as patch:
        simulate_clusters(patch, fail)
        assert bench(tmp_path, command).exit_code == 1
    repeated = output(tmp_path, command)
    assert repeated["cases"] == 2
    assert repeated["done_earlier"] == 0
    assert repeated["search"]["verdict"] == "VALID"


def test_resumed_search_continues_past_its_invalid_only_with_keep_going(tmp_path: Path) -> None:
    command = f"{FAILING_SEARCH} --seeds 3 --json --no-shrink --resume"
    assert "nothing to resume" in bench(tmp_path, command).stderr
    stopped = bench(tmp_path, command)
    assert stopped.exit_code == 1
    assert json.loads(stopped.stdout)["cases"] == 0
    assert "it ended at an INVALID" in stopped.stderr
    assert "no case ran now" in stopped.stderr
    assert output(tmp_path, f"{command} --keep-going")["cases"] == 2


def test_other_options_or_sources_start_another_search(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    command = f"{EXPLORE} --seeds 1 --resume"
    bench(tmp_path, command)
    assert output(tmp_path, f"{command} --black-box")["cases"] == 1
    for module in ("explore", "dask_cluster"):
        monkeypatch.setattr(f"bench.search.{module}.code_digest", lambda: "changed")
    assert output(tmp_path, command)["cases"] == 1


def test_another_build_of_the_program_is_another_search(tmp_path: Path) -> None:
    (tmp_path / "db").mkdir()
    (tmp_path / "db" / "system.toml").write_text('command = "../mydb"')
    space = SearchSpace(system=SystemSpec(str(tmp_path / "db")))
    ids = []
    for build in ("first", "first", "second"):
        (tmp_path / "mydb").write_text(build)
        ids.append(Search(space, CaseRunner(tmp_path), ((0, 0),)).result.id)
    assert ids[0] == ids[1] != ids[2]


def test_search_that_ran_nothing_does_not_pass_on_other_seeds(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert bench(tmp_path, f"{EXPLORE} --seeds 0-0").exit_code == 0
    monkeypatch.setattr(CaseRunner, "workers", lambda _: nullcontext(WorkerPool(Executor(), lambda _: 0)))
    monkeypatch.setattr("bench.search.explore.POLL_S", 0)
    result = bench(tmp_path, f"{EXPLORE} --seeds 1-1 --resume --for 1ms")
    assert result.exit_code == 2
    assert "no case finished within --for" in result.output


def test_seed_without_a_verdict_is_not_done_and_runs_again(tmp_path: Path) -> None:
    def starve_odd_seeds(seed: int) -> CheckResult:
        return CheckResult("outcome", Verdict.UNKNOWN if seed % 2 else Verdict.VALID, "")

    command = f"{EXPLORE} --seeds 3 --keep-going"
    with pytest.MonkeyPatch.context() as patch:
        simulate_clusters(patch, starve_odd_seeds)
        first = output(tmp_path, command)["search"]
        assert bench(tmp_path, f"{EXPLORE} --seeds 1-1 --keep-going").exit_code == 2
    assert first["done"] == [[0, 0], [2, 2]]
    assert first["unknown"] == [[1, 1]]
    assert first["not_run"] == []
    second = output(tmp_path, f"{command} --resume")
    assert second["cases"] == 1
    assert second["search"]["done"] == [[0, 2]]
    assert second["search"]["unknown"] == []


def test_an_error_still_counts_after_its_seed_has_passed(tmp_path: Path) -> None:
    command = f"{EXPLORE} --seeds 1"
    with pytest.MonkeyPatch.context() as patch:
        simulate_clusters(patch, lambda _: CheckResult("outcome", Verdict.ERROR, "a key is gone"))
        bench(tmp_path, command)
    resumed = output(tmp_path, f"{command} --resume")
    assert resumed["search"]["done"] == [[0, 0]]
    assert resumed["summary"]["verdict"] == "ERROR"
    assert resumed["summary"]["reason"] == "in the case of seed 0: a key is gone"


def test_worker_with_other_sources_refuses_a_seed() -> None:
    with pytest.raises(UserError, match="not 0123; install the same version"):
        run_seed("0123", 0, SearchSpace(), CaseRunner().run)


@pytest.mark.parametrize("damage", [(b"}\n", b""), (b"seeds", b"sedes"), (b"[0,0]", b"[9,0]")])
def test_damaged_result_is_not_resumed(tmp_path: Path, damage: tuple[bytes, bytes]) -> None:
    command = f"{EXPLORE} --seeds 1 --resume"
    bench(tmp_path, command)
    (file,) = tmp_path.rglob("search.json")
    file.write_bytes(file.read_bytes().replace(*damage))
    result = bench(tmp_path, command)
    assert result.exit_code == 2
    assert f"cannot read {file}" in result.output
