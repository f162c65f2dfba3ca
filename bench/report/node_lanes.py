"""The node, application and fault lanes of a run's diagram: roles, terms, votes, commits and faults. Pure."""

import itertools
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from bench.checkers.traces import leaderships
from bench.core.analysis.periods import describe_state, disturbances, fault_periods
from bench.core.evidence import Evidence, TraceRecord
from bench.core.status import UNKNOWN_ROLE
from bench.core.text.events import phrase
from bench.core.timeline import ApplicationStarted, ApplicationStopped, Exited, ShutDown, Status, VersionSet
from bench.report.shapes import CommitStep, Group, Lane, Mark, Message, Span
from faults.kinds import Cut, Fault, Pause, Stop, Target

COMMIT_BUCKETS = 400
"""The most steps that a node's commit index is drawn with, however many commits it traced."""
FAULT_STYLES: Mapping[type, str] = {type(None): "down", Pause: "pause", Cut: "cut"}
"""The CSS class for each kind of fault; the default is "fault"."""
MARKS = {
    "start": "start",
    "vote": "vote",
    "transfer": "order",
    "membership": "order",
    "snapshot_taken": "order",
    "snapshot_installed": "order",
}
"""The CSS class of each trace event that is drawn as a mark."""


# Faults


def fault_lanes(evidence: Evidence, from_s: float, to_s: float) -> Iterator[Lane]:
    """Yield a lane for each class of fault, named after the class, or several if its faults overlap."""
    targets: dict[tuple[float, float, type[Fault], str], list[Target]] = defaultdict(list)
    for period in fault_periods(evidence.timeline):
        if period.fault and period.since_s < to_s and period.until_s >= from_s:
            until_s = min(period.until_s, to_s)
            targets[period.since_s, until_s, type(period.fault), period.state].append(period.target)
    spans: dict[str, list[Span]] = defaultdict(list)
    for (since_s, until_s, kind, state), hit in targets.items():
        name = re.sub(r"\B(?=[A-Z])", " ", kind.__name__).lower()  # "SlowDisk" becomes "slow disk".
        text = describe_state(hit, state)
        spans[name].append(Span(since_s, until_s, f"{FAULT_STYLES.get(kind, 'fault')} injected", text, text))
    for name, of_class in spans.items():
        yield from (Lane(group=Group.FAULTS, name=name, spans=tuple(layer)) for layer in _layers(of_class))


def _disturbances(node: str, evidence: Evidence, to_s: float) -> Iterator[Span]:
    exits = {exited.at_s: exited.phrase for exited in evidence.records(Exited) if exited.node == node}
    for period in disturbances(evidence):
        until_s = min(period.until_s, to_s)
        if period.target != node or period.since_s >= until_s:
            continue
        if period.fault is None and period.since_s in exits:
            style = "exited"
            state = exits[period.since_s]
        else:
            style = FAULT_STYLES.get(type(period.fault), "fault")
            state = period.state
        yield Span(period.since_s, until_s, style, f"{node}: {state}", state)


def _layers(spans: Iterable[Span]) -> list[list[Span]]:
    """Distribute chart bars over as few rows as possible, so that no two bars in a row overlap."""
    layers: list[list[Span]] = []
    for span in sorted(spans, key=lambda span: span.from_s):
        free = next((layer for layer in layers if layer[-1].to_s <= span.from_s), None)
        if free is None:
            layers.append([span])
        else:
            free.append(span)
    return layers


# Applications


def application_lane(name: str, evidence: Evidence, to_s: float) -> Lane:
    """Build an application's lane: when it ran and how it ended, above the faults of its process and its links."""
    spans = (*_application_states(name, evidence, to_s), *_application_faults(name, evidence, to_s))
    return Lane(group=Group.APPLICATIONS, name=name, spans=spans)


def _application_states(name: str, evidence: Evidence, to_s: float) -> Iterator[Span]:
    records = (record for record in evidence.timeline if isinstance(record, ApplicationStarted | ApplicationStopped))
    own = [record for record in records if record.node == name and record.at_s < to_s]
    ends_s = [*(record.at_s for record in own), to_s][1:]
    for record, until_s in zip(own, ends_s, strict=True):
        if isinstance(record, ApplicationStarted):
            style = "running"
            label = "running"
        else:
            style = "exited" if record.by_itself and record.exit_code else "down"
            label = record.phrase
        yield Span(record.at_s, until_s, style, f"{name} {record.phrase} at {record.at_s:.4f}", label)


def _application_faults(name: str, evidence: Evidence, to_s: float) -> Iterator[Span]:
    """Yield a bar for each period in which the application's active faults stay the same, labelled newest first."""
    own = (period for period in fault_periods(evidence.timeline) if name in period.nodes)
    periods = [period for period in own if not isinstance(period.fault, Stop)]
    changes_s = {min(at_s, to_s) for period in periods for at_s in (period.since_s, period.until_s)}
    for since_s, until_s in itertools.pairwise(sorted(changes_s)):
        active = [period for period in reversed(periods) if period.since_s <= since_s < period.until_s]
        targets: dict[str, list[Target]] = defaultdict(list)
        for period in active:
            targets[period.state].insert(0, period.target)
        if active:
            text = "; ".join(describe_state(hit, state) for state, hit in targets.items())
            yield Span(since_s, until_s, FAULT_STYLES.get(type(active[0].fault), "fault"), text, ", ".join(targets))


