"""The requests of a test that cause probes. The cluster is healthy, and the requests are made up."""

from collections.abc import Iterator

import pytest

from bench.backends.simulated.backend import SimulatedCluster
from bench.cluster.recovery.service_probes import ServiceProbes
from bench.core.operations import Outcome, Request, Response
from bench.core.timeline import Probed, RecoveryBegan, RecoveryFinished, ShardsFound, select
from bench.core.workload import Rate
from bench.workloads import WORKLOADS
from bench.workloads.key_value.requests import Freshness, Get, Put
from tests.plans import plan

READ = Get("k", Freshness.LINEARIZABLE)
WRITE = Put("k", "v")
OK = Response(Outcome.OK)
REFUSED = Response(Outcome.FAILED, "refused")
CLIENT = 1000


@pytest.fixture
def simulated() -> Iterator[SimulatedCluster]:
    with SimulatedCluster(plan(3, seed=1)) as cluster:
        cluster.wait_for_leader()
        probes = ServiceProbes(
            cluster.backend, WORKLOADS["keys"], cluster.background_clients, [], system_timeout_scale=1
        )
        with cluster.backend.repeating(probes.poll_s, probes.poll):
            yield cluster


def send(cluster: SimulatedCluster, request: Request, response: Response = REFUSED, times: int = 1) -> None:
    """Record a request to n3 and its response, twice a second."""
    for _ in range(times):
        number = cluster.history.invoked(CLIENT, "n3", request, cluster.now_s)
        cluster.history.completed(number, response, cluster.now_s)
        cluster.wait(0.5)


def probed(cluster: SimulatedCluster) -> set[str]:
    """Wait until any unserved request is overdue, and return the nodes that have got a probe."""
    cluster.wait(3)
    return {probe.node for probe in select(cluster.timeline, Probed)}


@pytest.mark.parametrize(("request_", "times", "is_probed"), [(READ, 1, True), (WRITE, 1, False), (WRITE, 6, True)])
def test_a_refused_write_counts_only_if_the_test_repeats_it(
    simulated: SimulatedCluster, request_: Request, times: int, is_probed: bool
) -> None:
    send(simulated, request_, times=times)
    assert bool(probed(simulated)) == is_probed


def test_a_test_may_keep_writing_to_a_node_that_it_has_killed(simulated: SimulatedCluster) -> None:
    simulated.kill("n3")
    send(simulated, WRITE, times=6)
    assert not probed(simulated)


def test_a_slow_background_writer_needs_no_repetition(simulated: SimulatedCluster) -> None:
    simulated.start_clients(clients=1, rate=Rate(5), readers=False)
    simulated.wait_for_writes(1)
    assert probed(simulated)


def test_nothing_is_probed_without_a_majority(simulated: SimulatedCluster) -> None:
    simulated.kill(["n1", "n2"])
    send(simulated, READ)
    assert not probed(simulated)


def test_the_failure_of_a_probe_causes_no_further_one(simulated: SimulatedCluster) -> None:
    simulated.timeline.record(Probed(simulated.now_s, "n3", CLIENT))
    send(simulated, READ)
    assert probed(simulated) == {"n3"}


def test_the_probes_rest_during_a_recovery_phase(simulated: SimulatedCluster) -> None:
    simulated.timeline.record(RecoveryBegan(simulated.now_s, "keys", 0))
    send(simulated, READ)
    assert not probed(simulated)

    simulated.timeline.record(RecoveryFinished(simulated.now_s, 0))
    send(simulated, READ)
    assert probed(simulated)


@pytest.mark.parametrize(
    ("shards", "served_key", "is_probed"), [((), "other", False), (("a", "b"), "other", True), (("a", "b"), "k", False)]
)
def test_with_shards_only_a_response_for_the_same_key_ends_the_doubt(
    simulated: SimulatedCluster, shards: tuple[str, ...], served_key: str, is_probed: bool
) -> None:
    simulated.timeline.record(ShardsFound(simulated.now_s, shards))
    send(simulated, READ)
    send(simulated, Get(served_key, Freshness.LINEARIZABLE), OK)
    assert bool(probed(simulated)) == is_probed


@pytest.mark.parametrize(("shards", "nodes"), [((), {"n1", "n2"}), (("a", "b"), {"n1", "n2", "n3"})])
def test_a_node_that_keeps_refusing_the_test_is_probed_only_for_other_shards(
    simulated: SimulatedCluster, shards: tuple[str, ...], nodes: set[str]
) -> None:
    simulated.timeline.record(ShardsFound(simulated.now_s, shards))
    send(simulated, READ, times=7)
    assert {probe.node for probe in select(simulated.timeline, Probed)} == nodes
