"""The network keeps the state of its active faults, in corner cases and after a failure of its own."""

import contextlib
import errno
import os
import signal
import socket
import subprocess
from collections.abc import Collection, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest import mock

import pytest

from bench.backends.live.waiting import wait_until
from faults.links import UP, Link, LinkState, Mode, PortCut
from faults.network import backlogs, firewall
from faults.network.child_sockets import TcpSocket, borrow_sockets, why_no_packet_drops
from faults.network.proxies import BLACKHOLED
from faults.network.sockets import open_sockets
from faults.network.toxics import parse_link_state
from tools.network.backend import A_TO_B, BOTH_WAYS
from tools.network.bench_backend import BenchBackend

NO_DESCRIPTORS = OSError(errno.EMFILE, "Too many open files")


@pytest.fixture
def backend(toxiproxy: Path) -> Iterator[BenchBackend]:
    if reason := why_no_packet_drops():
        pytest.skip(reason)
    with BenchBackend(toxiproxy) as opened:
        opened.start("a")
        opened.start("b")
        opened.establish()
        yield opened


def test_a_heal_without_descriptors_is_completed_later(backend: BenchBackend) -> None:
    backend.cut()
    exhausted = mock.patch("faults.network.child_sockets.pidfd_open", side_effect=NO_DESCRIPTORS)
    with backend.network.faults.lock, exhausted, pytest.raises(OSError, match="open files"):
        backend.heal()
    backend.a.send()
    assert backend.b.receive(10).startswith("data")
    backend.establish()


def test_a_power_loss_that_fails_to_begin_leaves_no_cut(backend: BenchBackend) -> None:
    pid = backend.b.pid()
    exhausted = mock.patch("faults.network.child_sockets.pidfd_open", side_effect=NO_DESCRIPTORS)
    with backend.network.faults.lock, exhausted, pytest.raises(OSError, match="open files"):
        backend.power_loss("b")
    os.kill(pid, signal.SIGCONT)
    backend.cut()  # The next change must not bring the power loss back.
    backend.heal()
    backend.establish()


def test_toxiproxy_closes_a_connection_that_both_nodes_lost_in_a_cut(backend: BenchBackend) -> None:
    pid = backend.servers["a"].pid
    assert pid is not None

    def is_closed() -> bool:
        remotes = [remote for _, _, remote in open_sockets([pid], ["TCP"]) if remote]
        return not any(remote.reaches(backend.addresses["b"]) for remote in remotes)

    backend.cut()
    backend.a.reset()
    backend.b.reset()
    assert not is_closed()
    backend.heal()
    wait_until(is_closed, "Toxiproxy closes the connection", 10)


def test_bytes_that_pass_a_cut_are_reported(backend: BenchBackend) -> None:
    route = backend.routes["a"]
    with socket.create_connection(route.listen) as connection:
        connection.setsockopt(socket.IPPROTO_IP, socket.IP_TTL, 255)
        backend.cut()

        def is_reported() -> bool:
            connection.sendall(b"x")
            return backend.network.leaks() == {route.link}

        wait_until(is_reported, "the leak is reported", 10)


def test_a_zombie_has_no_sockets() -> None:
    """Only root may list the descriptors of a zombie."""
    with subprocess.Popen(["true"]) as child:
        os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
        assert list(borrow_sockets(child.pid)) == []


@pytest.mark.parametrize("fault", [LinkState(latency_ms=500), LinkState(cut=Mode.HOLD)], ids=str)
def test_megabytes_in_a_toxic_arrive_whole_if_it_ends_together_with_a_cut(
    fault: LinkState, backend: BenchBackend
) -> None:
    """Toxiproxy blocks, and then loses bytes, if it must flush a toxic into a socket that cannot send."""
    size = 8_000_000
    faults = backend.network.faults
    faults.add(BOTH_WAYS, fault)
    backend.a.send(size=size)
    faults.add(BOTH_WAYS, BLACKHOLED)
    early = backend.b.count_bytes(1)
    with ThreadPoolExecutor(1) as receiver:
        late = receiver.submit(backend.b.count_bytes, 30, size - early)
        faults.remove(BOTH_WAYS, fault)
        faults.remove(BOTH_WAYS, BLACKHOLED)
    assert early + late.result() == size
    wait_until(lambda: set(backend.network.state().values()) == {UP}, "the toxics are gone", 10)


