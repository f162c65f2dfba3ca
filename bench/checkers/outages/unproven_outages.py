"""UNKNOWN: an unproven outage. A majority served nothing for seconds, but its fault ended before the deadline.

Unlike `liveness`, this check ignores the timeout scale of the run, and counts slow nodes and links as healthy.
"""

import math
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import product

from bench.checkers.majorities import Majority, majorities
from bench.checkers.outages import liveness, service
from bench.checkers.outages.client_links import while_node_could_lead
from bench.checkers.outages.followers import leaders_between
from bench.checkers.waivers import Outage, waive
from bench.core.analysis.periods import Period, after_awake, awake_between, cluster_fault_periods
from bench.core.case import Settings
from bench.core.evidence import Evidence
from bench.core.operations import Access, Operation
from bench.core.timeline import FaultBegan, FaultEnded, ShardsFound, watched_keys
from bench.core.verdict import CheckResult, Verdict
from faults.links import CLIENT
from faults.phrases import listed

CHECK = "service_resumes_during_faults"
MIN_FAILOVER_S = 2.0
FAILOVER_SHARE = 0.2
"""The share of the unscaled deadline that an ordinary failover takes: two election timeouts."""
SPLIT_VOTE_S = 1.5
"""The further time for a majority whose statuses show no leader yet. Its first election may have been a split vote."""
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
    outage = next((outage for outage in _unproven_outages(evidence) if not waive(outage, evidence)), None)
    if outage is None:
        return []
    # The outage may have gone on after the heal, or outlasted the deadline. It is then a proven outage.
    decided = [*liveness.healthy_majority_is_available(evidence), liveness.service_recovers(evidence)]
    return [] if any(result.verdict.is_violation for result in decided) else [outage.result]


def _unproven_outages(evidence: Evidence) -> Iterator[Outage]:
    """Yield the unproven outages that lasted until a heal, for each majority, kind of request and shard."""
    faults = [period for period in cluster_fault_periods(evidence) if not period.is_instant]
    shard_keys = watched_keys(evidence.records(ShardsFound))
    for ended in evidence.records(FaultEnded):
        healed = next((period for period in faults if period.until_s == ended.at_s), None)
        if healed is None or healed.until_s - healed.since_s < MIN_FAILOVER_S:
            continue
        until_s = ended.at_s - ended.healing_s  # A heal takes time, and a response during it may be due to it.
        for majority in evidence.derive(_connected_majorities):
            if not majority.since_s < until_s <= majority.until_s:
                continue
            during = Majority(max(majority.since_s, healed.since_s), until_s, majority.nodes)
            for access, key in product(service.ACCESSES, ("", *shard_keys)):
                if outage := _outage_until_heal(during, access, key, evidence):
                    yield outage


def _connected_majorities(evidence: Evidence) -> list[Majority]:
    """Return the majorities that the run would have had without its slow links and disks."""
    # A cut of a client's link is a slowdown too, but the same fault may also cut links between nodes.
    slow = [period.fault for period in evidence.derive(service.slowdowns) if CLIENT not in period.nodes]
    timeline = (record for record in evidence.timeline if not (isinstance(record, FaultBegan) and record.fault in slow))
    return list(majorities(replace(evidence, timeline=tuple(timeline))))


