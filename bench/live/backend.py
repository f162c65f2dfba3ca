"""The `Backend` of real processes: its nodes, links and Toxiproxy, from startup to cleanup."""

from __future__ import annotations

import contextlib
import logging
import random
import threading
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from typing import TypeVar

import msgspec

from bench.cluster import Cluster
from bench.core.backend import Backend, Watch, Workers
from bench.core.case import Plan
from bench.core.errors import WaitTimeoutError
from bench.core.evidence import Evidence
from bench.core.faults.base import Hits, Trigger
from bench.core.operations import Access, Operation, Request
from bench.core.status import NodeStatus, to_record
from bench.core.timeline import (
    BenchFailed,
    Bypassed,
    FaultBegan,
    FaultEnded,
    FileDamaged,
    Ready,
    Record,
    Remark,
    Started,
    UnsyncedDataLost,
    VersionSet,
    select,
)
from bench.core.workload import OpGenerator, Rate
from bench.live.bypasses import Bypasses
from bench.live.capabilities import why_unsupported_here
from bench.live.connections import Connections
from bench.live.datagrams import Datagrams
from bench.live.disks import power_loss_hits
from bench.live.exits import Exits
from bench.live.files import RunFiles
from bench.live.layout import API_BASE, lay_out
from bench.live.log import ErrorScanner, log_warning, merged_log_handler
from bench.live.membership import Membership
from bench.live.message_counts import MessageCounts
from bench.live.monitoring import monitoring
from bench.live.node import LiveNode
from bench.live.ports import Ports
from bench.live.startup import await_healthy_nodes, form_cluster
from bench.live.statuses import StatusLog
from bench.live.triggers import Triggers
from bench.live.versions import fetch_version, first_versions
from bench.live.waiting import wait_until
from bench.live.watchdog import Watchdog
from bench.live.workers import LiveWorkers, stop_all
from bench.monitoring.prometheus import Prometheus
from bench.systems.protocol import Connection, NodePlan, System
from faults.disk import sparse_files
from faults.links import CLIENT, UP, Address, Link
from faults.network.proxies import ToxiproxyNetwork
from faults.network.toxiproxy import ToxiproxyServer
from faults.nodes import DOWN, Damage, NodeState
from faults.processes.managed import allow_open_files, pause_all, pause_all_but_helpers
from faults.unpatched import direct_loopback, time

T = TypeVar("T")

MAX_OPEN_FILES = 1 << 16
"""High because each client has a connection to each node."""
DECLARE_FULL_DISK = 'use up --full-disk, or needs=["full_disk"] in a scenario or test'
STAY_BEHIND = "make the nodes advertise {public}, or give the client's library cluster.network.address_map()"


