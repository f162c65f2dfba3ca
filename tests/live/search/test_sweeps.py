"""Controls on real processes: one step of a sweep finds a bug of a toy Raft, and passes the toy without it."""

from pathlib import Path

import pytest

from bench.cluster.round_engine.sweep import END, OCCURS, STOPS, Sweep, has_tried_step
from bench.core.case import Case, NodeSettings, PlannedRound, Rounds, Settings
from bench.core.verdict import Verdict
from bench.report.terminal import explain
from bench.runs.result import Run
from bench.runs.runner import run_case
from bench.scenarios.round_helpers import FAULTS_AT_CALLS, GETS_SNAPSHOT
from bench.scenarios.rounds import ROUNDS
from bench.scenarios.rounds.sweeps.follower import Follower
from tests.live.clusters import TOYS
from tests.live.search.sweep_controls import CONTROLS, FAULT_CONTROLS, TRUNCATION
from tests.live.toys.raft_admin import BUGS
from tests.marks import long_except

SETTINGS = Settings(
    client_timeout_s=2, outage_after_s=5, node=NodeSettings(heartbeat_timeout_s=0.3, election_timeout_s=0.3)
)
ATTEMPTS = 3
"""On a busy machine, an unplanned election can move a step or repair the node."""
INCONCLUSIVE = (Verdict.ERROR, Verdict.UNKNOWN)
NAMES = long_except({"shutdown_truncates_first"}, CONTROLS)

on_processes = pytest.mark.usefixtures("toxiproxy", "interceptor")


def run_once(toy: str, bug: str, step: PlannedRound, seed: int, runs: Path) -> Run:
    body = Rounds(left_out=("full_restart",), rounds=(PlannedRound(step.name, seed, step.point),))
    case = Case(system=f"{TOYS / toy}@bug={bug}", seed=seed, settings=SETTINGS, workload="keys", body=body)
    return run_case(case, runs=runs, backend="live")


def run_until_found(bug: str, step: PlannedRound, runs: Path) -> Run:
    control = CONTROLS[bug]
    for seed in range(ATTEMPTS):
        run = run_once(control.toy, bug, step, seed, runs)
        if run.verdict in control.verdicts:
            return run
    pytest.fail(explain(run.stored))


def passes_step(run: Run) -> bool:
    """Return whether the run has tried its steps, although a disk fault may have hit no call. Fail at any violation."""
    assert run.verdict in (Verdict.VALID, *INCONCLUSIVE), explain(run.stored)
    steps = run.coverage.rounds
    return bool(steps) and all(map(has_tried_step, steps))


def run_until_valid(toy: str, bug: str, step: PlannedRound, runs: Path) -> Run:
    """Return a VALID run that has met the precondition of each of its steps. Fail at any violation."""
    for seed in range(ATTEMPTS):
        run = run_once(toy, bug, step, seed, runs)
        if passes_step(run) and run.verdict is Verdict.VALID:
            return run
    pytest.fail(f"the sweep never met its precondition: {run.coverage.rounds}\n{explain(run.stored)}")


@on_processes
@pytest.mark.timeout(600)  # The recovery phase waits a minute for a cluster that never recovers.
@pytest.mark.parametrize("bug", NAMES)
def test_the_step_finds_its_bug(bug: str, tmp_path: Path) -> None:
    control = CONTROLS[bug]
    run = run_until_found(bug, PlannedRound(control.sweep, point=control.point), tmp_path)
    (ended,) = run.coverage.rounds
    assert (OCCURS, True) in ended.observations


@on_processes
@pytest.mark.parametrize("bug", NAMES)
def test_the_corrected_toy_passes_the_step(bug: str, tmp_path: Path) -> None:
    control = CONTROLS[bug]
    run_until_valid(control.toy, "none", PlannedRound(control.sweep, point=control.point), tmp_path)