def _outage_until_heal(majority: Majority, access: Access, shard_key: str, evidence: Evidence) -> Outage | None:
    """Return the outage with which the majority's interval ends, or None if none outlasts a failover."""
    until_s = majority.until_s
    slowdowns = _slowdowns_of(majority, evidence)
    blocked_s = (period.until_s for period in slowdowns if _blocks_clients(period))
    majority = majority._replace(since_s=max(blocked_s, default=majority.since_s))  # Earlier requests may be lost.
    served_s, unserved = _requests_since_last_served(majority, access, shard_key, evidence)
    if not unserved:
        return None
    silent = majority._replace(since_s=_outage_start_s(unserved, served_s, until_s, evidence))

    slow = [period for period in slowdowns if period.overlaps(silent.since_s, until_s)]
    allowed_s = failover_s(evidence.settings, evidence.system_timeout_scale)
    if slow:  # Each step of the election waits for the slow link or disk.
        allowed_s += DELAYS_PER_FAILOVER * max(period.delay_s for period in slow)
    lasted_s = awake_between(evidence.timeline, silent.since_s, until_s)
    if lasted_s <= allowed_s:
        return None

    # Requests fail during any failover. Only one that is unserved after it says something about the system.
    # The failover begins at the fault, even if the first request comes later.
    due_s = after_awake(evidence.timeline, min(silent.since_s, _last_fault_s(majority, evidence)), allowed_s)
    if slow:  # The bench sends no probes under latency, so it cannot demand a request to each node.
        was_tried = _has_overdue_request(majority, unserved, due_s, evidence)
    else:
        if _is_known_leaderless(majority, due_s, evidence):
            due_s += SPLIT_VOTE_S  # After a split vote, a correct system needs another timeout.
        if due_s > until_s:
            return None
        was_tried = _was_tried(majority._replace(since_s=due_s), unserved, evidence)
    # The bench sends rival leaders no probe, because one would lose it. That must not turn an outage into a pass.
    rivals = _rival_leaders(majority._replace(since_s=due_s), evidence)
    is_unprobed = bool(rivals) and any(op.completed_s >= due_s for op in unserved)
    if not (was_tried or is_unprobed):
        return None

    nodes = tuple(sorted(majority.nodes))
    problem = f"{listed(nodes)} served no {access.value} for {lasted_s:.1f} s from {silent.since_s:.4f}"
    advice = f"to decide whether that is an outage, {_remedy(slow, rivals, evidence)}"
    result = CheckResult(CHECK, Verdict.UNKNOWN, f"{problem}, until the test ended its fault", until_s)
    result = replace(result, nodes=nodes, since_s=silent.since_s, advice=(advice,))
    return Outage(result, lasted_s, is_leader_disk_hang=_has_slow_leader_disk(silent, evidence))


def _requests_since_last_served(
    majority: Majority, access: Access, shard_key: str, evidence: Evidence
) -> tuple[float, list[Operation]]:
    """Return when such a request was last served, or else the interval's start, and those that failed or hung since.

    A request is served if its result `is_final`: it succeeded, or its condition was false. A refusal is not.
    """
    served_s = majority.since_s
    sent = []
    for op in service.requests_of_kind(access, shard_key, evidence):
        if op.invoked_s >= majority.until_s:
            continue
        sent.append(op)
        if op.is_final and op.completed_s <= majority.until_s:
            served_s = max(served_s, op.completed_s)
    return served_s, [op for op in sent if op.completed_s > served_s]


def _outage_start_s(unserved: Sequence[Operation], served_s: float, until_s: float, evidence: Evidence) -> float:
    """Return since when a client has waited in vain. Idle time after the last response, `served_s`, is no outage."""
    since_s = service.waiting_since_s(((op.client, op.invoked_s) for op in unserved), served_s, evidence)
    if unserved[0].request.access is Access.WRITE:
        return since_s
    # A test often heals as soon as the new leader acknowledges a write, before a reader has tried again.
    return _writes_resumed_s(since_s, until_s, evidence)


def _slowdowns_of(majority: Majority, evidence: Evidence) -> list[Period]:
    """Return the slowdowns of the run. Those on a client's link count only while their node could lead the majority."""
    periods = []
    for period in evidence.derive(service.slowdowns):
        if CLIENT not in period.nodes:
            periods.append(period)
        elif period.since_s < majority.until_s:  # The backoff after the heal excuses nothing before it.
            periods += while_node_could_lead(period, majority, evidence)
    return periods


def _blocks_clients(fault: Period) -> bool:
    """Return whether the fault is on a client's link, and does more than add a known delay."""
    return CLIENT in fault.nodes and not fault.delay_s


def _last_fault_s(majority: Majority, evidence: Evidence) -> float:
    """Return when the last fault of the interval began, which may have started a failover, or the interval's start."""
    began_s = [period.since_s for period in cluster_fault_periods(evidence) if period.since_s < majority.until_s]
    return max(majority.since_s, *began_s)


