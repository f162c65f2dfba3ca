"""Liveness: a healthy majority elects a leader and serves clients in time.

Faults can make elections and requests fail. The check therefore applies only to a majority that stays healthy past
the deadline (see `majorities`), and never to a single request. Followers only redirect, so only requests to the
leader count.
"""

from __future__ import annotations

import bisect
import itertools
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from typing import NamedTuple

from bench.checkers.assumptions import PROGRESS, excused
from bench.checkers.leaderships import Leadership, leaderships, reported_leaderships
from bench.checkers.majorities import Majority, majorities
from bench.core.case import Settings
from bench.core.evidence import Evidence
from bench.core.faults import Assumption
from bench.core.listing import line
from bench.core.operations import Access, Operation, Outcome
from bench.core.phrases import counted
from bench.core.timeline import FaultEnded, Started, Status
from bench.core.verdict import Finding, Verdict, cite

CHECK = "healthy_majority_is_available"
DEADLINE_TIMEOUTS = 10
"""The deadline for electing a leader or serving a client, in election timeouts."""
MIN_DEADLINE_S = 5.0
"""A busy machine or a real disk can stall this long, however short the timeouts are."""
MIN_UNSERVED = 3
MAX_SHOWN = 5
KINDS = (Access.WRITE, Access.FRESH_READ)
"""The kinds of request that must make progress."""
ASSUMES = (*PROGRESS, Assumption.STABLE_STORAGE)

Outage = tuple[Finding, float]
"""The finding for the first missed deadline, and the end of the outage."""


def healthy_majority_is_available(evidence: Evidence) -> Finding:
    """Check that a healthy majority has a leader that serves some writes and fresh reads within the deadline."""
    deadline_s = liveness_deadline_s(evidence.settings)
    healthy = [majority for majority in majorities(evidence) if majority.lasted_s > deadline_s]
    if not any(evidence.traces.values()) and not any(evidence.records(Status)):
        return Finding(CHECK, Verdict.VALID, "nothing to check: no trace or polled status shows the members")
    if not healthy:
        return Finding(
            CHECK, Verdict.VALID, f"nothing to check: no majority was healthy for more than {deadline_s:g} s"
        )
    traced = sorted(part for leadership in leaderships(evidence) for part in _leased_intervals(leadership, evidence))
    leaders = traced or sorted(reported_leaderships(evidence.records(Status)))
    requests = [_collect_requests(kind, evidence.history, leaders) for kind in KINDS]
    # A busy leader may miss status polls, but a served request proves that there is a leader.
    served = [] if traced else [Leadership(at_s, at_s, "", 0) for group in requests for at_s in group.served_s]
    findings = []
    for majority in healthy:
        leaderless = _find_leaderless(majority, sorted([*leaders, *served]), deadline_s)
        for outage, until_s in itertools.chain(leaderless, _find_outages(majority, requests, deadline_s)):
            findings.append(_excused_throughout(outage, until_s, evidence))
            if findings[-1].verdict is Verdict.INVALID:
                return findings[-1]
    if findings:
        return findings[0]
    lasted_s = sum(majority.lasted_s for majority in healthy)
    operations = [operation for operation in evidence.history if operation.request.access in KINDS]
    had_requests = any(
        operation.invoked_s < majority.until_s and majority.since_s < operation.completed_s
        for operation in operations
        for majority in healthy
    )
    outcome = f"waited {deadline_s:g} s for a response" if had_requests else "sent a write or a fresh read"
    reason = f"a majority was healthy for {lasted_s:.1f} s, and no client {outcome}"
    return Finding(CHECK, Verdict.VALID, reason)


def _excused_throughout(outage: Finding, until_s: float, evidence: Evidence) -> Finding:
    """Return the first missed deadline of an outage that has no excuse, or else the first excused one."""
    first_s, deadline_s = outage.since_s or 0.0, liveness_deadline_s(evidence.settings)
    starts_s = (first_s + number * deadline_s for number in range(max(1, int((until_s - first_s) / deadline_s))))
    missed = [excused(replace(outage, since_s=at_s, at_s=at_s + deadline_s), evidence, ASSUMES) for at_s in starts_s]
    return next((finding for finding in missed if finding.verdict is Verdict.INVALID), missed[0])


def liveness_deadline_s(settings: Settings) -> float:
    return max(DEADLINE_TIMEOUTS * settings.election_timeout_s, MIN_DEADLINE_S) * settings.patience


def settling_s(settings: Settings) -> float:
    """Return the time for which data must stay missing in a healed cluster to count as lost rather than late."""
    return 2 * MIN_DEADLINE_S * settings.patience


