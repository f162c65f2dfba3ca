"""`python -m node`, started directly without the bench."""

from __future__ import annotations

import signal
import socket
from contextlib import ExitStack

import pytest
import requests

from bench.backends.live.waiting import wait_until
from faults.processes.managed import DEFAULT_OPEN_FILES, allow_open_files
from tests import forked
from tests.live.clusters import under_one_leader
from tests.live.shell import DEADLINE_S, Cluster, Shell, leader_of

NODE_WITH_DEFAULT_LIMIT = f"""
import resource
from node.__main__ import main
_, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
resource.setrlimit(resource.RLIMIT_NOFILE, ({DEFAULT_OPEN_FILES}, hard))
main([])
"""


def test_cluster_grows_to_three_and_survives_leader_kill(shell: Shell) -> None:
    """Start one node, join two, write through a follower, kill the leader, and read."""
    cluster = Cluster(shell, 3)

    def steps(leader: str) -> None:
        peers = cluster.call(leader, "GET", "/cluster/peers").json()["peers"]
        assert [(peer["id"], peer["state"]) for peer in peers] == [("n1", "Voter"), ("n2", "Voter"), ("n3", "Voter")]
        follower = min(cluster.urls.keys() - {leader})
        followed = requests.put(f"{cluster.urls[follower]}/kv/a", data='{"value": "1"}', timeout=10)
        assert [response.status_code for response in (*followed.history, followed)] == [307, 200]

    under_one_leader(cluster.leadership, steps)
    killed = cluster.leader()
    cluster.kill(killed)
    (follower,) = cluster.urls.keys() - {killed, cluster.leader()}
    # A default read is local, and a follower gets the commit index only with the next message.
    wait_until(lambda: cluster.call(follower, "GET", "/kv/a").json().get("value") == "1", "the value")


def test_node_exits_cleanly_on_sigterm(shell: Shell) -> None:
    process, _ = shell.start("node1", shell.free_port(), KONSUL_RAFT_BOOTSTRAP="true")
    process.send_signal(signal.SIGTERM)
    assert process.wait(20) == 0


def test_node_skips_port_reserved_by_a_bench(shell: Shell) -> None:
    """Regression: with two suites running, a node took a link's reserved port before Toxiproxy bound it."""
    held = shell.ports.first_free(8500)
    _, url = shell.start("node1", shell.free_port(), KONSUL_RAFT_BOOTSTRAP="true")
    assert url != f"http://{held}"


def test_port_in_use_is_reported(shell: Shell) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        error = shell.refused(KONSUL_PORT=str(port))
    assert f"cannot listen on 127.0.0.1:{port}" in error
    assert "KONSUL_PORT" in error


def test_every_port_accepts_only_allowed_hosts(shell: Shell) -> None:
    raft, metrics = shell.free_port(), shell.free_port()
    variables = {"KONSUL_METRICS_PORT": str(metrics), "KONSUL_HTTP_ALLOWED_HOSTS": "raft.example"}
    _, url = shell.start("node1", raft, KONSUL_RAFT_BOOTSTRAP="true", **variables)
    for endpoint in (f"{url}/health", f"http://127.0.0.1:{raft}/raft/identity", f"http://127.0.0.1:{metrics}/metrics"):
        assert requests.get(endpoint, headers={"Host": "raft.example:80"}, timeout=5).status_code == 200, endpoint
        assert requests.get(endpoint, headers={"Host": "evil.example:80"}, timeout=5).status_code == 421, endpoint


def test_1000_half_sent_requests_block_neither_port(shell: Shell) -> None:
    """Together they exceed the node's inherited limit on open files, and the 1024 descriptors of select()."""
    half_header = b"PUT /kv/a HTTP/1.1\r\nHo"
    half_body = b"PUT /kv/a HTTP/1.1\r\nContent-Length: 8\r\n\r\nhalf"
    client_port, peer_port = shell.free_port(), shell.free_port()
    with ExitStack() as stack:
        shell.start("node1", peer_port, ("-c", NODE_WITH_DEFAULT_LIMIT), KONSUL_PORT=str(client_port))
        stack.enter_context(allow_open_files(4096))
        for port, path in {client_port: "/cluster/status", peer_port: "/raft/identity"}.items():
            for half_request in [half_header, half_body] * 500:
                connection = stack.enter_context(socket.create_connection(("127.0.0.1", port), DEADLINE_S))
                connection.sendall(half_request)
            assert requests.get(f"http://127.0.0.1:{port}{path}", timeout=DEADLINE_S).status_code == 200


def test_missing_variable_is_reported(shell: Shell) -> None:
    assert "KONSUL_RAFT_NODE_ID" in shell.refused(KONSUL_RAFT_ENABLED="true")


def test_damaged_data_and_data_of_another_node_are_rejected(shell: Shell) -> None:
    process, url = shell.start("node1", shell.free_port(), KONSUL_RAFT_BOOTSTRAP="true")
    wait_until(lambda: leader_of(url), "a leader")
    process.send_signal(signal.SIGTERM)
    process.wait()
    start = {
        "KONSUL_RAFT_ENABLED": "true",
        "KONSUL_RAFT_ADVERTISE_ADDR": f"127.0.0.1:{shell.free_port()}",
        "KONSUL_RAFT_DATA_DIR": "data/raft/node1",
    }
    assert "belongs to node node1, not node2" in shell.refused(**start, KONSUL_RAFT_NODE_ID="node2")
    database = shell.folder / "data/raft/node1/raft.db"
    database.write_bytes(database.read_bytes()[:1000])
    assert "raft.db is damaged" in shell.refused(**start, KONSUL_RAFT_NODE_ID="node1")


@pytest.mark.parametrize(("argument", "status"), [("--help", 0), ("bogus", 2)])
def test_arguments_print_usage(argument: str, status: int) -> None:
    """Regression: --help started the node instead."""
    result = forked.run_python("-m", "node", argument, timeout=DEADLINE_S)
    assert result.returncode == status
    assert "KONSUL_RAFT_NODE_ID" in result.stdout + result.stderr