# Nodes


def lane(node: str, evidence: Evidence, from_s: float, to_s: float) -> Lane:
    """Build a node's lane from its faults and its trace, or its status responses if it has no trace."""
    trace = [record for record in evidence.traces.get(node, ()) if record["at_s"] <= to_s]
    reported = [] if trace else list(_reported_roles(node, evidence))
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
    at_s: float
    role: str = ""
    """Empty while the node is down."""
    term: int = 0
    text: str = ""
    key: str = ""
    """In a sharded system, the key that the node leads."""


def _role_spans(node: str, changes: Iterable[_RoleChange], to_s: float) -> Iterator[Span]:
    current = _RoleChange(0.0)
    ordered = sorted((change for change in changes if change.at_s < to_s), key=lambda change: change.at_s)
    for change in (*ordered, _RoleChange(to_s)):
        if (change.role, change.term, change.key) == (current.role, current.term, current.key):
            continue
        if current.role and change.at_s > current.at_s:
            text = f"{node}: {current.text}, from {current.at_s:.4f} to {change.at_s:.4f}"
            kind, label = ROLES.get(current.role, ("role", current.role))
            if current.key:
                label += f" of {current.key}"
            if current.term:
                label += f", term {current.term}"
            yield Span(current.at_s, change.at_s, kind, text, label)
        current = change


def _role_changes(records: Iterable[TraceRecord]) -> Iterator[_RoleChange]:
    role = ""
    for record in sorted(records, key=lambda record: record["at_s"]):  # A step-down is dated back to the lease's end.
        match record["event"]:
            case "start":
                role = "Follower"
            case "stop":
                role = ""
            case "term" | "role":
                role = str(record.get("role", role))
            case _:
                continue
        term = record["term"] if role else 0
        yield _RoleChange(record["at_s"], role, term, phrase(record))


def _reported_roles(node: str, evidence: Evidence) -> Iterator[_RoleChange]:
    """Yield the roles that the node reported in status responses, or nothing if the system never reports roles."""
    statuses = list(evidence.records(Status))
    if all(status.role == UNKNOWN_ROLE for status in statuses):
        return
    for status in statuses:
        if status.node == node:
            key = status.key if status.role == "Leader" else ""
            yield _RoleChange(status.at_s, status.role, status.term or 0, f"reported the role {status.role}", key)


def _marks(trace: Sequence[TraceRecord]) -> Iterator[Mark]:
    """Yield a chart dot for each traced vote, restart, transfer, membership change and snapshot."""
    for record in trace[1:]:
        # A starting node traces its initial configuration again.
        if record["event"] in MARKS and (record["event"] != "membership" or record["index"] > 1):
            yield Mark(record["at_s"], MARKS[record["event"]], phrase(record))


def _operator_marks(node: str, evidence: Evidence, to_s: float) -> Iterator[Mark]:
    """Yield chart dots for the node's graceful stops and version changes, which would otherwise look like kills."""
    for record in evidence.timeline:
        if isinstance(record, ShutDown | VersionSet) and record.node == node and record.at_s <= to_s:
            yield Mark(record.at_s, "order", record.phrase)


def _commit_steps(trace: Iterable[TraceRecord], from_s: float, to_s: float) -> Iterator[CommitStep]:
    """Yield points for plotting a node's commit index: the last per time bucket, with times clamped to `from_s`."""
    last: dict[int, CommitStep] = {}
    for record in trace:
        if record["event"] == "commit":
            at_s = max(record["at_s"], from_s)
            bucket = int((at_s - from_s) / (to_s - from_s) * COMMIT_BUCKETS)
            last[bucket] = CommitStep(at_s, record["commit_index"])
    yield from last.values()


def votes(traces: Mapping[str, Iterable[TraceRecord]]) -> Iterator[Message]:
    """Yield a chart arrow for each vote that elected a leader. Arrivals are not traced, so arrows end at the win."""
    records = [(node, record) for node, trace in traces.items() for record in trace]
    wins = [(node, record) for node, record in records if record["event"] == "role" and record["role"] == "Leader"]
    granted = [(node, record) for node, record in records if record["event"] == "vote" and record["candidate"] != node]
    for leader, won in wins:
        for node, vote in granted:
            if (vote["candidate"], vote["term"]) == (leader, won["term"]) and vote["at_s"] <= won["at_s"]:
                text = f"the vote of {node} for {leader} in term {won['term']}, arrived by {won['at_s']:.4f}"
                yield Message(node, vote["at_s"], leader, won["at_s"], text)
