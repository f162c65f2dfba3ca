"""Network faults on a real Toxiproxy, observed through plain sockets."""

from __future__ import annotations

import contextlib
import select
import signal
import socket
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import cast
from unittest.mock import Mock

import psutil
import pytest
import requests

from bench.backends.live.links import LiveLinks
from bench.backends.live.ports import Ports
from bench.backends.live.toxiproxy_api import ToxiproxyApi
from bench.backends.live.waiting import wait_until
from bench.cluster.backend.injector import Injector
from bench.cluster.backend.protocol import Backend
from bench.cluster.network import Network
from bench.core.timeline import BenchFailed, FaultBegan, FaultEnded, Record, Timeline
from faults.kinds import Bandwidth, Cut, Delay, Toxic
from faults.kinds.mechanisms import Hits
from faults.links import Address, Link, LinkProxy, LinkState, Mode, Route
from faults.network.proxies import ToxiproxyNetwork
from faults.network.toxiproxy import ToxiproxyError, ToxiproxyServer, servers_by_source

LINK = Link("a", "b")
SILENCE_S = 0.3
FULL_S = 1.0
BASE = 21000


class ProxiedNetwork(Network):
    """The network of a cluster that has proxies but no nodes. Its `state` is read back from Toxiproxy."""

    def __init__(self, servers: Mapping[str, ToxiproxyServer], *, both_ways: bool = False) -> None:
        self.timeline: list[Record] = []
        self.restarts: list[str] = []
        self.down: list[str] = []
        for server in servers.values():
            server.start()
        self.toxiproxy = ToxiproxyNetwork(servers, self.restarts.append, lambda: self.down, both_ways=both_ways)

        class ProxiedLinks(LiveLinks):
            proxies = self.toxiproxy

            def link_proxies(self) -> list[LinkProxy]:
                return [
                    LinkProxy(route.link, servers[route.link.source].api, route.name) for route in self.proxies.routes
                ]

        links = ProxiedLinks(Mock(), {}, {}, external=Mock(messages=Counter()), toxiproxy_binary=Mock())
        backend = SimpleNamespace(
            nodes=("a", "b"),
            now_s=0.0,
            processes=SimpleNamespace(applications={}),
            fail_fast=Mock(),
            links=links,
            timeline=SimpleNamespace(record=self.timeline.append),
            state=SimpleNamespace(require=lambda *needs: None),
            left_out=(),
            resolve=str,
        )
        self.injector = Injector(cast("Backend", backend))
        super().__init__(cast("Backend", backend), self.injector)

    def state(self) -> Mapping[Link, LinkState]:
        routed = {route.link for route in self.toxiproxy.routes}
        return {link: state for link, state in self.toxiproxy.state().items() if link in routed}

    def delay(self, links: Collection[Link], latency_ms: int, jitter_ms: int = 0) -> None:
        self.injector.begin(Delay(links=tuple(links), latency_ms=latency_ms, jitter_ms=jitter_ms))

    def events(self) -> list[str]:
        """Return each start and end of a fault, such as ``+Cut`` and ``-Cut``."""
        kinds = {it.number: type(it.fault).__name__ for it in self.timeline if isinstance(it, FaultBegan)}
        changes = (it for it in self.timeline if isinstance(it, FaultBegan | FaultEnded))
        return [("+" if isinstance(it, FaultBegan) else "-") + kinds[it.number] for it in changes]


class EchoProxy:
    """A Toxiproxy with one link to an echo server, and optional extra routes."""

    def __init__(self, toxiproxy: Path, folder: Path, ports: Ports, *others: Route, both_ways: bool = False) -> None:
        self._echo = socket.create_server(("127.0.0.1", 0), backlog=1024)
        threading.Thread(target=self._serve, daemon=True).start()
        self.route = Route(LINK, ports.first_free(BASE), Address("127.0.0.1", self._echo.getsockname()[1]))
        api_address = partial(ports.first_free, BASE)
        servers = servers_by_source(toxiproxy, [self.route, *others], api_address, folder / "toxiproxy.log")
        self.server = servers[LINK.source]
        self.network = ProxiedNetwork(servers, both_ways=both_ways)

    def _serve(self) -> None:
        while True:
            try:
                connection, _ = self._echo.accept()
            except OSError:
                return
            threading.Thread(target=self._answer, args=(connection,), daemon=True).start()

    def _answer(self, connection: socket.socket) -> None:
        with connection, contextlib.suppress(OSError):
            while data := connection.recv(1024):
                connection.sendall(data)

    def connect(self) -> socket.socket:
        connection = socket.create_connection(self.route.listen)
        connection.settimeout(5)
        return connection

    def close(self) -> None:
        self.network.toxiproxy.close()
        self._echo.close()


@pytest.fixture
def proxy(toxiproxy: Path, tmp_path: Path, ports: Ports) -> Iterator[EchoProxy]:
    started = EchoProxy(toxiproxy, tmp_path, ports)
    yield started
    started.close()


def is_running(process: psutil.Process) -> bool:
    try:
        return process.status() not in (psutil.STATUS_STOPPED, psutil.STATUS_ZOMBIE)
    except psutil.NoSuchProcess:
        return False


