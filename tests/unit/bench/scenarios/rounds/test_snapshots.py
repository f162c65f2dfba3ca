"""The rounds that test what a snapshot holds find their bugs, and keep within a system's limits."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from bench.backends.simulated.backend import SimulatedBackend
from bench.backends.simulated.network import SimulatedLink
from bench.backends.simulated.requests import ClientCall
from bench.backends.simulated.simulator import Simulator
from bench.core.case import Case, PlannedRound, Rounds
from bench.core.operations import Outcome, Request, Response
from bench.core.verdict import Verdict, Visibility
from bench.report.terminal import explain
from bench.runs.runner import Run, run_case
from bench.scenarios.rounds import ROUNDS
from bench.workloads.key_value.requests import Put
from tests.unit.bench.scenarios.rounds import snapshot_bugs
from tests.unit.bench.scenarios.rounds.controls import COMPACTING

pytestmark = pytest.mark.usefixtures("light_load")

SETTINGS = replace(COMPACTING, node=replace(COMPACTING.node, snapshot_interval_s=60))
SEEDS = range(3)


def run_round(name: str, runs: Path, seed: int = 0, left_out: tuple[str, ...] = ()) -> Run:
    nodes = max(3, ROUNDS[name].minimum)
    body = Rounds(nodes=nodes, left_out=left_out, rounds=(PlannedRound(name, seed),))
    case = Case(seed=seed, settings=SETTINGS, workload="keys", body=body)
    return run_case(case, runs=runs, backend="simulated", visibility=Visibility.BLACK_BOX)


@pytest.mark.parametrize("name", snapshot_bugs.CONTROLS)
def test_the_round_finds_its_bug(name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    bug = snapshot_bugs.CONTROLS[name]
    bug.insert(monkeypatch)
    assert any(run_round(name, tmp_path, seed).verdict is bug.verdict for seed in SEEDS)


@pytest.mark.parametrize("name", snapshot_bugs.CONTROLS)
def test_a_restart_under_load_misses_the_bug(name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    snapshot_bugs.CONTROLS[name].insert(monkeypatch)
    run = run_round("rolling_restart[kill]", tmp_path)
    assert run.verdict is Verdict.VALID, explain(run.stored)


@pytest.mark.parametrize("lacking", [("snapshot",), ("delete",), ("cas", "delete", "slow_disk", "local_reads")])
@pytest.mark.parametrize("name", ["idle_restart[follower]", "requests_during_snapshot"])
def test_a_system_gets_as_much_as_it_supports(name: str, lacking: tuple[str, ...], tmp_path: Path) -> None:
    run = run_round(name, tmp_path, left_out=lacking)

    assert run.verdict is Verdict.VALID, explain(run.stored)
    assert run.coverage.preconditions_met
    assert {op.request.function for op in run.stored.evidence().history}.isdisjoint(lacking)


def test_a_node_that_cannot_install_a_large_snapshot_is_not_cured_by_a_smaller_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    snapshot_bugs.refuse_large_snapshots(monkeypatch)
    assert run_round("large_snapshot", tmp_path).verdict is Verdict.OUTAGE


def test_wrong_writes_after_an_installed_snapshot_are_found_before_a_restart_repairs_them(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    snapshot_bugs.miscount_after_an_install(monkeypatch)
    run = run_round("large_snapshot", tmp_path)
    assert run.verdict is Verdict.INVALID, explain(run.stored)


def largest_value(run: Run) -> int:
    return max(len(op.request.value) for op in run.stored.evidence().history if isinstance(op.request, Put))


def test_a_large_state_obeys_the_declared_limit_of_a_value(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(SimulatedBackend, "max_value_bytes", 50_000)

    run = run_round("large_snapshot", tmp_path)

    assert run.coverage.preconditions_met, explain(run.stored)
    assert largest_value(run) == 50_000


@pytest.mark.parametrize(("limit", "is_large"), [(20_000, True), (1000, False)])
def test_a_system_is_not_blamed_for_refusing_large_values(
    limit: int, is_large: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    call = Simulator.call

    def refuse_large(self: Simulator, client: int, node: str, request: Request, done: Callable[..., None]) -> None:
        if isinstance(request, Put) and len(request.value) > limit:
            number = self.history.invoked(client, node, request, self.engine.now)
            refused = self.history.completed(number, Response(Outcome.FAILED, "status 413"), self.engine.now)
            self.engine.after(0, done, refused)
        else:
            call(self, client, node, request, done)

    monkeypatch.setattr(Simulator, "call", refuse_large)

    run = run_round("large_snapshot", tmp_path)

    assert not run.verdict.is_failure, explain(run.stored)
    assert bool(run.coverage.preconditions_met) == is_large


@pytest.mark.parametrize(("latency_s", "is_large"), [(0.1, True), (1.5, False), (60, False)])
def test_a_large_state_stops_growing_once_its_writes_are_slow(
    latency_s: float, is_large: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    send = SimulatedLink.send
    sizes = []

    def delay_beyond_1_mib(link: SimulatedLink, message: Any) -> None:
        if isinstance(message, ClientCall) and isinstance(message.request, Put) and len(message.request.value) > 4000:
            sizes.append(len(message.request.value))
            if sum(sizes) > 1 << 20:
                link.engine.after(latency_s, lambda late: send(link, late), message)
                return
        send(link, message)

    monkeypatch.setattr(SimulatedLink, "send", delay_beyond_1_mib)

    run = run_round("large_snapshot", tmp_path)

    assert not run.verdict.is_failure, explain(run.stored)
    assert sum(sizes) == (6 << 20 if is_large else 3 << 19)
    (result,) = run.coverage.results
    assert ("its writes became slow" in result.unmet_precondition) != is_large
    assert bool(run.coverage.preconditions_met) == is_large
