"""Other events become notes on a result, and never change its verdict."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from bench.checkers.fault_coverage import no_bench_failure
from bench.checkers.notes import with_notes
from bench.checkers.outages.liveness import first_unwaived
from bench.checkers.traces.leaderships import one_leader_at_a_time
from bench.checkers.waivers import Outage
from bench.cluster.cluster import Cluster
from bench.core.case import PlannedRound
from bench.core.errors import ViolationError, WaitTimeoutError
from bench.core.evidence import Evidence, TraceRecord
from bench.core.operations import Operation, Outcome, Response
from bench.core.timeline import (
    BenchFailed,
    Exited,
    Logged,
    Overloaded,
    PortTaken,
    Record,
    RoundEnded,
    Status,
)
from bench.core.verdict import Anomaly, Check, CheckResult, Verdict
from bench.runs.checking import check_all
from bench.systems.spec import SystemSpec
from bench.workloads.key_value.durability import acknowledged_writes_survive
from bench.workloads.key_value.requests import Freshness, Get, Put
from faults.kinds import (
    Cut,
    DamagedFile,
    DiskLoss,
    FullDisk,
    Kill,
)
from faults.links import Mode
from tests.runs import run_test
from tests.unit.bench.records import active, in_order, links

BENCH_FAILURE = BenchFailed(10.0, "Toxiproxy was restarted")


def notes(verdict: Verdict, *timeline: Record, reason: str = "it failed") -> str:
    """Return the notes on a result about n1 at 20 s."""
    result = CheckResult("check", verdict, reason, 20.0, nodes=("n1",))
    noted = with_notes(result, Evidence((), {}, in_order(*timeline)))
    assert replace(noted, notes=()) == result
    return "; ".join(noted.notes)


@pytest.mark.parametrize(
    ("related", "note", "unrelated"),
    [
        ([BENCH_FAILURE], "at 10.0000 Toxiproxy was restarted", [BenchFailed(60, BENCH_FAILURE.detail)]),
        (active(DiskLoss("n3"), 1, 2), "the files of n3", active(DiskLoss("n3"), 21)),
        (active(DamagedFile("n3"), 1, 2), "Raft assumes that synced data survives", active(Kill("n3"), 1, 2)),
        ([Logged(17, "n1", "corrupt")], "corrupt", [Logged(21, "n1", "corrupt")]),
    ],
)
def test_only_a_related_event_is_a_note_on_a_violation(
    related: list[Record], note: str, unrelated: list[Record]
) -> None:
    for verdict in Verdict:
        assert (note in notes(verdict, *related)) is verdict.is_violation
        assert not notes(verdict, *unrelated)


def test_a_high_load_is_a_note_on_an_outage_of_that_time() -> None:
    assert "a load average of 9 per core" in notes(Verdict.OUTAGE, Overloaded(18, 9))
    assert not notes(Verdict.OUTAGE, Overloaded(3, 9), Overloaded(30, 9))
    assert not notes(Verdict.INVALID, Overloaded(18, 9))


def test_the_suggested_entry_names_a_fault_that_has_just_ended_rather_than_the_cut_after_it() -> None:
    timeline = in_order(*active(FullDisk("n1"), 8, 9), *active(Cut(links=links("n2->n3")), 9))
    outage = Outage(CheckResult("check", Verdict.OUTAGE, "no writes", 20.0, since_s=10.0, nodes=("n1", "n2")), 15.0)
    found = first_unwaived([outage], Evidence((), {}, timeline), CheckResult("check", Verdict.VALID, ""))
    assert 'fault = "full_disk"' in found.advice[-1]


def test_the_suggested_entry_names_the_active_cut_rather_than_a_fault_of_the_previous_round() -> None:
    faults = *active(FullDisk("n1"), 7, 8), *active(Cut(links=links("n2->n3")), 9)
    timeline = in_order(*faults, RoundEnded(30.0, 8.5, PlannedRound("longer_log")))
    outage = Outage(CheckResult("check", Verdict.OUTAGE, "no writes", 20.0, since_s=10.0, nodes=("n1", "n2")), 15.0)
    found = first_unwaived([outage], Evidence((), {}, timeline), CheckResult("check", Verdict.VALID, ""))
    assert 'fault = "cut"' in found.advice[-1]


@pytest.mark.parametrize(
    ("mode", "since_s", "until_s", "has_note"),
    [
        (Mode.HOLD, 19, 25, True),
        (Mode.HOLD, 17, 19, True),
        (Mode.HOLD, 1, 2, True),
        (Mode.HOLD, 21, 25, False),
        (Mode.BLACKHOLE, 19, 25, False),
        (Mode.REFUSE, 19, 25, False),
    ],
)
def test_a_violation_during_or_after_a_hold_says_that_this_is_no_partition(
    mode: Mode, since_s: float, until_s: float, has_note: bool
) -> None:
    cut = active(Cut(links=links("n1->n2"), mode=mode), since_s, until_s)
    for verdict in Verdict:
        assert ("not a partition" in notes(verdict, *cut)) is (has_note and verdict.is_violation)


def test_an_interrupted_system_call_is_a_note() -> None:
    assert "SA_RESTART" in notes(Verdict.CRASH, reason="fsync: EINTR")
    assert not notes(Verdict.CRASH, reason="fsync: EIO")


# Failures of the bench


def test_proxy_restart_is_reported_with_time_and_cause() -> None:
    record = BenchFailed(3.5, "Toxiproxy does not respond")
    result = no_bench_failure(Evidence((), {}, (record,)))
    assert result.verdict is Verdict.ERROR
    assert "at 3.5000" in result.reason
    assert "Toxiproxy does not respond" in result.reason
    assert no_bench_failure(Evidence((), {}, ())).verdict is Verdict.VALID


def test_taken_port_is_reported_with_program_and_node_output() -> None:
    taken = PortTaken(3.5, "n1", "127.0.0.1:7001", "nginx (pid 7)")
    died = Exited(4.0, "n1", 2, "address already in use")
    result = no_bench_failure(Evidence((), {}, (taken, died)))
    assert result.verdict is Verdict.ERROR
    assert "n1 started at 3.5000, but its port 127.0.0.1:7001 was in use by nginx (pid 7)" in result.reason
    assert result.details == ("address already in use",)


@pytest.mark.parametrize(
    ("error", "verdict"),
    [
        (WaitTimeoutError("no leader"), "FAILED"),
        (AssertionError("n1 leads"), "FAILED"),
        (ViolationError("election_safety", "two leaders"), "INVALID"),
        (None, "ERROR"),
    ],
)
def test_a_bench_failure_decides_only_a_run_that_would_pass(
    error: Exception | None, verdict: str, tmp_path: Path
) -> None:
    def scenario(cluster: Cluster) -> None:
        cluster.backend.timeline.record(BenchFailed(cluster.now_s, BENCH_FAILURE.detail))
        if error:
            raise error

    run = run_test(scenario, tmp_path, backend="simulated")
    assert run.verdict == verdict
    assert BENCH_FAILURE.detail in (run.decisive.notes[0] if error else run.decisive.reason)


# Lost storage

TRACES: dict[str, tuple[TraceRecord, ...]] = {
    node: (
        {"event": "role", "at_s": at_s, "role": "Leader", "term": 2},
        {"event": "lease", "at_s": at_s, "until_s": 9.0, "term": 2},
        {"event": "applied", "at_s": at_s, "term": 2, "index": 7, "digest": digest},
    )
    for node, at_s, digest in (("n1", 1.0, "aa"), ("n2", 4.0, "bb"))
}
"""Two concurrent leaders of one term that applied different logs."""
HISTORY = (
    Operation(0, "n1", Put("k", "v"), Response(Outcome.OK, modify_index=5), 1.0, 1.5),
    Operation(1, "n2", Get("k", Freshness.LINEARIZABLE), Response(Outcome.OK), 5.0, 5.5),
)
"""An acknowledged write that a later read misses."""
CHECKS: tuple[Check, ...] = (one_leader_at_a_time, acknowledged_writes_survive)


@pytest.mark.parametrize("check", CHECKS)
@pytest.mark.parametrize("loss", [DiskLoss("n3"), DiskLoss("n3", older=True), DiskLoss("n3", without="log")])
def test_a_violation_after_a_disk_loss_stays_invalid(check: Check, loss: DiskLoss) -> None:
    (result,) = check_all([check], Evidence(HISTORY, TRACES, tuple(active(loss, 3, 3))))
    assert result.verdict is Verdict.INVALID
    assert any("the files of n3" in note for note in result.notes)


@pytest.mark.parametrize(
    ("system", "anomaly", "successor", "is_known"),
    [
        ("redis", Anomaly.LOST_WRITE, "n2", True),
        ("redis", Anomaly.LOST_WRITE, "n1", False),
        ("redis", Anomaly.CORRUPT_READ, "n2", False),
        ("patroni", Anomaly.LOST_WRITE, "n2", True),
        ("patroni@synchronous=true", Anomaly.LOST_WRITE, "n2", False),
    ],
)
def test_only_a_loss_at_an_asynchronous_failover_is_known_behaviour(
    system: str, anomaly: Anomaly, successor: str, is_known: bool
) -> None:
    leaders = (Status(1, "n1", 1, "Leader", None), Status(5, successor, 5, "Leader", None))
    evidence = Evidence((), {}, leaders, guarantees=SystemSpec.parse(system).definition.guarantees)

    result = with_notes(CheckResult("check", Verdict.INVALID, "", 9, anomaly=anomaly), evidence)

    assert result.verdict is Verdict.INVALID
    assert any(note.startswith("known behaviour") for note in result.notes) == is_known


def test_a_later_failover_does_not_make_a_loss_known_behaviour() -> None:
    leaders = (Status(1, "n1", 1, "Leader", None), Status(50, "n2", 50, "Leader", None))
    evidence = Evidence((), {}, leaders, guarantees={"synchronous_replication": "false"})

    result = with_notes(CheckResult("check", Verdict.INVALID, "", 9, anomaly=Anomaly.LOST_WRITE), evidence)

    assert not any(note.startswith("known behaviour") for note in result.notes)
