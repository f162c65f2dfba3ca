"""Snapshots, membership, transfer, reads and failing disks, on real nodes."""

from __future__ import annotations

import resource
import shutil
import signal
import sqlite3
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import requests

from bench.backends.live.waiting import wait_until
from tests.live.clusters import under_one_leader
from tests.live.shell import Cluster, Shell

FREQUENT_SNAPSHOTS = {"KONSUL_RAFT_SNAPSHOT_THRESHOLD": "60", "KONSUL_RAFT_TRAILING_LOGS": "20"}


def put(cluster: Cluster, name: str, key: str, value: str, **more: Any) -> requests.Response:
    return cluster.call(name, "PUT", f"/kv/{key}", {"value": value, **more})


def fill(cluster: Cluster, name: str, keys: int) -> None:
    with ThreadPoolExecutor(16) as pool:
        statuses = pool.map(lambda number: put(cluster, name, f"k{number}", f"v{number}").status_code, range(keys))
        assert set(statuses) == {200}


def data_of(shell: Shell, name: str) -> Path:
    return shell.folder / "data/raft" / name


# Snapshots


def test_node_restarts_from_snapshot_and_log(shell: Shell) -> None:
    cluster = Cluster(shell, 1, **FREQUENT_SNAPSHOTS)
    fill(cluster, "n1", 200)
    wait_until(lambda: cluster.status("n1")["stats"]["last_snapshot_index"] > 100, "several snapshots")
    first = put(cluster, "n1", "once", "first", client_id="c", sequence=1).json()["modify_index"]
    assert cluster.call("n1", "POST", "/cluster/snapshot").json()["index"] >= first
    assert put(cluster, "n1", "once", "newer").status_code == 200
    before = cluster.status("n1")["stats"]["log_digest"]
    cluster.kill("n1")
    with closing(sqlite3.connect(data_of(shell, "n1") / "raft.db")) as connection:
        ((entries,),) = connection.execute("SELECT count(*) FROM entries").fetchall()
    assert entries < 150, "the log was compacted"
    assert len(list((data_of(shell, "n1") / "snapshots").glob("*.snap"))) == 2
    cluster.start("n1")
    cluster.leader()
    assert cluster.call("n1", "GET", "/kv/k7?consistent=true").json()["value"] == "v7"
    assert cluster.metric("n1", "konsul_raft_restore_total") == 1
    assert before != cluster.status("n1")["stats"]["log_digest"], "a leader's first entry follows"
    again = put(cluster, "n1", "once", "first", client_id="c", sequence=1).json()["modify_index"]
    assert again == first, "exactly once, over a snapshot and a crash"
    assert cluster.call("n1", "GET", "/kv/once").json()["value"] == "newer"


# Membership


def test_invalid_joins_and_leaves_are_rejected(shell: Shell) -> None:
    cluster = Cluster(shell, 1)
    cluster.start("n2")
    other_shell = Shell(shell.folder / "stranger", shell.ports)
    other_shell.folder.mkdir()
    other = Cluster(other_shell, 1)
    before = cluster.status("n1")["peers"]
    refused: dict[str, dict[str, str]] = {
        "unreachable": {"address": f"127.0.0.1:{shell.free_port()}"},
        "another node": {"address": f"127.0.0.1:{cluster.ports['n1']}"},
        "bad request": {"address": "nowhere"},
    }
    for error, changes in refused.items():
        response = cluster.join("n2", **changes)
        assert response.status_code == 400
        assert error == response.json()["error"]
    response = other.join("n1", node_id="n1", address=f"127.0.0.1:{cluster.ports['n1']}")
    assert response.status_code == 409
    assert response.json()["error"] == "another cluster"
    assert cluster.status("n1")["peers"] == before
    assert cluster.call("n1", "DELETE", "/cluster/leave/nobody").status_code == 400
    assert cluster.call("n1", "DELETE", "/cluster/leave/n1").status_code == 400, "the last voter stays"
    other_shell.end()


