"""Positive controls for the faults that only the simulator has."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import get_args

import pytest

from bench.cluster.cluster import Cluster
from bench.core.verdict import Verdict
from bench.report.terminal import explain
from bench.runs.result import Run
from faults.kinds import (
    AnyFault,
    ClockDrift,
    JoinAtWrongAddress,
    Move,
    NodeFault,
)
from node.raft import Raft
from tests.live.disks import test_controls as live_controls
from tests.runs import run_test
from tests.unit.bench.operations import CLIENTS

pytestmark = pytest.mark.usefixtures("invariants")


def test_every_fault_of_nodes_has_a_control() -> None:
    """A module imports only the classes that it uses."""
    used = {*vars(live_controls), *globals()}
    assert {fault.__name__ for fault in get_args(AnyFault) if issubclass(fault, NodeFault)} <= used


def simulate(folder: Path, scenario: Callable[[Cluster], None], seeded_bug: str | None = None) -> Run:
    return run_test(scenario, folder, backend="simulated", seeded_bug=seeded_bug, seed=1, checks=CLIENTS)


def read_from_frozen_leader(cluster: Cluster) -> None:
    """Without the frozen clock, the old leader would step down before it could serve the read."""
    others = cluster.followers(old := cluster.put("x", "old"))
    with cluster.inject(ClockDrift(old, 0)), cluster.network.partitioned([old], others):
        cluster.put("x", "new", among=others)
        assert not cluster.client(old).put("x", "lost").ok, "a write without a majority"
        assert not cluster.client(old).get("x", consistent=True).ok, "a stale read"
    assert cluster.read_newest("x") == "new"
    cluster.recover()


def move_a_follower(cluster: Cluster) -> None:
    node = cluster.followers(cluster.wait_for_leader())[0]
    with cluster.inject(Move(node, for_s=30)):
        cluster.put("a", "kept")
        cluster.wait_until(lambda: cluster.caught_up(node), f"{node} has caught up at its new address")
    cluster.recover()


def join_at_wrong_address(cluster: Cluster) -> None:
    """A single voter loses its majority if an unreachable node becomes the second."""
    for node in cluster.followers(cluster.wait_for_leader()):
        cluster.remove_member(node)
    with cluster.inject(JoinAtWrongAddress(node, for_s=30)):
        cluster.backend.pass_time(cluster.now_s + 2)
        cluster.put("a", "kept")
    cluster.recover()


@pytest.mark.parametrize(
    ("scenario", "seeded_bug", "verdict"),
    [(read_from_frozen_leader, "local_read", "INVALID"), (join_at_wrong_address, "join_as_voter", "FAILED")],
)
def test_the_fault_finds_its_seeded_bug(
    scenario: Callable[[Cluster], None], seeded_bug: str, verdict: str, tmp_path: Path
) -> None:
    buggy, correct = simulate(tmp_path, scenario, seeded_bug), simulate(tmp_path, scenario)
    assert buggy.verdict == verdict, explain(buggy.stored)
    assert correct.verdict is Verdict.VALID, explain(correct.stored)


def test_a_move_finds_a_leader_that_keeps_the_old_address(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert simulate(tmp_path, move_a_follower).verdict is Verdict.VALID
    monkeypatch.setattr(Raft, "join", lambda raft, server_id, *_: raft.configuration.get(server_id) is not None)
    run = simulate(tmp_path, move_a_follower)
    assert run.verdict is Verdict.INVALID
    assert "the change was never committed" in run.decisive.reason
