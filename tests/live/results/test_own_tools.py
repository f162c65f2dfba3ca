"""A test's own signals and requests to a node are not blamed on the system."""

import contextlib
import os
import signal
import socket
from pathlib import Path

import pytest
import requests

from bench.backends.live.backend import LiveCluster
from bench.backends.live.waiting import wait_until
from bench.cluster.cluster import Cluster
from bench.core.analysis.periods import fault_periods
from bench.core.timeline import Signalled, Started
from bench.core.verdict import Verdict
from bench.report.terminal import explain
from bench.runs.result import Run
from tests.live.databases import require
from tests.live.disks.store import run_store, write
from tests.runs import run_test

pytestmark = pytest.mark.usefixtures("toxiproxy", "interceptor")


def send(cluster: Cluster, number: int) -> None:
    assert isinstance(cluster, LiveCluster)
    pid = cluster.backend.processes["n1"].pid
    assert pid is not None
    os.kill(pid, number)


def test_signals_are_faults_that_last_until_they_are_healed(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        write(cluster, "a")
        for number in signal.SIGKILL, signal.SIGTERM:
            send(cluster, number)
            cluster.start("n1")
        send(cluster, signal.SIGSTOP)
        cluster.wait_until(cluster.injector.active, "the pause is a fault")
        send(cluster, signal.SIGCONT)
        cluster.wait_until(lambda: not cluster.injector.active(), "the pause has ended")
        send(cluster, signal.SIGKILL)
        cluster.wait_until(cluster.injector.active, "the kill is a fault")
        assert not cluster.is_running("n1")

    run = run_store(tmp_path, scenario, "{data}")

    assert run.verdict is Verdict.VALID, explain(run.stored)
    evidence = run.stored.evidence()
    assert [it.signal for it in evidence.records(Signalled)] == ["SIGKILL", "SIGTERM", "SIGSTOP", "SIGCONT", "SIGKILL"]
    assert [period.state for period in fault_periods(evidence.timeline)] == ["killed", "shut down", "paused", "killed"]


def test_the_end_of_a_pause_does_not_undo_the_users_kill(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        processes = cluster.backend.processes
        write(cluster, "a")
        cluster.pause("n1")
        with processes.faults.lock:  # The bench cannot notice the kill before the pause has ended.
            send(cluster, signal.SIGKILL)
            wait_until(lambda: not processes.exists("n1"), "n1 has exited")
            cluster.injector.heal(["n1"], lambda _: True)
        assert not cluster.is_running("n1")
        cluster.wait_until(cluster.injector.active, "the kill is a fault")

    run = run_store(tmp_path, scenario, "{data}")

    assert run.verdict is Verdict.VALID, explain(run.stored)


def test_an_error_at_the_users_sigterm_is_a_crash(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        write(cluster, "a")
        send(cluster, signal.SIGTERM)
        cluster.start("n1")

    run = run_store(tmp_path, scenario, "{data} --stop-status 1")

    assert run.decisive.reason == "n1 exited with status 1 at a graceful stop"


def test_a_node_that_exits_just_as_it_is_restarted_makes_no_fault_miss(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def scenario(cluster: Cluster) -> None:
        def exit_first(*_: object, **__: object) -> None:
            send(cluster, signal.SIGTERM)
            cluster.wait_until(lambda: not cluster.is_running("n1"), "it has exited")

        write(cluster, "a")
        with monkeypatch.context() as patch:
            patch.setattr(cluster.backend.processes, "halt", exit_first)
            cluster.restart("n1")

    run = run_store(tmp_path, scenario, "{data}")

    assert run.verdict is Verdict.VALID, explain(run.stored)


def shut_redis_down(cluster: Cluster) -> None:
    node = cluster.others(cluster.put("x", "1"))[0]
    connection = socket.create_connection(cluster.client_address(node))
    with connection, cluster.record("shutdown", node=node), contextlib.suppress(ConnectionError):
        connection.sendall(b"*1\r\n$8\r\nSHUTDOWN\r\n")
        connection.recv(1)
    cluster.wait_until(lambda: not cluster.is_running(node), "it has exited")
    cluster.start(node)


def remove_etcd_member(cluster: Cluster) -> None:
    leader = cluster.put("x", "1")
    node = cluster.others(leader)[0]
    host, port = cluster.client_address(leader)
    api = f"http://{host}:{port}/v3/cluster/member"
    members = requests.post(f"{api}/list", json={}, timeout=5).json()["members"]
    (member,) = (each["ID"] for each in members if each["name"] == node)
    with cluster.record("leave", node, node=leader):
        cluster.wait_until(lambda: requests.post(f"{api}/remove", json={"ID": member}, timeout=5).ok, "it is removed")
    cluster.wait_until(lambda: not cluster.is_running(node), "it has exited")
    cluster.put("y", "2", among=cluster.others(node))


def run_on(system: str, folder: Path) -> Run:
    require(system)
    run_once = {"redis": shut_redis_down, "etcd": remove_etcd_member}[system]
    return run_test(run_once, folder, system=system)


@pytest.mark.long
@pytest.mark.parametrize(("system", "starts"), [("redis", 4), ("etcd", 3)])
def test_an_exit_on_the_users_request_is_waived(system: str, starts: int, tmp_path: Path) -> None:
    run = run_on(system, tmp_path)

    has_panicked = "panic" in run.decisive.reason  # A removed member of etcd 3.4 does so if it gets a status request.
    assert run.verdict is (Verdict.CRASH if has_panicked else Verdict.VALID), explain(run.stored)
    assert has_panicked or run.coverage.waived.total() == 1
    assert has_panicked or len(list(run.stored.evidence().records(Started))) == starts