def echoes(connection: socket.socket) -> bool:
    connection.sendall(b"?")
    return connection.recv(1) == b"?"


def test_blackhole_drops_packets_and_tcp_retransmits_them_after_healing(proxy: EchoProxy) -> None:
    with proxy.connect() as connection:
        assert echoes(connection)
        with proxy.network.cutting([LINK], Mode.BLACKHOLE):
            connection.sendall(b"late")
            connection.settimeout(SILENCE_S)
            with pytest.raises(TimeoutError):
                connection.recv(1)
        connection.settimeout(5)
        assert connection.recv(4) == b"late"
    with proxy.connect() as connection:
        assert echoes(connection)


def test_one_way_blackhole_lets_the_returning_packets_pass(toxiproxy: Path, tmp_path: Path, ports: Ports) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(5)
        b_to_a = Route(LINK.reverse, ports.first_free(BASE + 50), Address(*listener.getsockname()))
        proxy = EchoProxy(toxiproxy, tmp_path, ports, b_to_a)
        with contextlib.closing(proxy), socket.create_connection(b_to_a.listen, timeout=5) as at_b:
            at_a, _ = listener.accept()
            with at_a, proxy.network.cutting([b_to_a.link], Mode.BLACKHOLE):
                at_a.sendall(b"!")
                assert at_b.recv(1) == b"!"


def test_interrupted_cut_can_be_healed(proxy: EchoProxy, monkeypatch: pytest.MonkeyPatch) -> None:
    call_pipelined = proxy.server.call_pipelined

    def interrupted(requests: Iterable[Callable[[], object]]) -> None:
        call_pipelined(requests)
        raise KeyboardInterrupt

    monkeypatch.setattr(proxy.server, "call_pipelined", interrupted)
    with pytest.raises(KeyboardInterrupt), proxy.network.cutting([LINK], Mode.HOLD):
        pytest.fail("the block has not begun")
    proxy.network.heal()
    with proxy.connect() as connection:
        assert echoes(connection)


def test_refuse_closes_connections_and_rejects_new_ones(proxy: EchoProxy) -> None:
    with proxy.connect() as connection:
        assert echoes(connection)
        with proxy.network.cutting([LINK], Mode.REFUSE):
            assert connection.recv(1) == b""
            with pytest.raises(ConnectionRefusedError):
                proxy.connect()


def test_held_data_arrives_after_healing(proxy: EchoProxy) -> None:
    with proxy.connect() as connection:
        assert echoes(connection)
        with proxy.network.cutting([LINK], Mode.HOLD):
            connection.sendall(b"late")
            connection.settimeout(SILENCE_S)
            with pytest.raises(TimeoutError):
                connection.recv(1)
        connection.settimeout(5)
        assert connection.recv(4) == b"late"


@pytest.mark.parametrize("mode", list(Mode))
def test_cut_shows_in_the_state_and_heals_on_exception(proxy: EchoProxy, mode: Mode) -> None:
    def fail_during_cut() -> None:
        with proxy.network.cutting([LINK], mode):
            assert proxy.network.state() == {LINK: LinkState(cut=mode)}
            raise RuntimeError("on the way")

    with pytest.raises(RuntimeError, match="on the way"):
        fail_during_cut()
    assert proxy.network.state() == {LINK: LinkState()}
    assert proxy.network.events() == ["+Cut", "-Cut"]


@pytest.mark.parametrize("mode", list(Mode))
def test_cut_affects_one_direction_of_a_shared_connection(
    mode: Mode, toxiproxy: Path, tmp_path: Path, ports: Ports
) -> None:
    """b responds on a connection that a opened. Cutting b -> a stops only the response, until it heals."""
    back = Route(Link("b", "a"), ports.first_free(BASE + 50), Address("127.0.0.1", 9))
    with contextlib.closing(EchoProxy(toxiproxy, tmp_path, ports, back, both_ways=True)) as proxy:
        network = proxy.network
        with proxy.connect() as connection:
            assert echoes(connection)
            with network.cutting([back.link], mode):
                assert network.state() == {LINK: LinkState(), back.link: LinkState(cut=mode)}
                connection.sendall(b"heard")
                connection.settimeout(SILENCE_S)
                with pytest.raises(TimeoutError):
                    connection.recv(1)
            connection.settimeout(5)
            assert connection.recv(5) == b"heard"


def test_bytes_on_a_connection_that_the_peer_opened_count_for_the_link_to_that_peer(
    toxiproxy: Path, tmp_path: Path, ports: Ports
) -> None:
    to_a, to_c = (Route(Link("b", peer), ports.first_free(BASE + 50), Address("127.0.0.1", 9)) for peer in "ac")
    proxy = EchoProxy(toxiproxy, tmp_path, ports, to_a, to_c, both_ways=True)
    with contextlib.closing(proxy), proxy.connect() as connection:
        assert echoes(connection)
        with proxy.network.cutting([to_a.link, to_c.link], Mode.HOLD):
            connection.sendall(b"heard")
            assert wait_until(lambda: proxy.network.injector.hits([to_a.link]), "the echo counts") == {"byte": 5}
            assert not proxy.network.injector.hits([to_c.link])