DELAYED = LinkState(latency_ms=20)
LIMITED = LinkState(rate_kib_s=2)


def fill_connection(backend: BenchBackend) -> int:
    """Send until a blocks, and return the number of bytes."""
    backend.a.flood()
    return backend.a.flooded_bytes()


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (DELAYED, UP),
        (UP, DELAYED),
        pytest.param(DELAYED, DELAYED + DELAYED, marks=pytest.mark.long),
        pytest.param(LinkState(latency_ms=600_000), UP, marks=pytest.mark.long),
        pytest.param(LinkState(rate_kib_s=50_000), DELAYED, marks=pytest.mark.long),
        pytest.param(DELAYED + LIMITED, UP, marks=pytest.mark.long),
        pytest.param(DELAYED + LIMITED, DELAYED + DELAYED, marks=pytest.mark.long),
    ],
    ids=str,
)
def test_a_change_behind_a_receiver_that_does_not_read_loses_nothing(
    before: LinkState, after: LinkState, backend: BenchBackend
) -> None:
    """Leaving the backend raises if Toxiproxy has hung."""
    faults = backend.network.faults
    with faults.applied([A_TO_B], before):
        size = fill_connection(backend)
        faults.add([A_TO_B], after)
    assert backend.b.count_bytes(30, size) == size

    def has_changed() -> bool:
        return parse_link_state(backend.servers["a"].proxies()[backend.routes["a"].name]) == after

    wait_until(has_changed, "the toxics have changed", 10)
    assert not backend.network.overdue()


def test_a_delay_ends_although_a_limit_keeps_its_backlog(backend: BenchBackend) -> None:
    faults = backend.network.faults
    with faults.applied([A_TO_B], DELAYED):
        faults.add([A_TO_B], LIMITED)
        backend.a.send(size=500_000)
    faults.remove([A_TO_B], LIMITED)
    assert backend.b.count_bytes(30, 500_000) == 500_000


