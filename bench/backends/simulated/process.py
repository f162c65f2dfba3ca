"""One incarnation of a simulated node: the driver of `node.server.Server` in virtual time.

    inbox -> step -> send a leader's entries, write -> (fsync) -> trace, publish, send, respond

During an fsync or a pause, input waits in the inbox, as it does while the live driver's thread is blocked. If fsyncs
are slow, `Server.during_fsync` also gets peer messages at once. A kill can happen at any point. This module decides
only the timing; all protocol logic is in the server.
"""

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol

from bench.backends.simulated.clock import DriftingClock
from bench.backends.simulated.disk import DiskError, DiskWrite, SimulatedDisk
from bench.backends.simulated.environment import Environment
from bench.backends.simulated.network import Envelope
from bench.backends.simulated.observer import PeerItem
from node.client_requests import ClientResponse
from node.raft import Effects, Raft, Snapshot, Transition
from node.raft.messages import AnyMessage
from node.rounds import PeerUnreachable, RoundOutput
from node.server import Server
from node.snapshots import SnapshotDraft, SnapshotWritten
from node.status import Status

MAX_INBOX = 10_000
"""Peer messages beyond this inbox size are dropped."""
MAX_WAKEUP_S = 0.0003
"""Maximum delay between an fsync and the effects that depend on it."""
RESOLUTION_S = 0.0002
"""Minimum timer delay, so that time advances even if a deadline is always due."""
MAX_SNAPSHOT_WRITE_S = 0.05


class ProcessHost(Protocol):
    """The callbacks through which a simulated process sends its output, and reports its fsyncs and its exit."""

    def fsync_started(self, took_s: float) -> None:
        """Report the start of an fsync that will take `took_s`."""

    def trace(self, records: Sequence[Transition]) -> None: ...

    def send(self, messages: Sequence[AnyMessage], addresses: Mapping[str, str]) -> None:
        """Send each message to its recipient's address."""

    def answer(self, answer: ClientResponse) -> None: ...

    def ended(self, reason: str) -> None:
        """Report that the process has exited. `reason` is the disk error, or "" after a graceful shutdown."""


