"""The node and application lanes of a run's diagram: roles, terms, votes, commits and faults. Pure."""

import itertools
import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from bench.checkers.traces import leaderships
from bench.core.analysis.periods import Period, down_periods, fault_periods, periods_of
from bench.core.evidence import Evidence, TraceRecord
from bench.core.status import UNKNOWN_ROLE
from bench.core.text.events import phrase
from bench.core.timeline import (
    ApplicationStarted,
    ApplicationStopped,
    BenchFroze,
    Exited,
    ShutDown,
    Started,
    Status,
    VersionSet,
    ViewsPolled,
)
from bench.report.timeline.fault_bars import effective_periods, fault_rows
from bench.report.timeline.shapes import CommitStep, Group, Lane, Mark, Message, Span
from faults.kinds import Kill, Pause, PowerLoss
from faults.links import CLIENT

COMMIT_BUCKETS = 400
"""The most steps that a node's commit index is drawn with, however many commits it traced."""
MAX_POLL_GAP_S = 3.0
"""The longest time between two polls of an open live page, which alone polls while a debugger holds the run."""
MARKS = {
    "start": "start",
    "vote": "vote",
    "transfer": "order",
    "membership": "order",
    "snapshot_taken": "order",
    "snapshot_installed": "order",
}
"""The CSS class of each trace event that is drawn as a mark."""


def _faults(name: str, evidence: Evidence, from_s: float, to_s: float) -> tuple[tuple[Span, ...], ...]:
    return fault_rows((period for period in evidence.derive(effective_periods) if period.target == name), from_s, to_s)


# Applications


def application_lane(name: str, evidence: Evidence, from_s: float, to_s: float) -> Lane:
    """Build an application's lane: when it ran and how it ended, above the faults of its process."""
    spans = tuple(_application_states(name, evidence, to_s))
    return Lane(group=Group.APPLICATIONS, name=name, spans=spans, faults=_faults(name, evidence, from_s, to_s))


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
    downtimes = list(_downtimes(node, evidence, to_s))
    stops = [_RoleChange(down.from_s) for down in downtimes if down.from_s < down.to_s]
    traced = _role_changes(trace, periods_of(evidence, Pause, node=node))
    roles = _role_spans(node, [*expired, *traced, *reported, *stops], to_s)
    if not trace:
        roles = _with_old_statuses(roles, sorted(_unobserved(node, evidence)))
    return Lane(
        group=Group.NODES,
        name=node,
        spans=(*roles, *downtimes),
        faults=_faults(node, evidence, from_s, to_s),
        marks=(*_marks(trace), *_operator_marks(node, evidence, to_s)),
    )


def _downtimes(node: str, evidence: Evidence, to_s: float) -> Iterator[Span]:
    exits = {exited.at_s: exited.phrase for exited in evidence.records(Exited) if exited.node == node}
    for period in down_periods(evidence):
        if period.target == node and period.since_s <= to_s:
            kind = "exited" if period.since_s in exits else "down"
            state = exits.get(period.since_s, period.state)
            yield Span(period.since_s, min(period.until_s, to_s), kind, f"{node}: {state}", state)


def _unobserved(node: str, evidence: Evidence) -> Iterator[tuple[float, float]]:
    """Yield (start, end) of the periods in which the node was not polled, or did not respond.

    The age of a status record does not show this, because only changes are recorded.
    """
    for period in evidence.derive(effective_periods):
        # A node halts at once, but the end of its process can be recorded a second later.
        is_killed = isinstance(period.fault, Kill) and not period.fault.during_fsync
        if period.target == node and (is_killed or isinstance(period.fault, Pause | PowerLoss)):
            yield period.since_s, period.until_s
    for period in fault_periods(evidence.timeline):
        if node in period.nodes and CLIENT in period.nodes:
            yield period.since_s, period.until_s
    statuses_s = sorted(status.at_s for status in evidence.records(Status) if status.node == node)
    for freeze in evidence.records(BenchFroze):
        within_s = [at_s for at_s in statuses_s if freeze.since_s < at_s < freeze.at_s]
        for since_s, until_s in itertools.pairwise([freeze.since_s, *within_s, freeze.at_s]):
            if until_s - since_s > MAX_POLL_GAP_S:
                yield since_s, until_s
    if not all(start.has_clients for start in evidence.records(Started) if start.node == node):
        return  # Such a node has no view.
    polls = [(at_s, True) for at_s in statuses_s]
    for poll in evidence.records(ViewsPolled):
        if any(view.node == node for view in poll.views):
            polls.append((poll.at_s, True))
        else:
            polls += [(poll.since_s, False), (poll.at_s, False)]
    for (since_s, has_responded), (until_s, _) in itertools.pairwise([*sorted(polls), (math.inf, True)]):
        if not has_responded:
            yield since_s, until_s


