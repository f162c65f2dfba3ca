"""Scenarios must pass on correct systems that behave differently from the bundled node, and fail on buggy ones."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import Any

import msgspec
import pytest

from bench.cluster import Cluster
from bench.core.backend import Workers
from bench.core.faults import FullDisk
from bench.core.operations import Operation, Outcome, Request, Response
from bench.core.status import NodeStatus
from bench.core.timeline import Remark, select
from bench.core.workload import OpGenerator
from bench.rounds import ROUNDS
from bench.scenarios import SCENARIOS
from bench.scenarios.steps import inject_until_exit
from bench.simulated.backend import SimulatedBackend, SimulatedCluster
from bench.workloads.key_value.requests import Freshness, Get, Put


def names(*families: str) -> list[str]:
    return [name for name, scenario in (SCENARIOS | ROUNDS).items() if scenario.family in families]


class RefusingReads(SimulatedBackend):
    """A cluster whose partitioned nodes reject even stale reads."""

    def call(self, client: int, node: str, request: Request) -> Operation:
        done = super().call(client, node, request)
        cut = sum(link.source == self.resolve(node) for link in self.blockers().cut)
        if isinstance(request, Get) and cut == len(self.nodes) - 1:
            return msgspec.structs.replace(done, response=Response(Outcome.FAILED, "no leader"))
        return done


class LosingReads(SimulatedBackend):
    """A cluster that drops every fourth plain read."""

    reads = 0

    def call(self, client: int, node: str, request: Request) -> Operation:
        done = super().call(client, node, request)
        if isinstance(request, Get) and request.freshness is Freshness.STALE:
            self.reads += 1
            if self.reads % 4 == 0:
                return msgspec.structs.replace(done, response=Response(Outcome.UNKNOWN, "ReadTimeout"))
        return done


class DelayingWrite(SimulatedBackend):
    """A cluster in which a client's second write times out, and takes effect after its first 30 successes."""

    def workers(self, generators: Iterable[OpGenerator], *arguments: Any, **more: Any) -> Workers:
        def delay(writes: OpGenerator) -> OpGenerator:
            done = yield next(writes)
            late = writes.send(done)
            done = msgspec.structs.replace(done, request=late, response=Response(Outcome.UNKNOWN, "ReadTimeout"))
            for _ in range(29):
                done = yield writes.send(done)
            yield late
            for _ in range(10):
                yield Get("x")
            while True:
                done = yield writes.send(done)

        return super().workers(list(map(delay, generators)), *arguments, **more)


class WithoutLeases(SimulatedBackend):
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
        *((RefusingReads, name) for name in names("reads_never_go_back", "paused_leader_reads")),
        (LosingReads, "reads_never_go_back"),
        (DelayingWrite, "reads_never_go_back"),
        *((WithoutLeases, name) for name in names("split_brain", "restart_followers", "conflicting_tails")),
    ],
)
def test_correct_system_with_different_behaviour_passes(kind: type[SimulatedBackend], name: str) -> None:
    scenario = (SCENARIOS | ROUNDS)[name]
    with Cluster(kind(scenario.plan(seed=1))) as cluster:
        scenario.play(cluster)


class RepeatingWrite(DelayingWrite):
    """A cluster in which every fifth plain read returns the write that timed out."""

    reads = 0

    def call(self, client: int, node: str, request: Request) -> Operation:
        done = super().call(client, node, request)
        if request == Get("x"):
            self.reads += 1
            if self.reads % 5 == 0:
                return msgspec.structs.replace(done, response=Response(Outcome.OK, result="2"))
        return done


class TrustingOldClients(WithoutLeases):
    """A leader without followers refuses new clients, and acknowledges the writes of those that it knows."""

    def call(self, client: int, node: str, request: Request) -> Operation:
        if len(self.blockers().down) == 2:
            number = self.history.invoked(0, node, Put("old", "1"), self.now_s)
            self.history.completed(number, Response(Outcome.OK), self.now_s)
        return super().call(client, node, request)


@pytest.mark.parametrize(
    ("kind", "name", "symptom"),
    [
        (RepeatingWrite, "reads_never_go_back", "read 2 after"),
        (TrustingOldClients, "restart_followers", "a minority acknowledged a write"),
    ],
)
def test_buggy_system_fails(kind: type[SimulatedBackend], name: str, symptom: str) -> None:
    scenario = (SCENARIOS | ROUNDS)[name]
    with pytest.raises(AssertionError, match=symptom), Cluster(kind(scenario.plan(seed=1))) as cluster:
        scenario.play(cluster)


LEADERLESS = {scenario.family: name for name, scenario in SCENARIOS.items() if "leader" not in scenario.needs}
LEADERLESS["faults_at_random"] = "faults_at_random[mixed]"  # The simulated node serves only keys.


@pytest.mark.parametrize("name", LEADERLESS.values())
def test_scenario_that_does_not_declare_a_leader_runs_without_one(name: str) -> None:
    scenario = (SCENARIOS | ROUNDS)[name]

    class WithoutLeader(SimulatedBackend):
        def why_unsupported(self, need: str) -> str | None:
            lacks = need in ("leader", "terms", "applied_index", "lease", "join", "leave", "transfer")
            return "it reports no leader" if lacks else super().why_unsupported(need)

    with Cluster(WithoutLeader(scenario.plan(3, seed=1))) as cluster:
        scenario.play(cluster)


def test_node_that_survives_a_full_disk_is_killed() -> None:
    """Nothing is written here, so the node never notices the full disk."""
    with SimulatedCluster(SCENARIOS["kill_leader"].plan(seed=1)) as cluster:
        cluster.wait_until_converged()
        victim = inject_until_exit(cluster, FullDisk("follower"))
        assert not cluster.is_running(victim)
        assert f"{victim} kept running although it was out of disk space, and was killed" in [
            remark.words for remark in select(cluster.timeline, Remark)
        ]
