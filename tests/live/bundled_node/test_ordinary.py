"""The tests that a developer writes in the first hour. All of them are correct, so none may fail on a busy machine."""

from itertools import combinations

import pytest

from bench.api import Cluster, SlowDisk, cuts, peer_links

pytestmark = pytest.mark.long

ENDLESS_MS = 600_000
"""A latency far beyond the timeout of `put`, so that a write fails if it waits for the slow node."""


@pytest.fixture
def leader(cluster: Cluster) -> str:
    cluster.put("x", "1")
    return cluster.wait_for_leader()


@pytest.fixture
def follower(cluster: Cluster, leader: str) -> str:
    return cluster.followers(leader)[0]


def test_a_follower_catches_up(cluster: Cluster, follower: str) -> None:
    with cluster.network.isolated(follower):
        cluster.put("x", "2")
    cluster.wait_until(lambda: cluster.caught_up(follower), "it has caught up")


def test_the_leader_is_replaced(cluster: Cluster, leader: str) -> None:
    with cluster.network.isolated(leader):
        cluster.put("x", "2", among=cluster.others(leader))
    assert cluster.read_newest("x") == "2"


def test_reads_need_no_follower(cluster: Cluster, follower: str) -> None:
    with cluster.network.isolated(follower):
        assert cluster.read_newest("x") == "1"


def test_a_paused_leader_is_replaced(cluster: Cluster, leader: str) -> None:
    cluster.pause(leader)
    cluster.put("x", "2", among=cluster.others(leader))
    cluster.resume(leader)


def test_a_slow_follower_blocks_no_write(cluster: Cluster, leader: str, follower: str) -> None:
    with cluster.network.delayed(cuts.between(leader, follower), ENDLESS_MS):
        cluster.put("x", "2")


@pytest.mark.cluster(skip_inconclusive=False)
@pytest.mark.filterwarnings("ignore:UNKNOWN faults_hit")  # The link between the followers carries nothing.
@pytest.mark.usefixtures("leader")
def test_any_one_link_may_fail(cluster: Cluster) -> None:
    for one, other in combinations(cluster.nodes, 2):
        with cluster.network.cutting(cuts.between(one, other)):
            cluster.put("x", one + other)


def test_a_followers_slow_disk_blocks_no_write(cluster: Cluster, follower: str) -> None:
    with cluster.inject(SlowDisk(follower, ENDLESS_MS)):
        cluster.put("x", "2")


@pytest.mark.usefixtures("leader")
def test_a_write_survives_a_power_loss_of_all(cluster: Cluster) -> None:
    cluster.power_loss(cluster.nodes)
    cluster.start(cluster.nodes)
    assert cluster.read_newest("x") == "1"


def test_a_follower_may_flap(cluster: Cluster, follower: str) -> None:
    with cluster.run_clients():
        for _ in range(5):
            with cluster.network.isolated(follower):
                cluster.wait(0.2)
            cluster.wait(0.2)


def test_a_followers_responses_may_be_lost(cluster: Cluster, leader: str, follower: str) -> None:
    with cluster.network.cutting(cuts.one_way([follower], [leader])):
        cluster.put("x", "2")


@pytest.mark.usefixtures("leader")
def test_all_connections_may_break(cluster: Cluster) -> None:
    cluster.network.reset(peer_links(cluster.nodes))
    cluster.put("x", "2")