@dataclass(slots=True, eq=False)
class SimulatedProcess:
    """The event loop of one server. `draw_random` returns a random number in [0, 1)."""

    name: str
    server: Server
    simulator: Environment
    clock: DriftingClock
    disk: SimulatedDisk
    draw_random: Callable[[], float]
    host: ProcessHost
    dead: bool = False
    """Once set, all pending work is abandoned."""
    paused: bool = False
    _busy: bool = False
    _in_slow_fsync: bool = False
    """Whether a slow fsync is in progress, during which peer messages also go to `Server.during_fsync`."""
    _unsynced_effects: Effects | None = None
    _paused_effects: Effects | None = None
    _inbox: list[Any] = field(default_factory=list)
    _timer_s: float = math.inf
    _deadline_s: float = math.inf
    _published: Status | None = None

    @property
    def busy(self) -> bool:
        """Whether an fsync is in progress or input is waiting."""
        return self._busy or bool(self._inbox)

    @property
    def status(self) -> Status:
        """The role, term and other status that the server last made visible to its HTTP handlers."""
        return self.server.status

    @property
    def raft(self) -> Raft:
        return self.server.raft

    # Lifecycle and input

    def _end(self, reason: str) -> None:
        self.dead = True
        self.host.ended(reason)

    def pause(self) -> None:
        self.paused = True

    def resume(self) -> None:
        self.paused = False
        effects, self._paused_effects = self._paused_effects, None
        if effects is not None:
            self._finish_step(effects)
        elif not self._busy:
            self._drain_inbox()
        elif self._in_slow_fsync:
            self._step_during_fsync([item for item in self._inbox if type(item) is Envelope])

    def reset_timer(self) -> None:
        """Reschedule the timer after a change of the clock rate."""
        self._timer_s = math.inf
        if not self._busy:
            self._arm_timer()

    def shorten_fsync(self) -> None:
        """After a heal, let an fsync in progress wait no longer than the disk's remaining latency."""
        if self._unsynced_effects is not None:
            self.simulator.engine.after(self.disk.extra_s, self._on_synced, self._unsynced_effects)

    def deliver(self, item: Any) -> None:
        """Pass a message or request to the server, or queue it during a pause or an fsync."""
        if self._busy or self.paused:
            if len(self._inbox) < MAX_INBOX or type(item) is not Envelope:
                self._inbox.append(item)
                if self._in_slow_fsync and not self.paused and type(item) is Envelope:
                    self._step_during_fsync((item,))
        else:
            self.step((item,))

    # The loop

    def _drain_inbox(self) -> None:
        items, self._inbox = self._inbox, []
        self.step(items)

    def step(self, items: Sequence[Any]) -> None:
        now = self.clock.at(self.simulator.engine.now)
        server = self.server
        effects = server.step(items, now)
        peer_items: list[PeerItem] = []
        for item in items:
            if type(item) is Envelope:
                peer_items.append(item.messages[0])
            elif type(item) is PeerUnreachable:
                peer_items.append(item)
        self.simulator.observer.stepped(self.name, server.raft, effects, self.simulator.engine.now, peer_items)
        if effects.has_changes and effects.must_save:
            if effects.early_message_count:
                self.host.send(effects.messages_before_fsync, server.peers.addresses)
            self._start_fsync(effects)
        else:
            self._apply_effects(effects, now)

    def _start_fsync(self, effects: Effects) -> None:
        self._busy = True
        try:
            took_s = self.disk.begin(DiskWrite(effects.hard_state, effects.entries, effects.snapshot))
        except DiskError as error:
            self._end(str(error))
            return
        self._unsynced_effects = effects
        self.simulator.engine.after(took_s, self._on_synced, effects)
        self.host.fsync_started(took_s)
        if self.server.fsync_is_slow:
            self._in_slow_fsync = True
            self._step_during_fsync(())

    def _step_during_fsync(self, arrived: Sequence[Envelope]) -> None:
        output = self.server.during_fsync(arrived, self.clock.at(self.simulator.engine.now))
        if output.trace:
            self.host.trace(output.trace)
        self._publish_and_send(output)
        self._arm_timer()

    def _on_synced(self, effects: Effects) -> None:
        if self.dead or effects is not self._unsynced_effects:  # `shorten_fsync` schedules a second end.
            return
        self._unsynced_effects = None
        self._in_slow_fsync = False
        self.simulator.observer.saved(self.name, self.disk.sync(), self.simulator.engine.now)
        self.simulator.engine.after(MAX_WAKEUP_S * self.draw_random(), self._on_wakeup, effects)

    def _on_wakeup(self, effects: Effects) -> None:
        if self.dead:
            return
        if self.paused:
            self._paused_effects = effects
        else:
            self._finish_step(effects)

    def _finish_step(self, effects: Effects) -> None:
        self._busy = False
        self._apply_effects(effects, self.clock.at(self.simulator.engine.now))
        if self._inbox and not self.dead:
            self._drain_inbox()

    def _apply_effects(self, effects: Effects, now: float) -> None:
        """Once a Raft step is persisted, send its messages and responses, and start any snapshot or compaction."""
        host = self.host
        simulator = self.simulator
        output = self.server.saved(now)
        if effects.snapshot is not None:
            self.report_restored()
        if output.trace:
            host.trace(output.trace)
            simulator.changed = True
        self._publish_and_send(output)
        for answer in output.responses:
            host.answer(answer)
        if output.draft is not None:
            simulator.engine.after(MAX_SNAPSHOT_WRITE_S * self.draw_random(), self._write_snapshot, output.draft)
        if output.first_kept:
            simulator.observer.compacted(
                self.name, output.first_kept, simulator.settings.node.trailing_logs, simulator.engine.now
            )
            self.disk.compact(output.first_kept)
        for line in output.log_lines:
            simulator.log_line(self.name, line)
        if output.ended:
            for answer in self.server.fail_all():
                host.answer(answer)
            self._end("")
        else:
            self._arm_timer()

    def _publish_and_send(self, output: RoundOutput) -> None:
        if output.status is not self._published:
            self._published = output.status
            self.simulator.observer.published(self.name, output.status, self.simulator.engine.now)
        if output.messages:
            self.host.send(output.messages, self.server.peers.addresses)

    def report_restored(self) -> None:
        """Pass the state machine's content to the invariant checks, at the end of a step that restored a snapshot."""
        self.simulator.observer.restored(
            self.name, self.raft.last_applied, self.server.machine.freeze(), self.simulator.engine.now
        )

    # Time

    def _arm_timer(self) -> None:
        """Reschedule the timer if the deadline moved earlier. A timer that fires too early rearms itself."""
        self._deadline_s = self.server.deadline
        when_s = self.clock.when(self._deadline_s)
        if when_s < self._timer_s:
            # Rounding can fire the timer just before the deadline; time must still advance.
            self._timer_s = max(when_s, self.simulator.engine.now + RESOLUTION_S)
            self.simulator.engine.at(self._timer_s, self._on_timer, self._timer_s)

    def _on_timer(self, when_s: float) -> None:
        if self.dead or when_s != self._timer_s:
            return
        self._timer_s = math.inf
        if self.paused or (self._busy and not self._in_slow_fsync):
            return
        if self.clock.at(when_s) < self._deadline_s:
            self._arm_timer()
        elif self._busy:
            self._step_during_fsync(())
        else:
            self.step(())

    # Snapshots

    def _write_snapshot(self, draft: SnapshotDraft) -> None:
        """Encode and persist the snapshot. A paused process receives the result when it resumes."""
        if self.dead:
            return
        snapshot = Snapshot(draft.meta, draft.content.encode())
        try:
            fallback_index = self.disk.store_snapshot(snapshot)
        except DiskError as error:
            self._end(str(error))
            return
        self.simulator.observer.snapshot_saved(self.name, snapshot, self.simulator.engine.now)
        self.deliver(SnapshotWritten(snapshot, fallback_index))
