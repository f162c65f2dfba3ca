"""Human-readable events of a run.

The terminal, the simulator's log, explanations, the live feed and the HTML page all show these events. Phrases are for
display only: code selects events by their kind, nodes, terms and indexes. `event_listing` lists them as lines.
"""

import itertools
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from enum import StrEnum
from typing import NamedTuple

import msgspec

from bench.core import timeline
from bench.core.evidence import Evidence, TraceRecord
from bench.core.operations import Access, Operation, Outcome
from bench.core.text import phrases
from bench.core.timeline import FaultBegan, FaultEnded, NodeRecord, Record, select
from faults.kinds import Cut, DiskLoss, Fault, LinkFault, PowerLoss, Stop, Strand
from faults.kinds.base import NODE
from faults.links import CLIENT, Link, Mode
from faults.phrases import counted, describe_links, describe_target, listed


class EventKind(StrEnum):
    """The category of a displayed event, by which a report picks the events that explain a violation."""

    CAMPAIGN = "campaign"
    VOTE = "vote"
    ELECTED = "elected"
    STEPPED_DOWN = "stepped_down"
    COMMIT = "commit"
    RESPONSE = "response"
    OPERATOR = "operator"
    """An operator's request, such as a change of the members or a leadership transfer."""
    DIVERGED = "diverged"
    """The first divergence between state machines."""
    SUMMARY = "summary"
    """A summary of a node's state or of a long period."""
    DOWN = "down"
    UP = "up"
    FAULT = "fault"
    HEALED = "healed"
    VIOLATION = "violation"
    FAILURE = "failure"
    """An assertion or a wait of the user's test failed."""
    NOTE = "note"
    OTHER = "other"


class Event(NamedTuple):
    """Something that nodes, clients or the bench did at one instant."""

    at_s: float
    who: tuple[str, ...]
    text: str
    """The phrase, in the past tense and without a subject."""
    kind: EventKind = EventKind.OTHER
    terms: Collection[int] = ()
    entries: Collection[int] = ()
    """The log indexes that it concerns."""
    is_essential: bool = False
    """Whether explanations always include the event, regardless of its age and of their row limit."""

    @property
    def subject(self) -> str:
        return listed(sorted(self.who))

    @property
    def predicate(self) -> str:
        """The `text`, in the plural if the event has several subjects."""
        if len(self.who) > 1 and self.text.startswith("was "):
            return f"were {self.text.removeprefix('was ')}"
        return self.text

    def __str__(self) -> str:
        if self.kind in (EventKind.VIOLATION, EventKind.FAILURE):
            return f"{self.kind.upper()}: {self.text}"
        return f"{self.subject} {self.predicate}"


class EventFormat(NamedTuple):
    """How to display one type of trace record: a format string over the record's fields, and an event kind."""

    phrase: str
    kind: EventKind = EventKind.OTHER


