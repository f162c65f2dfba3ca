"""Controls for the rounds on connections: each finds a bug in a toy's use of TCP, and passes the toy without it."""

from pathlib import Path

import pytest

from bench.core.case import Case, NodeSettings, Rounds, Settings
from bench.core.verdict import Verdict
from bench.report.terminal import explain
from bench.runs.result import Run
from bench.runs.runner import run_case
from tests.live.clusters import TOYS
from tests.live.search.connection_controls import CONTROLS, Control
from tests.live.toys.quorum import BUGS
from tests.marks import long_except
from tests.round_orders import planned_round
from tests.unit.bench.scenarios.rounds.controls import IDLE

SETTINGS = Settings(
    client_timeout_s=2,
    outage_after_s=5,
    node=NodeSettings(heartbeat_timeout_s=0.5, election_timeout_s=0.5),
)
SEEDS = range(3)
NAMES = long_except({"one_port_dies"}, CONTROLS)
live = pytest.mark.usefixtures("toxiproxy", "interceptor", "packet_drops")


def run_once(name: str, control: Control, seed: int, runs: Path) -> Run:
    case = Case(
        system=f"{TOYS / 'quorum.toml'}@bug={control.bug}@served_by={control.served_by}",
        seed=seed,
        settings=SETTINGS,
        workload="keys",
        body=Rounds(
            left_out=("full_restart",),
            rounds=tuple(planned_round(name, control.turns * seed + number) for number in range(control.turns)),
        ),
    )
    return run_case(case, runs=runs, backend="live", round_file=IDLE if name == "idle" else None)


@live
@pytest.mark.timeout(600)  # A node has more than a minute to give up a silent connection.
@pytest.mark.parametrize("name", NAMES)
def test_the_round_finds_its_bug(name: str, tmp_path: Path) -> None:
    control = CONTROLS[name]
    assert any(run_once(name, control, seed, tmp_path).verdict is control.verdict for seed in SEEDS)


@live
@pytest.mark.parametrize("name", NAMES)
def test_the_corrected_toy_passes(name: str, tmp_path: Path) -> None:
    runs = (run_once(name, CONTROLS[name]._replace(bug="none"), seed, tmp_path) for seed in SEEDS)
    run = next((run for run in runs if run.verdict not in (Verdict.ERROR, Verdict.UNKNOWN)), None)
    assert run, "the round never met its precondition"
    assert run.verdict is Verdict.VALID, explain(run.stored)
    assert any(not result.unmet_precondition for result in run.coverage.results), run.coverage.results


@live
@pytest.mark.long
@pytest.mark.parametrize("name", CONTROLS)
def test_the_load_alone_misses_the_bug(name: str, tmp_path: Path) -> None:
    run = run_once("idle", CONTROLS[name]._replace(turns=1), 0, tmp_path)
    assert run.coverage.rounds
    assert not run.verdict.is_violation, explain(run.stored)


def test_every_bug_of_the_toy_is_a_control() -> None:
    assert {control.bug for control in CONTROLS.values()} == BUGS.keys()
