"""The events of a run, and the one table that turns a record into an event and a phrase. Pure.

The terminal, the simulator's log, explanations, the live feed and the HTML page all use `EVENTS`. Phrases are for
display only: code selects events by their kind, nodes, terms and indexes.
"""

from __future__ import annotations

import itertools
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from enum import StrEnum
from typing import NamedTuple, cast

import msgspec

from bench.core import phrases
from bench.core.evidence import (
    ERROR,
    FAILURE,
    LAUNCHED,
    LOG_ERROR,
    NEEDS_OPERATOR,
    PORT_TAKEN,
    SCENARIO_END,
    STARVED,
    STATE_DIGEST,
    STATUS,
    Evidence,
    Record,
)
from bench.core.schedule import AnyFault, Clients, Fault, FullDisk, Move, SlowDisk
from faults.links import BYPASS, CLIENT, KEPT, OVERLAP_ENDED, RESTARTED


class Kind(StrEnum):
    """The category by which explanations select events."""

    CAMPAIGN = "campaign"
    VOTE = "vote"
    ELECTED = "elected"
    STEPPED_DOWN = "stepped_down"
    LOG_WRITE = "log_write"
    CONFIG_CHANGE = "config_change"
    """A leader appended a configuration entry."""
    RECEIVED = "received"
    """A node received a message about another node's log."""
    COMMIT = "commit"
    RESPONSE = "response"
    LOST = "lost"
    DIVERGED = "diverged"
    """The first divergence between state machines."""
    REFUSED = "refused"
    SUMMARY = "summary"
    """A summary of a node's state or of a long period."""
    DOWN = "down"
    UP = "up"
    FAULT = "fault"
    HEALED = "healed"
    VIOLATION = "violation"
    OTHER = "other"


class Event(NamedTuple):
    """Something that nodes, clients or the bench did at one instant."""

    at_s: float
    who: tuple[str, ...]
    text: str
    """The phrase, in the past tense and without a subject."""
    kind: Kind = Kind.OTHER
    terms: Collection[int] = ()
    entries: Collection[int] = ()
    """The log indexes that it concerns."""
    unreached: Collection[str] = ()
    """The recipients of a lost message."""

    def __str__(self) -> str:
        if self.kind is Kind.VIOLATION:
            return f"VIOLATION: {self.text}"
        predicate = f"were {self.text[4:]}" if self.who[1:] and self.text.startswith("was ") else self.text
        return f"{phrases.listed(sorted(self.who))} {predicate}"


class Row(NamedTuple):
    """A format string over a record's fields, and the kind of its event."""

    phrase: str
    kind: Kind = Kind.OTHER


