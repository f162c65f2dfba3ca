"""A run in time order: its events as lines of text, and the intervals in which its faults were active. Pure."""

from __future__ import annotations

import itertools
import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from bench.core import phrases
from bench.core.events import Event, actions, event_of, fault_of
from bench.core.evidence import ERROR, SCENARIO_END, STARTS, Evidence, Record
from bench.core.operations import Operation
from bench.core.schedule import FullDisk, JoinAtWrongAddress, Move, SlowDisk
from faults.active import CLOCK_OFFSET, FAILED_FSYNC, FULL_DISK, NO_MEMORY, SLOW_DISK
from faults.links import Kind, LinkState

MAX_LISTED = 4
"""Limit on consecutive operations listed singly. A client with at most this many in total is never summarized."""
LOG_LINES = 2000
DECIMALS = 6
"""Times that are equal to this many decimals count as simultaneous, because node clocks have rounding errors."""


def lines(evidence: Evidence) -> list[str]:
    """Return faults, role changes and operations until the scenario ends. Long runs of operations are summarized."""
    end_s = next((record["at_s"] for record in evidence.timeline if record["event"] == SCENARIO_END), math.inf)
    traced = (event_of(record) for record in _traced(evidence) if record["event"] in (*STARTS, "stop", "role"))
    rows: list[tuple[Event, Operation | None]] = [(event, None) for event in (*actions(evidence.timeline), *traced)]
    counts = Counter(operation.client for operation in evidence.history)
    rows += [(_request(op), op if counts[op.client] > MAX_LISTED else None) for op in evidence.history]
    rows = sorted((row for row in rows if row[0].at_s <= end_s), key=lambda row: row[0].at_s)
    shown: list[Event] = []
    for _, group in itertools.groupby(rows, key=lambda row: row[1] is None):
        events, busy = zip(*group, strict=True)
        shown += [_summarize(busy)] if busy[0] is not None and len(busy) > MAX_LISTED else events
    return [_line(event) for event in shown]


def log(evidence: Evidence, logged: Iterable[Record]) -> list[str]:
    """Return the last lines of a simulated run's log: faults, state transitions and the nodes' `logged` remarks."""
    traced = (record for record in _traced(evidence) if record["event"] not in ("applied", "lease"))
    records = sorted([*evidence.timeline, *traced, *logged], key=lambda record: round(record["at_s"], DECIMALS))
    return [_line(event) for event in actions(records[-LOG_LINES:])]


def line(operation: Operation) -> str:
    """Return one operation in the format of `lines`."""
    return _line(_request(operation))


def _line(event: Event) -> str:
    return f"{event.at_s:9.4f}  {event.who[0]:9} {event.text}"


def _traced(evidence: Evidence) -> Iterator[Record]:
    return ({**record, "node": node} for node, trace in evidence.traces.items() for record in trace)


def _request(operation: Operation) -> Event:
    return Event(operation.invoked_s, (f"client {operation.client}",), phrases.operation(operation))


def _summarize(operations: Sequence[Operation]) -> Event:
    outcomes = Counter(phrases.outcome(operation.response) for operation in operations)
    counts = ", ".join(f"{count} {outcome}" for outcome, count in outcomes.most_common())
    summary = f"sent {len(operations)} requests until {operations[-1].invoked_s:.4f}: {counts}"
    return Event(operations[0].invoked_s, ("clients",), summary)


# Active faults

ALL = "all"
"""Stands for every kind of fault."""
DOWN = "down"
STATES: Mapping[str, str] = {
    DOWN: "is down",
    "pause": "is paused",
    "full_disk": FULL_DISK,
    "failed_fsync": FAILED_FSYNC,
    "no_memory": NO_MEMORY,
    Kind.CUT: "cut ({})",
    Kind.DELAY: "delayed by {}",
    Kind.LIMIT: "limited to {}",
    Kind.NOISE: "disturbed: {}",
}
"""Descriptions of an affected node or link, by kind of fault."""
ENDED_BY_RESTART = ("pause", "full_disk", "failed_fsync", "no_memory")


class Change(NamedTuple):
    """The start or end of a fault."""

    at_s: float
    target: str
    """The node or link, or the role that a case names."""
    kind: str
    what: str = ""
    """The state from then on; empty when the fault ends."""
    added_delay_s: float = 0.0
    """The delay that the fault adds."""


def intervals(evidence: Evidence, until_s: float) -> Iterator[tuple[Change, float]]:
    """Yield (starting change, end time) for each fault begun by `until_s`. An active fault ends at infinity.

    An error in the scenario ends all faults. At the instant of the error they still count as active.
    """
    active: dict[str, dict[str, Change]] = defaultdict(dict)
    for change in sorted(changes(evidence), key=lambda change: round(change.at_s, DECIMALS)):
        if change.at_s > until_s or (change.kind == ERROR and change.at_s == until_s):
            break
        faults = active[change.target]
        for kind in [kind for kind in faults if change.kind in (kind, ALL)]:
            yield faults.pop(kind), change.at_s
        if change.what:
            faults[change.kind] = change
    yield from ((start, math.inf) for faults in active.values() for start in faults.values())


