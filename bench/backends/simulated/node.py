"""A simulated node. Its disk, clock and address survive a kill; its process does not."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

import msgspec

from bench.backends.simulated import requests
from bench.backends.simulated.clock import DriftingClock
from bench.backends.simulated.disk import Content, SimulatedDisk
from bench.backends.simulated.environment import Environment
from bench.backends.simulated.http_server import SimulatedHttpServer
from bench.backends.simulated.network import Envelope, client_address, initial_address
from bench.backends.simulated.process import SimulatedProcess
from bench.backends.simulated.requests import ClientCall
from bench.core.evidence import TraceRecord
from node.client_requests import ClientResponse
from node.machine.kv import Result
from node.machine.state_machine import FrozenState, StateMachine
from node.peers import Origin
from node.raft import Configuration, Entry, FlowLimits, Log, Timing, Transition
from node.raft.messages import AnyMessage
from node.records import Applied, Leased
from node.rounds import Bootstrap, ConnectionChanged, PeerUnreachable, Stop
from node.server import Server
from node.snapshots import SnapshotPolicy

MAX_CLOCK_OFFSET_S = 1000.0
"""Maximum offset between clocks. It is large to expose code that compares the clocks of different nodes."""
NOT_DIGESTED = (Applied, Leased)
"""Frequent trace records that the run digest omits, because other events determine them."""
CONNECTION_LOG_LINES = {
    ConnectionChanged: "lost a connection to {}",
    PeerUnreachable: "cannot reach {}",
}


class ObservedMachine(StateMachine):
    """A state machine that reports each applied command to the simulator's hooks, for invariant checks."""

    def __init__(self, name: str, simulator: Environment) -> None:
        super().__init__(simulator.parts.store)
        self._name = name
        self._simulator = simulator

    def apply(self, entry: Entry) -> Result | None:
        result = super().apply(entry)
        if result is not None:
            self._simulator.observer.performed(self._name, entry, result, self.store, self._simulator.engine.now)
        return result


