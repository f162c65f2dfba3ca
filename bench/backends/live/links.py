"""The links of a live cluster: Toxiproxy for TCP, filters and a relay for UDP, traffic counters and bypass scans."""

import contextlib
import random
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from pathlib import Path

from bench.backends.live.application import LiveApplication
from bench.backends.live.bypasses import Bypass, Bypasses
from bench.backends.live.external_clients import ExternalClients
from bench.backends.live.layout import API_BASE, OWN_API_BASE, lay_out_application
from bench.backends.live.node import LiveNode
from bench.backends.live.program import LiveProgram
from bench.backends.live.state import LiveState
from bench.backends.live.toxiproxy_api import ToxiproxyApi
from bench.core.timeline import BenchFailed, Bypassed, HalfClosed, LinksUsed, NoPacketDrops, RoundsPlanned, select
from bench.systems.protocol import NodePlan
from faults import freezes
from faults.active import ActiveFaults
from faults.host import host
from faults.kinds.mechanisms import UNCOUNTED, Hits, Links
from faults.links import CLIENT, UP, Address, DatagramFilters, Link, LinkProxy, LinkState, Mode, Route
from faults.network.child_sockets import why_no_packet_drops
from faults.network.datagrams import DatagramRelay
from faults.network.proxies import ToxiproxyNetwork
from faults.network.toxiproxy import ToxiproxyServer, servers_by_source
from faults.syscalls.interceptor import SyscallInterceptor

CLIENT_BYPASS_ADVICE = (
    "start it with cluster.spawn, give its library cluster.network.address_map(), "
    "or make each node advertise its proxy, whose address is {public} in the system's config"
)
ROLE_ADVICE = "faults do not reach an application's own ports; define the program in [roles]"
ACTIVITY_INTERVAL_S = 0.25
IDLE_ACTIVITY_INTERVAL_S = 1.0
"""The interval between traffic samples once no fault has changed for `IDLE_AFTER_S`. `up` may run all day."""
IDLE_AFTER_S = 60.0
SUSPENSION_POLL_S = freezes.MIN_FREEZE_S / 4
"""The interval between checks for a suspended Toxiproxy, while all servers are running."""


