"""Processes, logs, node faults and clients, on one cluster that is healed before each test."""

from __future__ import annotations

import asyncio
import ipaddress
import os
import signal
import socket
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import psutil
import pytest

from bench.backends.live.backend import LiveCluster
from bench.backends.live.waiting import wait_until
from bench.core.case import Settings
from bench.core.errors import (
    NoSuchNodeError,
    WaitTimeoutError,
)
from bench.core.operations import Outcome
from bench.core.timeline import FaultBegan, FaultEnded, Killed, ShutDown, UnsyncedDataLost, select
from bench.core.verdict import Verdict
from bench.workloads.key_value.durability import acknowledged_writes_survive
from bench.workloads.key_value.requests import Freshness, Get
from faults.kinds import Kill, Pause
from faults.links import CLIENT, UP, Address, Link
from tests.live.clusters import descendants, leadership_of, under_one_leader, unopened
from tests.plans import plan


@pytest.fixture(scope="module")
def three_nodes(tmp_path_factory: pytest.TempPathFactory, toxiproxy: Path) -> Iterator[LiveCluster]:
    # After a power loss, the clients wait for their whole timeout.
    planned = plan(3, profile="low-latency", settings=Settings(client_timeout_s=1))
    with unopened(planned, tmp_path_factory.mktemp("nodes"), toxiproxy) as live, live:
        yield live


@pytest.fixture
def cluster(three_nodes: LiveCluster) -> LiveCluster:
    three_nodes.heal()
    three_nodes.wait_until_converged()
    return three_nodes


# Processes and their faults


def test_killed_and_paused_nodes_do_not_block_the_merged_log(cluster: LiveCluster) -> None:
    log = cluster.backend.recording.log
    for _ in range(2):
        leader = cluster.wait_for_leader()
        elections = log.read_text().count("Leader in term")
        victim = cluster.kill(leader)
        survivor = cluster.wait_for_leader(other_than=victim)
        paused = next(node for node in cluster.nodes if node not in (victim, survivor))
        cluster.pause(paused)
        cluster.wait_until(partial(_has_new_election, log, elections), "the election in the merged log")
        cluster.resume(paused)
        cluster.restart(victim)


def _has_new_election(log: Path, elections: int) -> bool:
    return log.read_text().count("Leader in term") > elections


def test_each_node_has_its_own_process_and_files(cluster: LiveCluster) -> None:
    pids = {cluster.backend.processes[node].pid for node in cluster.nodes}
    assert len(pids) == 3
    for node in cluster.nodes:
        files = {path.name for path in cluster.backend.processes[node].plan.folder.iterdir()}
        assert {"data", "node.log", "stdout.log", "trace.jsonl"} <= files


def test_everything_listens_only_on_loopback(cluster: LiveCluster) -> None:
    connections = [c for of_child in descendants("net_connections").values() for c in of_child or ()]
    listening = [c for c in connections if c.status == psutil.CONN_LISTEN]
    assert listening
    assert [c for c in listening if not ipaddress.ip_address(c.laddr.ip).is_loopback] == []


def test_hits_of_a_cut_survive_kill_and_pause_of_the_sender(cluster: LiveCluster) -> None:
    earlier = len(cluster.timeline)
    leader = cluster.wait_for_leader()
    target, *others = sorted(cluster.nodes, key=lambda node: node == leader)
    for silence in (cluster.restart, cluster.pause):
        cluster.wait_until_converged()  # After a cut, TCP can stay silent for longer than the next one lasts.
        with cluster.network.cutting([Link(node, target) for node in others]):
            writer = cluster.put("k", "kept", among=others)
            cluster.wait(0.2)  # A single dropped packet may be taken for an acknowledgement from before the cut.
            silence(writer)
    with cluster.network.cutting([Link(CLIENT, target)]):
        cluster.resume(writer)
    heals = select(list(cluster.timeline)[earlier:], FaultEnded)
    restarted, paused, of_clients = (it.hits.amount for it in heals if it.hits and it.hits.unit == "packet")
    assert min(restarted, paused) > 0
    assert of_clients == 0, "no client has used that link"


def test_wiped_node_catches_up(cluster: LiveCluster) -> None:
    follower, _ = cluster.others(cluster.put("before-the-wipe", "kept"))
    cluster.restart(follower, wipe=True)
    cluster.wait_until_converged()
    assert cluster.client(follower).get("before-the-wipe").value == "kept"


def test_several_nodes_shut_down_together(cluster: LiveCluster) -> None:
    earlier = len(cluster.timeline)
    cluster.shutdown(cluster.nodes)
    stops = {stop.node: stop.exit_code for stop in select(list(cluster.timeline)[earlier:], ShutDown)}
    assert stops == dict.fromkeys(cluster.nodes, 0)