class SimulatedNode:
    """A simulated node across restarts. It owns the disk, clock and address, and does the I/O of its process."""

    def __init__(self, name: str, simulator: Environment) -> None:
        rng = simulator.engine.random(f"node/{name}")
        self.name = name
        self._simulator = simulator
        self.draw_random = rng.random
        initial_s = MAX_CLOCK_OFFSET_S * rng.random()
        spread = simulator.settings.node.clock_spread
        self.clock = DriftingClock(initial_s=initial_s, rate=rng.uniform(1 - spread, 1 + spread))
        self.disk = SimulatedDisk(simulator.engine.random(f"disk/{name}"))
        self.address = initial_address(name)
        """The address that the node advertises to its peers."""
        simulator.served_at[client_address(self.address)] = name
        simulator.addresses[name] = frozenset((self.address,))
        self._links = simulator.network.from_node[name]
        self.process: SimulatedProcess | None = None
        self.at_next_fsync: list[Callable[[], None]] = []
        """The callbacks to run during the next fsync. Replacing the list cancels them."""
        self.records: list[TraceRecord] = []
        self._http_random = simulator.engine.random(f"http/{name}").random
        self._http: SimulatedHttpServer | None = None
        self._incarnations = 0

    @property
    def running(self) -> bool:
        return self.process is not None and not self.process.paused

    @property
    def first_unanswered(self) -> ClientCall | None:
        """A request that is still waiting for its response, if any."""
        return self._http.first_unanswered if self._http is not None else None

    # Lifecycle and faults

    def start(self, bootstrap: Configuration | None = None) -> None:
        """Start the node from its disk. With `bootstrap`, create a cluster with that configuration."""
        assert self.process is None, f"{self.name} is already running"
        simulator = self._simulator
        self._incarnations += 1
        server = self._load_server()
        self.process = SimulatedProcess(
            self.name, server, simulator, self.clock, self.disk, self.draw_random, host=self
        )
        self._http = SimulatedHttpServer(self.process, self._http_random)
        if server.raft.snapshot is not None:
            self.process.report_restored()
        simulator.observer.started(self.name, server.raft, self.clock, simulator.engine.now)
        simulator.changed = True
        self.process.step(() if bootstrap is None else (Bootstrap(bootstrap),))

    def _load_server(self) -> Server:
        settings = self._simulator.settings.node
        content = self.disk.load()
        now = self.clock.at(self._simulator.engine.now)
        parts = self._simulator.parts
        machine = ObservedMachine(self.name, self._simulator)
        if content.snapshot is not None:
            machine.restore(FrozenState.decode(content.snapshot.data))
        raft = parts.raft(
            self.name,
            log=Log(content.entries, base_index=content.base_index, base_term=content.base_term),
            hard_state=content.hard_state,
            snapshot=content.snapshot,
            timing=Timing(**settings.timings._asdict(), commit_timeout_s=settings.commit_timeout_s),
            limits=msgspec.convert(settings, FlowLimits, from_attributes=True),
            rng=self._simulator.engine.random(f"raft/{self.name}/{self._incarnations}"),
            now=now,
        )
        policy = SnapshotPolicy(
            interval_s=settings.snapshot_interval_s,
            threshold=settings.snapshot_threshold,
            trailing_logs=settings.trailing_logs,
        )
        return parts.server(raft, machine, policy=policy, process=self._incarnations, now=now, pending=parts.pending)

    def kill(self, *, torn: bool = False) -> None:
        """Kill the process and reset its connections. `SimulatedDisk.kill` decides what is left of a pending write."""
        process, self.process = self.process, None
        if process is None:
            return
        simulator = self._simulator
        self._http = None
        process.dead = True
        survived = self.disk.kill(torn=torn)
        # Report the kill first, so that the observer does not check the surviving write as a completed step.
        simulator.observer.killed(self.name, simulator.engine.now)
        if survived is not None:
            simulator.observer.saved(self.name, survived, simulator.engine.now)
        simulator.reset_connections(self.name)
        simulator.network.end_connections_to(self.name)
        simulator.changed = True

    def stop(self) -> None:
        """Request a graceful shutdown, like SIGTERM. A leader transfers leadership first."""
        if self.process is not None:
            self.process.deliver(Stop())

    def wipe(self) -> None:
        assert self.process is None, f"{self.name} is still running"
        self.disk = SimulatedDisk(self._simulator.engine.random(f"disk/{self.name}/{self._incarnations}"))
        self._simulator.observer.disk_replaced(self.name, Content())

    def restore_disk(self, backup: Content) -> None:
        assert self.process is None, f"{self.name} is still running"
        self.disk.restore(backup)
        self._simulator.observer.disk_replaced(self.name, backup)

    def move(self, address: str) -> None:
        """Change the node's address. Messages to the old one are lost."""
        assert self.process is None, f"{self.name} is still running"
        self.address = address
        self._simulator.addresses[self.name] = frozenset((address,))
        self._simulator.served_at[client_address(address)] = self.name
        self._simulator.network.disconnect(self.name)

    def pause(self) -> None:
        if self.process is not None:
            self.process.pause()
            self._simulator.changed = True

    def resume(self) -> None:
        if self.process is not None:
            assert self._http is not None
            self._http.resume()
            self.process.resume()
            self._simulator.changed = True

    def set_clock_rate(self, rate: float) -> None:
        self.clock.set_rate(rate, self._simulator.engine.now)
        if self.process is not None:
            self.process.reset_timer()
        self._simulator.changed = True

    # Incoming messages

    def receive(self, item: Any) -> None:
        """Handle a peer message, client request or connection event."""
        process = self.process
        simulator = self._simulator
        if type(item) is Envelope:
            if process is not None:
                simulator.add_to_digest(simulator.engine.now, self.name, item.messages[0])
                process.deliver(item)
        elif type(item) is ClientCall:
            simulator.add_to_digest(simulator.engine.now, self.name, item.request)
            if self._http is None:
                simulator.network.responses[self.name].send((item, requests.CONNECTION_LOST))
            else:
                self._http.receive(item)
        elif process is not None:
            simulator.log_line(self.name, CONNECTION_LOG_LINES[type(item)].format(item.peer))
            process.deliver(item)

    # Callbacks from the process

    def fsync_started(self, took_s: float) -> None:
        if self.at_next_fsync:
            delay_s = took_s * self.draw_random()
            self._simulator.engine.after(delay_s, self._during_fsync, (self.process, self.at_next_fsync))

    def _during_fsync(self, planned: tuple[SimulatedProcess, list[Callable[[], None]]]) -> None:
        process, callbacks = planned
        if self.at_next_fsync is callbacks and process is self.process:
            for callback in callbacks:
                callback()

    def trace(self, records: Sequence[Transition]) -> None:
        """Append Raft events to the node's trace in a real node's format, converting their times to virtual time."""
        when = self.clock.when
        simulator = self._simulator
        for record in records:
            line = msgspec.to_builtins(record)
            line["at_s"] = when(record.at_s)
            if type(record) not in NOT_DIGESTED:
                simulator.add_to_digest(line["at_s"], self.name, record)
            elif type(record) is Leased:
                simulator.observer.leased(self.name, record, simulator.engine.now)
                if record.until_s is not None:
                    line["until_s"] = when(record.until_s)
            self.records.append(line)
            simulator.observer.traced(self.name, line, simulator.engine.now)

    def send(self, messages: Sequence[AnyMessage], addresses: Mapping[str, str]) -> None:
        """Send the messages, dropping those whose address does not route to the recipient."""
        assert self.process is not None
        origin = Origin(self.name, self.process.status.cluster_id, self.address, client_address(self.address))
        links = self._links
        routes = self._simulator.addresses
        for message in messages:
            to = message.recipient
            link = links.get(to)
            if link is not None and addresses.get(to) in routes[to]:
                link.send(Envelope(origin, (message,)))

    def answer(self, answer: ClientResponse) -> None:
        assert self._http is not None
        self._http.answer(answer)

    def ended(self, reason: str) -> None:
        if reason:
            self._simulator.log_line(self.name, reason)
        elif self._http is not None:
            self._http.finish()
        self.kill()