class LiveLinks(Links):
    """The proxied links between nodes, applications and clients, on which network faults act.

    `proxies` and `faults` raise RuntimeError before the `opened` block, and stay readable after it.
    """

    def __init__(
        self,
        state: LiveState,
        nodes: Mapping[str, LiveNode],
        applications: Mapping[str, LiveApplication],
        external: ExternalClients,
        toxiproxy_binary: Path,
    ) -> None:
        self._state = state
        self._system = state.system
        self._timeline = state.timeline
        self._external = external
        self._toxiproxy_binary = toxiproxy_binary
        self._nodes = nodes
        self._applications = applications
        self._dials: dict[str, Mapping[Address, Address]] = {}
        """Each application's map from node address to proxy address."""
        self._have_been_faulty: set[Link] = set()
        self._half_closed: set[Link] = set()
        self._to_applications: list[Bypass] = []
        """The connections that an application has accepted. They matter only once their link has a fault."""
        self._forwarded_s = freezes.awake_s()
        """The last time at which no Toxiproxy was suspended."""
        self._activity_noted_s = 0.0
        self._changed_s = 0.0
        """The time at which a fault last began or ended, or a node started."""
        self._rng = random.Random(f"{state.plan.seed}/datagrams")
        self._dropped_datagrams = Counter[Link]()
        self._datagram_relay: DatagramRelay | None = None
        self._scanner = ThreadPoolExecutor(1, "bypasses")
        self._last_scan: Future[frozenset[Link]] | None = None
        self.bypasses = Bypasses((), state.system.definition.udp_ports)
        self.api = ToxiproxyApi(state.timeline)
        self._proxies: ToxiproxyNetwork | None = None

    @property
    def proxies(self) -> ToxiproxyNetwork:
        if self._proxies is None:
            raise RuntimeError("the links do not exist yet: the cluster has not been opened")
        return self._proxies

    @property
    def faults(self) -> ActiveFaults[Link, LinkState]:
        return self.proxies.faults

    @contextlib.contextmanager
    def opened(self, servers: Mapping[str, ToxiproxyServer]) -> Iterator[None]:
        """Route the links through `servers` during the block. The caller starts the servers, and closes `proxies`."""
        if reason := why_no_packet_drops():
            if no_counts := host.LACKS.get("byte_counts"):
                reason += f". {no_counts}"
            self._timeline.record(NoPacketDrops(self._timeline.clock(), reason))
        self._proxies = ToxiproxyNetwork(
            servers,
            self._on_restart,
            self._down,
            both_ways=self._system.definition.both_ways,
            drops_packets=reason is None,
        )
        with self._scanner:
            try:
                self._add_routes(self._proxies.routes)
                yield
            finally:
                if self._datagram_relay:
                    self._datagram_relay.close()
                self.wait_for_scan()

    def new_servers(self, routes: Collection[Route], plans: Mapping[str, NodePlan]) -> dict[str, ToxiproxyServer]:
        """Return a Toxiproxy server, not yet started, for each node, application or client at which a route begins."""
        api_address = partial(self._state.ports.first_free, OWN_API_BASE)
        log = self._state.recording.toxiproxy_log
        is_guarded = self._system.definition.is_guarded
        guarded = {route for route in routes if is_guarded(plans[route.link.target], route.upstream)}
        return servers_by_source(self._toxiproxy_binary, routes, api_address, log, guarded)

    def add_application(self, name: str, plans: Mapping[str, NodePlan]) -> None:
        """Start the proxies from the application `name` to the nodes, unless they exist from an earlier spawn."""
        if name in self._dials:
            return
        ports = self._state.ports
        dial, routes = lay_out_application(name, plans, ports, self._system.definition.fixed_ports)
        server = self.new_servers(routes, plans)[name]
        self.api.serve(self.proxies, name, ports.first_free(API_BASE).port)
        self.proxies.add_client(name, server)
        self._add_routes(server.routes)
        self._dials[name] = dial

    def new_interceptor(self, application: str) -> SyscallInterceptor:
        """Return a syscall interceptor that redirects the application's traffic to its own links."""
        interceptor = SyscallInterceptor(self._dials[application], datagram_filters=self.datagram_filters(application))
        self.follow_connections(interceptor)
        return interceptor

    def _add_routes(self, routes: Collection[Route]) -> None:
        self.bypasses.add_routes(routes)
        for route in routes:
            if route.port_name in self._system.definition.udp_ports:
                self._datagram_relay = self._datagram_relay or DatagramRelay(self._drops)
                self._datagram_relay.add_route(route)

    def follow_connections(self, interceptor: SyscallInterceptor) -> None:
        """Make a program's syscall interceptor report new and half-closed connections to these links."""
        interceptor.sockets.admits = self.proxies.admits
        interceptor.sockets.on_half_close = self._on_half_close

    def _on_half_close(self, port: int) -> None:
        for route in self.proxies.routes:
            if route.listen.port == port and route.link not in self._half_closed:
                self._half_closed.add(route.link)
                self._timeline.record(HalfClosed(self._timeline.clock(), route.link))

    def _programs(self) -> dict[str, LiveProgram]:
        return {**self._nodes, **self._applications}

    def _down(self) -> list[str]:
        return [name for name, program in self._programs().items() if program.pid is None]

    def _on_restart(self, why: str) -> None:
        failure = f"Toxiproxy needed a restart ({why}): every connection broke, so the leader may have changed"
        self._timeline.record(BenchFailed(self._timeline.clock(), failure))

    def maintain(self) -> Iterator[str]:
        """Update the proxies, record link activity, and yield a message per Toxiproxy failure. Call periodically."""
        self.proxies.maintain()
        self._system.traffic.sample()
        self._record_activity()
        for link in sorted(self.proxies.leaks()):
            yield f"bytes crossed a cut on a connection {link}; if a node sends with a TTL of 255, cut with mode hold"
        for link in sorted(self.proxies.overdue()):
            problem = f"connections {link} kept an old delay or limit, because a receiver has stopped reading"
            yield f"{problem}; change the fault while the receiver reads, or reset the link first"
        servers = self.proxies.servers
        awake_s = freezes.awake_s()
        is_due = awake_s >= self._forwarded_s + SUSPENSION_POLL_S
        if is_due and not any(server.is_suspended() for server in servers):
            self._forwarded_s = awake_s
        elif awake_s > self._forwarded_s + freezes.MIN_FREEZE_S:  # After a freeze, the bench may continue first.
            yield "links forwarded nothing: a signal suspended Toxiproxy; run this again"
        if next(iter(servers)).ran_out_of_files():  # All servers share one log.
            yield "Toxiproxy ran out of file descriptors, and links are dead; raise the limit with ulimit -n"

    def note_change(self) -> None:
        """Note that a fault changed or a node started, so that link activity is sampled more often for a while."""
        self._changed_s = self._timeline.clock()

    def _record_activity(self) -> None:
        now_s = self._timeline.clock()
        is_idle = now_s > self._changed_s + IDLE_AFTER_S
        if now_s >= self._activity_noted_s + (IDLE_ACTIVITY_INTERVAL_S if is_idle else ACTIVITY_INTERVAL_S):
            since_s, self._activity_noted_s = self._activity_noted_s, now_s
            if used := self.proxies.activity():
                self._timeline.record(LinksUsed(round(now_s, 4), round(since_s, 4), tuple(used)))

    def client_routes(self, node: str) -> dict[str, tuple[Address, Address]]:
        plan = self._nodes[node].plan
        public = plan.proxies
        own = {**plan.ports, **plan.helper_ports}
        return {name: (own[name], public.get(name, own[name])) for name in (*public, *own)}

    def ports(self, node: str) -> list[str]:
        if node not in self._nodes:
            return []
        _, peer_ports = self._system.definition.ports_of(node)
        return list(peer_ports)

    def link_proxies(self) -> list[LinkProxy]:
        relays = self.api.relays
        return [LinkProxy(route.link, relays[route.link.source].address, route.name) for route in self.proxies.routes]

    def ports_on(self, link: Link) -> list[str]:
        return [route.port_name for route in self.proxies.routes if route.link in (link, link.reverse)]

    def reset(self, links: Collection[Link]) -> int:
        return self.proxies.reset(links)

    def strand(self, links: Collection[Link]) -> Callable[[Collection[Link]], None]:
        return self.proxies.strand(links)

    def powered_off(self, node: str) -> contextlib.AbstractContextManager[None]:
        return self.proxies.powered_off(node, self._nodes[node].pids())

    # Hits

    def count_hits(self, links: Sequence[Link], effect: LinkState) -> Callable[[Sequence[Link]], Hits]:
        port = next((name for name, _ in effect.port_cuts), "")
        units = _units_of(effect.on_port(port))
        before = {unit: self._traffic(links, unit, port) for unit in units}
        is_uncounted = "byte" in units and "byte_counts" in host.LACKS
        open_before = self.proxies.count_connections(links, port) if "byte" in units else Counter[Link]()
        of_applications = [link.reverse for link in links if link.target in self._applications]
        dials_before = self.proxies.traffic(of_applications, "connection", port) if of_applications else Counter[Link]()
        self._have_been_faulty.update(links)
        has_clients = any(CLIENT in link for link in links)
        if has_clients:
            self._scan_client_links(also_watch=links)

        def may_have_hit(some: Sequence[Link]) -> bool:
            if "connection" not in units:  # The kernel counts every dropped packet.
                return False
            if "interceptor" in host.LACKS or any(CLIENT in link for link in some):  # Nothing sees their `connect`.
                return True
            dials = self.proxies.traffic(of_applications, "connection", port) - dials_before
            closed = open_before - self.proxies.count_connections(links, port)  # Their byte counters are gone.
            return any(dials[link.reverse] or closed[link] for link in some)

        def hits(some: Sequence[Link]) -> Hits:
            if has_clients:
                self._scan_client_links()
            for unit in units:
                growth = self._traffic(links, unit, port) - before[unit]
                amount = sum(growth[link] for link in some)
                if amount:
                    return Hits(amount, unit)
            if is_uncounted:  # Toxiproxy's own metrics count the bytes of a connection only once it has closed.
                affected = open_before | self.proxies.count_connections(links, port)
                if amount := sum(affected[link] for link in some):
                    return Hits(amount, "connection")
            if may_have_hit(some):
                return Hits(0, units[0], UNCOUNTED, by_chance=True, is_counted=False)
            return Hits(0, units[0])

        return hits

    def _traffic(self, links: Sequence[Link], unit: str, port: str) -> Counter[Link]:
        if unit == "datagram":
            return self._dropped_datagrams.copy()
        return self.proxies.traffic(links, unit, port)

    # Datagrams

    def datagram_filters(self, node: str) -> DatagramFilters:
        """Return, by each peer's UDP address, a function that decides whether to drop a datagram from `node`."""
        filters = {}
        for peer in self._nodes.values():
            for name, address in peer.plan.ports.items():
                if peer.name != node and name in self._system.definition.udp_ports:
                    filters[address] = partial(self._drops, Link(node, peer.name), name)
        return filters

    def _drops(self, link: Link, port: str) -> bool:
        state = self.faults.states[link].on_port(port)
        is_dropped = state.cut is not None or self._rng.random() < state.loss
        if is_dropped:
            self._dropped_datagrams[link] += 1
        return is_dropped

    # Bypasses

    def scan_bypasses(self) -> frozenset[Link]:
        """Record traffic that avoids Toxiproxy, and so its faults. Return all links to nodes bypassed so far."""
        programs = self._programs()
        pids = {name: program.pids() for name, program in programs.items()}
        interceptors = ((name, program.interceptor) for name, program in programs.items())
        destinations = {name: interceptor.sockets.destinations for name, interceptor in interceptors if interceptor}
        for bypass in self.bypasses.scan(pids, destinations):
            if bypass.link.target in self._nodes:
                self._timeline.record(Bypassed(self._timeline.clock(), *bypass))
            else:
                self._to_applications.append(bypass)
        self._record_bypasses_to_applications()
        self._scan_client_links()
        return frozenset(link for link in self.bypasses.links if link.target in self._nodes)

    def _record_bypasses_to_applications(self) -> None:
        for bypass in list(self._to_applications):
            if self._have_been_faulty.intersection((bypass.link, bypass.link.reverse)):
                with contextlib.suppress(ValueError):  # Another scan has just recorded it.
                    self._to_applications.remove(bypass)
                    destination, _, _ = bypass.detail.partition(";")
                    detail = f"{destination}; {self._system.definition.config_advice(ROLE_ADVICE)}"
                    self._timeline.record(Bypassed(self._timeline.clock(), bypass.link, detail))

    @property
    def scans_rarely(self) -> bool:
        """Whether to skip most scans for traffic that bypasses the proxies.

        True in runs made of search rounds, where a scan would delay precisely timed faults.
        """
        return any(select(self._timeline, RoundsPlanned))

    def scan_in_background(self) -> None:
        """Start a scan for traffic that avoids the proxies. If one is running, wait, or skip with `scans_rarely`."""
        is_busy = self.scans_rarely and self._last_scan and not self._last_scan.done()
        if any(node.pid for node in self._nodes.values()) and not is_busy:
            self.wait_for_scan()
            self._last_scan = self._scanner.submit(self.scan_bypasses)

    def wait_for_scan(self) -> None:
        """Wait for the background scan for traffic that avoids the proxies, and re-raise any error from it."""
        if self._last_scan is not None:
            self._last_scan.result()

    def _scan_client_links(self, also_watch: Collection[Link] = ()) -> None:
        """Record clients that evaded a link fault by using a node's real port.

        The next scan covers the client links that are faulty now, and those in `also_watch`.
        """
        faulty = {link for link, state in self.faults.states.items() if state != UP}.union(also_watch)
        watched: dict[Address, str] = {}
        for name, node in self._nodes.items():
            if faulty.intersection((Link(CLIENT, name), Link(name, CLIENT))):
                self._system.close_idle_connections(name)
                watched |= dict.fromkeys(node.plan.ports.values(), name)
        for address, client in sorted(self._system.traffic.watch(watched, self._is_relay).items()):
            target = next(name for name, node in self._nodes.items() if address in node.plan.ports.values())
            detail = f"TCP {address} by {client}; {self._system.definition.config_advice(CLIENT_BYPASS_ADVICE)}"
            self._timeline.record(Bypassed(self._timeline.clock(), Link(CLIENT, target), detail))

    def _is_relay(self, inode: int) -> bool:
        return self.proxies.has_borrowed(inode) or inode in self._external.inodes()


def _units_of(effect: LinkState) -> list[str]:
    """Return the units, such as "packet", in which to count the traffic that a fault affects, preferred first."""
    if effect.loss:
        return ["datagram"]
    if effect.stranded:
        return ["packet"]
    if effect.cut is Mode.REFUSE:
        return ["connection", "packet", "datagram"]
    if effect.cut is Mode.BLACKHOLE and why_no_packet_drops() is None:
        return ["packet", "datagram"]
    if effect.cut:
        return ["byte", "connection", "datagram"]
    return ["byte", "connection"]  # A short connection can close before its bytes are counted.