EVENTS: Mapping[str, EventFormat] = {
    "start": EventFormat(
        "started in term {term} with entries up to {last_index} and a vote for {voted_for}", EventKind.UP
    ),
    "stop": EventFormat("stopped", EventKind.DOWN),
    "term": EventFormat("entered term {term}"),
    "vote": EventFormat("voted for {candidate} in term {term}", EventKind.VOTE),
    "role": EventFormat("became {role} in term {term}", EventKind.ELECTED),
    "lease": EventFormat("held a lease in term {term}"),
    "transfer": EventFormat("transferred leadership to {to} in term {term}"),
    "commit": EventFormat("committed entries up to {commit_index} in term {term}", EventKind.COMMIT),
    "applied": EventFormat("applied entries up to {index}"),
    "membership": EventFormat("adopted the configuration of entry {index} (voters: {voters})"),
    "snapshot_taken": EventFormat("took a snapshot of entries up to {index}"),
    "snapshot_installed": EventFormat("installed a snapshot of entries up to {index}"),
    # Derived from several records
    "stands": EventFormat("stood for election in term {term}", EventKind.CAMPAIGN),
    "diverged": EventFormat("had applied a different log up to entry {index} than {nodes}", EventKind.DIVERGED),
}
LEASE_EXPIRED = "let its leader lease expire (it stepped down afterwards, in term {term})"
CLAUSES: Mapping[str, str] = {
    "cause": " ({cause})",
    "by": " because of {by}",
    "snapshot_index": ", from a snapshot up to {snapshot_index}",
    "others": " (learners: {others})",
    "votes": " after {votes} had voted for it",
    "electorate": " (voters: {electorate})",
    "earlier_vote": ", although it had voted for {earlier_vote}",
    "earlier_term": ", although it had been in term {earlier_term}",
    "earlier_commit": ", although it had committed up to {earlier_commit}",
}
"""Clauses appended to a phrase, keyed by the optional field that enables them."""
EVENT_KINDS: Mapping[type[Record], EventKind] = {
    timeline.Stopped: EventKind.DOWN,
    timeline.ApplicationStarted: EventKind.UP,
    timeline.ApplicationStopped: EventKind.DOWN,
    timeline.VersionSet: EventKind.FAULT,
    timeline.Triggered: EventKind.FAULT,
    timeline.UnsyncedDataLost: EventKind.FAULT,
    timeline.Logged: EventKind.SUMMARY,
}
"""The timeline's records that explanations show."""
CUT_ENDED = "regained the links"
ONE_WAY_CUTS = {
    (Cut.BEGAN, "to"): "could no longer send",
    (Cut.BEGAN, "from"): "could no longer receive",
    (CUT_ENDED, "to"): "could again send",
    (CUT_ENDED, "from"): "could again receive",
}
"""Plainer words for the start and the end of a cut that has only one direction."""


def phrase(record: TraceRecord) -> str:
    """Describe a trace record, as in "entered term 3". An unknown or incomplete record is shown field by field."""
    fields = {name: _display(value) for name, value in record.items()}
    clauses = "".join(clause for name, clause in CLAUSES.items() if record.get(name))
    try:
        if record.get("cause") == "lease over":  # The record has the time of the expiry, even if the node was paused.
            return LEASE_EXPIRED.format_map(fields)
        return (EVENTS[record["event"]].phrase + clauses).format_map(fields)
    except KeyError:
        return raw(record)


def raw(record: TraceRecord) -> str:
    """Return a record as ``event field=value ...``."""
    hidden = ("at_s", "event", "monotonic_s", "digest", "pid", "node")
    fields = [f"{name}={_display(value)}" for name, value in record.items() if name not in hidden]
    return " ".join([record["event"], *fields])


def _display(value: object) -> object:
    if isinstance(value, list | tuple | None):
        return listed([str(item) for item in value or ["nobody"]])
    return value


def event_of(record: TraceRecord, **fields: object) -> Event:
    """Convert a trace record to a display event. `fields` add to or override the record's fields."""
    record = {**record, **fields}
    kind = EVENTS[record["event"]].kind if record["event"] in EVENTS else EventKind.OTHER
    terms = (record["term"],) if kind in (EventKind.CAMPAIGN, EventKind.VOTE, EventKind.ELECTED) else ()
    return Event(record["at_s"], (record["node"],), phrase(record), kind, terms)


def of_timeline(records: Iterable[Record], faults: Mapping[int, FaultBegan] | None = None) -> Iterator[Event]:
    """Convert timeline records to display events. `faults` has the faults that began before them, by number."""
    began = dict(faults or {})
    for record in records:
        if isinstance(record, FaultBegan):
            began[record.number] = record
            for role, node in record.roles.items():
                yield Event(record.at_s, (node,), f"was {describe_target(role)}, so the next fault targets it")
        if isinstance(record, FaultBegan | FaultEnded):
            if record.number in began and record.targets:
                yield from _of_fault(record, began[record.number])
        elif record.phrase:
            subject = record.node if isinstance(record, NodeRecord) else "bench"
            kind = next((kind for parent, kind in EVENT_KINDS.items() if isinstance(record, parent)), EventKind.OTHER)
            yield Event(record.at_s, (subject,), record.phrase, kind)