@pytest.mark.parametrize("mode", list(Mode))
def test_a_link_heals_while_another_stays_faulty(mode: Mode, toxiproxy: Path, tmp_path: Path, ports: Ports) -> None:
    other = Route(Link("b", "a"), ports.first_free(BASE + 50), Address("127.0.0.1", 9))
    with contextlib.closing(EchoProxy(toxiproxy, tmp_path, ports, other)) as proxy:
        proxy.network.delay([other.link], 10)
        proxy.network.cut([LINK], mode)
        proxy.network.heal([LINK])
        assert proxy.network.state() == {LINK: LinkState(), other.link: LinkState(latency_ms=10)}
        with proxy.connect() as connection:
            assert echoes(connection)


def test_heal_reports_the_bytes_sent_during_each_fault(proxy: EchoProxy) -> None:
    """Healing a healthy link reports nothing."""
    network = proxy.network
    network.heal()
    with proxy.connect() as connection:
        assert echoes(connection)
        network.cut([LINK], Mode.HOLD)
        connection.sendall(bytes(2))
        wait_until(lambda: network.injector.hits([LINK]), "the bytes are held")
        network.delay([LINK], 10)
        connection.sendall(bytes(4))
        wait_until(lambda: network.injector.hits([LINK])["byte"] > 2, "more bytes are held")
        network.heal()
    assert network.events() == ["+Cut", "+Delay", "-Cut", "-Delay"]
    ended = [(record.targets, record.hits) for record in network.timeline if isinstance(record, FaultEnded)]
    assert ended == [((LINK,), Hits(6, "byte")), ((LINK,), Hits(4, "byte"))]


@pytest.mark.parametrize(("mode", "unit"), [(Mode.BLACKHOLE, "packet"), (Mode.HOLD, "byte")])
def test_hits_can_be_counted_during_a_fault(proxy: EchoProxy, mode: Mode, unit: str) -> None:
    hits = partial(proxy.network.injector.hits, [LINK])
    with proxy.connect() as connection:
        assert echoes(connection)
        with proxy.network.cutting([LINK], mode):
            assert not hits()
            connection.sendall(b"?")
            assert list(wait_until(hits, "the cut hits")) == [unit]
        assert not hits()


def test_faults_of_different_kinds_combine(proxy: EchoProxy) -> None:
    proxy.network.delay([LINK], 30, 5)
    proxy.network.injector.begin(Bandwidth(links=(LINK,), rate_kib_s=64))
    proxy.network.cut([LINK], Mode.HOLD)
    assert str(proxy.network.state()[LINK]) == "cut (hold), 30ms±5ms, 64 KiB/s"
    proxy.network.heal()
    assert str(proxy.network.state()[LINK]) == "up"


def test_a_limit_in_kib_becomes_a_rate_in_thousands_of_bytes(proxy: EchoProxy) -> None:
    for rate_kib_s, rate in (1, 1), (21, 22), (125, 128), (1_048_576, 1_073_742):
        with proxy.network.bandwidth_limited([LINK], rate_kib_s):
            (toxic,) = proxy.server.proxies()[proxy.route.name]["toxics"]
            assert toxic["attributes"] == {"rate": rate}
            assert proxy.network.state() == {LINK: LinkState(rate_kib_s=rate_kib_s)}


def test_repeated_command_replaces_and_block_adds(proxy: EchoProxy) -> None:
    proxy.network.delay([LINK], 40)
    with proxy.network.delayed([LINK], 3):
        proxy.network.delay([LINK], 20)
        assert proxy.network.state() == {LINK: LinkState(latency_ms=23)}
    assert proxy.network.state() == {LINK: LinkState(latency_ms=20)}


def test_block_exit_does_nothing_after_heal(proxy: EchoProxy) -> None:
    with proxy.network.cutting([LINK]), proxy.network.bandwidth_limited([LINK], 64):
        proxy.network.heal([LINK], Cut)
        assert proxy.network.state() == {LINK: LinkState(rate_kib_s=64)}
        proxy.network.heal([LINK])
        proxy.network.delay([LINK], 20)
    assert proxy.network.state() == {LINK: LinkState(latency_ms=20)}
    assert proxy.network.events() == ["+Cut", "+Bandwidth", "-Cut", "-Bandwidth", "+Delay"]


