"""Real packet loss without privileges, on Toxiproxy's own sockets.

    source node <--> [ socket | Toxiproxy | socket ] <--> target node

A cut socket drops every packet that its node sends (`TcpSocket.drop_incoming`). That node gets no acknowledgement, so
its kernel retransmits, blocks and times out as behind a firewall. A cut listener drops attempts to connect.

The firewall keeps a duplicate of each affected connection's sockets. Toxiproxy can then neither pass on a close, nor
close a socket that is still cut. tools/network compares the result with nftables.

A proxy accepts its next connection only once it has reached the target for the previous one. If the target's accept
queue is full, connections therefore wait in the proxy's own queue, where their sockets cannot be borrowed. A cut makes
the dialling socket drop packets, which keeps them there.
"""

import math
import os
import socket
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass

from faults import freezes
from faults.links import Route
from faults.network.child_sockets import TcpInfo, TcpSocket
from faults.network.sockets import ESTABLISHED, LISTEN, SYN_SENT, keepalives_due_s
from faults.network.toxiproxy import ToxiproxyError, ToxiproxyServer
from faults.unpatched import time

Rules = Mapping[Route, frozenset[str]]
"""The routes that drop connection attempts, each with the nodes whose packets are also dropped on open connections."""

STALL_S = 0.2
"""Under a one-way cut, the other direction delivers until it misses its acknowledgements: TCP's shortest timeout."""
SETTLE_S = 0.5
"""The longest wait for Toxiproxy to finish opening a connection. It takes a millisecond, unless the target is stuck."""
BUSY_SETTLE_S = 3.0
"""The longest wait while Toxiproxy is running or runnable."""
SETTLE_POLL_S = 0.0005
QUIET_SCANS = 2
"""Toxiproxy can accept a connection after a scan has listed its sockets, so one quiet scan proves nothing."""
RESCAN_S = 1.0
"""After a change, the pauses between scans double up to this. Scans end this long after the last rule."""
TICK_S = 0.02
"""The error of the kernel's timestamps, which count in ticks of up to 10 ms."""


@dataclass(eq=False)
class _ProxySocket:
    """One of Toxiproxy's two sockets for a proxied connection: to the source node, or to the target node."""

    socket: TcpSocket
    route: Route
    node: str
    """The node at the other end."""
    ports: tuple[int, int]
    """The node's port and the proxy's."""
    dropping_since_s: float = math.inf
    counters_before_drops: TcpInfo | None = None
    stalls_s: float | None = None
    """The time from which this socket drops packets too, if only the other direction is cut."""
    strands: int = 0
    """The number of `Strand` faults that keep the connection silent."""
    is_reset: bool = False
    """Whether an RST waits for the cut to heal."""

    @property
    def faces_source(self) -> bool:
        return self.node == self.route.link.source

    @property
    def is_dialling(self) -> bool:
        return self.socket.info().state == SYN_SENT

    @property
    def is_dropping(self) -> bool:
        return self.dropping_since_s < math.inf

    def start_dropping(self) -> None:
        if not self.is_dropping:
            self.socket.drop_incoming(True)
            self.dropping_since_s = time.monotonic()
            self.counters_before_drops = self.socket.info()


