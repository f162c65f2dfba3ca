"""The wording of an outage: its headline, the nodes' responses, and advice. Nothing here changes a verdict."""

import itertools
import math
import re
from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import replace

from bench.checkers.majorities import Majority, small_latencies
from bench.checkers.notes import causes_since_s, recent_faults, with_expected_advice
from bench.checkers.outages.followers import leaders_between
from bench.checkers.outages.service import leader_at, service_periods, slowdowns
from bench.checkers.preconditions import LOADS
from bench.checkers.waivers import Outage
from bench.core.analysis.membership import Membership
from bench.core.analysis.periods import Period, awake_between, cluster_fault_periods, disturbances
from bench.core.analysis.views import have_ignored_partition
from bench.core.capabilities import NOT_LIVE
from bench.core.evidence import Evidence
from bench.core.expected import Expected
from bench.core.operations import Access, Operation, Outcome
from bench.core.text import phrases
from bench.core.timeline import (
    BareMajority,
    RecoveryBegan,
    RecoveryFinished,
    RecoveryOutcome,
    Started,
    Status,
)
from bench.core.verdict import CheckResult, Remedy, signature
from bench.core.violation import SPLIT_VIEWS
from faults.phrases import in_term, listed

MAX_RESPONSES = 4
NEEDS_PAUSED_NODE = 'if writes need the paused nodes by design, add to the system config: unsupported = ["pause"]'
SLOW_ELECTION = (
    "the deadline for a failover is {:g} s; if the logs show no failed attempt at one, the system's election timeout "
    "may be too long: shorten it, or raise timeout_scale in the system config"
)
LONGEST_FAILOVER_S = 45
"""The slowest default settings, those of Sentinel and Patroni, replace a leader within this time."""
FAILED_ELECTIONS = 2
"""This many new terms show that the election timeout has expired repeatedly. One may be a split vote."""
DURATION = re.compile(r" after [\d.]+ s")
"""The part of an error that differs between otherwise equal responses."""
LIMIT_MARGIN = 1.2
"""A suggested `outage` limit is this much longer than the outage, because the next one may last a little longer."""
LIMIT_STEP_S = 10


def headline(majority: Majority, problem: str, due_s: float, evidence: Evidence) -> str:
    """Return the first line of an outage that spans the majority's interval. `problem` is as in "had no leader"."""
    nodes = sorted(majority.nodes)
    state = "were up and connected" if len(nodes) > 1 else "was up"
    if returned := _returned_nodes(majority, due_s, evidence):
        state += f" (by the deadline, {listed(returned)} too)"
    lasted_s = awake_between(evidence.timeline, majority.since_s, majority.until_s)
    return f"{', '.join(nodes)} {state}, but {problem} for {lasted_s:.1f} s from {majority.since_s:.4f}"


def _returned_nodes(majority: Majority, at_s: float, evidence: Evidence) -> list[str]:
    """Return the members that were free of faults at this time, but not throughout the majority's interval."""
    periods = (period for period in evidence.derive(disturbances) if period.overlaps(at_s, at_s))
    disturbed = {node for period in periods for node in period.nodes}
    started = {start.node for start in evidence.records(Started) if start.at_s <= at_s}
    return sorted(started.intersection(Membership.of(evidence).members) - majority.nodes - disturbed)


