"""The node and fault lanes of a run's diagram: roles, terms, votes, commits and faults. Pure."""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from bench.checkers import leaderships
from bench.core.events import phrase
from bench.core.evidence import Evidence, TraceRecord
from bench.core.periods import describe_state, disturbances, fault_periods
from bench.core.status import UNKNOWN_ROLE
from bench.core.timeline import Exited, ShutDown, Status, VersionSet
from bench.report.shapes import Group, Lane, Mark, Message, Span, Step
from faults.kinds import Cut, Fault, Pause, Target

COMMIT_BUCKETS = 400
FAULT_STYLES: Mapping[type, str] = {type(None): "down", Pause: "pause", Cut: "cut"}
"""The CSS class for each kind of fault; the default is "fault"."""


# Faults


def fault_lanes(evidence: Evidence, from_s: float, to_s: float) -> Iterator[Lane]:
    """Yield a lane for each class of fault, named after the class, or several if its faults overlap."""
    targets: dict[tuple[float, float, type[Fault], str], list[Target]] = defaultdict(list)
    for period in fault_periods(evidence.timeline):
        if period.fault and period.since_s < to_s and period.until_s >= from_s:
            targets[period.since_s, min(period.until_s, to_s), type(period.fault), period.state].append(period.target)
    spans: dict[str, list[Span]] = defaultdict(list)
    for (since_s, until_s, kind, state), hit in targets.items():
        name, text = re.sub(r"\B(?=[A-Z])", " ", kind.__name__).lower(), describe_state(hit, state)
        spans[name].append(Span(since_s, until_s, f"{FAULT_STYLES.get(kind, 'fault')} injected", text, text))
    for name, of_class in spans.items():
        yield from (Lane(group=Group.FAULTS, name=name, spans=tuple(layer)) for layer in _layers(of_class))


def _disturbances(node: str, evidence: Evidence, to_s: float) -> Iterator[Span]:
    exits = {it.at_s: it.phrase for it in evidence.records(Exited) if it.node == node}
    for period in disturbances(evidence):
        if period.target == node and period.since_s < (until_s := min(period.until_s, to_s)):
            style, state = FAULT_STYLES.get(type(period.fault), "fault"), period.state
            if period.fault is None and period.since_s in exits:
                style, state = "exited", exits[period.since_s]
            yield Span(period.since_s, until_s, style, f"{node}: {state}", state)


def _layers(spans: Iterable[Span]) -> list[list[Span]]:
    """Distribute the spans over layers without overlaps."""
    layers: list[list[Span]] = []
    for span in sorted(spans, key=lambda span: span.from_s):
        free = next((layer for layer in layers if layer[-1].to_s <= span.from_s), None)
        if free is None:
            layers.append([span])
        else:
            free.append(span)
    return layers


# Nodes


def lane(node: str, evidence: Evidence, from_s: float, to_s: float) -> Lane:
    """Build a node's lane from its faults and its trace, or its status responses if it has no trace."""
    trace = [record for record in evidence.traces.get(node, ()) if record["at_s"] <= to_s]
    has_roles = any(it.role != UNKNOWN_ROLE for it in evidence.records(Status))
    reported = [
        _RoleChange(it.at_s, it.role, it.term or 0, f"reported the role {it.role}", it.key * (it.role == "Leader"))
        for it in evidence.records(Status)
        if it.node == node and not trace and has_roles
    ]
    # A hung or paused leader cannot trace the end of its leadership, so use the expiry of its last lease.
    led = leaderships.leaderships(replace(evidence, traces={node: tuple(trace)}))
    expired = [
        _RoleChange(leadership.until_s, "Former", leadership.term, LEASE_EXPIRED)
        for leadership in led
        if leadership.until_s > leadership.since_s
    ]
    faults = list(_disturbances(node, evidence, to_s))
    down = [_RoleChange(fault.from_s) for fault in faults if fault.kind in ("down", "exited")]
    return Lane(
        group=Group.NODES,
        name=node,
        spans=(*_role_spans(node, [*expired, *_role_changes(trace), *reported, *down], to_s), *faults),
        marks=(*_marks(trace), *_operator_marks(node, evidence, to_s)),
        steps=tuple(_commit_steps(trace, from_s, to_s)),
    )