def test_state_distinguishes_paused_from_down(cluster: LiveCluster) -> None:
    earlier = len(cluster.timeline)
    cluster.pause("n2")
    cluster.kill("n3")
    assert [cluster.backend.processes[node].state for node in cluster.nodes] == ["running", "paused", "down"]
    with pytest.raises(NoSuchNodeError, match="n3 is down"):
        cluster.pause("n3")
    cluster.resume("n2")
    records = list(cluster.timeline)[earlier:]
    assert [record.fault for record in select(records, FaultBegan)] == [Pause(("n2",)), Kill(("n3",))]
    assert [record.node for record in select(records, Killed)] == ["n3"]
    assert [record.targets for record in select(records, FaultEnded)] == [("n2",)]


def test_wait_timeout_reports_the_condition_and_node_states(cluster: LiveCluster) -> None:
    cluster.kill("n3")

    def steps(_: str) -> None:
        with pytest.raises(WaitTimeoutError, match="pigs fly") as raised:
            cluster.wait_until(lambda: False, "pigs fly", timeout_s=0.1)
        _, *seen = str(raised.value).splitlines()
        assert [line.split()[0] for line in seen] == ["n1:", "n2:", "n3:"]
        assert "Leader in term" in "".join(seen)
        assert seen[2].endswith("down, no response")

    under_one_leader(leadership_of(cluster), steps)


@pytest.mark.usefixtures("interceptor")
def test_acknowledged_writes_survive_power_loss_on_all_nodes(cluster: LiveCluster) -> None:
    with cluster.run_clients() as load:
        cluster.wait_until(lambda: load.acknowledged() > 20, "some writes")
        cluster.power_loss(cluster.nodes)
        assert {record.node for record in select(cluster.timeline, UnsyncedDataLost)} == set(cluster.nodes)
        cluster.start(cluster.nodes)
        cluster.wait_for_leader()
    cluster.wait_until_converged()
    cluster.read_back()
    assert acknowledged_writes_survive(cluster.backend.recording.evidence()).verdict is Verdict.VALID


def test_down_and_paused_node_starts_when_both_faults_heal(cluster: LiveCluster) -> None:
    for first_over in ("the crash", "the pause"):
        with ExitStack() as crash, ExitStack() as pause:
            pause.enter_context(cluster.inject(Pause("n3")))
            assert cluster.backend.processes["n3"].state == "paused"
            crash.enter_context(cluster.inject(Kill("n3")))
            assert cluster.backend.processes["n3"].state == "down"
            (crash if first_over == "the crash" else pause).close()
            assert cluster.backend.processes["n3"].state == "down"
        assert cluster.backend.processes["n3"].state == "running"
        cluster.wait_until(partial(cluster.caught_up, "n3"), "n3 has caught up")


@pytest.mark.parametrize("end", ["kill", "stop", "die"])
def test_links_to_a_node_refuse_connections_until_it_listens_again(cluster: LiveCluster, end: str) -> None:
    victim, peer = "n2", "n1"
    node_plan = cluster.backend.processes[victim].plan
    listeners = [node_plan.proxy, cluster.backend.processes[peer].plan.dial[node_plan.peer]]

    def refuses(listener: Address) -> bool:
        try:
            socket.create_connection(listener).close()
        except ConnectionRefusedError:
            return True
        return False

    if end == "die":
        pid = cluster.backend.processes[victim].pid
        assert pid is not None
        os.kill(pid, signal.SIGKILL)
        wait_until(lambda: all(map(refuses, listeners)), "its links refuse")
    else:
        {"kill": cluster.kill, "stop": cluster.shutdown}[end](victim)
    assert [refuses(listener) for listener in listeners] == [True, True]
    assert set(cluster.network.state().values()) == {UP}
    cluster.restart(victim)
    cluster.wait_until(lambda: cluster.status(victim), "it answers")
    assert [refuses(listener) for listener in listeners] == [False, False]


# Clients


def test_every_read_mode_returns_the_written_value(cluster: LiveCluster) -> None:
    def read() -> list[str | None]:
        client = cluster.client(cluster.wait_for_leader())
        client.put("k", "v")
        reads = [client.call(Get("k", freshness)) for freshness in Freshness]
        return [op.value for op in reads] if all(op.outcome is Outcome.OK for op in reads) else []

    assert cluster.wait_until(read, "a leader answers all") == ["v", "v", "v"]


def test_threads_and_coroutines_can_share_the_cluster(cluster: LiveCluster) -> None:
    keys = [f"thread-{number}" for number in range(4)]

    async def write_all() -> None:
        await asyncio.gather(*(asyncio.to_thread(cluster.put, key, key) for key in keys))

    asyncio.run(write_all())
    assert [cluster.read_newest(key) for key in keys] == keys


def test_client_retries_until_there_is_a_leader(cluster: LiveCluster) -> None:
    cluster.kill(cluster.wait_for_leader())
    with cluster.run_clients(nodes=["leader"]) as workers:
        cluster.wait_until(lambda: workers.acknowledged() > 3, "a leader is found, and takes writes")
