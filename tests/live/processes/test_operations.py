"""Clock jumps, graceful restarts, versions and errors in logs, on a toy server."""

from __future__ import annotations

import time
from email.utils import parsedate_to_datetime
from pathlib import Path
from typing import Any

import pytest
import requests

from bench.cluster.cluster import Cluster
from faults.errors import UserError
from faults.kinds import ClockJump, Shutdown
from tests.live.clusters import unopened
from tests.plans import plan
from tests.runs import run_test

pytestmark = pytest.mark.usefixtures("toxiproxy", "interceptor")

SERVER = """
import ctypes, json, sys, time, urllib.parse
from http.server import BaseHTTPRequestHandler, HTTPServer
class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        print(urllib.parse.unquote(self.path[1:]), flush=True)
        libc, now = ctypes.CDLL(None), (ctypes.c_long * 2)()
        libc.gettimeofday(now, None)
        wall = [time.time(), time.clock_gettime(5), time.clock_gettime(time.CLOCK_TAI), libc.time(None), now[0]]
        self.send_response_only(200)
        self.end_headers()
        self.wfile.write(json.dumps({"wall": wall, "monotonic": time.monotonic(), "version": sys.argv[2]}).encode())
HTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
"""


@pytest.fixture
def system(tmp_path: Path) -> str:
    (tmp_path / "server.py").write_text(SERVER)
    (tmp_path / "system.toml").write_text(
        'command = "{python} -S server.py {client.port} {v}"\noptions = { v = "1" }\n'
    )
    return str(tmp_path)


def query(cluster: Cluster, node: str, log_line: str = "") -> Any:
    return requests.get(f"http://{cluster.client_address(node)}/{log_line}", timeout=30).json()


def hours_off(cluster: Cluster, node: str) -> set[int]:
    clocks = query(cluster, node)
    assert round((clocks["monotonic"] - time.monotonic()) / 3600) == 0
    return {round((wall_s - time.time()) / 3600) for wall_s in clocks["wall"]}


def test_the_backend_lets_real_time_pass(system: str, tmp_path: Path, toxiproxy: Path) -> None:
    with unopened(plan(1, system=system), tmp_path / "runs", toxiproxy) as cluster, cluster:
        until_s = cluster.now_s + 0.2
        cluster.backend.pass_time(until_s)
        assert cluster.now_s >= until_s


def test_a_stopped_cluster_frees_the_zeros_that_a_node_has_preallocated(
    system: str, tmp_path: Path, toxiproxy: Path
) -> None:
    zeros = bytes(4 << 20)
    with unopened(plan(1, system=system), tmp_path / "runs", toxiproxy) as cluster, cluster:
        log = cluster.backend.processes.plans["n1"].data / "log"
        log.write_bytes(zeros)
    assert log.read_bytes() == zeros
    assert log.stat().st_blocks * 512 < len(zeros)


@pytest.mark.usefixtures("clock_jumps")
def test_clock_offsets_add_up_survive_restarts_and_end(system: str, tmp_path: Path, toxiproxy: Path) -> None:
    with unopened(plan(2, system=system), tmp_path / "runs", toxiproxy) as cluster, cluster:
        cluster.pause("n1")
        with cluster.inject(ClockJump("n1", 2 * 3600)):
            assert cluster.backend.processes["n1"].state == "paused"
            cluster.resume("n1")
            assert hours_off(cluster, "n1") == {2}
            assert hours_off(cluster, "n2") == {0}
            with cluster.inject(ClockJump("n1", -24 * 3600)):
                cluster.restart("n1")
                assert hours_off(cluster, "n1") == {-22}
        assert hours_off(cluster, "n1") == {0}


@pytest.mark.usefixtures("clock_jumps")
def test_a_clock_jump_reaches_a_go_program(tmp_path: Path, toxiproxy: Path) -> None:
    """Go calls the vDSO without the C library. Toxiproxy is written in Go, and dates each of its responses."""
    (tmp_path / "system.toml").write_text(f"command = '\"{toxiproxy}\" -port {{client.port}}'\n")

    def hours_ahead() -> int:
        response = requests.get(f"http://{cluster.client_address('n1')}/version", timeout=30)
        return round((parsedate_to_datetime(response.headers["Date"]).timestamp() - time.time()) / 3600)

    with unopened(plan(1, system=str(tmp_path)), tmp_path / "runs", toxiproxy) as cluster, cluster:
        with cluster.inject(ClockJump("n1", 2 * 3600)):
            assert hours_ahead() == 2
        assert hours_ahead() == 0


WITHOUT_VDSO = """
import ctypes, os
reader, writer = os.pipe()
if os.fork() == 0:
    libc = ctypes.CDLL(None)
    addresses = next(line for line in open("/proc/self/maps") if "[vdso]" in line).split()[0]
    start, end = (int(address, 16) for address in addresses.split("-"))
    os.write(writer, b"%d" % libc.munmap(ctypes.c_void_p(start), end - start))
    libc.pause()
open("unmapped", "wb").write(os.read(reader, 9))
"""


@pytest.mark.usefixtures("clock_jumps")
def test_a_clock_jump_that_misses_a_process_is_unknown(system: str, tmp_path: Path) -> None:
    (tmp_path / "server.py").write_text(WITHOUT_VDSO + SERVER)

    def scenario(cluster: Cluster) -> None:
        cluster.begin(ClockJump("n1", 60))

    run = run_test(scenario, tmp_path / "runs", system=system, nodes=1)
    if (tmp_path / "unmapped").read_text() != "0":
        pytest.skip("this kernel seals the vDSO")
    (result,) = (result for result in run.results if result.check == "faults_hit")
    assert result.verdict == "UNKNOWN"
    assert "did not reach a process of n1" in result.reason


@pytest.mark.parametrize(("listed", "initial"), [("12", ["1", "2"]), ("132", ["1", "1"])])
def test_nodes_run_their_versions(
    system: str, tmp_path: Path, toxiproxy: Path, listed: str, initial: list[str]
) -> None:
    planned = plan(2, system=",".join(f"{system}@v={version}" for version in listed))
    with unopened(planned, tmp_path / "runs", toxiproxy) as cluster, cluster:
        assert [query(cluster, node)["version"] for node in cluster.nodes] == initial
        with cluster.inject(Shutdown("n1")):
            cluster.set_version("n1")
        cluster.wait_until_converged()
        assert query(cluster, "n1")["version"] == "2"
        with pytest.raises(UserError, match="etcd: it is not another version"):
            cluster.set_version("n1", "etcd")


def test_a_panic_in_a_log_is_a_crash(system: str, tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        query(cluster, "n1", "panic: oh")

    run = run_test(scenario, tmp_path / "runs", system=system, nodes=1)
    assert run.verdict == "CRASH"
    assert run.decisive.reason == "n1 logged: panic: oh"
