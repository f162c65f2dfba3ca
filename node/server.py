"""A complete server without I/O.

    items -> step -> Effects (to persist) -> saved -> RoundOutput (trace, publish, send, respond, snapshot, compact)

The caller (`node.driver`, or the bench's simulated process) supplies the clock, disk and network, and adds no logic.

Rules
-----

1. *Persist first.* `step` returns the state to persist. All other output comes from `saved`, so it cannot be released
   early. The exception is a leader's entries (`Effects.messages_before_fsync`).
2. *One round at a time.* A second `step` before `saved` fails an assertion. So do an unrequested snapshot and a `step`
   after the server has stopped.
3. *Apply before responding.* A write that commits in the round in which its leader steps down still succeeds.
4. *The status never runs ahead of the trace.* The status reports the last traced lease.
5. *A slow disk is not a failure.* If one fsync was slow, call `during_fsync` while the next one runs. That keeps
   heartbeats flowing; everything else waits.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Sequence
from typing import Any

import msgspec

from node.changes import CHANGE_ERRORS, CHANGES, Change, Transferring
from node.client_requests import (
    AddServer,
    ClientResponse,
    Consistency,
    MakeSnapshot,
    Read,
    RemoveServer,
    TransferLeadership,
    Write,
)
from node.machine.state_machine import FrozenState, StateMachine
from node.peers import Peers
from node.pending import Pending
from node.raft import (
    Effects,
    Entry,
    LogPosition,
    NotLeaderError,
    ProtocolViolationError,
    Raft,
    Role,
    Snapshot,
    TransferInProgressError,
    Transition,
)
from node.raft.transitions import RoleChanged
from node.records import Applied, Leased, Started, Stopped
from node.rounds import (
    Bootstrap,
    ConnectionChanged,
    Delivery,
    IncomingRequest,
    Item,
    PeerUnreachable,
    RoundOutput,
    Stop,
)
from node.snapshots import SnapshotDraft, SnapshotPolicy, Snapshots, SnapshotWritten
from node.status import NO_FOLLOWERS, Status

POLL_S = 0.02
"""Polling interval for membership changes and leadership transfers."""
SLOW_FSYNC_FRACTION = 1 / 2
"""An fsync counts as slow above this fraction of the heartbeat interval."""
LEASE_STEP = 1 / 2
"""The lease is traced and published again once it has grown by this fraction of the heartbeat interval."""


class Server:
    """A complete node without I/O: a Raft core, its state machine and its pending client requests.

    `machine` must be up to date with `raft.last_applied`. Other code may read both but not modify them. `process` is
    the process ID to record in the trace.
    """

    __slots__ = (
        "_changes",
        "_ended",
        "_first_kept",
        "_last_fsync_s",
        "_leader_changes",
        "_leading",
        "_lease_s",
        "_lease_step_s",
        "_log_lines",
        "_pending",
        "_polling",
        "_restoring",
        "_shutdown_transfer",
        "_snapshots",
        "_status_stale",
        "_stepped_s",
        "_tick_due_s",
        "_trace",
        "_unsaved_effects",
        "deadline",
        "machine",
        "peers",
        "raft",
        "status",
    )

    def __init__(
        self,
        raft: Raft,
        machine: StateMachine,
        *,
        policy: SnapshotPolicy,
        process: int,
        now: float,
        pending: type[Pending] = Pending,
    ) -> None:
        self.raft = raft
        self.machine = machine
        self._pending = pending()
        self._snapshots = Snapshots(raft, machine, policy, self._pending, now)
        self._changes: list[Change] = []
        self._shutdown_transfer: Change | None = None
        self._polling = False
        """Whether a change or the shutdown transfer is in progress."""
        self._ended = False
        self._unsaved_effects: Effects | None = None
        self._stepped_s = now
        self._last_fsync_s = 0.0
        self._restoring: FrozenState | None = None
        self._trace: list[Transition] = []
        self._log_lines: list[str] = []
        self.deadline = self._tick_due_s = -math.inf
        """`deadline` is the time at which `step` is next due."""
        self._first_kept = 0
        self._leading = False
        self._leader_changes = 0
        self._lease_s = -math.inf
        """The lease expiry last recorded in the trace."""
        self._lease_step_s = LEASE_STEP * raft.timing.heartbeat_interval_s
        self.peers = Peers(raft)
        self._status_stale = True
        self._note_start(process, now)
        self.status = self._build_status()

    # Interface for the driver

    def step(self, items: Iterable[Item], now: float) -> Effects:
        """Process `items` and return the effects to persist atomically before calling `saved`.

        The caller persists the hard state, the entries (replacing any from the first index on) and the leader's
        snapshot. Raises ValueError if that snapshot is invalid; the caller must then stop.
        """
        assert self._unsaved_effects is None, "step() called before the last round was saved"
        assert not self._ended, "step() called after the server has ended"
        raft = self.raft
        for item in items:
            HANDLERS.get(type(item), _ON_ENVELOPE)(self, item, now)
        if now >= self._tick_due_s:
            raft.tick(now)
        if self._polling:
            self._poll_changes(now)
        self._stepped_s = now
        effects = self._unsaved_effects = raft.take_effects()
        if effects.snapshot is not None:
            # Decode before persisting: an invalid snapshot on disk would prevent every restart.
            self._restoring = FrozenState.decode(effects.snapshot.data)
        return effects

    @property
    def fsync_is_slow(self) -> bool:
        """Whether the last fsync was slow. If so, call `during_fsync` while the next one runs."""
        return self._last_fsync_s > SLOW_FSYNC_FRACTION * self.raft.timing.heartbeat_interval_s

    def during_fsync(self, arrived: Iterable[Delivery], now: float) -> RoundOutput:
        """Exchange heartbeats while the last `step` is being persisted. Pass `arrived` to the next `step` as well.

        Heartbeats stop once the fsync takes twice as long as the previous one, or a heartbeat timeout: the disk may be
        hung, and the other nodes must be able to elect a new leader.
        """
        effects, raft = self._unsaved_effects, self.raft
        assert effects is not None, "nothing is being saved"
        limit_s = min(2 * self._last_fsync_s, raft.timing.heartbeat_timeout_s)
        if effects.hard_state is not None or self._ended or now >= self._stepped_s + limit_s:
            self.deadline = math.inf
            return RoundOutput(status=self.status, messages=())
        known = [envelope for envelope in arrived if envelope.origin == self.peers.admitted.get(envelope.origin.sender)]
        messages = raft.keepalives([message for envelope in known for message in envelope.messages], now)
        self.deadline = raft.next_keepalive_s
        if self._leading and raft.role is Role.LEADER:
            self._note_lease(now)
        trace, self._trace = self._trace, []
        if self._lease_s != self.status.lease_until_s:
            self.status = msgspec.structs.replace(self.status, lease_until_s=self._lease_s)
        return RoundOutput(trace=trace, status=self.status, messages=messages)

    def saved(self, now: float, stored: Snapshot | None = None) -> RoundOutput:
        """Apply commits and return the output once `step`'s effects are durable. `stored` is their on-disk snapshot."""
        effects = self._unsaved_effects
        assert effects is not None, "saved() called with nothing to save"
        self._unsaved_effects = None
        raft, snapshots, pending = self.raft, self._snapshots, self._pending
        if effects.has_changes:
            if effects.must_save:
                self._last_fsync_s = now - self._stepped_s
            self._process_effects(effects, stored, now)
        if self._leading:
            self._note_lease(now)
        if pending.reads:
            self._answer_reads(now)
        draft = snapshots.begin(now) if now >= snapshots.deadline and not self._ended else None
        self._tick_due_s = due_s = raft.deadline
        self.deadline = due_s if due_s < snapshots.deadline else snapshots.deadline
        if self._polling:
            self.deadline = min(self.deadline, now + POLL_S)
        if self._status_stale or raft.leader != self.status.leader:
            self._publish()
        elif draft is None and not (pending.responses or self._log_lines):
            return RoundOutput(status=self.status, messages=effects.messages_after_fsync)
        return self._build_output(effects, draft)

    def _build_output(self, effects: Effects, draft: SnapshotDraft | None) -> RoundOutput:
        pending = self._pending
        trace, self._trace = self._trace, []
        log_lines, self._log_lines = self._log_lines, []
        first_kept, self._first_kept = self._first_kept, 0
        return RoundOutput(
            trace=trace,
            status=self.status,
            messages=effects.messages_after_fsync,
            responses=pending.take_responses(),
            draft=draft,
            first_kept=first_kept,
            log_lines=log_lines,
            commit_latencies_s=pending.take_latencies(),
            ended=self._ended,
        )

    def _process_effects(self, effects: Effects, stored: Snapshot | None, now: float) -> None:
        """Apply committed entries, and only then handle role changes.

        A leader that removes itself commits the removal and steps down in one round, and that request must succeed.
        """
        self._status_stale = True
        self._trace += effects.transitions
        if effects.snapshot is not None:
            self._install(stored or effects.snapshot, now)
        if effects.committed:
            self._apply(effects.committed, now)
        if effects.reads:
            self._pending.confirm(effects.reads)
        if effects.transitions:
            self._note_role_changes(effects.transitions, now)

    def fail_all(self) -> list[ClientResponse]:
        """Mark the server as stopped and fail all pending requests. Call this after the last round or a disk error."""
        self._ended = True
        self.status = msgspec.structs.replace(self.status, ended=True)
        self._pending.fail_all()
        for change in self._changes:
            self._pending.interrupt(change.to)
        self._snapshots.fail_all()
        return self._pending.take_responses()

    # Input handlers

    def _on_envelope(self, envelope: Delivery, now: float) -> None:
        origin, peers = envelope.origin, self.peers
        if origin != peers.admitted.get(origin.sender):
            if not peers.admit(origin):
                self._log_lines.append(f"refused messages: {origin.sender} does not belong to this cluster")
                return
            self._status_stale = True
        receive = self.raft.receive
        for message in envelope.messages:
            try:
                receive(message, now)
            except ProtocolViolationError as error:
                self._log_lines.append(f"refused a message: {error}")
        if origin.sender not in peers.member_origins and peers.note_unlisted_leader(origin, envelope.messages):
            self._status_stale = True

    def _publish(self) -> None:
        self.peers.update_addresses(leader_changed=self.raft.leader != self.status.leader)
        self._status_stale = False
        self.status = self._build_status()

    def _on_connection_changed(self, hint: ConnectionChanged, now: float) -> None:
        self.raft.nudge(hint.peer, now)

    def _on_lost(self, lost: PeerUnreachable, now: float) -> None:
        self.raft.report_unreachable(lost.peer, now)

    def _on_bootstrap(self, bootstrap: Bootstrap, now: float) -> None:
        if self.raft.current_term or self.raft.log.last_index:
            self._log_lines.append("skipping bootstrap: the node has existing state")
        else:
            self.raft.bootstrap(bootstrap.configuration, now)

    def _on_snapshot_written(self, written: SnapshotWritten, now: float) -> None:
        self._first_kept = self._snapshots.on_written(written)

    def _on_stop(self, stop: Stop, now: float) -> None:
        if self.status.is_leader_at(now) and self._shutdown_transfer is None:
            self._shutdown_transfer = Transferring(TransferLeadership(), None, now)
            self._polling = True
        else:
            self._end(now)

    def _end(self, now: float) -> None:
        self._ended = self._status_stale = True
        self._trace.append(Stopped(at_s=now, term=self.raft.current_term))

    # Client requests

    def _on_request(self, item: IncomingRequest, now: float) -> None:
        request, to = item
        try:
            REQUEST_HANDLERS[type(request)](self, request, to, now)
        except (NotLeaderError, TransferInProgressError) as error:
            self._pending.refuse(to, error)

    def _on_write(self, write: Write, to: Any, now: float) -> None:
        self._pending.await_commit(self.raft.propose(write.command, now), to, now)

    def _on_read(self, read: Read, to: Any, now: float) -> None:
        if read.consistency is Consistency.CONSISTENT:
            self._pending.await_confirmation(self.raft.read(now), read, to)
        elif read.consistency is Consistency.LEADER:
            self._pending.await_applied(self.raft.lease_read(now), read, to)
        else:
            # Live nodes do not get here: their HTTP threads serve stale reads directly from the store.
            self._pending.await_applied(0, read, to)

    def _on_change(self, request: AddServer | RemoveServer | TransferLeadership, to: Any, now: float) -> None:
        self._changes.append(CHANGES[type(request)](request, to, now))
        self._polling = True

    def _on_snapshot(self, request: MakeSnapshot, to: Any, now: float) -> None:
        self._snapshots.request(to)

    def _poll_changes(self, now: float) -> None:
        changes, self._changes = self._changes, []
        for change in changes:
            try:
                if not change.poll(self.raft, self._pending, now):
                    self._changes.append(change)
            except CHANGE_ERRORS as error:
                self._pending.refuse(change.to, error)
        if self._shutdown_transfer is not None:
            self._poll_shutdown_transfer(self._shutdown_transfer, now)
        self._polling = bool(self._changes or self._shutdown_transfer)

    def _poll_shutdown_transfer(self, transfer: Change, now: float) -> None:
        """Advance the leadership transfer that precedes shutdown, then stop. A client's own transfer goes first.

        No client waits for it, so it gets a throwaway `Pending`. A failed transfer takes one election timeout.
        """
        if any(isinstance(change, Transferring) for change in self._changes):
            return
        try:
            if not transfer.poll(self.raft, Pending(), now):
                return
            self._log_lines.append(f"handed leadership over to {self.raft.leader}")
        except CHANGE_ERRORS as error:
            self._log_lines.append(f"stopping without handing leadership over: {error}")
        self._shutdown_transfer = None
        self._end(now)

    # Round output

    def _answer_reads(self, now: float) -> None:
        applied = LogPosition(self.raft.last_applied, self.raft.current_term)
        self._pending.serve_reads(applied, self.machine.store.get_all, self._lease_s, now)

    def _install(self, snapshot: Snapshot, now: float) -> None:
        assert self._restoring is not None
        self.machine.restore(self._restoring)
        self._restoring = None
        self.raft.compact(snapshot, first_kept=0)
        self._note_applied(snapshot.meta.index, now)

    def _apply(self, entries: Sequence[Entry], now: float) -> None:
        machine, pending = self.machine, self._pending
        for entry in entries:
            pending.complete_write(entry, machine.apply(entry), now)
        self._snapshots.note_applied()
        self._note_applied(entries[-1].index, now)

    def _note_applied(self, index: int, now: float) -> None:
        digest = self.machine.digest.hex()
        self._trace.append(Applied(at_s=now, term=self.raft.current_term, index=index, digest=digest))

    def _note_start(self, process: int, now: float) -> None:
        raft = self.raft
        self._trace.append(
            Started(
                at_s=now,
                term=raft.current_term,
                node=raft.id,
                pid=process,
                voted_for=raft.voted_for,
                last_index=raft.log.last_index,
            )
        )
        if raft.snapshot is not None:
            self._note_applied(raft.last_applied, now)
        if raft.configuration_index:
            # The previous incarnation may have persisted this configuration and died before tracing it.
            self._trace.append(raft.membership())

    def _note_role_changes(self, transitions: Iterable[Transition], now: float) -> None:
        changes = [*self._changes, self._shutdown_transfer] if self._shutdown_transfer else self._changes
        led = self._leading
        for transition in transitions:
            for change in changes:
                change.note(transition)
            if isinstance(transition, RoleChanged):
                # Count every transition: leadership can begin and end within one round.
                former, led = led, transition.role is Role.LEADER
                self._leader_changes += led != former
        leads = self.raft.role is Role.LEADER
        if self._leading and not leads:
            self._lease_s = -math.inf
            self._answer_reads(now)
            self._pending.lose_leadership()
        self._leading = leads

    def _note_lease(self, now: float) -> None:
        """Trace the leader's lease if it has grown by `_lease_step_s`, or shrunk because the voters changed."""
        until_s, noted_s = self.raft.lease_until_s, self._lease_s
        if until_s < noted_s or (until_s > noted_s and until_s - noted_s >= self._lease_step_s):
            self._lease_s = until_s
            ends_s = None if until_s == math.inf else until_s
            self._trace.append(Leased(at_s=now, term=self.raft.current_term, until_s=ends_s))
            self._status_stale = True

    def _build_status(self) -> Status:
        raft, log = self.raft, self.raft.log
        snapshot = raft.snapshot.meta if raft.snapshot else None
        return Status(
            node_id=raft.id,
            role=raft.role,
            term=raft.current_term,
            leader=raft.leader,
            lease_until_s=self._lease_s,
            last_index=log.last_index,
            last_term=log.last_term,
            commit_index=raft.commit_index,
            applied_index=raft.last_applied,
            snapshot_index=snapshot.index if snapshot else 0,
            snapshot_term=snapshot.term if snapshot else 0,
            digest=self.machine.digest,
            configuration=raft.configuration,
            cluster_id=self.peers.cluster_id(),
            leader_changes=self._leader_changes,
            matched=raft.match_indexes if self._leading else NO_FOLLOWERS,
            http_addresses=self.peers.http_addresses,
        )


_ON_ENVELOPE = Server._on_envelope
HANDLERS: dict[type, Callable[[Server, Any, float], None]] = {
    IncomingRequest: Server._on_request,
    ConnectionChanged: Server._on_connection_changed,
    PeerUnreachable: Server._on_lost,
    Bootstrap: Server._on_bootstrap,
    SnapshotWritten: Server._on_snapshot_written,
    Stop: Server._on_stop,
}
"""An item of any other type is a `Delivery`."""
REQUEST_HANDLERS: dict[type, Callable[[Server, Any, Any, float], None]] = {
    Write: Server._on_write,
    Read: Server._on_read,
    AddServer: Server._on_change,
    RemoveServer: Server._on_change,
    TransferLeadership: Server._on_change,
    MakeSnapshot: Server._on_snapshot,
}
