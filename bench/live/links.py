"""The links of a live cluster: Toxiproxy for TCP, filters for datagrams, and the traffic over and past them."""

import contextlib
import random
import threading
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial

from bench.core.faults.mechanisms import CountTraffic, Links
from bench.core.timeline import BenchFailed, Bypassed, Timeline
from bench.live.bypasses import Bypasses
from bench.live.external_clients import ExternalClients
from bench.live.message_counts import MessageCounts
from bench.live.node import LiveNode
from bench.systems.protocol import System
from faults.links import CLIENT, UP, Address, Link, Route
from faults.network.proxies import ToxiproxyNetwork
from faults.network.toxiproxy import ToxiproxyServer
from faults.syscalls.interceptor import DatagramFilters

FIRST_COUNT_S = 0.05
STAY_BEHIND = "make the nodes advertise {public}, or give the client's library cluster.network.address_map()"


class LiveLinks(Links):
    """The links between `nodes`, which work only while they are `opened`. `seed` decides which datagrams are lost."""

    def __init__(
        self, nodes: Mapping[str, LiveNode], system: System, timeline: Timeline, seed: int, external: ExternalClients
    ) -> None:
        self._external = external
        self._nodes, self._system, self._timeline, self.unit = nodes, system, timeline, system.traffic_unit
        self._rng, self._dropped_bytes = random.Random(f"{seed}/datagrams"), Counter[Link]()
        self._last_traffic: dict[Link, int] = {}
        self._last_scan: Future[frozenset[Link]] | None = None

    @contextlib.contextmanager
    def opened(self, server: ToxiproxyServer, routes: Sequence[Route]) -> Iterator[None]:
        """Use this Toxiproxy until the block ends. The caller starts and stops it."""
        self._server, self.bypasses = server, Bypasses(routes, self._system.udp_ports)
        self.counts = MessageCounts(lambda node: self._nodes[node].messages_sent(), routes)
        self.proxies = ToxiproxyNetwork(server, routes, self._on_restart, self._down, both_ways=self._system.both_ways)
        self.faults = self.proxies.faults
        with ThreadPoolExecutor(1, "bypasses") as self._scanner, contextlib.ExitStack() as end:
            self._counters, self._closing = end.enter_context(ThreadPoolExecutor(4, "traffic")), threading.Event()
            end.callback(self._closing.set)
            end.callback(self.wait_for_scan)
            yield

    def _down(self) -> list[str]:
        return [name for name, node in self._nodes.items() if node.pid is None]

    def _on_restart(self, why: str) -> None:
        failure = f"Toxiproxy was restarted ({why}): every connection broke, so the leader may have changed"
        self._timeline.record(BenchFailed(self._timeline.clock(), failure))

    def maintain(self) -> Iterator[str]:
        """Adjust the links to the nodes that run, and yield the failures of Toxiproxy. Call this periodically."""
        self.proxies.sync_with_nodes()
        if self._server.is_suspended():
            yield "links forwarded nothing: a signal suspended Toxiproxy; run this again"
        if self._server.ran_out_of_files():
            yield "Toxiproxy ran out of file descriptors, and links are dead; raise the limit with ulimit -n"

    def client_route(self, node: str, *, recorded: bool = False) -> tuple[Address, Address]:
        plan = self._nodes[node].plan
        return plan.listen, plan.proxy if recorded else plan.external

    def traffic(self, links: Collection[Link]) -> Mapping[Link, int]:
        if any(link.source == CLIENT for link in links):  # A fault counts its traffic when it begins and ends.
            self._scan_client_links()
        dropped, returned = self.dropped_bytes(links), self.proxies.returned_bytes(links)
        traffic = {link: sent + dropped[link] + returned[link] for link, sent in self.counts.totals(links).items()}
        self._last_traffic.update(traffic)
        return traffic

    def count_before_stop(self, node: str) -> None:
        """Count the traffic of a node that is about to be paused or killed, unless faults must not wait for that."""
        if not self.counts_in_background:
            self.counts.read(node)

    def count_from_now(self, links: Sequence[Link]) -> CountTraffic:
        """Begin to count the `traffic` of links that have just become faulty.

        In the background, the baseline is the last count before the fault, so the hits include the traffic since then.
        A later baseline can miss everything: a leader that is cut off soon stops sending.
        """
        if not self.counts_in_background:
            return super().count_from_now(links)
        before = self._last_traffic.copy()
        sent = dict.fromkeys(links, 0)

        def count(some: Sequence[Link]) -> None:
            for link, total in self.traffic(some).items():
                sent[link] = max(sent[link], total - before.get(link, 0))

        def count_until_hit() -> None:
            pause_s = FIRST_COUNT_S
            while UP not in map(self.faults.states.get, links):
                count(links)
                if any(sent.values()) or self._closing.wait(pause_s):
                    return
                pause_s *= 2

        def hits(some: Sequence[Link]) -> int:
            if counting.done():
                counting.result()  # Re-raises its error.
            if not any(sent.values()):
                count(some)
            return sum(sent[link] for link in some)

        counting = self._counters.submit(count_until_hit)
        return hits

    # Datagrams

    def dropped_bytes(self, links: Collection[Link]) -> Mapping[Link, int]:
        return {link: self._dropped_bytes[link] for link in links}

    def datagram_filters(self, node: str) -> DatagramFilters:
        """Return the filters for the node's interceptor, which drops datagrams because Toxiproxy carries no UDP."""
        return {
            address: partial(self._drops, Link(node, peer.name))
            for peer in self._nodes.values()
            for name, address in peer.plan.ports.items()
            if peer.name != node and name in self._system.udp_ports
        }

    def _drops(self, link: Link, length: int) -> bool:
        state = self.faults.states[link]
        is_dropped = state.cut is not None or self._rng.random() < state.loss
        self._dropped_bytes[link] += length * is_dropped
        return is_dropped

    # Bypasses

    def scan_bypasses(self) -> frozenset[Link]:
        """Scan all nodes, and return every link whose traffic has bypassed Toxiproxy so far."""
        pids = {name: node.pids() for name, node in self._nodes.items()}
        used = {name: it.destinations if (it := node.interceptor) else set() for name, node in self._nodes.items()}
        for bypass in self.bypasses.scan(pids, used):
            self._timeline.record(Bypassed(self._timeline.clock(), *bypass))
        self._scan_client_links()
        return self.bypasses.links

    def scan_in_background(self) -> None:
        """Scan without delaying a scenario, which may be measuring the time of a recovery."""
        is_busy = self.counts_in_background and self._last_scan and not self._last_scan.done()
        if any(node.pid for node in self._nodes.values()) and not is_busy:
            self.wait_for_scan()
            self._last_scan = self._scanner.submit(self.scan_bypasses)

    def wait_for_scan(self) -> None:
        """Wait for the background scan and re-raise its error, such as a full disk."""
        if self._last_scan is not None:
            self._last_scan.result()

    def _scan_client_links(self) -> None:
        """Record the clients that have bypassed a faulty link, and watch the links that are faulty now."""
        links = {node.plan.listen: Link(CLIENT, name) for name, node in self._nodes.items()}
        faulty = [address for address, link in links.items() if self.faults.states[link] != UP]
        for address in sorted(self._system.watch_direct_clients(faulty, self._external.inodes())):
            self._timeline.record(Bypassed(self._timeline.clock(), links[address], f"TCP {address}; {STAY_BEHIND}"))