EVENTS: Mapping[str, Row] = {
    # Traces
    LAUNCHED: Row("started"),
    "start": Row("started in term {term} with entries up to {last_index} and a vote for {voted_for}", Kind.UP),
    "stop": Row("stopped", Kind.DOWN),
    "term": Row("entered term {term}"),
    "vote": Row("voted for {candidate} in term {term}", Kind.VOTE),
    "role": Row("became {role} in term {term}", Kind.ELECTED),
    "lease": Row("held a lease in term {term}"),
    "transfer": Row("transferred leadership to {to} in term {term}"),
    "commit": Row("committed entries up to {commit_index} in term {term}", Kind.COMMIT),
    "applied": Row("applied entries up to {index}"),
    "membership": Row("adopted the configuration of entry {index} (voters: {voters})"),
    "snapshot_taken": Row("took a snapshot of entries up to {index}"),
    "snapshot_installed": Row("installed a snapshot of entries up to {index}", Kind.LOG_WRITE),
    # Timeline: nodes
    "kill": Row("was killed", Kind.DOWN),
    "died": Row("exited with status {exit_code}", Kind.DOWN),
    "shut_down": Row("was shut down", Kind.DOWN),
    "restart": Row("was restarted"),
    "pause": Row("was paused", Kind.DOWN),
    "resume": Row("was resumed", Kind.UP),
    "power_off": Row("lost {lost_bytes} unsynced bytes"),
    "full_disk": Row("ran out of disk space"),
    "failed_fsync": Row("was set to fail its next fsync"),
    "no_memory": Row("ran out of memory"),
    "slow_disk": Row("had its fsync delay set to {latency_ms:g} ms"),
    "clock_rate": Row("had its clock rate set to {rate:g}", Kind.FAULT),
    "clock_offset": Row("had its wall clock set to {offset_s:+d} s", Kind.FAULT),
    "version": Row("was set to run {system}", Kind.FAULT),
    "damage_snapshot": Row("had its newest snapshot damaged"),
    "move": Row("moved to {address}"),
    STARVED: Row("waited for a core"),
    PORT_TAKEN: Row("lost its port {address} to {detail}"),
    LOG_ERROR: Row("logged: {line}", Kind.SUMMARY),
    NEEDS_OPERATOR: Row("logged: {line}", Kind.SUMMARY),
    STATUS: Row("reported the role {role}"),
    STATE_DIGEST: Row("reported the digest {digest} at index {index}"),
    # Timeline: links and the bench itself
    "cut": Row("cut {links} ({detail})"),
    "delay": Row("delayed {links} by {detail}"),
    "limit": Row("limited {links} to {detail}"),
    "noise": Row("disturbed {links}: {detail}"),
    "heal": Row("healed {links}"),
    "end": Row("ended the {detail} on {links}"),
    OVERLAP_ENDED: Row("ended one {detail} on {links}, where another remains"),
    KEPT: Row("kept the fault on {links}"),
    BYPASS: Row("saw traffic bypass {links}: {detail}"),
    RESTARTED: Row("restarted Toxiproxy ({detail}), which broke every connection"),
    FAILURE: Row("failed: {detail}"),
    ERROR: Row("ended all faults after an error in the scenario"),
    "agreed": Row("saw {nodes} converge"),
    "begins": Row("began: {fault}"),
    "over": Row("ended: {fault}"),
    "remark": Row("{words}"),
    # Derived from several records
    "stands": Row("stood for election in term {term}", Kind.CAMPAIGN),
    "diverged": Row("had applied a different log up to entry {index} than {nodes}", Kind.DIVERGED),
    "links_cut": Row("lost the links {peers}", Kind.FAULT),
    "links_delay": Row("had slow links {peers}", Kind.FAULT),
    "links_limit": Row("had limited links {peers}", Kind.FAULT),
    "links_noise": Row("had noisy links {peers}", Kind.FAULT),
    "links_reset": Row("lost the messages in flight {peers}", Kind.HEALED),
    "links_back": Row("regained the links {peers}", Kind.HEALED),
    "links_healthy": Row("had healthy links {peers} again", Kind.HEALED),
}
CLAUSES: Mapping[str, str] = {
    "torn": " during an fsync",
    "forced": " by SIGKILL, because it did not exit in time",
    "wipe": " on an empty data folder",
    "older": " with an older copy of its data",
    "without": " without its {without}",
    "attempted": " ({counted}s affected: {attempted})",
    "cause": " ({cause})",
    "by": " because of {by}",
    "snapshot_index": ", from a snapshot up to {snapshot_index}",
    "others": " (learners: {others})",
    "votes": " with the votes of {votes}",
    "electorate": " (voters: {electorate})",
    "replaced": " in place of its log up to {replaced}",
    "earlier_vote": ", although it had voted for {earlier_vote}",
    "earlier_term": ", although it had been in term {earlier_term}",
    "earlier_commit": ", although it had committed up to {earlier_commit}",
}
"""Clauses appended to a phrase, keyed by the optional field that enables them."""
LINK_FAULTS = ("cut", "delay", "limit", "noise")
RESOURCE_FAULTS = ("power_off", "slow_disk", "full_disk", "failed_fsync", "no_memory")
Link = tuple[str, str]
"""Source and target."""


def phrase(record: Record) -> str:
    """Return a record's phrase. An unknown or incomplete record is shown field by field."""
    fields = {"counted": "message"} | {name: _display(name, value) for name, value in record.items()}
    clauses = "".join(clause for name, clause in CLAUSES.items() if record.get(name))
    try:
        return (EVENTS[record["event"]].phrase + clauses).format_map(fields)
    except KeyError:
        return raw(record)


