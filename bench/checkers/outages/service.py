"""When a healthy majority must serve requests, and since when its clients have waited.

`liveness` asks this to prove an outage, and `unproven_outages` to find one that a heal has cut short.
"""

import math
from collections.abc import Iterable, Iterator, Sequence

from bench.checkers.majorities import Majority, is_hung, majorities, small_latencies
from bench.checkers.outages.client_links import while_node_could_lead
from bench.checkers.outages.followers import leaders_between
from bench.checkers.traces.leaderships import leaderships
from bench.core.analysis.backoff import backoff_periods
from bench.core.analysis.membership import Membership
from bench.core.analysis.periods import Period, cluster_fault_periods, disturbances
from bench.core.evidence import Evidence
from bench.core.operations import Access, Operation
from bench.core.timeline import Probed, ShardsFound, Started, Status
from faults.links import CLIENT

ACCESSES = (Access.WRITE, Access.LINEARIZABLE_READ)
"""The kinds of request that must make progress."""
Interval = tuple[float, float]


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


def nodes_with_clients(majority: Majority, evidence: Evidence) -> frozenset[str]:
    """Return the majority without the nodes that no client connects to, such as arbiters."""
    return majority.nodes - {start.node for start in evidence.records(Started) if not start.has_clients}


def other_healthy_nodes(majority: Majority, at_s: float, evidence: Evidence) -> list[str]:
    """Return the members that were free of faults at this time, but not throughout the majority's interval."""
    periods = (period for period in evidence.derive(disturbances) if period.overlaps(at_s, at_s))
    disturbed = {node for period in periods for node in period.nodes}
    started = {start.node for start in evidence.records(Started) if start.at_s <= at_s}
    return sorted(started.intersection(Membership.of(evidence).members) - majority.nodes - disturbed)


def after_untried_nodes(unserved: Majority, due_s: float, requests: Sequence[Operation], evidence: Evidence) -> float:
    """Return until when a node outside the majority may have been a working leader, or else the interval's start.

    A majority omits each node that has a fault at any time of its interval, even long before or after the failures.
    Clients that use only that node's followers get nothing from a correct system. So the node may have been serving if
    it was healthy at the deadline, `due_s`, and got none of the `requests`. It was serving if it got only probes, and
    they succeeded.
    """
    probes = {probed.client for probed in evidence.records(Probed)}
    meanwhile = [op for op in requests if op.invoked_s < unserved.until_s and unserved.since_s < op.completed_s]
    sent = [op for op in meanwhile if not op.is_final or op.invoked_s <= due_s]  # A late request may succeed at once.
    tried = {attempt.node for op in sent for attempt in op.attempts}
    tried_by_test = {attempt.node for op in sent if op.client not in probes for attempt in op.attempts}
    serving = (op for op in meanwhile if op.is_final and op.node not in tried_by_test | unserved.nodes)
    ends_s = [op.completed_s for op in serving if op.completed_s < unserved.until_s]
    others = unserved._replace(nodes=frozenset(other_healthy_nodes(unserved, due_s, evidence)))
    for node in nodes_with_clients(others, evidence) - tried:
        faults_s = (period.since_s for period in evidence.derive(disturbances) if node in period.nodes)
        ends_s.append(min([unserved.until_s, *(since_s for since_s in faults_s if since_s > due_s)]))
    return max(ends_s, default=unserved.since_s)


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