def _of_fault(record: FaultBegan | FaultEnded, began: FaultBegan) -> Iterator[Event]:
    """Yield the event for a fault's start or end. A kill or shutdown has none, because the node's exit shows it."""
    fault = began.fault
    is_start = record is began
    if fault.IS_INSTANT and is_start:
        return  # One event shows it, and only the record of its end has the hits.
    state = began.state if is_start or _is_irreversible(fault) else f"no longer {began.state}"
    hits = record.hits if isinstance(record, FaultEnded) else None
    if hits and hits.unit != NODE and hits.is_counted:
        state += f"; that had affected {counted(hits.amount, hits.unit)}"
    if isinstance(fault, LinkFault):
        links = describe_links(link for link in record.targets if isinstance(link, Link))
        verb = "were" if len(record.targets) > 1 else "was"
        yield Event(record.at_s, ("links",), f"{links} {verb} {state}")
    elif not isinstance(fault, Stop) or (is_start and isinstance(fault, PowerLoss | DiskLoss)):
        nodes = tuple(map(str, record.targets))
        yield Event(record.at_s, nodes, f"was {state}", EventKind.FAULT if is_start else EventKind.HEALED)


def _is_irreversible(fault: Fault) -> bool:
    """Return whether healing cannot undo the fault: it is instantaneous, or silences connections forever."""
    return fault.IS_INSTANT or (isinstance(fault, Strand) and fault.forever)


# Events for explanations, which need the context of other records


def of_traces(traces: Mapping[str, Sequence[TraceRecord]]) -> Iterator[Event]:
    """Yield the restarts, elections and leaders' commits in the nodes' traces."""
    records = [{**record, "node": node} for node, trace in traces.items() for record in trace]
    votes: dict[int, list[TraceRecord]] = defaultdict(list)
    for record in records:
        if record["event"] == "vote":
            votes[record["term"]].append(record)
    winners = {(record["node"], record["term"]) for record in records if record.get("role") == "Leader"}
    for _, trace in itertools.groupby(records, key=lambda record: record["node"]):
        yield from _of_trace(trace, votes, winners)


def _of_trace(
    trace: Iterable[TraceRecord], votes: Mapping[int, Sequence[TraceRecord]], winners: Collection[tuple[str, int]]
) -> Iterator[Event]:
    """Yield the events of one node. `votes` has all nodes' votes by term, and `winners` each leader with its term."""
    voted: dict[int, str] = {}
    voters: Sequence[str] = ()
    last_term = 0
    led_term = 0  # 0 unless the node is the leader.
    committed = 0
    for record in trace:
        match record:
            case {"event": "start", "term": term}:
                if last_term:
                    yield _restart(record, last_term, voted.get(term), committed)
                led_term = 0
                committed = 0
            case {"event": "term"}:
                last_term = record["term"]
            case {"event": "membership"}:
                voters = record["voters"]
            case {"event": "vote", "term": term, "candidate": candidate, "node": node}:
                # The winner's event lists its votes. Show only double votes and votes for losers separately.
                twice = any(vote["node"] == node and vote["candidate"] != candidate for vote in votes[term])
                if twice or (candidate, term) not in winners:
                    earlier = voted.get(term) if voted.get(term) != candidate else None
                    yield event_of(record, event="stands" if candidate == node else "vote", earlier_vote=earlier)
                voted[term] = candidate
            case {"event": "role", "role": "Leader", "term": term, "node": node, "at_s": at_s}:
                led_term = term
                electors = {vote["node"] for vote in votes[term] if vote["candidate"] == node and vote["at_s"] <= at_s}
                if voters:
                    electors &= set(voters)
                yield event_of(record, votes=sorted(electors), electorate=voters)
            case {"event": "role"} if led_term:
                yield event_of(record)._replace(kind=EventKind.STEPPED_DOWN, terms=(led_term,))
                led_term = 0
            case {"event": "commit", "commit_index": index}:
                if led_term:
                    yield event_of(record)._replace(entries=range(committed + 1, index + 1))
                committed = index


def _restart(record: TraceRecord, term: int, vote: str | None, committed: int) -> Event:
    """Return the event of a restart, which notes if the node lost its earlier `term`, `vote` or `committed` index."""
    return event_of(
        record,
        earlier_vote=vote if vote != record["voted_for"] else None,
        earlier_term=term if term > record["term"] else None,
        earlier_commit=committed if committed > record["last_index"] else None,
    )


