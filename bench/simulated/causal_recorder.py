"""The events that only the simulator sees: log writes, lost and late messages, and diverging states.

Recording is slow, so the bench attaches this observer only when it replays a case to explain it.
"""

import functools
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, NamedTuple

import msgspec

from bench.core.evidence import TraceRecord
from bench.core.operations import Outcome, Response
from bench.core.timeline import Record, Stopped, select
from bench.simulated.clock import DriftingClock
from bench.simulated.digest import DigestEvent
from bench.simulated.disk import Save
from bench.simulated.invariants.ledger import Disk, parts
from bench.simulated.observer import Observer, PeerItem
from bench.simulated.requests import ClientCall
from bench.text.events import Event, EventKind, event_of, of_traces
from bench.text.phrases import short
from bench.workloads.key_value.requests import WriteRequest
from faults.phrases import listed
from node.machine.kv import Command, Decision, DeleteKey, KeyValueStore, Result, SetKey
from node.machine.state_machine import FrozenState
from node.raft import (
    AppendEntries,
    AppendEntriesResponse,
    Configuration,
    Effects,
    Entry,
    EntryKind,
    Message,
    Raft,
    RequestVote,
    RequestVoteResponse,
    Role,
    Snapshot,
    TimeoutNow,
)
from node.raft.transitions import RoleChanged
from node.rounds import ViolationLogLine

LATE_S = 0.1
"""A message that takes longer is shown with its send time."""
NOT_APPENDED = ("not leader", "no leader")
"""The error codes of a write that was never appended."""


class Sent(NamedTuple):
    message: Message
    at_s: float
    arrived_s: float | None = None
    """None if it is in flight or lost."""


class _RecordedStep(NamedTuple):
    at_s: float
    effects: Effects = Effects()
    inbox: Sequence[PeerItem] = ()
    never_led: bool = False
    """True if the node was not the leader at any point of the step."""


class ObserverGroup(Observer):
    """An observer that forwards every call to several others, in order."""

    def __init__(self, *observers: Observer) -> None:
        def forward(name: str, /, *arguments: Any, **keywords: Any) -> None:
            for observer in observers:
                getattr(observer, name)(*arguments, **keywords)

        for name in vars(Observer):
            if not name.startswith("_"):
                setattr(self, name, functools.partial(forward, name))


