"""When a healthy majority must serve requests, and since when its clients have waited.

`liveness` asks this to prove an outage, and `unproven_outages` to find one that a heal has cut short.
"""

import math
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from bench.checkers.majorities import Majority, is_hung, majorities, small_latencies
from bench.checkers.outages.client_links import while_node_could_lead
from bench.checkers.outages.followers import leaders_between
from bench.checkers.traces.leaderships import leaderships
from bench.core.analysis.backoff import backoff_periods
from bench.core.analysis.periods import Period, cluster_fault_periods
from bench.core.case import Settings
from bench.core.evidence import Evidence
from bench.core.operations import Access, Operation
from bench.core.timeline import Probed, ShardsFound, Started, Status
from faults.links import CLIENT

ACCESSES = (Access.WRITE, Access.LINEARIZABLE_READ)
"""The kinds of request that must make progress."""
WAIT_SHARE = 0.05
"""The fraction of the deadline after which a pending request counts as unserved."""
Interval = tuple[float, float]


class Attempt(NamedTuple):
    """One sending of an operation's request to a node."""

    at_s: float
    node: str
    operation: Operation
    has_failed: bool


def service_periods(evidence: Evidence) -> Iterator[Majority]:
    """Yield the intervals in which a healthy majority must serve the requests that it gets."""
    for majority in majorities(evidence):
        yield from without_slowdowns(majority, evidence)


def without_slowdowns(majority: Majority, evidence: Evidence, idle: Iterable[Interval] = ()) -> Iterator[Majority]:
    """Yield the parts of the majority's interval in which no fault delayed responses and clients were not `idle`."""
    excluded = [*_slowed_intervals(majority, evidence), *idle]
    for since_s, until_s in gaps_between(excluded, majority.since_s, majority.until_s):
        yield Majority(since_s, until_s, majority.nodes)


def slowdowns(evidence: Evidence) -> list[Period]:
    """Return the periods of the faults under which a correct leader's responses may not reach its clients in time."""
    small = evidence.derive(small_latencies)
    periods = [period for period in backoff_periods(evidence.timeline) if CLIENT in period.nodes]
    for period in cluster_fault_periods(evidence):
        slows = period.facts.slows and not is_hung(period, evidence.settings)
        if period not in small and (slows or CLIENT in period.nodes):
            periods.append(period)
    return periods


def _slowed_intervals(majority: Majority, evidence: Evidence) -> Iterator[Interval]:
    """Yield the parts of the majority's interval in which a fault may have delayed responses to clients."""
    for period in evidence.derive(slowdowns):
        if CLIENT in period.nodes:
            yield from ((part.since_s, part.until_s) for part in while_node_could_lead(period, majority, evidence))
            continue
        since_s = max(period.since_s, majority.since_s)
        until_s = min(period.until_s + period.lingers_s, majority.until_s)
        if since_s > until_s:
            continue
        slowed = set(period.nodes) - majority.nodes
        if period.facts.disrupts or not _are_followers(slowed, since_s, until_s, evidence):
            yield since_s, until_s


def _are_followers(nodes: set[str], since_s: float, until_s: float, evidence: Evidence) -> bool:
    """Return whether `nodes` were all followers throughout the interval. False if no single leader is known."""
    if any(evidence.records(ShardsFound)) or leader_at(until_s, evidence) is None:
        return False
    traced = (led.node for led in leaderships(evidence) if led.since_s <= until_s and since_s <= led.until_s)
    return nodes.isdisjoint(leaders_between(evidence, since_s, until_s).union(traced))


def leader_at(at_s: float, evidence: Evidence) -> str | None:
    """Return the node that had last reported itself leader by then, in a trace or a status, or None if none had."""
    reports = [(leadership.since_s, leadership.node) for leadership in leaderships(evidence)]
    reports += [(status.at_s, status.node) for status in evidence.records(Status) if status.role == "Leader"]
    earlier = [node for reported_s, node in sorted(reports) if reported_s <= at_s]
    return earlier[-1] if earlier else None


def gaps_between(intervals: Iterable[Interval], since_s: float, until_s: float = math.inf) -> Iterator[Interval]:
    """Yield the parts of the time from `since_s` to `until_s` that none of the `intervals` covers."""
    for began_s, ended_s in sorted([*intervals, (until_s, math.inf)]):
        if since_s < began_s:
            yield since_s, began_s
        since_s = max(since_s, ended_s)


def requests_of_kind(kind: Access, shard_key: str, evidence: Evidence) -> list[Operation]:
    """Return the operations of this kind. With `shard_key`, return only those of that key."""
    operations = [op for op in evidence.history if op.request.access is kind]
    if shard_key:
        return [op for op in operations if shard_key in op.request.objects]
    return operations


def unserved_attempts(operations: Iterable[Operation], settings: Settings) -> Iterator[Attempt]:
    """Yield the attempts that have failed, and those that were served only after a long wait."""
    long_wait_s = WAIT_SHARE * settings.deadline_s
    for op in operations:
        *earlier, last = op.attempts
        for node, at_s in earlier:
            yield Attempt(at_s, node, op, has_failed=True)
        if not op.is_final or op.completed_s - last.invoked_s > long_wait_s:
            yield Attempt(last.invoked_s, last.node, op, has_failed=not op.is_final)


def nodes_with_clients(majority: Majority, evidence: Evidence) -> frozenset[str]:
    """Return the majority without the nodes that no client connects to, such as arbiters."""
    return majority.nodes - {start.node for start in evidence.records(Started) if not start.has_clients}


def waits_before_probes(evidence: Evidence) -> dict[int, float]:
    """Map each probe's client to the start of the call that it stands in for, such as a `put` that awaits a leader."""
    return {probed.client: probed.since_s for probed in evidence.records(Probed) if probed.since_s is not None}


def waiting_since_s(unserved: Iterable[tuple[int, float]], served_s: float, evidence: Evidence) -> float:
    """Return since when clients have waited in vain, given (client, time) of each `unserved` request.

    That is no earlier than the last response, `served_s`, because another client may have been served during a wait.
    """
    # A `put` that waits for a leader sends nothing. The bench's probes stand in for it, from the start of that wait.
    waits_s = evidence.derive(waits_before_probes)
    return max(served_s, min(waits_s.get(client, sent_s) for client, sent_s in unserved))