def of_divergence(traces: Mapping[str, Iterable[TraceRecord]], records: Iterable[Record] = ()) -> Iterator[Event]:
    """Yield an event for the first time that two nodes had different digests at one index, in `traces` or `records`."""
    applied = []
    for node, trace in traces.items():
        applied += [{**record, "node": node} for record in trace if record["event"] == "applied"]
    reported = [msgspec.structs.asdict(record) for record in select(records, timeline.StateDigest)]
    digests: dict[int, dict[str, str]] = defaultdict(dict)
    for record in sorted([*applied, *reported], key=lambda record: (record["at_s"], record["node"])):
        known = digests[record["index"]]
        known[record["node"]] = record["digest"]
        if others := sorted(node for node, digest in known.items() if digest != record["digest"]):
            yield event_of(record, event="diverged", nodes=others)._replace(entries=(record["index"],))
            return


def of_faults(records: Iterable[Record]) -> Iterator[Event]:
    """Yield the faults on nodes and applications, and the net changes of links, until the scenario ends."""
    records = list(itertools.takewhile(lambda record: not isinstance(record, timeline.ScenarioEnded), records))
    yield from (event for event in of_timeline(records) if event.kind is not EventKind.OTHER)
    outside = {CLIENT, *(start.node for start in select(records, timeline.ApplicationStarted))}
    active: dict[Link, dict[int, LinkFault]] = defaultdict(dict)
    changes = (record for record in records if isinstance(record, FaultBegan | FaultEnded))
    for at_s, group in itertools.groupby(changes, key=lambda record: record.at_s):
        for (words, detail, kind), links in _update_links(active, group).items():
            for nodes, direction, peers in _by_endpoint(links, outside):
                phrase = ONE_WAY_CUTS.get((words, direction), words)
                yield Event(at_s, nodes, f"{phrase} {direction} {peers}{detail}", kind)


def of_operators(history: Iterable[Operation], since_s: float = 0.0) -> Iterator[Event]:
    """Yield an event for each admin request, such as a join, that ends after `since_s`. Repeated refusals get one."""
    requests = (op for op in history if op.request.access is Access.ADMIN and op.completed_s >= since_s)
    refused = None
    for op in sorted(requests, key=lambda op: op.invoked_s):
        is_refused = op.outcome is Outcome.FAILED
        if not (is_refused and op.request == refused):
            yield Event(op.invoked_s, ("operator",), phrases.operation(op), EventKind.OPERATOR)
        refused = op.request if is_refused else None


def of_probes(evidence: Evidence, since_s: float, until_s: float) -> Iterator[Event]:
    """Yield one event for the requests that the bench itself sent in the interval, if there are any."""
    clients = {probed.client for probed in evidence.records(timeline.Probed)}
    probes = [op for op in evidence.history if op.client in clients and since_s <= op.invoked_s <= until_s]
    if probes:
        first = min(probes, key=lambda op: op.invoked_s)
        example = first.request.describe_with_sequence()
        text = f"saw no progress, and sent {counted(len(probes), 'probe')}, such as {example}"
        yield Event(first.invoked_s, ("bench",), f"{text}: {phrases.outcome_counts(probes)}", EventKind.OPERATOR)


def of_black_box(evidence: Evidence) -> Iterator[Event]:
    """Yield the display events that need no node trace: faults, restarts, reported leaders and members, divergence."""
    yield from of_faults(evidence.timeline)
    yield from of_divergence({}, evidence.timeline)
    yield from of_reported_leaders(evidence.timeline)
    yield from of_member_lists(evidence.timeline)
    started: set[str] = set()
    for record in evidence.timeline:
        if isinstance(record, timeline.Started):
            if record.node in started:
                yield from (event._replace(kind=EventKind.UP) for event in of_timeline([record]))
            started.add(record.node)
        elif isinstance(record, timeline.Remark):
            yield Event(record.at_s, ("bench",), f"noted: {record.words}", EventKind.NOTE)


