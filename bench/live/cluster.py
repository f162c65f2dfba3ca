"""A cluster of real processes: its nodes, links and Toxiproxy, from startup to cleanup."""

from __future__ import annotations

import contextlib
import itertools
import logging
import os
import random
import signal
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from typing import Any, Self, TypeVar

import psutil

from bench.core.case import Plan
from bench.core.cluster import (
    UP_DEADLINE_S,
    Cluster,
    DidNotStartError,
    NodeStatus,
    ViolationError,
    WaitTimeoutError,
    members_of,
)
from bench.core.evidence import FAILURE, NEEDS_OPERATOR, PORT_TAKEN, STARVED, STATE_DIGEST, Evidence
from bench.core.operations import Join, Operation, Request, removed_nodes
from bench.core.timeline import changes
from bench.core.workload import FULL_SPEED, OpGenerator, Rate
from bench.live import rlimits
from bench.live.bypasses import Bypasses
from bench.live.capabilities import why_unsupported_here
from bench.live.connections import Connections
from bench.live.disks import Disk, apply_fsync_faults
from bench.live.files import RunFiles
from bench.live.log import ErrorScanner, last_lines, log_warning, merged_log_handler
from bench.live.message_counts import MessageCounts
from bench.live.ports import Ports, listening_program
from bench.live.starvation import StarvationMeter
from bench.live.state_digests import StateDigests
from bench.live.waiting import wait_until
from bench.live.watchdog import Watchdog
from bench.live.workers import LiveWorkers
from bench.monitoring.prometheus import Prometheus, find_prometheus
from bench.systems import BUILT_IN, find_system, is_same_system, versions_of
from bench.systems.protocol import Connection, NodePlan, RunningNode, System
from faults import sparse_files, wall_clock
from faults.errors import UserError
from faults.links import BYPASS, CLIENT, KEPT, RESTARTED, Address, Link, Route, peer_links
from faults.network import FaultEvent, ToxiproxyNetwork
from faults.nodes import HEALTHY, NodeKind, NodeState
from faults.power_loss import DataLoss
from faults.processes import STOP_DEADLINE_S, ManagedProcess, allow_open_files, pause_all, pause_all_but_helpers
from faults.toxiproxy import ToxiproxyServer
from faults.unpatched import direct_loopback, time

T = TypeVar("T")

CLIENT_BASE, RAFT_BASE, HTTP_BASE, LINK_BASE, API_BASE = 8500, 7001, 18500, 17000, 28474
PROMETHEUS_BASE = 9090
MESSAGE_COUNT_ATTEMPTS = 5
MAX_OPEN_FILES = 1 << 16
"""High because each client has a connection to each node."""
DAEMON_HINT = ": it exited with status 0, as a daemon does; run it in the foreground"
CRASH_STATUSES = (-signal.SIGSEGV, -signal.SIGABRT, -signal.SIGBUS)
CLIENT_SHUTDOWN_S = 5.0
"""Time to wait at shutdown for clients that a scenario left running."""