class Firewall:
    """A packet filter on the sockets of Toxiproxy `servers`, which are keyed by source node. Not thread-safe.

    Each source needs its own server, because only the process shows which link a socket to a target belongs to.
    """

    def __init__(self, servers: Mapping[str, ToxiproxyServer]) -> None:
        self.rules: Rules = {}
        self.dropped = Counter[Route]()
        """The packets dropped so far, as of the last `count` or `maintain`."""
        self.leaks: set[Route] = set()
        """The routes on which bytes have passed although their packets were to be dropped."""
        self.held_inodes: set[int] = set()
        """The sockets that this process has held, now or earlier."""
        self._servers = servers
        self._held: dict[bytes, _ProxySocket] = {}
        """The duplicated sockets, by cookie."""
        self._stand_ins: dict[Route, TcpSocket] = {}
        self._counted: dict[bytes, int] = {}
        """The kernel's count of dropped packets for each listener and held socket, as of the last scan."""
        self._cut_since_s: dict[tuple[Route, str], float] = {}
        """The time since which a rule has dropped each sender's packets."""
        self._rules_changed_s: dict[str, float] = {}
        self._next_scan_s: dict[str, float] = {}

    # Cuts

    def add_rules(self, rules: Rules) -> None:
        """Start dropping packets according to `rules`, in addition to the rules that already apply."""
        merged = {route: senders | self.rules.get(route, senders) for route, senders in rules.items()}
        changed = [route for route in merged if merged[route] != self.rules.get(route)]
        self.rules = {**self.rules, **merged}
        self._note_change(changed)  # If the rest fails, `maintain` catches up.
        self._hold_connections([route for route in changed if merged[route]])
        for source in _sources(route for route in changed if not merged[route]):
            self._scan(source)
        for route, senders in merged.items():
            for sender in senders:
                self._cut_since_s.setdefault((route, sender), time.monotonic())

    def keep_rules(self, rules: Rules) -> None:
        """Remove all packet-drop rules except `rules`, which `add_rules` must have added."""
        changed = [route for route in self.rules if self.rules[route] != rules.get(route)]
        self.rules = rules
        for route, sender in list(self._cut_since_s):
            if sender not in rules.get(route, ()):
                del self._cut_since_s[route, sender]
        self._note_change(changed)
        try:
            for source in _sources(changed):
                self._scan(source)  # Listeners come first, because a node that gets an RST reconnects at once.
        finally:
            self._release()

    def stand_in_for(self, routes: Collection[Route]) -> None:
        """Blackhole the ports of exactly these disabled proxies, which would otherwise refuse connections.

        The firewall listens there itself, because enabling a proxy would let connections through for a moment.
        Raises ToxiproxyError if a port is taken.
        """
        for route in self._stand_ins.keys() - routes:
            with self._stand_ins.pop(route) as listener:
                self._count_drops(route, listener)
                del self._counted[listener.cookie]
                listener.shutdown(socket.SHUT_RDWR)  # A fork of this process would keep the port from Toxiproxy.
        for route in routes - self._stand_ins.keys():
            if not self._servers[route.link.source].is_stopped:
                self._stand_ins[route] = _dropping_listener(route)
                self._count_drops(route, self._stand_ins[route])

    # Faults of open connections

    def strand(self, routes: Collection[Route]) -> Callable[[Collection[Route]], None]:
        """Blackhole the routes' open connections, but not new ones. Return a function that heals given routes."""
        stranded = self._hold_connections(routes)
        for end in stranded:
            end.strands += 1
            end.start_dropping()

        def release(some: Collection[Route]) -> None:
            for end in stranded:
                if end.route in some:
                    end.strands -= 1
            self._release()

        return release

    def reset(self, routes: Collection[Route]) -> int:
        """Reset the routes' open connections, and return their number. On a cut route, the RST is sent at the heal."""
        ends = [end for end in self._hold_connections(routes) if not end.is_reset]
        for end in ends:
            end.is_reset = True
        self._release()
        return sum(end.faces_source for end in ends)

    # Upkeep

    def count(self, routes: Iterable[Route]) -> None:
        """Update the routes' counts of `dropped` packets, and add to `leaks` any route where data has crossed a cut."""
        for source in _sources(route for route in routes if route in self.rules):
            self._scan(source)
        for route, listener in self._stand_ins.items():
            self._count_drops(route, listener)
        for end in self._held.values():
            self._inspect(end)

    def retransmitting(self, routes: Collection[Route]) -> set[Route]:
        """Return the `routes` with a socket that no longer drops packets, but still waits for a TCP retransmission."""
        found = set()
        for source in _sources(routes):
            server = self._servers[source]
            for borrowed in server.borrow_sockets():
                with borrowed:
                    is_waiting = borrowed.cookie not in self._held and borrowed.info().timeouts > 0
                    if is_waiting and (end := _identify(server, borrowed)):
                        found.add(end.route)
        return found.intersection(routes)

    def maintain(self) -> None:
        """Extend packet drops to new connections, and to the reverse direction of one-way cuts. Call every 50 ms."""
        self._release()  # A fault that failed to begin may have left sockets behind.
        now_s = time.monotonic()
        for source, due_s in list(self._next_scan_s.items()):
            if due_s <= now_s:
                is_quiet = self._scan(source)
                age_s = now_s - self._rules_changed_s[source]
                self._next_scan_s[source] = now_s + min(age_s, RESCAN_S)
                if is_quiet and age_s > RESCAN_S and source not in _sources(self.rules):
                    del self._next_scan_s[source]
        for end in self._held.values():
            self._inspect(end)
        self._stall_other_directions()

    def clear(self) -> None:
        """Discard the firewall's rules and sockets. Toxiproxy's sockets keep dropping packets, so stop it too."""
        self.rules = {}
        self._cut_since_s.clear()
        self._next_scan_s.clear()
        self.stand_in_for([])
        for end in self._held.values():
            with end.socket:
                end.socket.reset_on_close()
        self._held.clear()
        self._counted.clear()

    def _note_change(self, routes: Iterable[Route]) -> None:
        for source in _sources(routes):
            self._rules_changed_s[source] = time.monotonic()
            self._next_scan_s[source] = time.monotonic() + TICK_S

    # Socket discovery

    def _hold_connections(self, routes: Collection[Route]) -> list[_ProxySocket]:
        """Duplicate and return Toxiproxy's sockets for these routes, including connections that are just opening.

        On a busy machine, Toxiproxy needs seconds for a long accept queue. So each new socket of a cut route restarts
        the wait. That ends, because a cut listener's queue cannot grow.
        """
        began_s = freezes.awake_s()
        quiet_scans = dict.fromkeys(_sources(routes), 0)
        while unsettled := [source for source, count in quiet_scans.items() if count < QUIET_SCANS]:
            waited_s = freezes.awake_s() - began_s
            is_stuck = waited_s > SETTLE_S and not any(self._servers[source].is_busy() for source in unsettled)
            known = set(self._held)
            for source in unsettled:
                is_quiet = self._scan(source, routes)
                quiet_scans[source] = quiet_scans[source] + 1 if is_quiet else 0
            if any(self.rules.get(self._held[cookie].route) for cookie in self._held.keys() - known):
                began_s = freezes.awake_s()
            elif is_stuck or waited_s > BUSY_SETTLE_S:
                break  # `maintain` finds those that stay open, and reports a leak if any bytes have passed by then.
            if 0 in quiet_scans.values():
                time.sleep(SETTLE_POLL_S)
        return [end for end in self._held.values() if end.route in routes and not end.is_dialling]

    def _scan(self, source: str, holding: Collection[Route] = ()) -> bool:
        """Apply the drop rules to the sockets of `source`'s Toxiproxy. Keep those of the routes in `holding` open.

        Returns False if the server may be in the middle of opening a connection on such a route. Without `holding`,
        returns False if any connection waits to be accepted, since it may have inherited its listener's drops.
        """
        server = self._servers[source]
        infos: dict[tuple[Route, str], list[TcpInfo]] = defaultdict(list)
        accepting: set[Route | None] = set()
        blocked: set[Route] = set()
        for borrowed in server.borrow_sockets():
            with borrowed:
                info = borrowed.info()
                if info.state == LISTEN:
                    route = self._filter_listener(server, borrowed)
                    if (route in holding or not holding) and borrowed.info().pending > 0:
                        accepting.add(route)
                elif info.state == SYN_SENT:
                    if dialled := self._block_dial(server, borrowed):
                        blocked.add(dialled)
                elif end := self._held.get(borrowed.cookie) or _identify(server, borrowed):
                    infos[end.route, end.node].append(info)
                    self._filter_connection(end, hold=end.route in holding)
        if accepting - blocked or server.is_accepting():
            return False
        for route in set(holding) - blocked:
            if _may_be_dialling(server, to_source=infos[route, source], to_target=infos[route, route.link.target]):
                return False
        return True

    def _filter_listener(self, server: ToxiproxyServer, listener: TcpSocket) -> Route | None:
        route = server.routes_by_listener.get(listener.local_address())
        if route is not None:
            self._count_drops(route, listener)
            listener.drop_incoming(route in self.rules)
        return route

    def _block_dial(self, server: ToxiproxyServer, dialling: TcpSocket) -> Route | None:
        """Keep Toxiproxy's connection attempt `dialling` from completing if its route is cut, by dropping responses.

        Returns the route, or None if it is not cut or the attempt to connect has already ended.
        """
        remote = dialling.dialled_address()
        route = server.routes_by_upstream.get(remote)
        if route is None or not self.rules.get(route):
            return None
        end = self._held.get(dialling.cookie)
        if end is None:
            end = _ProxySocket(dialling, route, route.link.target, (remote.port, dialling.local_address().port))
            self._hold(end)
        end.socket.extend_connect_timeout()
        end.start_dropping()
        return route if end.is_dialling else None

    def _hold(self, end: _ProxySocket) -> None:
        end.socket = TcpSocket(fileno=end.socket.detach())
        end.socket.set_keepalive(None)  # Toxiproxy's own probes would reveal a dead peer.
        self._held[end.socket.cookie] = end
        self.held_inodes.add(os.fstat(end.socket.fileno()).st_ino)
        self._count_drops(end.route, end.socket)

    def _filter_connection(self, end: _ProxySocket, *, hold: bool) -> None:
        senders = self.rules.get(end.route, ())
        if end.socket.cookie not in self._held:
            if end.node not in senders:  # A connection that opens just as a cut begins inherits its listener's drops.
                end.socket.drop_incoming(False)
            if not (senders or hold):
                return
            self._hold(end)
        if end.node in senders and not end.is_dropping:
            end.start_dropping()
            cut_s = self._cut_since_s.get((end.route, end.node), math.inf)
            if _received_s(end.socket) > cut_s + TICK_S:
                self.leaks.add(end.route)

    # Held sockets

    def _count_drops(self, route: Route, own: TcpSocket) -> None:
        self._count_up_to(route, own.cookie, own.dropped_packets())

    def _count_up_to(self, route: Route, cookie: bytes, total: int) -> None:
        counted = self._counted.setdefault(cookie, total)
        if total > counted:
            self.dropped[route] += total - counted
            self._counted[cookie] = total

    def _inspect(self, end: _ProxySocket) -> None:
        """Count the packets that a cut socket has dropped, and record a leak if data has arrived despite the cut."""
        if end.counters_before_drops is None:
            return
        dropped = end.socket.dropped_packets()
        counters = end.socket.info()
        old_acks = _old_acknowledgements(end.counters_before_drops, counters)
        self._count_up_to(end.route, end.socket.cookie, dropped - old_acks)
        # Each sign alone misleads: a segment can be on its way into TCP, and ticks lag on a busy virtual machine.
        has_more = counters.segments_received > end.counters_before_drops.segments_received
        if has_more and _received_s(end.socket) > end.dropping_since_s + TICK_S:
            self.leaks.add(end.route)

    def _stall_other_directions(self) -> None:
        """Under a one-way cut, also drop the reverse direction once TCP would stall for lack of acknowledgements."""
        passing = [end for end in self._held.values() if not end.is_dropping]
        due_s = keepalives_due_s() if any(end.stalls_s is None for end in passing) else {}
        now_s = time.monotonic()
        for end in passing:
            cut_s = min(self._cut_since_s.get((end.route, node), now_s) for node in end.route.link)
            if end.stalls_s is None:
                probe_s = now_s + due_s.get(end.ports, math.inf)
                end.stalls_s = max(cut_s + STALL_S, probe_s - STALL_S)
            received_s = _received_s(end.socket)
            if received_s > cut_s:
                end.stalls_s = min(end.stalls_s, received_s + STALL_S)
            if end.stalls_s <= now_s:
                end.start_dropping()

    def _release(self) -> None:
        """Let packets pass and close the firewall's duplicate on each healed socket, after any postponed reset."""
        uncut = [end for end in self._held.values() if not self.rules.get(end.route)]
        released = [end for end in uncut if end.is_reset or not end.strands]
        _relay_half_open([end for end in released if not (end.is_reset or end.is_dialling)])
        for end in released:
            self._inspect(end)
            if end.is_reset:
                end.socket.reset()
        for end in released:
            with end.socket:
                end.socket.drop_incoming(False)
                del self._held[end.socket.cookie]
                del self._counted[end.socket.cookie]