@pytest.fixture(scope="module")
def shared(toxiproxy: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[EchoProxy]:
    """One server for all pairs of faults."""
    with contextlib.ExitStack() as exits:
        ports = exits.enter_context(contextlib.closing(Ports()))
        yield exits.enter_context(contextlib.closing(EchoProxy(toxiproxy, tmp_path_factory.mktemp("pairs"), ports)))


Begin = Callable[[Network], AbstractContextManager[object]]

FAULTS: dict[str, tuple[Begin, LinkState]] = {
    Mode.BLACKHOLE: (lambda network: network.cutting([LINK], Mode.BLACKHOLE), LinkState(cut=Mode.BLACKHOLE)),
    Mode.REFUSE: (lambda network: network.cutting([LINK], Mode.REFUSE), LinkState(cut=Mode.REFUSE)),
    Mode.HOLD: (lambda network: network.cutting([LINK], Mode.HOLD), LinkState(cut=Mode.HOLD)),
    "delay": (lambda network: network.delayed([LINK], 10, 5), LinkState(latency_ms=10, jitter_ms=5)),
    "limit": (lambda network: network.bandwidth_limited([LINK], 64), LinkState(rate_kib_s=64)),
}
"""For each fault, a function that injects it and the resulting link state."""


@pytest.mark.parametrize("over", ["the first", "the second"])
@pytest.mark.parametrize("first", [Mode.HOLD, "delay"])
@pytest.mark.parametrize("second", FAULTS)
def test_overlapping_link_faults_end_independently(shared: EchoProxy, first: str, second: str, over: str) -> None:
    network, server = shared.network, shared.server.pid
    (begin, alone), (begin_also, also) = FAULTS[first], FAULTS[second]
    with contextlib.ExitStack() as one, contextlib.ExitStack() as other:
        one.enter_context(begin(network))
        assert network.state() == {LINK: alone}
        other.enter_context(begin_also(network))
        assert network.state() == {LINK: alone + also}
        (one if over == "the first" else other).close()
        assert network.state() == {LINK: also if over == "the first" else alone}
    assert network.state() == {LINK: LinkState()}
    with shared.connect() as connection:
        assert echoes(connection)
    assert shared.server.pid == server, "Toxiproxy had to be restarted"


@pytest.mark.parametrize("kind", ["delay", "limit", Mode.HOLD, Mode.BLACKHOLE])
def test_held_data_survives_other_faults(kind: str, proxy: EchoProxy) -> None:
    with proxy.connect() as connection:
        assert echoes(connection)
        connection.settimeout(SILENCE_S)
        with proxy.network.cutting([LINK], Mode.HOLD):
            connection.sendall(b"so ")
            with pytest.raises(TimeoutError):
                connection.recv(1)
            with FAULTS[kind][0](proxy.network):
                connection.sendall(b"late")
            with pytest.raises(TimeoutError):
                connection.recv(1)
        connection.settimeout(5)
        received = b""
        while len(received) < len(b"so late"):
            received += connection.recv(7)
        assert received == b"so late"


def test_delay_changed_during_a_cut_applies_after_it(proxy: EchoProxy) -> None:
    """Toxiproxy 2.12.0 hangs for seconds if a toxic is removed from a held link."""
    proxy.network.delay([LINK], 300)
    with proxy.connect() as connection:
        connection.sendall(b"held")
        with proxy.network.cutting([LINK], Mode.HOLD):
            proxy.network.delay([LINK], 1)
            assert proxy.network.state() == {LINK: LinkState(cut=Mode.HOLD, latency_ms=1)}
            (toxic,) = (one for one in proxy.server.proxies()[str(LINK)]["toxics"] if one["name"] == "delay_upstream")
            assert toxic["attributes"]["latency"] == 300
        assert connection.recv(4) == b"held"
    assert proxy.network.state() == {LINK: LinkState(latency_ms=1)}
    (toxic,) = proxy.server.proxies()[str(LINK)]["toxics"]
    assert toxic["attributes"]["latency"] == 1


def test_delayed_and_held_link_heals_without_a_restart(proxy: EchoProxy) -> None:
    """Toxiproxy 2.12.0 never finishes a reset that removes a delay in front of a hold."""
    proxy.network.delay([LINK], 200)
    with proxy.connect() as connection:
        proxy.network.cut([LINK], Mode.HOLD)
        connection.sendall(bytes(256 * 1024))
        proxy.network.heal()
        assert connection.recv(1) == b"\0"
    assert proxy.network.restarts == []


CHUNKS = 6
"""Delayed chunks to send. Toxiproxy may wait 5 s for each, and the bench restarts it after 11 s."""


@pytest.mark.parametrize("both_ways", [True, False])
def test_delayed_link_can_refuse_and_heal_with_data_in_flight(
    both_ways: bool, toxiproxy: Path, tmp_path: Path, ports: Ports
) -> None:
    back = Route(Link("b", "a"), ports.first_free(BASE + 50), Address("127.0.0.1", 9))
    proxy = EchoProxy(toxiproxy, tmp_path, ports, back, both_ways=both_ways)
    with contextlib.closing(proxy), proxy.connect() as connection:
        links = [LINK, back.link]
        network = proxy.network
        with network.delayed(links, 2000):
            connection.settimeout(0.1)
            for _ in range(CHUNKS):
                connection.sendall(b"late")
                with pytest.raises(TimeoutError):
                    connection.recv(1)
            network.cut(links, Mode.REFUSE)
        network.heal()
        assert network.events() == ["+Delay", "+Cut", "-Delay", "-Cut"]
        assert network.restarts == []
        with proxy.connect() as again:
            assert echoes(again)


@pytest.mark.parametrize("noticed", [True, False])
@pytest.mark.parametrize("faults", [LinkState(latency_ms=600), LinkState(latency_ms=600, cut=Mode.HOLD)], ids=str)
def test_delay_can_change_after_the_receiver_dies(
    toxiproxy: Path, tmp_path: Path, ports: Ports, faults: LinkState, noticed: bool
) -> None:
    """Toxiproxy 2.12.0 hangs on the undeliverable data. The bench may not have noticed the crash yet."""
    node = socket.create_server(("127.0.0.1", 0))
    route = Route(LINK, ports.first_free(BASE), Address("127.0.0.1", node.getsockname()[1]))
    server = ToxiproxyServer(toxiproxy, ports.first_free(BASE), [route], tmp_path / "toxiproxy.log")
    network = ProxiedNetwork({LINK.source: server})
    network.delay([LINK], faults.latency_ms)
    with socket.create_connection(route.listen) as connection:
        accepted, _ = node.accept()
        if faults.cut is not None:
            network.cut([LINK], faults.cut)
        connection.sendall(bytes(256 * 1024))
        accepted.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, b"\1\0\0\0\0\0\0\0")
        accepted.close()
        node.close()
        network.down.append("b")
        if noticed:
            network.toxiproxy.sync_with_nodes()
        assert network.state() == {LINK: faults}
        network.delay([LINK], 5)
        network.heal()
    network.toxiproxy.close()
    assert network.restarts == []