class LiveCluster(Cluster):
    """A `Cluster` of real processes of `system`. Files go to `recording`; `server` is the Toxiproxy binary."""

    network: ToxiproxyNetwork

    def __init__(self, plan: Plan, recording: RunFiles, *, system: System, server: Path) -> None:
        super().__init__(plan, recording)
        self.recording = recording
        self.system = system
        self._is_formed = system.why_unsupported("bootstrap_faults") is None
        """Whether faults may begin. A system that supports faults during its bootstrap needs no forming."""
        self._has_been_ready = False
        self._errors = ErrorScanner(
            system.log_patterns, self.note, self._has_had_fault, suggests=plan.system != BUILT_IN
        )
        self._need_operator: set[str] = set()
        self._toxiproxy_binary = server
        self._processes: dict[str, RunningNode] = {}
        self._connections = Connections(self._connect)
        self._last_scan: Future[frozenset[Link]] | None = None
        self.warnings: list[str] = []
        """Problems of the bench itself to show to the user, such as a Toxiproxy restart."""
        self._may_still_exit: dict[str, RunningNode] = {}
        """Nodes whose disk or memory fault has healed but may still make them exit."""
        self._exited_s: dict[ManagedProcess, float] = {}
        """When the watchdog first saw that a process had exited."""
        self._started_s: dict[str, float] = {}
        self._killed_during_fsync: set[str] = set()
        """Nodes that stay down until their kill-during-fsync fault heals."""
        self._digests = StateDigests(lambda node, index: self.system.digest(self._plans[node], index))
        self._starvation = StarvationMeter(self._pids)
        self.prometheus: Prometheus | None = None

    @contextlib.contextmanager
    def opened(self) -> Iterator[Self]:
        self.system.prepare()
        allow_open_files(MAX_OPEN_FILES)
        with contextlib.ExitStack() as exits:
            exits.enter_context(direct_loopback())
            self._stream = exits.enter_context(
                contextlib.closing(merged_log_handler(self.recording.log, self.recording.zero_s))
            )
            self._stream.addFilter(self._scan_log)
            self._scanner = exits.enter_context(ThreadPoolExecutor(1, "bypasses"))
            exits.callback(self._wait_for_scan)
            ports = exits.enter_context(contextlib.closing(Ports()))
            routes = self._lay_out(ports)
            self._traffic = MessageCounts(self._messages_sent, routes)
            self._bypasses = Bypasses(routes)
            proxies = ToxiproxyServer(
                self._toxiproxy_binary, ports.first_free(API_BASE), routes, self.recording.toxiproxy_log
            )
            self.network = ToxiproxyNetwork(
                proxies,
                routes,
                self._note_fault,
                self._traffic.totals,
                self.keep_on_failure,
                self._down,
                both_ways=self.system.both_ways,
            )
            exits.callback(self._stop_clients)
            exits.callback(self._kill_all)
            exits.callback(proxies.stop)
            exits.callback(self._connections.close)
            proxies.start()
            self.network.sync_with_nodes()
            exits.enter_context(
                contextlib.closing(Watchdog(lambda: self._maintain(proxies), self._note_failure, self.recording.folder))
            )
            self._monitoring = exits.enter_context(contextlib.ExitStack())
            yield self

    def _lay_out(self, ports: Ports) -> list[Route]:
        """Assign ports and folders to the nodes, and return the routes of all links."""
        nodes, client_port, peer_ports = self.nodes, self.system.client_port, self.system.peer_ports
        bases = dict.fromkeys(peer_ports, RAFT_BASE) | {client_port: HTTP_BASE}
        own = {node: {name: ports.first_free(base) for name, base in bases.items()} for node in nodes}
        public = {node: ports.first_free(CLIENT_BASE) for node in nodes}
        routes = [Route(Link(CLIENT, node), public[node], own[node][client_port]) for node in nodes]
        dial: dict[str, dict[Address, Address]] = {node: {} for node in nodes}
        for link, name in itertools.product(peer_links(nodes), peer_ports):
            listen, upstream = ports.first_free(LINK_BASE), own[link.target][name]
            routes.append(Route(link, listen, upstream, name if peer_ports[1:] else ""))
            dial[link.source][upstream] = listen
            if name == client_port:  # A follower may forward requests to the address that its leader advertises.
                dial[link.source][public[link.target]] = listen
        self._plans = {
            node: NodePlan(
                node,
                http=own[node][client_port],
                client=public[node],
                raft=own[node][peer_ports[0]],
                folder=self.recording.node_folder(node),
                trace=self.recording.trace_file(node),
                zero_s=self.recording.zero_s,
                dial=dial[node],
                ports=own[node],
            )
            for node in nodes
        }
        if len(versions := versions_of(self.plan.system)) > 1:
            for node, version in zip(
                nodes, versions if len(versions) == len(nodes) else versions[:1] * len(nodes), strict=True
            ):
                self.set_version(node, version)
        self._disks = {node: Disk(plan.data, self.recording.folder) for node, plan in self._plans.items()}
        return routes

    # Observation

    @property
    def now_s(self) -> float:
        return time.monotonic() - self.recording.zero_s

    def why_unsupported(self, need: str) -> str | None:
        reason = why_unsupported_here(need, self.plan.system)
        return reason or self.system.why_unsupported(need)

    def node_plan(self, node: str) -> NodePlan:
        return self._plans[node]

    def client_address(self, node: str) -> Address:
        return self._plans[self.resolve(node)].client

    def compacts_after(self) -> int | None:
        return self.system.compacts_after(self.plan)

    def data_bytes(self, node: str) -> int:
        total = 0
        for folder, _, names in os.walk(self._plans[node].data):
            for name in names:
                with contextlib.suppress(FileNotFoundError):
                    total += Path(folder, name).stat().st_size
        return total

    def pid(self, node: str) -> int | None:
        incarnation = self._processes.get(node)
        return incarnation.process.pid if incarnation is not None and incarnation.process.alive else None

    def _pids(self) -> dict[str, list[int]]:
        return {node: incarnation.process.pids() for node, incarnation in list(self._processes.items())}

    def state(self, node: str) -> str:
        incarnation = self._processes.get(node)
        if incarnation is None or not incarnation.process.alive:
            return "down"
        return "paused" if incarnation.process.paused else "running"

    def is_running(self, node: str) -> bool:
        return self.state(node) == "running"

    def status(self, node: str) -> NodeStatus | None:
        status = self.system.status(self._plans[node]) if self.is_running(node) else None
        if status is not None:
            self._open_links(node)
        return status

    def _open_links(self, node: str) -> None:
        """Open the links to a node that just responded, without waiting for the watchdog."""
        if self.network.is_closed(node):
            self.network.sync_with_nodes()

    def address(self, node: str) -> str:
        return str(self._plans[node].raft)

    def scan_bypasses(self) -> frozenset[Link]:
        """Scan all nodes, and return every link whose traffic has bypassed Toxiproxy so far."""
        for bypass in self._bypasses.scan(self._pids()):
            self.note(BYPASS, links=str(bypass.link), detail=str(bypass))
            log_warning(self._stream, f"{bypass.link} was bypassed: {bypass}")
        return self.known_bypassed

    @property
    def known_bypassed(self) -> frozenset[Link]:
        """The bypassed links as of the last scan. A scan runs whenever a link heals or a node stops."""
        return self._bypasses.links

    def snapshots(self, node: str) -> int:
        self._require("snapshot_files")
        return len(self.system.snapshot_files(self._plans[self.resolve(node)]))

    def monitor(self, speedup: int = 1) -> Prometheus:
        """Start a Prometheus that scrapes the nodes.

        Raises UnsupportedError if it is not installed, UserError if it fails to start, and ValueError on a second call.
        """
        self._require("prometheus")
        if self.prometheus is not None:
            raise ValueError(f"Prometheus is already monitoring the nodes: {self.prometheus}")
        ports = self._monitoring.enter_context(contextlib.closing(Ports()))
        prometheus = Prometheus(
            find_prometheus(),
            ports.first_free(PROMETHEUS_BASE),
            self.recording.prometheus_folder,
            self.recording.prometheus_log,
            get_targets=lambda: self.scrape_targets(self.statuses()),
            on_exit=self._on_prometheus_exit,
            speedup=speedup,
        )
        self._monitoring.callback(prometheus.stop)
        prometheus.start()
        self.prometheus = prometheus
        self.remark(f"{prometheus} monitors the nodes, with rule durations divided by {speedup}")
        return prometheus

    def scrape_targets(self, statuses: Mapping[str, NodeStatus | None]) -> dict[str, Address]:
        """Return the metrics address of each member, including members that are down.

        These are the nodes' real ports, so Prometheus sees both sides of a partition.
        """
        members = members_of(statuses.values()) or self.plan.members
        return {node: self._plans[node].http for node in self.nodes if node in members}

    def monitoring_status(self) -> dict[str, Any]:
        """Return the address of Prometheus and the firing alerts, for `status`."""
        prometheus = self.prometheus
        firing = prometheus.poll_alerts() if prometheus is not None else []
        return {
            "prometheus": None if prometheus is None else str(prometheus),
            "alerts": [
                {"alert": alert.name, "severity": alert.severity, "words": alert.description} for alert in firing
            ],
        }

    def _on_prometheus_exit(self, why: str) -> None:
        self._warn(f"monitoring stopped: {why}")

    def poll_statuses(self) -> None:
        """Record the nodes' statuses and, if the system reports them, their state digests."""
        super().poll_statuses()
        # A restarted node's first status is recorded even if it is unchanged: it starts the liveness deadline.
        self._last_reported = {node: status for node, status in self._last_reported.items() if self.is_running(node)}
        applied = {node: status.applied_index for node, status in self._last_reported.items()}
        for node, index, digest in self._digests.collect(applied):
            self.note(STATE_DIGEST, node=node, index=index, digest=digest)

    # Clients

    def call(self, client: int, node: str, request: Request) -> Operation:
        self.keep_on_failure.run_deferred()
        self._connections.check_open()
        node = self.resolve(node)
        number = self.history.invoked(client, node, request, self.now_s)
        response = self._connections.call(client, node, request)
        if isinstance(request, Join) and request.node in self._removed:
            self._errors.reset(request.node)
            if not self._has_process(request.node):
                self._may_be_down.add(request.node)
        return self.history.completed(number, response, self.now_s)

    @property
    def _removed(self) -> set[str]:
        return set() if self.plan.system == BUILT_IN else removed_nodes(self.history, self.now_s)

    def workers(self, generators: Sequence[OpGenerator], nodes: Sequence[str], rate: Rate = FULL_SPEED) -> LiveWorkers:
        clients = [(self.new_client(), generator) for generator in generators]
        rng = random.Random(f"{self.plan.seed}/workers/{len(self._all_workers)}")
        workers = LiveWorkers(clients, nodes, self.call, rate=rate, rng=rng)
        self._all_workers.append(workers)
        return workers

    def _connect(self, node: str) -> Connection:
        return self.system.connect(self._plans[node], self._plans, self.plan.settings.client_timeout_s)

    def _stop_clients(self) -> None:
        """Stop clients that a scenario left running. The nodes are down by now, so pending requests fail quickly."""
        for workers in self._all_workers:
            workers.stop()
        until_s = time.monotonic() + CLIENT_SHUTDOWN_S
        for workers in self._all_workers:
            assert isinstance(workers, LiveWorkers)
            workers.join(until_s - time.monotonic())

    # Time

    def pass_time(self, until_s: float) -> None:
        time.sleep(max(0.0, until_s - self.now_s))
        self._restart_late_exits()
        with self.node_faults.lock:
            for node, incarnation in list(self._processes.items()):
                may_exit = node in self._may_still_exit.keys() | self._need_operator
                if not (incarnation.process.alive or may_exit) and self.node_faults.state(node) == HEALTHY:
                    self._kill_or_reap(node, incarnation)

    def wait_until(self, condition: Callable[[], T | None], what: str, timeout_s: float = 20.0) -> T:
        def poll() -> T | None:
            self._restart_late_exits()
            return condition()

        self.keep_on_failure.run_deferred()
        return wait_until(poll, what, timeout_s * self.plan.settings.patience, seen=self._describe_nodes)

    def _describe_nodes(self) -> str:
        """Return one status line per node. Unresponsive nodes also dump their stacks into their folders."""
        for node, incarnation in list(self._processes.items()):
            if self.is_running(node) and self.status(node) is None:
                incarnation.dump_stacks()
        return "".join(f"\n  {node}: {self.status(node) or self._describe_unresponsive(node)}" for node in self.nodes)

    def _describe_unresponsive(self, node: str) -> str:
        incarnation, state = self._processes.get(node), self.state(node)
        if incarnation is None or state != "running":
            return f"{state}, no response"
        why, printed = self.system.why_not_ready(self._plans[node]), incarnation.printed()
        output = f"; last output: {last_lines(printed)}" if printed else ""
        return f"{state}, no response{why and f': {why}'}{output}"

    # Faults

    def set_version(self, node: str, system: str | None = None) -> None:
        if system is None:
            self._require("upgrades")
        node, version = self.resolve(node), find_system(system or versions_of(self.plan.system)[-1])
        if is_same_system(version.name, BUILT_IN) or not is_same_system(version.name, self.plan.system):
            raise UserError(f"cannot switch to {version.name}: it is not another version of {self.plan.system}")
        version.fetch(lambda _: None)
        self._plans[node] = replace(self._plans[node], version=version)
        self.note("version", node=node, system=version.name)

    def damage_snapshot(self, node: str) -> str:
        self._require("snapshot_files")
        node = self.resolve(node)
        files = self.system.snapshot_files(self._plans[node])
        if self._has_process(node) or not files:
            raise ValueError(f"cannot damage a snapshot of {node}: it is running or has none; kill it after a snapshot")
        content = files[-1].read_bytes()
        files[-1].write_bytes(content[:-1] + bytes([content[-1] ^ 1]))
        self.note("damage_snapshot", node=node)
        return node

    def _enforce(self, node: str, previous: NodeState, state: NodeState) -> None:
        incarnation = self._processes.get(node)
        if incarnation is not None:
            apply_fsync_faults(incarnation.process.interceptor, previous, state)
        if state.clock_offset_s != previous.clock_offset_s:
            self._set_clock(node)
            self.note("clock_offset", node=node, offset_s=state.clock_offset_s)
        fsync_kill_healed = node in self._killed_during_fsync and (state.down or not state.fsync_callbacks)
        if incarnation is not None and (state.down or fsync_kill_healed or not incarnation.process.alive):
            self._kill_or_reap(node, incarnation, may_stop=previous.may_stop_node)
        elif incarnation is not None:
            # If the node crashes right now, the crash is detected when the fault heals.
            rlimits.change(incarnation.process.pids(), previous, state)
            if previous.may_stop_node and not state.may_stop_node:
                self._may_still_exit[node] = incarnation
            self._apply_pause(node, incarnation, previous, state)
        if fsync_kill_healed:
            self._killed_during_fsync.discard(node)
        if state.may_start and (fsync_kill_healed or not previous.may_start):
            self.start(node)

    def _set_clock(self, node: str) -> None:
        with self.node_faults.lock:
            for pid in self._pids().get(node, ()):
                # The process may just have exited or called exec. `_keep_clock_offsets` tries again.
                with contextlib.suppress(OSError, psutil.Error):
                    wall_clock.set_offset(psutil.Process(pid), self.node_faults.state(node).clock_offset_s)

    def _keep_clock_offsets(self) -> None:
        """Move the clocks of processes that have started since their node's clock jumped."""
        for node in self.nodes:
            if self.node_faults.state(node).clock_offset_s:
                self._set_clock(node)

    def _restart_late_exits(self) -> None:
        """Restart nodes that exited because of a disk or memory fault that has since healed."""
        with self.node_faults.lock:
            for node, incarnation in list(self._may_still_exit.items()):
                if self._processes.get(node) is not incarnation:
                    del self._may_still_exit[node]
                elif not incarnation.process.alive:
                    self.start(node)

    def killed_during_fsync(self, node: str) -> contextlib.AbstractContextManager[None]:
        self._require("torn_writes")
        node = self.resolve(node)
        return self.node_faults.injected(node, NodeKind.FSYNC_KILL, self._fsync_kill_state(node))

    def kill_during_next_fsync(self, node: str) -> str:
        """Kill the node during its next fsync. It stays down until it is restarted."""
        self._require("torn_writes")
        node = self._resolve_alive(node)
        self.node_faults.command(node, NodeKind.FSYNC_KILL, self._fsync_kill_state(node))
        return node

    def _fsync_kill_state(self, node: str) -> NodeState:
        def kill() -> None:
            # Another fault may have just killed the node.
            if (incarnation := self._processes.get(node)) and incarnation.process.alive:
                self._killed_during_fsync.add(node)
                self.note("kill", node=node, torn=True)
                incarnation.process.kill_processes()

        return NodeState(fsync_callbacks=(kill,))

    def halt(self, nodes: Collection[str], *, spare_helpers: bool = False) -> None:
        for node in nodes:
            self._traffic.read(node)
        programs = [self._processes[node].process for node in nodes if node in self._processes]
        (pause_all_but_helpers if spare_helpers else pause_all)(programs)

    def power_off(self, nodes: Iterable[str]) -> None:
        self.cut_power(nodes)

    def cut_power(self, nodes: Iterable[str]) -> dict[str, DataLoss]:
        """Emulate a power loss (see `faults.power_loss`), and return the data that each node lost."""
        self._require("power_loss")
        names = dict.fromkeys(map(self._resolve_alive, nodes))
        self.halt(names)
        for node in names:
            self.kill(node)
        return {node: self.discard_unsynced(node) for node in names}

    def discard_unsynced(self, node: str) -> DataLoss:
        loss = self._disks[node].lose_power()
        self.note("power_off", node=node, lost_bytes=sum(loss.lost_bytes.values()))
        return loss

    def _on_exit(self, node: str, incarnation: RunningNode) -> None:
        incarnation.drain_log()
        self._disks[node].record_exit(incarnation.process.interceptor)

    def start(self, node: str) -> None:
        if node not in self._killed_during_fsync:
            super().start(node)

    def _apply_pause(self, node: str, incarnation: RunningNode, previous: NodeState, state: NodeState) -> None:
        if state.paused and not previous.paused:
            self._traffic.read(node)
            try:
                incarnation.process.pause()
            except ProcessLookupError:
                # If the node just died, for example during fsync, that is detected when the fault heals.
                if incarnation.process.alive:
                    raise
                return
            self.note("pause", node=node)
        elif previous.paused and not state.paused:
            self.note("resume", node=node)
            incarnation.process.resume()

    def _wipe(self, node: str) -> None:
        self._disks[node].wipe()

    def _copy_disk(self, node: str) -> None:
        self._disks[node].back_up()

    def _restore_disk(self, node: str) -> None:
        self._disks[node].restore()

    def _kinds_of_files(self, node: str) -> Collection[str]:
        return self.system.data_files(self._plans[node])

    def _lose_files(self, node: str, kind: str) -> None:
        self._disks[node].delete_files(self.system.data_files(self._plans[node])[kind])

    def _down(self) -> list[str]:
        return [node for node in self.nodes if not self._has_process(node)]

    def _stop_gracefully(self, node: str) -> None:
        with self.node_faults.lock:
            self._traffic.end_incarnation(node)
            self.scan_bypasses()
            # The node needs its links until it has transferred leadership.
            incarnation = self._processes[node]
            grace_s = STOP_DEADLINE_S * self.plan.settings.patience
            forced = incarnation.process.stop(grace_s, lambda: self.system.stop(self._plans[node]))
            code = incarnation.process.exit_code
            if code in CRASH_STATUSES:
                self._kill_or_reap(node, incarnation, may_stop=self.node_faults.state(node).may_stop_node)
                return
            self._on_exit(node, incarnation)
            self.network.sync_with_nodes()
            del self._processes[node]
            self.note("shut_down", node=node, forced=forced or code == -signal.SIGKILL)

    def _kill_or_reap(self, node: str, incarnation: RunningNode, *, may_stop: bool = False) -> None:
        """Kill the node, or record that it has already exited.

        An exit that no fault explains violates `no_node_crashes`. Scans for bypasses first, while connections are open.
        """
        may_stop = may_stop or self._may_still_exit.get(node) is incarnation
        self._traffic.end_incarnation(node)
        self.scan_bypasses()
        dead = not incarnation.process.alive
        incarnation.process.kill()
        self._on_exit(node, incarnation)
        self.network.sync_with_nodes()
        del self._processes[node]
        code = incarnation.process.exit_code
        if dead or code != -signal.SIGKILL:
            at_s, printed = self._exited_s.pop(incarnation.process, self.now_s), last_lines(incarnation.printed())
            self.note("died", at_s=at_s, node=node, exit_code=code, printed=printed, started_s=self._started_s[node])
            may_stop = may_stop or node in self._may_be_down | self._removed
            if not may_stop and not self._disks[node].incomplete and code != -signal.SIGKILL:
                message = f"{node} exited unexpectedly with status {code}"
                log_warning(self._stream, f"{message}; last output: {printed}")
                details = tuple(map(str.strip, f"last output: {printed}".splitlines()))
                self.violation = self.violation or ViolationError(
                    "no_node_crashes", message, at_s=at_s, nodes=(node,), details=details
                )
        else:
            self.note("kill", node=node)

    def check_all_running(self) -> None:
        """Reap crashed nodes first, so that the violation has their exit status and last output."""
        self._restart_late_exits()
        with self.node_faults.lock:
            for node, incarnation in list(self._processes.items()):
                if not incarnation.process.alive:
                    self._kill_or_reap(node, incarnation)
        super().check_all_running()

    def _kill_all(self) -> None:
        with self.node_faults.lock:
            try:
                for node, incarnation in list(self._processes.items()):
                    self._kill_or_reap(node, incarnation)
            finally:
                # An adapter that raises or hangs must not leave the other nodes running.
                for incarnation in self._processes.values():
                    incarnation.process.kill()
        for plan in self._plans.values():
            sparse_files.punch_holes(plan.data)

    def _maintain(self, proxies: ToxiproxyServer) -> Iterator[str]:
        """Note exits and starved nodes, adjust links and clocks to running nodes, and yield Toxiproxy failures."""
        for incarnation in list(self._processes.values()):
            if not incarnation.process.alive:
                self._exited_s.setdefault(incarnation.process, self.now_s)
        for node, since_s in self._starvation.poll(self.now_s):
            self.note(STARVED, node=node, since_s=since_s)
        self._keep_clock_offsets()
        self.network.sync_with_nodes()
        if proxies.is_suspended():
            yield "links forwarded nothing: a signal suspended Toxiproxy; run this again"
        if proxies.ran_out_of_files():
            yield "Toxiproxy ran out of file descriptors, and links are dead; raise the limit with ulimit -n"

    def _scan_log(self, record: logging.LogRecord) -> bool:
        """Record errors in the nodes' log lines. As a logging filter, this lets every line pass."""
        node, line = getattr(record, "node", ""), getattr(record, "printed", record.getMessage())
        if node in self.nodes:
            self._errors.scan(node, line)
        if self._is_formed and node not in self._need_operator and self.system.log_patterns.asks_for_operator(line):
            self._need_operator.add(node)
            self.note(NEEDS_OPERATOR, node=node, line=line[:300])
        return True

    def _has_had_fault(self) -> bool:
        return any(change.what for change in changes(Evidence((), {}, tuple(self.timeline))))

    def _note_failure(self, failure: str) -> None:
        self.note(FAILURE, detail=failure)
        self._warn(failure)

    def _warn(self, warning: str) -> None:
        log_warning(self._stream, warning)
        self.warnings.append(warning)  # Last, because other threads wait for it and then read the log.

    def _note_fault(self, fault: FaultEvent) -> None:
        attempted = (
            {} if fault.attempted is None else {"attempted": fault.attempted, "counted": self.system.traffic_unit}
        )
        links = ",".join(map(str, fault.links))
        self.note(fault.action, at_s=fault.at_s - self.recording.zero_s, links=links, detail=fault.detail, **attempted)
        if fault.action == RESTARTED:
            self._warn(f"Toxiproxy was restarted ({fault.detail}): every connection broke")
        if fault.action in ("heal", KEPT):
            # Scan in the background: the scenario may be measuring recovery time.
            self._wait_for_scan()
            self._last_scan = self._scanner.submit(self.scan_bypasses)

    def keep_faults(self) -> None:
        """Keep the cluster and its faults after the scenario ends, and stop recording."""
        self.keep_on_failure.keep_faults()
        self._wait_for_scan()
        self.recording.stop_recording()
        log_warning(self._stream, "the scenario has ended; its cluster keeps running")

    def _wait_for_scan(self) -> None:
        """Wait for the background bypass scan and re-raise its error, such as a full disk."""
        if self._last_scan is not None:
            self._last_scan.result()

    # Starting

    def await_started(self) -> float:
        """Wait until all fault-free nodes respond, and return the seconds waited.

        Some systems take half a minute to start. Without this wait, short faults would end during startup and clients
        would use only the fastest node. Does not wait if links are cut, because an isolated node may not respond.
        """
        began_s = self.now_s
        self._form_cluster()
        healthy = [node for node in self.nodes if self.node_faults.state(node) == HEALTHY]
        if not self.blockers().cut:
            self.wait_until(lambda: all(map(self._responds, healthy)), "every node responds", UP_DEADLINE_S)
            # An open port is not enough: a node that never reports a status has not started or has a faulty adapter.
            if len(healthy) == len(self.nodes):
                self.wait_until(lambda: all(self.statuses().values()), "every node reports its status", UP_DEADLINE_S)
        self._on_ready()
        return self.now_s - began_s

    def start_all(self) -> None:
        super().start_all()
        self._on_ready()

    def _on_ready(self) -> None:
        """Protect the files of the first start, which many systems never sync: the kernel would long have done so."""
        if not self._has_been_ready:
            self._has_been_ready = True
            for disk in self._disks.values():
                disk.assume_synced()
            for incarnation in list(self._processes.values()):
                incarnation.printed()  # Reads the lines of the start, which a fault could otherwise overtake.

    def _form_cluster(self) -> None:
        if self._is_formed:
            return
        why, reasons = "", self.system.form_cluster()

        def is_formed() -> bool:
            nonlocal why
            responding = [self._responds(node) for node in self.nodes]
            return all(responding) and not (why := next(reasons, ""))

        try:
            self._is_formed = self.wait_until(is_formed, "the cluster is ready", UP_DEADLINE_S)
        except DidNotStartError:
            raise
        except WaitTimeoutError:
            if silent := next((node for node in self.nodes if not self._responds(node)), None):
                why = f"{silent} has not started: {self.system.why_not_ready(self._plans[silent])}"
            problem = f"the cluster was not ready after {UP_DEADLINE_S * self.plan.settings.patience:g} s: {why}"
            raise WaitTimeoutError(f"{problem}; see {self.recording.log}, or raise --patience") from None

    def _has_process(self, node: str) -> bool:
        return self.pid(node) is not None

    def _start(self, node: str, *, bootstrap: bool) -> None:
        self._connections.check_open()
        previous = self._processes.get(node)
        if previous is not None:
            self._kill_or_reap(node, previous)
        self._may_be_down.discard(node)
        self._errors.reset(node)
        self._check_ports(node)
        self._started_s[node] = self.now_s
        self._processes[node] = self.system.start(
            self._plans[node], self.plan, peers=self._plans, bootstrap=bootstrap, stream=self._stream
        )
        if interceptor := self._processes[node].process.interceptor:
            interceptor.before_connect = self.network.open_if_listening
            apply_fsync_faults(interceptor, HEALTHY, self.node_faults.state(node))

    def _check_ports(self, node: str) -> None:
        """Record any program that took one of the node's ports while the node was down."""
        for address in self._plans[node].ports.values():
            program = listening_program(address)
            if program is not None:
                self.note(PORT_TAKEN, node=node, address=str(address), detail=program)
                self._may_be_down.add(node)

    def _responds(self, node: str) -> bool:
        incarnation = self._processes.get(node)
        if incarnation is not None and not incarnation.process.alive:
            if incarnation.process.exit_code != 0 and node not in self._may_be_down:
                # A node can take seconds to listen, so another program may have taken its port meanwhile.
                self._check_ports(node)
            why = DAEMON_HINT if incarnation.process.exit_code == 0 else ""
            raise DidNotStartError(f"{node} did not start{why}; last output: {last_lines(incarnation.printed())}")
        if not self.is_running(node) or not self.system.is_ready(self._plans[node]):
            return False
        self._open_links(node)
        self._keep_clock_offsets()
        return True

    def _messages_sent(self, node: str) -> Mapping[Address, int] | None:
        """Return the node's message counts, or None if it is unresponsive. Retries in case the machine is busy."""
        for _ in range(MESSAGE_COUNT_ATTEMPTS):
            if not self.is_running(node):
                return None
            counts = self.system.messages_sent(self._plans[node])
            if counts is not None:
                return counts
        return None