def redirect_target(cluster: Cluster, follower: str) -> str:
    """Return the URL to which a follower redirects a write."""
    response = requests.put(f"{cluster.urls[follower]}/kv/a", json={"value": "1"}, timeout=10, allow_redirects=False)
    return response.headers.get("Location", "").removesuffix("/kv/a")


def all_redirect_to(cluster: Cluster, leader: str) -> bool:
    return {redirect_target(cluster, name) for name in cluster.urls if name != leader} == {cluster.urls[leader]}


def make_leader(cluster: Cluster, name: str) -> None:
    def leads() -> bool:
        if (leader := cluster.leader()) != name:
            cluster.call(leader, "POST", "/cluster/transfer-leadership", {"to": name})
        return all_redirect_to(cluster, name)

    wait_until(leads, f"all nodes redirect to {name}")


@pytest.mark.long
def test_clients_are_not_redirected_to_a_clone_of_the_leader(shell: Shell) -> None:
    """The clone has the leader's ID, but not the address in the cluster configuration."""
    cluster = Cluster(shell, 3)
    cluster.wait_until_converged("n1", "n2", "n3")
    cluster.kill("n2")
    shutil.copytree(data_of(shell, "n2"), shell.folder / "copy")
    cluster.start("n2")
    cluster.wait_until_converged("n1", "n2", "n3")
    make_leader(cluster, "n2")
    _, copy = shell.start("n2", shell.free_port(), KONSUL_RAFT_DATA_DIR="copy")

    def has_sent(count: int) -> bool:
        """Return whether the clone has sent `count` messages to each peer."""
        sent = requests.get(f"{copy}/cluster/status", timeout=10).json()["stats"]["messages_sent"]
        return all(sent.get(f"127.0.0.1:{cluster.ports[name]}", 0) >= count for name in ("n1", "n3"))

    seen = set()
    for count in (1, 2, 3):
        wait_until(partial(has_sent, count), "the clone sends messages")
        seen |= {redirect_target(cluster, name) for name in ("n1", "n3") for _ in range(5)}
    assert copy not in seen
    assert cluster.urls["n2"] in seen


def test_redirects_follow_moved_or_aliased_leader(shell: Shell) -> None:
    cluster = Cluster(shell, 3)
    cluster.kill("n2")
    cluster.ports["n2"] = shell.free_port()
    cluster.start("n2")
    cluster.add("n2")
    cluster.add("n3", address=f"localhost:{cluster.ports['n3']}")
    for leader in ("n2", "n3"):
        make_leader(cluster, leader)


@pytest.mark.long
def test_concurrent_joins_and_leaves_end_in_one_configuration(shell: Shell) -> None:
    cluster = Cluster(shell, 3)

    def change(number: int) -> int:
        if number % 2:
            return cluster.join("n3").status_code
        return cluster.call("n1", "DELETE", "/cluster/leave/n3").status_code

    with ThreadPoolExecutor(20) as pool:
        statuses = list(pool.map(change, range(100)))
    assert set(statuses) <= {200, 400, 504}
    assert cluster.join("n3").status_code == 200
    assert put(cluster, "n1", "a", "1").status_code == 200
    cluster.wait_until_converged("n1", "n2", "n3")
    configurations = {str(cluster.status(name)["peers"]) for name in ("n1", "n2", "n3")}
    assert len(configurations) == 1
    assert sorted(cluster.members("n1")) == ["n1", "n2", "n3"]


# Leadership transfer


def test_leadership_transfers_to_requested_node(shell: Shell) -> None:
    cluster = Cluster(shell, 3)

    def steps(leader: str) -> None:
        first, second = (name for name in cluster.urls if name != leader)
        response = cluster.call(leader, "POST", "/cluster/transfer-leadership", {"to": first})
        assert response.json() == {"status": "ok", "leader_id": first}
        assert cluster.leader() == first
        redirected = cluster.call(leader, "POST", "/cluster/transfer-leadership", {"to": second})
        assert [hop.status_code for hop in redirected.history] == [307]
        assert cluster.leader() == second

    under_one_leader(cluster.leadership, steps)


