"""`LiveCluster`: nodes, links and Toxiproxy of one cluster, from start to a stop that leaves nothing behind."""

from __future__ import annotations

import contextlib
import random
import signal
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any, Self, TypeVar

from bench.core.case import Plan
from bench.core.cluster import UP_DEADLINE_S, Cluster, DidNotStartError, NodeStatus, ViolationError, members_of
from bench.core.evidence import FAILURE, PORT_TAKEN, STATE_DIGEST
from bench.core.operations import Operation, Request
from bench.core.workload import FULL_SPEED, OpGenerator, Rate
from bench.live import rlimits
from bench.live.bypasses import Bypasses
from bench.live.capabilities import cannot
from bench.live.connections import Connections
from bench.live.disks import Disk, spoil
from bench.live.log import end_of, new_stream, say
from bench.live.message_counts import Traffic
from bench.live.ports import Ports, listener
from bench.live.state_digests import StateDigests
from bench.live.waiting import wait_until
from bench.live.watchdog import Watchdog
from bench.live.workers import LiveWorkers
from bench.monitoring.prometheus import Prometheus, find_prometheus
from bench.runs.store import Recording
from bench.systems.protocol import Connection, NodePlan, RunningNode, System
from faults import lifeline, sparse_files
from faults.links import BYPASS, CLIENT, KEPT, RESTARTED, Address, Link, Route, peer_links
from faults.network import FaultEvent, ToxiproxyNetwork
from faults.nodes import HEALTHY, NodeKind, NodeState
from faults.power_loss import Lost
from faults.processes import allow_open_files
from faults.toxiproxy import ToxiproxyServer

T = TypeVar("T")

CLIENT_BASE, RAFT_BASE, HTTP_BASE, LINK_BASE, API_BASE = 8500, 7001, 18500, 17000, 28474
PROMETHEUS_BASE = 9090
COUNT_TRIES = 5
MOST_FILES = 1 << 16
"""The bench opens no more. It needs many: each client has a connection to each node."""
BACKGROUND = ", and ended without an error, as what goes on in the background does; have it stay in the foreground"
LAST_ANSWERS_S = 5.0
"""How long to wait, once nothing answers any more, for clients that a scenario left at work."""