def _sources(routes: Iterable[Route]) -> set[str]:
    return {route.link.source for route in routes}


def _dropping_listener(route: Route) -> TcpSocket:
    listener = TcpSocket()
    try:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.drop_incoming(True)
        listener.bind(route.listen)
        listener.listen()
    except OSError as error:
        listener.close()
        raise ToxiproxyError(f"cannot listen on {route.listen} for {route.name}: {error.strerror}") from error
    return listener


def _old_acknowledgements(then: TcpInfo, now: TcpInfo) -> int:
    """Return how many packets dropped between `then` and `now` may be mere ACKs of data from before the fault.

    A node delays its acknowledgement by 40 ms, and repeats it for each retransmission. If these packets counted, every
    cut that follows a request would seem to have had an effect, even on a link that is idle from then on.
    """
    repeated = now.retransmissions - then.retransmissions
    has_sent_more = now.segments_sent - then.segments_sent > repeated
    if not then.pending or has_sent_more:
        return 0
    return 1 + repeated


def _identify(server: ToxiproxyServer, borrowed: TcpSocket) -> _ProxySocket | None:
    """Return a Toxiproxy socket with its route and node, or None if it is not part of a proxied connection."""
    local = borrowed.local_address()
    remote = borrowed.remote_address()
    if remote.port and (found := server.identify(local, remote)):
        return _ProxySocket(borrowed, *found, ports=(remote.port, local.port))
    return None


