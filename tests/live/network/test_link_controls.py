"""Positive controls for link faults, and the verdicts of runs whose traffic bypasses the links."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest
from msgspec.structs import replace

from bench.cluster.cluster import Cluster
from bench.core.verdict import Verdict
from bench.replays import case_file
from bench.report.terminal import explain
from bench.runs.result import Run
from bench.scenarios import known_bugs
from faults.kinds import Bandwidth, Cut, Delay, MessageFaults
from faults.links import Link, Mode
from tests.live.clusters import TOYS
from tests.runs import run_test
from tools.fuzz_node.simulation import simulate

pytestmark = pytest.mark.usefixtures("toxiproxy", "interceptor")

FORWARDER = TOYS / "forwarder.py"
Scenario = Callable[[Cluster], None]


def read(cluster: Cluster, node: str, key: str) -> None:
    cluster.wait_until(lambda: cluster.client(node).get(key, consistent=True).value, f"{node} has {key}")


def blackhole(cluster: Cluster) -> None:
    cluster.client("n1").put("a", "old")
    read(cluster, "n2", "a")
    with cluster.inject(Cut(sources=("n1",))):
        cluster.client("n1").put("a", "new")
        cluster.client("n2").get("a", consistent=True)
        cluster.wait_until_faults_hit()


def refusal(cluster: Cluster) -> None:
    cluster.client("n2").get("a")  # Opens a connection, as the bench's probe does if n1 is slow to start.
    with cluster.inject(Cut(sources=("n1",), mode=Mode.REFUSE)):
        cluster.client("n2").get("a")  # Meets the reset of that connection, so that the next request is refused.
        cluster.client("n1").put("a", "left")
        cluster.client("n2").put("a", "right")
        cluster.client("n1").get("a", consistent=True)


def hold(cluster: Cluster) -> None:
    with cluster.inject(Cut(sources=("n1",), mode=Mode.HOLD)):
        cluster.client("n2").put("a", "late")
    read(cluster, "n1", "a")


def lost_response(cluster: Cluster) -> None:
    # No connection opens during a one-way cut, but an open one still delivers a request.
    cluster.wait_until(lambda: cluster.client("n2").get("a").ok, "n2 is connected to n1")
    with cluster.inject(Cut(sources=("n1",), both_ways=False)):
        cluster.client("n2").put("a", "old")
        read(cluster, "n1", "a")
        cluster.client("n1").put("a", "new")
        cluster.wait_until_faults_hit()
    read(cluster, "n2", "a")


def delay(cluster: Cluster) -> None:
    for key in "ab":
        cluster.client("n1").put(key, f"value-of-{key}")
    with cluster.inject(Delay(sources=("n2",), both_ways=False, latency_ms=600)):
        cluster.client("n2").get("a", consistent=True)
    read(cluster, "n2", "b")


def bandwidth(cluster: Cluster) -> None:
    with cluster.inject(Bandwidth(sources=("n2",), both_ways=False, rate_kib_s=1)):
        cluster.client("n2").put("a", "v" * 150)
        read(cluster, "n1", "a")


def slicer(cluster: Cluster) -> None:
    with cluster.network.toxic([Link("n2", "n1")], "slicer", average_size=150, delay=100_000):
        cluster.client("n2").put("a", "v" * 150)
        read(cluster, "n1", "a")


CONTROLS = [
    ("stale_cache", blackhole),
    ("refused_is_dead", refusal),
    ("timeout_is_failure", hold),
    ("no_deduplication", lost_response),
    ("late_response", delay),
    ("short_read", bandwidth),
    ("short_read", slicer),
]


def run_forwarder(folder: Path, scenario: Scenario, arguments: str = "") -> Run:
    def run_with_recovery(cluster: Cluster) -> None:
        scenario(cluster)
        cluster.recover()

    (system := folder / "forwarder.toml").write_text(f"""
        command = "{{python}} -S '{FORWARDER}' {{client.port}} {{peer.port}} {{members...}} {arguments}"
        put = {{ path = "/{{key}}", body = "{{value}}", failed_statuses = [409] }}
        get = {{ path = "/{{key}}" }}""")
    return run_test(run_with_recovery, folder / "runs", system=str(system), nodes=2)


@pytest.mark.parametrize(("bug", "scenario"), CONTROLS)
def test_the_link_fault_finds_its_bug(bug: str, scenario: Scenario, tmp_path: Path) -> None:
    run = run_forwarder(tmp_path, scenario, f"--bug {bug}")
    assert run.verdict is Verdict.INVALID, explain(run.stored)
    assert {it.check for it in run.results if it.verdict is Verdict.INVALID} & {
        "linearizable",
        "stale_reads_were_written",
    }


@pytest.mark.parametrize("scenario", [scenario for _, scenario in CONTROLS])
def test_the_corrected_forwarder_passes(scenario: Scenario, tmp_path: Path) -> None:
    run = run_forwarder(tmp_path, scenario)
    assert run.verdict is Verdict.VALID, explain(run.stored)


@pytest.mark.parametrize(
    ("bug", "fault"),
    [
        ("no_dedup", MessageFaults(loss=0.7, at_s=1, for_s=1.5)),
        ("stale_snapshot", MessageFaults(duplication=0.5, at_s=4.6, for_s=0.1)),
        ("match_regress", MessageFaults(reordering=0.3, for_s=1)),
    ],
)
def test_a_message_fault_finds_its_bug_in_the_simulator(bug: str, fault: MessageFaults) -> None:
    case = case_file.load(known_bugs.BUGS[bug].case_file)
    *others, _ = case.schedule.faults
    without, faulty = (case.with_body(faults=(*others, *it)) for it in ([], [fault]))
    verdicts = [simulate(it).result.verdict for it in (faulty, replace(faulty, seeded_bug=None), without)]
    assert verdicts == [Verdict.INVALID, Verdict.VALID, Verdict.VALID]


# Bypasses


def write_past_a_cut(cluster: Cluster) -> None:
    with cluster.network.isolated("n2"):
        cluster.client("n2").put("a", "value")
        read(cluster, "n1", "a")
        raise AssertionError("the write has crossed the cut")


def test_a_failure_during_a_bypassed_cut_names_the_bypass(tmp_path: Path) -> None:
    run = run_forwarder(tmp_path, write_past_a_cut, "--udp")
    assert run.verdict == Verdict.FAILED, explain(run.stored)
    assert "crossed the cut" in run.decisive.reason
    for words in "was bypassed through UDP", 'peer = "peers over udp"':
        assert words in "\n".join(run.decisive.notes)


def test_a_lost_write_is_invalid_despite_a_bypass(tmp_path: Path) -> None:
    def lose_a_write(cluster: Cluster) -> None:
        with cluster.network.isolated("n2"):
            cluster.wait_until(lambda: cluster.client("n2").put("lost", "value").ok, "n2 acknowledges a write")

    run = run_forwarder(tmp_path, lose_a_write, "--udp --bug drops_writes")
    assert run.verdict is Verdict.INVALID, explain(run.stored)
    assert any("was bypassed" in result.reason for result in run.results)


GOSSIP = """
import contextlib, socket, sys, time
data, port, *peers = sys.argv[1:]
udp = socket.socket(type=socket.SOCK_DGRAM)
udp.bind(("127.0.0.1", int(port)))
udp.setblocking(False)
print("listening", flush=True)
for turn in range(10**9):
    for peer in peers:
        to = ("127.0.0.1", int(peer.rpartition(":")[2]))
        assert (udp.sendto(b"beat", to) if turn % 2 else udp.sendmsg([b"be", b"at"], [], socket.MSG_NOSIGNAL, to)) == 4
    time.sleep(0.02)
    with contextlib.suppress(BlockingIOError):
        while udp.recv(9):
            open(data + "/heard", "a").write(".")
    open(data + "/turns", "a").write(".")