ROLES = {
    "Leader": ("leader", "leader"),
    "Follower": ("follower", "follower"),
    "Candidate": ("candidate", "candidate"),
    "PreCandidate": ("candidate", "pre-candidate"),
    "Former": ("follower", "former leader"),
    UNKNOWN_ROLE: ("role", "no known leader"),
}
"""The CSS class and label of each role. Other roles of third-party systems keep their own names."""
LEASE_EXPIRED = "its lease has expired, but it has not stepped down yet"


class _RoleChange(NamedTuple):
    """A node's role and term from `at_s` on."""

    at_s: float
    role: str = ""
    """Empty while the node is down."""
    term: int = 0
    text: str = ""
    key: str = ""
    """In a sharded system, the key that the node leads."""


def _role_spans(node: str, changes: Iterable[_RoleChange], to_s: float) -> Iterator[Span]:
    """Yield one span for each role in each term."""
    current = _RoleChange(0.0)
    before = (change for change in changes if change.at_s < to_s)
    for change in (*sorted(before, key=lambda change: change.at_s), _RoleChange(to_s)):
        if (change.role, change.term, change.key) == (current.role, current.term, current.key):
            continue
        if current.role and change.at_s > current.at_s:
            text = f"{node}: {current.text}, from {current.at_s:.4f} to {change.at_s:.4f}"
            kind, name = ROLES.get(current.role, ("role", current.role))
            name += f" of {current.key}" * bool(current.key)
            yield Span(current.at_s, change.at_s, kind, text, f"{name}, term {current.term}" if current.term else name)
        current = change


def _role_changes(records: Iterable[TraceRecord]) -> Iterator[_RoleChange]:
    role = ""
    for record in sorted(records, key=lambda record: record["at_s"]):  # A step-down is dated back to the lease's end.
        if record["event"] in ("start", "stop", "term", "role"):
            role = {"start": "Follower", "stop": ""}.get(record["event"], str(record.get("role", role)))
            yield _RoleChange(record["at_s"], role, record["term"] if role else 0, phrase(record))


def _marks(trace: Sequence[TraceRecord]) -> Iterator[Mark]:
    """Yield the marks, skipping the initial start."""
    for record in trace[1:]:
        # A starting node traces its initial configuration again.
        if record["event"] in MARKS and (record["event"] != "membership" or record["index"] > 1):
            yield Mark(record["at_s"], MARKS[record["event"]], phrase(record))


def _operator_marks(node: str, evidence: Evidence, to_s: float) -> Iterator[Mark]:
    """Yield the graceful stops and version changes, which would otherwise look like kills."""
    for record in evidence.timeline:
        if isinstance(record, ShutDown | VersionSet) and record.node == node and record.at_s <= to_s:
            yield Mark(record.at_s, "order", record.phrase)


MARKS = {"start": "start", "vote": "vote"}
MARKS |= dict.fromkeys(("transfer", "membership", "snapshot_taken", "snapshot_installed"), "order")
"""The style of each record that is drawn as a mark."""


def _commit_steps(trace: Iterable[TraceRecord], from_s: float, to_s: float) -> Iterator[Step]:
    """Yield the last commit in each time bucket. Commits before `from_s` fall into the first."""
    last: dict[int, Step] = {}
    for record in trace:
        if record["event"] == "commit":
            at_s = max(record["at_s"], from_s)
            last[int((at_s - from_s) / (to_s - from_s) * COMMIT_BUCKETS)] = Step(at_s, record["commit_index"])
    yield from last.values()


def votes(traces: Mapping[str, Iterable[TraceRecord]]) -> Iterator[Message]:
    """Yield the votes that elected a leader. Traces have no arrival times, so each is drawn as arriving at the win."""
    records = [(node, record) for node, trace in traces.items() for record in trace]
    wins = [(node, record) for node, record in records if record["event"] == "role" and record["role"] == "Leader"]
    cast = [(node, record) for node, record in records if record["event"] == "vote" and record["candidate"] != node]
    for leader, won in wins:
        for node, vote in cast:
            if (vote["candidate"], vote["term"]) == (leader, won["term"]) and vote["at_s"] <= won["at_s"]:
                text = f"the vote of {node} for {leader} in term {won['term']}, arrived by {won['at_s']:.4f}"
                yield Message(node, vote["at_s"], leader, won["at_s"], text)
