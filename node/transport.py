"""Outgoing Raft messages: a bounded queue and a sender thread per peer. Sending never blocks.

Pipelining. HTTP responses carry no Raft data, so a sender writes requests back to back on one connection, and a second
thread reads the responses only to track the bytes in flight. Otherwise a message would wait for the previous response,
and take up to 400 ms on a link with a latency of 200 ms.

Flow control. At the in-flight limit (`TransportLimits`) the sender waits, and a full queue drops messages. One request
of any size is always allowed, so that an oversized entry can still be sent. `BATCH_BYTES` caps a batch. While a peer is
silent, requests get rarer and larger (`PACING_FRACTION`), because they all arrive when the partition heals and each
costs the peer half a millisecond.

Reconnecting. When a connection breaks, or is silent for `RESPONSE_TIMEOUT_S`, the queued messages are dropped as stale
and the next batch reconnects. A refused connection is retried every `RETRY_S`, without back-off, while there is traffic
for the peer.

Counting. A message counts as sent once it is written to the socket or the connection is refused. Peers without a route
(`node.dialling`) are not dialled.

Hints. After a partition heals, the leader should not wait for its next heartbeat. The transport prompts the core to
send a peer a message at once when a stable connection ends (as after a reset), or when the peer listens
again. That message can be lost while healing is still in progress, so the end of the next connection is a hint too.
Further short-lived connections, such as those to a dead node's proxy, give no hint, which prevents a loop.
The heal of a blackhole ends no connection: an open one resumes at TCP's next retransmission.

Logging. A peer is logged as unreachable when connecting fails, when a connection ends without any response, or after
`SILENCE_S` without one. Its next response logs it as reachable again. Nothing is logged about a peer without traffic.
"""

from __future__ import annotations

import logging
import math
import queue
import socket
import threading
import time
from collections import Counter, deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import BinaryIO, Protocol

from node import wire
from node.config import Address, TransportLimits
from node.dialling import NoRouteError, resolve_host, target_of
from node.raft.messages import AnyMessage, AppendEntries, InstallSnapshot

BATCH_BYTES = 256 * 1024
"""A batch is closed once it reaches this size."""
MESSAGE_BYTES = 256
"""Estimated size of a message without its payload."""
PACING_FRACTION = 1 / 8
"""The gap between requests, as a fraction of the age of the oldest request in flight.

The number in flight then grows logarithmically with time, and latency grows by at most this fraction.
"""
CONNECT_TIMEOUT_S = 1.0
RESPONSE_TIMEOUT_S = 5.0
SILENCE_S = 1.0
"""A peer that sends no response for this long is logged as unreachable. Its connection stays open."""
RETRY_S = 0.015
IMMEDIATE_CLOSE_S = 0.1
"""A connection that ends this soon without a response indicates a dead peer, rather than a reset on the way."""
LOST_REPORT_INTERVAL_S = 0.1
"""Limits the rate of a loop: reporting a lost peer triggers a probe, and a failed probe triggers another report."""
RETRY_WINDOW_S = 2.0
"""A refused connection is retried for this long after the last message was queued."""

log = logging.getLogger(__name__)


class Transport:
    """Sends Raft messages to peers without blocking, through one queue and thread per peer.

    `envelope` adds this node's identity to a batch, and `dial` maps advertised to dialled addresses. `hint(peer)` is
    called when a stable connection breaks or the peer is back, and `lost(peer)` when the peer appears dead; both may be
    called on any thread. A connection is stable if it lasted `stable_after_s`, or if it got a response and the last
    call of `hint` is at least that old.
    """

    def __init__(
        self,
        envelope: Callable[[Sequence[AnyMessage]], wire.Envelope],
        hint: Callable[[str], None],
        lost: Callable[[str], None],
        *,
        dial: Mapping[str, Address],
        stable_after_s: float,
        limits: TransportLimits | None = None,
    ) -> None:
        self._envelope = envelope
        self._hint = hint
        self._lost = lost
        self._dial = dial
        self._stable_after_s = stable_after_s
        self._limits = limits or TransportLimits()
        self._senders: dict[tuple[str, str], PeerSender] = {}
        self._sent: Counter[Address] = Counter()
        self._sent_lock = threading.Lock()

    def send(self, message: AnyMessage, address: str) -> None:
        """Queue `message` for its recipient at the advertised `address`."""
        key = (message.recipient, address)
        if key not in self._senders:
            self._close_senders_to(message.recipient)
            self._senders[key] = PeerSender(
                message.recipient,
                address,
                find=partial(target_of, address, self._dial, resolve_host),
                envelope=self._envelope,
                hint=partial(self._hint, message.recipient),
                lost=partial(self._lost, message.recipient),
                count=self._count,
                stable_after_s=self._stable_after_s,
                limits=self._limits,
            )
        self._senders[key].offer(message)

    def messages_sent(self) -> dict[str, int]:
        """Return the number of messages written to, or refused at, each dialled address."""
        with self._sent_lock:
            return {str(target): number for target, number in self._sent.items()}

    def close(self) -> None:
        for sender in self._senders.values():
            sender.close()

    def _count(self, target: Address, messages: int) -> None:
        with self._sent_lock:
            self._sent[target] += messages

    def _close_senders_to(self, peer: str) -> None:
        for key in [key for key in self._senders if key[0] == peer]:
            self._senders.pop(key).close()


