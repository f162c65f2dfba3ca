"""The state that invariants need across events and crashes, and the `note_...` functions that update it."""

from __future__ import annotations

import hashlib
import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

import msgspec

from bench.checkers.traces import TraceChecker
from bench.simulated import observer
from bench.simulated.clock import DriftingClock
from node.machine.kv import Batch, Command, DeleteKey, KeyValueStore, Result, SetKey, Value
from node.raft import (
    AppendEntries,
    AppendEntriesResponse,
    Configuration,
    Effects,
    Entry,
    EntryKind,
    HardState,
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
from node.raft.snapshot import Data
from node.raft.transitions import Role
from node.server import Lost

COUNTED_S = 5.0
"""For so long the rounds of a server are counted together."""


@dataclass(slots=True)
class Disk:
    """What a server has synced; this survives its crashes."""

    term: int = 0
    voted_for: str | None = None
    base_index: int = 0
    terms: dict[int, int] = field(default_factory=dict)
    """The term of each entry after the snapshot."""
    last_index: int = 0
    snapshot_index: int = 0
    """The last index that its newest snapshot includes, its own or a leader's."""

    def holds(self, index: int, term: int) -> bool:
        return index <= self.base_index or self.terms.get(index) == term

    def save(self, hard_state: HardState | None, entries: Sequence[Entry], snapshot: Snapshot | None) -> None:
        if hard_state is not None:
            self.term, self.voted_for = hard_state.current_term, hard_state.voted_for
        if snapshot is not None:
            self.base_index = self.last_index = snapshot.meta.index
            self.terms.clear()
            self.keep(snapshot)
        for entry in entries:
            while self.last_index >= entry.index:
                self.terms.pop(self.last_index, None)
                self.last_index -= 1
            self.terms[entry.index] = entry.term
            self.last_index = entry.index

    def keep(self, snapshot: Snapshot) -> None:
        self.snapshot_index = max(self.snapshot_index, snapshot.meta.index)


@dataclass(slots=True)
class Watched:
    """What was last seen of a running server."""

    name: str
    raft: Raft
    clock: DriftingClock
    role: Role = Role.FOLLOWER
    term: int = 0
    matches: Mapping[str, int] = field(default_factory=dict)
    voters: tuple[str, ...] = ()
    configuration_index: int = 0
    contact: str = ""
    """The leader that it last heard, or the candidate that it voted for since."""
    contact_s: float = -math.inf
    """When that was, by its own clock; -inf once it has reason to believe that this one leads no more."""
    lost_s: dict[str, float] = field(default_factory=dict)
    """When it was last told that its connection to each other server was lost."""
    last_vote: tuple[str, int] = ("", 0)
    """The candidate, and the term."""
    lease_until_s: float = -math.inf
    """The end of the lease that it last traced, on its own clock."""
    rounds: int = 0
    """In how many it has sent something since it last wrote an entry or was asked something, within `COUNTED_S`."""
    counted_since_s: float = 0.0


class Step(msgspec.Struct, gc=False):
    """A round of a server, as values; `before` is the server as it was, until the round is noted."""

    before: Watched
    name: str
    now_s: float
    """What the server's own clock read when it took the step, before it was durable."""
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
    """What it heard of its peers, in order."""

    def begins_reign(self) -> bool:
        """Whether it leads now, and did not lead in this term before."""
        before = self.before
        return self.role is Role.LEADER and (before.role is not Role.LEADER or before.term != self.term)


class Performed(NamedTuple):
    """What came of a command."""

    log_index: int
    client_id: str
    sequence: int
    keys: tuple[str, ...]
    result: Result
    values: tuple[Value | None, ...]
    """The value of each key afterwards; None if the key is absent."""

    @classmethod
    def of(cls, entry: Entry, result: Result, store: KeyValueStore) -> Performed:
        """What came of the command in an entry, by its `result` and by what the `store` has now."""
        command = Command.decode(entry.data)
        keys = tuple([part.key for part in parts(command.operation)])
        values = tuple([store.get(key) for key in keys])
        return cls(entry.index, command.client_id, command.sequence, keys, result, values)


@dataclass(slots=True)
class Ledger:
    """What the whole history has shown, crashes and all."""

    servers: dict[str, Watched] = field(default_factory=dict)
    """The running ones."""
    traces: TraceChecker = field(default_factory=TraceChecker)
    pre_votes: dict[tuple[str, int], set[str]] = field(default_factory=dict)
    """The servers that said they would vote for a server in a term."""
    told_to_stand: set[tuple[str, int]] = field(default_factory=set)
    """Candidates to whom leadership was transferred, with the term they stood in."""
    entries: dict[tuple[int, int], tuple[int, Entry]] = field(default_factory=dict)
    """By index and term: the term of the entry before, and the entry."""
    committed: list[int] = field(default_factory=lambda: [0])
    """The term of the committed entry at each index."""
    committed_in: dict[int, int] = field(default_factory=dict)
    """By the term of the leader that was the first to commit: the last index it committed."""
    configurations: list[tuple[int, tuple[str, ...]]] = field(default_factory=list)
    """The committed ones, as index and voters."""
    contents: dict[int, bytes] = field(default_factory=dict)
    """The checksum of their content at each index where it was looked at."""
    performed: dict[int, Performed] = field(default_factory=dict)
    """What came of the command at an index when it was first performed."""
    writes: dict[tuple[str, int], Performed] = field(default_factory=dict)
    """By client and sequence, what came of a write where it first stood."""
    sequences: dict[str, int] = field(default_factory=dict)
    """The latest sequence of each client."""
    values: dict[str, Value | None] = field(default_factory=dict)
    """The latest value of each key."""
    disks: dict[str, Disk] = field(default_factory=dict)
    copies: dict[str, Disk] = field(default_factory=dict)
    """Of disks that may be brought back."""
    wiped: set[str] = field(default_factory=set)
    """Servers that once lost their disk. Raft relies on stable storage (Figure 2), so less is asked of them."""
    clocks_alike: bool = True
    """Whether leases have ended in time, as far as that depends on clocks."""

    @property
    def commit_index(self) -> int:
        return len(self.committed) - 1

    def configurations_since(self, index: int) -> Iterator[Configuration]:
        """The committed configurations that were in force at `index` or later, newest first."""
        for stands_at, _ in reversed(self.configurations):
            yield Configuration.from_entry(self.entries[stands_at, self.committed[stands_at]][1])
            if stands_at <= index:
                return

    def repeats(self, done: Performed) -> bool:
        """Whether its client had already written this, or something later: such a write stands in the log again."""
        return 0 < done.sequence <= self.sequences.get(done.client_id, 0)


# What servers do, round by round


def note_votes(ledger: Ledger, step: Step) -> None:
    """Votes, pre-votes, and candidates that a leader told to stand in the term after its own."""
    before = step.before
    for message in step.effects.messages:
        if isinstance(message, RequestVoteResponse) and message.granted:
            note_heard(before, message.recipient, step.now_s)
            before.last_vote = message.recipient, message.term
        elif isinstance(message, PreVoteResponse) and message.granted:
            ledger.pre_votes.setdefault((message.recipient, message.next_term), set()).add(step.name)
        elif isinstance(message, TimeoutNow):
            ledger.told_to_stand.add((message.recipient, message.term + 1))


def note_contact(ledger: Ledger, step: Step) -> None:
    """That a server heard from a leader, even if the entries did not fit its log. A vote that it gave in a later term
    came after that."""
    _, voted_in = step.before.last_vote
    for item in step.inbox:
        if isinstance(item, (Heartbeat, Lost, SteppedDown)):
            note_doubt(step.before, item, step.now_s)
        elif (
            isinstance(item, (AppendEntries, InstallSnapshot))
            and item.term >= voted_in
            and (item.term == step.term or any(accepts(message, item) for message in step.effects.messages))
        ):
            note_heard(step.before, item.sender, step.now_s)


def note_heard(server: Watched, leader: str, now_s: float) -> None:
    """What comes soon after the connection to its sender was lost may have been on its way before. It does not bind the
    server for long, and nobody is judged by it."""
    server.contact = leader
    if now_s >= server.lost_s.get(leader, -math.inf) + server.raft.timing.round_trip_s:
        server.contact_s = now_s


def note_doubt(server: Watched, item: observer.PeerItem, now_s: float) -> None:
    """Whom a server follows, be it by heartbeats alone, and whether it is told that this one may lead no more."""
    if isinstance(item, Heartbeat):
        if item.term >= server.term:
            server.contact = item.sender
    elif isinstance(item, Lost):
        server.lost_s[item.peer] = now_s
        if item.peer == server.contact:
            server.contact_s = -math.inf
    elif isinstance(item, SteppedDown) and item.sender == server.contact:
        server.contact_s = -math.inf


def note_entries(ledger: Ledger, step: Step) -> None:
    entries = step.effects.entries
    previous = step.log.term_at(entries[0].index - 1)
    for entry in entries:
        ledger.entries.setdefault((entry.index, entry.term), (previous, entry))
        previous = entry.term


def note_commits(ledger: Ledger, step: Step) -> None:
    """Record the entries that no server had committed before."""
    for index in range(ledger.commit_index + 1, step.commit_index + 1):
        entry = step.log[index]
        ledger.committed.append(entry.term)
        ledger.committed_in[step.term] = index
        if entry.kind is EntryKind.CONFIGURATION:
            ledger.configurations.append((index, Configuration.from_entry(entry).voters))


def note_matches(ledger: Ledger, step: Step) -> None:
    step.before.matches = step.matches


def note_state(ledger: Ledger, step: Step) -> None:
    before = step.before
    before.role, before.term = step.role, step.term
    before.configuration_index, before.voters = step.configuration_index, step.voters
    if step.role is not Role.LEADER:
        before.lease_until_s = -math.inf


# What becomes of servers and of their disks


def note_start(ledger: Ledger, name: str, raft: Raft, clock: DriftingClock) -> None:
    ledger.disks.setdefault(name, Disk())
    ledger.servers[name] = Watched(
        name,
        raft,
        clock,
        term=raft.current_term,
        voters=raft.configuration.voters,
        configuration_index=raft.configuration_index,
        last_vote=(raft.voted_for or "", raft.current_term),
    )


def note_wipe(ledger: Ledger, name: str) -> None:
    ledger.wiped.add(name)
    ledger.disks.pop(name, None)
    ledger.traces.lose_disk(name)


def note_copy(ledger: Ledger, name: str) -> None:
    disk = ledger.disks.get(name, Disk())
    ledger.copies[name] = replace(disk, terms=dict(disk.terms))


def note_older(ledger: Ledger, name: str) -> None:
    """It has forgotten what it promised since."""
    copy = ledger.copies[name]
    note_wipe(ledger, name)
    ledger.disks[name] = replace(copy, terms=dict(copy.terms))


# Commands and message counts


def note_performed(ledger: Ledger, done: Performed) -> None:
    """Called once for each index, in order, for the server that performs it first."""
    ledger.performed[done.log_index] = done
    if ledger.repeats(done):
        return
    ledger.values.update(zip(done.keys, done.values, strict=True))
    if done.sequence:
        ledger.sequences[done.client_id] = done.sequence
        ledger.writes[done.client_id, done.sequence] = done


def note_round(ledger: Ledger, name: str, effects: Effects, at_s: float) -> None:
    server = ledger.servers[name]
    if effects.entries or at_s > server.counted_since_s + COUNTED_S:
        server.rounds, server.counted_since_s = 0, at_s
    server.rounds += 1


# How events are read, for judging and for noting


def accepts(message: Message, item: observer.PeerItem) -> bool:
    """Whether `message` says that an `item` of its round's inbox fits the log. An answer of an earlier round is sent
    again when a connection ends, and is no contact."""
    return (
        isinstance(message, AppendEntriesResponse)
        and isinstance(item, AppendEntries)
        and message.success
        and (message.recipient, message.sent_at_s) == (item.sender, item.sent_at_s)
    )


def checksum(content: Data) -> bytes:
    return hashlib.blake2b(content, digest_size=16).digest()


def parts(operation: SetKey | DeleteKey | Batch) -> tuple[SetKey | DeleteKey, ...]:
    return operation.operations if isinstance(operation, Batch) else (operation,)
