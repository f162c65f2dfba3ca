"""The state that invariants need across events and crashes, and the `note_...` methods that update it."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

import msgspec

from bench.backends.simulated import observer
from bench.backends.simulated.clock import DriftingClock
from bench.backends.simulated.disk import Content, DiskWrite
from bench.checkers.traces.transitions import TraceChecker
from node.machine.kv import Batch, Command, DeleteKey, KeyValueStore, Result, SetKey, Value
from node.raft import (
    AppendEntries,
    AppendEntriesResponse,
    Configuration,
    Effects,
    Entry,
    EntryKind,
    Heartbeat,
    InstallSnapshot,
    Log,
    Message,
    PreVoteResponse,
    Raft,
    RequestVoteResponse,
    Snapshot,
    SteppedDown,
    TimeoutNow,
)
from node.raft.transitions import Role
from node.rounds import PeerUnreachable

STORM_WINDOW_S = 5.0
"""The period over which an idle server's sends are counted. Without one, heartbeats alone would reach any limit."""


@dataclass(slots=True)
class Disk:
    """A server's durable state."""

    term: int = 0
    voted_for: str | None = None
    base_index: int = 0
    terms: dict[int, int] = field(default_factory=dict)
    """The term of each entry after the snapshot."""
    last_index: int = 0
    snapshot_index: int = 0
    """The last index of the newest snapshot, local or installed."""

    def holds(self, index: int, term: int) -> bool:
        return index <= self.base_index or self.terms.get(index) == term

    def save(self, write: DiskWrite) -> None:
        if write.hard_state is not None:
            self.term = write.hard_state.current_term
            self.voted_for = write.hard_state.voted_for
        if write.snapshot is not None:
            self.base_index = write.snapshot.meta.index
            self.last_index = write.snapshot.meta.index
            self.terms.clear()
            self.keep(write.snapshot)
        for entry in write.entries:
            while self.last_index >= entry.index:
                self.terms.pop(self.last_index, None)
                self.last_index -= 1
            self.terms[entry.index] = entry.term
            self.last_index = entry.index

    def keep(self, snapshot: Snapshot) -> None:
        self.snapshot_index = max(self.snapshot_index, snapshot.meta.index)


@dataclass(slots=True)
class ServerState:
    """The last observed state of a running server."""

    name: str
    raft: Raft
    clock: DriftingClock
    role: Role = Role.FOLLOWER
    term: int = 0
    matches: Mapping[str, int] = field(default_factory=dict)
    voters: tuple[str, ...] = ()
    configuration_index: int = 0
    contact: str = ""
    """The leader that last contacted this server, or the candidate that it has voted for since."""
    contact_s: float = -math.inf
    """Local time of that contact; -inf once that leader disconnects or steps down."""
    lost_s: dict[str, float] = field(default_factory=dict)
    """Local time of the last lost connection to each peer."""
    last_vote: tuple[str, int] = ("", 0)
    """Candidate and term."""
    lease_until_s: float = -math.inf
    """The end of the lease that it last traced, on its own clock."""
    sends_without_progress: int = 0
    """Steps in the current window that sent messages. New entries and client requests reset the count."""
    window_start_s: float = 0.0

    def note_heard(self, leader: str, now_s: float) -> None:
        """Record contact with a leader.

        A message just after a lost connection may predate the loss, so it does not restart the timeout.
        """
        self.contact = leader
        if now_s >= self.lost_s.get(leader, -math.inf) + self.raft.timing.round_trip_s:
            self.contact_s = now_s

    def note_leader_signal(self, item: observer.PeerItem, now_s: float) -> None:
        """Track the current leader through heartbeats, and clear the contact time if it may be gone."""
        if isinstance(item, Heartbeat):
            if item.term >= self.term:
                self.contact = item.sender
        elif isinstance(item, PeerUnreachable):
            self.lost_s[item.peer] = now_s
            if item.peer == self.contact:
                self.contact_s = -math.inf
        elif isinstance(item, SteppedDown) and item.sender == self.contact:
            self.contact_s = -math.inf


