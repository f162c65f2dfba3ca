"""`Raft`, the public class of the I/O-free Raft algorithm. `node.raft` lists the rules that its caller must follow."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

import msgspec

from node.raft.effects import NOTHING, Effects, LogPosition, PendingEffects
from node.raft.errors import (
    MembershipChangeError,
    NotLeaderError,
    ProtocolViolationError,
    TransferError,
    TransferInProgressError,
)
from node.raft.following import Following
from node.raft.leading import Leading
from node.raft.membership import Configuration, Member, Suffrage
from node.raft.messages import (
    AnyMessage,
    AppendEntries,
    AppendEntriesResponse,
    EntryKind,
    FollowerResponse,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
    InstallSnapshotResponse,
    PreVote,
    PreVoteResponse,
    RequestVote,
    RequestVoteResponse,
    SteppedDown,
    TimeoutNow,
)
from node.raft.snapshot import Snapshot, SnapshotMeta
from node.raft.state import NEVER, PendingRead, PendingTransfer
from node.raft.transitions import (
    LEADER,
    Committed,
    Role,
    SnapshotTaken,
)


class Raft(Following, Leading):
    """One Raft server. A call that raises an error from `node.raft.errors` leaves it unchanged.

    `log` may overlap `snapshot`. The caller has restored its state machine from the snapshot, so applying resumes at
    the first entry after it.

    A restarted server may have granted a lease before it crashed, so it treats its start as contact with a leader.
    """

    __slots__ = ()

    @property
    def deadline(self) -> float:
        """The time at which `tick` and `take_effects` are next due."""
        if self.last_applied < self.commit_index and self._earlier_leases_expired:
            return self._now
        if self.role is LEADER:
            return min(
                self._next_heartbeat_s,
                self._step_down_at_s(),
                NEVER if self._earlier_leases_expired else self._serves_from_s,
                self._commit_unsent_since_s + self.timing.commit_timeout_s,
                self._transfer.deadline_s if self._transfer else NEVER,
            )
        if not self._may_campaign():
            return NEVER
        return min(self._election_due_s, self._next_heartbeat_s)

    # Inputs

    def receive(self, message: AnyMessage, now: float) -> None:
        """Handle a message. Raises ProtocolViolationError if no correct peer could have sent it."""
        self._advance_clock(now)
        self._check_protocol(message)
        lease = self._leases.get(message.sender)
        if lease is not None and lease.term < message.term:
            self._note_end_of_leases(message.sender, message.term)
        self._adopt_term(message)
        HANDLERS[type(message)](self, message)

    def tick(self, now: float) -> None:
        """Advance the clock and run the timers that are due."""
        self._advance_clock(now)
        if self.role is LEADER:
            self._tick_leader()
        elif self._may_campaign():
            self._tick_election()

    def keepalives(self, waiting: Iterable[AnyMessage], now: float) -> tuple[AnyMessage, ...]:
        """Return the heartbeats and heartbeat responses to send while entries are being persisted.

        `waiting` holds the queued messages, which must still be passed to `receive` afterwards. Do not call this while
        hard state is being persisted: heartbeats depend on the term and the vote.
        """
        self._advance_clock(now)
        for message in waiting:
            if (message.term, message.recipient) == (self.current_term, self.id):
                self._receive_as_heartbeat(message)
        if self.role is LEADER:
            self._send_keepalives()
        messages, self._pending.messages = self._pending.messages, []
        return tuple(messages)

    @property
    def next_keepalive_s(self) -> float:
        """The time at which a leader that is waiting for an fsync must next call `keepalives` to send heartbeats."""
        return self._last_keepalive_s + self.timing.heartbeat_interval_s if self.role is LEADER else NEVER

    def propose(self, data: bytes, now: float) -> LogPosition:
        """Append a command and return its position.

        The command takes effect if the entry committed at that index has that term. Raises NotLeaderError and
        TransferInProgressError.
        """
        self._require_leadership(now)
        if self._transfer is not None:
            raise TransferInProgressError(self._transfer.target)
        return self._append(EntryKind.COMMAND, data)

    def read(self, now: float) -> int:
        """Start a linearizable read and return its ticket, which later appears in `Effects.reads`.

        ReadIndex (thesis 6.4) relies on a heartbeat round and not on clocks, so a leader whose lease has expired also
        accepts the read. Raises NotLeaderError in any other role.
        """
        self._require_role(now)
        ticket, self._next_ticket = self._next_ticket, self._next_ticket + 1
        self._reads.append(PendingRead(ticket, now, self._read_index()))
        self._request_heartbeats()
        self._answer_reads()
        return ticket

    def lease_read(self, now: float) -> int:
        """Return the index that must be applied before serving a lease read (thesis 6.4.1).

        The caller must check that `lease_until_s` has not passed when it responds.
        """
        self._require_leadership(now)
        return self._read_index()

    def join(self, server_id: str, address: str, now: float) -> bool:
        """Add a server or change its address. Return True once it is a committed voter at that address.

        Call repeatedly: the server starts as a learner, and only one change runs at a time. Raises NotLeaderError, and
        MembershipChangeError if another server has the address.
        """
        self._require_leadership(now)
        known = self.configuration.get(server_id)
        if known is not None and known.address == address:
            return known.suffrage is Suffrage.VOTER and self.commit_index >= self.configuration_index
        owner = self.configuration.owner_of(address)
        if owner is not None and owner.id != server_id:
            raise MembershipChangeError(f"the address {address} belongs to {owner.id}; give {server_id} its own")
        if self._may_change_membership():
            suffrage = known.suffrage if known else Suffrage.STAGING
            self._change_membership(self.configuration.with_server(Member(server_id, address, suffrage)))
        return False

    def leave(self, server_id: str, now: float) -> LogPosition | None:
        """Remove a server and return the position of the configuration entry.

        None means that another change is in progress: retry. A leader may remove itself; it leads until its removal
        is committed, and then hands over (thesis 4.2.2). Raises NotLeaderError, and MembershipChangeError for a server
        that is not a member and for the last voter.
        """
        self._require_leadership(now)
        if self.configuration.get(server_id) is None:
            raise MembershipChangeError(
                f"{server_id} is not a member; the members are {', '.join(self.configuration.names)}"
            )
        remaining = self.configuration.without_server(server_id)
        if not remaining.voters:
            raise MembershipChangeError(f"{server_id} is the last voter; a cluster cannot be left without one")
        if not self._may_change_membership():
            return None
        return self._change_membership(remaining)

    def transfer_leadership(self, to: str | None, now: float) -> str:
        """Start a leadership transfer and return its target, by default the most up-to-date voter.

        The transfer is done when this node no longer leads. It has failed when `transfer_target` is None and this node
        still leads. Raises NotLeaderError, TransferInProgressError and TransferError.
        """
        self._require_leadership(now)
        if self._transfer is not None:
            raise TransferInProgressError(self._transfer.target)
        target = self._most_up_to_date_voter() if to is None else to
        if target is None or target == self.id:
            raise TransferError(
                f"{self.id} is already the leader" if to else "there is no other voter to hand leadership to"
            )
        if target not in self._memberships.voters:
            raise TransferError(f"{target} is not a voter; the voters are {', '.join(self._memberships.voters)}")
        self._transfer = PendingTransfer(target, self._now, self._now + self.timing.election_timeout_s)
        self._request_heartbeats()
        return target

    def nudge(self, peer: str, now: float) -> None:
        """Contact `peer` immediately, because the connection to it may have broken or recovered.

        A leader sends a heartbeat because its messages in flight may be lost. A follower repeats its last response
        to its leader. Both are needed: when a partition heals link by link, the first heartbeat gets through before the
        way back is open.
        """
        self._advance_clock(now)
        progress = self._progress.get(peer)
        if progress is not None:
            progress.send_again(self.log.first_index, self._now)
            progress.heartbeat_due = True
        elif peer == self.leader and self._last_response is not None:
            self._send(self._last_response)

    def report_unreachable(self, peer: str, now: float) -> None:
        """Record that the connection to `peer` broke and reconnecting failed. The peer may still be alive."""
        self._advance_clock(now)
        self._refused.pop(peer, None)
        progress = self._progress.get(peer)
        if progress is not None:
            progress.heartbeat_due = True
            self._unreachable.setdefault(peer, self._now)
        elif peer == self._contact:
            self._lost_contact_s = self._now
            if self.role is Role.FOLLOWER and self._suspicion is None:
                self._suspect(f"the connection to the leader {peer} broke")

    def describe_snapshot(self) -> SnapshotMeta:
        """Return the metadata for a snapshot at `last_applied`."""
        index = self.last_applied
        configuration_index, configuration = self._memberships.at(index)
        return SnapshotMeta(index, self.log.term_at(index), configuration, configuration_index)

    def compact(self, snapshot: Snapshot, *, first_kept: int) -> None:
        """Adopt a durable snapshot and discard the entries that it covers, keeping those from `first_kept` on.

        Ignores a snapshot older than the current one. A snapshot with the same index replaces the current one, so that
        an on-disk copy can replace an in-memory one.
        """
        current_index = self.snapshot.meta.index if self.snapshot else 0
        if snapshot.meta.index < current_index:
            return
        assert snapshot.meta.index <= self.last_applied, "the snapshot covers unapplied entries"
        self.snapshot = snapshot
        self.log.compact_to(min(first_kept - 1, snapshot.meta.index))
        self._memberships.compact_to(snapshot.meta.index)
        if snapshot.meta.index == current_index:
            return
        self._pending.transitions.append(
            SnapshotTaken(at_s=self._now, term=self.current_term, index=snapshot.meta.index)
        )

    def abandon_join(self, server_id: str, now: float) -> None:
        """Remove a learner, so that the leader does not replicate forever to a server that never responds.

        Does nothing if the server is not a learner or another change is in progress.
        """
        self._require_leadership(now)
        server = self.configuration.get(server_id)
        if server is not None and server.suffrage is Suffrage.STAGING and self._may_change_membership():
            self._change_membership(self.configuration.without_server(server_id))

    def bootstrap(self, configuration: Configuration, now: float) -> None:
        """Create a cluster: append `configuration` as entry 1 of term 1 and campaign. The node must have no state."""
        assert (self.log.last_index, self.current_term) == (0, 0), "only a node without state can bootstrap a cluster"
        assert self.id in configuration.voters
        self._advance_clock(now)
        self._set_term(1)
        self._append(EntryKind.CONFIGURATION, configuration.encode())
        self.campaign(now, reason="bootstrapping a new cluster")

    def campaign(self, now: float, *, reason: str = "an election was requested") -> None:
        """Start an election now, if this node is eligible. `reason` is logged."""
        self._advance_clock(now)
        if self.role is not LEADER and self._may_campaign():
            self._become_pre_candidate(reason)

    def take_effects(self) -> Effects:
        """Return the effects accumulated since the last call. Only `messages_before_fsync` may precede the fsync."""
        was_leader = self.role is LEADER
        if was_leader:
            self._maintain_membership()
            self._hand_over()
        is_leader = self.role is LEADER
        pending, ahead = self._pending, 0
        if is_leader:
            sends_early, already_queued = self._may_send_before_fsync(), len(pending.messages)
            self._replicate(self._commit_before_fsync() if sends_early else self.commit_index)
            ahead = len(pending.messages) - already_queued if sends_early else 0
        # A new leader must not apply entries or acknowledge writes until earlier leases expire. This holds even after
        # it is deposed.
        last = self.commit_index if self._earlier_leases_expired else self.last_applied
        if self.last_applied == last and pending.quiet:
            if not pending.messages:
                return NOTHING
            messages, pending.messages = tuple(pending.messages), []
            return Effects(messages=messages)
        self._pending = PendingEffects()
        first = pending.first_unsaved
        if is_leader or not was_leader:
            # A leader that just handed over skips this limit, so that its waiting clients get their responses.
            last = min(last, self.last_applied + self.limits.entries_applied_at_once)
        committed = self.log.between(self.last_applied + 1, last)
        self.last_applied, self._written_commit = last, self.commit_index
        return Effects(
            hard_state=self._hard_state() if pending.hard_state else None,
            snapshot=pending.snapshot,
            entries=() if first is None else self.log.between(first, self.log.last_index),
            messages=tuple(pending.messages),
            early_message_count=ahead,
            committed=committed,
            reads=tuple(pending.reads),
            transitions=tuple(pending.transitions),
            log_lines=tuple(pending.log_lines),
            has_changes=True,
        )

    def _may_send_before_fsync(self) -> bool:
        """Return whether entries may be sent before they are persisted locally.

        Peers must not see a change of role, term or membership that a crash could undo.
        """
        pending = self._pending
        return pending.first_unsaved is not None and all(type(change) is Committed for change in pending.transitions)

    def _receive_as_heartbeat(self, message: AnyMessage) -> None:
        """Treat a message as a heartbeat or heartbeat response, ignoring its payload."""
        if isinstance(message, FollowerResponse):
            self._record_response(message)
        elif isinstance(message, FROM_LEADERS) and message.sender == self.leader:
            self._note_contact(message.sender, message.lease_s)
            self._respond_to_heartbeat(message)

    # Guards

    def _check_protocol(self, message: AnyMessage) -> None:
        """Reject a message that would break an invariant, before any state changes."""
        if message.recipient != self.id or message.sender == self.id:
            raise ProtocolViolationError(f"{message.sender} sent {self.id} a message for {message.recipient}")
        if message.term < self.current_term:
            return
        if isinstance(message, AppendEntriesResponse):
            self._check_response(message)
            return
        if not isinstance(message, FROM_LEADERS):
            return
        if message.term == self.current_term and self.leader not in (None, message.sender):
            raise ProtocolViolationError(f"{message.sender} and {self.leader} both lead term {self.current_term}")
        if isinstance(message, InstallSnapshot):
            self._check_configuration(message.configuration, message.last_index)
        if not isinstance(message, AppendEntries):
            return
        for entry in message.entries:
            if entry.index <= self.commit_index and not self.log.has(entry.index, entry.term):
                raise ProtocolViolationError(f"{message.sender} would replace committed entry {entry.index}")
            if entry.kind is EntryKind.CONFIGURATION:
                self._check_configuration(entry.data, entry.index)

    def _check_response(self, response: AppendEntriesResponse) -> None:
        """Reject a response about entries never sent; a leader's log only grows (§5.3)."""
        beyond = self.role is LEADER and response.match_index > self.log.last_index
        if response.term == self.current_term and (beyond or not (response.success or response.conflict_index)):
            raise ProtocolViolationError(f"{response.sender} responded to entries that were never sent")

    def _check_configuration(self, data: bytes, index: int) -> None:
        try:
            configuration = Configuration.decode(data)
        except msgspec.MsgspecError as error:
            raise ProtocolViolationError(f"invalid configuration at index {index}: {error}") from error
        known = self.configuration.cluster_id
        if known and configuration.cluster_id != known:
            raise ProtocolViolationError(
                f"the configuration at index {index} belongs to cluster {configuration.cluster_id}"
            )

    def _require_leadership(self, now: float) -> None:
        self._require_role(now)
        if not self._lease_holds():
            raise NotLeaderError(None)

    def _require_role(self, now: float) -> None:
        self._advance_clock(now)
        if self.role is not LEADER:
            raise NotLeaderError(self.leader)


FROM_LEADERS = (AppendEntries, Heartbeat, InstallSnapshot)
HANDLERS: dict[type, Callable[[Raft, Any], None]] = {
    PreVote: Raft._on_pre_vote,
    PreVoteResponse: Raft._on_pre_vote_response,
    RequestVote: Raft._on_request_vote,
    RequestVoteResponse: Raft._on_request_vote_response,
    AppendEntries: Raft._on_append_entries,
    AppendEntriesResponse: Raft._on_append_entries_response,
    Heartbeat: Raft._on_heartbeat,
    HeartbeatResponse: Raft._on_heartbeat_response,
    InstallSnapshot: Raft._on_install_snapshot,
    InstallSnapshotResponse: Raft._on_install_snapshot_response,
    TimeoutNow: Raft._on_timeout_now,
    SteppedDown: Raft._on_stepped_down,
}
