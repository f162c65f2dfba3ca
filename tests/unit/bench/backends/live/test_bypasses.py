"""Detection and reporting of connections that bypass their link."""

from __future__ import annotations

import os
import socket
from contextlib import closing
from pathlib import Path

import pytest
from click.testing import CliRunner

from bench.backends.live.bypasses import Bypasses
from bench.checkers.fault_coverage import faults_hit, some_fault_hit
from bench.cluster.cluster import Cluster
from bench.commands.main import cli
from bench.core.errors import ViolationError
from bench.core.evidence import Evidence
from bench.core.timeline import Bypassed, Record
from bench.core.verdict import Check, Verdict
from faults.kinds import Cut
from faults.kinds.mechanisms import Hits
from faults.links import CLIENT, Address, Link, Route, client_links, peer_links
from faults.network.sockets import SocketAddress
from tests.runs import run_test
from tests.unit.bench.records import active

NODES = ("ada", "bo", "cy")
RAFT = {"ada": 7301, "bo": 7302, "cy": 7303}
HTTP = {"ada": 18601, "bo": 18602, "cy": 18603}
LISTEN = {link: 17301 + number for number, link in enumerate((*peer_links(NODES), *client_links(NODES)))}
ROUTES = tuple(
    Route(
        link, Address("127.0.0.1", port), Address("127.0.0.1", (HTTP if link.source == CLIENT else RAFT)[link.target])
    )
    for link, port in LISTEN.items()
)


@pytest.mark.parametrize(
    ("host", "port", "target"),
    [
        # A peer's real port, with any spelling of the host.
        *((host, RAFT["bo"], "bo") for host in ("127.0.0.1", "::1", "127.0.0.9", "10.1.2.3", "::ffff:127.0.0.1")),
        ("127.0.0.1", RAFT["cy"], "cy"),
        # The node's own links, and ports that lead to no peer.
        ("127.0.0.1", LISTEN[Link("ada", "bo")], None),
        ("127.0.0.1", LISTEN[Link("ada", "cy")], None),
        ("127.0.0.1", RAFT["ada"], None),
        ("127.0.0.1", 40405, None),
        # Another node's link, which a cut of this node's link does not affect.
        ("127.0.0.1", LISTEN[Link("cy", "bo")], "bo"),
        ("127.0.0.1", LISTEN[Link("bo", "cy")], "cy"),
        ("127.0.0.1", LISTEN[Link("bo", "ada")], None),
        # Client ports do not count.
        ("127.0.0.1", LISTEN[Link(CLIENT, "bo")], None),
        ("127.0.0.1", HTTP["bo"], None),
    ],
)
def test_any_other_route_to_a_peer_is_a_bypass(host: str, port: int, target: str | None) -> None:
    found = Bypasses(ROUTES).scan({}, {"ada": {SocketAddress("TCP", host, port)}})
    assert [bypass.link for bypass in found] == ([] if target is None else [Link("ada", target)])


def test_a_bypass_through_another_link_says_whose_proxy_the_port_is() -> None:
    port = LISTEN[Link("cy", "bo")]
    (bypass,) = Bypasses(ROUTES).scan({}, {"ada": {SocketAddress("TCP", "127.0.0.1", port)}})
    assert bypass.detail.startswith(f"TCP 127.0.0.1:{port}, the bench's proxy for cy->bo; ")


def test_bypass_is_reported_once_and_remembered_after_it_closes() -> None:
    pids = {"ada": [os.getpid()]}
    with socket.create_server(("127.0.0.1", 0)) as bo:
        remote = Address(*bo.getsockname())
        tracker = Bypasses([Route(Link("ada", "bo"), Address("127.0.0.1", 1), remote)])
        assert tracker.scan(pids, {}) == []
        with closing(socket.create_connection(remote)):
            assert [bypass.link for bypass in tracker.scan(pids, {})] == [Link("ada", "bo")]
            assert tracker.scan(pids, {}) == []
    assert tracker.links == {Link("ada", "bo")}