class CausalRecorder(Observer):
    """Collects the events of one run for its explanation."""

    def __init__(self) -> None:
        self.traces: dict[str, list[TraceRecord]] = defaultdict(list)
        """Unlike the nodes' own traces, these include the step that violated an invariant."""
        self.messages: dict[int, Sent] = {}
        """Sent messages by object identity; the simulated network does not copy them."""
        self._events: list[Event] = []
        self._added: set[Event] = set()
        self._crashes: list[tuple[float, str]] = []
        self._unsaved: dict[str, _RecordedStep] = {}
        self._disks: dict[str, Disk] = defaultdict(Disk)
        self._ever_saved: set[tuple[str, int, int]] = set()
        """Node, index and term."""
        self._processed: Counter[int] = Counter()
        """Processing counts by message; a link can deliver a message twice."""
        self._match_indexes: Counter[tuple[str, str, int]] = Counter()
        """Keyed by leader, follower and term."""
        self._write_indexes: dict[tuple[str, int], int] = {}
        """Keyed by client and sequence number."""
        self._states: dict[int, dict[str, tuple[int, bytes]]] = defaultdict(dict)
        """The term of each applied entry and the digest after it, by index and node."""
        self._divergence: Event | None = None
        self._applied: dict[str, list[tuple[float, int]]] = defaultdict(list)
        """Each node's applied index over time."""
        self._commands: dict[str, list[tuple[float, Entry]]] = defaultdict(list)
        """The commands that took effect on each node since it restored its state."""
        self._restored: dict[str, int] = {}

    def events(self, timeline: Iterable[Record] = ()) -> Iterator[Event]:
        """Yield the nodes' events, unordered, except for the kills that the timeline already has."""
        kills = {(kill.at_s, kill.node) for kill in select(timeline, Stopped)}
        for at_s, node in self._crashes:
            if (at_s, node) not in kills:
                yield event_of({"event": "stop", "at_s": at_s, "node": node})
        yield from of_traces(self.traces)
        yield from self._events
        yield from self._lost_entries()

    def first_divergence(self) -> tuple[int, ...]:
        """Return `(index,)` where the nodes' states first differ, falling back to their logs; `()` if both agree."""
        if self._divergence is not None:
            return tuple(self._divergence.entries)
        disks = [disk for disk in self._disks.values() if disk.last_index]
        last_index = max((disk.last_index for disk in disks), default=0)
        for index in range(1, last_index + 1):
            terms = {disk.terms.get(index) for disk in disks if index > disk.base_index}
            if len(terms) > 1:
                return (index,)
        return ()

    def add_state(self, node: str, keys: Iterable[str], at_s: float) -> None:
        """Add events for the node's state at `at_s`: its applied index, and the last entry that wrote each key."""
        writers: dict[str, Entry] = {}
        for done_s, command in self._commands[node]:
            if done_s <= at_s:
                writers |= {part.key: command for part in _key_changes(command)}
        for key in keys:
            if entry := writers.get(key):
                text = f"had {key} from entry {entry.index}: {_describe_entry(entry)}"
                self._events.append(Event(at_s, (node,), text, EventKind.SUMMARY))
        index = next((index for done_s, index in reversed(self._applied[node]) if done_s <= at_s), 0)
        text = f"had applied entries up to {index}" if index else "had applied nothing"
        self._events.append(Event(at_s, (node,), text, EventKind.SUMMARY, entries=(index,)))

    def add_unprocessed(self, delivered: Iterable[DigestEvent]) -> None:
        """Add events for the delivered requests that no completed step processed, as when a node crashed on one."""
        deliveries = Counter[int]()
        for at_s, node, message in delivered:
            deliveries[id(message)] += 1
            if deliveries[id(message)] <= self._processed[id(message)]:
                continue
            if isinstance(message, RequestVote):
                text = f"received a vote request for term {message.term} from {message.sender}"
                self._add_once(Event(at_s, (node,), text, EventKind.VOTE, (message.term,)), message)
            elif isinstance(message, AppendEntries) and message.entries:
                indexes = tuple(entry.index for entry in message.entries)
                text = f"received entry {listed([*map(str, indexes)])} from {message.sender} in term {message.term}"
                self._add_once(Event(at_s, (node,), text, EventKind.RECEIVED, entries=indexes), message)
                self._record_arrival(message, at_s)

    # Observer methods

    def started(self, name: str, raft: Raft, clock: DriftingClock, at_s: float) -> None:
        state = {"term": raft.current_term, "voted_for": raft.voted_for, "last_index": raft.log.last_index}
        self.traces[name].append({"event": "start", "at_s": at_s, "snapshot_index": raft.last_applied, **state})
        self.traces[name].append({**msgspec.to_builtins(raft.membership()), "at_s": at_s})
        self.restored(name, raft.last_applied, None, at_s)

    def crashed(self, name: str, at_s: float) -> None:
        self._unsaved.pop(name, None)
        self._crashes.append((at_s, name))

    def stepped(self, name: str, raft: Raft, effects: Effects, at_s: float, inbox: Sequence[PeerItem] = ()) -> None:
        for message in inbox:
            self._processed[id(message)] += 1
            if isinstance(message, Message):
                is_first_arrival = self._record_arrival(message, at_s)
                if is_first_arrival:
                    self._received(message, raft, at_s)
        self.messages.update({id(message): Sent(message, at_s) for message in effects.messages_before_fsync})
        stepped_down = any(isinstance(change, RoleChanged) and change.cause for change in effects.transitions)
        step = _RecordedStep(at_s, effects, inbox, never_led=raft.role is not Role.LEADER and not stepped_down)
        if effects.must_save:
            self._unsaved[name] = step
        else:
            self._complete(name, step, at_s)

    def saved(self, name: str, write: Save, at_s: float) -> None:
        step = self._unsaved.pop(name, _RecordedStep(at_s))
        if write.snapshot is not None:
            self._events.append(self._installed(name, write.snapshot, step))
        for entry in write.entries:
            # Installing a snapshot rewrites the whole log.
            if write.snapshot is None or (name, entry.index, entry.term) not in self._ever_saved:
                self._events.append(self._appended(name, entry, step))
                self._ever_saved.add((name, entry.index, entry.term))
            if entry.kind is EntryKind.COMMAND:
                command = Command.decode(entry.data)
                self._write_indexes[command.client_id, command.sequence] = entry.index
        self._disks[name].save(write)
        self._complete(name, step, at_s)

    def logged(self, name: str, line: str, at_s: float) -> None:
        if isinstance(line, ViolationLogLine):
            self._add_once(Event(at_s, (name,), line, EventKind.REFUSED))

    def restored(self, name: str, index: int, content: FrozenState | None, at_s: float) -> None:
        self._restored[name] = index
        self._applied[name].append((at_s, index))
        self._commands[name].clear()

    def applied(self, name: str, entry: Entry, digest: bytes, at_s: float) -> None:
        earlier = self._applied[name]
        _, last_index = earlier[-1] if earlier else (0.0, 0)
        again = " again" if entry.index <= last_index else ""
        earlier.append((at_s, entry.index))
        self._states[entry.index][name] = entry.term, digest
        others = {node: term for node, (term, other) in self._states[entry.index].items() if other != digest}
        if not others or self._divergence is not None:
            return
        nodes = listed(sorted(others))
        terms = set(others.values()) - {entry.term}
        how = f"where {nodes} had applied that of term {min(terms)}" if terms else f"and diverged from {nodes}"
        follows_snapshot = entry.index > 1 and self._restored.get(name) == entry.index - 1
        first = ", the first after its snapshot" if follows_snapshot else ""
        text = f"applied entry {entry.index} of term {entry.term}{again}{first}, {how}"
        self._divergence = Event(at_s, (name,), text, EventKind.DIVERGED, entries=(entry.index,))
        self._events.append(self._divergence)

    def performed(self, name: str, entry: Entry, result: Result, store: KeyValueStore, at_s: float) -> None:
        if result.status is Decision.DONE:
            self._commands[name].append((at_s, entry))

    def replied(self, name: str, request: ClientCall, response: Response, at_s: float) -> None:
        write = request.request
        if not isinstance(write, WriteRequest):
            return
        if response.outcome is Outcome.UNKNOWN or response.reason in NOT_APPENDED:
            return
        ok = response.outcome is Outcome.OK
        index = response.modify_index if ok else self._write_indexes.get((write.client_id, write.sequence))
        if index is not None:
            text = f"{'acknowledged' if ok else 'rejected'} client {request.client}'s {write.describe_with_sequence()}"
            self._events.append(Event(at_s, (name,), text, EventKind.RESPONSE, entries=(index,)))

    # Disk writes

    def _complete(self, name: str, step: _RecordedStep, durable_s: float) -> None:
        """Record the transitions and messages of a step that is now durable."""
        self.traces[name] += [{**msgspec.to_builtins(change), "at_s": step.at_s} for change in step.effects.transitions]
        self.messages.update({id(message): Sent(message, durable_s) for message in step.effects.messages_after_fsync})

    def _appended(self, name: str, entry: Entry, step: _RecordedStep) -> Event:
        terms = self._disks[name].terms
        index = entry.index
        verb = "rewrote" if (name, index, entry.term) in self._ever_saved else "appended"
        text = f"{verb} entry {index} of term {entry.term}"
        kind = EventKind.LOG_WRITE
        indexes = [index]
        if terms.get(index) not in (None, entry.term):
            text += f" in place of that of term {terms[index]}"
        message = next((item for item in step.inbox if isinstance(item, AppendEntries) and entry in item.entries), None)
        if message is None:
            if index > 1 and step.never_led:
                text += ", although it was not the leader"
            text += f": {_describe_entry(entry)}"
            if entry.kind is EntryKind.CONFIGURATION and index > 1:
                kind = EventKind.CONFIG_CHANGE
        else:
            text += f" from {message.sender}"
            if message.prev_log_index == index - 1 and terms.get(index - 1) not in (None, message.prev_log_term):
                text += f", although its entry {index - 1} has term {terms[index - 1]}, not {message.prev_log_term}"
                indexes.append(index - 1)
        return Event(step.at_s, (name,), text, kind, (entry.term,), indexes)

    def _installed(self, name: str, snapshot: Snapshot, step: _RecordedStep) -> Event:
        index = snapshot.meta.index
        last_index = self._disks[name].last_index
        record = {"event": "snapshot_installed", "at_s": step.at_s, "node": name, "index": index}
        event = event_of(record, electorate=snapshot.meta.configuration.voters, replaced=last_index)
        return event._replace(entries=range(1, max(index, last_index) + 1))

    # Messages

    def _record_arrival(self, message: Message, at_s: float) -> bool:
        """Record the arrival of a message. Return False for a duplicate, or if its send was not recorded."""
        sent = self.messages.get(id(message))
        if sent is None or sent.arrived_s is not None:
            return False
        self.messages[id(message)] = sent._replace(arrived_s=at_s)
        return True

    def _add_once(self, event: Event, cause: Message | None = None) -> None:
        """Add an event unless it is a duplicate. If the message `cause` arrived late, append its send time."""
        timeless = event._replace(at_s=0.0)
        if timeless in self._added:
            return
        self._added.add(timeless)
        sent = self.messages.get(id(cause))
        late = f" (sent at {sent.at_s:.4f})" if sent is not None and event.at_s - sent.at_s > LATE_S else ""
        self._events.append(event._replace(text=event.text + late))

    def _received(self, message: Message, raft: Raft, at_s: float) -> None:
        term = raft.current_term
        campaigns = raft.role in (Role.CANDIDATE, Role.LEADER)
        match message:
            case RequestVoteResponse(granted=True) if campaigns and message.term < term:
                text = f"received {message.sender}'s vote for term {message.term} in term {term}"
                self._add_once(Event(at_s, (raft.id,), text, EventKind.VOTE, (term,)), message)
            case TimeoutNow() if campaigns:
                text = f"received TimeoutNow from {message.sender}, the leader of term {message.term}"
                self._add_once(Event(at_s, (raft.id,), text, EventKind.VOTE, (term,)), message)
            case AppendEntriesResponse():
                if (mismatch := self._mismatch(message)) is not None:
                    index, claim = mismatch
                    text = f"heard that {message.sender} {claim}"
                    self._add_once(Event(at_s, (raft.id,), text, EventKind.RECEIVED, entries=(index,)), message)

    def _mismatch(self, response: AppendEntriesResponse) -> tuple[int, str] | None:
        """Return (index, description) if the response is outdated or refers to an entry on which the logs differ."""
        leader = self._disks[response.recipient]
        follower = self._disks[response.sender]
        key = response.recipient, response.sender, response.term
        matched = self._match_indexes[key]
        self._match_indexes[key] = max(matched, response.match_index)
        index = response.match_index if response.success else response.prev_log_index
        if response.success and index < matched:
            return index, f"has entry {index}, after it had confirmed entry {matched}"
        if index not in leader.terms or index <= follower.base_index:
            return None
        claim = "has" if response.success else "rejects the entries after"
        if not response.success and index not in follower.terms:
            index = response.conflict_index - 1
            claim = "ends with"
        leader_term = leader.terms.get(index, "none")
        follower_term = follower.terms.get(index, "none")
        if leader_term == follower_term:
            return None
        return index, f"{claim} entry {index} (term {leader_term} on the leader, {follower_term} on the follower)"

    def _lost_entries(self) -> Iterator[Event]:
        """Yield an event for each entry that was sent to nodes that never stored it."""
        missed: dict[tuple[str, int, int], dict[str, float]] = defaultdict(dict)
        for message, at_s, arrived_s in self.messages.values():
            if not isinstance(message, AppendEntries) or arrived_s is not None:
                continue
            for entry in message.entries:
                if (message.recipient, entry.index, entry.term) not in self._ever_saved:
                    missed[message.sender, entry.index, entry.term].setdefault(message.recipient, at_s)
        for (sender, index, term), targets in missed.items():
            text = f"sent entry {index} of term {term} to {listed(sorted(targets))}, where it did not arrive"
            yield Event(
                min(targets.values()), (sender,), text, EventKind.LOST, entries=(index,), unreached=tuple(targets)
            )


def _describe_entry(entry: Entry) -> str:
    if entry.kind is EntryKind.NOOP:
        return "no-op"
    if entry.kind is EntryKind.CONFIGURATION:
        members = Configuration.from_entry(entry)
        learners = f", learners {listed(members.learners)}" if members.learners else ""
        return f"voters {listed(members.voters)}{learners}"
    return "; ".join(map(_describe_change, _key_changes(entry)))


def _describe_change(change: SetKey | DeleteKey) -> str:
    return f"put {change.key} = {short(change.value)}" if isinstance(change, SetKey) else f"delete {change.key}"


def _key_changes(entry: Entry) -> tuple[SetKey | DeleteKey, ...]:
    return parts(Command.decode(entry.data).operation)
