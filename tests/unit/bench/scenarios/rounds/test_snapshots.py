"""The rounds that test what a snapshot holds find their bugs, and keep within a system's limits."""

import math
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from bench.backends.simulated.backend import SimulatedBackend
from bench.backends.simulated.network import SimulatedLink
from bench.backends.simulated.requests import ClientCall
from bench.backends.simulated.simulator import Simulator
from bench.cluster.backend.protocol import ClientGroup
from bench.cluster.cluster import Cluster
from bench.core.case import Case, PlannedRound, Rounds
from bench.core.operations import Operation, Outcome, Request, Response
from bench.core.verdict import Verdict, Visibility
from bench.report.causes import black_box_causes
from bench.report.terminal import explain
from bench.runs.result import Run
from bench.runs.runner import run_case
from bench.scenarios.rounds import ROUNDS, snapshots
from bench.workloads.key_value.requests import Delete, Put
from tests.unit.bench.scenarios.rounds import snapshot_bugs
from tests.unit.bench.scenarios.rounds.controls import COMPACTING

pytestmark = pytest.mark.usefixtures("light_load")

SETTINGS = replace(COMPACTING, node=replace(COMPACTING.node, snapshot_interval_s=60))
SEEDS = range(3)
MIB = 1 << 20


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


def test_a_refused_large_snapshot_is_an_outage_that_names_its_size_and_that_no_smaller_one_cures(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    snapshot_bugs.refuse_large_snapshots(monkeypatch)

    run = run_round("large_snapshot", tmp_path)

    assert run.verdict is Verdict.OUTAGE
    evidence = run.stored.evidence()
    events = black_box_causes(run.decisive, evidence, evidence.end_s).events
    (note,) = (event for event in events if "the round writes up to 6 MiB; leave it out" in event.text)
    assert note.is_essential, "many elections would otherwise push it off the screen"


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


def refuse_writes(monkeypatch: pytest.MonkeyPatch, is_refused: Callable[[Put], bool]) -> None:
    call = Simulator.call

    def refuse(self: Simulator, client: int, node: str, request: Request, done: Callable[..., None]) -> None:
        if isinstance(request, Put) and is_refused(request):
            number = self.history.invoked(client, node, request, self.engine.now)
            refused = self.history.completed(number, Response(Outcome.FAILED, "status 413"), self.engine.now)
            self.engine.after(0, done, refused)
        else:
            call(self, client, node, request, done)

    monkeypatch.setattr(Simulator, "call", refuse)


@pytest.mark.parametrize(("limit", "is_large"), [(20_000, True), (1000, False)])
def test_a_system_is_not_blamed_for_refusing_large_values(
    limit: int, is_large: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    refuse_writes(monkeypatch, lambda put: len(put.value) > limit)

    run = run_round("large_snapshot", tmp_path)

    assert not run.verdict.is_failure, explain(run.stored)
    assert bool(run.coverage.preconditions_met) == is_large


Latency = Callable[[float, bool], float]
"""Returns the delay of a write in seconds, given the MiB of large values so far, and whether this value is large."""


def delay_writes(monkeypatch: pytest.MonkeyPatch, latency: Latency) -> None:
    """Delay each write and deletion on its way to a node."""
    send = SimulatedLink.send
    sizes: list[int] = []

    def send_late(link: SimulatedLink, message: Any) -> None:
        if not (isinstance(message, ClientCall) and isinstance(message.request, Put | Delete)):
            send(link, message)
            return
        size = len(message.request.value) if isinstance(message.request, Put) else 0
        is_large = size > 4000
        if is_large:
            sizes.append(size)
        link.engine.after(latency(sum(sizes) / MIB, is_large), lambda late: send(link, late), message)

    monkeypatch.setattr(SimulatedLink, "send", send_late)


@pytest.mark.parametrize(
    ("latency", "final_mib"),
    [
        pytest.param(lambda mib, _: mib / 20, 1, id="each write saves the whole state"),
        pytest.param(lambda mib, _: 0.2 + mib / 15, 1, id="the same with a steady delay"),
        pytest.param(lambda mib, _: 2 * mib, 1 / 16, id="the same on a very slow disk"),
        pytest.param(lambda mib, is_large: 60 if is_large and mib > 1 else 0, 1, id="large writes time out"),
        pytest.param(lambda *_: 0.6, 6, id="every write is slow"),
        pytest.param(lambda _, is_large: 1.5 if is_large else 0, 6, id="only large writes are slow"),
        pytest.param(lambda mib, _: 0.02 if mib else 0, 6, id="writes become a little slower"),
    ],
)
def test_a_large_state_stops_growing_once_it_slows_the_writes(
    latency: Latency, final_mib: float, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    delay_writes(monkeypatch, latency)

    run = run_round("large_snapshot", tmp_path)

    assert not run.verdict.is_failure, explain(run.stored)
    accepted = [op.request for op in changes_of_large_keys(run) if op.ok]
    assert sum(len(put.value) for put in accepted if isinstance(put, Put) and put.value != "short") == final_mib * MIB
    (result,) = run.coverage.results
    assert (f"at {final_mib:.1f} MiB, its writes became slow" in result.unmet_precondition) == (final_mib < 6)
    assert bool(run.coverage.preconditions_met) == (final_mib == 6)


def test_a_few_slow_writes_do_not_stop_a_large_state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    hiccups = iter([0.2] * 8)
    delay_writes(monkeypatch, lambda mib, is_large: next(hiccups, 0) if mib >= 1 and not is_large else 0)
    assert run_round("large_snapshot", tmp_path).coverage.preconditions_met


def test_a_quick_refusal_is_no_baseline_for_a_large_state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    delay_writes(monkeypatch, lambda *_: 0.1)
    refusals = iter([True])
    refuse_writes(monkeypatch, lambda put: put.key.startswith("small") and next(refusals, False))
    assert run_round("large_snapshot", tmp_path).coverage.preconditions_met
    assert not list(refusals)


def test_a_slow_first_write_is_no_baseline_for_a_large_state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    hiccups = iter([0.5])
    delay_writes(monkeypatch, lambda mib, _: mib / 20)
    write_small = snapshots.write_small

    def write_late(cluster: Cluster, leader: str) -> Operation:
        write = write_small(cluster, leader)
        return replace(write, completed_s=write.completed_s + next(hiccups, 0))

    monkeypatch.setattr(snapshots, "write_small", write_late)

    (result,) = run_round("large_snapshot", tmp_path).coverage.results

    assert "at 1.0 MiB, its writes became slow" in result.unmet_precondition


def test_a_large_state_grows_for_at_most_30_s(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    delay_writes(monkeypatch, lambda *_: 1.5)

    run = run_round("large_snapshot", tmp_path)

    assert not run.verdict.is_failure, explain(run.stored)
    assert not run.coverage.preconditions_met
    sent_s = [op.invoked_s for op in changes_of_large_keys(run) if isinstance(op.request, Put)]
    assert 20 < max(sent_s) - min(sent_s) < 30


@pytest.mark.parametrize("slow_from_mib", [1, math.inf], ids=["stopped round", "whole round"])
def test_the_fast_clients_rest_until_the_large_values_are_discarded(
    slow_from_mib: float, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    delay_writes(monkeypatch, lambda mib, _: 0.5 if mib >= slow_from_mib else 0)
    client_group = SimulatedBackend.client_group
    fast_clients: set[int] = set()

    def note_fast_clients(backend: SimulatedBackend, *arguments: Any) -> ClientGroup:
        group = client_group(backend, *arguments)
        fast_clients.update(backend.client_timeouts_s)  # Only those have a timeout of their own.
        return group

    monkeypatch.setattr(SimulatedBackend, "client_group", note_fast_clients)

    run = run_round("large_snapshot", tmp_path)

    first, *_, last = changes_of_large_keys(run)
    assert isinstance(last.request, Delete)
    history = run.stored.evidence().history
    meanwhile = {op.client for op in history if first.invoked_s <= op.invoked_s <= last.completed_s}
    assert fast_clients
    assert meanwhile.isdisjoint(fast_clients)


def changes_of_large_keys(run: Run) -> list[Operation]:
    changes = (op for op in run.stored.evidence().history if isinstance(op.request, Put | Delete))
    return [op for op in changes if op.request.objects[0].startswith("large")]
