"""The transport, against peers that restart, stall or sit behind a proxy."""

from __future__ import annotations

import logging
import queue
import select
import socket
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any, BinaryIO, Protocol

import msgspec
import pytest

from bench.backends.live.ports import Ports
from bench.backends.live.waiting import wait_until
from node import wire
from node.config import Address, TransportLimits
from node.dialling import resolve_host
from node.raft import AppendEntries, Entry, EntryKind, PreVote
from node.raft.messages import AnyMessage
from node.transport import BATCH_BYTES, IMMEDIATE_CLOSE_S, Transport

WAIT_S = 20.0
SETTLED_S = 0.3
DEFAULT_LIMITS = TransportLimits()
RESPONSE = b"HTTP/1.1 202 Accepted\r\nContent-Length: 0\r\n\r\n"


def envelope(messages: Sequence[AnyMessage]) -> wire.Envelope:
    return wire.Envelope(sender="n1", cluster_id="", raft_address="a:1", http_address="a:2", messages=tuple(messages))


MESSAGE = PreVote(sender="n1", recipient="n2", term=1, next_term=2, last_log_index=0, last_log_term=0)


def ignore(peer: str) -> None:
    """Ignore a transport callback."""


@pytest.fixture
def address() -> Iterator[Address]:
    """A reserved address that refuses connections."""
    ports = Ports()
    yield Address(*ports.first_free(24500))
    ports.close()


class Peer:
    """A transport to n2 that records hints and losses."""

    def __init__(self, address: Address, *, stable_after_s: float, limits: TransportLimits = DEFAULT_LIMITS) -> None:
        self.hints: queue.Queue[str] = queue.Queue()
        self.losses: queue.Queue[str] = queue.Queue()
        self.address = str(address)
        self.on_hint: Callable[[], None] = lambda: None
        self._pause = threading.Event()
        self.transport = Transport(
            envelope, self._hint, self.losses.put, dial={}, stable_after_s=stable_after_s, limits=limits
        )

    def _hint(self, peer: str) -> None:
        self.hints.put(peer)
        self.on_hint()

    def send(self) -> None:
        self.transport.send(MESSAGE, self.address)

    def keep_sending(self, seconds: float) -> None:
        """Send up to a thousand messages per second."""
        ends_s = time.monotonic() + seconds
        while time.monotonic() < ends_s:
            self.send()
            self._pause.wait(0.001)

    def wait_for_hint(self) -> None:
        assert self.hints.get(timeout=WAIT_S) == "n2"


def listening(address: Address) -> socket.socket:
    listener = socket.socket()
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    listener.bind(address)
    listener.listen()
    listener.settimeout(WAIT_S)
    return listener


def read_request(connection: socket.socket, *, response: bytes = RESPONSE) -> None:
    connection.settimeout(WAIT_S)
    assert connection.recv(65536).startswith(f"POST {wire.PATH} ".encode())
    connection.sendall(response)


class MakePeer(Protocol):
    def __call__(
        self, address: Address, *, stable_after_s: float, limits: TransportLimits = DEFAULT_LIMITS
    ) -> Peer: ...


@pytest.fixture
def make_peer() -> Iterator[MakePeer]:
    """A factory for `Peer`s. They are closed after the test, because the next test reuses the port."""
    peers = []

    def begin(address: Address, *, stable_after_s: float, limits: TransportLimits = DEFAULT_LIMITS) -> Peer:
        peers.append(Peer(address, stable_after_s=stable_after_s, limits=limits))
        return peers[-1]

    yield begin
    for peer in peers:
        peer.transport.close()


@pytest.fixture
def other_address() -> Iterator[Address]:
    """A second reserved address."""
    ports = Ports()
    yield Address(*ports.first_free(24600))
    ports.close()


class Spy(logging.Handler):
    """A log handler that waits for a given text."""

    def __init__(self, text: str) -> None:
        super().__init__()
        self._text = text
        self._seen = threading.Event()

    def emit(self, record: logging.LogRecord) -> None:
        if self._text in record.getMessage():
            self._seen.set()

    def wait(self) -> None:
        assert self._seen.wait(WAIT_S), self._text


