"""One incarnation of a simulated node: the driver of `node.server.Server` in virtual time.

    inbox -> step -> send a leader's entries, write -> (fsync) -> trace, publish, send, respond

During an fsync or a pause, input waits in the inbox, as it does while the live driver's thread is blocked. If fsyncs
are slow, `Server.meanwhile` also sees that input early. A crash can happen at any point. This module decides only the
timing; all protocol logic is in the server.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Protocol

from bench.simulated.clock import DriftingClock
from bench.simulated.disk import DiskError, Save, SimulatedDisk
from bench.simulated.engine import Engine
from bench.simulated.network import Parcel
from bench.simulated.observer import PeerItem
from node.machine.state_machine import StateMachine
from node.raft import Effects, Raft, Snapshot, Transition
from node.raft.messages import AnyMessage
from node.server import ClientResponse, Done, Lost, Server, SnapshotDraft, SnapshotWritten, Status

INBOX = 10_000
"""Peer messages beyond this inbox size are dropped."""
WAKING_S = 0.0003
"""Maximum delay between an fsync and the effects that depend on it."""
RESOLUTION_S = 0.0002
"""Minimum timer delay, so that time advances even if a deadline is always due."""
ENCODING_S = 0.05
"""Maximum time to write a snapshot in the background."""


class Surroundings(Protocol):
    """The callbacks through which a process acts on the simulation."""

    def saving(self, took_s: float) -> None:
        """Report the start of an fsync that will take `took_s`."""

    def durable(self, write: Save) -> None: ...

    def trace(self, records: Sequence[Transition]) -> None: ...

    def publish(self, status: Status) -> None:
        """Publish a new status."""

    def send(self, messages: Sequence[AnyMessage], addresses: Mapping[str, str]) -> None:
        """Send each message to its recipient's address."""

    def answer(self, answer: ClientResponse) -> None: ...

    def installed(self) -> None:
        """Report that the state machine was restored from the leader's snapshot."""

    def kept(self, snapshot: Snapshot) -> None:
        """Report that a local snapshot is durable."""

    def let_go(self, first_kept: int) -> None:
        """Report the deletion of the entries before `first_kept`."""

    def say(self, words: str) -> None: ...

    def changed(self) -> None:
        """Signal that waiting callers should check their conditions again."""

    def ended(self, reason: str) -> None:
        """Report that the process has exited. `reason` is empty after a graceful shutdown."""


