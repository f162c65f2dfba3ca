"""UNKNOWN: a majority served nothing for seconds, and the test ended its fault before that could count as an outage.

Unlike `liveness`, this check ignores the timeout scale of the run, and counts slow nodes and links as healthy.
"""

import math
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import product

from bench.checkers import liveness
from bench.checkers.followers import leaders_between
from bench.checkers.majorities import Majority, majorities
from bench.checkers.waivers import Outage, waive
from bench.core.analysis.periods import Period, after_awake, awake_between, cluster_fault_periods
from bench.core.case import Settings
from bench.core.evidence import Evidence
from bench.core.operations import Access, Operation
from bench.core.timeline import FaultBegan, FaultEnded, ShardsFound, Started
from bench.core.verdict import CheckResult, Verdict
from faults.kinds import SlowDisk
from faults.links import CLIENT
from faults.phrases import listed

CHECK = "service_resumes_during_faults"
MIN_FAILOVER_S = 2.0
FAILOVER_SHARE = 0.2
"""The share of the unscaled deadline that an ordinary failover takes: two election timeouts."""
SPLIT_VOTE_S = 1.5
"""The further time for an election that the statuses show to be still going on."""
DECLARED_SHARE = 0.5
"""The share for a failover of the time that a system config adds to the deadline."""
DELAYS_PER_FAILOVER = 10
"""The number of successive messages or fsyncs in an election and a request."""
RESPONSE_S = 0.25
"""The time after which a pending request counts as unserved."""


def failover_s(settings: Settings, system_timeout_scale: float) -> float:
    """Return for how long a system may serve nothing after a fault, without raising a suspicion."""
    declared_s = settings.outage_after_s * max(system_timeout_scale - 1, 0)
    return max(MIN_FAILOVER_S, FAILOVER_SHARE * settings.outage_after_s) + DECLARED_SHARE * declared_s


def service_resumes_during_faults(evidence: Evidence) -> list[CheckResult]:
    """Return an UNKNOWN result if requests to a majority went unserved until a fault ended, or else no result."""
    stall = next((stall for stall in _stalls(evidence) if not waive(stall, evidence)), None)
    if stall is None:
        return []
    decided = [*liveness.healthy_majority_is_available(evidence), liveness.service_recovers(evidence)]
    return [] if any(result.verdict.is_violation for result in decided) else [stall.result]


def _stalls(evidence: Evidence) -> Iterator[Outage]:
    faults = [period for period in cluster_fault_periods(evidence) if not period.is_instant]
    shard_keys = [key for found in evidence.records(ShardsFound) for key in found.keys]
    for ended in evidence.records(FaultEnded):
        healed = next((period for period in faults if period.until_s == ended.at_s), None)
        if healed is None or healed.until_s - healed.since_s < MIN_FAILOVER_S:
            continue
        until_s = ended.at_s - ended.healing_s
        for majority in evidence.derive(_connected_majorities):
            if not majority.since_s < until_s <= majority.until_s:
                continue
            during = Majority(max(majority.since_s, healed.since_s), until_s, majority.nodes)
            for access, key in product(liveness.ACCESSES, ("", *shard_keys)):
                if stall := _final_stall(during, access, key, evidence):
                    yield stall


def _connected_majorities(evidence: Evidence) -> list[Majority]:
    slow = [period.fault for period in evidence.derive(liveness.slowdowns)]
    timeline = (record for record in evidence.timeline if not (isinstance(record, FaultBegan) and record.fault in slow))
    return list(majorities(replace(evidence, timeline=tuple(timeline))))