@contextmanager
def spy_on_log(text: str) -> Iterator[Spy]:
    logger, spy = logging.getLogger("node.transport"), Spy(text)
    before = logger.level
    logger.setLevel(logging.DEBUG)
    logger.addHandler(spy)
    yield spy
    logger.removeHandler(spy)
    logger.setLevel(before)


@pytest.fixture
def refused() -> Iterator[Spy]:
    with spy_on_log("refuses connections") as spy:
        yield spy


def test_returning_peer_gives_hint_without_new_message(
    address: Address, refused: Spy, make_peer: MakePeer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.transport.RETRY_WINDOW_S", WAIT_S)
    peer = make_peer(address, stable_after_s=0.0)
    peer.send()
    refused.wait()
    with listening(address) as listener:
        peer.wait_for_hint()
        connection, _ = listener.accept()
        with connection:
            peer.send()
            read_request(connection)


def test_end_of_stable_connection_gives_hint(address: Address, make_peer: MakePeer) -> None:
    peer = make_peer(address, stable_after_s=0.0)
    with listening(address) as listener:
        peer.send()
        connection, _ = listener.accept()
        with connection:
            read_request(connection)
        peer.wait_for_hint()
        peer.send()
        again, _ = listener.accept()
        with again:
            read_request(again)


def test_end_of_next_connection_gives_hint_too(address: Address, make_peer: MakePeer) -> None:
    """Healing may end that connection too, losing the message prompted by the first hint."""
    peer = make_peer(address, stable_after_s=SETTLED_S)
    with listening(address) as listener:
        peer.send()
        with listener.accept()[0] as stable:
            read_request(stable)
            assert select.select([stable], [], [], 1.1 * SETTLED_S) == ([], [], [])
        peer.wait_for_hint()
        peer.send()
        listener.accept()[0].close()
        peer.wait_for_hint()


def test_message_prompted_by_hint_is_not_dropped(address: Address, make_peer: MakePeer) -> None:
    """Regression: a paced sender woke after the hint and dropped the new message along with the stale ones."""
    peer, message = make_peer(address, stable_after_s=0.0), msgspec.structs.replace(MESSAGE, term=77)
    peer.on_hint = lambda: peer.transport.send(message, peer.address)
    with listening(address) as listener:
        peer.send()
        connection, _ = listener.accept()
        with connection:
            assert select.select([connection], [], [], WAIT_S)[0]
            # Withhold responses until pacing makes the sender hold a message back.
            peer.keep_sending(0.5)
        with listener.accept()[0] as again:
            again.settimeout(WAIT_S)
            arrived = b""
            while b'"term":77' not in arrived:
                data = again.recv(65536)
                assert data, "the connection ended without it"
                arrived += data
            assert arrived.count(b'"term":1,') <= 1, "only the held message may survive"


def test_immediate_close_reports_peer_lost(
    address: Address, make_peer: MakePeer, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A proxy accepts for a dead peer, and ends the connection at once."""
    monkeypatch.setattr("node.transport.IMMEDIATE_CLOSE_S", WAIT_S)
    peer = make_peer(address, stable_after_s=WAIT_S)
    with listening(address) as listener:
        peer.send()
        listener.accept()[0].close()
        assert peer.losses.get(timeout=WAIT_S) == "n2"


def test_lost_reports_are_rate_limited(address: Address, make_peer: MakePeer, monkeypatch: pytest.MonkeyPatch) -> None:
    """Regression: each report prompts a message, so a dead peer's proxy was dialled 190 times a second."""
    monkeypatch.setattr("node.transport.LOST_REPORT_INTERVAL_S", WAIT_S)
    monkeypatch.setattr("node.transport.IMMEDIATE_CLOSE_S", WAIT_S)
    peer = make_peer(address, stable_after_s=WAIT_S)
    with listening(address) as listener:
        listener.settimeout(0.05)
        responses = [b"", b"", b"", RESPONSE, b""]
        while responses:
            peer.send()
            with suppress(TimeoutError), listener.accept()[0] as connection:
                read_request(connection, response=responses.pop(0))
        assert [peer.losses.get(timeout=WAIT_S) for _ in range(2)] == ["n2", "n2"]
    assert peer.losses.empty()


def test_refused_connection_reports_peer_lost(address: Address, make_peer: MakePeer) -> None:
    peer = make_peer(address, stable_after_s=WAIT_S)
    peer.send()
    assert peer.losses.get(timeout=WAIT_S) == "n2"


def test_continued_refusal_repeats_lost_report(
    address: Address, make_peer: MakePeer, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The node may have become leader since the first report."""
    monkeypatch.setattr("node.transport.RETRY_WINDOW_S", WAIT_S)
    peer = make_peer(address, stable_after_s=WAIT_S)
    peer.send()
    assert [peer.losses.get(timeout=WAIT_S) for _ in range(2)] == ["n2", "n2"]


def test_healed_blackhole_does_not_report_peer_lost(address: Address, make_peer: MakePeer) -> None:
    """Healing a blackhole closes its connections even though the peer may be alive."""
    peer = make_peer(address, stable_after_s=0.0)
    with listening(address) as listener:
        peer.send()
        with listener.accept()[0] as swallowed:
            read_request(swallowed, response=b"")
            assert select.select([swallowed], [], [], 1.5 * IMMEDIATE_CLOSE_S) == ([], [], [])
        peer.wait_for_hint()
    assert peer.losses.empty()


def test_dead_peers_proxy_causes_no_hint_or_dial_loop(address: Address, make_peer: MakePeer) -> None:
    """The proxy accepts and closes at once. Each message may open at most one connection."""
    peer = make_peer(address, stable_after_s=WAIT_S)
    with listening(address) as listener:
        listener.settimeout(0.05)
        closed = 0
        while closed < 5:
            peer.send()
            with suppress(TimeoutError):
                # A message written before the end of the connection was seen is lost, and opens no other.
                listener.accept()[0].close()
                closed += 1
        with pytest.raises(TimeoutError):
            listener.accept()
    assert peer.hints.empty()


def test_closing_ends_every_thread(address: Address) -> None:
    before = set(threading.enumerate())
    peer = Peer(address, stable_after_s=0.0)
    peer.send()
    started = set(threading.enumerate()) - before
    assert started
    peer.transport.close()
    for thread in started:
        thread.join(WAIT_S)
        assert not thread.is_alive()


def entry_of(size: int) -> AppendEntries:
    return AppendEntries(
        sender="n1",
        recipient="n2",
        term=1,
        prev_log_index=0,
        prev_log_term=0,
        entries=(Entry(1, 1, EntryKind.COMMAND, bytes(size)),),
        leader_commit=0,
        lease_s=0.5,
        sent_at_s=0.0,
    )


def read_body(connection: socket.socket, stream: BinaryIO) -> bytes:
    """Read one request, respond, and return its body."""
    length = 0
    while (line := stream.readline().strip()) != b"":
        name, _, value = line.partition(b": ")
        length = int(value) if name == b"Content-Length" else length
    body = stream.read(length)
    connection.sendall(RESPONSE)
    return body


def test_entry_larger_than_in_flight_limit_is_sent(address: Address, make_peer: MakePeer) -> None:
    """Otherwise it could never be replicated, and would block every heartbeat that carries it."""
    peer = make_peer(address, stable_after_s=0.0)
    with listening(address) as listener:
        peer.transport.send(entry_of(2 * DEFAULT_LIMITS.unanswered_bytes), peer.address)
        connection, _ = listener.accept()
        with connection, connection.makefile("rb") as stream:
            assert len(wire.decode(read_body(connection, stream)).messages) == 1


def test_backlog_is_split_into_bounded_batches(address: Address, make_peer: MakePeer) -> None:
    peer = make_peer(address, stable_after_s=0.0)
    arrived: list[int] = []
    with listening(address) as listener:
        for _ in range(40):
            peer.transport.send(entry_of(BATCH_BYTES // 2), peer.address)
        connection, _ = listener.accept()
        with connection, connection.makefile("rb") as stream:
            while sum(arrived) < 40:
                body = read_body(connection, stream)
                assert len(body) <= DEFAULT_LIMITS.unanswered_bytes
                arrived.append(len(wire.decode(body).messages))


def test_requests_to_silent_peer_slow_down(address: Address, make_peer: MakePeer) -> None:
    """All requests held by a partition arrive together when it heals."""
    peer = make_peer(address, stable_after_s=0.0)
    with listening(address) as listener:
        peer.send()
        with listener.accept()[0] as connection:
            peer.keep_sending(1)
            arrived = connection.recv(1024 * 1024)
    requests = arrived.count(b"POST ")
    assert 1 < requests < 100


def test_host_header_is_advertised_address(address: Address) -> None:
    """The peer accepts its own names, not those of a link or relay."""
    advertised = "n2.example:7002"
    transport = Transport(envelope, ignore, ignore, dial={advertised: address}, stable_after_s=1)
    with listening(address) as listener:
        transport.send(MESSAGE, advertised)
        with listener.accept()[0] as connection:
            assert b"\r\nHost: n2.example:7002\r\n" in connection.recv(65536)
        transport.close()


def to(peer: str) -> PreVote:
    return msgspec.structs.replace(MESSAGE, recipient=peer)


def test_messages_are_counted_by_dialled_address(address: Address) -> None:
    transport = Transport(envelope, ignore, ignore, dial={"127.0.0.1:7301": address}, stable_after_s=1)
    with listening(address) as listener:
        for spelling in ("127.0.0.1:7301", "localhost:7301", "127.0.0.44:7301"):
            transport.send(MESSAGE, spelling)
            with listener.accept()[0] as connection:
                read_request(connection)
        wait_until(lambda: transport.messages_sent() == {str(address): 3}, "all three are counted")
        transport.close()


def test_refused_messages_are_counted(address: Address, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.transport.RETRY_WINDOW_S", 60.0)
    transport = Transport(envelope, ignore, ignore, dial={}, stable_after_s=1)
    try:
        transport.send(to("n2"), str(address))
        wait_until(lambda: transport.messages_sent() == {str(address): 1}, "the first")
        transport.send(to("n2"), str(address))
        wait_until(lambda: transport.messages_sent() == {str(address): 2}, "the second")
    finally:
        transport.close()


def test_every_message_in_batch_is_counted(address: Address, make_peer: MakePeer) -> None:
    """Only one request may be in flight, which forces batching."""
    peer = make_peer(address, stable_after_s=0.0, limits=TransportLimits(unanswered_bytes=1))
    with listening(address) as listener:
        for _ in range(20):
            peer.send()
        with listener.accept()[0] as connection:

            def all_count() -> bool:
                if not is_silent(connection):
                    read_request(connection)
                return peer.transport.messages_sent() == {str(address): 20}

            wait_until(all_count, "all are counted", WAIT_S)


def test_queued_message_is_not_counted(address: Address, make_peer: MakePeer) -> None:
    """The first message exceeds the in-flight limit, so the second must wait."""
    peer = make_peer(address, stable_after_s=0.0, limits=TransportLimits(unanswered_bytes=1))
    with listening(address) as listener:
        peer.send()
        with listener.accept()[0] as connection:
            connection.settimeout(WAIT_S)
            assert connection.recv(65536)
            wait_until(peer.transport.messages_sent, "the first is counted")
            peer.send()
            assert is_silent(connection)
            assert peer.transport.messages_sent() == {str(address): 1}


def test_peer_without_route_is_skipped_with_one_warning(
    address: Address, other_address: Address, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    looked_up: list[str] = []

    def recording_resolve(host: str) -> frozenset[str]:
        looked_up.append(host)
        return resolve_host(host)

    def looked_up_thrice() -> bool:
        transport.send(to("n3"), f"localhost:{other_address.port}")
        return len(looked_up) >= 3

    monkeypatch.setattr("node.transport.resolve_host", recording_resolve)
    transport = Transport(envelope, ignore, ignore, dial={"127.0.0.1:7301": address}, stable_after_s=1)
    with listening(other_address) as past, listening(address) as listener:
        wait_until(looked_up_thrice, "the lookup is repeated")
        transport.send(to("n2"), "127.0.0.1:7301")
        with listener.accept()[0] as connection:
            read_request(connection)
        wait_until(lambda: transport.messages_sent() == {str(address): 1}, "the routable message is sent")
        assert select.select([past], [], [], 0.05) == ([], [], [])
        transport.close()
    (message,) = [record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING]
    where = f"localhost:{other_address.port}"
    assert message == f"n3 is not dialled: KONSUL_RAFT_DIAL has no route to {where}"


def ended(connection: socket.socket) -> bool:
    connection.settimeout(WAIT_S)
    with suppress(ConnectionResetError):
        while connection.recv(65536):
            pass
    return True


def is_silent(connection: socket.socket) -> bool:
    return select.select([connection], [], [], 0.05) == ([], [], [])


def test_moved_peer_is_reached_only_at_new_address(
    address: Address, other_address: Address, make_peer: MakePeer
) -> None:
    peer, n3 = make_peer(address, stable_after_s=0.0), msgspec.structs.replace(MESSAGE, recipient="n3")
    with listening(address) as before, listening(other_address) as now:
        peer.send()
        connection, _ = before.accept()
        peer.transport.send(n3, str(address))
        other, _ = before.accept()
        with connection, other:
            read_request(connection)
            read_request(other)
            peer.transport.send(MESSAGE, str(other_address))
            with now.accept()[0] as moved:
                read_request(moved)
            assert ended(connection)
            peer.transport.send(n3, str(address))
            read_request(other)


def test_local_close_gives_no_hint(address: Address) -> None:
    before = set(threading.enumerate())
    peer = Peer(address, stable_after_s=0.0)
    with listening(address) as listener:
        peer.send()
        with listener.accept()[0] as connection:
            read_request(connection)
            started = set(threading.enumerate()) - before
            peer.transport.close()
            for thread in started:
                thread.join(WAIT_S)
    assert peer.hints.empty()


def test_close_during_pacing_does_not_reconnect(address: Address) -> None:
    """Regression: the sender mistook the close for a broken connection, reconnected and sent its held message."""
    before = set(threading.enumerate())
    peer = Peer(address, stable_after_s=0.0)
    with listening(address) as listener:
        peer.send()
        with listener.accept()[0]:
            # Withhold responses until pacing makes the sender hold a message back.
            peer.keep_sending(0.2)
            started = set(threading.enumerate()) - before
            peer.transport.close()
            for thread in started:
                thread.join(WAIT_S)
        assert is_silent(listener)


@pytest.mark.parametrize("limits", [DEFAULT_LIMITS, TransportLimits(waiting_messages=1)])
def test_full_queue_drops_messages(
    address: Address, refused: Spy, make_peer: MakePeer, limits: TransportLimits, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Each attempt to connect would empty the queue.
    monkeypatch.setattr("node.transport.RETRY_S", WAIT_S)
    monkeypatch.setattr("node.transport.RETRY_WINDOW_S", WAIT_S)
    peer = make_peer(address, stable_after_s=0.0, limits=limits)
    peer.send()
    refused.wait()
    with spy_on_log("queue to n2 is full") as full:
        for _ in range(limits.waiting_messages + 1):
            peer.send()
        full.wait()


OLD, NEW = msgspec.structs.replace(MESSAGE, term=5), msgspec.structs.replace(MESSAGE, term=77)


def terms_in(connection: socket.socket) -> set[int]:
    with connection.makefile("rb") as stream:
        return {message.term for message in wire.decode(read_body(connection, stream)).messages}


def test_stale_messages_are_dropped_when_peer_returns(
    address: Address, refused: Spy, make_peer: MakePeer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.transport.RETRY_WINDOW_S", WAIT_S)
    peer = make_peer(address, stable_after_s=0.0)
    peer.send()
    refused.wait()
    peer.transport.send(OLD, peer.address)
    with listening(address) as listener:
        peer.wait_for_hint()
        peer.transport.send(NEW, peer.address)
        with listener.accept()[0] as connection:
            assert terms_in(connection) == {NEW.term}


class FailingDialler:
    """A fake dialler that blocks until `released` and then fails. Later calls connect normally."""

    def __init__(self) -> None:
        self.dialled = threading.Event()
        self.released = threading.Event()
        self._dial = socket.create_connection

    def dial(self, *args: Any, **options: Any) -> socket.socket:
        if self.released.is_set():
            return self._dial(*args, **options)
        self.dialled.set()
        assert self.released.wait(WAIT_S)
        raise OSError("no route to host")


@pytest.fixture
def dialler(monkeypatch: pytest.MonkeyPatch) -> FailingDialler:
    dialler = FailingDialler()
    monkeypatch.setattr("node.transport.socket.create_connection", dialler.dial)
    return dialler


def test_messages_queued_during_failed_dial_are_dropped(
    address: Address, make_peer: MakePeer, dialler: FailingDialler
) -> None:
    peer = make_peer(address, stable_after_s=0.0)
    peer.send()
    assert dialler.dialled.wait(WAIT_S)
    peer.transport.send(OLD, peer.address)
    with listening(address) as listener:
        dialler.released.set()
        while is_silent(listener):
            # Repeat, because the failed dial may drop this message too.
            peer.transport.send(NEW, peer.address)
        with listener.accept()[0] as connection:
            assert terms_in(connection) == {NEW.term}


def test_close_during_dial_ends_sender(address: Address, dialler: FailingDialler) -> None:
    before = set(threading.enumerate())
    peer = Peer(address, stable_after_s=0.0)
    peer.send()
    (sender,) = set(threading.enumerate()) - before
    assert dialler.dialled.wait(WAIT_S)
    peer.transport.close()
    dialler.released.set()
    sender.join(WAIT_S)
    assert not sender.is_alive()


def test_content_length_counts_bytes(address: Address) -> None:
    """Counting characters would spill the end of the body into the next request."""

    def non_ascii_envelope(messages: Sequence[AnyMessage]) -> wire.Envelope:
        return msgspec.structs.replace(envelope(messages), cluster_id="Zürich, Köln")

    transport = Transport(non_ascii_envelope, ignore, ignore, dial={}, stable_after_s=1)
    with listening(address) as listener:
        transport.send(MESSAGE, str(address))
        with listener.accept()[0] as connection, connection.makefile("rb") as stream:
            assert wire.decode(read_body(connection, stream)) == non_ascii_envelope([MESSAGE])
            transport.send(MESSAGE, str(address))
            assert wire.decode(read_body(connection, stream)) == non_ascii_envelope([MESSAGE])
    transport.close()


@pytest.mark.parametrize("limits", [DEFAULT_LIMITS, TransportLimits(unanswered_bytes=2 * BATCH_BYTES)])
def test_in_flight_bytes_are_bounded(address: Address, make_peer: MakePeer, limits: TransportLimits) -> None:
    peer = make_peer(address, stable_after_s=0.0, limits=limits)
    with listening(address) as listener:
        for _ in range(2):
            peer.transport.send(entry_of(limits.unanswered_bytes // 2), peer.address)
        with listener.accept()[0] as connection, connection.makefile("rb") as stream:
            head = stream.readline()
            length = 0
            while (line := stream.readline().strip()) != b"":
                length = int(line.partition(b": ")[2]) if line.startswith(b"Content-Length") else length
            stream.read(length)
            assert head.startswith(b"POST ")
            assert length > limits.unanswered_bytes // 2
            assert is_silent(connection)
            connection.sendall(RESPONSE)
            assert len(wire.decode(read_body(connection, stream)).messages) == 1


def test_stalled_connection_is_replaced(address: Address, make_peer: MakePeer, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.transport.RESPONSE_TIMEOUT_S", 0.0)
    peer = make_peer(address, stable_after_s=WAIT_S)
    with listening(address) as listener:
        peer.send()
        with listener.accept()[0] as stuck:
            assert stuck.recv(65536)
            peer.send()
            assert ended(stuck)
        while is_silent(listener):
            # Repeat, because queued messages are dropped when the connection ends.
            peer.send()
        listener.accept()[0].close()


def test_retries_stop_without_traffic(
    address: Address, refused: Spy, make_peer: MakePeer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.transport.RETRY_WINDOW_S", 0.0)
    peer = make_peer(address, stable_after_s=0.0)
    peer.send()
    refused.wait()
    with listening(address) as listener:
        assert is_silent(listener)
        peer.send()
        with listener.accept()[0] as connection:
            read_request(connection)
    assert peer.hints.qsize() <= 1


def test_rejection_is_logged_and_connection_reused(address: Address, make_peer: MakePeer) -> None:
    peer, why = make_peer(address, stable_after_s=0.0), b'{"error": "not a member"}'
    with listening(address) as listener, spy_on_log("n2 refused a message: " + why.decode()) as spy:
        peer.send()
        with listener.accept()[0] as connection:
            connection.settimeout(WAIT_S)
            assert connection.recv(65536)
            connection.sendall(b"HTTP/1.1 403 Forbidden\r\ncontent-length: %d\r\n\r\n%s" % (len(why), why))
            spy.wait()
            peer.send()
            read_request(connection)


# The log of outages


def assert_one_outage_is_logged(peer: Peer, connection: socket.socket, caplog: pytest.LogCaptureFixture) -> None:
    """Respond twice and close `connection`, then check that the log has one line for each end of the outage."""
    with connection:
        for _ in range(2):
            peer.send()
            read_request(connection)
        connection.shutdown(socket.SHUT_WR)
        while connection.recv(65536):  # The transport closes its end once it has read both responses.
            pass
    gone, back = [line for line in caplog.messages if "reachable" in line]
    assert gone.startswith("n2 is unreachable")
    assert back == "n2 is reachable again"


def test_refusing_peer_is_logged_once(
    address: Address, make_peer: MakePeer, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.transport.RETRY_WINDOW_S", WAIT_S)
    caplog.set_level(logging.INFO)
    peer = make_peer(address, stable_after_s=WAIT_S)
    peer.send()
    for _ in range(3):
        peer.losses.get(timeout=WAIT_S)
    with listening(address) as listener:
        peer.wait_for_hint()
        assert_one_outage_is_logged(peer, listener.accept()[0], caplog)


def test_dead_peer_behind_a_proxy_is_logged_once(
    address: Address, make_peer: MakePeer, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    peer = make_peer(address, stable_after_s=0.0)
    with listening(address) as listener:
        for _ in range(3):
            peer.send()
            with listener.accept()[0] as connection:
                read_request(connection, response=b"")
            peer.wait_for_hint()
        peer.send()
        connection, _ = listener.accept()
        read_request(connection)
        assert_one_outage_is_logged(peer, connection, caplog)


def test_silent_peer_is_logged_once(
    address: Address, make_peer: MakePeer, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.transport.SILENCE_S", 0.0)
    caplog.set_level(logging.INFO)
    peer = make_peer(address, stable_after_s=WAIT_S)
    with listening(address) as listener:
        peer.send()
        connection, _ = listener.accept()
        read_request(connection, response=b"")
        for _ in range(3):
            peer.send()
            read_request(connection, response=b"")
        monkeypatch.setattr("node.transport.SILENCE_S", WAIT_S)
        assert_one_outage_is_logged(peer, connection, caplog)