class _ReachabilityLog:
    """A log of one peer's outages, with one line when each begins and one when it ends. Thread-safe."""

    def __init__(self, peer: str, address: str) -> None:
        self._peer = peer
        self._address = address
        self._reachable = True
        self._lock = threading.Lock()

    def note_failure(self, reason: str) -> None:
        with self._lock:
            if self._reachable:
                self._reachable = False
                log.warning("%s is unreachable at %s: %s", self._peer, self._address, reason)

    def note_response(self) -> None:
        with self._lock:
            if not self._reachable:
                self._reachable = True
                log.info("%s is reachable again", self._peer)


class PeerSender:
    def __init__(
        self,
        peer: str,
        address: str,
        *,
        find: Callable[[], Address],
        envelope: Callable[[Sequence[AnyMessage]], wire.Envelope],
        hint: Callable[[], None],
        lost: Callable[[], None],
        count: Callable[[Address, int], None],
        stable_after_s: float,
        limits: TransportLimits,
    ) -> None:
        """Start the sender thread for the peer that advertises `address`.

        `find` returns the address to dial. It runs on that thread before each connect, because DNS can be slow and can
        change. `count` receives the dialled address and the number of messages sent.
        """
        self._peer = peer
        self._address = address
        self._find = find
        self._envelope = envelope
        self._hint = hint
        self._lost = lost
        self._count = count
        self._target: Address | None = None
        """The address last dialled."""
        self._warned_no_route = False
        self._reachability = _ReachabilityLog(peer, address)
        self._stable_after_s = stable_after_s
        self._limits = limits
        self._last_was_stable = False
        self._lost_s = -math.inf
        """The time of the last `lost` report. Reset when a connection that got a response ends."""
        self._hinted_s = -math.inf
        self._last_queued_s = time.monotonic()
        self._closing = threading.Event()
        self._queue: queue.SimpleQueue[AnyMessage | None] = queue.SimpleQueue()
        self._connection: _Connection | None = None
        threading.Thread(target=self._run, name=f"send-{peer}", daemon=True).start()

    def offer(self, message: AnyMessage) -> None:
        connection = self._connection
        if connection is not None and connection.is_silent():
            self._reachability.note_failure(f"no response for {SILENCE_S:g} s")
        if connection is not None and connection.is_stuck():
            connection.close()
        self._last_queued_s = time.monotonic()
        if self._queue.qsize() >= self._limits.waiting_messages:
            log.debug("queue to %s is full: dropped %s", self._peer, type(message).__name__)
            return
        self._queue.put(message)

    def close(self) -> None:
        self._closing.set()
        if self._connection is not None:
            self._connection.close()
        self._queue.put(None)

    def _run(self) -> None:
        while not self._closing.is_set():
            first = self._queue.get()
            if first is not None:
                self._deliver(first)
        if self._connection is not None:
            # The connection may have been opened while `close` was called.
            self._connection.close()

    def _deliver(self, first: AnyMessage) -> None:
        """Send `first` in one HTTP request with the messages that queue up while the sender waits for a slow peer."""
        connection = self._await_turn()
        if connection is None:
            return
        batch = self._batch(first)
        if connection.closed and connection.used:
            # Reconnect, because the batch may hold the message prompted by the hint. A new connection that closed
            # immediately is not retried.
            connection = self._await_turn()
            if connection is None:
                return
        try:
            connection.post(wire.encode(self._envelope(batch)))
        except OSError as error:
            log.debug("cannot send to %s at %s: %s", self._peer, self._target, error)
        else:
            self._count_sent(len(batch))

    def _await_turn(self) -> _Connection | None:
        """Wait until rate limiting allows a request, and return an open connection, or None if connecting fails."""
        if self._connection is not None:
            self._connection.await_turn()
        if self._closing.is_set():
            # The wait may have ended because `close` has closed the connection.
            return None
        try:
            if self._connection is None or self._connection.closed:
                self._connection = self._connect()
        except ConnectionRefusedError:
            self._reachability.note_failure("connection refused")
            self._count_sent(1)
            self._await_peer()
            return None
        except NoRouteError as error:
            self._warn_no_route_once(error)
            self._drop_queued()
            return None
        except (OSError, RuntimeError) as error:
            # RuntimeError means that the thread limit is reached.
            self._reachability.note_failure(f"cannot connect ({error})")
            log.debug("cannot connect to %s at %s: %s", self._peer, self._target, error)
            self._drop_queued()
            return None
        return self._connection

    def _batch(self, first: AnyMessage) -> list[AnyMessage]:
        batch: list[AnyMessage | None] = [first]
        size = 0
        with suppress(queue.Empty):
            while (size := size + _estimate_size(batch[-1])) < BATCH_BYTES:
                batch.append(self._queue.get_nowait())
        return [message for message in batch if message is not None]

    def _drop_queued(self) -> int:
        dropped = 0
        with suppress(queue.Empty):
            while True:
                dropped += self._queue.get_nowait() is not None
        if self._closing.is_set():
            self._queue.put(None)
        return dropped

    def _connect(self) -> _Connection:
        self._target = self._find()
        return _Connection(
            self._peer,
            self._address,
            self._target,
            max_in_flight_bytes=self._limits.unanswered_bytes,
            responded=self._reachability.note_response,
            ended=self._on_end,
        )

    def _count_sent(self, messages: int) -> None:
        assert self._target is not None
        self._count(self._target, messages)

    def _warn_no_route_once(self, error: NoRouteError) -> None:
        if not self._warned_no_route:
            self._warned_no_route = True
            log.warning("%s is not dialled: %s", self._peer, error)

    def _on_end(self, age_s: float, *, answered: bool) -> None:
        """Drop the queued messages when a connection ends, and notify Raft if it should resend or the peer seems dead.

        The queue is emptied first, or the message that Raft resends would be dropped too. Only a response proves that
        the peer is alive, since a proxy also accepts connections for a dead one.
        """
        if self._closing.is_set():
            return
        self._drop_queued()
        if answered:
            self._lost_s = -math.inf
        else:
            self._reachability.note_failure("the connection closed without a response")
            if age_s < IMMEDIATE_CLOSE_S:
                self._report_lost()
        now = time.monotonic()
        may_hint = now - self._hinted_s >= self._stable_after_s
        previous_was_stable, self._last_was_stable = (
            self._last_was_stable,
            age_s >= self._stable_after_s or (answered and may_hint),
        )
        if previous_was_stable or self._last_was_stable:
            self._hinted_s = now
            self._hint()

    def _report_lost(self) -> None:
        now = time.monotonic()
        if now >= self._lost_s + LOST_REPORT_INTERVAL_S:
            self._lost_s = now
            self._lost()

    def _await_peer(self) -> None:
        """Reconnect until the peer accepts or traffic for it stops, dropping stale messages meanwhile."""
        log.debug("%s at %s refuses connections", self._peer, self._target)
        self._report_lost()
        while time.monotonic() - self._last_queued_s < RETRY_WINDOW_S and not self._closing.wait(RETRY_S):
            try:
                self._connection = self._connect()
            except ConnectionRefusedError:
                self._count_sent(self._drop_queued())
                self._report_lost()
                continue
            except (OSError, RuntimeError) as error:
                log.debug("cannot connect to %s at %s: %s", self._peer, self._target, error)
                return
            self._drop_queued()
            self._hint()
            return


