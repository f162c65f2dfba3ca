"""Systems with a leader per shard, and clients that discover the nodes."""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Callable
from pathlib import Path

import pytest

from bench.api import CLIENT, Link, WaitTimeoutError
from bench.backends.live.backend import LiveCluster
from bench.cluster.cluster import Cluster
from bench.control.commands import Commands
from bench.core.timeline import Bypassed, Status, select
from bench.core.verdict import Verdict
from bench.report.terminal import explain
from bench.runs.result import Run
from bench.scenarios import test_basics
from tests.runs import run_test

pytestmark = pytest.mark.usefixtures("toxiproxy", "interceptor")

SYSTEM = """
command = "{python} -S -m http.server -b 127.0.0.1 {client.port}"
client = "client.py"
"""
SHARDED = """
import socket
values = {}
DEFINITELY_FAILED = (KeyError,)
shards = [["n1", "n2"], ["n2", "n3"], ["n3", "n1"]]
def shard(key): return shards[sum(key.encode()) % 3]
def owner(key): return shard(key)[0]
def transfer(db, target, key): shard(key).sort(key=lambda node: node != target["node"])
def connect(host, port, timeout_s, fields): return fields["node"], socket.create_connection((host, port))
def close(db): db[1].close()
def put(db, key, value): {owner(key): values}[db[0]][key] = value
def get(db, key, linearizable): return {owner(key): values}[db[0]].get(key)
def leader(db, key):
    db[1].send(b".")
    return shard(key)
"""


def run(folder: Path, scenario: Callable[[Cluster], None]) -> Run:
    (folder / "system.toml").write_text(SYSTEM)
    (folder / "client.py").write_text(SHARDED)
    return run_test(scenario, folder / "runs", system=str(folder))


def test_the_status_shows_all_leaders_and_a_call_gets_that_of_its_key(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        assert isinstance(cluster, LiveCluster)
        status = Commands(cluster, on_down=print).status()
        assert [row["role"] for row in status["nodes"]] == ["Leader"] * 3
        assert not status["disagreements"]
        for key, leader in {"c": "n1", "a": "n2", "b": "n3"}.items():
            assert cluster.put(key, "value") == cluster.resolve("leader", key) == leader
            assert cluster.resolve("leader") == "n1", "a write does not change what the word means"
        seen = ("n3", "Leader", "b")
        cluster.wait_until(lambda: seen in [(it.node, it.role, it.key) for it in select(cluster.timeline, Status)], "")
        assert cluster.followers("leader", key="a") == ["n3"]
        cluster.transfer_leadership("n3", key="a")
        assert cluster.followers("leader", key="a") == ["n2"]
        test_basics.test_three_nodes(cluster)

    done = run(tmp_path, scenario)
    assert done.verdict is Verdict.VALID, explain(done.stored)


def test_a_timeout_lists_the_roles_in_the_shard_of_its_key(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        cluster.kill("n2")
        waits: list[Callable[[], object]] = [
            lambda: cluster.put("a", "value", timeout_s=0.1),
            lambda: cluster.read_newest("a", timeout_s=0.1),
            lambda: cluster.wait_for_leader(key="a", timeout_s=0.1),
        ]
        for wait in waits:
            with pytest.raises(WaitTimeoutError, match=r"(?s)for the key a.*n1: Follower, led by n2"):
                wait()
        with pytest.raises(WaitTimeoutError, match="n1: Leader"):
            cluster.wait_until(lambda: False, timeout_s=0)

    done = run(tmp_path, scenario)
    assert done.verdict is Verdict.VALID, explain(done.stored)


@pytest.mark.parametrize("maps_addresses", [False, True])
def test_a_client_that_discovers_a_node_is_a_bypass_unless_it_maps_the_address(
    maps_addresses: bool, tmp_path: Path
) -> None:
    def scenario(cluster: Cluster) -> None:
        discovered, link = next(iter(cluster.network.address_map().items()))
        cluster.put("a", "value")
        with cluster.network.delayed([Link(CLIENT, "n1")], 1), contextlib.ExitStack() as sockets:

            def send() -> object:
                sockets.enter_context(socket.create_connection(link if maps_addresses else discovered)).send(b"get")
                cluster.statuses()  # The bench's own queries are no bypass.
                cluster.injector.hits([Link(CLIENT, "n1")])
                return maps_addresses or any(select(cluster.timeline, Bypassed))

            cluster.wait_until(send, "the bench notices the client")
            assert cluster.client("n1").put("c", "value").ok
            cluster.network.heal()
        cluster.recover()

    done = run(tmp_path, scenario)
    assert done.verdict is (Verdict.VALID if maps_addresses else Verdict.ERROR), explain(done.stored)
    assert maps_addresses or "client->n1 was bypassed" in done.decisive.reason