@pytest.mark.parametrize("faults", [LinkState(), LinkState(latency_ms=1), LinkState(cut=Mode.REFUSE)], ids=str)
def test_link_refuses_while_its_node_is_down_and_keeps_its_faults(proxy: EchoProxy, faults: LinkState) -> None:
    with proxy.connect() as connection, contextlib.ExitStack() as active:
        assert echoes(connection)
        proxy.network.down.append("b")
        proxy.network.toxiproxy.sync_with_nodes()
        assert connection.recv(1) == b""
        if faults.latency_ms:
            proxy.network.delay([LINK], faults.latency_ms)
        if faults.cut:
            active.enter_context(proxy.network.cutting([LINK], faults.cut))
        assert proxy.network.state() == {LINK: faults}, "a node that is down is not a link fault"
        with pytest.raises(ConnectionRefusedError):
            proxy.connect()
        proxy.network.down.clear()
        proxy.network.toxiproxy.sync_with_nodes()
        assert proxy.network.state() == {LINK: faults}
    with proxy.connect() as connection:
        assert echoes(connection)


def test_link_refuses_until_the_started_node_listens(toxiproxy: Path, tmp_path: Path, ports: Ports) -> None:
    starting = Route(Link("a", "c"), ports.first_free(BASE + 50), ports.first_free(BASE + 50))
    with contextlib.closing(EchoProxy(toxiproxy, tmp_path, ports, starting)) as proxy:
        for down in (["c"], []):
            proxy.network.down[:] = down
            proxy.network.toxiproxy.sync_with_nodes()
            with pytest.raises(ConnectionRefusedError):
                socket.create_connection(starting.listen)
        with socket.create_server(starting.upstream) as node:
            proxy.network.toxiproxy.sync_with_nodes()
            with socket.create_connection(starting.listen), node.accept()[0]:
                pass


def test_opening_the_links_to_a_node_waits_for_a_poll_that_is_under_way(
    proxy: EchoProxy, monkeypatch: pytest.MonkeyPatch
) -> None:
    proxies, call, has_polled, may_open = (
        proxy.network.toxiproxy,
        proxy.server.call,
        threading.Event(),
        threading.Event(),
    )

    def late_call(request: Callable[[], object]) -> object:
        has_polled.set()
        may_open.wait(SILENCE_S)
        return call(request)

    proxy.network.down.append("b")
    proxies.sync_with_nodes()
    proxy.network.down.clear()
    monkeypatch.setattr(proxy.server, "call", late_call)
    with ThreadPoolExecutor(1) as watchdog:
        watchdog.submit(proxies.sync_with_nodes)
        assert has_polled.wait(20)
        proxies.open_links_to("b")
        with proxy.connect() as connection:
            assert echoes(connection)
        may_open.set()


@pytest.mark.parametrize("dies_first", [True, False])
def test_blackhole_hides_that_the_node_is_down(proxy: EchoProxy, dies_first: bool) -> None:
    if dies_first:
        proxy.network.down.append("b")
        proxy.network.toxiproxy.sync_with_nodes()
    with proxy.network.cutting([LINK], Mode.BLACKHOLE):
        for down in (["b"], []):
            proxy.network.down[:] = down
            proxy.network.toxiproxy.sync_with_nodes()
            with pytest.raises(TimeoutError):
                socket.create_connection(proxy.route.listen, SILENCE_S)
        assert proxy.network.state() == {LINK: LinkState(cut=Mode.BLACKHOLE)}
    with proxy.connect() as connection:
        assert echoes(connection)
    assert proxy.network.restarts == []