"""


def test_a_one_way_cut_drops_the_datagrams_of_a_udp_port(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        def count(node: str, name: str) -> int:
            return sum(file.stat().st_size for file in tmp_path.glob(f"runs/*/*/nodes/{node}/data/{name}"))

        def wait_for_more(node: str, name: str) -> None:
            goal = count(node, name) + 3
            cluster.wait_until(lambda: count(node, name) >= goal, f"{node} has more {name}")

        with cluster.inject(Cut(sources=("n1",), both_ways=False)):
            cluster.wait_until_faults_hit()
            wait_for_more("n2", "turns")
            heard = count("n2", "heard")
            wait_for_more("n1", "heard")
            wait_for_more("n1", "turns")
            assert count("n2", "heard") == heard
        wait_for_more("n2", "heard")

    (tmp_path / "gossip.py").write_text(GOSSIP)
    (tmp_path / "system.toml").write_text("""
        command = "{python} -S gossip.py {data} {peer.port} {peers...}"
        ports = { client = "clients", peer = "peers over udp" }
        ready = "listening"
    """)
    run = run_test(scenario, tmp_path / "runs", system=str(tmp_path), nodes=2)
    assert {it.verdict for it in run.results if it.check in ("outcome", "faults_hit")} == {Verdict.VALID}, run.results
