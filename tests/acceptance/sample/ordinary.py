"""Tests as the guides write them. They assert little, and rely on the bench's checks. interactive.sh is one more.

They name their nodes, because minimal.toml does not report the leader.
"""

from pathlib import Path

import pytest

from raft_bench.api import Cluster, peer_links

FIRST_LEADER = "n1"
FOLLOWER = "n3"


@pytest.fixture(autouse=True)
def truth_file(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    name = request.node.name.removeprefix("test_")
    monkeypatch.setenv("STORE_TRUTH", str(Path.cwd() / f"{name}.truth"))


def test_readme(cluster: Cluster) -> None:
    with cluster.network.isolated("n1"):
        cluster.put("price", "12", among=["n2", "n3"])
    assert cluster.read_newest("price") == "12"


def test_split_brain(cluster: Cluster) -> None:
    cluster.put("price", "10")
    with cluster.network.isolated(FIRST_LEADER):
        cluster.client(FIRST_LEADER).put("stock", "11")
        cluster.put("price", "12", among=cluster.others(FIRST_LEADER))
        cluster.client(FIRST_LEADER).get("price", consistent=True)


def test_kill_leader(cluster: Cluster) -> None:
    cluster.put("price", "10")
    cluster.kill(FIRST_LEADER)
    cluster.put("stock", "12")
    cluster.start(FIRST_LEADER)


def test_kill_under_load(cluster: Cluster) -> None:
    with cluster.run_clients():
        cluster.wait_for_writes(10)
        cluster.kill(FIRST_LEADER)
        cluster.wait_for_writes(30)


def test_cut_under_load(cluster: Cluster) -> None:
    with cluster.run_clients():
        cluster.wait_for_writes(10)
        with cluster.network.isolated(FIRST_LEADER):
            cluster.wait_for_writes(30, on=cluster.others(FIRST_LEADER))


def test_pause_under_load(cluster: Cluster) -> None:
    with cluster.run_clients("plain"):
        cluster.wait_for_writes(10)
        cluster.pause(FIRST_LEADER)
        cluster.wait(3)
        cluster.resume(FIRST_LEADER)
        cluster.wait_for_writes(10)


def test_restart_all(cluster: Cluster) -> None:
    for number in range(5):
        cluster.put(f"key{number}", str(number))
    cluster.restart(cluster.nodes)
    cluster.read_newest("key0")


def test_latency(cluster: Cluster) -> None:
    with cluster.run_clients("plain"), cluster.network.delayed(peer_links(cluster.nodes), latency_ms=50):
        cluster.wait_for_writes(15)


def test_short_partition(cluster: Cluster) -> None:
    cluster.put("price", "10")
    with cluster.run_clients(), cluster.network.isolated(FOLLOWER):
        cluster.wait(5)


def test_long_partition(cluster: Cluster) -> None:
    cluster.put("price", "10")
    with cluster.run_clients(clients=1), cluster.network.isolated(FOLLOWER):
        cluster.wait(13)