class LiveCluster(Cluster):
    """A `Cluster` of real processes of `system`, with all its files where `recording` says. `server` is the Toxiproxy
    server."""

    network: ToxiproxyNetwork

    def __init__(self, plan: Plan, recording: Recording, *, system: System, server: Path) -> None:
        super().__init__(plan, recording)
        self.recording = recording
        self.system = system
        self._binary = server
        self._processes: dict[str, RunningNode] = {}
        self._connections = Connections(self._connect)
        self._workers: list[LiveWorkers] = []
        self._last_look: Future[frozenset[Link]] | None = None
        self.warnings: list[str] = []
        """What the bench has done to the cluster without being asked, in words."""
        self._damaged: dict[str, RunningNode] = {}
        """Nodes whose disk and memory are well again, but that may yet end because of what went wrong before."""
        self._struck: set[str] = set()
        """Nodes that were killed in a save, and stay down until that fault is over."""
        self._holdings = StateDigests(lambda node, index: self.system.digest(self._plans[node], index))
        self.prometheus: Prometheus | None = None
        """What watches the nodes, if anything does."""

    @contextlib.contextmanager
    def opened(self) -> Iterator[Self]:
        self.system.prepare()
        allow_open_files(MOST_FILES)
        with contextlib.ExitStack() as exits:
            self._stream = exits.enter_context(
                contextlib.closing(new_stream(self.recording.log, self.recording.zero_s))
            )
            self._looks = exits.enter_context(ThreadPoolExecutor(1, "bypasses"))
            exits.callback(self._have_looked)
            ports = exits.enter_context(contextlib.closing(Ports()))
            routes = self._lay_out(ports)
            self._traffic = Traffic(self._messages_sent, {route.link: route.listen for route in routes})
            self._bypasses = Bypasses(routes)
            proxies = ToxiproxyServer(self._binary, ports.first_free(API_BASE), routes, self.recording.toxiproxy_log)
            self.network = ToxiproxyNetwork(
                proxies,
                routes,
                self._note_fault,
                self._traffic.on,
                self.keep_on_failure,
                self._down,
                both_ways=self.system.both_ways,
            )
            exits.callback(self._dismiss_clients)
            exits.callback(self._end_nodes)
            exits.callback(proxies.stop)
            exits.callback(self._connections.close)
            proxies.start()
            self.network.follow_nodes()
            exits.enter_context(
                contextlib.closing(
                    Watchdog(lambda: self._look_after(proxies), self._note_failure, self.recording.folder)
                )
            )
            self._monitoring = exits.enter_context(contextlib.ExitStack())
            yield self

    def _lay_out(self, ports: Ports) -> tuple[Route, ...]:
        """Decide where each node lives, and return the route of every link."""
        nodes = self.nodes
        http = {node: ports.first_free(HTTP_BASE) for node in nodes}
        client = {node: ports.first_free(CLIENT_BASE) for node in nodes}
        raft = {node: ports.first_free(RAFT_BASE) for node in nodes}
        links = {link: ports.first_free(LINK_BASE) for link in peer_links(nodes)}
        self._plans = {
            node: NodePlan(
                node,
                http=http[node],
                client=client[node],
                raft=raft[node],
                folder=self.recording.node_folder(node),
                trace=self.recording.trace_file(node),
                zero_s=self.recording.zero_s,
                dial={raft[peer]: links[Link(node, peer)] for peer in nodes if peer != node},
            )
            for node in nodes
        }
        self._disks = {node: Disk(plan.data, self.recording.folder) for node, plan in self._plans.items()}
        clients = [Route(Link(CLIENT, node), client[node], http[node]) for node in nodes]
        return (*clients, *(Route(link, listen, raft[link.target]) for link, listen in links.items()))

    # What can be seen

    @property
    def now_s(self) -> float:
        return time.monotonic() - self.recording.zero_s

    def why_unsupported(self, need: str) -> str | None:
        here = cannot(need)
        return here or self.system.why_unsupported(need)

    def node_plan(self, node: str) -> NodePlan:
        """Where the node lives."""
        return self._plans[node]

    def pid(self, node: str) -> int | None:
        found = self._processes.get(node)
        return found.process.pid if found is not None and found.process.alive else None

    def state(self, node: str) -> str:
        """``running``, ``paused`` or ``down``."""
        found = self._processes.get(node)
        if found is None or not found.process.alive:
            return "down"
        return "paused" if found.process.paused else "running"

    def is_running(self, node: str) -> bool:
        return self.state(node) == "running"

    def status(self, node: str) -> NodeStatus | None:
        found = self.system.status(self._plans[node]) if self.is_running(node) else None
        if found is not None:
            self._open_links(node)
        return found

    def _open_links(self, node: str) -> None:
        """The node answers: whoever waited for that can reach it by its links, too."""
        if self.network.is_closed(node):
            self.network.follow_nodes()

    def address(self, node: str) -> str:
        return str(self._plans[node].raft)

    def bypassed(self) -> frozenset[Link]:
        """The links that were ever seen to be gone past, up to now."""
        for node in self.nodes:
            self._look_past_links(node)
        return self.known_bypassed

    @property
    def known_bypassed(self) -> frozenset[Link]:
        """The same, up to when somebody looked last, which is whenever a link heals or a node ends."""
        return self._bypasses.links

    def _look_past_links(self, node: str) -> None:
        """Note what was not noted before. It takes some milliseconds."""
        pid = self.pid(node)
        for bypass in self._bypasses.look(node, pid) if pid is not None else ():
            self.note(BYPASS, links=str(bypass.link), detail=str(bypass))
            say(self._stream, f"{bypass.link} was gone past: {bypass}")

    def snapshots(self, node: str) -> int:
        self._must_can("snapshot_files")
        return len(self.system.snapshot_files(self._plans[self.resolve(node)]))

    def monitor(self, times_faster: int = 1) -> Prometheus:
        """Raises UserError, UnsupportedError where there is none, and ValueError for a second one."""
        self._must_can("prometheus")
        if self.prometheus is not None:
            raise ValueError(f"the nodes are watched already, by {self.prometheus}")
        ports = self._monitoring.enter_context(contextlib.closing(Ports()))
        prometheus = Prometheus(
            find_prometheus(),
            ports.first_free(PROMETHEUS_BASE),
            self.recording.prometheus_folder,
            self.recording.prometheus_log,
            watched=lambda: self.scraped(self.statuses()),
            lost=self._lost_prometheus,
            times_faster=times_faster,
        )
        self._monitoring.callback(prometheus.stop)
        prometheus.start()
        self.prometheus = prometheus
        self.remark(f"{prometheus} watches the nodes, each time of its rules divided by {times_faster}")
        return prometheus

    def scraped(self, statuses: Mapping[str, NodeStatus | None]) -> dict[str, Address]:
        """Where a Prometheus is to ask each member for its metrics: at the node's own port, past the links and their
        faults, so that it sees both sides of a split. Who is down remains a member, and is seen to be down."""
        members = members_of(statuses.values()) or self.plan.members
        return {node: self._plans[node].http for node in self.nodes if node in members}

    def watched(self) -> dict[str, Any]:
        """Return the address of Prometheus and the firing alerts, for `status`."""
        found = self.prometheus
        firing = found.glance() if found is not None else []
        return {
            "prometheus": None if found is None else str(found),
            "alerts": [{"alert": one.name, "severity": one.severity, "words": one.words} for one in firing],
        }

    def _lost_prometheus(self, why: str) -> None:
        self.warnings.append(f"nothing watches the nodes any more: {why}")
        say(self._stream, self.warnings[-1])

    def look(self) -> None:
        """Besides, note what nodes held at one index, if they tell that."""
        super().look()
        reached = {node: said.applied_index for node, said in self._said.items() if self.is_running(node)}
        for node, index, digest in self._holdings.response(reached):
            self.note(STATE_DIGEST, node=node, index=index, digest=digest)

    # Clients

    def call(self, client: int, node: str, asked: Request) -> Operation:
        self.keep_on_failure.goes_on()
        self._connections.check_open()
        node = self.resolve(node)
        number = self.history.invoked(client, node, asked, self.now_s)
        told = self._connections.call(client, node, asked)
        return self.history.completed(number, told, self.now_s)

    def workers(self, scripts: Sequence[OpGenerator], nodes: Sequence[str], pace: Rate = FULL_SPEED) -> LiveWorkers:
        clients = [(self.new_client(), script) for script in scripts]
        rng = random.Random(f"{self.plan.seed}/workers/{len(self._workers)}")
        workers = LiveWorkers(clients, nodes, self.call, pace=pace, rng=rng)
        self._workers.append(workers)
        return workers

    def _connect(self, node: str) -> Connection:
        return self.system.connect(self._plans[node], self._plans, self.plan.settings.client_timeout_s)

    def _dismiss_clients(self) -> None:
        """Stop the clients that a scenario has left at work. Nothing answers them any more, so they soon notice."""
        for workers in self._workers:
            workers.stop()
        until_s = time.monotonic() + LAST_ANSWERS_S
        for workers in self._workers:
            workers.join(until_s - time.monotonic())

    # Time

    def pass_time(self, until_s: float) -> None:
        time.sleep(max(0.0, until_s - self.now_s))
        self._start_anew()

    def wait_until(self, condition: Callable[[], T | None], what: str, timeout_s: float = 20.0) -> T:
        def found() -> T | None:
            self._start_anew()
            return condition()

        self.keep_on_failure.goes_on()
        return wait_until(found, what, timeout_s, seen=self._seen)

    def _seen(self) -> str:
        """What every node says of itself, a line each. A running node that says nothing writes its stacks into its own
        folder."""
        for node, found in list(self._processes.items()):
            if self.is_running(node) and self.status(node) is None:
                found.dump_stacks()
        return "".join(f"\n  {node}: {self.status(node) or self._silence(node)}" for node in self.nodes)

    def _silence(self, node: str) -> str:
        """Why it says nothing, as far as anybody knows, and the end of what it printed."""
        found, state = self._processes.get(node), self.state(node)
        if found is None or state != "running":
            return f"{state}, and silent"
        why, printed = self.system.silence(self._plans[node]), found.printed()
        said = f"; the end of what it said: {end_of(printed)}" if printed else ""
        return f"{state}, and silent{why and f': {why}'}{said}"

    # Faults

    def damage_snapshot(self, node: str) -> str:
        self._must_can("snapshot_files")
        node = self.resolve(node)
        files = self.system.snapshot_files(self._plans[node])
        if self._has_process(node) or not files:
            raise ValueError(f"{node} runs and has its snapshot in memory, or has none; kill it when it has")
        content = files[-1].read_bytes()
        files[-1].write_bytes(content[:-1] + bytes([content[-1] ^ 1]))
        self.note("damage_snapshot", node=node)
        return node

    def _enforce(self, node: str, former: NodeState, state: NodeState) -> None:
        found = self._processes.get(node)
        if found is not None:
            spoil(found.process.door, former, state)
        strike_is_over = node in self._struck and (state.down or not state.strikes)
        if found is not None and (state.down or strike_is_over or not found.process.alive):
            self._end(node, found, may_stop=former.may_stop_node)
        elif found is not None:
            # A node that dies by itself at this instant is found dead when the fault is over.
            rlimits.change(found.process.pid, former, state)
            if former.may_stop_node and not state.may_stop_node:
                self._damaged[node] = found
            self._hold(node, found, former, state)
        if strike_is_over:
            self._struck.discard(node)
        if state.may_start and (strike_is_over or not former.may_start):
            self.start(node)

    def _start_anew(self) -> None:
        """Start the nodes that ended because of a disk or a memory that was well again."""
        with self.node_faults.lock:
            for node, found in list(self._damaged.items()):
                if self._processes.get(node) is not found:
                    del self._damaged[node]
                elif not found.process.alive:
                    self.start(node)

    def torn(self, node: str) -> contextlib.AbstractContextManager[None]:
        self._must_can("torn_writes")
        node = self.resolve(node)
        return self.node_faults.lasting(node, NodeKind.STRIKE, self._dies_in_next_save(node))

    def kill_during_next_fsync(self, node: str) -> str:
        """Have it die in the middle of its next save, and stay down until it is restarted."""
        self._must_can("torn_writes")
        node = self._running(node)
        self.node_faults.command(node, NodeKind.STRIKE, self._dies_in_next_save(node))
        return node

    def _dies_in_next_save(self, node: str) -> NodeState:
        def strike() -> None:
            # It waits for its save, unless somebody has just killed it.
            with contextlib.suppress(ProcessLookupError):
                lifeline.end(self._processes[node].process.pid, signal.SIGKILL)
                self._struck.add(node)
                self.note("kill", node=node, torn=True)

        return NodeState(strikes=(strike,))

    def power_off(self, nodes: Iterable[str]) -> None:
        self.take_power(nodes)

    def take_power(self, nodes: Iterable[str]) -> dict[str, Lost]:
        """The same, as far as it can be had (`faults.power_loss`). Returns what each node has lost."""
        self._must_can("power_loss")
        names = dict.fromkeys(map(self._running, nodes))
        for node in names:
            # Who cannot be stopped has just died, or is about to.
            with contextlib.suppress(ProcessLookupError):
                self._processes[node].process.pause()
        for node in names:
            self.kill(node)
        lost = {node: self._disks[node].lose_power() for node in names}
        for node, found in lost.items():
            self.note("power_off", node=node, lost_bytes=sum(found.bytes_of.values()))
        return lost

    def _has_ended(self, node: str, found: RunningNode) -> None:
        found.ended()
        self._disks[node].outlives(found.process.door)

    def start(self, node: str) -> None:
        if node not in self._struck:
            super().start(node)

    def _hold(self, node: str, found: RunningNode, former: NodeState, state: NodeState) -> None:
        """Pause the node, or let it go on."""
        if state.paused and not former.paused:
            self._traffic.read(node)
            try:
                found.process.pause()
            except ProcessLookupError:
                # One that has just died by itself, as in a save, is found dead when the fault is over.
                if found.process.alive:
                    raise
                return
            self.note("pause", node=node)
        elif former.paused and not state.paused:
            self.note("resume", node=node)
            found.process.resume()

    def _wipe(self, node: str) -> None:
        self._disks[node].wipe()

    def _copy_disk(self, node: str) -> None:
        self._disks[node].copy()

    def _bring_back_disk(self, node: str) -> None:
        self._disks[node].restore()

    def _kinds_of_files(self, node: str) -> Collection[str]:
        return self.system.data_files(self._plans[node])

    def _lose_files(self, node: str, kind: str) -> None:
        self._disks[node].lose(self.system.data_files(self._plans[node])[kind])

    def _down(self) -> list[str]:
        return [node for node in self.nodes if not self._has_process(node)]

    def _ask_to_stop(self, node: str) -> None:
        with self.node_faults.lock:
            self._traffic.ends(node)
            self.bypassed()
            # It runs, and needs its links, until it has handed over.
            found = self._processes[node]
            found.process.stop()
            self._has_ended(node, found)
            self.network.follow_nodes()
            del self._processes[node]
            self.note("shut_down", node=node)

    def _end(self, node: str, found: RunningNode, *, may_stop: bool = False) -> None:
        """Kill it, or take note that it has died by itself, which nobody may whose disk and memory are sound.
        Who went past a link of its own is seen before."""
        may_stop = may_stop or self._damaged.get(node) is found
        self._traffic.ends(node)
        self.bypassed()
        dead = not found.process.alive
        found.process.kill()
        self._has_ended(node, found)
        self.network.follow_nodes()
        del self._processes[node]
        if dead:
            code = found.process.exit_code
            self.note("died", node=node, exit_code=code, printed=end_of(found.printed()))
            may_stop = may_stop or node in self._without_port
            if not may_stop and not self._disks[node].incomplete and code != -signal.SIGKILL:
                words = f"{node} has stopped by itself, with exit status {code}"
                self.violation = self.violation or ViolationError(
                    "no_node_crashes", words, at_s=self.now_s, nodes=(node,)
                )
        else:
            self.note("kill", node=node)

    def _end_nodes(self) -> None:
        with self.node_faults.lock:
            try:
                for node, found in list(self._processes.items()):
                    self._end(node, found)
            finally:
                # A system's class that raises or hangs must not keep the other nodes running.
                for found in self._processes.values():
                    found.process.kill()
        for plan in self._plans.values():
            sparse_files.punch_holes(plan.data)

    def _look_after(self, proxies: ToxiproxyServer) -> Iterator[str]:
        """Have links follow what became of nodes, and return what Toxiproxy has failed in."""
        self.network.follow_nodes()
        if proxies.is_suspended():
            yield "links forwarded nothing: a signal suspended Toxiproxy; run this again"
        if proxies.ran_out_of_files():
            yield "Toxiproxy ran out of file descriptors, and links are dead; raise the limit with ulimit -n"

    def _note_failure(self, failure: str) -> None:
        self.warnings.append(failure)
        say(self._stream, failure)
        self.note(FAILURE, detail=failure)

    def _note_fault(self, fault: FaultEvent) -> None:
        attempted = {} if fault.attempted is None else {"attempted": fault.attempted, "counted": self.system.counts}
        if fault.action == RESTARTED:
            self.warnings.append(f"Toxiproxy had to be started again ({fault.detail}): every connection broke")
            say(self._stream, self.warnings[-1])
        links = ",".join(map(str, fault.links))
        self.note(fault.action, at_s=fault.at_s - self.recording.zero_s, links=links, detail=fault.detail, **attempted)
        if fault.action in ("heal", KEPT):
            # Beside the story, which is not to wait for it: how soon all is well again may be what it is about.
            self._have_looked()
            self._last_look = self._looks.submit(self.bypassed)

    def stay(self) -> None:
        """The story is over, and the cluster goes on as it is. What happens from here on is no part of the run."""
        self.keep_on_failure.stay()
        self._have_looked()
        self.recording.stop_recording()
        say(self._stream, "the story is over; its cluster is kept as it is")

    def _have_looked(self) -> None:
        """Wait for the last look, and raise what it failed of, as a full disk."""
        if self._last_look is not None:
            self._last_look.result()

    # Starting

    def await_started(self) -> float:
        """Wait until all nodes answer with which nothing is wrong yet. Some programs take half a minute: by then the
        faults of a few seconds would be over, and all clients be with whoever answered first. Where links are cut from
        the beginning nobody waits, because who is cut off may answer only later."""
        began_s = self.now_s
        well = [node for node in self.nodes if self.node_faults.state(node) == HEALTHY]
        if not self.blockers().cut:
            self.wait_until(lambda: all(map(self._answers, well)), "every node answers", UP_DEADLINE_S)
        return self.now_s - began_s

    def _has_process(self, node: str) -> bool:
        return self.pid(node) is not None

    def _start(self, node: str, *, founds: bool) -> None:
        self._connections.check_open()
        former = self._processes.get(node)
        if former is not None:
            self._end(node, former)
        self._without_port.discard(node)
        self._look_at_ports(node)
        self._processes[node] = self.system.start(
            self._plans[node], self.plan, peers=self._plans, founds=founds, stream=self._stream
        )
        spoil(self._processes[node].process.door, HEALTHY, self.node_faults.state(node))

    def _look_at_ports(self, node: str) -> None:
        """Note the programs that listen on the node's ports, which they could take while it was down."""
        for address in (self._plans[node].http, self._plans[node].raft):
            program = listener(address)
            if program is not None:
                self.note(PORT_TAKEN, node=node, address=str(address), detail=program)
                self._without_port.add(node)

    def _answers(self, node: str) -> bool:
        found = self._processes.get(node)
        if found is not None and not found.process.alive:
            if found.process.exit_code != 0 and node not in self._without_port:
                # A program may have been quicker than the node, which can take seconds to listen.
                self._look_at_ports(node)
            why = BACKGROUND if found.process.exit_code == 0 else ""
            raise DidNotStartError(f"{node} did not start{why}; the end of what it said: {end_of(found.printed())}")
        if not self.is_running(node) or not self.system.answers(self._plans[node]):
            return False
        self._open_links(node)
        return True

    def _messages_sent(self, node: str) -> Mapping[Address, int] | None:
        """None of a node that is not running, or hangs; on a starved machine an answer takes more than a second."""
        for _ in range(COUNT_TRIES):
            if not self.is_running(node):
                return None
            counts = self.system.messages_sent(self._plans[node])
            if counts is not None:
                return counts
        return None
