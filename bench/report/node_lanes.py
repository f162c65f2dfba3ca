"""The lanes of nodes and links: roles and terms, votes, commits, and every fault with what it did. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from bench.checkers import elections
from bench.core.events import phrase
from bench.core.evidence import LAUNCHED, STATUS, UNKNOWN_ROLE, Evidence, Record
from bench.core.phrases import links
from bench.core.timeline import DOWN, Change, intervals
from bench.report.shapes import Group, Lane, Mark, Message, Span, Step
from faults.links import Kind

STEPS = 400
"""So many steps of a commit index are drawn; those between them would lie in the same place."""
LOOKS = {DOWN: "down", "pause": "pause", Kind.CUT: "cut"}
"""How faults look; others look alike."""
Faults = Mapping[str, Sequence[Span]]
"""By the node or link that they were on."""


# Faults


def faults(evidence: Evidence, to_s: float) -> Faults:
    """Return the span of each fault, cut off at `to_s`."""
    found: dict[str, list[Span]] = {}
    for start, end_s in intervals(evidence, to_s):
        if start.at_s < min(end_s, to_s):
            found.setdefault(start.whom, []).append(_fault(start, min(end_s, to_s)))
    return found


def _fault(began: Change, until_s: float) -> Span:
    text = f"{began.whom} {began.what}" if "->" not in began.whom else f"{began.whom} is {began.what}"
    return Span(began.at_s, until_s, LOOKS.get(began.kind, "fault"), text, began.what)


def elsewhere(faults: Faults, members: Collection[str]) -> Iterator[Lane]:
    """A lane for each link that had faults, or more if some were there at once. Both directions of a link share one if
    they had the same."""
    alike: dict[object, list[tuple[str, Sequence[Span]]]] = defaultdict(list)
    for whom, spans in faults.items():
        for layer in _layers(spans) if whom not in members else ():
            same = tuple((span.from_s, span.to_s, span.label) for span in layer)
            alike[frozenset(whom.split("->")), same].append((whom, layer))
    for shared in alike.values():
        yield Lane(group=Group.FAULTS, name=links(whom for whom, _ in shared), spans=tuple(shared[0][1]))


def _layers(spans: Iterable[Span]) -> list[list[Span]]:
    """So that in none of them two overlap."""
    layers: list[list[Span]] = []
    for span in sorted(spans, key=lambda span: span.from_s):
        free = next((layer for layer in layers if layer[-1].to_s <= span.from_s), None)
        if free is None:
            layers.append([span])
        else:
            free.append(span)
    return layers


# Nodes


def lane(node: str, evidence: Evidence, faults: Sequence[Span], from_s: float, to_s: float) -> Lane:
    """Its roles as its trace has them, or as it said when it was asked, with its faults."""
    trace = [record for record in evidence.traces.get(node, ()) if record["at_s"] <= to_s]
    traced = [record for record in trace if record["event"] != LAUNCHED]
    told = traced or [record for record in evidence.timeline if record["event"] == STATUS and record["node"] == node]
    # A leader that hangs, or was stopped, cannot write down that it leads no more; its last lease says when.
    reigns = elections.leaderships(replace(evidence, traces={node: tuple(trace)}))
    over = [
        _Reign(reign.until_s, "Former", reign.term, LEASE_OVER) for reign in reigns if reign.until_s > reign.since_s
    ]
    down = [_Reign(fault.from_s) for fault in faults if fault.kind == "down"]
    return Lane(
        group=Group.NODES,
        name=node,
        spans=(*_reigns(node, [*over, *_changes(told), *down], to_s), *faults),
        marks=tuple(_marks(trace)),
        steps=tuple(_steps(trace, from_s, to_s)),
    )


ROLES = {
    "Leader": ("leader", "leader"),
    "Follower": ("follower", "follower"),
    "Candidate": ("candidate", "candidate"),
    "PreCandidate": ("candidate", "pre-candidate"),
    "Former": ("follower", "leads no more"),
    UNKNOWN_ROLE: ("role", "no known leader"),
}
"""How they look, and what they are called. A third-party system may have other roles, called by its own words."""
LEASE_OVER = "leads no more, as its lease is over, and does not know it yet"


class _Reign(NamedTuple):
    """A role in a term, from an instant on."""

    at_s: float
    role: str = ""
    """Empty while the node is down."""
    term: int = 0
    text: str = ""


def _reigns(node: str, changes: Iterable[_Reign], to_s: float) -> Iterator[Span]:
    """One span for each role in each term."""
    now = _Reign(0.0)
    before = (change for change in changes if change.at_s < to_s)
    for change in (*sorted(before, key=lambda change: change.at_s), _Reign(to_s)):
        if (change.role, change.term) == (now.role, now.term):
            continue
        if now.role and change.at_s > now.at_s:
            text = f"{node}: {now.text}, from {now.at_s:.4f} to {change.at_s:.4f}"
            kind, name = ROLES.get(now.role, ("role", now.role))
            yield Span(now.at_s, change.at_s, kind, text, f"{name}, term {now.term}" if now.term else name)
        now = change


def _changes(told: Iterable[Record]) -> Iterator[_Reign]:
    role = ""
    for record in told:
        if record["event"] in ("start", "stop", "term", "role", STATUS):
            role = {"start": "Follower", "stop": ""}.get(record["event"], str(record.get("role", role)))
            yield _Reign(record["at_s"], role, record["term"] if role else 0, phrase(record))


def _marks(trace: Sequence[Record]) -> Iterator[Mark]:
    """Without the first start, with which each trace begins."""
    for record in trace[1:]:
        # A node that starts says once more which configuration it has.
        if record["event"] in MARKS and (record["event"] != "membership" or record["index"] > 1):
            yield Mark(record["at_s"], MARKS[record["event"]], phrase(record))


MARKS = {"start": "start", "vote": "vote"}
MARKS |= dict.fromkeys(("transfer", "membership", "snapshot_taken", "snapshot_installed"), "order")
"""The style of each record that is drawn as a mark."""


def _steps(trace: Iterable[Record], from_s: float, to_s: float) -> Iterator[Step]:
    """The last commit of each short time, and the last one before."""
    last: dict[int, Step] = {}
    for record in trace:
        if record["event"] == "commit":
            at_s = max(record["at_s"], from_s)
            last[int((at_s - from_s) / (to_s - from_s) * STEPS)] = Step(at_s, record["commit_index"])
    yield from last.values()


def votes(traces: Mapping[str, Iterable[Record]]) -> Iterator[Message]:
    """The votes that made a leader. Traces tell of no other messages, nor when these arrived: by then at the latest."""
    cast = [
        (node, record)
        for node, trace in traces.items()
        for record in trace
        if record["event"] == "vote" and record["candidate"] != node
    ]
    for leader, trace in traces.items():
        for won in trace:
            if won["event"] != "role" or won["role"] != "Leader":
                continue
            for node, vote in cast:
                if (vote["candidate"], vote["term"]) == (leader, won["term"]) and vote["at_s"] <= won["at_s"]:
                    text = f"the vote of {node} for {leader} in term {won['term']}, there by {won['at_s']:.4f}"
                    yield Message(node, vote["at_s"], leader, won["at_s"], text)
