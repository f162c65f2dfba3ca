"""The recovery of a workload whose final requests depend on the responses."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Sequence
from dataclasses import replace

import pytest

from bench.cluster.final_reads import FinalReads, StallError
from bench.core.case import plan
from bench.core.operations import Operation
from bench.core.workload import FinalSteps
from bench.simulated.backend import SimulatedCluster
from bench.workloads import WORKLOADS
from bench.workloads.key_value.requests import Delete, Get, Put

TIMEOUT_S = 1.0


def recover(steps: Callable[[Sequence[str], str], FinalSteps]) -> list[Operation]:
    """Return the history of a recovery whose drain is given the nodes and the leader."""
    with SimulatedCluster(plan(3, seed=1)) as cluster:
        leader = cluster.wait_for_leader()
        workload = replace(WORKLOADS["keys"], drain=lambda _, nodes: steps(nodes, leader), probes=())
        FinalReads(cluster.backend, workload, TIMEOUT_S).run()
        return list(cluster.backend.history)


def test_writes_of_a_drain_do_not_repeat_the_recovery() -> None:
    def steps(nodes: Sequence[str], leader: str) -> FinalSteps:
        assert (yield leader, Put("x", "1")).ok
        for node in nodes:
            while (yield node, Get("x")).value != "1":
                pass

    history = recover(steps)
    assert [op.node for op in history if op.value == "1"] == ["n1", "n2", "n3"]


def test_new_responses_extend_the_deadline_and_repeated_ones_do_not() -> None:
    def steps(nodes: Sequence[str], leader: str) -> FinalSteps:
        for number in itertools.count():
            yield leader, Get(f"key-{min(number // 5, 20)}")

    with pytest.raises(StallError, match="stalled at get key-20") as raised:
        recover(steps)
    assert raised.value.stall.at_s > 4 * TIMEOUT_S


def test_drain_that_is_never_served_stalls() -> None:
    def steps(nodes: Sequence[str], leader: str) -> FinalSteps:
        while True:
            yield leader, Delete("missing")

    with pytest.raises(StallError, match=r"the final reads stalled at .*missing"):
        recover(steps)


def test_drain_starts_over_without_a_node_that_goes_down() -> None:
    """Regression: a damaged node exited just after its start, and the wait for it counted as an outage."""
    with SimulatedCluster(plan(3, seed=1)) as cluster:
        victim = min(set(cluster.nodes) - {cluster.wait_for_leader()})

        def steps(_: object, nodes: Sequence[str]) -> FinalSteps:
            if victim in nodes:
                cluster.kill(victim)
            for node in nodes:
                while not (yield node, Get("x")).ok:
                    pass

        FinalReads(cluster.backend, replace(WORKLOADS["keys"], drain=steps), TIMEOUT_S).read_back()
        assert {op.node for op in cluster.history if op.ok} == set(cluster.nodes) - {victim}