def with_responses_and_advice(outage: Outage, evidence: Evidence) -> CheckResult:
    """Return the outage's result with the nodes' responses and, where safe, how to tolerate it in the system config."""
    causes = _likely_causes(outage, evidence)
    result = _with_responses(outage, evidence)
    if _awaits_election(outage, evidence) and _may_be_slow_election(outage, evidence):
        result = replace(result, advice=(SLOW_ELECTION.format(evidence.settings.deadline_s),))
    ended_s = outage.since_s + outage.lasted_s
    is_undecided = evidence.guarantees.get("by_design") != "nothing-else"
    if math.isinf(ended_s) and is_undecided and _has_failed_on_bare_majority(outage, evidence):
        return replace(result, advice=(*result.advice, NEEDS_PAUSED_NODE))
    if math.isinf(ended_s) or _needed_restart(outage.since_s, ended_s, evidence):
        return result  # An entry for an outage without an end would hide real bugs.
    if healed := [cause for cause in causes if outage.due_s <= cause.until_s <= ended_s]:
        causes = healed  # A larger timeout scale would only wait for the heal.
        result = replace(result, notes=("it ended only after a fault was healed",))
        is_slow_disk = healed[0].facts.is_latency and healed[0].facts.needs_interceptor
        if not is_slow_disk:  # Many systems wait for a disk by design.
            return result  # The cluster may never have recovered, and a limit would only be the length of that fault.
    elif any(outage.due_s < period.since_s < ended_s for period in cluster_fault_periods(evidence)):
        result = replace(result, notes=("it ended only after a further fault had begun",))
    else:
        result = replace(result, notes=(*result.notes, "it ended by itself"), remedies=(Remedy.TIMEOUT_SCALE,))
    limit_s = LIMIT_STEP_S * math.ceil(LIMIT_MARGIN * outage.lasted_s / LIMIT_STEP_S)
    return with_expected_advice(result, evidence, Expected(outage=limit_s, fault=causes[0].kind if causes else ""))


def _with_responses(outage: Outage, evidence: Evidence) -> CheckResult:
    """Return the outage's result with each node's responses, beginning with the node that should have served."""
    result = outage.result
    requests: dict[str, list[Operation]] = defaultdict(list)
    redirects = Counter[str | None]()
    for op in evidence.history:
        if outage.since_s <= op.invoked_s <= outage.due_s:
            requests[op.node].append(op)
            redirects[op.response.redirect_to] += 1
    leaders = leaders_between(evidence, outage.due_s, outage.due_s)

    failing = {node for node, sent in requests.items() if not all(op.is_final for op in sent)}

    def blame(node: str) -> tuple[int, ...]:
        # A follower's refusals are ordinary. A node that leaves a request in doubt has tried to serve it.
        has_tried = any(op.outcome is Outcome.UNKNOWN for op in requests.get(node, ()))
        return node in result.nodes, node in failing, node in leaders, redirects[node], has_tried

    ranked = sorted(sorted(requests), key=blame, reverse=True)
    if not ranked:
        return result
    first, *others = (_describe_responses(requests[node], outage.due_s, evidence) for node in ranked)
    if result.signature == SPLIT_VIEWS or ranked[0] not in failing:
        details = (*result.details, *first)  # The statuses show this outage, and the responses do not.
    else:
        details = (*first, *result.details)
    nodes = tuple(sorted(result.nodes, key=blame, reverse=True))
    return replace(result, nodes=nodes, details=(*details, *itertools.chain(*others)))


def _describe_responses(requests: Sequence[Operation], due_s: float, evidence: Evidence) -> list[str]:
    """Return report lines with one node's last role and its most common responses, the failures first."""
    node = requests[0].node
    statuses = [status for status in evidence.records(Status) if status.node == node and status.at_s <= due_s]
    role = ""
    if statuses and statuses[-1].role != "Unknown":
        role = f" (last seen as {statuses[-1].role}{in_term(statuses[-1].term)})"
    failures = Counter[str]()
    successes = Counter[str]()
    for op in requests:
        if op.is_final:
            successes[f"{op.request.function}: ok"] += 1
        else:
            failures[f"{op.request.function}: {DURATION.sub('', phrases.error(op.response))}"] += 1
    responses = [*failures.most_common(), *successes.most_common()][:MAX_RESPONSES]
    return [f"requests to {node}{role} until the deadline", *(f"{count:7} x {text}" for text, count in responses)]


def _likely_causes(outage: Outage, evidence: Evidence) -> list[Period]:
    """Return the faults during or just before the outage, likeliest cause first. Omits simulator-only faults."""
    small = small_latencies(evidence)
    earliest_s = causes_since_s(outage.result, evidence)
    # Rounds isolate or kill other nodes to test one node, so prefer the stuck node's own fault, even if it ended.
    of_stuck_nodes = recent_faults(evidence, outage.result.nodes, outage.since_s, outage.due_s)
    own = [period for period in of_stuck_nodes if period.kind not in ("cut", "kill") and period.until_s >= earliest_s]

    def unlikeliness(period: Period) -> tuple[bool, ...]:
        is_minor = period in small or period.is_instant
        was_over = period.until_s < outage.due_s
        return is_minor, period not in own, was_over, period.kind == "cut"

    of_all_nodes = recent_faults(evidence, (), outage.since_s, outage.due_s)
    return sorted((period for period in of_all_nodes if period.kind not in NOT_LIVE), key=unlikeliness)


