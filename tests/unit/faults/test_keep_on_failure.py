"""Tests for leaving faults active after an exception."""

from __future__ import annotations

import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager

import pytest

from bench.backends.simulated.backend import SimulatedCluster
from bench.cluster.cluster import Cluster
from bench.core.timeline import FaultBegan, FaultEnded, ScenarioFailed, select
from faults.kinds import Delay, Pause
from faults.links import UP, Link, LinkState
from tests.plans import plan

LINK, OTHER = Link("n1", "n2"), Link("n2", "n1")
DELAY = Delay(links=(OTHER,), latency_ms=5)


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with SimulatedCluster(plan(3, seed=1), on_error=lambda _: True) as started:
        yield started


def links_of(cluster: Cluster) -> Mapping[Link, LinkState]:
    """Return the states of the links, without the call on the cluster that would end the deferred faults."""
    return cluster.backend.links.faults.states


@contextmanager
def expect_failure() -> Iterator[None]:
    with pytest.raises(AssertionError):
        yield


def test_error_heals_fault_by_default() -> None:
    cluster = SimulatedCluster(plan(3, seed=1))
    with expect_failure(), cluster.network.cutting([LINK]):
        raise AssertionError
    assert links_of(cluster)[LINK] == UP
    assert [type(record) for record in cluster.timeline] == [FaultBegan, ScenarioFailed, FaultEnded]


def test_normal_exit_heals_fault(cluster: Cluster) -> None:
    with cluster.network.cutting([LINK]):
        pass
    assert links_of(cluster)[LINK] == UP


def test_error_keeps_link_faults_without_recording_their_end(cluster: Cluster) -> None:
    with expect_failure(), cluster.network.cutting([LINK]), cluster.network.delayed([LINK, OTHER], 5):
        raise AssertionError
    assert links_of(cluster)[LINK].cut is not None
    assert links_of(cluster)[OTHER].latency_ms == 5
    assert not list(select(cluster.timeline, FaultEnded))
    assert len(list(select(cluster.timeline, ScenarioFailed))) == 1


def test_error_keeps_node_fault(cluster: Cluster) -> None:
    with expect_failure(), cluster.inject(Pause("n1")):
        raise AssertionError
    assert not cluster.is_running("n1")
    cluster.injector.keep_on_failure.keep_faults()
    cluster.resume("n1")
    assert cluster.is_running("n1")


def test_handled_error_heals_fault_before_next_action(cluster: Cluster) -> None:
    with expect_failure(), cluster.network.cutting([LINK]):
        raise AssertionError
    with cluster.network.cutting([OTHER]):
        assert links_of(cluster)[LINK] == UP
        assert links_of(cluster)[OTHER].cut is not None


def test_action_during_unwinding_keeps_fault(cluster: Cluster) -> None:
    with expect_failure():
        try:
            with cluster.network.cutting([LINK]):
                raise AssertionError
        finally:
            cluster.begin(DELAY)
            assert links_of(cluster)[LINK].cut is not None


def test_action_on_another_thread_keeps_fault(cluster: Cluster) -> None:
    with expect_failure(), cluster.network.cutting([LINK]):
        raise AssertionError
    thread = threading.Thread(target=cluster.injector.keep_on_failure.run_deferred)
    thread.start()
    thread.join()
    assert links_of(cluster)[LINK].cut is not None


def test_kept_fault_outlives_scenario_until_healed(cluster: Cluster) -> None:
    with expect_failure(), cluster.network.cutting([LINK]):
        raise AssertionError
    cluster.injector.keep_on_failure.keep_faults()
    cluster.begin(DELAY)
    assert links_of(cluster)[LINK].cut is not None
    cluster.network.heal()
    assert links_of(cluster)[LINK] == UP