def _final_stall(majority: Majority, access: Access, shard_key: str, evidence: Evidence) -> Outage | None:
    """Return the stall with which the majority's interval ends, or None if it has none that outlasts a failover."""
    until_s = majority.until_s
    sent = [op for op in evidence.history if op.request.access is access and op.invoked_s < until_s]
    if shard_key:
        sent = [op for op in sent if shard_key in op.request.objects]
    served_s = max([majority.since_s, *(op.completed_s for op in sent if op.is_final and op.completed_s <= until_s)])
    unserved = [op for op in sent if op.completed_s > served_s]
    if not unserved:
        return None
    waits_s = evidence.derive(liveness.waits_before_probes)
    since_s = max(served_s, min(waits_s.get(op.client, op.invoked_s) for op in unserved))
    if access is not Access.WRITE:
        # A test often heals as soon as the new leader acknowledges a write, before a reader has tried again.
        since_s = _writes_resumed_s(since_s, until_s, evidence)
    slow = [period for period in evidence.derive(liveness.slowdowns) if period.overlaps(since_s, until_s)]
    if any(CLIENT in period.nodes and not period.delay_s and majority.nodes & {*period.nodes} for period in slow):
        return None  # The requests may not have arrived.
    allowed_s = failover_s(evidence.settings, evidence.system_timeout_scale)
    allowed_s += DELAYS_PER_FAILOVER * max((period.delay_s for period in slow), default=0.0)
    stalled = majority._replace(since_s=since_s)
    lasted_s = awake_between(evidence.timeline, since_s, until_s)
    if lasted_s <= allowed_s:
        return None
    faults = [period for period in cluster_fault_periods(evidence) if period.since_s < until_s]
    disturbed_s = max(majority.since_s, *(period.since_s for period in faults))
    due_s = after_awake(evidence.timeline, min(since_s, disturbed_s), allowed_s)
    reports_leaders = bool(leaders_between(evidence, 0.0, until_s)) or any(evidence.traces.values())
    if reports_leaders and not slow and majority.nodes.isdisjoint(leaders_between(evidence, due_s, due_s)):
        due_s += SPLIT_VOTE_S
    if slow:  # The bench sends no probes now, so clients that hang are the only evidence.
        overdue = (op for op in unserved if op.completed_s >= due_s and not op.response.redirect_to)
        was_tried = any(op.node in majority.nodes for op in overdue)
    else:
        was_tried = _was_tried(stalled._replace(since_s=due_s), unserved, evidence)
    if not was_tried:
        return None
    problem = f"{listed(sorted(majority.nodes))} served no {access.value} for {lasted_s:.1f} s from {since_s:.4f}"
    advice = f"to decide whether that is an outage, {_remedy(slow, evidence)}"
    result = CheckResult(
        CHECK, Verdict.UNKNOWN, f"{problem}, until the test ended its fault", until_s, advice=(advice,)
    )
    result = replace(result, nodes=tuple(sorted(majority.nodes)), since_s=since_s)
    disks = {period.target for period in faults if isinstance(period.fault, SlowDisk) and period.until_s >= until_s}
    return Outage(result, lasted_s, is_leader_disk_hang=bool(disks & leaders_between(evidence, since_s, until_s)))


def _writes_resumed_s(since_s: float, until_s: float, evidence: Evidence) -> float:
    """Return the time of the interval's first acknowledged write if writes had stalled too, or else `since_s`."""
    writes = [op for op in evidence.history if op.request.access is Access.WRITE and op.completed_s > since_s]
    # The responses of the old leader can arrive just after the first read has failed.
    resumed_s = min(
        (op.completed_s for op in writes if op.ok and op.completed_s > since_s + RESPONSE_S), default=math.inf
    )
    had_stalled = any(op.invoked_s < resumed_s - MIN_FAILOVER_S / 2 for op in writes)
    return resumed_s if had_stalled and resumed_s <= until_s else since_s


def _was_tried(majority: Majority, unserved: Sequence[Operation], evidence: Evidence) -> bool:
    """Return whether the majority's leader, or else each of its nodes, left a request of its interval unserved."""
    tried = set()
    for op in unserved:
        latest_s = majority.until_s if op.completed_s <= majority.until_s else majority.until_s - RESPONSE_S
        tried |= {node for node, at_s in op.attempts if majority.since_s <= at_s <= latest_s}
    leaders = majority.nodes & leaders_between(evidence, majority.since_s, majority.since_s)
    if leaders and not any(evidence.records(ShardsFound)):
        return tried >= majority.nodes & leaders_between(evidence, majority.since_s, majority.until_s)
    return tried >= majority.nodes - {start.node for start in evidence.records(Started) if not start.has_clients}


def _remedy(slow: Sequence[Period], evidence: Evidence) -> str:
    if slow:  # No deadline applies, however long the fault lasts.
        return "wait for a response during the fault, as with cluster.wait_for_writes() while clients run"
    proof_s = math.ceil(liveness.PROOF_DEADLINES * evidence.settings.deadline_s)
    return f"keep the fault and the requests going for {proof_s} s, or call cluster.wait_for_writes() during it"
