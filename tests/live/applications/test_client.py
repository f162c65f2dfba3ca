"""`client` is an endpoint too: its links have two directions, and a process that avoids them is named."""

import socket
import subprocess
import sys
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import pytest
import requests

from bench.api import CLIENT, Cluster, Link, Mode, Settings, Verdict, cuts
from bench.backends.live.backend import LiveCluster
from bench.report.terminal import explain
from bench.runs.result import Run
from faults.errors import UserError
from faults.links import Address
from tests.runs import run_test

pytestmark = pytest.mark.usefixtures("toxiproxy", "interceptor")

TWO_PORTS = """
command = [
    "{python} -S -m http.server --bind 127.0.0.1 {client.port}",
    "{python} -S -m http.server --bind 127.0.0.1 {admin.port}",
]
ports = { client = "clients", admin = "clients", peer = "peers" }
"""
TALKER = """
import socket, sys, time
connection = socket.create_connection(("127.0.0.1", int(sys.argv[1])))
connection.sendall(b"GET / HTTP/1.1\\r\\n")
while True:
    connection.sendall(b"a")
    print(flush=True)
    time.sleep(0.02)
"""
PUBLISHER = """
command = '''{python} -S -c 'import contextlib, socket, sys, time
server = socket.create_server(("127.0.0.1", {client.port}))
while True:
    with server.accept()[0] as peer, contextlib.suppress(OSError):
        while peer.send(b"news"):
            time.sleep(0.02)' '''
"""
SUBSCRIBER = """
import socket, sys
connection = socket.create_connection(("127.0.0.1", int(sys.argv[1])))
while connection.recv(100):
    print()
"""


def run_once(body: Callable[..., None], folder: Path, *, config: str) -> Run:
    """Run `body` on one node, which is the bundled one if the system config is empty."""
    (folder / "system.toml").write_text(config)
    return run_test(body, folder, system=str(folder) if config else "konsul", nodes=1)


def responds(address: Address) -> bool:
    try:
        requests.get(f"http://{address}", timeout=0.5)
    except requests.RequestException:
        return False
    return True


@pytest.mark.parametrize("backend", ["live", "simulated"])
def test_a_request_arrives_although_its_reply_is_lost(backend: str, tmp_path: Path) -> None:
    def body(cluster: Cluster) -> None:
        for mode in (Mode.BLACKHOLE, Mode.HOLD):
            leader = cluster.put("x", f"before {mode}")
            client = cluster.client(leader)
            client.get("x")  # A new connection would need the node's packets.
            with cluster.network.cutting([Link(leader, CLIENT)], mode):
                assert not client.put("x", f"during {mode}").ok
                assert cluster.client(cluster.others(leader)[0]).get("x").value == f"during {mode}"

    run = run_test(body, tmp_path, backend=backend, settings=Settings(client_timeout_s=2))
    assert run.verdict is Verdict.VALID, explain(run.stored)


@pytest.mark.parametrize("backend", ["live", "simulated"])
def test_it_can_be_named_as_a_side(backend: str, tmp_path: Path) -> None:
    def body(cluster: Cluster) -> None:
        leader = cluster.put("x", "1")
        with cluster.network.partitioned([CLIENT], [leader], mode="refuse"):  # type: ignore[arg-type]
            assert not cluster.client(leader).get("x").ok
            assert cluster.client(cluster.others(leader)[0]).get("x").ok
        with cluster.network.isolated(CLIENT, Mode.REFUSE):
            assert not any(cluster.client(node).get("x").ok for node in cluster.nodes)

    run = run_test(body, tmp_path, backend=backend)
    assert run.verdict is Verdict.VALID, explain(run.stored)


def test_its_links_cover_every_port_for_clients(tmp_path: Path) -> None:
    def body(cluster: Cluster) -> None:
        main = cluster.client_address("n1")
        admin = cluster.client_address("n1", "admin")
        assert {main, admin} == set(cluster.network.address_map().values())
        cluster.wait_until(lambda: responds(admin), "the second port responds")
        with cluster.network.cutting(cuts.between(CLIENT, "n1")):
            assert not responds(main)
            assert not responds(admin)
        with cluster.network.cutting([Link(CLIENT, "n1")], port="admin"):
            cluster.wait_until(lambda: responds(main), "the first port responds")
            assert not responds(admin)
        with pytest.raises(UserError, match="did you mean admin"):
            cluster.client_address("n1", "amdin")

    run = run_once(body, tmp_path, config=TWO_PORTS)
    verdicts = {result.check: result.verdict for result in run.results}
    assert verdicts["outcome"] == Verdict.VALID, explain(run.stored)
    assert verdicts["faults_hit"] == Verdict.VALID


@pytest.mark.parametrize(("port", "config"), [("client", ""), ("admin", TWO_PORTS)], ids=["bundled", "described"])
def test_another_process_that_avoids_a_faulty_link_is_named(port: str, config: str, tmp_path: Path) -> None:
    def body(cluster: LiveCluster) -> None:
        own = cluster.backend.processes["n1"].plan.ports[port]
        cluster.wait_until(lambda: responds(own), "the port responds")
        command = [sys.executable, "-c", TALKER, str(own.port)]
        # The process outlives the cut, whose end looks for it. A busy machine may skip every earlier look.
        with ExitStack() as after_cut, cluster.network.cutting(cuts.between(CLIENT, "n1")):
            assert not responds(cluster.client_address("n1"))
            talker = after_cut.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))
            after_cut.callback(talker.kill)
            assert talker.stdout
            talker.stdout.readline()

    run = run_once(body, tmp_path, config=config)
    (result,) = (result for result in run.results if result.check == "faults_hit")
    assert result.verdict is Verdict.ERROR, explain(run.stored)
    assert "client->n1 was bypassed" in result.reason
    assert "-c import socket" in result.reason


def test_one_short_request_of_the_test_past_its_link_is_an_error(tmp_path: Path) -> None:
    def body(cluster: LiveCluster) -> None:
        with cluster.network.cutting(cuts.between(CLIENT, "n1")):
            socket.create_connection(cluster.backend.processes["n1"].plan.listen).close()

    run = run_once(body, tmp_path, config=TWO_PORTS)
    assert run.decisive.verdict is Verdict.ERROR
    assert "by the test's own process" in run.decisive.reason


def test_a_refusal_that_the_bench_cannot_count_is_skipped(tmp_path: Path) -> None:
    def body(cluster: Cluster) -> None:
        with cluster.network.cutting(cuts.between(CLIENT, "n1"), Mode.REFUSE):
            assert not responds(cluster.client_address("n1"))

    run = run_once(body, tmp_path, config=TWO_PORTS)
    (result,) = (result for result in run.results if result.check == "faults_hit")
    assert result.verdict is Verdict.SKIPPED
    assert "cannot count" in result.reason


def test_a_subscriber_that_only_receives_past_its_link_is_named(tmp_path: Path) -> None:
    def body(cluster: LiveCluster) -> None:
        own = cluster.backend.processes["n1"].plan.listen
        command = [sys.executable, "-uc", SUBSCRIBER, str(own.port)]
        with subprocess.Popen(command, stdout=subprocess.PIPE) as subscriber:
            assert subscriber.stdout is not None
            subscriber.stdout.readline()
            with cluster.network.isolated(CLIENT):
                cluster.wait(0.3)
            subscriber.kill()

    run = run_once(body, tmp_path, config=PUBLISHER)
    (result,) = (result for result in run.results if result.check == "faults_hit")
    assert "client->n1 was bypassed" in result.reason