def test_bytes_that_pass_while_a_change_waits_are_reported(
    backend: BenchBackend, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(backlogs, "OVERDUE_S", 1)
    fill_connection(backend)
    backend.network.faults.add([A_TO_B], DELAYED)
    with socket.create_connection(backend.routes["a"].listen) as other:
        backend.b.accept(30, keeps_previous=True)

        def is_reported() -> bool:
            other.sendall(b"x")
            backend.b.receive(30)
            return backend.network.overdue() == {A_TO_B}

        wait_until(is_reported, "the outdated state is reported", 30)


@pytest.mark.parametrize("links", [BOTH_WAYS, [A_TO_B]], ids=["both ways", "one way"])
def test_connections_in_the_proxys_own_accept_queue_obey_a_cut(links: Sequence[Link], backend: BenchBackend) -> None:
    """These connections pass no interceptor, so the proxy takes more of them than its target has room for."""
    backend.b.listen(1)
    with contextlib.ExitStack() as end:
        clients = [end.enter_context(socket.create_connection(backend.routes["a"].listen)) for _ in range(6)]
        backend.cut(links)
        for client in clients:
            client.sendall(b"x")
        backend.b.listen()
        backend.b.serve_echoes()
        assert backend.b.echoed_bytes(1, 2.5) == 0
        backend.heal()
        assert backend.b.echoed_bytes(len(clients), 30) == len(clients)
    assert not backend.network.leaks()


@contextlib.contextmanager
def slow_proxy(backend: BenchBackend, hidden_in_scans: Iterable[Collection[bytes]]) -> Iterator[None]:
    """Let a's proxy seem busy, and lack the sockets with these cookies in successive scans. The upkeep is stopped."""
    server = backend.servers["a"]
    borrow_all = server.borrow_sockets
    scans = iter(hidden_in_scans)

    def borrow_some() -> Iterator[TcpSocket]:
        hidden = next(scans, ())
        for borrowed in borrow_all():
            with borrowed:
                if borrowed.cookie not in hidden:
                    yield borrowed

    with (
        backend.network.faults.lock,
        mock.patch.multiple(server, borrow_sockets=borrow_some, is_busy=lambda: True),
        mock.patch.object(firewall, "BUSY_SETTLE_S", 0),
    ):
        yield


def proxy_sockets(backend: BenchBackend, node: str) -> set[bytes]:
    """Return the cookies of the sockets between a's proxy and `node`."""
    server = backend.servers["a"]
    cookies = set()
    for borrowed in server.borrow_sockets():
        with borrowed:
            remote = borrowed.remote_address()
            if remote.port and server.identify(borrowed.local_address(), remote) == (backend.routes["a"], node):
                cookies.add(borrowed.cookie)
    return cookies


def test_a_cut_waits_for_as_long_as_a_slow_proxy_accepts_further_connections(backend: BenchBackend) -> None:
    """Each scan outlasts the time limit, and finds one more connection."""
    backend.b.serve_echoes()
    count = backend.a.connect_many(*backend.addresses["b"], 10, 30)
    backend.a.send_on_all()
    assert backend.b.echoed_bytes(count, 30) == count
    queued = list(proxy_sockets(backend, "a"))
    accepting = mock.patch.object(backend.servers["a"], "is_accepting", return_value=True)
    with slow_proxy(backend, (queued[found:] for found in range(1, len(queued)))), accepting:
        backend.cut()
        backend.a.send_on_all()
        assert backend.b.echoed_bytes(count + 1, 0.2) == count
    backend.heal()
    assert backend.b.echoed_bytes(2 * count, 30) == 2 * count


def test_a_cut_waits_until_a_slow_proxy_has_dialled_for_an_old_connection(backend: BenchBackend) -> None:
    earlier = proxy_sockets(backend, "b")
    backend.dial(30)
    backend.b.accept(30)
    dialled = proxy_sockets(backend, "b") - earlier
    with slow_proxy(backend, [dialled] * 10), mock.patch.object(firewall, "freezes", awake_s=lambda: 0):
        backend.cut()
        backend.b.send()
        assert backend.a.receive(0.2) == "silence"
    backend.heal()
    assert backend.a.receive(30).startswith("data")


@pytest.mark.parametrize("kills", [False, True], ids=["refuse", "kill in a cut"])
def test_a_proxy_that_dials_a_full_accept_queue_can_be_disabled(kills: bool, backend: BenchBackend) -> None:
    """Leaving the backend raises if Toxiproxy has hung."""
    backend.b.listen(1)
    with contextlib.ExitStack() as end:
        clients = [end.enter_context(socket.create_connection(backend.routes["a"].listen, 30)) for _ in range(6)]
        backend.cut()
        if kills:
            backend.kill("b")
            backend.heal()
        else:
            backend.cut(action="reject")
        with contextlib.suppress(ConnectionResetError):
            assert clients[-1].recv(1) == b""
    backend.heal()
    if kills:
        backend.start("b")
    backend.b.listen()
    backend.b.serve_echoes()
    assert backend.a.ping(*backend.addresses["b"], 1, 30) == ["data"]


def test_the_late_acknowledgement_of_a_response_is_no_hit(backend: BenchBackend) -> None:
    for _ in range(20):  # The kernel delays acknowledgements only after a few exchanges.
        for sender, receiver in ((backend.a, backend.b), (backend.b, backend.a)):
            sender.send()
            assert receiver.receive(10).startswith("data")
    backend.cut()
    assert backend.a.receive(1) == "silence"
    assert backend.network.traffic(BOTH_WAYS, "packet").total() == 0
    backend.a.send()
    wait_until(lambda: backend.network.traffic(BOTH_WAYS, "packet").total(), "the new request is a hit", 10)


def test_a_cut_of_a_port_silences_the_target_too(backend: BenchBackend) -> None:
    port = backend.routes["a"].port_name
    backend.network.faults.add([A_TO_B], LinkState(port_cuts=(PortCut(port, Mode.BLACKHOLE),)))
    backend.b.send()
    assert backend.a.receive(0.3) == "silence"
