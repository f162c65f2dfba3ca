"""Mistakes in a test that would otherwise let it pass without testing anything."""

from collections.abc import Callable, Iterator

import pytest

from bench.api import Cluster, UserError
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
