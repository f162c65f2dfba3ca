"""The limits that a test states, with slow conditions and silent nodes."""

from collections.abc import Callable, Iterator

import pytest

from bench.backends.simulated.backend import SimulatedCluster
from bench.cluster.cluster import Cluster
from bench.core.errors import WaitTimeoutError
from bench.core.status import NodeStatus
from faults.kinds import Delay
from faults.links import CLIENT, Link
from tests.plans import plan


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with SimulatedCluster(plan(3)) as cluster:
        cluster.waits.stated_timeout_scale = 1
        cluster.put("price", "10")
        yield cluster


def delay_statuses(cluster: Cluster, delay_s: float) -> None:
    """Make each status take `delay_s`, as that of a silent or slow real node does."""
    backend = cluster.backend
    status = backend.status

    def delayed(node: str, key: str = "") -> NodeStatus | None:
        with backend.status_delay.measuring(backend.clock):
            backend.pass_time(backend.now_s + delay_s)
            return status(node, key)

    vars(backend)["status"] = delayed


def holds_after(cluster: Cluster, seconds: float, then: Callable[[], object]) -> Callable[[], bool]:
    """Return a condition that holds after `seconds`. Each poll looks at once, and then calls `then`."""
    due_s = cluster.now_s + seconds

    def condition() -> bool:
        holds = cluster.now_s >= due_s
        then()
        return holds

    return condition


def test_a_slow_poll_may_end_up_to_a_second_after_the_limit(cluster: Cluster) -> None:
    cluster.wait_until(holds_after(cluster, 1, lambda: cluster.wait(1.4)), timeout_s=2)
    with pytest.raises(WaitTimeoutError, match=r"after 2 s .*it took 3\.2 s"):
        cluster.wait_until(holds_after(cluster, 1, lambda: cluster.wait(1.6)), timeout_s=2)


@pytest.mark.parametrize("delay_s", [0.15, 1])
@pytest.mark.parametrize(("due_s", "timeout_s"), [(0, 0.2), (0.1, 0.2), (6.9, 7)])
def test_slow_statuses_fail_no_condition_that_held_in_time(
    cluster: Cluster, delay_s: float, due_s: float, timeout_s: float
) -> None:
    delay_statuses(cluster, delay_s)
    cluster.wait_until(holds_after(cluster, due_s, cluster.statuses), timeout_s=timeout_s)


def test_silent_nodes_extend_a_limit_only_by_the_last_polls(cluster: Cluster) -> None:
    delay_statuses(cluster, 1)
    with pytest.raises(WaitTimeoutError, match="after 7 s"):
        cluster.wait_until(holds_after(cluster, 11, cluster.statuses), timeout_s=7)


def test_silent_nodes_excuse_no_slow_call_beside_them(cluster: Cluster) -> None:
    delay_statuses(cluster, 1)
    with pytest.raises(WaitTimeoutError, match=r"it took 3\.5 s"):
        cluster.wait_until(lambda: cluster.wait(0.5) or cluster.leader(), timeout_s=0.2)


@pytest.mark.parametrize("has_limit", [True, False])
def test_silent_nodes_excuse_no_long_wait_inside_a_condition(cluster: Cluster, has_limit: bool) -> None:
    delay_statuses(cluster, 1)
    slow = holds_after(cluster, 15, cluster.statuses)
    with pytest.raises(WaitTimeoutError, match="after 2 s"):
        cluster.wait_until(lambda: cluster.wait_until(slow) if has_limit else cluster.wait(20, slow), timeout_s=2)


def test_a_loop_over_quick_statuses_counts_against_the_limit(cluster: Cluster) -> None:
    delay_statuses(cluster, 0.005)
    with pytest.raises(WaitTimeoutError, match="after 1 s"):
        cluster.wait_until(lambda: [cluster.leader() for _ in range(100)], timeout_s=1)


def test_silent_nodes_fail_a_write_only_if_its_response_is_late(cluster: Cluster) -> None:
    delay_statuses(cluster, 1)
    leader = cluster.put("price", "11", timeout_s=0.5)
    cluster.begin(Delay(links=(Link(leader, CLIENT),), latency_ms=600))
    with pytest.raises(WaitTimeoutError, match=r"after 0\.5 s"):
        cluster.put("price", "12", timeout_s=0.5)


@pytest.mark.parametrize(("timeout_s", "limit_s"), [(10, 10), (None, 20)])
def test_the_wait_for_a_leader_gets_the_rest_of_a_writes_limit(
    cluster: Cluster, timeout_s: float | None, limit_s: float
) -> None:
    leader = cluster.network.isolate("leader", clients=True)  # It steps down while the first attempt hangs.
    since_s = cluster.now_s
    with pytest.raises(WaitTimeoutError, match=rf"(?s)after {limit_s} s waiting until: a leader.*attempt took 8\.0 s"):
        cluster.put("price", "12", among=[leader], timeout_s=timeout_s)
    assert cluster.now_s - since_s == pytest.approx(limit_s, abs=0.1)
