"""Positive controls for link faults, and the verdicts of runs whose traffic bypasses the links."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest
from msgspec.structs import replace

from bench import corpus
from bench.cluster import Cluster
from bench.core.faults import Bandwidth, Cut, Delay, MessageFaults
from bench.core.verdict import Verdict
from bench.report.terminal import explain
from bench.runs import case_file
from bench.runs.runner import Run, run_scenario
from bench.scenarios import Scenario
from bench.search.trial import run_trial
from faults.links import Mode

pytestmark = pytest.mark.usefixtures("toxiproxy", "interceptor")

FORWARDER = Path(__file__).with_name("toys") / "forwarder.py"
Play = Callable[[Cluster], None]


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
    with cluster.inject(Cut(sources=("n1",), mode=Mode.REFUSE)):
        cluster.client("n1").put("a", "left")
        cluster.client("n2").put("a", "right")
        cluster.client("n1").get("a", consistent=True)


def hold(cluster: Cluster) -> None:
    with cluster.inject(Cut(sources=("n1",), mode=Mode.HOLD)):
        cluster.client("n2").put("a", "late")
    read(cluster, "n1", "a")


def lost_response(cluster: Cluster) -> None:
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


CONTROLS = {
    "stale_cache": blackhole,
    "refused_is_dead": refusal,
    "timeout_is_failure": hold,
    "no_deduplication": lost_response,
    "late_response": delay,
    "short_read": bandwidth,
}


def run_forwarder(folder: Path, play: Play, arguments: str = "", peer_port: str = "peers") -> Run:
    def play_and_recover(cluster: Cluster) -> None:
        play(cluster)
        cluster.recover()

    (system := folder / "forwarder.toml").write_text(f"""
        command = "{{python}} -S '{FORWARDER}' {{client.port}} {{peer.port}} {{members...}} {arguments}"
        ports = {{ client = "clients", peer = "{peer_port}" }}
        put = {{ path = "/{{key}}", body = "{{value}}", failed_statuses = [409] }}
        get = {{ path = "/{{key}}" }}""")
    scenario = Scenario(name="control", family="control", description="", play=play_and_recover, nodes=2)
    return run_scenario(scenario, runs=folder / "runs", world="live", system=str(system))


@pytest.mark.parametrize("bug", CONTROLS)
def test_the_link_fault_finds_its_bug(bug: str, tmp_path: Path) -> None:
    run = run_forwarder(tmp_path, CONTROLS[bug], f"--bug {bug}")
    assert run.verdict is Verdict.INVALID, explain(run.stored)
    assert run.decisive.check in ("linearizable", "stale_reads_were_written")


@pytest.mark.parametrize("bug", CONTROLS)
def test_the_corrected_forwarder_passes(bug: str, tmp_path: Path) -> None:
    run = run_forwarder(tmp_path, CONTROLS[bug])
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
    case = case_file.load(corpus.BUGS[bug].case_file)
    *others, _ = case.schedule.faults
    without, faulty = (replace(case, schedule=replace(case.schedule, faults=(*others, *it))) for it in ([], [fault]))
    verdicts = [run_trial(it).finding.verdict for it in (faulty, replace(faulty, flaw=None), without)]
    assert verdicts == [Verdict.INVALID, Verdict.VALID, Verdict.VALID]


# Bypasses


def write_past_a_cut(cluster: Cluster) -> None:
    with cluster.network.isolated("n2"):
        cluster.client("n2").put("a", "value")
        read(cluster, "n1", "a")
        raise AssertionError("the write has crossed the cut")


def test_what_a_bypassed_cut_should_have_prevented_is_unknown(tmp_path: Path) -> None:
    run = run_forwarder(tmp_path, write_past_a_cut, "--udp")
    assert run.verdict is Verdict.UNKNOWN, explain(run.stored)
    for words in "crossed the cut", "was bypassed through UDP", 'peer = "peers and gossip"':
        assert words in run.decisive.reason


def test_a_lost_write_is_invalid_despite_a_bypass(tmp_path: Path) -> None:
    def lose_a_write(cluster: Cluster) -> None:
        with cluster.network.isolated("n2"):
            cluster.wait_until(lambda: cluster.client("n2").put("lost", "value").ok, "n2 acknowledges a write")

    run = run_forwarder(tmp_path, lose_a_write, "--udp --bug drops_writes")
    assert run.verdict is Verdict.INVALID, explain(run.stored)
    assert any("was bypassed" in finding.reason for finding in run.findings)


def test_declared_gossip_is_mentioned_in_a_pass(tmp_path: Path) -> None:
    def gossip_past_a_cut(cluster: Cluster) -> None:
        cluster.client("n1").put("a", "value")
        with cluster.network.isolated("n2"):
            read(cluster, "n2", "a")
            cluster.wait_until_faults_hit()

    run = run_forwarder(tmp_path, gossip_past_a_cut, "--udp", "peers and gossip")
    assert run.verdict is Verdict.VALID, explain(run.stored)
    assert any("gossip over UDP bypassed the links" in finding.reason for finding in run.findings)