class LiveBackend(Backend):
    """Real processes of `system`. Files go to `recording`; `server` is the Toxiproxy binary."""

    def __init__(self, plan: Plan, recording: RunFiles, *, system: System, server: Path) -> None:
        super().__init__(plan, recording)
        self.recording = recording
        self.system, self.roles, self.without_clients = system, system.roles, system.without_clients
        self.traffic_unit, self.chosen_workload = system.traffic_unit, system.chosen_workload
        self.processes: dict[str, LiveNode] = {}
        self.warnings: list[str] = []
        """Problems of the bench itself to show to the user, such as a Toxiproxy restart."""
        self.prometheus: Prometheus | None = None
        self._is_formed = system.why_unsupported("bootstrap_faults") is None
        """Whether faults may begin. A system that supports faults during its bootstrap needs no forming."""
        self.has_been_ready = False
        self._disks_can_fill = False
        self._errors = ErrorScanner(system.log_patterns, system.expected or (), self)
        self._restart_s = self._starting_until_s = 0.0
        self._toxiproxy_binary = server
        self._connections = Connections(self._connect)
        self.membership, self.exits, self._triggers = Membership(self), Exits(self), Triggers(self)
        self._last_scan: Future[frozenset[Link]] | None = None
        self._statuses = StatusLog(self, lambda node, index: self.system.digest(self.node_plan(node), index))

    @contextlib.contextmanager
    def opened(self) -> Iterator[None]:
        self.system.prepare()
        allow_open_files(MAX_OPEN_FILES)
        with contextlib.ExitStack() as exits:
            exits.enter_context(direct_loopback())
            self.log = exits.enter_context(
                contextlib.closing(merged_log_handler(self.recording.log, self.recording.zero_s))
            )
            self.log.addFilter(self._scan_log)
            self._scanner = exits.enter_context(ThreadPoolExecutor(1, "bypasses"))
            exits.callback(self._wait_for_scan)
            ports = exits.enter_context(contextlib.closing(Ports()))
            plans, routes = lay_out(self.nodes, self.system, ports, self.recording)
            plans = {node: replace(plan, disk_can_fill=self._disks_can_fill) for node, plan in plans.items()}
            self.processes = {node: LiveNode(plan, self) for node, plan in plans.items()}
            for node, version in first_versions(self.plan):
                self.set_version(node, version)
            self.message_counts = MessageCounts(lambda node: self.processes[node].messages_sent(), routes)
            self._bypasses = Bypasses(routes, self.system.udp_ports)
            proxies = ToxiproxyServer(
                self._toxiproxy_binary, ports.first_free(API_BASE), routes, self.recording.toxiproxy_log
            )
            self.network = ToxiproxyNetwork(
                proxies, routes, self._on_toxiproxy_restart, self._down, both_ways=self.system.both_ways
            )
            self.link_faults = self.network.faults
            self.datagrams = Datagrams(self.link_faults, self.system.udp_ports, self.plan.seed)
            self._exited_helpers = exits.enter_context(self.system.running_helpers(plans[self.nodes[0]]))
            exits.callback(stop_all, self.all_workers)
            exits.callback(self._kill_all)
            exits.callback(proxies.stop)
            exits.callback(self._connections.close)
            proxies.start()
            self.network.sync_with_nodes()
            exits.enter_context(
                contextlib.closing(Watchdog(lambda: self._maintain(proxies), self._on_failure, self.recording.folder))
            )
            exits.enter_context(self._statuses.polling())
            self._monitoring = exits.enter_context(contextlib.ExitStack())
            yield

    # Observation

    @property
    def now_s(self) -> float:
        return time.monotonic() - self.recording.zero_s

    def evidence(self) -> Evidence:
        claims = self.supports("lease"), self.system.guarantees, self.system.expected
        return Evidence(tuple(self.history), {}, tuple(self.timeline), self.plan.settings, *claims)

    def why_unsupported(self, need: str) -> str | None:
        return why_unsupported_here(need, self.plan.system) or self.system.why_unsupported(need)

    def expect(self, needs: Collection[str]) -> None:
        self._disks_can_fill = "full_disk" in needs

    def node_plan(self, node: str) -> NodePlan:
        return self.processes[node].plan

    @property
    def node_plans(self) -> dict[str, NodePlan]:
        return {name: node.plan for name, node in self.processes.items()}

    def client_address(self, node: str) -> Address:
        return self.node_plan(node).proxy

    def address_map(self) -> dict[Address, Address]:
        return {plan.listen: plan.proxy for plan in self.node_plans.values()}

    def address(self, node: str) -> str:
        return str(self.node_plan(node).peer)

    def compacts_after(self) -> int | None:
        return self.system.compacts_after(self.plan)

    def data_bytes(self, node: str) -> int:
        return self.processes[node].disk.size_bytes()

    def snapshots(self, node: str) -> list[str]:
        plan = self.node_plan(node)
        return [str(path.relative_to(plan.data)) for path in self.system.snapshot_files(plan)]

    def has_process(self, node: str) -> bool:
        return self.processes[node].pid is not None

    def is_running(self, node: str) -> bool:
        return self.processes[node].state == "running"

    def _pids(self) -> dict[str, list[int]]:
        return {name: node.pids() for name, node in self.processes.items()}

    def _down(self) -> list[str]:
        return [node for node in self.nodes if not self.has_process(node)]

    def status(self, node: str) -> NodeStatus | None:
        since_s, incarnation, key = self.now_s, self.processes[node].incarnation, self.system.key
        status = self.system.status(self.node_plan(node)) if self.is_running(node) else None
        if status is not None and incarnation is self.processes[node].incarnation:
            self.network.open_links_to(node)
            # A node that traces its steps always reports its term, so its term 0 shows a lost term.
            record = to_record(node, status, since_s, self.now_s, always_has_term=self.supports("traces"))
            if not self.supports("terms"):
                record = msgspec.structs.replace(record, term=None, key="" if self.supports("one_leader") else key)
            self._statuses.note(record, incarnation)
            self.membership.note(status)
        return status

    def aim_at(self, key: str) -> None:
        self.system.key = key

    def responds(self, node: str) -> bool:
        if is_ready := self.processes[node].is_ready():
            self.network.open_links_to(node)
            self.processes[node].watch()
        return is_ready or node in self.membership.waiting

    def poll_statuses(self, *, at_once: bool = False) -> None:
        if at_once:
            self._statuses.poll(self.nodes, at_once=True)

    # Bypasses

    def scan_bypasses(self) -> frozenset[Link]:
        """Scan all nodes, and return every link whose traffic has bypassed Toxiproxy so far."""
        for bypass in self._bypasses.scan(self._pids(), {name: it.destinations for name, it in self.processes.items()}):
            self.record(record := Bypassed(self.now_s, *bypass))
            log_warning(self.log, f"the bench {record.phrase}")
        self._scan_client_links()
        return self.known_bypassed

    def _scan_client_links(self) -> None:
        """Record the clients that have bypassed a faulty link, and watch the links that are faulty now."""
        nodes = {plan.listen: node for node, plan in self.node_plans.items()}
        faulty = [address for address, node in nodes.items() if self.link_faults.states[Link(CLIENT, node)] != UP]
        for address in sorted(self.system.watch_direct_clients(faulty)):
            self.record(record := Bypassed(self.now_s, Link(CLIENT, nodes[address]), f"TCP {address}; {STAY_BEHIND}"))
            log_warning(self.log, f"the bench {record.phrase}")

    @property
    def known_bypassed(self) -> frozenset[Link]:
        """The bypassed links as of the last scan. A scan runs whenever a link heals or a node stops."""
        return self._bypasses.links

    def record(self, record: Record) -> None:
        super().record(record)
        if isinstance(record, FaultBegan | FaultEnded | Started):
            self._statuses.note_change()
        heals_link = isinstance(record, FaultEnded) and any(isinstance(target, Link) for target in record.targets)
        if heals_link and any(map(self.has_process, self.nodes)):
            # Scan in the background: the scenario may be measuring recovery time.
            self._wait_for_scan()
            self._last_scan = self._scanner.submit(self.scan_bypasses)

    def _wait_for_scan(self) -> None:
        """Wait for the background bypass scan and re-raise its error, such as a full disk."""
        if self._last_scan is not None:
            self._last_scan.result()

    def stop_recording(self) -> None:
        """End the run, although the cluster keeps running."""
        self._wait_for_scan()
        self.scan_bypasses()
        for node in self.processes.values():
            node.observe_version()
        self.recording.stop_recording()
        log_warning(self.log, "the scenario has ended; its cluster keeps running")

    # Monitoring

    def monitor(self, speedup: int = 1) -> Prometheus:
        """Start a Prometheus that scrapes the nodes. Raises UserError, or ValueError on a second call."""
        if self.prometheus is not None:
            raise ValueError(f"Prometheus is already monitoring the nodes: {self.prometheus}")
        self.prometheus = self._monitoring.enter_context(monitoring(self, speedup))
        return self.prometheus

    def _maintain(self, proxies: ToxiproxyServer) -> Iterator[str]:
        """Note exits, adjust links and clocks to running nodes, and yield Toxiproxy failures."""
        for node in self.processes.values():
            node.watch()
            node.disk.synced.catch_up()
        self.network.sync_with_nodes()
        yield from self._exited_helpers()
        if proxies.is_suspended():
            yield "links forwarded nothing: a signal suspended Toxiproxy; run this again"
        if proxies.ran_out_of_files():
            yield "Toxiproxy ran out of file descriptors, and links are dead; raise the limit with ulimit -n"

    def _scan_log(self, record: logging.LogRecord) -> bool:
        """Record errors in the nodes' log lines. As a logging filter, this lets every line pass."""
        node, line = getattr(record, "node", ""), getattr(record, "printed", record.getMessage())
        if node in self.nodes:
            self._errors.scan(node, line)
            self._triggers.on_event(node, line)
        return True

    def _on_toxiproxy_restart(self, why: str) -> None:
        self._on_failure(f"Toxiproxy was restarted ({why}): every connection broke, so the leader may have changed")

    def _on_failure(self, failure: str) -> None:
        self.record(BenchFailed(self.now_s, failure))
        self.warn(failure)

    def warn(self, warning: str) -> None:
        log_warning(self.log, warning)
        self.warnings.append(warning)  # Last, because other threads wait for it and then read the log.

    # Clients

    def call(self, client: int, node: str, request: Request) -> Operation:
        self._connections.check_open()
        node = self.resolve(node)
        number = self.history.invoked(client, node, request, self.now_s)
        response = self.membership.call(request, lambda step: self._connections.call(client, node, step))
        return self.history.completed(number, response, self.now_s)

    def _create_workers(self, clients: Sequence[tuple[int, OpGenerator]], nodes: Sequence[str], rate: Rate) -> Workers:
        rng = random.Random(f"{self.plan.seed}/workers/{len(self.all_workers)}")
        return LiveWorkers(clients, nodes, self.call, rate=rate, rng=rng)

    def _connect(self, node: str) -> Connection:
        return self.system.connect(self.node_plan(node), self.node_plans, self.plan.settings.client_timeout_s)

    # Time

    def deadline_s(self, timeout_s: float) -> float:
        return max(self.now_s, self._starting_until_s) + timeout_s

    def pass_time(self, until_s: float) -> None:
        time.sleep(max(0.0, until_s - self.now_s))
        self.reap()

    def wait_until(self, condition: Callable[[], T | None], what: str, timeout_s: float = 20.0) -> T:
        def describe_nodes() -> str:
            nodes = self.processes.items()
            return "".join(f"\n  {name}: {self.status(name) or node.describe_unresponsive()}" for name, node in nodes)

        timeout_s = timeout_s * self.plan.settings.patience + round(self.deadline_s(0) - self.now_s)
        return wait_until(lambda: self.exits.poll(condition, what), what, timeout_s, seen=describe_nodes)

    # Starting and stopping

    def start(self, node: str) -> None:
        if self.membership.prepare_start(node):
            super().start(node)

    def _start(self, node: str, *, bootstrap: bool) -> None:
        self._connections.check_open()
        self.processes[node].start(bootstrap=bootstrap and node not in self.membership.added)
        self._starting_until_s = self.now_s + self._restart_s

    def await_started(self) -> float:
        began_s = self.now_s
        self._form_cluster()
        await_healthy_nodes(self)
        self._on_ready()
        return self.now_s - began_s

    def start_all(self) -> None:
        super().start_all()
        self._on_ready()

    def _on_ready(self) -> None:
        """Protect the files of the first start, which many systems never sync: the kernel would long have done so."""
        if self.has_been_ready:
            return
        for node in self.processes.values():
            node.disk.synced.assume_synced()
            if incarnation := node.incarnation:
                incarnation.printed()  # Reads the lines of the start, which a fault could otherwise overtake.
        began_s = next((start.at_s for start in select(self.timeline, Started)), self.now_s)
        self.record(ready := Ready(self.now_s, self.now_s - began_s))
        self.has_been_ready, self._restart_s = True, ready.restart_s

    def _form_cluster(self) -> None:
        if not self._is_formed:
            form_cluster(self)
            self._is_formed = True

    def stop_gracefully(self, node: str) -> None:
        with self.node_faults.lock:
            self.processes[node].stop_gracefully()

    def is_removed(self, node: str) -> bool:
        return self.membership.is_outside(node)

    def may_be_down(self, node: str) -> bool:
        process = self.processes[node]
        return process.phase in ("removed", "port taken") or process.disk.incomplete or super().may_be_down(node)

    def reap(self) -> list[str]:
        self.exits.reap(self.exits.pending())
        return [name for name, node in self.processes.items() if node.incarnation is None]

    def supervised(self) -> contextlib.AbstractContextManager[None]:
        return self.exits.supervised()

    def _kill_all(self) -> None:
        with self.node_faults.lock:
            try:
                for node in self.processes.values():
                    node.kill_or_reap()
            finally:
                # An adapter that raises or hangs must not leave the other nodes running.
                for incarnation in filter(None, [node.incarnation for node in self.processes.values()]):
                    incarnation.process.kill()
        for node in self.processes.values():
            node.disk.synced.close()
            sparse_files.punch_holes(node.plan.data)

    # The mechanisms of faults

    def _enforce(self, node: str, previous: NodeState, state: NodeState) -> None:
        self.processes[node].enforce(previous, state)

    def traffic(self, links: Collection[Link]) -> Mapping[Link, int]:
        if any(link.source == CLIENT for link in links):  # A fault counts its traffic when it begins and ends.
            self._scan_client_links()
        dropped, returned = self.dropped_bytes(links), self.network.returned_bytes(links)
        return {link: sent + dropped[link] + returned[link] for link, sent in self.message_counts.totals(links).items()}

    def dropped_bytes(self, links: Collection[Link]) -> Mapping[Link, int]:
        return {link: self.datagrams.dropped_bytes[link] for link in links}

    @contextlib.contextmanager
    def killed_during_fsync(self, node: str) -> Iterator[Callable[[], bool]]:
        def kill(name: str) -> None:
            killed.set()
            down.enter_context(self.node_faults.applied([name], DOWN))

        trigger, killed = Trigger("sync"), threading.Event()
        watch = Watch(trigger, lambda name, event: name == node and trigger.matches(event), kill)
        with contextlib.ExitStack() as down, self.watching(watch, ()):
            yield killed.is_set

    def watching(self, watch: Watch, needs: Collection[str]) -> contextlib.AbstractContextManager[None]:
        return self._triggers.armed(watch, needs)

    def halt(self, nodes: Collection[str], *, spare_helpers: bool = False) -> None:
        for node in nodes:
            self.message_counts.read(node)
        programs = [incarnation.process for node in nodes if (incarnation := self.processes[node].incarnation)]
        (pause_all_but_helpers if spare_helpers else pause_all)(programs)

    def prepare_full_disk(self, node: str) -> None:
        if self.processes[node].make_disk_fillable():
            self.warn(warning := f"{node} was restarted to intercept its writes; to avoid that, {DECLARE_FULL_DISK}")
            self.record(Remark(self.now_s, warning))
            with self.node_faults.applied([node], DOWN):
                pass
            with contextlib.suppress(WaitTimeoutError):  # Some systems respond only while they have a majority.
                self.wait_until(lambda: self.responds(node) or not self.is_running(node), f"{node} responds")

    def disk_hits(self, node: str) -> Mapping[str, int]:
        return self.processes[node].disk.hits.copy()

    def data_state(self, node: str) -> object:
        return self.processes[node].disk.state()

    def why_clock_is_true(self, node: str) -> str:
        return self.processes[node].why_clock_is_true()

    def cut_power(self, nodes: Collection[str]) -> None:
        for node in filter(self.is_running, nodes):
            self.processes[node].disk.synced.expect_power_loss()
        self.halt(nodes)

    def discard_unsynced(self, node: str) -> Hits:
        synced, number = self.processes[node].disk.synced, len(list(select(self.timeline, UnsyncedDataLost)))
        loss = synced.lose_power(random.Random(f"{self.plan.seed}/power loss/{number}"))
        self.record(UnsyncedDataLost(self.now_s, node, synced.model, loss))
        has_writes = any(op.ok and op.request.access is Access.WRITE for op in self.history)
        is_unused = has_writes and not any(other.disk.synced.was_written() for other in self.processes.values())
        return power_loss_hits(node, loss, is_unused=is_unused)

    def set_version(self, node: str, system: str | None = None) -> None:
        if system is None:
            self.require("upgrades")
        version = fetch_version(self.plan.system, system)
        self.processes[node].plan = replace(self.node_plan(node), version=version)
        self.record(VersionSet(self.now_s, node, version.name))

    def damage_file(self, node: str, damage: Damage, pattern: str) -> int:
        rng = random.Random(f"{self.plan.seed}/damage/{len(list(select(self.timeline, FileDamaged)))}")
        pattern = self.system.checksummed_files if pattern == "*" else pattern
        if (damaged := self.processes[node].disk.damage(damage, pattern, rng)) is None:
            return 0
        self.damaged |= {node}
        self.record(FileDamaged(self.now_s, node, *damaged))
        return damaged.length

    def prepare_disk_loss(self, node: str, *, older: bool, without: str) -> Callable[[], None]:
        if not without:
            return super().prepare_disk_loss(node, older=older, without=without)
        if without not in (kinds := self.system.data_files(self.node_plan(node))):
            raise ValueError(f"{node} has no files called {without}; there are {', '.join(kinds)}")
        return lambda: self.processes[node].disk.delete_files(self.system.data_files(self.node_plan(node))[without])

    def _wipe(self, node: str) -> None:
        self.processes[node].disk.wipe()
        self.membership.on_wipe(node)

    def _copy_disk(self, node: str) -> None:
        self.processes[node].disk.back_up()

    def _restore_disk(self, node: str) -> None:
        self.processes[node].disk.restore()


class LiveCluster(Cluster):
    """A `Cluster` on a `LiveBackend`, whose arguments it takes."""

    backend: LiveBackend

    def __init__(self, plan: Plan, recording: RunFiles, *, system: System, server: Path) -> None:
        super().__init__(LiveBackend(plan, recording, system=system, server=server))