@pytest.mark.parametrize(("udp_ports", "advice"), [((), 'serf = "peers over udp"'), (["serf"], "connected UDP")])
def test_only_datagrams_from_another_node_bypass_a_link(udp_ports: list[str], advice: str) -> None:
    pids = {"bo": [os.getpid()]}
    with socket.socket(type=socket.SOCK_DGRAM) as bo:
        bo.bind(("127.0.0.1", 0))
        address = Address(*bo.getsockname())
        tracker = Bypasses([Route(Link("ada", "bo"), Address("127.0.0.1", 1), address, "serf")], udp_ports)
        assert tracker.scan(pids, {"bo": {SocketAddress("UDP", *address)}}) == []
        (bypass,) = tracker.scan(pids, {"ada": {SocketAddress("UDP", *address)}})
    assert advice in bypass.detail
    assert set(tracker.links) == {Link("ada", "bo")}


def test_a_datagram_to_the_relay_of_another_link_is_a_bypass() -> None:
    relay = Address("127.0.0.1", 1)
    tracker = Bypasses([Route(Link("ada", "bo"), relay, Address("127.0.0.1", 2), "serf")], ["serf"])
    found = tracker.scan({}, {node: {SocketAddress("UDP", *relay)} for node in ("ada", "cy")})
    assert [bypass.link for bypass in found] == [Link("cy", "bo")]


def test_exited_process_has_no_connections() -> None:
    assert Bypasses(ROUTES).scan({"ada": [2**22 + 1]}, {}) == []


# Reporting


CUT, HEAL = active(Cut(links=(Link("ada", "bo"),)), 1, 4, Hits(9, "message"))
BYPASSED = Bypassed(2, Link("cy", "bo"), "TCP 127.0.0.1:7302")


@pytest.mark.parametrize("check", [faults_hit, some_fault_hit])
@pytest.mark.parametrize(
    "timeline", [(CUT, BYPASSED, HEAL), (BYPASSED, CUT, HEAL), (CUT, HEAL, BYPASSED), (CUT, BYPASSED)]
)
def test_bypass_makes_fault_coverage_an_error_and_is_named(timeline: tuple[Record, ...], check: Check) -> None:
    result = check(Evidence((), {}, timeline))
    assert result.verdict is Verdict.ERROR
    assert "cy->bo was bypassed through TCP 127.0.0.1:7302" in result.reason
    assert check(Evidence((), {}, (CUT, HEAL))).verdict is Verdict.VALID
    assert check(Evidence((), {}, (BYPASSED,))).verdict is Verdict.SKIPPED, "nothing was to be cut"


def test_result_prefers_the_bypass_of_a_faulty_link() -> None:
    other = Bypassed(3, Link("ada", "bo"), "UDP 127.0.0.1:7302")
    result = faults_hit(Evidence((), {}, (CUT, BYPASSED, other, HEAL)))
    assert "ada->bo was bypassed through UDP 127.0.0.1:7302" in result.reason


@pytest.mark.parametrize(
    ("error", "verdict"),
    [(AssertionError("bo has heard of it"), Verdict.FAILED), (ViolationError("one", "two"), Verdict.INVALID)],
)
def test_bypass_is_a_note_on_a_failure(error: Exception, verdict: Verdict, tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        with cluster.network.isolated("n2"):
            cluster.backend.timeline.record(Bypassed(cluster.now_s, Link("n1", "n2"), "here to there"))
            raise error

    run = run_test(scenario, tmp_path, backend="simulated")
    assert run.results[0].verdict is verdict
    assert any("n1->n2 was bypassed" in note for note in run.results[0].notes)


def test_heal_reports_bypassed_links_and_affected_traffic(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    response = {
        "nodes": [],
        "running_again": [],
        "links": ["ada->bo", "cy->bo"],
        "still_faulty": {},
        "still_silent": [],
        "bypassed": ["cy->bo"],
        "affected": {"packet": 1, "byte": 20},
        "cancelled": [],
    }
    monkeypatch.setattr("bench.commands.faults.send_command", lambda *_, **__: response)
    assert CliRunner().invoke(cli, ["heal"]).output.splitlines() == [
        "healed: ada->bo, cy->bo (bypassed)",
        "dropped, delayed or failed by the faults: 1 packet and 20 bytes",
    ]
