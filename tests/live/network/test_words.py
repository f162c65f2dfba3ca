"""Each word that stands for an enum has its effect on real processes. `Any` hides the words from mypy."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from bench.api import Cluster, DamagedFile, Get, Link, Settings
from tests.live.clusters import unopened
from tests.plans import plan


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory, toxiproxy: Path) -> Iterator[Cluster]:
    planned = plan(3, settings=Settings(client_timeout_s=1))
    with unopened(planned, tmp_path_factory.mktemp("words"), toxiproxy) as live, live:
        yield live


@pytest.mark.parametrize(
    ("mode", "error", "value"),
    [("blackhole", "ReadTimeout", None), ("refuse", "ConnectionError", None), ("hold", "ReadTimeout", "late")],
)
def test_a_request_is_lost_refused_or_late(cluster: Cluster, mode: Any, error: str, value: str | None) -> None:
    leader = cluster.wait_for_leader()
    cluster.backend.disconnect_clients()  # On an open connection, a blackhole only delays the request.
    with cluster.network.cutting([Link("client", leader)], mode):
        assert cluster.client(leader).put(mode, "late").reason == error
    cluster.put("y", "after")
    cluster.wait_until(lambda: cluster.read_newest(mode) == value, f"{mode} is {value}")


@pytest.mark.parametrize(("freshness", "is_served"), [("stale", True), ("lease", False), ("linearizable", False)])
def test_a_follower_serves_only_stale_reads(cluster: Cluster, freshness: Any, is_served: bool) -> None:
    cluster.wait_until_converged()
    read = cluster.client("follower").call(Get("x", freshness))
    assert read.ok == is_served
    assert read.request.access == ("stale read" if is_served else "linearizable read")


@pytest.mark.parametrize("damage", ["flip", "zero", "truncate"])
def test_a_file_gets_the_named_damage(cluster: Any, damage: Any) -> None:
    node = cluster.kill("n3")
    folder = cluster.backend.processes[node].plan.data
    original = b"\xff" * 10_000
    (folder / "notes").write_bytes(original)

    cluster.begin(DamagedFile(node, damage, "notes"))
    cluster.heal()

    content = (folder / "notes").read_bytes()
    assert content != original
    assert (0 in content) == (damage == "zero")
    assert (len(content) < len(original)) == (damage == "truncate")