def _estimate_size(message: AnyMessage | None) -> int:
    match message:
        case AppendEntries():
            return MESSAGE_BYTES + sum(len(entry.data) for entry in message.entries)
        case InstallSnapshot():
            return MESSAGE_BYTES + len(message.data)
    return MESSAGE_BYTES


class CloseCallback(Protocol):
    def __call__(self, age_s: float, *, answered: bool) -> None:
        """Report that a connection ended after `age_s`, and whether it got any response."""


class _Connection:
    """A keep-alive connection with pipelined requests. Raises OSError when it breaks."""

    def __init__(
        self,
        peer: str,
        address: str,
        target: Address,
        *,
        max_in_flight_bytes: int,
        responded: Callable[[], None],
        ended: CloseCallback,
    ) -> None:
        self._peer = peer
        self._max_in_flight_bytes = max_in_flight_bytes
        self._responded = responded
        self._ended = ended
        self._head = f"POST {wire.PATH} HTTP/1.1\r\nHost: {address}\r\nContent-Type: application/json\r\n"
        self._in_flight: deque[tuple[float, int]] = deque()
        self._changed = threading.Condition()
        """Notified on each response and on close."""
        self.closed = False
        self.used = False
        self._answered = False
        self._last_response_s = -math.inf
        self._socket = socket.create_connection(target, timeout=CONNECT_TIMEOUT_S)
        self._socket.settimeout(None)
        self._opened_s = time.monotonic()
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        threading.Thread(target=self._read_responses, name=f"answers-{peer}", daemon=True).start()

    def await_turn(self) -> None:
        """Delay the next request while the peer is slow to respond. Returns at once if the connection is closed."""
        with self._changed:
            while not self.closed and (due_s := self._due_s()) > (now := time.monotonic()):
                self._changed.wait(due_s - now)

    def _due_s(self) -> float:
        """Return the earliest time for the next request. The longer the peer is silent, the longer the delay."""
        if not self._in_flight:
            return 0.0
        oldest_s, newest_s = self._in_flight[0][0], self._in_flight[-1][0]
        return newest_s + PACING_FRACTION * (newest_s - oldest_s)

    def post(self, body: bytes) -> None:
        """Write one request, once there is room for it."""
        with self._changed:
            self._changed.wait_for(lambda: self.closed or self._has_room(len(body)))
        if self.closed:
            raise ConnectionAbortedError(f"the connection to {self._peer} was closed")
        self.used = True
        self._in_flight.append((time.monotonic(), len(body)))
        try:
            self._socket.sendall(f"{self._head}Content-Length: {len(body)}\r\n\r\n".encode() + body)
        except OSError:
            self.close()
            raise

    def _has_room(self, size: int) -> bool:
        in_flight = tuple(self._in_flight)
        return not in_flight or size + sum(other for _, other in in_flight) <= self._max_in_flight_bytes

    def is_silent(self) -> bool:
        """Return whether a request has waited `SILENCE_S` with no response arriving. A slow link is not silent."""
        in_flight = tuple(self._in_flight)
        if self.closed or not in_flight:
            return False
        oldest_s, _ = in_flight[0]
        return time.monotonic() - max(oldest_s, self._last_response_s) > SILENCE_S

    def is_stuck(self) -> bool:
        oldest = next(iter(tuple(self._in_flight)), None)
        return oldest is not None and time.monotonic() - oldest[0] > RESPONSE_TIMEOUT_S

    def close(self) -> None:
        """Close from any thread; a thread that is blocked sending or reading wakes with an error."""
        self._mark_closed()
        try:
            self._socket.shutdown(socket.SHUT_RDWR)
        except OSError as error:
            log.debug("connection to %s was already down: %s", self._peer, error)

    def _mark_closed(self) -> None:
        with self._changed:
            self.closed = True
            self._changed.notify()

    def _read_responses(self) -> None:
        try:
            with self._socket, self._socket.makefile("rb") as stream:
                while self._read_response(stream):
                    self._answered = True
                    self._last_response_s = time.monotonic()
                    self._responded()
                    with self._changed:
                        self._in_flight.popleft()
                        self._changed.notify()
        except (OSError, ValueError) as error:
            log.debug("connection to %s broke: %s", self._peer, error)
        finally:
            self._mark_closed()
            self._ended(time.monotonic() - self._opened_s, answered=self._answered)

    def _read_response(self, stream: BinaryIO) -> bool:
        """Read one response. Return False at the end of the stream."""
        status = stream.readline()
        if not status:
            return False
        length = 0
        while (line := stream.readline().strip()) != b"":
            name, _, value = line.partition(b":")
            if name.lower() == b"content-length":
                length = int(value)
        body = stream.read(length)
        if not status.startswith((b"HTTP/1.1 2", b"HTTP/1.0 2")):
            log.warning("%s refused a message: %s", self._peer, body.decode(errors="replace").strip())
        return True