def of_reported_leaders(records: Iterable[Record]) -> Iterator[Event]:
    """Yield an event whenever a polled status first shows a new leader, or a leader in a new term."""
    shown_terms: set[int] = set()
    roles: dict[tuple[str, str], str] = {}
    for status in select(records, timeline.Status):
        if status.term is None:
            if status.role == "Leader" and roles.get((status.node, status.key)) != "Leader":
                shard = f" for the key {status.key}" if status.key else ""
                yield Event(status.at_s, (status.node,), f"reported the role Leader{shard}", EventKind.ELECTED)
            roles[status.node, status.key] = status.role
        elif status.role == "Leader" and status.term not in shown_terms:
            shown_terms.add(status.term)
            text = f"reported the role Leader in term {status.term}"
            yield Event(status.at_s, (status.node,), text, EventKind.ELECTED)


def of_member_lists(records: Iterable[Record]) -> Iterator[Event]:
    """Yield an event whenever a poll shows that a node has added names to its member list, or dropped some."""
    last: dict[str, set[str]] = {}
    for polled in select(records, timeline.ViewsPolled):
        for view in polled.views:
            if view.members is None:
                continue
            now = set(view.members)
            before = last.get(view.node, now)
            last[view.node] = now
            for verb, changed in (("stopped listing", before - now), ("began to list", now - before)):
                if changed:
                    yield Event(polled.at_s, (view.node,), f"{verb} {listed(sorted(changed))}")


def _update_links(
    active: dict[Link, dict[int, LinkFault]], records: Iterable[FaultBegan | FaultEnded]
) -> dict[tuple[str, str, EventKind], set[Link]]:
    """Apply the records of one instant to the links' `active` faults. Return the changed links by phrase and kind."""
    before: dict[Link, set[tuple[str, str]]] = {}
    was_cut = set()
    changed: dict[tuple[str, str, EventKind], set[Link]] = defaultdict(set)
    for record in records:
        links = [target for target in record.targets if isinstance(target, Link)]
        for link in links:
            before.setdefault(link, set(map(_words_of, active[link].values())))
            if isinstance(record, FaultBegan) and isinstance(record.fault, LinkFault):
                if _is_irreversible(record.fault):
                    words, detail = _words_of(record.fault)
                    changed[words, detail, EventKind.FAULT].add(link)
                else:
                    active[link][record.number] = record.fault
            else:
                ended = active[link].pop(record.number, None)
                if isinstance(ended, Cut):
                    was_cut.add(link)
    for link, earlier in before.items():
        now = set(map(_words_of, active[link].values()))
        for words, detail in now - earlier:
            changed[words, detail, EventKind.FAULT].add(link)
        if link in was_cut and Cut.BEGAN not in dict(now):
            words = CUT_ENDED if Cut.BEGAN in dict(earlier) else "lost the messages in flight"
            changed[words, "", EventKind.HEALED].add(link)
        elif earlier and not now:
            changed["regained healthy links", "", EventKind.HEALED].add(link)
    return dict(sorted(changed.items()))


def _words_of(fault: LinkFault) -> tuple[str, str]:
    """Return the words before and after the peers at a fault's start, as in "had slow links", ": delayed by 9 ms"."""
    if isinstance(fault, Cut):
        is_plain = fault.mode is Mode.BLACKHOLE and not fault.port
        return fault.BEGAN, "" if is_plain else f": {fault.state}"
    return fault.BEGAN, "" if fault.IS_INSTANT else f": {fault.state}"


def _by_endpoint(links: set[Link], outside: Collection[str]) -> Iterator[tuple[tuple[str, ...], str, str]]:
    """Group links for display, as in ``("n1",), "to", "n2 and n3"``.

    `outside` names the clients and applications. Their links are listed under them, rather than under a node.
    """
    between_nodes = {link for link in links if set(link).isdisjoint(outside)}
    nodes = sorted({node for link in between_nodes for node in link})
    is_full_mesh = len(between_nodes) == len(nodes) * (len(nodes) - 1)
    if is_full_mesh and len(nodes) > 2:
        yield tuple(nodes), "with", "one another"
    else:
        for node, direction, others in phrases.group_by_node(between_nodes):
            yield (node,), direction, listed(others)
    for endpoint in sorted(outside):
        for direction, others in phrases.peers_of(endpoint, links).items():
            if others:
                yield (endpoint,), direction, listed(others)
        links = {link for link in links if endpoint not in link}