@on_processes
@pytest.mark.long
@pytest.mark.parametrize("bug", CONTROLS)
def test_a_similar_step_misses_the_bug(bug: str, tmp_path: Path) -> None:
    control = CONTROLS[bug]
    run_until_valid(control.toy, bug, control.neighbour, tmp_path)


@on_processes
@pytest.mark.long
@pytest.mark.parametrize("fault", FAULT_CONTROLS)
def test_the_other_faults_miss_the_bug_at_its_step(fault: str, tmp_path: Path) -> None:
    bug = FAULT_CONTROLS[fault]
    control = CONTROLS[bug]
    possible = STOPS if control.point == END else FAULTS_AT_CALLS  # A disk error needs a call.
    for other in sorted({*possible} - {fault}):
        step = PlannedRound(control.sweep.replace(fault, other), point=control.point)
        runs = (run_once(control.toy, bug, step, seed, tmp_path) for seed in range(ATTEMPTS))
        assert any(map(passes_step, runs)), f"{step.name} never reached its step"


@on_processes
@pytest.mark.long
def test_a_majority_without_the_node_hides_its_lost_entries(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    def restart_after_heal(follower: Follower) -> None:
        follower.kill()
        follower.context.partition()
        follower.write(follower.others)
        follower.start()

    monkeypatch.setattr(Follower, "restart_in_bare_majority", restart_after_heal)
    bug = "shutdown_truncates_first"
    control = CONTROLS[bug]
    run_until_valid(control.toy, bug, PlannedRound(control.sweep, point=control.point), tmp_path)


@on_processes
@pytest.mark.long
def test_a_node_that_catches_up_from_the_log_has_tried_no_installation(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(Follower, "lengthen_log", lambda *_: None)
    run = run_once("raft.toml", "none", PlannedRound("sweep_install[kill]", point=END), 0, tmp_path)
    (ended,) = run.coverage.rounds
    assert (GETS_SNAPSHOT, False) in ended.observations
    assert not has_tried_step(ended)


@on_processes
@pytest.mark.long
def test_a_node_that_has_shut_down_still_loses_power(tmp_path: Path) -> None:
    run = run_until_valid("raft_admin.toml", "none", PlannedRound("sweep_shutdown[power_loss]", point=END), tmp_path)
    assert run.coverage.hit["power_loss"] == 1


@on_processes
@pytest.mark.long
@pytest.mark.timeout(600)
def test_a_whole_sweep_finds_the_step_of_a_bug(tmp_path: Path) -> None:
    run = run_until_found("shutdown_truncates_first", PlannedRound("sweep_shutdown[kill]"), tmp_path)
    points = [ended.round.point for ended in run.coverage.rounds]
    assert points[0] == END
    assert TRUNCATION in points


@on_processes
@pytest.mark.long
@pytest.mark.timeout(600)
def test_a_whole_sweep_tries_each_step_of_the_corrected_toy_once(tmp_path: Path) -> None:
    run = run_until_valid("raft_admin.toml", "none", PlannedRound("sweep_shutdown[kill]"), tmp_path)
    assert sorted(ended.round.point for ended in run.coverage.rounds) == [
        "create snapshot.new #1",
        END,
        "rename snapshot.new snapshot #1",
        "sync . #1",
        "sync log #1",
        "sync marker #1",
        "sync snapshot.new #1",
        TRUNCATION,
    ]


def test_every_sweep_has_a_control() -> None:
    families = {ROUNDS[name].family for name in ROUNDS if isinstance(ROUNDS[name], Sweep)}
    assert {ROUNDS[control.sweep].family for control in CONTROLS.values()} == families


def test_every_fault_has_a_control() -> None:
    assert FAULT_CONTROLS.keys() == FAULTS_AT_CALLS.keys()
    assert all(CONTROLS[bug].sweep.endswith(f"[{fault}]") for fault, bug in FAULT_CONTROLS.items())


def test_every_bug_of_the_toy_is_a_control() -> None:
    assert {bug for bug, control in CONTROLS.items() if control.toy == "raft_admin.toml"} == BUGS.keys()
