"""An observer that writes down what led to what: every round, what it was told, and what became of its messages.

Only `explain` plays a case with it, so that exploring does not pay for it. It sees what the invariants see, and before
they do: what breaks a promise is written down too.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

import msgspec

from bench.evidence import Record
from bench.happened import DOWN, of_traces
from bench.operations import Outcome, Writing
from bench.simulated.chronicle import Happening
from bench.simulated.clock import DriftingClock
from bench.simulated.invariants.ledger import Disk
from bench.simulated.observer import Observer, PeerItem
from bench.simulated.requests import Replied
from bench.story import Arrow, Event, Kind
from bench.verdict import Finding
from bench.words import listed, question, short
from node.machine.kv import Batch, Command, Decision, DeleteKey, KeyValueStore, Result, SetKey
from node.machine.state_machine import Frozen
from node.raft import (
    AppendEntries,
    AppendEntriesResponse,
    Configuration,
    Effects,
    Entry,
    EntryKind,
    HardState,
    InstallSnapshot,
    Message,
    Raft,
    RequestVote,
    RequestVoteResponse,
    Role,
    Snapshot,
    TimeoutNow,
    Transition,
)
from node.raft.transitions import RoleChanged
from node.server import Refusal

LATE_S = 0.1
"""A message that takes longer is told with when it was sent."""
NOT_TAKEN = ("not leader", "no leader")
"""Why a node refuses a write that it did not take on."""
JUST_SENT_S = 0.05
"""What was sent so shortly before the end was not lost, but on its way."""


class Sent(NamedTuple):
    message: Message
    at_s: float
    arrived_s: float | None = None
    """None while it is under way, and for ever if it was lost."""


class Applied(NamedTuple):
    term: int
    digest: bytes
    """Of everything applied up to there."""


class _Round(NamedTuple):
    """A node's step, until it is durable."""

    effects: Effects | None = None
    at_s: float = 0.0
    inbox: Sequence[PeerItem] = ()
    led: bool = False
    """Whether the node led in it."""


class Both(Observer):
    """Tells several observers of everything, one after the other."""

    def __init__(self, *observers: Observer) -> None:
        for name in vars(Observer):
            if not name.startswith("_"):
                setattr(self, name, _to_each([getattr(observer, name) for observer in observers]))


def _to_each(told: Sequence[Callable[..., None]]) -> Callable[..., None]:
    def tell(*arguments: Any, **named: Any) -> None:
        for each in told:
            each(*arguments, **named)

    return tell