class Process:
    """The event loop of one server. `chance` returns a random number in [0, 1)."""

    __slots__ = (
        "_around",
        "_beside",
        "_busy",
        "_chance",
        "_clock",
        "_deadline_s",
        "_disk",
        "_engine",
        "_inbox",
        "_published",
        "_stalled",
        "_timer_s",
        "_watch",
        "dead",
        "paused",
        "server",
    )

    def __init__(
        self,
        server: Server,
        *,
        engine: Engine,
        clock: DriftingClock,
        disk: SimulatedDisk,
        chance: Callable[[], float],
        watch: Callable[[Raft, Effects, float, Sequence[PeerItem]], None],
        around: Surroundings,
    ) -> None:
        """Create the process. `watch` receives each step's core, effects, time and peer input before the fsync."""
        self.server = server
        self._engine = engine
        self._clock = clock
        self._disk = disk
        self._chance = chance
        self._watch = watch
        self._around = around
        self.dead = False
        self.paused = False
        self._busy = False
        self._beside = False
        """Whether a slow fsync is in progress, during which input also goes to `Server.meanwhile`."""
        self._stalled: Effects | None = None
        self._inbox: list[Any] = []
        self._timer_s = self._deadline_s = math.inf
        self._published: Status | None = None

    @property
    def busy(self) -> bool:
        """Whether an fsync is in progress or input is waiting."""
        return self._busy or bool(self._inbox)

    @property
    def status(self) -> Status:
        """The last published status."""
        return self.server.status

    @property
    def raft(self) -> Raft:
        return self.server.raft

    @property
    def machine(self) -> StateMachine:
        return self.server.machine

    # Lifecycle and input

    def begin(self, items: Sequence[Any] = ()) -> None:
        """Take the first step."""
        self._round(items)

    def die(self) -> None:
        """Stop immediately and abandon all pending work."""
        self.dead = True

    def _end(self, reason: str) -> None:
        self.die()
        self._around.ended(reason)

    def pause(self) -> None:
        self.paused = True

    def resume(self) -> None:
        self.paused = False
        stalled, self._stalled = self._stalled, None
        if stalled is not None:
            self._go_on(stalled)
        elif not self._busy:
            self._wake()
        elif self._beside:
            self._keep_in_touch([item for item in self._inbox if type(item) is Parcel])

    def look_at_the_clock(self) -> None:
        """Reschedule the timer after a change of the clock rate."""
        self._timer_s = math.inf
        if not self._busy:
            self._arm()

    def deliver(self, item: Any) -> None:
        """Process a `node.server.Item`, or queue it if the process is blocked."""
        if self._busy or self.paused:
            if len(self._inbox) < INBOX or type(item) is not Parcel:
                self._inbox.append(item)
                if self._beside and not self.paused and type(item) is Parcel:
                    self._keep_in_touch((item,))
        else:
            self._round((item,))

    # The loop

    def _wake(self) -> None:
        items, self._inbox = self._inbox, []
        self._round(items)

    def _round(self, items: Sequence[Any]) -> None:
        now = self._clock.at(self._engine.now)
        server = self.server
        effects = server.step(items, now)
        heard: Sequence[PeerItem]
        if len(items) == 1 and type(items[0]) is Parcel:
            # Fast path for the common case.
            heard = items[0].messages
        else:
            heard = [
                item.messages[0] if type(item) is Parcel else item for item in items if type(item) in (Parcel, Lost)
            ]
        self._watch(server.raft, effects, self._engine.now, heard)
        if effects.news and effects.must_save:
            if effects.ahead:
                self._around.send(effects.at_once, server.addresses)
            self._save(effects)
        else:
            self._carry_out(effects, now)

    def _save(self, effects: Effects) -> None:
        self._busy = True
        try:
            took_s = self._disk.begin(Save(effects.hard_state, effects.entries, effects.snapshot))
        except DiskError as error:
            self._end(str(error))
            return
        self._engine.after(took_s, self._on_synced, effects)
        self._around.saving(took_s)
        if self.server.saves_slowly:
            self._beside = True
            self._keep_in_touch(())

    def _keep_in_touch(self, arrived: Sequence[Parcel]) -> None:
        done = self.server.meanwhile(arrived, self._clock.at(self._engine.now))
        if done.trace:
            self._around.trace(done.trace)
        self._tell(done)
        self._arm()

    def _on_synced(self, effects: Effects) -> None:
        if self.dead:
            return
        self._beside = False
        self._around.durable(self._disk.sync())
        self._engine.after(WAKING_S * self._chance(), self._on_saved, effects)

    def _on_saved(self, effects: Effects) -> None:
        if self.dead:
            return
        if self.paused:
            self._stalled = effects
        else:
            self._go_on(effects)

    def _go_on(self, effects: Effects) -> None:
        self._busy = False
        self._carry_out(effects, self._clock.at(self._engine.now))
        if self._inbox and not self.dead:
            self._wake()

    def _carry_out(self, effects: Effects, now: float) -> None:
        """Carry out the effects of a durable step, in the order of the fields of `Done`."""
        around = self._around
        done = self.server.saved(now)
        if not done.more:
            if done.messages:
                around.send(done.messages, self.server.addresses)
            self._arm()
            return
        if effects.snapshot is not None:
            around.installed()
        if done.trace:
            around.trace(done.trace)
            around.changed()
        self._tell(done)
        for answer in done.answers:
            around.answer(answer)
        if done.draft is not None:
            self._engine.after(ENCODING_S * self._chance(), self._on_drafted, done.draft)
        if done.first_kept:
            around.let_go(done.first_kept)
            self._disk.forget(done.first_kept)
        for words in done.said:
            around.say(words)
        if done.ended:
            for answer in self.server.give_up():
                around.answer(answer)
            self._end("")
        else:
            self._arm()

    def _tell(self, done: Done) -> None:
        if done.status is not self._published:
            self._published = done.status
            self._around.publish(done.status)
        if done.messages:
            self._around.send(done.messages, self.server.addresses)

    # Time

    def _arm(self) -> None:
        """Reschedule the timer if the deadline moved earlier. A timer that fires too early rearms itself."""
        deadline_s = self._deadline_s = self.server.deadline
        when_s = self._clock.when(deadline_s)
        if when_s < self._timer_s:
            # Rounding can fire the timer just before the deadline; time must still advance.
            self._timer_s = max(when_s, self._engine.now + RESOLUTION_S)
            self._engine.at(self._timer_s, self._on_timer, self._timer_s)

    def _on_timer(self, when_s: float) -> None:
        if self.dead or when_s != self._timer_s:
            return
        self._timer_s = math.inf
        if self.paused or (self._busy and not self._beside):
            return
        if self._clock.at(when_s) < self._deadline_s:
            self._arm()
        elif self._busy:
            self._keep_in_touch(())
        else:
            self._round(())

    # Snapshots

    def _on_drafted(self, draft: SnapshotDraft) -> None:
        """Encode and persist the snapshot. A paused process receives the result when it resumes."""
        if self.dead:
            return
        snapshot = Snapshot(draft.meta, draft.content.encode())
        try:
            fallback_index = self._disk.keep(snapshot)
        except DiskError as error:
            self._end(str(error))
            return
        self._around.kept(snapshot)
        self.deliver(SnapshotWritten(snapshot, fallback_index))