def _with_old_statuses(roles: Iterable[Span], unobserved: Iterable[tuple[float, float]]) -> Iterator[Span]:
    """Yield the bars of reported roles, with their parts in the sorted `unobserved` periods marked as old."""
    gaps: list[tuple[float, float]] = []
    for since_s, until_s in unobserved:
        if gaps and since_s <= gaps[-1][1]:
            gaps[-1] = gaps[-1][0], max(until_s, gaps[-1][1])
        elif since_s < until_s:
            gaps.append((since_s, until_s))
    for role in roles:
        if role.kind == "running":
            yield role
            continue
        edges_s = [at_s for gap in gaps for at_s in gap if role.from_s < at_s < role.to_s]
        for from_s, to_s in itertools.pairwise([role.from_s, *edges_s, role.to_s]):
            if any(since_s <= from_s < until_s for since_s, until_s in gaps):
                label = f"old status: {role.label}"
                yield Span(from_s, to_s, "silent", f"{label}; none arrived from {from_s:.4f} to {to_s:.4f}", label)
            else:
                yield role._replace(from_s=from_s, to_s=to_s)


ROLES = {
    "Leader": ("leader", "leader"),
    "Follower": ("follower", "follower"),
    "Candidate": ("candidate", "candidate"),
    "PreCandidate": ("candidate", "pre-candidate"),
    "Former": ("role", "leader without a lease"),
    "Started": ("running", "running"),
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


def _role_changes(records: Iterable[TraceRecord], pauses: Sequence[Period]) -> Iterator[_RoleChange]:
    role = ""
    at_s = 0.0
    led_term = 0
    for record in records:
        at_s = max(at_s, record["at_s"])
        match record["event"]:
            case "start":
                role = "Follower"
            case "stop":
                role = ""
            case "term" | "role":
                role = str(record.get("role", role))
            case _:
                continue
        if record["event"] == "role":
            if led_term:  # A paused leader steps down only after it resumes.
                at_s = max((pause.until_s for pause in pauses if pause.since_s < at_s < pause.until_s), default=at_s)
            if led_term and record["at_s"] < at_s:  # A step-down is dated back to the lease's end.
                yield _RoleChange(record["at_s"], "Former", led_term, LEASE_EXPIRED)
            led_term = record["term"] if role == "Leader" else 0
        term = record["term"] if role else 0
        yield _RoleChange(at_s, role, term, phrase(record))


def _reported_roles(node: str, evidence: Evidence) -> Iterator[_RoleChange]:
    """Yield the node's starts, and the roles in its status responses if the system reports any."""
    for start in evidence.records(Started):
        if start.node == node:
            yield _RoleChange(start.at_s, "Started", text="running, without a reported role")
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


def commit_lanes(evidence: Evidence, from_s: float, to_s: float) -> Iterator[Lane]:
    """Yield a lane with the commit index of each node that traces it."""
    for node, trace in evidence.traces.items():
        if steps := tuple(_commit_steps(trace, from_s, to_s)):
            yield Lane(group=Group.COMMITS, name=node, steps=steps)


def _commit_steps(trace: Iterable[TraceRecord], from_s: float, to_s: float) -> Iterator[CommitStep]:
    """Yield points for plotting a node's commit index: the last per time bucket, with times clamped to `from_s`."""
    last: dict[int, CommitStep] = {}
    for record in trace:
        if record["event"] == "commit" and record["at_s"] <= to_s:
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
