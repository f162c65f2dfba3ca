"""A known failure comes again: exactly in virtual time, and as a scenario."""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest
from click.testing import CliRunner, Result

from bench import findings, store, telling
from bench.case import Case, Settings
from bench.cli import cli
from bench.landmarks import Turn, recast, turns
from bench.manifest import Manifest, RunKind, this_machine
from bench.measure.statistics import wilson
from bench.museum import BUGS
from bench.schedule import Clients, Crash, Schedule
from bench.search.replay import rehearsed
from bench.verdict import Sight

NODES = ("n1", "n2", "n3")
CASE = Case(
    schedule=Schedule(
        nodes=NODES,
        members=NODES,
        length_s=4.0,
        faults=(Clients(at_s=0.0, for_s=3.0, number=2), Crash(at_s=2.0, for_s=0.5, node="leader")),
    ),
    settings=Settings(start_s=0.0),
    seed=4,
    flaw="forget_term",
)
CORRECT = msgspec.structs.replace(CASE, flaw=None)


@pytest.fixture(autouse=True)
def runs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("BENCH_RUNS", str(tmp_path / "runs"))
    return tmp_path / "runs"


def bench(*arguments: str | Path) -> Result:
    return CliRunner().invoke(cli, list(map(str, arguments)))


def written(case: Case, folder: Path) -> Path:
    file = folder / "mine.json"
    file.write_bytes(case.to_json())
    return file


def test_short_faults_of_another_system_are_played_more_often_than_long_ones() -> None:
    short = CASE.on("etcd")
    long = msgspec.structs.replace(short, schedule=msgspec.structs.replace(CASE.schedule, length_s=60.0))
    assert rehearsed(short, Sight.OUTSIDE).case.schedule.length_s == 3 * CASE.schedule.length_s
    assert rehearsed(long, Sight.OUTSIDE).case.schedule == long.schedule
    assert rehearsed(CASE, Sight.OUTSIDE).case.schedule.length_s > 2 * CASE.schedule.length_s


def test_a_failure_comes_again_to_the_byte_as_often_as_asked(tmp_path: Path) -> None:
    done = bench("replay", written(CASE, tmp_path), "--tries", "3")
    assert done.exit_code == 1
    assert "INVALID traces_follow_raft" in done.output
    assert "3 of 3 tries are the same to the byte" in done.output


def test_a_run_is_compared_with_what_it_was(tmp_path: Path) -> None:
    bench("play", written(CASE, tmp_path))
    done = bench("replay", "last")
    assert (done.exit_code, done.output.splitlines()[-1]) == (1, "so was the run")


def test_it_says_why_a_run_may_have_been_another(runs: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    machine = msgspec.structs.replace(this_machine(), python="3.9.0")
    with store.Recording(
        runs, Manifest(kind=RunKind.CASE, name="mine", world="simulated", plan=CASE.plan, machine=machine)
    ) as recording:
        recording.plays(CASE)
        recording.finish(store.Findings(), "0")
    told = bench("replay", "last").output
    assert "the run was another, with digest 0: it was made by Python 3.9.0, and this is" in told
    assert "before it broke no promise, and now it broke what_is_believed_is_durable" in told


def test_what_real_processes_played_is_judged_by_their_traces(runs: Path) -> None:
    with store.Recording(runs, Manifest(kind=RunKind.CASE, name="mine", world="live", plan=CASE.plan)) as recording:
        recording.plays(CASE)
        recording.finish(store.Findings(), "")
    assert findings.known(runs, "last").sight is Sight.TRACES


def test_a_case_that_passes_is_said_to_pass(tmp_path: Path) -> None:
    done = bench("replay", written(CORRECT, tmp_path))
    assert (done.exit_code, "the case passes" in done.output) == (0, True)


def test_what_is_no_case_is_refused_in_a_line(tmp_path: Path) -> None:
    bench("run", "kill_leader", "--world", "simulated")
    done = bench("replay", "last")
    assert done.exit_code == 2
    assert "played no case: scenario kill_leader" in done.output
    assert bench("replay", tmp_path / "gone.json").exit_code == 2


@pytest.mark.parametrize("command", ["explain", "replay", "shrink", "play"])
@pytest.mark.parametrize("name", [".", "/", "x" * 5000])
def test_a_name_that_no_case_can_have_is_refused_in_a_line(command: str, name: str) -> None:
    done = bench(command, name)
    assert (done.exit_code, len(done.output.splitlines())) == (2, 1)


def test_the_case_of_a_run_is_played_by_the_name_of_the_run(tmp_path: Path, runs: Path) -> None:
    bench("play", written(CASE, tmp_path))
    assert bench("play", "last").exit_code == 1
    again, first = store.runs_in(runs).runs
    assert again.manifest.digest == first.manifest.digest


def test_who_asks_to_be_shown_a_case_is_told_which_commands_do_that(tmp_path: Path) -> None:
    done = bench("show", written(CASE, tmp_path))
    assert (done.exit_code, "names a file, not a run; `explain` tells of a case" in done.output) == (2, True)


def test_a_case_in_a_file_is_judged_as_the_museum_judges_it() -> None:
    """The core's invariants would see another promise broken first, and shrink another bug's case."""
    done = bench("explain", BUGS["forget_vote"].case_file, "--jobs", "1")
    assert done.output.startswith("traces_follow_raft (votes_last)"), done.output


def test_who_sees_no_live_try_fail_is_told_what_to_try_next() -> None:
    file = Path("mine.json")
    assert "replay mine.json --world live --rounds 16" in telling.if_none_fails(file, None, 16, shows_it=True)
    assert "explore --as-live --flaw x" in telling.if_none_fails(file, "x", 16, shows_it=False)


def test_a_turn_is_a_leader_of_a_later_term() -> None:
    said = [
        (0.1, "n1", "Leader", 2),
        (0.2, "n1", "Leader", 2),
        (1.0, "n2", "Candidate", 3),
        (1.1 + 1e-15, "n3", "Leader", 3),
    ]
    timeline = [
        {"event": "said", "at_s": at, "node": node, "role": role, "term": term} for at, node, role, term in said
    ]
    assert list(turns(timeline)) == [Turn(0.1, "n1"), Turn(1.1, "n3")]


def test_who_takes_over_a_part_gives_up_its_own() -> None:
    cast = recast({"n1": "n1", "n2": "n2", "n3": "n3"}, "n1", "n3")
    assert cast == {"n1": "n3", "n2": "n2", "n3": "n1"}
    assert recast(cast, "n2", "n1") == {"n1": "n3", "n2": "n1", "n3": "n2"}


@pytest.mark.parametrize(("hits", "interval"), [(0, (0.0, 0.161)), (10, (0.299, 0.701)), (20, (0.839, 1.0))])
def test_how_sure_a_rate_is_depends_on_how_often_it_was_tried(hits: int, interval: tuple[float, float]) -> None:
    assert wilson(hits, 20) == pytest.approx(interval, abs=0.001)