class Scribe(Observer):
    def __init__(self) -> None:
        self._traces: dict[str, list[Record]] = defaultdict(list)
        self._pending: dict[str, _Round] = {}
        """Rounds that are not durable yet; nobody has heard of them."""
        self._sent: dict[int, Sent] = {}
        """What was sent and has not arrived, by the identity of the message, which travels as it is."""
        self._arrived: dict[int, Sent] = {}
        self._events: list[Event] = []
        self._disks: dict[str, Disk] = defaultdict(Disk)
        self._ballots: dict[tuple[str, int], list[Arrow]] = defaultdict(list)
        """The votes that have reached a candidate in a term."""
        self._candidates: dict[tuple[str, str, int], RequestVote] = {}
        """What a voter first heard of a candidate's log in a term."""
        self._held: set[tuple[str, int, int]] = set()
        """Which node ever saved which entry, by index and term."""
        self._taken_in: Counter[int] = Counter()
        """How often each message was: a link may bring it twice."""
        self._matched: dict[tuple[str, str, int], int] = defaultdict(int)
        """How much of its log a leader knows another to have, by leader, follower and term."""
        self._heard: set[tuple[str, str]] = set()
        """What leaders heard of others' logs that is not so, and what nodes refused. They hear it again and again."""
        self._stands_at: dict[tuple[str, int], int] = {}
        """Where each write stands in the log, by its client and sequence."""
        self._applied: dict[int, dict[str, Applied]] = defaultdict(dict)
        """What each node made of the log up to an index."""
        self._apart: Event | None = None
        """The first time that a node applied an entry and came to another state than others had."""
        self._state: dict[str, int] = {}
        """Up to where each node has applied its log."""
        self._changed: dict[tuple[str, str], list[tuple[float, Entry]]] = defaultdict(list)
        """Which entries changed a key on a node, and when it applied them."""
        self._restored: dict[str, int] = {}
        """The snapshot that each has its state from."""
        self._now_s = 0.0

    def events(self, arrived: Iterable[Happening] = ()) -> Iterator[Event]:
        """Everything that happened to nodes, in no order. `arrived` is what reached them last: a message in a round
        that was never over is told of from there."""
        last = list(self._at_the_last(arrived))
        yield from (event._replace(arrows=self._votes(event)) for event in of_traces(self._traces))
        yield from self._events
        yield from last
        yield from self._lost()
        if self._apart is not None:
            yield self._apart

    def messages(self) -> Iterator[Sent]:
        """Every message that a node sent, in no order."""
        yield from self._arrived.values()
        yield from self._sent.values()

    def traces(self) -> dict[str, tuple[Record, ...]]:
        """What each node would have traced by now."""
        return {node: tuple(trace) for node, trace in self._traces.items()}

    def parted(self) -> tuple[int, ...]:
        """The first index up to which two nodes applied something else; or else, the first at which their logs differ,
        or of which only some have an entry. None if there is none."""
        if self._apart is not None:
            return tuple(self._apart.entries)
        disks = [disk for disk in self._disks.values() if disk.last_index]
        for index in range(1, max((disk.last_index for disk in disks), default=0) + 1):
            if len({disk.terms.get(index) for disk in disks if index > disk.base_index}) > 1:
                return (index,)
        return ()

    def where_from(self, finding: Finding, at_s: float) -> Iterator[Event]:
        """For each key of the finding, the entry from which each node that is named had it by then, if it was applied
        there one by one."""
        for key in finding.keys:
            for (name, changed), entries in self._changed.items():
                before = [entry for applied_s, entry in entries if applied_s <= at_s]
                if changed == key and before and name in finding.nodes[:1]:
                    did = f"had {key} from entry {before[-1].index}: {_content(before[-1])}"
                    yield Event(at_s, (name,), did, Kind.MEANWHILE)

    # What it is told

    def started(self, name: str, raft: Raft, clock: DriftingClock, at_s: float) -> None:
        found = {"term": raft.current_term, "voted_for": raft.voted_for, "last_index": raft.log.last_index}
        found |= {"snapshot_index": raft.last_applied}
        self._traces[name].append({"event": "start", "at_s": at_s, **found})
        self._traces[name].append({**msgspec.to_builtins(raft.membership()), "at_s": at_s})
        self.held(name, raft.last_applied, None, at_s)
        self._events.append(self._stood_at(name, at_s))

    def crashed(self, name: str, at_s: float) -> None:
        """Told in the words that the bench has for a node that it kills: so both are told as one."""
        self._pending.pop(name, None)
        self._events.append(Event(at_s, (name,), DOWN, Kind.DOWN))

    def stepped(self, name: str, raft: Raft, effects: Effects, at_s: float, inbox: Sequence[PeerItem] = ()) -> None:
        self._now_s = at_s
        for message in inbox:
            self._taken_in[id(message)] += 1
            sent = self._sent.pop(id(message), None)
            if sent is not None:
                self._arrived[id(message)] = sent._replace(arrived_s=at_s)
                self._events += HEARD.get(type(message), _nothing)(self, message, raft, at_s)
        for message in effects.messages:
            if isinstance(message, RequestVoteResponse) and message.granted:
                self._events += self._misjudged(message, raft, at_s)
        led = raft.role is Role.LEADER or any(map(_ends_reign, effects.transitions))
        made = _Round(effects, at_s, inbox, led)
        for message in effects.at_once:
            self._sent[id(message)] = Sent(message, at_s)
        if effects.must_save:
            self._pending[name] = made
        else:
            self._note(name, made, at_s)

    def saved(
        self, name: str, hard_state: HardState | None, entries: Sequence[Entry], snapshot: Snapshot | None, at_s: float
    ) -> None:
        made = self._pending.pop(name, None)
        if snapshot is not None:
            self._events.append(self._installed(name, snapshot, made or _Round(at_s=at_s)))
        # With a snapshot the whole log is written again.
        new = [entry for entry in entries if snapshot is None or (name, entry.index, entry.term) not in self._held]
        self._events += [self._saved(name, entry, made or _Round(at_s=at_s)) for entry in new]
        self._disks[name].save(hard_state, entries, snapshot)
        if made is not None:
            self._note(name, made, at_s)

    def said(self, name: str, words: str, at_s: float) -> None:
        """A message that breaks a promise is refused again and again, and told of once."""
        if isinstance(words, Refusal) and (name, words) not in self._heard:
            self._heard.add((name, words))
            self._events.append(Event(at_s, (name,), words, Kind.REFUSED))

    def held(self, name: str, index: int, content: Frozen | None, at_s: float) -> None:
        self._restored[name] = self._state[name] = index
        for changed in self._changed:
            if changed[0] == name:
                self._changed[changed].clear()

    def applied(self, name: str, entry: Entry, digest: bytes, at_s: float) -> None:
        again = " again" if entry.index <= self._state.get(name, 0) else ""
        self._state[name] = entry.index
        self._events.append(self._stood_at(name, at_s))
        there = self._applied[entry.index]
        others = {node: done for node, done in there.items() if node != name and done.digest != digest}
        there[name] = Applied(entry.term, digest)
        if not others or self._apart is not None:
            return
        terms = sorted({done.term for done in others.values()} - {entry.term})
        how = f"where {{}} had applied that of term {terms[0]}" if terms else "and came to another state than {} had"
        first = ", the first after its snapshot" if self._restored.get(name) == entry.index - 1 > 0 else ""
        did = f"applied entry {entry.index} of term {entry.term}{again}{first}, {how.format(listed(sorted(others)))}"
        self._apart = Event(at_s, (name,), did, Kind.APART, entries=(entry.index,))

    def performed(self, name: str, entry: Entry, result: Result, store: KeyValueStore, at_s: float) -> None:
        if result.status is Decision.DONE:
            for part in _parts(entry):
                self._changed[name, part.key].append((at_s, entry))

    def replied(self, name: str, replied: Replied) -> None:
        told, asked = replied.told, replied.request.asked
        if not isinstance(asked, Writing) or told.outcome is Outcome.UNKNOWN or told.reason in NOT_TAKEN:
            return
        done, index = told.outcome is Outcome.OK, told.modify_index
        if not done:
            index = self._stands_at.get((asked.client_id, asked.sequence))
        if index is not None:
            did = f"told client {replied.request.client} that it was {'' if done else 'not '}done: {question(asked)}"
            self._events.append(Event(replied.at_s, (name,), did, Kind.ANSWER, entries=(index,)))

    # What it makes of a round

    def _stood_at(self, name: str, at_s: float) -> Event:
        index = self._state[name]
        did = f"had applied entries up to {index} by now" if index else "had applied nothing by now"
        return Event(at_s, (name,), did, Kind.STATE, entries=(index,))

    def _note(self, name: str, made: _Round, durable_s: float) -> None:
        """A round that its node may act on, now that it is durable."""
        assert made.effects is not None
        for change in made.effects.transitions:
            self._traces[name].append({**msgspec.to_builtins(change), "at_s": made.at_s})
        for message in made.effects.afterwards:
            self._sent[id(message)] = Sent(message, durable_s)

    def _saved(self, name: str, entry: Entry, made: _Round) -> Event:
        log, index = self._disks[name].terms, entry.index
        former = log.get(index)
        appended = "wrote again" if (name, index, entry.term) in self._held else "appended"
        self._held.add((name, index, entry.term))
        if entry.kind is EntryKind.COMMAND:
            command = Command.decode(entry.data)
            self._stands_at[command.client_id, command.sequence] = index
        instead = f" in place of that of term {former}" if former not in (None, entry.term) else ""
        brought = [message for message in made.inbox if isinstance(message, AppendEntries) and entry in message.entries]
        if not brought:
            changes = entry.kind is EntryKind.CONFIGURATION and index > 1
            usurped = ", although it does not lead" if index > 1 and not made.led else ""
            did = f"{appended} entry {index} of term {entry.term}{instead}{usurped}: {_content(entry)}"
            return Event(made.at_s, (name,), did, Kind.MEMBERS if changes else Kind.SAVE, (entry.term,), (index,))
        message, before = brought[0], index - 1
        misfit, about = "", [index]
        if before == message.prev_log_index and log.get(before) not in (None, message.prev_log_term):
            about = [before, index]
            misfit = f", although its entry {before} is of term {log[before]} and not {message.prev_log_term}"
        did = f"took entry {index} of term {entry.term} from {message.sender}{instead}{misfit}"
        return Event(made.at_s, (name,), did, Kind.SAVE, (entry.term,), about, self._arrow(message, made.at_s))

    def _installed(self, name: str, snapshot: Snapshot, made: _Round) -> Event:
        index, last_index = snapshot.meta.index, self._disks[name].last_index
        chunks = [message for message in made.inbox if isinstance(message, InstallSnapshot)]
        arrows = self._arrow(chunks[-1], made.at_s) if chunks else ()
        further = f", which went to {last_index}" if last_index > index else ""
        members = f"by which {listed(snapshot.meta.configuration.voters)} vote"
        did = f"took a snapshot of entries up to {index}, {members}, in place of its log{further}{_late(arrows)}"
        return Event(made.at_s, (name,), did, Kind.SAVE, entries=range(1, max(index, last_index) + 1), arrows=arrows)

    # What it makes of messages

    def _votes(self, event: Event) -> tuple[Arrow, ...]:
        """The messages that made a leader, or that told of a vote."""
        if event.kind not in (Kind.LEADS, Kind.VOTE):
            return ()
        ballots = [arrow for (_, term), arrows in self._ballots.items() if term in event.terms for arrow in arrows]
        if event.kind is Kind.VOTE:
            return tuple(arrow for arrow in ballots if arrow.source in event.who)
        return tuple(arrow for arrow in ballots if arrow.target in event.who and (arrow.arrived_s or 0) <= event.at_s)

    def _stands(self, message: RequestVote, raft: Raft, at_s: float) -> Iterator[Event]:
        self._candidates.setdefault((message.recipient, message.sender, message.term), message)
        yield from ()

    def _misjudged(self, vote: RequestVoteResponse, raft: Raft, at_s: float) -> Iterator[Event]:
        """A vote is given to a candidate whose log is behind that of the voter (§5.4.1)."""
        asked = self._candidates.pop((vote.sender, vote.recipient, vote.term), None)
        if asked is None or (asked.last_log_term, asked.last_log_index) >= (raft.log.last_term, raft.log.last_index):
            return
        ends = f"ended with entry {asked.last_log_index} of term {asked.last_log_term}"
        here = f"with entry {raft.log.last_index} of term {raft.log.last_term}"
        did = f"voted for {vote.recipient} in term {vote.term}, whose log {ends}, not {here} as here"
        yield Event(at_s, (vote.sender,), did, Kind.VOTE, (vote.term,))

    def _cast(self, message: RequestVoteResponse, raft: Raft, at_s: float) -> Iterator[Event]:
        """A vote has reached its candidate, perhaps in a later candidacy."""
        if not message.granted:
            return
        arrows = self._arrow(message, at_s)
        self._ballots[message.recipient, message.term].extend(arrows)
        if raft.current_term > message.term and raft.role in (Role.CANDIDATE, Role.LEADER):
            did = f"heard in term {raft.current_term} that {message.sender} had voted for it in term {message.term}"
            yield Event(at_s, (raft.id,), did, Kind.VOTE, (raft.current_term,), arrows=arrows)

    def _told_to_stand(self, message: TimeoutNow, raft: Raft, at_s: float) -> Iterator[Event]:
        if raft.role in (Role.CANDIDATE, Role.LEADER):
            arrows = self._arrow(message, at_s)
            did = (
                f"was told by {message.sender}, which had led term {message.term}, to stand for election{_late(arrows)}"
            )
            yield Event(at_s, (raft.id,), did, Kind.VOTE, (raft.current_term,), arrows=arrows)

    def _answered(self, message: AppendEntriesResponse, raft: Raft, at_s: float) -> Iterator[Event]:
        """A leader hears how far a node has its log. That is told once if it is not so, or no longer, or less than the
        leader knew."""
        name, index = message.sender, message.match_index if message.success else message.prev_log_index
        own, others = self._disks[name].terms.get(index), self._disks[raft.id].terms.get(index)
        reign, did, about = (raft.id, name, message.term), "", index
        if message.success and index < self._matched[reign]:
            did = f"heard that {name} has entry {index}, after it had heard that of entry {self._matched[reign]}"
        elif others is None or own == others or index <= self._disks[name].base_index:
            pass
        elif not (message.success or own):
            about = message.conflict_index - 1
            own, others = (self._disks[node].terms.get(about) for node in (name, raft.id))
            if own != others:
                did = (
                    f"heard that {name} ends with entry {about}, which is of term {others} here and of term {own} there"
                )
        elif message.success:
            there = f"of term {own} there" if own else "missing there"
            did = f"heard that {name} has the same entry {index}, which is of term {others} here and {there}"
        else:
            did = f"heard that {name} refuses what follows entry {index}: that is of term {own} there, not {others}"
        self._matched[reign] = max(self._matched[reign], message.match_index)
        if did and (raft.id, did) not in self._heard:
            self._heard.add((raft.id, did))
            arrows = self._arrow(message, at_s)
            yield Event(at_s, (raft.id,), f"{did}{_late(arrows)}", Kind.CLAIM, entries=(about,), arrows=arrows)

    def _arrow(self, message: Message, at_s: float) -> tuple[Arrow, ...]:
        sent = self._arrived.get(id(message))
        return () if sent is None else (Arrow(message.sender, sent.at_s, message.recipient, at_s),)

    def _at_the_last(self, arrived: Iterable[Happening]) -> Iterator[Event]:
        """What nodes had before them when everything ended, as in the round in which one failed. What came again and
        again is told once."""
        times, last = Counter[int](), dict[tuple[str, str], Event]()
        for at_s, name, message in arrived:
            if not isinstance(message, AppendEntries | RequestVote):
                continue
            times[id(message)] += 1
            if times[id(message)] > self._taken_in[id(message)]:
                sent = self._sent.pop(id(message), None) or self._arrived[id(message)]
                self._arrived[id(message)] = sent
                arrows = (Arrow(message.sender, sent.at_s, name, at_s),)
                event = _before(message, at_s, arrows)
                last.setdefault((name, event.did), event._replace(did=f"{event.did}{_late(arrows)}"))
        yield from last.values()

    def _lost(self) -> Iterator[Event]:
        """Entries and snapshots that were sent to nodes which never had them, each told once."""
        missed: dict[tuple[str, int, int], dict[str, float]] = defaultdict(dict)
        snapshots: dict[tuple[str, str, int], float] = {}
        for message, at_s, _ in self._sent.values():
            for entry in message.entries if isinstance(message, AppendEntries) else ():
                if (message.recipient, entry.index, entry.term) not in self._held:
                    missed[message.sender, entry.index, entry.term].setdefault(message.recipient, at_s)
            if isinstance(message, InstallSnapshot) and message.last_index > self._disks[message.recipient].last_index:
                snapshots.setdefault((message.sender, message.recipient, message.last_index), at_s)
        for (sender, target, index), at_s in snapshots.items():
            did = f"sent {target} a snapshot of entries up to {index}, which never had all of it"
            yield Event(at_s, (sender,), did, Kind.MEANWHILE, arrows=(Arrow(sender, at_s, target, None),))
        for (sender, index, term), targets in missed.items():
            first_s = min(targets.values())
            had = "did not have it yet" if self._now_s - first_s < JUST_SENT_S else "never had it"
            did = f"sent entry {index} of term {term} to {listed(sorted(targets))}, which {had}"
            arrows = tuple(Arrow(sender, at_s, target, None) for target, at_s in targets.items())
            yield Event(first_s, (sender,), did, Kind.LOST, (), (index,), arrows)


