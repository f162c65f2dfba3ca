"""Each word that stands for an enum has its effect on real processes. `Any` hides the words from mypy."""

from typing import Any

import pytest

from bench.api import Cluster, Cut, DamagedFile, Get, Link, Settings

pytestmark = pytest.mark.cluster(profile="default", settings=Settings(client_timeout_s=1))
each_mode = pytest.mark.parametrize("mode", ["blackhole", "refuse", "hold"])


@each_mode
def test_an_isolated_leader_acknowledges_no_write(shared_cluster: Cluster, mode: Any) -> None:
    leader = shared_cluster.put("x", "1")
    with shared_cluster.network.isolated(leader, mode=mode):
        assert not shared_cluster.client(leader).put("x", "2").ok


@each_mode
def test_a_follower_behind_a_cut_misses_a_write(shared_cluster: Cluster, mode: Any) -> None:
    cluster = shared_cluster
    follower: Any = cluster.others(cluster.put("price", "10"))[0]
    cluster.wait_until_converged()
    with cluster.inject(Cut(targets=follower, mode=mode)):
        cluster.put("price", "12")
        cluster.wait_until(lambda: cluster.role(follower) == "Candidate", "the follower misses its leader")
        assert cluster.client(follower).get("price").value == "10"


@pytest.mark.parametrize(
    ("mode", "error", "value"),
    [("blackhole", "ReadTimeout", None), ("refuse", "ConnectionError", None), ("hold", "ReadTimeout", "late")],
)
@pytest.mark.cluster(nodes=1)
def test_a_request_is_lost_refused_or_late(cluster: Cluster, mode: Any, error: str, value: str | None) -> None:
    cluster.wait_for_leader()
    with cluster.network.cutting([Link("client", "n1")], mode):
        assert cluster.client("n1").put("x", "late").reason == error
    cluster.put("y", "after")
    cluster.wait_until(lambda: cluster.read_newest("x") == value, f"x is {value}")


@pytest.mark.parametrize(("freshness", "is_served"), [("stale", True), ("lease", False), ("linearizable", False)])
def test_a_follower_serves_only_stale_reads(shared_cluster: Cluster, freshness: Any, is_served: bool) -> None:
    shared_cluster.wait_until_converged()
    read = shared_cluster.client("follower").call(Get("x", freshness))
    assert read.ok == is_served
    assert read.request.access == ("stale read" if is_served else "fresh read")


@pytest.mark.parametrize("damage", ["flip", "zero", "truncate"])
def test_a_file_gets_the_named_damage(cluster: Any, damage: Any) -> None:
    cluster.wait_until_converged()
    node = cluster.kill("follower")
    folder = cluster.backend.processes[node].plan.data
    original = b"\xff" * 10_000
    (folder / "notes").write_bytes(original)

    cluster.begin(DamagedFile(node, damage, "notes"))

    content = (folder / "notes").read_bytes()
    assert content != original
    assert (0 in content) == (damage == "zero")
    assert (len(content) < len(original)) == (damage == "truncate")