@pytest.mark.parametrize("first", ["the cut", "the death"])
def test_hold_hides_that_the_node_is_down(proxy: EchoProxy, first: str) -> None:
    def die() -> None:
        proxy.network.down.append("b")
        proxy.network.toxiproxy.sync_with_nodes()

    if first == "the death":
        die()
    with proxy.network.cutting([LINK], Mode.HOLD):
        if first == "the cut":
            die()
        with proxy.connect() as connection:
            connection.sendall(b"?")
            connection.settimeout(SILENCE_S)
            with pytest.raises(TimeoutError):
                connection.recv(1)
        proxy.network.down.clear()
        proxy.network.toxiproxy.sync_with_nodes()
        late = proxy.connect()
        late.sendall(b"?")
        late.settimeout(SILENCE_S)
        with pytest.raises(TimeoutError):
            late.recv(1)
        assert proxy.network.state() == {LINK: LinkState(cut=Mode.HOLD)}
    with late:
        late.settimeout(5)
        assert late.recv(1) == b"?"
    with proxy.connect() as connection:
        assert echoes(connection)
    assert proxy.network.restarts == []


def test_unknown_node_error_lists_the_known_nodes(proxy: EchoProxy) -> None:
    with pytest.raises(ValueError, match="there is no link a->z; a link leads from one of a, b, client to another"):
        proxy.network.cut([Link("a", "z")])


@pytest.mark.parametrize(("end", "mode"), [("kill", Mode.HOLD), ("suspend", Mode.HOLD), ("kill", Mode.BLACKHOLE)])
def test_unresponsive_toxiproxy_restarts_with_its_faults(proxy: EchoProxy, end: str, mode: Mode) -> None:
    proxy.network.delay([LINK], 10)
    proxy.network.cut([LINK], mode)
    former = proxy.server.pid
    process = psutil.Process(former)
    getattr(process, end)()
    deadline = time.monotonic() + 10
    while is_running(process):
        assert time.monotonic() < deadline, "the signal was not delivered"
    assert proxy.network.state() == {LINK: LinkState(cut=mode, latency_ms=10)}
    assert proxy.server.pid != former
    with pytest.raises(TimeoutError), socket.create_connection(proxy.route.listen, SILENCE_S) as connection:
        echoes(connection)
    proxy.network.heal()
    with proxy.connect() as connection:
        assert echoes(connection)


def test_a_restart_that_fails_is_reported_too(proxy: EchoProxy, tmp_path: Path) -> None:
    proxy.server.binary = tmp_path / "missing"
    psutil.Process(proxy.server.pid).kill()
    wait_until(lambda: proxy.server.has_crashed, "Toxiproxy has exited")
    with pytest.raises(ToxiproxyError, match="did not start"):
        proxy.network.toxiproxy.sync_with_nodes()
    assert proxy.network.restarts


SINK = """
import socket
server = socket.create_server(("127.0.0.1", 0), backlog=1024)
print(server.getsockname()[1], flush=True)
connection, _ = server.accept()
while connection.recv(65536):
    print("more", flush=True)
"""


@pytest.fixture
def sink() -> Iterator[subprocess.Popen[str]]:
    """Start a process that prints its port, then a line for each chunk that it reads."""
    with subprocess.Popen([sys.executable, "-c", SINK], stdout=subprocess.PIPE, text=True) as process:
        yield process
        process.kill()


def fill(connection: socket.socket) -> None:
    """Send until all buffers on the path are full."""
    connection.setblocking(False)
    while select.select([], [connection], [], FULL_S)[1]:
        connection.send(bytes(65536))


@pytest.mark.long
def test_toxiproxy_wedged_by_a_paused_node_is_replaced(
    sink: subprocess.Popen[str], toxiproxy: Path, tmp_path: Path, ports: Ports
) -> None:
    """The API hangs forever if a toxic is added while a paused reader has megabytes in flight."""
    assert sink.stdout is not None
    upstream = Address("127.0.0.1", int(sink.stdout.readline()))
    stuck = Route(Link("a", "c"), ports.first_free(BASE), upstream)
    proxy = EchoProxy(toxiproxy, tmp_path, ports, stuck)
    with contextlib.closing(proxy), socket.create_connection(stuck.listen) as full:
        proxy.network.delay([LINK], 10)
        full.sendall(b"?")
        assert sink.stdout.readline() == "more\n"
        sink.send_signal(signal.SIGSTOP)
        fill(full)
        wedged = proxy.server.pid
        proxy.network.cut([stuck.link], Mode.HOLD)
        assert proxy.server.pid != wedged, "the test failed to wedge Toxiproxy"
        sink.kill()
        assert proxy.network.state() == {LINK: LinkState(latency_ms=10), stuck.link: LinkState(cut=Mode.HOLD)}
        proxy.network.heal()
        with proxy.connect() as connection:
            assert echoes(connection)


def test_data_held_for_a_closed_connection_does_not_block_healing(
    toxiproxy: Path, tmp_path: Path, ports: Ports
) -> None:
    """etcd reconnects after 5 s of silence. Toxiproxy 2.12.0 hangs on the old connection's held data."""
    with contextlib.ExitStack() as exits:
        node = exits.enter_context(socket.create_server(("127.0.0.1", 0)))
        stream = Route(Link("a", "c"), ports.first_free(BASE + 50), Address("127.0.0.1", node.getsockname()[1]))
        proxy = exits.enter_context(contextlib.closing(EchoProxy(toxiproxy, tmp_path, ports, stream)))
        connection = exits.enter_context(proxy.connect())
        assert echoes(connection)
        sender = exits.enter_context(socket.create_connection(stream.listen))
        reader, _ = node.accept()
        proxy.network.cut([LINK, stream.link], Mode.HOLD)
        connection.sendall(b"late")
        fill(sender)
        reader.close()
        proxy.network.heal()
        assert connection.recv(4) == b"late"
        assert proxy.network.events() == ["+Cut", "-Cut"]
        assert proxy.network.restarts == []


