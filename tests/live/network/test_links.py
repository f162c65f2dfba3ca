"""Cuts between live nodes work for any spelling of an address, and bypasses are detected."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from pathlib import Path

import pytest

from bench.backends.live.backend import LiveCluster
from bench.backends.live.waiting import wait_until
from bench.checkers.fault_coverage import faults_hit
from bench.control.commands import Commands
from bench.core.case import Plan
from bench.core.evidence import Evidence
from bench.core.operations import Join, Outcome
from bench.core.timeline import Bypassed, FaultEnded, LinksUsed, select
from bench.core.verdict import CheckResult, Verdict
from bench.systems.bundled.konsul import KonsulSystem
from bench.systems.bundled.module import NodeProcess
from bench.systems.protocol import NodePlan
from bench.systems.spec import DEFAULT_SYSTEM
from faults import cuts
from faults.kinds import Kill
from faults.kinds.mechanisms import Hits
from faults.links import Link, Mode
from tests.live.clusters import leadership_of, under_one_leader, unopened

TRIO = Plan(nodes=("cy", "bo", "ada"), members=("cy", "bo", "ada"))
PAIR = Plan(nodes=("cy", "bo"), members=("cy", "bo"))


def check_coverage(cluster: LiveCluster) -> CheckResult:
    return faults_hit(Evidence((), {}, tuple(cluster.timeline)))


def applied(cluster: LiveCluster, node: str) -> int:
    return cluster.wait_until(lambda: cluster.status(node), f"{node} answers").applied_index


# Bypasses


class BypassingSystem(KonsulSystem):
    """A system in which the node `stray` dials its peers directly."""

    def __init__(self, stray: str) -> None:
        super().__init__(DEFAULT_SYSTEM.definition)
        self._stray = stray

    def start(
        self, node: NodePlan, cluster: Plan, *, peers: Mapping[str, NodePlan], bootstrap: bool, stream: logging.Handler
    ) -> NodeProcess:
        node_plan = replace(node, dial={}) if node.name == self._stray else node
        return super().start(node_plan, cluster, peers=peers, bootstrap=bootstrap, stream=stream)


@pytest.fixture
def planned() -> Plan:
    return PAIR


@pytest.fixture
def bypassing(planned: Plan, tmp_path: Path, toxiproxy: Path) -> Iterator[LiveCluster]:
    with unopened(planned, tmp_path, toxiproxy) as live:
        live.backend.system = live.backend.state.system = BypassingSystem("cy")
        with live:
            yield live


def make_leader(cluster: LiveCluster, node: str) -> None:
    cluster.transfer_leadership(node)
    cluster.wait_until_converged()


@pytest.mark.parametrize("planned", [TRIO], ids=["three nodes"])
def test_bypass_of_a_cut_is_reported_and_makes_the_verdict_an_error(bypassing: LiveCluster) -> None:
    commands = Commands(bypassing, lambda _: None)

    def leadership() -> tuple[str, int] | None:
        make_leader(bypassing, "cy")
        return leadership_of(bypassing)()

    def steps(_: str) -> None:
        with bypassing.network.isolated("bo"):
            before = applied(bypassing, "bo")
            bypassing.put("heard", "kept", among=["cy", "ada"])
            bypassing.wait_until(lambda: applied(bypassing, "bo") > before, "bo applies the write despite the cut")
            assert commands.status()["links"]["cy->bo"] == "cut (blackhole), bypassed"
            assert commands.status()["links"]["ada->bo"] == "cut (blackhole)"
            assert commands.heal(links=(Link("cy", "bo"),))["bypassed"] == ["cy->bo"]

    under_one_leader(leadership, steps)
    bo = bypassing.backend.processes["bo"].plan.peer
    bypasses = [record for record in select(bypassing.timeline, Bypassed) if record.link == Link("cy", "bo")]
    assert {record.detail.partition(";")[0] for record in bypasses} == {f"TCP {bo}"}
    result = check_coverage(bypassing)
    assert result.verdict is Verdict.ERROR
    assert bypasses[0].detail in result.reason


@pytest.mark.parametrize("end", ["heal", "kill", "kill the other", "stop", "down"])
def test_bypass_is_detected_on_heal_or_node_exit(bypassing: LiveCluster, end: str) -> None:
    make_leader(bypassing, "cy")
    bypassing.network.cut(cuts.isolate("bo", PAIR.nodes))
    ends: dict[str, Callable[[], object]] = {
        "heal": bypassing.network.heal,
        "kill": lambda: bypassing.kill("cy"),
        "kill the other": lambda: bypassing.kill("bo"),
        "stop": lambda: bypassing.shutdown("cy"),
        "down": lambda: bypassing.__exit__(None, None, None),
    }
    ends[end]()

    def recorded() -> bool:
        return any(record.link == Link("cy", "bo") for record in select(bypassing.timeline, Bypassed))

    # A heal scans in the background; stopping a node scans first.
    assert wait_until(recorded, "the bypass is recorded") if end == "heal" else recorded()
    assert check_coverage(bypassing).verdict is Verdict.ERROR


def test_bypassing_messages_do_not_count_as_affected_by_the_fault(bypassing: LiveCluster) -> None:
    make_leader(bypassing, "cy")
    # A blackhole would hit: it also drops cy's packets on the connection that bo has opened.
    with bypassing.network.cutting([Link("cy", "bo")], Mode.HOLD):
        bypassing.put("heard", "kept")
    (healed,) = select(bypassing.timeline, FaultEnded)
    assert healed.hits == Hits(0, "byte")


# Nodes that use their links. These tests come last, so that their shared cluster does not idle beside the others.


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory, toxiproxy: Path) -> Iterator[LiveCluster]:
    with unopened(TRIO, tmp_path_factory.mktemp("links"), toxiproxy) as live, live:
        yield live


def follower_of(cluster: LiveCluster) -> str:
    leader = cluster.wait_for_leader()
    return next(node for node in cluster.nodes if node != leader)


def test_the_timeline_has_the_bytes_and_connections_of_each_link(cluster: LiveCluster) -> None:
    def total(field: str, since_s: float) -> int:
        records = (used for used in select(cluster.timeline, LinksUsed) if used.at_s > since_s)
        return sum(getattr(use, field) for used in records for use in used.links if use.link.target == follower)

    follower = follower_of(cluster)
    since_s = cluster.now_s
    cluster.put("large", "x" * 50_000)
    cluster.wait_until(lambda: total("sent_bytes", since_s) > 50_000, "the value has crossed a link")
    assert total("opened", 0) > 0
    since_s = cluster.now_s
    with cluster.inject(Kill(follower)):
        cluster.wait_until(lambda: total("closed", since_s), "a connection has closed")
    cluster.wait_until_converged()


@pytest.mark.parametrize(("host", "mode"), [("LOCALHOST", Mode.BLACKHOLE), ("127.0.0.93", Mode.REFUSE)])
def test_cut_isolates_a_member_that_rejoined_under_another_host_name(
    cluster: LiveCluster, host: str, mode: Mode
) -> None:
    """Regression: links matched only one spelling of the address, so the node bypassed the cut."""
    victim = follower_of(cluster)
    rejoin = Join(victim, f"{host}:{cluster.backend.processes[victim].plan.peer.port}")
    others = [node for node in cluster.nodes if node != victim]
    cluster.wait_until(lambda: cluster.client(cluster.wait_for_leader()).call(rejoin).ok, "the join succeeds")
    cluster.wait_until_converged()
    with cluster.network.isolated(victim, mode):
        before = applied(cluster, victim)
        for number in range(4):
            cluster.put(f"unheard-{number}", "kept", among=others)
        assert applied(cluster, victim) == before
    cluster.wait_until_converged()
    assert applied(cluster, victim) > before
    assert check_coverage(cluster).verdict is Verdict.VALID, cluster.timeline
    assert list(select(cluster.timeline, Bypassed)) == []


def test_join_at_an_address_without_a_link_is_rejected(cluster: LiveCluster) -> None:
    """This includes the client port, which is reachable but has no link between nodes."""

    def steps(leader: str) -> None:
        victim = follower_of(cluster)
        for port in (cluster.backend.processes[victim].plan.listen.port, 9):
            refused = cluster.client(leader).call(Join(victim, f"localhost:{port}"))
            assert refused.outcome == Outcome.FAILED
            assert refused.reason == "unreachable"

    under_one_leader(leadership_of(cluster), steps)