def active_faults(evidence: Evidence, at_s: float) -> list[str]:
    """Return a line for each fault that was active at that instant."""
    return active_faults_between(evidence, at_s, at_s)


def active_faults_between(evidence: Evidence, since_s: float, until_s: float) -> list[str]:
    """Return a line for each fault that was active during that period. Links that failed together share a line."""
    groups: dict[tuple[float, str], list[str]] = defaultdict(list)
    for start, end_s in intervals(evidence, until_s):
        if end_s > since_s:
            groups[start.at_s, start.what].append(start.target)
    descriptions = []
    for (start_s, what), names in sorted(groups.items()):
        subjects = [f"{phrases.links(names)} {'are' if names[1:] else 'is'}"] if "->" in names[0] else names
        descriptions += [f"since {start_s:.4f} {subject} {what}" for subject in subjects]
    return descriptions


def changes(evidence: Evidence) -> Iterator[Change]:
    """Yield every start and end of a fault, unordered. A node with a trace stays down until it records a start."""
    for record in evidence.timeline:
        if record["event"] == ERROR:
            yield Change(record["at_s"], "", ERROR)
        elif "fault" in record:
            yield from _scheduled_changes(record)
        elif "links" in record:
            yield from _link_changes(record)
        elif "node" in record:
            yield from _node_changes(record, evidence)
    for node in evidence.traces:
        yield from (Change(at_s, node, DOWN) for at_s in _lasting_starts(node, evidence))


def _lasting_starts(node: str, evidence: Evidence) -> Iterator[float]:
    """Yield the times at which the node started, unless it was killed again in the same instant.

    In virtual time, a restart and a kill right after a start both give a start and an exit at one time. Starts and
    exits alternate, so the state before that instant tells them apart.
    """
    steps = dict.fromkeys(STARTS, 1) | dict.fromkeys(("kill", "died", "shut_down", "stop"), -1)
    records = [r for r in evidence.timeline if r["event"] in steps and r["node"] == node]
    records += [r for r in evidence.traces[node] if r["event"] in steps]
    records.sort(key=lambda record: record["at_s"])
    is_up = False
    for _, group in itertools.groupby(records, key=lambda record: round(record["at_s"], DECIMALS)):
        instant = list(group)
        is_up = is_up + sum(steps[record["event"]] for record in instant) > 0
        if is_up:
            yield from (record["at_s"] for record in instant if record["event"] in STARTS)


def _link_changes(record: Record) -> Iterator[Change]:
    at_s, event = record["at_s"], record["event"]
    for link in filter(None, record["links"].split(",")):
        if event == "heal":
            yield Change(at_s, link, ALL)
        elif event == "end":
            yield from (Change(at_s, link, kind) for kind in record["detail"].split(", "))
        elif event in STATES:
            late_s = LinkState.max_delay_s(record["detail"]) if event == Kind.DELAY else 0.0
            yield Change(at_s, link, event, STATES[event].format(record["detail"]), late_s)


def _node_changes(record: Record, evidence: Evidence) -> Iterator[Change]:
    at_s, event, node = record["at_s"], record["event"], record["node"]
    match event:
        case "kill" | "died" | "shut_down":
            yield Change(at_s, node, DOWN, STATES[DOWN])
            yield Change(at_s, node, "pause")
        case "restart":
            ended = ENDED_BY_RESTART if evidence.traces.get(node) else (*ENDED_BY_RESTART, DOWN)
            yield from (Change(at_s, node, kind) for kind in ended)
        case "resume":
            yield Change(at_s, node, "pause")
        case "slow_disk":
            latency_ms = record["latency_ms"]
            yield Change(at_s, node, event, SLOW_DISK.format(latency_ms) if latency_ms else "", latency_ms / 1000)
        case "clock_offset":
            yield Change(at_s, node, "clock", CLOCK_OFFSET.format(record["offset_s"]) if record["offset_s"] else "")
        case "clock_rate":
            drift = record["rate"] - 1
            tolerated = abs(drift) <= evidence.settings.clock_spread
            yield Change(at_s, node, "clock", "" if tolerated else f"has a clock off by {drift:+.0%}")
        case _ if event in STATES:
            yield Change(at_s, node, event, STATES[event])


def _scheduled_changes(record: Record) -> Iterator[Change]:
    """Yield the change for a case's fault that leaves no other record."""
    fault, late_s = fault_of(record["fault"]), 0.0
    match fault:
        case FullDisk():
            what = FULL_DISK
        case SlowDisk():
            what, late_s = SLOW_DISK.format(fault.latency_ms), fault.latency_ms / 1000
        case Move() | JoinAtWrongAddress():
            what = "is not at its configured address"
        case _:
            return
    begins = record["event"] == "begins"
    yield Change(record["at_s"], phrases.describe_target(fault.node), repr(fault), what if begins else "", late_s)