def _may_be_dialling(server: ToxiproxyServer, to_source: list[TcpInfo], to_target: list[TcpInfo]) -> bool:
    """Return whether a proxy may have accepted a connection without having connected to the target yet."""
    unanswered = [info for info in to_source if info.segments_sent == 0]
    if not any(info.sent_ms_ago < 1000 * BUSY_SETTLE_S for info in unanswered):
        # A connection may have grown old in the accept queue.
        return bool(unanswered) and len(to_source) > len(to_target) and server.is_busy()
    if len(to_source) != len(to_target) or any(info.state != ESTABLISHED for info in to_source + to_target):
        return True
    # The numbers are also equal if Toxiproxy has closed just one socket of another connection so far.
    silent = [info for info in to_target if info.segments_received == 0]
    return len(unanswered) > len(silent) and server.is_busy()


def _received_s(connection: TcpSocket) -> float:
    """Return the monotonic time at which the connection last received data, or minus infinity if it never has."""
    now_s = time.monotonic()
    info = connection.info()
    if not info.segments_received:
        return -math.inf
    return now_s - info.received_ms_ago / 1000


def _relay_half_open(ends: Collection[_ProxySocket]) -> None:
    """Set socket options so that a node detects a half-open connection as it would without a proxy.

    The proxy's kernel acknowledges the node's keepalive probes, so the proxy must probe the peer as soon. If the peer
    then responds with an RST, Toxiproxy would pass that on as an orderly close.
    """
    due_s = keepalives_due_s() if ends else {}
    # Toxiproxy does not show which two sockets form a connection, so all those of the other side count.
    probes_s: dict[tuple[Route, bool], list[float]] = {(end.route, end.faces_source): [] for end in ends}
    for end in ends:
        if end.ports in due_s:
            probes_s[end.route, end.faces_source].append(due_s[end.ports])
    for end in ends:
        opposite_s = probes_s.get((end.route, not end.faces_source))
        # If both nodes have lost the connection, only a probe makes Toxiproxy close its sockets.
        probe_s = min(opposite_s or [0.0])
        if end.ports in due_s and opposite_s == []:
            end.socket.reset_on_close()
        elif end.ports not in due_s and probe_s < math.inf:
            end.socket.set_keepalive(max(1, math.ceil(probe_s)))
