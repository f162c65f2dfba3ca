"""A violation is excused only by a lapse of its check's assumptions, on its nodes and at its time."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from bench.checkers import (
    healthy_majority_is_available,
    leadership_transfer_is_prompt,
    no_bench_failure,
    one_leader_at_a_time,
    traces_follow_raft,
)
from bench.checkers.logs import errors_in_logs
from bench.cluster import Cluster
from bench.core.case import plan
from bench.core.errors import ViolationError, WaitTimeoutError
from bench.core.evidence import Evidence, TraceRecord
from bench.core.faults import (
    AnyFault,
    ClockJump,
    Crash,
    DiskLoss,
    FailedFsync,
    FullDisk,
)
from bench.core.operations import Operation, Outcome, Response
from bench.core.timeline import (
    BenchFailed,
    Exited,
    LoggedError,
    PortTaken,
    Record,
    ScenarioEnded,
    Started,
)
from bench.core.verdict import Check, Finding, Verdict
from bench.runs.checking import excused_online, run_check
from bench.runs.runner import run_scenario
from bench.scenarios import SAFETY, SCENARIOS, scenario, write
from bench.scenarios.registry import scenarios_of
from bench.simulated.backend import SimulatedCluster
from bench.simulated.invariants import Invariants
from bench.workloads.key_value.durability import acknowledged_writes_survive
from bench.workloads.key_value.requests import Freshness, Get, Put
from tests.unit.bench.checkers.test_liveness import leads, up
from tests.unit.bench.records import active, in_order

# Failures of the bench


def restarts_toxiproxy(cluster: Cluster) -> None:
    cluster.backend.record(BenchFailed(cluster.now_s, "the bench had to restart Toxiproxy"))


def times_out(cluster: Cluster) -> None:
    raise WaitTimeoutError("timed out after 20 s waiting until: a leader")


def fails_assertion(cluster: Cluster) -> None:
    raise AssertionError("n1 still leads")


def sees_two_leaders(cluster: Cluster) -> None:
    raise ViolationError("election_safety", "n1 and n2 lead term 7")


def test_proxy_restart_is_reported_with_time_and_cause() -> None:
    record = BenchFailed(3.5, "Toxiproxy does not respond")
    finding = no_bench_failure(Evidence((), {}, (record,)))
    assert finding.verdict is Verdict.UNKNOWN
    assert "at 3.5000" in finding.reason
    assert "Toxiproxy does not respond" in finding.reason
    assert no_bench_failure(Evidence((), {}, ())).verdict is Verdict.VALID


def test_taken_port_is_reported_with_program_and_node_output() -> None:
    taken = PortTaken(3.5, "n1", "127.0.0.1:7001", "nginx (pid 7)")
    died = Exited(4.0, "n1", 2, "address already in use")
    finding = no_bench_failure(Evidence((), {}, (taken, died)))
    assert finding.verdict is Verdict.UNKNOWN
    assert "n1 started at 3.5000, but its port 127.0.0.1:7001 was in use by nginx (pid 7)" in finding.reason
    assert finding.details == ("address already in use",)


FULL = BenchFailed(3.5, "the disk of /runs is full")


def test_bench_failure_is_reported_with_its_time() -> None:
    finding = no_bench_failure(Evidence((), {}, (FULL,)))
    assert (finding.verdict, finding.reason) == (Verdict.UNKNOWN, "at 3.5000 the disk of /runs is full")


@pytest.mark.parametrize(
    ("check", "verdict"),
    [
        ("outcome", Verdict.UNKNOWN),
        ("no_node_crashes", Verdict.UNKNOWN),
        ("service_recovers", Verdict.UNKNOWN),
        ("election_safety", Verdict.INVALID),
    ],
)
def test_bench_failure_excuses_only_findings_it_can_cause(check: str, verdict: Verdict) -> None:
    finding = Finding(check, Verdict.INVALID, "n1 has stopped by itself")
    assert excused_online(finding, Evidence((), {}, (FULL,))).verdict is verdict
    assert excused_online(finding, Evidence((), {}, ())) == finding


def test_bench_failure_excuses_a_custom_check() -> None:
    def writes_are_quick(evidence: Evidence) -> Finding:
        return Finding("writes_are_quick", Verdict.INVALID, "one took 9 s")

    assert run_check(writes_are_quick, Evidence((), {}, ())).verdict is Verdict.INVALID
    finding = run_check(writes_are_quick, Evidence((), {}, (FULL,)))
    assert (finding.verdict, finding.reason) == (
        Verdict.UNKNOWN,
        "one took 9 s; but at 3.5000 the disk of /runs is full",
    )


def test_bench_failure_excuses_a_failed_transfer_but_not_an_illegal_trace() -> None:
    def elected(term: int) -> dict[str, object]:
        return {"event": "role", "at_s": float(term), "role": "Leader", "term": term}

    start = {"event": "start", "at_s": 0.0, "term": 3, "voted_for": None, "last_index": 0}
    transfer = {"event": "transfer", "at_s": 1.5, "to": "n2", "term": 1}
    traces = {"n1": (elected(1), transfer, elected(3)), "n2": (elected(3),)}
    for timeline, verdict in (((), Verdict.INVALID), ((FULL,), Verdict.UNKNOWN)):
        assert leadership_transfer_is_prompt(Evidence((), traces, timeline)).verdict is verdict
        assert traces_follow_raft(Evidence((), {"n1": (start, elected(3))}, timeline)).verdict is Verdict.INVALID


@pytest.mark.parametrize("fails", [times_out, fails_assertion])
def test_bench_failure_excuses_a_failed_scenario(fails: Callable[[Cluster], None], tmp_path: Path) -> None:
    def disturbed(cluster: Cluster) -> None:
        restarts_toxiproxy(cluster)
        fails(cluster)

    for play, verdict in ((fails, Verdict.INVALID), (disturbed, Verdict.UNKNOWN)):
        run = run_scenario(replace(SCENARIOS["three_nodes"], play=play), runs=tmp_path, world="simulated")
        outcome = run.findings[0]
        assert (outcome.check, outcome.verdict, run.verdict) == ("outcome", verdict, verdict)
        assert ("the bench had to restart Toxiproxy" in outcome.reason) is (verdict is Verdict.UNKNOWN)


def test_bench_failure_never_excuses_a_safety_violation(tmp_path: Path) -> None:
    def play(cluster: Cluster) -> None:
        restarts_toxiproxy(cluster)
        sees_two_leaders(cluster)

    run = run_scenario(replace(SCENARIOS["three_nodes"], play=play), runs=tmp_path, world="simulated")
    assert (run.findings[0].check, run.verdict) == ("election_safety", Verdict.INVALID)


# Clock jumps


@pytest.mark.parametrize(
    ("since_s", "verdict"), [(2.0, Verdict.UNKNOWN), (None, Verdict.INVALID)], ids=["wait", "assert"]
)
def test_a_clock_jump_excuses_only_a_stall(since_s: float | None, verdict: Verdict) -> None:
    jumped = Evidence((), {}, tuple(active(ClockJump("n1", 3600), 1.0)))
    finding = Finding("outcome", Verdict.INVALID, "it failed", 22.0, since_s=since_s)
    assert excused_online(finding, jumped).verdict is verdict


@pytest.mark.parametrize(
    ("outage_s", "verdict"), [(10.0, Verdict.INVALID), (495.0, Verdict.UNKNOWN), (900.0, Verdict.INVALID)]
)
def test_a_clock_jump_excuses_only_an_outage_at_its_time(outage_s: float, verdict: Verdict) -> None:
    timeline = (*active(ClockJump("n1", 3600), 500.0, 505.0), ScenarioEnded(1000.0))
    stall = Finding("outcome", Verdict.INVALID, "timed out", outage_s + 15, since_s=outage_s)
    assert excused_online(stall, Evidence((), {}, timeline)).verdict is verdict


@pytest.mark.parametrize("outage_s", [10.0, 900.0])
def test_a_clock_jump_at_another_time_does_not_excuse_a_leaderless_majority(outage_s: float) -> None:
    traces = up(n1=leads(1.0, outage_s), n2=leads(outage_s + 15, None, term=3))
    starts = [Started(0.0, node) for node in traces]
    timeline = (*starts, *active(ClockJump("n1", 3600), 500.0, 505.0), ScenarioEnded(1000.0))
    finding = healthy_majority_is_available(Evidence((), traces, timeline))
    assert (finding.verdict, finding.since_s) == (Verdict.INVALID, outage_s)


# Full disks


@pytest.mark.parametrize(
    ("node", "at_s", "verdicts"),
    [
        pytest.param("n2", 10.5, [], id="that node meanwhile"),
        pytest.param("n2", 11.5, [], id="that node just after"),
        pytest.param("n1", 10.5, [Verdict.INVALID], id="another node"),
        pytest.param("n2", 9.5, [Verdict.INVALID], id="that node before"),
        pytest.param("n2", 71.0, [Verdict.INVALID], id="that node a minute later"),
    ],
)
def test_a_full_disk_excuses_only_a_panic_of_its_node_at_its_time(
    node: str, at_s: float, verdicts: list[Verdict]
) -> None:
    full = active(FullDisk("leader"), 10.0, 11.0, leader="n2")
    timeline = in_order(*full, LoggedError(at_s, node, "panic: cannot write", is_violation=True))
    assert [finding.verdict for finding in errors_in_logs(Evidence((), {}, timeline))] == verdicts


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


def restarted(fault: AnyFault, at_s: float = 3.0) -> tuple[Record, ...]:
    return tuple(active(fault, at_s, at_s))


@pytest.mark.parametrize("check", CHECKS)
@pytest.mark.parametrize(
    ("loss", "expected"),
    [
        (DiskLoss("n3"), "from 3.0000 n3 was left with an empty disk"),
        (DiskLoss("n3", older=True), "from 3.0000 n3 was left with an older copy of its disk"),
        (DiskLoss("n3", without="log"), "from 3.0000 n3 was left without its log"),
    ],
)
def test_violation_after_disk_loss_is_unknown(check: Check, loss: DiskLoss, expected: str) -> None:
    kept = check(Evidence(HISTORY, TRACES, restarted(Crash("n3"))))
    assert kept.verdict is Verdict.INVALID
    lost = check(Evidence(HISTORY, TRACES, restarted(loss)))
    assert (lost.verdict, lost.reason) == (
        Verdict.UNKNOWN,
        f"{kept.reason}; but {expected}, and this check assumes stable storage",
    )


def test_loss_counts_from_when_the_node_went_down() -> None:
    """The disk may have been wiped right after the kill."""
    timeline = tuple(active(DiskLoss("n3"), 1.0, 3.0))
    finding = excused_online(Finding("a_promise", Verdict.INVALID, "it is broken", 2.0), Evidence((), {}, timeline))
    assert finding.verdict is Verdict.UNKNOWN


@pytest.mark.parametrize("check", CHECKS)
def test_violation_before_disk_loss_stays_invalid(check: Check) -> None:
    later = restarted(DiskLoss("n3"), 6.0)
    assert check(Evidence(HISTORY, TRACES, later)).verdict is Verdict.INVALID


def test_disk_loss_keeps_a_valid_verdict() -> None:
    led = {"n1": TRACES["n1"]}
    assert one_leader_at_a_time(Evidence((), led, restarted(DiskLoss("n3")))).verdict is Verdict.VALID


def make_cluster() -> SimulatedCluster:
    return SimulatedCluster(plan(3, seed=1, profile="low-latency"), observer=Invariants())


def test_node_restarts_from_a_disk_copy() -> None:
    with make_cluster() as cluster:
        leader = write(cluster, "before")
        cluster.wait_until_converged()
        victim = cluster.kill(next(node for node in cluster.nodes if node != leader))
        cluster.copy_disk(victim)
        cluster.restart(victim)
        write(cluster, "after")
        cluster.wait_until_converged()
        cluster.kill(victim)
        status = cluster.status(leader)
        assert status is not None
        with cluster.network.isolated(victim):
            cluster.restart(victim, older=True)
            older = cluster.status(victim)
            assert older is not None
            assert older.last_index < status.last_index
        cluster.wait_until_converged()


def test_invalid_use_of_disk_copies_is_rejected() -> None:
    with make_cluster() as cluster:
        with pytest.raises(ValueError, match="n1 is running and may be writing; kill it"):
            cluster.copy_disk("n1")
        with pytest.raises(ValueError, match="there is no copy of the disk of n1"):
            cluster.restart("n1", older=True)
        with pytest.raises(ValueError, match="mutually exclusive"):
            cluster.restart("n1", older=True, wipe=True)


def test_failed_fsync_stops_the_node_until_restart() -> None:
    with make_cluster() as cluster, cluster.run_clients():
        victim = str(*cluster.begin(FailedFsync("follower")))
        cluster.wait_until(lambda: not cluster.is_running(victim), f"{victim} has exited")
        cluster.restart(victim)
        cluster.wait_until(lambda: cluster.caught_up(victim), f"{victim} has caught up")


def test_disk_loss_excuses_an_invariant_violation(tmp_path: Path) -> None:
    def verdict_of(older: bool) -> Verdict:
        @scenario(nodes=3, checks=SAFETY)
        def breaks(cluster: Cluster) -> None:
            """Violate an invariant."""
            write(cluster, "k")
            cluster.copy_disk(cluster.kill("n2"))
            cluster.restart("n2", older=older)
            raise ViolationError("committed_stays", "it does not")

        (built,) = scenarios_of(breaks)
        return run_scenario(built, runs=tmp_path, world="simulated").verdict

    assert (verdict_of(False), verdict_of(True)) == (Verdict.INVALID, Verdict.UNKNOWN)
