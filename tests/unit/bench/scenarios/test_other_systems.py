"""Scenarios must pass on correct systems that behave differently from the bundled node."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import msgspec
import pytest

from bench.core.cluster import NodeStatus
from bench.core.operations import Operation, Outcome, Request, Response
from bench.scenarios import SCENARIOS
from bench.simulated.cluster import SimulatedCluster
from bench.workloads.key_value.requests import Freshness, Get


def names(*families: str) -> list[str]:
    return [name for name, scenario in SCENARIOS.items() if scenario.family in families]


class RefusingReads(SimulatedCluster):
    """A cluster whose partitioned nodes reject even stale reads."""

    def call(self, client: int, node: str, request: Request) -> Operation:
        done = super().call(client, node, request)
        cut = sum(link.source == self.resolve(node) for link in self.blockers().cut)
        if isinstance(request, Get) and cut == len(self.nodes) - 1:
            return msgspec.structs.replace(done, response=Response(Outcome.FAILED, "no leader"))
        return done


class LosingReads(SimulatedCluster):
    """A cluster that drops every fourth plain read."""

    reads = 0

    def call(self, client: int, node: str, request: Request) -> Operation:
        done = super().call(client, node, request)
        if isinstance(request, Get) and request.freshness is Freshness.STALE:
            self.reads += 1
            if self.reads % 4 == 0:
                return msgspec.structs.replace(done, response=Response(Outcome.UNKNOWN, "ReadTimeout"))
        return done


class WithoutLeases(SimulatedCluster):
    """A leader reports itself leader until it hears of a later term."""

    def __init__(self, *arguments: Any, **more: Any) -> None:
        super().__init__(*arguments, **more)
        self._led: dict[str, int] = {}

    def why_unsupported(self, need: str) -> str | None:
        return "its leaders have no leases" if need == "lease" else super().why_unsupported(need)

    def status(self, node: str) -> NodeStatus | None:
        status = super().status(node)
        if status is not None and status.role == "Leader":
            self._led[node] = status.term
        if status is None or self._led.get(node) != status.term:
            return status
        return replace(status, role="Leader", leader=node)


@pytest.mark.parametrize(
    ("kind", "name"),
    [
        *((RefusingReads, name) for name in names("stale_and_linearizable_reads", "paused_leader_reads")),
        *((LosingReads, name) for name in names("stale_and_linearizable_reads", "reads_never_go_back")),
        *((WithoutLeases, name) for name in names("split_brain", "simultaneous_restart", "conflicting_tails")),
    ],
)
def test_correct_system_with_different_behaviour_passes(kind: type[SimulatedCluster], name: str) -> None:
    scenario = SCENARIOS[name]
    with kind(scenario.plan(seed=1)) as cluster:
        scenario.play(cluster)


LEADERLESS = {scenario.family: name for name, scenario in SCENARIOS.items() if "leader" not in scenario.needs}


@pytest.mark.parametrize("name", LEADERLESS.values())
def test_scenario_that_does_not_declare_a_leader_runs_without_one(name: str) -> None:
    scenario = SCENARIOS[name]

    class WithoutLeader(SimulatedCluster):
        def why_unsupported(self, need: str) -> str | None:
            lacks = need in ("leader", "terms", "progress", "lease", "join", "leave", "transfer")
            return "it reports no leader" if lacks else super().why_unsupported(need)

    with WithoutLeader(scenario.plan(3, seed=1)) as cluster:
        scenario.play(cluster)


def test_node_that_survives_a_full_disk_is_killed() -> None:
    """Nothing is written here, so the node never notices the full disk."""
    with SimulatedCluster(SCENARIOS["kill_leader"].plan(seed=1)) as cluster:
        cluster.wait_until_converged()
        victim = cluster.fill_disk("follower")
        assert not cluster.is_running(victim)
        assert f"{victim} kept running although its disk is full, and was killed" in [
            record.get("words") for record in cluster.timeline
        ]