def _awaits_election(outage: Outage, evidence: Evidence) -> bool:
    """Return whether the majority of a configured system had lost its leader, and had no new one in time."""
    if signature(outage.result).symptom not in LOADS or any(evidence.traces.values()):
        return False
    last_leader = leader_at(outage.due_s, evidence)
    if last_leader is None or last_leader in outage.result.nodes:
        return False
    return leaders_between(evidence, outage.due_s, outage.due_s).isdisjoint(outage.result.nodes)


def _may_be_slow_election(outage: Outage, evidence: Evidence) -> bool:
    """Return whether a long election timeout can explain that the outage's nodes had no leader at the deadline.

    It cannot if they held one election after another, or found no leader in more time than slow systems need.
    """
    nodes = outage.result.nodes
    statuses = [status for status in evidence.records(Status) if status.node in nodes]
    terms = {(status.key, status.term) for status in statuses if status.at_s <= outage.due_s and status.term}
    terms -= {(status.key, status.term) for status in statuses if status.at_s <= outage.since_s}
    if max(Counter(key for key, _ in terms).values(), default=0) >= FAILED_ELECTIONS:
        return False
    ended_s = min(outage.since_s + outage.lasted_s, evidence.end_s)
    periods = cluster_fault_periods(evidence)
    healed_s = min([ended_s, *(period.until_s for period in periods if period.until_s >= outage.due_s)])
    if not leaders_between(evidence, outage.due_s, healed_s).isdisjoint(nodes):
        return True
    return awake_between(evidence.timeline, outage.since_s, healed_s) < LONGEST_FAILOVER_S


def _has_failed_on_bare_majority(outage: Outage, evidence: Evidence) -> bool:
    """Return whether the recovery phase paused nodes before the outage's deadline, and then no write succeeded."""
    written_s = [op.invoked_s for op in evidence.history if op.ok and op.request.access is Access.WRITE]
    pauses = (bare for bare in evidence.records(BareMajority) if outage.since_s <= bare.since_s <= outage.due_s)
    return any(not any(bare.since_s <= at_s < bare.at_s for at_s in written_s) for bare in pauses)


def _needed_restart(since_s: float, ended_s: float, evidence: Evidence) -> bool:
    """Return whether an outage lasted into a recovery phase that got the cluster to serve only by restarting it."""
    during = (ended for ended in evidence.records(RecoveryFinished) if since_s <= ended.since_s <= ended_s)
    return any(ended.outcome is RecoveryOutcome.SERVED_AFTER_RESTART for ended in during)


def describe_unchecked_periods(evidence: Evidence) -> tuple[str, ...]:
    """Return a line for each slowdown that suspended the liveness check for long enough to hide an outage."""
    periods = evidence.derive(slowdowns)
    due = list(service_periods(evidence)) if periods else []
    lines = []
    for period in periods:
        until_s = min(period.until_s, evidence.end_s)
        overlaps_s = (min(part.until_s, until_s) - max(part.since_s, period.since_s) for part in due)
        lasted_s = until_s - period.since_s - sum(overlap_s for overlap_s in overlaps_s if overlap_s > 0)
        if lasted_s > evidence.settings.deadline_s:
            interval = f"for {lasted_s:.1f} s from {period.since_s:.4f}"
            lines.append(f"liveness was not checked {interval}, while a node or link was {period.state}")
    return tuple(dict.fromkeys(lines))


def verified_phrase(evidence: Evidence) -> str:
    """Return what the recovery phases verified, as in "served, and agreed on its members and its leader"."""
    lacks = {need for began in evidence.records(RecoveryBegan) for need in began.lacks}
    if have_ignored_partition(evidence):
        lacks.add("members")
    compared = [f"its {part}" for part in ("members", "leader") if part not in lacks]
    phrases = [] if "workload" in lacks else ["served"]
    if compared:
        phrases.append(f"agreed on {listed(compared)}")
    return ", and ".join(phrases) or "was `ready` (by default, only an open port)"
