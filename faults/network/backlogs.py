"""Safe changes to the latency and bandwidth toxics of streams that have a backlog.

Toxiproxy interrupts a stream to change its toxics. That blocks while the receiver does not read, and after five seconds
it loses bytes. So a stream with a backlog changes in steps that flush little, and only while its receivers read.
"""

import socket
from collections import defaultdict
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace

from faults.host import host
from faults.links import LinkState, Route
from faults.network.toxics import Streams, defer_while_cut, has_delay
from faults.network.toxiproxy import ToxiproxyServer
from faults.unpatched import time

BACKLOG_BYTES = 1 << 16
"""The number of undelivered bytes from which a stream has a backlog. Fewer always fit into a socket buffer."""
PROGRESS_BYTES = 1 << 19
PROGRESS_S = 1.0
"""The time in which a receiver must read `PROGRESS_BYTES`. A full socket must send a megabyte to wake Toxiproxy."""
OVERDUE_S = 5
"""How long a receiver may keep getting bytes under outdated toxics before that is reported as a failure."""
SHORTEST_DELAY_MS = 1

Stream = tuple[Route, int]
"""One direction of a proxy: its route, and 0 for upstream or 1 for downstream."""


@dataclass
class _Backlog:
    """The byte counters for one direction of a proxy, over all its connections."""

    undelivered: int = 0
    read: dict[int, int] = field(default_factory=dict)
    """The bytes that each receiver has read so far, by the inode of the proxy's socket to it."""
    congested: set[int] = field(default_factory=set)
    """The sockets in which bytes pile up."""


class Backlogs:
    """A tracker of undelivered bytes in proxies, which decides when toxics can safely change. Not thread-safe."""

    def __init__(self, servers: Mapping[str, ToxiproxyServer]) -> None:
        self.overdue: set[Route] = set()
        """The routes on which bytes have kept passing although a change was waiting for a stuck receiver."""
        self._servers = servers
        self._checkpoints: dict[int, tuple[float, int]] = {}
        """A recent time for each congested socket, and the bytes that its receiver had read by then."""
        self._read_while_waiting: dict[Stream, dict[int, int]] = {}
        """For each stream with a postponed change, the second in which its read counter first had each value."""

    def next_steps(self, applied: Mapping[Route, Streams], wanted: Mapping[Route, Streams]) -> dict[Route, Streams]:
        """Return a safe intermediate state for each proxy that cannot go from the faults `applied` to `wanted` at once.

        Toxiproxy can block or lose data if toxics change while many bytes are undelivered. Call this every 50 ms.
        """
        targets = {route: defer_while_cut(applied[route], streams) for route, streams in wanted.items()}
        changing = [
            (route, index)
            for route, streams in targets.items()
            for index, (old, new) in enumerate(zip(applied[route], streams, strict=True))
            if old != new and not (old.cut or new.cut or streams.is_refused)
        ]
        backlogs = self._measure(changing)
        stuck = self._find_stuck(backlogs)
        self._detect_overdue({stream: backlogs[stream] for stream in stuck})
        steps = {route: list(targets[route]) for route, _ in backlogs}
        for route, index in backlogs:
            old = applied[route][index]
            steps[route][index] = old if (route, index) in stuck else next_step(old, targets[route][index])
        return {route: Streams(*states) for route, states in steps.items() if Streams(*states) != targets[route]}

    def _measure(self, streams: Collection[Stream]) -> dict[Stream, _Backlog]:
        """Return the byte counters of the `streams` that have `BACKLOG_BYTES` undelivered, or a congested socket."""
        if not streams:
            return {}
        ends = list(host.open_connections((socket.AF_INET, socket.AF_INET6)))
        queues = {(end.local_port, end.remote_port): end.queues() for end in ends}
        backlogs: dict[Stream, _Backlog] = defaultdict(_Backlog)
        for source in {route.link.source for route, _ in streams}:
            for end, route, node in self._servers[source].own_connections(ends):
                side = 0 if node == route.link.source else 1
                incoming = backlogs[route, side]
                outgoing = backlogs[route, 1 - side]
                incoming.undelivered += end.bytes_received()
                outgoing.undelivered -= end.bytes_delivered()
                unread_by_receiver, _ = queues.get((end.remote_port, end.local_port), (0, 0))
                outgoing.read[end.inode] = end.bytes_delivered() - unread_by_receiver
                _, unacknowledged = end.queues()
                if unacknowledged >= BACKLOG_BYTES:
                    outgoing.congested.add(end.inode)
        return {
            stream: backlog
            for stream, backlog in backlogs.items()
            if stream in streams and (backlog.undelivered >= BACKLOG_BYTES or backlog.congested)
        }

    def _find_stuck(self, backlogs: Mapping[Stream, _Backlog]) -> set[Stream]:
        """Return the streams with a full send buffer whose receiver read less than `PROGRESS_BYTES` in `PROGRESS_S`."""
        now_s = time.monotonic()
        recent = {inode: point for inode, point in self._checkpoints.items() if now_s - point[0] < PROGRESS_S}
        self._checkpoints = {}
        stuck = set()
        for stream, backlog in backlogs.items():
            for inode in backlog.congested:
                self._checkpoints[inode] = recent.get(inode, (now_s, backlog.read[inode]))
                _, read_then = self._checkpoints[inode]
                if backlog.read[inode] - read_then < PROGRESS_BYTES:
                    stuck.add(stream)
        return stuck

    def _detect_overdue(self, waiting: Mapping[Stream, _Backlog]) -> None:
        self._read_while_waiting = {stream: self._read_while_waiting.get(stream, {}) for stream in waiting}
        for (route, index), backlog in waiting.items():
            seconds = self._read_while_waiting[route, index]
            if route not in self.overdue:
                seconds.setdefault(sum(backlog.read.values()), int(time.monotonic()))
            if len(set(seconds.values())) > OVERDUE_S:
                self.overdue.add(route)


def next_step(old: LinkState, new: LinkState) -> LinkState:
    """Return the next safe step from the faults `old` to `new`, for a proxy stream with many undelivered bytes.

    A step flushes those bytes at most once, because a second flush would block if the receiver stopped reading.
    """
    if old.rate_kib_s is not None and new.rate_kib_s is None:
        return replace(old, rate_kib_s=None)
    if not has_delay(old):
        return new
    # Removing a delay would flush megabytes. A shorter one lets them flow at the receiver's pace.
    latency_ms = new.latency_ms if has_delay(new) else SHORTEST_DELAY_MS
    delayed = replace(old, latency_ms=latency_ms, jitter_ms=new.jitter_ms)
    return delayed if delayed != old else replace(old, rate_kib_s=new.rate_kib_s, toxics=new.toxics)