def test_transfer_to_invalid_target_is_rejected(shell: Shell) -> None:
    cluster = Cluster(shell, 1)
    for body in ({"to": "n9"}, {"to": "n1"}, {"to": 7}, None):
        assert cluster.call("n1", "POST", "/cluster/transfer-leadership", body).status_code == 400
    assert cluster.leader() == "n1"


# Reads and writes


@pytest.mark.parametrize("consistency", ["leader", "consistent"])
@pytest.mark.long
def test_resumed_deposed_leader_serves_no_stale_read(shell: Shell, consistency: str) -> None:
    """The read waits in the socket of the paused node, which still has the leader role when it resumes."""
    cluster = Cluster(shell, 3)
    put(cluster, "n1", "a", "old")
    cluster.processes["n1"].send_signal(signal.SIGSTOP)
    url = f"{cluster.urls['n1']}/kv/a?consistency={consistency}"
    with ThreadPoolExecutor(1) as pool:
        try:
            reading = pool.submit(requests.get, url, timeout=30, allow_redirects=False)
            new = wait_until(lambda: successor(cluster), "a successor")
            assert put(cluster, new, "a", "new").status_code == 200
        finally:
            cluster.processes["n1"].send_signal(signal.SIGCONT)
        response = reading.result()
    assert response.status_code in (307, 503)


def successor(cluster: Cluster) -> str | None:
    for name in ("n2", "n3"):
        if cluster.status(name)["state"] == "Leader":
            return name
    return None


def test_reads_honour_consistency_level(shell: Shell) -> None:
    cluster = Cluster(shell, 3)

    def steps(leader: str) -> None:
        put(cluster, leader, "a", "1")
        for consistency in ("default", "consistent", "leader"):
            assert cluster.call(leader, "GET", f"/kv/a?consistency={consistency}").json().get("value") == "1"
        for consistency in ("consistent", "leader"):
            followed = cluster.call("n2" if leader == "n1" else "n1", "GET", f"/kv/a?consistency={consistency}")
            assert [hop.status_code for hop in followed.history] == [307]
        assert cluster.call(leader, "GET", "/kv/a?consistency=perhaps").status_code == 400

    under_one_leader(cluster.leadership, steps)


# Disk failures


def limit_files(cluster: Cluster, name: str, size: int) -> None:
    """Imitate a full disk by limiting each of the node's files to `size` bytes."""
    resource.prlimit(cluster.processes[name].pid, resource.RLIMIT_FSIZE, (size, size))


def test_full_disk_stops_node_without_losing_acknowledged_writes(shell: Shell) -> None:
    cluster = Cluster(shell, 1)
    limit_files(cluster, "n1", (data_of(shell, "n1") / "raft.db-wal").stat().st_size + 200_000)
    acknowledged = []
    for number in range(200):
        try:
            response = put(cluster, "n1", f"k{number}", "x" * 5000)
        except requests.ConnectionError:
            break
        if response.status_code != 200:
            assert response.json()["error"] in ("leadership lost", "stopping", "timeout")
            break
        acknowledged.append(f"k{number}")
    assert acknowledged
    assert len(acknowledged) < 200
    assert cluster.processes["n1"].wait(20) == 1
    assert "the node stops: its driver failed" in cluster.processes["n1"].stderr()
    cluster.start("n1")
    cluster.leader()
    for key in acknowledged:
        assert cluster.call("n1", "GET", f"/kv/{key}?consistent=true").status_code == 200


def test_full_disk_during_snapshot_stops_node_and_keeps_its_data(shell: Shell) -> None:
    cluster = Cluster(shell, 1)
    cluster.call("n1", "POST", "/cluster/snapshot")
    for number in range(20):
        put(cluster, "n1", f"k{number}", "x" * 50_000)
    limit_files(cluster, "n1", 500_000)
    with suppress(requests.ConnectionError):
        assert cluster.call("n1", "POST", "/cluster/snapshot").status_code != 200
    assert cluster.processes["n1"].wait(20) == 1
    cluster.start("n1")
    cluster.leader()
    assert cluster.call("n1", "GET", "/kv/k19?consistent=true").status_code == 200