class ServerStep(msgspec.Struct, gc=False):
    """One step of a server. `before` holds the previous state until the step is recorded."""

    before: ServerState
    name: str
    now_s: float
    """Local time of the step, before its fsync."""
    role: Role
    term: int
    voted_for: str | None
    commit_index: int
    log: Log
    matches: Mapping[str, int]
    voters: tuple[str, ...]
    configuration_index: int
    effects: Effects
    inbox: Sequence[observer.PeerItem] = ()
    """Input from peers, in order."""

    def became_leader(self) -> bool:
        before = self.before
        return self.role is Role.LEADER and (before.role is not Role.LEADER or before.term != self.term)


class AppliedCommand(NamedTuple):
    """A command and its outcome."""

    log_index: int
    client_id: str
    sequence: int
    keys: tuple[str, ...]
    result: Result
    values: tuple[Value | None, ...]
    """The value of each key afterwards; None if the key is absent."""

    @classmethod
    def of(cls, entry: Entry, result: Result, store: KeyValueStore) -> AppliedCommand:
        command = Command.decode(entry.data)
        keys = tuple([part.key for part in parts(command.operation)])
        values = tuple([store.get(key) for key in keys])
        return cls(entry.index, command.client_id, command.sequence, keys, result, values)


@dataclass(slots=True)
class Ledger:
    """The state that invariants accumulate over a run."""

    servers: dict[str, ServerState] = field(default_factory=dict)
    """The running servers."""
    traces: TraceChecker = field(default_factory=TraceChecker)
    pre_votes: dict[tuple[str, int], set[str]] = field(default_factory=dict)
    """The servers that granted a pre-vote, by candidate and term."""
    transfer_targets: set[tuple[str, int]] = field(default_factory=set)
    """Recipients of TimeoutNow, with the term in which they may campaign."""
    entries: dict[tuple[int, int], tuple[int, Entry]] = field(default_factory=dict)
    """(index, term) -> (term of the preceding entry, entry)."""
    committed: list[int] = field(default_factory=lambda: [0])
    """The term of the committed entry at each index."""
    committed_in: dict[int, int] = field(default_factory=dict)
    """The highest index committed during each term."""
    configurations: list[tuple[int, tuple[str, ...]]] = field(default_factory=list)
    """Index and voters of each committed configuration."""
    checksums: dict[int, bytes] = field(default_factory=dict)
    """State machine checksums by index."""
    applied: dict[int, AppliedCommand] = field(default_factory=dict)
    """The first outcome of the command at each index."""
    writes: dict[tuple[str, int], AppliedCommand] = field(default_factory=dict)
    """The first outcome of each write, by client and sequence number."""
    sequences: dict[str, int] = field(default_factory=dict)
    """The latest sequence of each client."""
    values: dict[str, Value | None] = field(default_factory=dict)
    disks: dict[str, Disk] = field(default_factory=dict)
    wiped: set[str] = field(default_factory=set)
    """Servers that have lost a disk. Raft assumes stable storage (Figure 2), so some invariants exempt them."""
    drift_is_bounded: bool = True
    """Whether clock drift has stayed within what leases tolerate."""

    @property
    def commit_index(self) -> int:
        return len(self.committed) - 1

    def configurations_since(self, index: int) -> Iterator[Configuration]:
        """Yield the committed configurations that were active at `index` or later, newest first."""
        for entry_index, _ in reversed(self.configurations):
            _, entry = self.entries[entry_index, self.committed[entry_index]]
            yield Configuration.from_entry(entry)
            if entry_index <= index:
                return

    def is_retry(self, applied: AppliedCommand) -> bool:
        """Return whether the write's client has already used this sequence number or a later one."""
        return 0 < applied.sequence <= self.sequences.get(applied.client_id, 0)

    # Steps

    def note_votes(self, step: ServerStep) -> None:
        """Record granted votes, granted pre-votes and leadership transfers."""
        before = step.before
        for message in step.effects.messages:
            if isinstance(message, RequestVoteResponse) and message.granted:
                before.note_heard(message.recipient, step.now_s)
                before.last_vote = message.recipient, message.term
            elif isinstance(message, PreVoteResponse) and message.granted:
                self.pre_votes.setdefault((message.recipient, message.next_term), set()).add(step.name)
            elif isinstance(message, TimeoutNow):
                self.transfer_targets.add((message.recipient, message.term + 1))

    def note_contact(self, step: ServerStep) -> None:
        """Record leader contact, even if the entries were rejected. A vote in a later term takes precedence."""
        _, voted_in = step.before.last_vote
        for item in step.inbox:
            if isinstance(item, (Heartbeat, PeerUnreachable, SteppedDown)):
                step.before.note_leader_signal(item, step.now_s)
            elif isinstance(item, (AppendEntries, InstallSnapshot)) and item.term >= voted_in:
                is_from_leader = item.term == step.term or any(accepts(sent, item) for sent in step.effects.messages)
                if is_from_leader:
                    step.before.note_heard(item.sender, step.now_s)

    def note_entries(self, step: ServerStep) -> None:
        entries = step.effects.entries
        previous = step.log.term_at(entries[0].index - 1)
        for entry in entries:
            self.entries.setdefault((entry.index, entry.term), (previous, entry))
            previous = entry.term

    def note_commits(self, step: ServerStep) -> None:
        """Record the entries that no server had committed before."""
        for index in range(self.commit_index + 1, step.commit_index + 1):
            entry = step.log[index]
            self.committed.append(entry.term)
            self.committed_in[step.term] = index
            if entry.kind is EntryKind.CONFIGURATION:
                self.configurations.append((index, Configuration.from_entry(entry).voters))

    def note_matches(self, step: ServerStep) -> None:
        step.before.matches = step.matches

    def note_state(self, step: ServerStep) -> None:
        before = step.before
        before.role = step.role
        before.term = step.term
        before.configuration_index = step.configuration_index
        before.voters = step.voters
        if step.role is not Role.LEADER:
            before.lease_until_s = -math.inf

    # Restarts and disks

    def note_start(self, name: str, raft: Raft, clock: DriftingClock) -> None:
        self.disks.setdefault(name, Disk())
        self.servers[name] = ServerState(
            name,
            raft,
            clock,
            term=raft.current_term,
            voters=raft.configuration.voters,
            configuration_index=raft.configuration_index,
            last_vote=(raft.voted_for or "", raft.current_term),
        )

    def note_new_disk(self, name: str, content: Content) -> None:
        """Record a wipe, or a rollback to a backup, which also counts as losing the disk."""
        self.wiped.add(name)
        self.traces.lose_disk(name)
        disk = Disk(base_index=content.base_index, last_index=content.base_index)
        self.disks[name] = disk
        disk.save(DiskWrite(content.hard_state, tuple(content.entries)))
        if content.snapshot is not None:
            disk.keep(content.snapshot)

    # Commands and message counts

    def note_applied(self, applied: AppliedCommand) -> None:
        """Record a command's outcome. Called once per index, in order, for the first server that applies it."""
        self.applied[applied.log_index] = applied
        if self.is_retry(applied):
            return
        self.values.update(zip(applied.keys, applied.values, strict=True))
        if applied.sequence:
            self.sequences[applied.client_id] = applied.sequence
            self.writes[applied.client_id, applied.sequence] = applied

    def note_send(self, name: str, effects: Effects, at_s: float) -> None:
        server = self.servers[name]
        if effects.entries or at_s > server.window_start_s + STORM_WINDOW_S:
            server.sends_without_progress = 0
            server.window_start_s = at_s
        server.sends_without_progress += 1


# Helpers


def accepts(message: Message, item: observer.PeerItem) -> bool:
    """Return whether `message` is the successful response to the AppendEntries `item`.

    Servers resend old responses when a connection closes; those do not prove leader contact.
    """
    return (
        isinstance(message, AppendEntriesResponse)
        and isinstance(item, AppendEntries)
        and message.success
        and (message.recipient, message.sent_at_s) == (item.sender, item.sent_at_s)
    )


def parts(operation: SetKey | DeleteKey | Batch) -> tuple[SetKey | DeleteKey, ...]:
    return operation.operations if isinstance(operation, Batch) else (operation,)
