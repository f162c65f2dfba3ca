"""Mistakes in a test that would otherwise let it pass without testing anything."""

from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from bench.api import Cluster, Put, UnsupportedError, UserError
from bench.backends.simulated.backend import SimulatedCluster
from tests.plans import plan

Mistake = Callable[[Cluster], object]


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with SimulatedCluster(plan(3)) as started:
        started.put("x", "1")
        yield started


@pytest.mark.parametrize(
    "mistake",
    [
        lambda cluster: cluster.run_clients(),
        lambda cluster: cluster.record("put", "x", "2", node="n1"),
        lambda cluster: cluster.network.isolated("n1"),
    ],
)
def test_a_block_without_with_is_reported(cluster: Cluster, mistake: Mistake) -> None:
    mistake(cluster)
    with pytest.raises(UserError, match="`with`"):
        cluster.injector.check_blocks()


async def never() -> bool:
    return False


@pytest.mark.parametrize(
    ("mistake", "advice"),
    [
        (lambda cluster: bool(cluster.client("n1").put("x", "2")), ".ok"),
        (lambda cluster: cluster.client("n1").get("x") == "1", ".value"),
        (lambda cluster: cluster.client("n1").get("x") != "1", ".value"),
        (lambda cluster: cluster.network.cut("n1", "n2"), "cuts.between"),
        (lambda cluster: bool(cluster.send("n1", Put("x", "2"))), "wait_until"),
        (lambda cluster: cluster.wait_until(lambda: cluster.client("n1").get("y"), "y exists"), ".ok"),
        (lambda cluster: cluster.wait_until(never, "never"), "async function"),
        (lambda cluster: cluster.wait(1, until=lambda: cluster.nodes and never()), "asyncio.run"),
        (lambda cluster: cluster.wait(1, until=lambda: cluster.leader), "call it"),
        (lambda cluster: cluster.wait(1, until=lambda: (False for _ in cluster.nodes)), "all or any"),
        (lambda cluster: cluster.client("n1").set_all({"x": "2"}, expected={"y": 7}), "'y'"),
    ],
)
def test_a_condition_that_cannot_fail_is_refused(cluster: Cluster, mistake: Mistake, advice: str) -> None:
    with pytest.raises(UserError, match=advice):
        mistake(cluster)


def test_operations_compare_with_each_other(cluster: Cluster) -> None:
    write, read = cluster.client("leader").put("x", "2"), cluster.client("leader").get("x")
    assert write != read
    assert {write, read} <= set(cluster.history)


def test_a_wait_for_a_sent_request_returns_its_failure(cluster: Cluster) -> None:
    response = cluster.send(cluster.kill("n3"), Put("x", "2"))
    write = cluster.wait_until(response, "the write ends")
    assert not write.ok
    assert cluster.wait(0, until=response) == write


def test_the_simulator_refuses_a_second_thread_even_if_that_loses_the_error(cluster: Cluster) -> None:
    with ThreadPoolExecutor() as pool:
        assert isinstance(pool.submit(cluster.put, "x", "2").exception(), UnsupportedError)
    with pytest.raises(UnsupportedError):
        cluster.backend.check_clients()