Heard = Callable[[Scribe, Any, Raft, float], Iterable[Event]]
HEARD: Mapping[type, Heard] = {
    RequestVote: Scribe._stands,
    RequestVoteResponse: Scribe._cast,
    AppendEntriesResponse: Scribe._answered,
    TimeoutNow: Scribe._told_to_stand,
}
"""What is made of a message that arrived."""


def _ends_reign(change: Transition) -> bool:
    return isinstance(change, RoleChanged) and change.cause is not None


def _before(message: AppendEntries | RequestVote, at_s: float, arrows: tuple[Arrow, ...]) -> Event:
    """A message that its recipient had to deal with."""
    sender, term = message.sender, message.term
    if isinstance(message, RequestVote):
        did = f"was asked by {sender} for its vote in term {term}"
        return Event(at_s, (message.recipient,), did, Kind.VOTE, (term,), arrows=arrows)
    indexes = [entry.index for entry in message.entries]
    what = f"entry {listed([str(index) for index in indexes])}" if indexes else "a heartbeat"
    did = f"was sent {what} by {sender}, the leader of term {term}"
    return Event(at_s, (message.recipient,), did, Kind.CLAIM, entries=indexes, arrows=arrows)


def _nothing(*_: object) -> tuple[()]:
    return ()


def _late(arrows: Sequence[Arrow]) -> str:
    """When a message was sent, if that was long ago."""
    sent = [arrow.sent_s for arrow in arrows if arrow.arrived_s is not None and arrow.arrived_s - arrow.sent_s > LATE_S]
    return f" (sent at {sent[0]:.4f})" if sent else ""


def _content(entry: Entry) -> str:
    """What the entry asks for."""
    if entry.kind is EntryKind.NOOP:
        return "the no-op of its reign"
    if entry.kind is EntryKind.CONFIGURATION:
        members = Configuration.from_entry(entry)
        others = f", with {listed(members.others)} to join" if members.others else ""
        return f"from now on {listed(members.voters)} vote{'' if members.voters[1:] else 's'}{others}"
    told = [
        f"put {part.key} = {short(part.value)}" if isinstance(part, SetKey) else f"delete {part.key}"
        for part in _parts(entry)
    ]
    return "; ".join(told)


def _parts(entry: Entry) -> tuple[SetKey | DeleteKey, ...]:
    """What a command changes, key by key."""
    operation = Command.decode(entry.data).operation
    return operation.operations if isinstance(operation, Batch) else (operation,)