def _is_known_leaderless(majority: Majority, at_s: float, evidence: Evidence) -> bool:
    """Return whether the system reports its leaders, and the majority had none at that time."""
    reports_leaders = bool(leaders_between(evidence, 0.0, majority.until_s)) or any(evidence.traces.values())
    return reports_leaders and majority.nodes.isdisjoint(leaders_between(evidence, at_s, at_s))


def _rival_leaders(majority: Majority, evidence: Evidence) -> list[str]:
    """Return the nodes of the majority that claimed to lead at both ends of its interval, if there were several."""
    if any(evidence.records(ShardsFound)):  # Each shard has a leader of its own.
        return []
    claimants = majority.nodes
    for at_s in majority.since_s, majority.until_s:
        claimants &= leaders_between(evidence, at_s, at_s)
    return sorted(claimants) if len(claimants) > 1 else []


def _has_overdue_request(majority: Majority, unserved: Sequence[Operation], due_s: float, evidence: Evidence) -> bool:
    on_client_links = [period for period in evidence.derive(service.slowdowns) if CLIENT in period.nodes]
    for op in unserved:
        if op.response.redirect_to:  # That is a follower's correct response.
            continue
        on_its_link = (period for period in on_client_links if op.node in period.nodes)
        if any(_blocks_clients(period) and period.overlaps(op.invoked_s, op.completed_s) for period in on_its_link):
            continue
        if op.node in majority.nodes and op.completed_s >= due_s:
            return True
    return False


def _has_slow_leader_disk(silent: Majority, evidence: Evidence) -> bool:
    """Return whether a leader's disk was slow at the end of the outage, which a system config can waive.

    `liveness` asks only for a hung disk, because it does not examine the time under a slow one. This check does.
    """
    leaders = leaders_between(evidence, silent.since_s, silent.until_s)
    for period in cluster_fault_periods(evidence):
        is_active = period.since_s < silent.until_s <= period.until_s
        if is_active and period.facts.is_latency and period.target in leaders:
            return True
    return False


def _writes_resumed_s(since_s: float, until_s: float, evidence: Evidence) -> float:
    """Return the time of the interval's first acknowledged write if writes were unserved too, or else `since_s`."""
    writes = [op for op in evidence.history if op.request.access is Access.WRITE and op.completed_s > since_s]
    # The responses of the old leader can arrive just after the first read has failed.
    resumed_s = min(
        (op.completed_s for op in writes if op.ok and op.completed_s > since_s + RESPONSE_S), default=math.inf
    )
    were_unserved = any(op.invoked_s < resumed_s - MIN_FAILOVER_S / 2 for op in writes)
    return resumed_s if were_unserved and resumed_s <= until_s else since_s


def _was_tried(majority: Majority, unserved: Sequence[Operation], evidence: Evidence) -> bool:
    """Return whether the majority's leader, or else each of its nodes, left a request of its interval unserved.

    `liveness` needs every node for its proof. Here a silent leader suffices, because UNKNOWN only withholds a pass.
    """
    tried = set()
    for op in unserved:
        latest_s = majority.until_s
        if op.completed_s > majority.until_s:  # A request that was sent just before the heal had no time to succeed.
            latest_s -= RESPONSE_S
        tried |= {node for node, at_s in op.attempts if majority.since_s <= at_s <= latest_s}
    leaders = majority.nodes & leaders_between(evidence, majority.since_s, majority.since_s)
    if leaders and not any(evidence.records(ShardsFound)):
        return tried >= majority.nodes & leaders_between(evidence, majority.since_s, majority.until_s)
    # Without one known leader, any node that was not tried may be the one that serves.
    return tried >= service.nodes_with_clients(majority, evidence)


def _remedy(slow: Sequence[Period], rivals: Sequence[str], evidence: Evidence) -> str:
    if slow:  # No deadline applies, however long the fault lasts.
        return "wait for a response during the fault, as with cluster.wait_for_writes() while clients run"
    proof_s = math.ceil(liveness.PROOF_DEADLINES * evidence.settings.deadline_s)
    if rivals:
        return f"keep sending requests to every node for {proof_s} s of the fault: {listed(rivals)} were rival leaders"
    return f"keep the fault and the requests going for {proof_s} s more, or call cluster.wait_for_writes() during it"
