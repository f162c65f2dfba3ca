"""Violations after a loss of persisted state are not blamed on the nodes."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from bench.checkers import one_leader_at_a_time
from bench.checkers.stable_storage import excused
from bench.core.case import plan
from bench.core.cluster import Cluster, ViolationError
from bench.core.evidence import Evidence, Record
from bench.core.operations import Operation, Outcome, Response
from bench.core.verdict import Check, Finding, Verdict
from bench.runs.runner import run_scenario
from bench.scenarios import SAFETY, scenario, write
from bench.scenarios.registry import scenarios_of
from bench.simulated.cluster import SimulatedCluster
from bench.simulated.invariants import Invariants
from bench.workloads.key_value.durability import acknowledged_writes_survive
from bench.workloads.key_value.requests import Freshness, Get, Put

TRACES: dict[str, tuple[Record, ...]] = {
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


def restarted(**how: Any) -> Record:
    return {"event": "restart", "at_s": 3.0, "node": "n3", **how}


@pytest.mark.parametrize("check", CHECKS)
@pytest.mark.parametrize(
    ("how", "expected"),
    [
        ({"wipe": True}, "at 3.0000 n3 came back with an empty disk"),
        ({"older": True}, "at 3.0000 n3 came back with an older copy of its disk"),
        ({"without": "log"}, "at 3.0000 n3 came back without its log"),
    ],
)
def test_violation_after_disk_loss_is_unknown(check: Check, how: dict[str, Any], expected: str) -> None:
    kept = check(Evidence(HISTORY, TRACES, (restarted(wipe=False, older=False, without=""),)))
    assert kept.verdict is Verdict.INVALID
    lost = check(Evidence(HISTORY, TRACES, (restarted(**how),)))
    assert (lost.verdict, lost.reason) == (
        Verdict.UNKNOWN,
        f"{kept.reason}; but {expected}, and this check assumes stable storage",
    )


def test_loss_counts_from_when_the_node_went_down() -> None:
    """The disk may have been wiped right after the kill."""
    timeline = {"event": "kill", "at_s": 1.0, "node": "n3"}, restarted(wipe=True)
    finding = excused(Finding("a_promise", Verdict.INVALID, "it is broken", 2.0), Evidence((), {}, timeline))
    assert finding.verdict is Verdict.UNKNOWN


@pytest.mark.parametrize("check", CHECKS)
def test_violation_before_disk_loss_stays_invalid(check: Check) -> None:
    later = {**restarted(wipe=True), "at_s": 6.0}
    assert check(Evidence(HISTORY, TRACES, (later,))).verdict is Verdict.INVALID


def test_disk_loss_keeps_a_valid_verdict() -> None:
    led = {"n1": TRACES["n1"]}
    assert one_leader_at_a_time(Evidence((), led, (restarted(wipe=True),))).verdict is Verdict.VALID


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
    with make_cluster() as cluster, cluster.writing():
        victim = cluster.fail_fsync("follower")
        assert not cluster.is_running(victim)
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
