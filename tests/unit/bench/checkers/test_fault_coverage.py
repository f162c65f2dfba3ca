"""Faults that miss their node."""

from __future__ import annotations

import pytest

from bench.backends.simulated.backend import SimulatedCluster
from bench.checkers.fault_coverage import faults_hit, some_fault_hit
from bench.core.evidence import Evidence
from bench.core.timeline import FaultBegan, FaultEnded
from bench.core.verdict import Verdict
from bench.core.workload import Rate
from faults.kinds import AnyFault, ClockDrift, Kill, Pause, Shutdown, Toxic
from faults.kinds.mechanisms import Hits
from faults.links import CLIENT, Link
from tests.plans import plan


@pytest.mark.parametrize(
    "fault",
    [Kill("n2"), Kill("n2", during_fsync=True), Shutdown("n2"), Pause("n2"), ClockDrift("n2", 1.01)],
    ids=repr,
)
@pytest.mark.parametrize("is_down", [True, False])
def test_a_fault_misses_a_node_that_is_down(fault: AnyFault, is_down: bool) -> None:
    with SimulatedCluster(plan(3, seed=1)) as cluster:
        cluster.kill("n2" if is_down else "n3")
        with cluster.inject(fault), cluster.run_clients(rate=Rate(0.2)):
            cluster.backend.pass_time(cluster.now_s + 3)
        cluster.injector.end_scenario()
    evidence = Evidence((), {}, tuple(cluster.timeline))
    assert faults_hit(evidence).verdict is (Verdict.UNKNOWN if is_down else Verdict.VALID)
    assert faults_hit(evidence).reason.startswith("n2 was") == is_down
    assert some_fault_hit(evidence).verdict is Verdict.VALID


def test_restarting_a_node_that_is_down_is_no_miss() -> None:
    with SimulatedCluster(plan(3, seed=1)) as cluster:
        cluster.restart(cluster.kill("n2"))
        assert cluster.is_running("n2")
    assert faults_hit(Evidence((), {}, tuple(cluster.timeline))).verdict is Verdict.VALID


@pytest.mark.parametrize(("node", "verdict"), [("n1", Verdict.VALID), ("n2", Verdict.UNKNOWN)])
def test_a_request_hits_a_toxic_on_its_response_even_if_no_byte_was_counted(node: str, verdict: Verdict) -> None:
    with SimulatedCluster(plan(2)) as cluster:
        read = cluster.client(node).get("x")
    links = (Link("n1", CLIENT),)
    began = FaultBegan(0, 0, Toxic(links=links, type="reset_peer"), links)
    ended = FaultEnded(read.completed_s + 1, 0, links, Hits(0, "byte"))
    assert faults_hit(Evidence((read,), {}, (began, ended))).verdict is verdict