def test_two_servers_are_independent(proxy: EchoProxy, toxiproxy: Path, tmp_path: Path, ports: Ports) -> None:
    other = EchoProxy(toxiproxy, tmp_path, ports)
    try:
        proxy.network.cut([LINK], Mode.REFUSE)
        assert other.network.state() == {LINK: LinkState()}
        assert proxy.network.state() == {LINK: LinkState(cut=Mode.REFUSE)}
    finally:
        other.close()


def test_start_fails_if_the_api_port_is_taken(toxiproxy: Path, tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        api = Address("127.0.0.1", taken.getsockname()[1])
        server = ToxiproxyServer(toxiproxy, api, [], tmp_path / "log", start_deadline_s=1.0)
        with pytest.raises(ToxiproxyError, match="did not start"):
            server.start()


def test_a_port_that_a_running_node_has_closed_refuses_unless_its_link_is_silent(
    toxiproxy: Path, tmp_path: Path, ports: Ports
) -> None:
    node = socket.create_server(("127.0.0.1", 0))
    route = Route(LINK, ports.first_free(BASE), Address(*node.getsockname()))
    server = ToxiproxyServer(toxiproxy, ports.first_free(BASE), [route], tmp_path / "toxiproxy.log")
    network = ProxiedNetwork({LINK.source: server})
    with contextlib.closing(network.toxiproxy):
        with node:
            assert network.toxiproxy.admits(route.listen.port)
        assert not network.toxiproxy.admits(route.listen.port)
        network.cut([LINK], Mode.BLACKHOLE)
        assert network.toxiproxy.admits(route.listen.port)


# The user's own requests to Toxiproxy

Api = Callable[..., None]
PROXY = f"/proxies/{LINK}"


@pytest.fixture
def api_address(proxy: EchoProxy) -> Iterator[Address]:
    """Yield the address for a user's requests. Afterwards, a heal must restore the proxy."""
    network = proxy.network
    timeline = Timeline(time.monotonic)
    healthy = proxy.server.proxies()
    with contextlib.closing(ToxiproxyApi(timeline)) as relays:
        relays.injector = network.injector
        relays.serve(network.toxiproxy, LINK.source, port=0)
        yield relays.relays[LINK.source].address
    network.heal()
    assert proxy.server.proxies() == healthy
    assert network.restarts == []
    assert [record for record in timeline if isinstance(record, BenchFailed)] == []


@pytest.fixture
def api(api_address: Address) -> Api:
    def send(method: str, path: str, items: object = None, **body: object) -> None:
        requests.request(method, f"http://{api_address}{path}", json=items or body, timeout=30).raise_for_status()

    return send


def test_a_change_is_recorded_although_its_client_hangs_up(proxy: EchoProxy, api_address: Address) -> None:
    body = '{"type": "timeout"}'
    headers = f"Host: a\r\nConnection: Upgrade\r\nUpgrade: h2c\r\nContent-Length: {len(body)}"
    with socket.create_connection(api_address, 30) as client:
        client.sendall(f"POST {PROXY}/toxics HTTP/1.1\r\n{headers}\r\n\r\n{body}".encode())
        client.shutdown(socket.SHUT_WR)
        assert client.recv(12) == b"HTTP/1.1 200"
    assert proxy.network.events() == ["+Toxic"]


def test_the_users_toxic_is_a_fault_until_it_is_removed(proxy: EchoProxy, api: Api) -> None:
    api("POST", f"{PROXY}/toxics", name="my own", type="slow_close", toxicity=1 / 3)
    api("POST", f"{PROXY}/toxics", name="cap", type="limit_data", attributes={"bytes": 1})
    api("PATCH", f"{PROXY}/toxics/cap", attributes={"bytes": 2})
    with proxy.connect() as connection:
        connection.sendall(b"long")
        assert connection.recv(4) == b"lo"
    proxy.network.down.append("b")
    proxy.network.toxiproxy.sync_with_nodes()
    api("DELETE", f"{PROXY}/toxics/cap")
    proxy.network.down.clear()
    assert proxy.network.events() == ["+Toxic", "+Toxic", "-Toxic", "+Toxic", "-Toxic"]
    assert str(proxy.network.state()[LINK]) == "slow_close (toxicity=0.333333, downstream)"


def addresses(route: Route) -> dict[str, str]:
    return {"name": route.name, "listen": str(route.listen), "upstream": str(route.upstream)}


def test_a_disabled_deleted_or_redirected_proxy_is_a_cut_until_it_is_back(proxy: EchoProxy, api: Api) -> None:
    original = addresses(proxy.route)
    disable = partial(api, "POST", PROXY, enabled=False)
    enable = partial(api, "POST", PROXY, enabled=True)
    delete = partial(api, "DELETE", PROXY)
    create = partial(api, "POST", "/proxies", **original)
    populate = partial(api, "POST", "/populate", [original])
    redirect = partial(api, "POST", "/populate", [original | {"upstream": "127.0.0.1:1"}])
    sequences = [
        (disable, populate, enable),
        (delete, partial(api, "POST", "/reset"), create),
        (delete, populate),
        (delete, partial(create, enabled=False), enable),
        (delete, partial(create, listen="127.0.0.1:0"), delete, create),
        (redirect, enable, populate),
        (redirect, partial(enable, **original)),
        (partial(enable, upstream=""), populate),
    ]
    proxy.network.delay([LINK], 1)
    for *cutting, restore in sequences:
        for request in cutting:
            request()
            assert proxy.network.state()[LINK].cut is Mode.REFUSE
            with pytest.raises(ConnectionRefusedError):
                proxy.connect()
        restore()
        with proxy.connect() as connection:
            assert echoes(connection)
            populate()
            assert echoes(connection)
    assert proxy.network.events() == ["+Delay", *["+Cut", "-Cut"] * len(sequences)]


@pytest.mark.parametrize("fault", FAULTS)
def test_a_new_proxy_has_the_faults_of_the_bench_but_not_the_users(proxy: EchoProxy, api: Api, fault: str) -> None:
    begin, state = FAULTS[fault]
    api("POST", f"{PROXY}/toxics", type="slow_close")
    with begin(proxy.network):
        api("DELETE", PROXY)
        api("POST", "/proxies", **addresses(proxy.route))
        assert proxy.network.state() == {LINK: state}
    with proxy.connect() as connection:
        assert echoes(connection)


def test_a_deleted_proxy_is_missing_until_a_heal(proxy: EchoProxy, api: Api) -> None:
    api("DELETE", PROXY)
    proxy.network.injector.begin(Toxic(links=(LINK,), type="noop", stream="upstream", name="later"))
    with pytest.raises(requests.HTTPError, match="404"):
        api("GET", PROXY)
    assert proxy.network.events() == ["+Cut", "+Toxic"]
    proxy.network.heal()
    proxy.network.cut([LINK], Mode.REFUSE)
    api("GET", PROXY)


def test_a_heal_leaves_the_users_own_proxy_alone(proxy: EchoProxy, api: Api) -> None:
    api("POST", "/proxies", name="mine", listen="127.0.0.1:0", upstream="127.0.0.1:1", enabled=False)
    proxy.network.delay([LINK], 1)
    proxy.network.heal()
    assert not proxy.server.proxies()["mine"]["enabled"]
    api("DELETE", "/proxies/mine")


def test_the_user_can_end_and_change_the_faults_of_the_bench(proxy: EchoProxy, api: Api) -> None:
    network = proxy.network
    network.delay([LINK], 1)
    network.cut([LINK], Mode.HOLD)
    api("DELETE", f"{PROXY}/toxics/hold_downstream")
    api("PATCH", f"{PROXY}/toxics/delay_upstream", attributes={"latency": 2})
    assert str(network.state()[LINK]) == "latency (latency=2, upstream)"
    network.delay([LINK], 3)
    network.injector.begin(Toxic(links=(LINK,), type="packet_loss", attributes={"loss_rate": 0.5}))
    with network.bandwidth_limited([LINK], 9), network.cutting([LINK], Mode.REFUSE):
        api("POST", "/reset")
        assert network.injector.active() == []


@pytest.mark.parametrize("kind", ["reset_peer", "packet_loss"])
def test_the_end_of_a_toxic_closes_connections_unless_its_toxicity_is_0(proxy: EchoProxy, api: Api, kind: str) -> None:
    with proxy.connect() as connection:
        with proxy.network.toxic([LINK], kind, toxicity=0):
            assert echoes(connection)
        api("POST", f"{PROXY}/toxics", name="idle", type=kind, toxicity=0)
        api("DELETE", f"{PROXY}/toxics/idle")
        assert echoes(connection)
        with proxy.network.toxic([LINK], kind, toxicity=0.01):
            pass
        with contextlib.suppress(ConnectionResetError):
            assert connection.recv(1) == b""


def test_the_cut_of_a_port_lasts_until_both_its_proxies_are_back(toxiproxy: Path, tmp_path: Path, ports: Ports) -> None:
    unused = ports.first_free(BASE)
    relayed = Route(LINK, ports.first_free(BASE), unused, via=unused)
    with (
        contextlib.closing(EchoProxy(toxiproxy, tmp_path, ports, relayed)) as proxy,
        contextlib.closing(ToxiproxyApi(Timeline(time.monotonic))) as relays,
    ):
        relays.injector = proxy.network.injector
        relays.serve(proxy.network.toxiproxy, LINK.source, port=0)
        url = f"http://{relays.relays[LINK.source].address}/proxies"
        for route in proxy.server.routes:
            requests.delete(f"{url}/{route.name}", timeout=30).raise_for_status()
        for route in proxy.server.routes:
            assert proxy.network.state()[LINK].cut is Mode.REFUSE
            requests.post(url, json=addresses(route), timeout=30).raise_for_status()
        with proxy.connect() as connection:
            assert echoes(connection)
