"""The same case file on live and simulated clusters."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from rich.console import Console

from bench.commands.common.cases import print_run
from bench.core.case import Case, Settings
from bench.core.operations import Join
from bench.core.schedule import Admin, AnyAction, Clients, Schedule
from bench.core.timeline import FaultBegan, FaultEnded
from bench.core.verdict import Verdict
from bench.replays import case_file
from bench.report.terminal import explain
from bench.runs.checking import recheck
from bench.runs.result import Run
from bench.runs.runner import run_case
from bench.runs.store import read
from faults.kinds import Cut, Delay, Fault, FullDisk, Kill, MessageFaults, Pause
from tests.marks import long_except

NODES = ("n1", "n2", "n3", "n4")
FAULTS = (
    Clients(at_s=0, for_s=4.5, number=1),
    Kill(at_s=0, for_s=0.7, node="n3"),
    Admin(at_s=0.8, for_s=3, node="leader", request=Join("n4")),
    Cut(at_s=1.5, for_s=1, sources=("leader",)),
    Pause(at_s=2, for_s=0.6, node="follower"),
    FullDisk(at_s=2.8, for_s=0.8, node="n2"),
    Delay(at_s=3, for_s=1, targets=("n1",), latency_ms=20, jitter_ms=5),
)


def case_of(*faults: AnyAction, length_s: float, seeded_bug: str | None = None) -> Case:
    schedule = Schedule(nodes=NODES, members=NODES[:3], length_s=length_s, faults=faults)
    return Case(settings=Settings().with_profile("low-latency"), seeded_bug=seeded_bug, body=schedule)


def run_from_file(case: Case, backend: str, folder: Path) -> Run:
    file = folder / "case.json"
    file.write_bytes(case.to_json())
    return run_case(case_file.load(file), runs=folder / "runs", backend=backend)


@pytest.mark.parametrize("backend", ["live", "simulated"])
def test_faults_start_in_order_and_all_end(backend: str, tmp_path: Path) -> None:
    case = case_of(*FAULTS, length_s=4.5)
    run = run_from_file(case, backend, tmp_path)
    assert run.verdict is Verdict.VALID, explain(run.stored)
    evidence = read(run.folder).evidence()
    began, ended = list(evidence.records(FaultBegan)), list(evidence.records(FaultEnded))
    assert [record.fault for record in began] == [fault for fault in FAULTS if isinstance(fault, Fault)]
    assert sorted((it.number, it.targets) for it in ended) == [(it.number, it.targets) for it in began]
    over_s = ended[0].at_s
    started_s = next(record["at_s"] for record in evidence.traces["n3"] if record["event"] == "start")
    assert started_s >= over_s, "n3 started before its initial crash ended"
    assert Join("n4") in [operation.request for operation in evidence.history]
    if backend == "simulated":  # On a busy machine, the join may not succeed within its three seconds.
        assert any("n4" in record.get("voters", ()) for record in evidence.traces["n1"]), "n4 did not join"
    assert recheck(run.stored) == run.stored.results(), "the stored evidence gives the same findings"


@pytest.mark.parametrize("backend", long_except(["simulated"], ["live", "simulated"]))
def test_seeded_bug_in_case_file_is_detected(backend: str, tmp_path: Path) -> None:
    """A node that never adopts a higher term cannot follow any leader."""
    run = run_from_file(case_of(length_s=0.5, seeded_bug="stuck_terms").with_timeout_scale(0.2), backend, tmp_path)
    violated = {result.check: result.rule for result in run.results if result.verdict.is_violation}
    assert run.verdict == Verdict.OUTAGE, explain(run.stored)
    assert violated.get("service_recovers") == "never"
    assert set(violated) <= {"service_recovers", "healthy_majority_is_available"}, explain(run.stored)


def test_live_run_drops_and_reports_unsupported_faults(toxiproxy: Path, tmp_path: Path) -> None:
    case = case_of(MessageFaults(for_s=0.1, loss=0.5), length_s=0.1).with_body(nodes=NODES[:1], members=NODES[:1])
    run = run_from_file(case, "live", tmp_path)
    assert run.verdict == Verdict.UNKNOWN
    assert "every fault was left out" in run.decisive.reason


@pytest.mark.usefixtures("toxiproxy")
def test_a_node_that_exits_at_its_restart_ends_the_case_with_its_last_output(tmp_path: Path) -> None:
    faults = (Clients(for_s=1, number=1), Kill(at_s=1, for_s=0.1, node="n1"))
    schedule = Schedule(nodes=("n1",), members=("n1",), length_s=1.2, faults=faults)
    # With this timeout scale, a run that waits for its deadline exceeds the test's time limit.
    case = Case(seeded_bug="forget_term", settings=Settings(timeout_scale=100).with_profile("tight"), body=schedule)
    run = run_case(case, runs=tmp_path, backend="live")
    with (out := Console(width=200)).capture() as printed:
        print_run(out, run)
    assert re.search(r"(?s)n1 exited with status 2.*raft.db is damaged.*n1 was killed.*n1 started", printed.get())


@pytest.mark.usefixtures("interceptor")
def test_a_node_can_be_killed_during_the_first_fsync_of_its_life(tmp_path: Path) -> None:
    case = case_of(Kill("n1", during_fsync=True, for_s=1), Clients(for_s=1.2, number=1), length_s=1.2)
    run = run_from_file(case, "live", tmp_path)
    assert run.coverage.hit["kill_during_fsync"] == 1, explain(run.stored)
    assert run.verdict == Verdict.VALID
