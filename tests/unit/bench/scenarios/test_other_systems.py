"""Scenarios must pass on correct systems that behave differently from the bundled node."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from bench.cluster import Cluster
from bench.core.status import NodeStatus
from bench.rounds import ROUNDS
from bench.runs.scenario_files import SCENARIOS
from bench.simulated.backend import SimulatedBackend
from tests.plans import plan


def names(*families: str) -> list[str]:
    return [name for name, scenario in (SCENARIOS | ROUNDS).items() if scenario.family in families]


class WithoutLeases(SimulatedBackend):
    """A leader reports itself leader until it hears of a later term."""

    def __init__(self, *arguments: Any, **more: Any) -> None:
        super().__init__(*arguments, **more)
        self._led: dict[str, int] = {}

    def why_unsupported(self, need: str) -> str | None:
        return "its leaders have no leases" if need == "lease" else super().why_unsupported(need)

    def status(self, node: str, key: str = "") -> NodeStatus | None:
        status = super().status(node)
        if status is not None and status.role == "Leader":
            self._led[node] = status.term
        if status is None or self._led.get(node) != status.term:
            return status
        return replace(status, role="Leader", leader=node)


@pytest.mark.parametrize("name", names("split_brain", "conflicting_tails"))
def test_correct_system_without_leases_passes(name: str) -> None:
    scenario = (SCENARIOS | ROUNDS)[name]
    with Cluster(WithoutLeases(plan(scenario.nodes, seed=1, profile="low-latency"))) as cluster:
        scenario.play(cluster)


LEADERLESS = ["contention", "random_schedule", "old_leader_reads[cut]", "conflicting_tails"]


@pytest.mark.parametrize("name", LEADERLESS)
def test_round_that_does_not_declare_a_leader_runs_without_one(name: str) -> None:
    scenario = ROUNDS[name]

    class WithoutLeader(SimulatedBackend):
        def why_unsupported(self, need: str) -> str | None:
            lacks = need in ("leader", "terms", "applied_index", "lease", "join", "leave", "transfer")
            return "it reports no leader" if lacks else super().why_unsupported(need)

    with Cluster(WithoutLeader(plan(3, seed=1, profile="low-latency"))) as cluster:
        scenario.play(cluster)