def raw(record: Record) -> str:
    """Return a record as ``event field=value ...``."""
    hidden = ("at_s", "event", "monotonic_s", "digest", "pid", "node")
    fields = {name: _display(name, value) for name, value in record.items() if name not in hidden}
    return " ".join([record["event"], *(f"{name}={value}" for name, value in fields.items())])


def _display(name: str, value: object) -> object:
    if name == "links":
        return phrases.links(filter(None, str(value).split(",")))
    if name == "fault" and (fault := fault_of(value)) is not None:
        return phrases.fault(fault)
    if isinstance(value, list | tuple | None):
        return phrases.listed([str(item) for item in value or ["nobody"]])
    return value


def fault_of(value: object) -> AnyFault | None:
    """Return the fault in a record's `fault` field, or None if the stored value is damaged."""
    try:
        return cast("AnyFault", value if isinstance(value, Fault) else msgspec.convert(value, AnyFault))
    except msgspec.ValidationError:
        return None


def event_of(record: Record, **fields: object) -> Event:
    """Return the event of a record, with `fields` added to it. The subject is its `node`, or else the bench."""
    record = {**record, **fields}
    kind = EVENTS[record["event"]].kind if record["event"] in EVENTS else Kind.OTHER
    terms = (record["term"],) if kind in (Kind.CAMPAIGN, Kind.VOTE, Kind.ELECTED) else ()
    return Event(record["at_s"], (record.get("node", "bench"),), phrase(record), kind, terms)


def actions(timeline: Iterable[Record]) -> Iterator[Event]:
    """Yield the events of a timeline, omitting status polls, the end marker and duplicate records of faults."""
    for record in timeline:
        fault = fault_of(record["fault"]) if "fault" in record else None
        is_duplicate = fault is not None and not isinstance(fault, Clients | FullDisk | Move | SlowDisk)
        if not is_duplicate and record["event"] not in (STATUS, SCENARIO_END):
            yield event_of(record)


# Events for explanations, which need the context of other records


def of_traces(traces: Mapping[str, Sequence[Record]]) -> Iterator[Event]:
    """Yield the restarts, elections and leaders' commits in the nodes' traces."""
    records = [{**record, "node": node} for node, trace in traces.items() for record in trace]
    votes: dict[int, list[Record]] = defaultdict(list)
    for record in records:
        if record["event"] == "vote":
            votes[record["term"]].append(record)
    winners = {(record["node"], record["term"]) for record in records if record.get("role") == "Leader"}
    for _, trace in itertools.groupby(records, key=lambda record: record["node"]):
        yield from _of_trace(trace, votes, winners)


def _of_trace(
    trace: Iterable[Record], votes: Mapping[int, Sequence[Record]], winners: Collection[tuple[str, int]]
) -> Iterator[Event]:
    voted: dict[int, str] = {}
    voters: Sequence[str] = ()
    last_term = led_term = committed = 0
    for record in trace:
        match record:
            case {"event": "start", "term": term}:
                if last_term:
                    yield _restart(record, last_term, voted.get(term), committed)
                led_term = committed = 0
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
                yield event_of(record, votes=sorted(electors.intersection(voters or electors)), electorate=voters)
            case {"event": "role"} if led_term:
                yield event_of(record)._replace(kind=Kind.STEPPED_DOWN, terms=(led_term,))
                led_term = 0
            case {"event": "commit", "commit_index": index}:
                if led_term:
                    yield event_of(record)._replace(entries=range(committed + 1, index + 1))
                committed = index


def _restart(record: Record, term: int, vote: str | None, committed: int) -> Event:
    """Return the event of a restart, with the persistent state that the node lost."""
    return event_of(
        record,
        earlier_vote=vote if vote != record["voted_for"] else None,
        earlier_term=term if term > record["term"] else None,
        earlier_commit=committed if committed > record["last_index"] else None,
    )


