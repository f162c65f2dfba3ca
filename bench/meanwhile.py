"""What nodes did instead, where a promise takes time and was not kept in time. Pure.

Nothing breaks such a promise at an instant: a node waits, or tries the same again and again. So what is told is how
each node spent the longest time in which nothing was done to the cluster, and what a client was owed. Of elections in
that time only the first of each node is told.
"""

from __future__ import annotations

import itertools
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from bench import timeline
from bench.evidence import LAUNCHED, Evidence, Record
from bench.happened import of_the_bench
from bench.operations import Operation, Outcome
from bench.story import Event, Kind
from bench.words import counted, question, times

TAKE_TIME = frozenset(
    (
        "all_agree_in_the_end",
        "clients_are_served_in_the_end",
        "nobody_waits_in_vain",
        "questions_are_answered_in_the_end",
        "served_while_a_majority_is_well",
    )
)
"""The promises of which that can be told."""
AWAY = {"pause": "paused", timeline.DOWN: "down"}
"""Faults of a node that does nothing, the graver one last."""
ELECTIONS = (Kind.STANDS, Kind.VOTE, Kind.LEADS, Kind.OVER)


class Span(NamedTuple):
    since_s: float
    until_s: float

    @property
    def length_s(self) -> float:
        return self.until_s - self.since_s


def with_meanwhile(events: Iterable[Event], evidence: Evidence, now_s: float, began_s: float = 0.0) -> Iterator[Event]:
    """The events up to `now_s`, with how nodes spent the longest quiet time in place of what they repeated in it.
    Only the time since `began_s` counts."""
    disturbed = {event.at_s for event in of_the_bench(evidence.timeline) if began_s < event.at_s < now_s}
    spans = itertools.starmap(Span, itertools.pairwise(sorted({began_s, *disturbed, now_s})))
    quiet = max(spans, key=lambda span: span.length_s)
    first: dict[str, int] = {}
    for event in sorted(events, key=lambda event: event.at_s):
        if event.kind in ELECTIONS and quiet.since_s < event.at_s <= quiet.until_s:
            term = min(event.terms)
            if all(first.setdefault(node, term) < term for node in event.who):
                continue
        yield event
    traced = {node: trace for node, trace in evidence.traces.items() if any(one["event"] != LAUNCHED for one in trace)}
    leaders = {
        record["term"]: node
        for node, trace in traced.items()
        for record in trace
        if record["event"] == "role" and record["role"] == "Leader"
    }
    spent = {node: _spent(trace, quiet, leaders) for node, trace in traced.items()} | _away(evidence, quiet)
    for did, node in sorted((did, node) for node, did in spent.items()):
        yield Event(quiet.until_s, (node,), did, Kind.MEANWHILE)
    yield from _in_vain(evidence.history, Span(quiet.since_s, now_s))


def _away(evidence: Evidence, quiet: Span) -> dict[str, str]:
    """Who was down or paused in that time, of which no trace can tell. What such a node was last, it was no more."""
    since_s: dict[tuple[str, str], float] = {}
    for change in timeline.in_order(timeline.changes(evidence)):
        if change.kind in AWAY and change.at_s < quiet.until_s:
            since_s.pop((change.whom, change.kind), None)
            if change.what:
                since_s[change.whom, change.kind] = max(quiet.since_s, change.at_s)
    ordered = sorted(since_s.items(), key=lambda item: list(AWAY).index(item[0][1]))
    return {node: f"had been {AWAY[kind]} for {quiet.until_s - at_s:.1f} s" for (node, kind), at_s in ordered}


def _spent(trace: Iterable[Record], quiet: Span, leaders: Mapping[int, str]) -> str:
    """What a node had been most of that time, or what it had tried again and again."""
    role, term, since_s, commits = "Follower", 0, quiet.since_s, False
    became: dict[str, list[int]] = defaultdict(list)
    terms = 0
    for record in itertools.takewhile(lambda record: record["at_s"] <= quiet.until_s, trace):
        event, at_s, term = record["event"], record["at_s"], record["term"]
        terms += event == "term" and at_s > quiet.since_s
        if event in ("start", "term", "role"):
            since_s = max(since_s, at_s)
            role = "Follower" if event == "start" else record.get("role", role)
        if event == "role" and at_s > quiet.since_s:
            became[role].append(term)
        commits = commits or (event == "commit" and at_s > quiet.since_s)
    if quiet.until_s - since_s < quiet.length_s / 2:
        for tried, what in (("Leader", "become leader"), ("Candidate", "stood for election")):
            if became[tried]:
                often, last = times(len(became[tried])), became[tried][-1]
                return f"had {what} {often} in {quiet.length_s:.1f} s, the last time in term {last}"
        return f"had seen {counted(terms, 'term')} in {quiet.length_s:.1f} s, up to {term}, and led none"
    return f"had {_was(role, term, leaders, commits=commits)} for {quiet.until_s - since_s:.1f} s"


def _was(role: str, term: int, leaders: Mapping[int, str], *, commits: bool) -> str:
    match role:
        case "Leader":
            return f"led term {term}{'' if commits else ' and committed nothing'}"
        case "Candidate":
            return f"asked in vain for votes in term {term}"
        case "PreCandidate":
            return f"asked in vain for pre-votes in term {term}"
    return f"followed {leaders[term]} in term {term}" if term in leaders else f"waited in term {term} without a leader"


def _in_vain(history: Iterable[Operation], span: Span) -> Iterator[Event]:
    """What a client asked for last, if it was never served."""
    asked: dict[tuple[int, str], list[Operation]] = defaultdict(list)
    for operation in history:
        if span.since_s <= operation.invoked_s <= span.until_s:
            asked[operation.client, question(operation.asked)].append(operation)
    if not asked:
        return
    (client, what), tries = max(asked.items(), key=lambda item: item[1][-1].invoked_s)
    if all(operation.outcome is not Outcome.OK for operation in tries):
        yield _refused(client, what, tries)


def _refused(client: int, what: str, tries: Sequence[Operation]) -> Event:
    nodes = tuple(dict.fromkeys(operation.node for operation in tries))
    did = f"was asked by client {client}: {what}; {times(len(tries))} in vain: {tries[0].told.reason}"
    return Event(tries[0].invoked_s, nodes, did, Kind.MEANWHILE)
