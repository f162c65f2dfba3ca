"""Scenarios must pass on correct systems that behave differently from the bundled node."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from bench.api import Mode
from bench.backends.simulated.backend import SimulatedBackend, why_not_simulated
from bench.cluster.cluster import Cluster
from bench.cluster.round_engine.runner import RoundRunner
from bench.core.case import LoadSize, PlannedRound
from bench.core.status import NodeStatus
from bench.scenarios import test_basics, test_extended
from bench.scenarios.rounds import ROUNDS
from bench.workloads import default_workload
from tests.plans import plan
from tests.runs import marker_of

pytestmark = pytest.mark.usefixtures("light_load")


def completes(cluster: Cluster, name: str) -> bool:
    """Run a round and the recovery phase, and return whether the round has completed."""
    runner = RoundRunner(cluster, default_workload(cluster.backend), LoadSize())
    missed = runner.run(PlannedRound(name, seed=3), ROUNDS[name])
    runner.end()
    return not missed


class WithoutLeases(SimulatedBackend):
    """A leader reports itself leader until it hears of a later term."""

    def __init__(self, *arguments: Any, **more: Any) -> None:
        super().__init__(*arguments, **more)
        self._led: dict[str, int] = {}
        self.state.why_unsupported = lambda need: "it has no leases" if need == "lease" else why_not_simulated(need)

    def status(self, node: str, key: str = "") -> NodeStatus | None:
        status = super().status(node)
        if status is not None and status.role == "Leader":
            self._led[node] = status.term
        if status is None or self._led.get(node) != status.term:
            return status
        return replace(status, role="Leader", leader=node)


@pytest.mark.parametrize("mode", Mode)
@pytest.mark.parametrize("direction", ["both_ways", "nothing_out", "nothing_in"])
@pytest.mark.parametrize(("nodes", "followers"), [(3, 0), (4, 1), (5, 1)])
def test_correct_system_without_leases_passes(nodes: int, followers: int, direction: str, mode: Mode) -> None:
    with Cluster(WithoutLeases(plan(nodes, seed=1, profile="low-latency"))) as cluster:
        test_extended.split_brain(cluster, followers, direction, mode)


def test_conflicting_tails_needs_no_leases() -> None:
    with Cluster(WithoutLeases(plan(3, seed=1, profile="low-latency"))) as cluster:
        assert completes(cluster, "conflicting_tails")


LEADERLESS = ["contention", "overlapping_faults", "old_leader_reads[cut]", "conflicting_tails"]


def without_leader() -> SimulatedBackend:
    def why_unsupported(need: str) -> str | None:
        lacks = need in ("leader", "terms", "applied_index", "lease", "join", "leave", "transfer")
        return "it reports no leader" if lacks else why_not_simulated(need)

    backend = SimulatedBackend(plan(3, seed=1, profile="low-latency"))
    backend.state.why_unsupported = why_unsupported
    return backend


@pytest.mark.parametrize("name", LEADERLESS)
def test_round_that_does_not_declare_a_leader_runs_without_one(name: str) -> None:
    with Cluster(without_leader()) as cluster:
        assert completes(cluster, name)


@pytest.mark.parametrize(
    "scenario", [test_basics.test_three_nodes, test_basics.test_kill_leader, test_basics.test_split_brain]
)
def test_a_main_scenario_runs_without_a_known_leader(scenario: Callable[[Cluster], None]) -> None:
    with Cluster(without_leader()) as cluster:
        assert all(map(cluster.supports, marker_of(scenario)["needs"]))
        scenario(cluster)
        assert any(operation.ok for operation in cluster.history)