def of_states(traces: Mapping[str, Iterable[Record]], timeline: Iterable[Record] = ()) -> Iterator[Event]:
    """Yield the first divergence between the nodes' digests, if there is one."""
    applied = [{**step, "node": node} for node, trace in traces.items() for step in trace if step["event"] == "applied"]
    reported = [record for record in timeline if record["event"] == STATE_DIGEST]
    digests: dict[int, dict[str, str]] = defaultdict(dict)
    for record in sorted([*applied, *reported], key=lambda record: (record["at_s"], record["node"])):
        known = digests[record["index"]]
        known[record["node"]] = record["digest"]
        if others := sorted(node for node, digest in known.items() if digest != record["digest"]):
            yield event_of(record, event="diverged", nodes=others)._replace(entries=(record["index"],))
            return


def of_faults(timeline: Iterable[Record]) -> Iterator[Event]:
    """Yield the faults on nodes, and the net changes of links, until the scenario ends or fails."""
    active: dict[Link, frozenset[str]] = defaultdict(frozenset)
    during_scenario = itertools.takewhile(lambda record: record["event"] not in (SCENARIO_END, ERROR), timeline)
    for at_s, group in itertools.groupby(during_scenario, key=lambda record: float(record["at_s"])):
        records = list(group)
        yield from (event for event in actions(records) if event.kind is not Kind.OTHER)
        for name, links in _update_links(active, records).items():
            for nodes, peers in _by_node(links):
                yield event_of({"at_s": at_s, "event": name, "peers": peers})._replace(who=nodes)


def of_black_box(evidence: Evidence) -> Iterator[Event]:
    """Yield the events of nodes that write no trace: faults, restarts, reported leaders and diverged states."""
    yield from of_faults(evidence.timeline)
    yield from of_states({}, evidence.timeline)
    yield from (event_of(record, node=node) for node, trace in evidence.traces.items() for record in trace[1:])
    terms = set()
    for record in evidence.timeline:
        if record["event"] == STATUS and record["role"] == "Leader" and record["term"] not in terms:
            terms.add(record["term"])
            yield event_of(record, others=None)
        elif record["event"] == "remark":
            yield event_of(record, words=f"noted: {record['words']}")
        elif record["event"] in RESOURCE_FAULTS or isinstance(fault_of(record.get("fault")), FullDisk | SlowDisk):
            yield event_of(record)


def _update_links(active: dict[Link, frozenset[str]], records: Iterable[Record]) -> dict[str, set[Link]]:
    """Apply the records of one instant to the links' `active` faults. Return the changed links by event name."""
    touched = [
        (record, link)
        for record in records
        if record["event"] in (*LINK_FAULTS, "end", "heal")
        for link in _links(record)
    ]
    before = {link: active[link] for _, link in touched}
    for record, link in touched:
        if record["event"] in LINK_FAULTS:
            active[link] |= {record["event"]}
        else:
            active[link] -= set(LINK_FAULTS if record["event"] == "heal" else record["detail"].split(", "))
    restored = {link for link in before if "cut" in before[link] - active[link]}
    return {
        **{f"links_{kind}": {link for link in before if kind in active[link] - before[link]} for kind in LINK_FAULTS},
        "links_reset": {link for record, link in touched if record["event"] == "cut" and "cut" not in active[link]}
        - restored,
        "links_back": restored,
        "links_healthy": {link for link in before if before[link] and not active[link]} - restored,
    }


def _links(record: Record) -> Iterator[Link]:
    for name in record["links"].split(","):
        source, _, target = name.partition("->")
        if source and target and CLIENT not in (source, target):
            yield source, target


def _by_node(links: set[Link]) -> Iterator[tuple[tuple[str, ...], str]]:
    """Group links by the node that most of them touch, as in ``("n1",), "to n2 and n3"``."""
    nodes = sorted({node for link in links for node in link})
    if len(nodes) > 2 and len(links) == len(nodes) * (len(nodes) - 1):
        yield tuple(nodes), "with one another"
        return
    both, outgoing, incoming = range(3)
    while links:
        peers: dict[tuple[str, int], set[str]] = defaultdict(set)
        for source, target in links:
            mutual = (target, source) in links
            peers[source, both if mutual else outgoing].add(target)
            peers[target, both if mutual else incoming].add(source)
        (node, direction), others = min(peers.items(), key=lambda item: (-len(item[1]), item[0]))
        links = links - {link for other in others for link in ((node, other), (other, node))}
        yield (node,), f"{('with', 'to', 'from')[direction]} {phrases.listed(sorted(others))}"