def healed_s(evidence: Evidence) -> float:
    """Return the time at which the last fault ended or the last node started."""
    return max((record.at_s for record in evidence.timeline if isinstance(record, FaultEnded | Started)), default=0.0)


def _leased_intervals(leadership: Leadership, evidence: Evidence) -> Iterator[Leadership]:
    """Split a leadership wherever its lease lapsed. A leader that fails to step down may renew the lease later."""
    leases = [
        record
        for record in evidence.traces[leadership.node]
        if record["event"] == "lease" and record["term"] == leadership.term
    ]
    for earlier, later in itertools.pairwise(leases):
        if (
            earlier["until_s"] is not None
            and leadership.since_s < earlier["until_s"] < later["at_s"] < leadership.until_s
        ):
            yield replace(leadership, until_s=earlier["until_s"])
            leadership = replace(leadership, since_s=later["at_s"])
    if leadership.since_s < leadership.until_s:
        yield leadership


def _find_leaderless(majority: Majority, leaders: Iterable[Leadership], deadline_s: float) -> Iterator[Outage]:
    """Find the leaderless intervals longer than the deadline. A leaseholder outside the majority counts as a leader."""
    since_s = majority.since_s
    for leadership in (*leaders, None):
        until_s = majority.until_s if leadership is None else min(leadership.since_s, majority.until_s)
        if until_s - since_s > deadline_s:
            outage = f"there was no leader from {since_s:.4f} to {until_s:.4f}"
            reason = f"{_describe(majority)} since {majority.since_s:.4f}, but {outage}"
            nodes = tuple(sorted(majority.nodes))
            yield Finding(CHECK, Verdict.INVALID, reason, since_s + deadline_s, nodes=nodes, since_s=since_s), until_s
        since_s = since_s if leadership is None else max(since_s, leadership.until_s)


def _describe(majority: Majority) -> str:
    return f"{', '.join(sorted(majority.nodes))} were up and connected"


class Unserved(NamedTuple):
    """An attempt that was sent to the leader and not served."""

    at_s: float
    node: str
    operation: Operation


class Requests(NamedTuple):
    """The served and unserved requests of one kind, in time order."""

    kind: Access
    served_s: list[float]
    unserved: list[Unserved]


def _collect_requests(kind: Access, history: Iterable[Operation], leaders: Sequence[Leadership]) -> Requests:
    operations = [operation for operation in history if operation.request.access is kind]
    served_s = sorted(operation.completed_s for operation in operations if operation.is_final)
    unserved = itertools.chain.from_iterable(_unserved_attempts(operation, leaders) for operation in operations)
    return Requests(kind, served_s, sorted(unserved, key=lambda attempt: attempt.at_s))


def _unserved_attempts(operation: Operation, leaders: Sequence[Leadership]) -> Iterator[Unserved]:
    """Yield the unserved attempts. A rejection without retries does not count: the request may be invalid."""
    if operation.is_final or (operation.outcome is Outcome.FAILED and not operation.tries):
        return
    for node, at_s in operation.attempts:
        if any(leadership.node == node and leadership.since_s <= at_s < leadership.until_s for leadership in leaders):
            yield Unserved(at_s, node, operation)


def _find_outages(majority: Majority, requests: Iterable[Requests], deadline_s: float) -> Iterator[Outage]:
    for kind, served_s, unserved in requests:
        relevant = [
            attempt
            for attempt in unserved
            if majority.since_s <= attempt.at_s < majority.until_s and attempt.node in majority.client_reachable
        ]
        for _, group in itertools.groupby(relevant, key=lambda attempt: bisect.bisect(served_s, attempt.at_s)):
            streak = list(group)
            lasted_s = streak[-1].at_s - streak[0].at_s
            if len(streak) >= MIN_UNSERVED and lasted_s > deadline_s:
                yield _outage_finding(majority, kind, streak, streak[0].at_s + deadline_s), streak[-1].at_s


def _outage_finding(majority: Majority, kind: Access, streak: Sequence[Unserved], at_s: float) -> Finding:
    from_to = f"from {streak[0].at_s:.4f} to {streak[-1].at_s:.4f}"
    problem = f"the leader served none of {counted(len(streak), kind.value)} sent {from_to}"
    failed = [attempt.operation for attempt in streak[:MAX_SHOWN]]
    shown, cited = tuple(map(line, failed)), cite(failed)
    reason, nodes = f"{_describe(majority)} since {majority.since_s:.4f}, and {problem}", tuple(sorted(majority.nodes))
    return Finding(CHECK, Verdict.INVALID, reason, at_s, shown, nodes=nodes, since_s=streak[0].at_s, operations=cited)
