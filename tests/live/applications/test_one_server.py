"""A system config that has only a command and a client port."""

import contextlib
from pathlib import Path

import pytest
import requests

from bench.api import CLIENT, Cluster, Verdict
from tests.forked import run_pytest
from tests.live.terminal import Terminal
from tests.runs import run_test

pytestmark = pytest.mark.usefixtures("toxiproxy", "interceptor")

WEB = 'command = "{python} -m http.server -b 127.0.0.1 -d {data} {client.port}"\n'
ONE_PORT = 'ports = { client = "clients" }\n'
CRASHES = '''command = """{python} -c "import os, socket
server = socket.create_server(('127.0.0.1', {client.port}))
while not (client := server.accept()[0]).recv(1): pass
os._exit(3)" """'''
"""A server that exits at its first request. The bench's check for an open port connects, but sends nothing."""
TWO_SERVERS = """
import pytest, requests
from raft_bench.api import CLIENT

def test_it(cluster_factory):
    cut, other = cluster_factory(system="web.toml"), cluster_factory(system="one_port.toml")
    assert len(cut.nodes) == len(other.nodes) == 1
    with cut.network.isolated(CLIENT):
        with pytest.raises(requests.Timeout):
            requests.get(f"http://{cut.client_address('n1')}", timeout=0.2)
        assert requests.get(f"http://{other.client_address('n1')}").ok
"""
EVERY_FAULT = """
import contextlib, socket, sys, pytest
from raft_bench.api import CLIENT, Link

pytestmark = pytest.mark.cluster(system="web.toml")
REQUEST = '''
import contextlib, socket
with contextlib.suppress(OSError), socket.create_connection({}, 0.3) as connection:
    connection.sendall(b"GET / HTTP/1.0" + bytes([10, 10]))
    connection.recv(1)
'''

@pytest.mark.parametrize("client", [CLIENT, "app"])
@pytest.mark.parametrize("is_response", [False, True])
def test_short_connection(shared_cluster, client, is_response):
    request = REQUEST.format(tuple(shared_cluster.client_address("n1")))
    def send():
        if client == CLIENT:
            exec(request)
        else:
            shared_cluster.spawn(client, [sys.executable, "-Sc", request]).wait_for_exit()
    send()
    links = [Link("n1", client) if is_response else Link(client, "n1")]
    network = shared_cluster.network
    for fault in (
        *(network.cutting(links, mode) for mode in ("blackhole", "hold", "refuse")),
        network.delayed(links, 1),
        network.bandwidth_limited(links, 1000),
        *(network.toxic(links, toxic) for toxic in ("reset_peer", "limit_data", "timeout", "slow_close")),
    ):
        with fault:
            send()

def test_silent_after_the_block(shared_cluster):
    with socket.create_connection(shared_cluster.client_address("n1")) as connection:
        with shared_cluster.network.stranded([Link(CLIENT, "n1")], forever=True):
            pass
        connection.sendall(b"GET")

@pytest.mark.parametrize("fault", ["kill", "shutdown", "pause", "power_loss"])
def test_server(shared_cluster, fault):
    getattr(shared_cluster, fault)("n1")
"""


def write(folder: Path, config: str = WEB) -> str:
    file = folder / "web.toml"
    file.write_text(config)
    return str(file)


def test_two_servers_pass_without_a_warning_and_say_that_the_data_was_not_checked(tmp_path: Path) -> None:
    write(tmp_path)
    (tmp_path / "one_port.toml").write_text(WEB + ONE_PORT)
    (tmp_path / "test_it.py").write_text(TWO_SERVERS)
    output = run_pytest(tmp_path).stdout
    assert "1 passed in" in output
    assert "the data was not checked" in output


def test_a_fault_that_missed_is_unknown(tmp_path: Path) -> None:
    run = run_test(lambda cluster: cluster.network.isolate(CLIENT), tmp_path, system=write(tmp_path), nodes=1)
    assert (run.verdict, run.decisive.check) == (Verdict.UNKNOWN, "faults_hit")


def test_a_crash_is_reported(tmp_path: Path) -> None:
    def request(cluster: Cluster) -> None:
        with contextlib.suppress(requests.ConnectionError):
            requests.get(f"http://{cluster.client_address('n1')}", timeout=30)

    assert run_test(request, tmp_path, system=write(tmp_path, CRASHES), nodes=1).verdict is Verdict.CRASH


def test_no_fault_that_a_request_meets_is_reported_as_missed(tmp_path: Path) -> None:
    (tmp_path / "test_it.py").write_text(EVERY_FAULT)
    write(tmp_path)
    done = run_pytest(tmp_path, "-W", "error:UNKNOWN")
    assert done.returncode == 0, done.stdout


def test_doctor_passes(terminal: Terminal) -> None:
    output = terminal.run("doctor", "--system", write(terminal.folder)).stdout
    assert "n1 is running" in output
    assert "the system config works" in output
