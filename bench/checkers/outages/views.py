"""The check that reports OUTAGE if the nodes of a healthy cluster keep disagreeing on its members or its leader.

This check covers the time between faults. In the recovery phase, the same comparison is a recovery check, which can
also report VALID.
"""

import math
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from bench.checkers.majorities import absences
from bench.checkers.outages import liveness
from bench.checkers.outages.liveness import first_unwaived, healed_s, recovery_deadline_s
from bench.checkers.outages.service import Interval, gaps_between
from bench.checkers.waivers import Outage
from bench.core.analysis import views
from bench.core.analysis.backoff import backoff_periods
from bench.core.analysis.membership import Membership
from bench.core.analysis.periods import active_faults, cluster_fault_periods, down_periods, with_permanent_strands
from bench.core.evidence import Evidence
from bench.core.operations import Access
from bench.core.timeline import BenchFroze, Ready, RecoveryBegan, ViewsPolled
from bench.core.verdict import CheckResult, Verdict
from bench.core.violation import SPLIT_VIEWS
from faults.kinds import Stop

CHECK = "views_converge"


def views_converge(evidence: Evidence) -> list[CheckResult]:
    """Check that the nodes of a fault-free cluster agree on the members and the leader within the recovery deadline.

    Only a live run has this check, because only its nodes are polled all the time.
    """
    ready = next((ready for ready in evidence.records(Ready) if not ready.is_forming), None)
    if ready is None:
        return []
    admin = [(op.invoked_s, op.completed_s) for op in evidence.history if op.request.access is Access.ADMIN]
    outages = [
        outage
        for calm in fault_free_periods(evidence, ready.at_s, admin)
        for outage in _outages(evidence, ready, *calm)
    ]
    result = first_unwaived(outages, evidence, CheckResult(CHECK, Verdict.SKIPPED, "the views differed by design"))
    return [result] if outages else _final_disagreement(evidence)


def _final_disagreement(evidence: Evidence) -> list[CheckResult]:
    """Return SKIPPED if a healed run ended, without a recovery phase, while nodes disagreed on members or leader."""
    end_s = evidence.end_s
    if any(evidence.records(RecoveryBegan)) or active_faults(evidence, end_s):
        return []
    starts_s = views.disagreement_starts(evidence.timeline, Membership.of(evidence))
    recent_s = end_s - evidence.settings.deadline_s / 2
    lasting = [found for found, since_s in starts_s.items() if max(since_s, healed_s(evidence)) < recent_s]
    reason = f"the run ended before the deadline, but {views.summary(lasting)}"
    return [CheckResult(CHECK, Verdict.SKIPPED, reason)] if lasting else []


def fault_free_periods(evidence: Evidence, since_s: float, also_busy: Iterable[Interval]) -> Iterator[Interval]:
    """Yield the intervals without faults, restarts or `also_busy` that are longer than the recovery deadline.

    A removed node may stay down, which is not a fault.
    """
    faults = with_permanent_strands(cluster_fault_periods(evidence))
    busy: list[Interval] = []
    for period in (*faults, *backoff_periods(evidence.timeline)):
        until_s = period.until_s + period.lingers_s
        if isinstance(period.fault, Stop):
            busy += gaps_between(absences(str(period.target), evidence), period.since_s, until_s)
        else:
            busy.append((period.since_s, until_s))
    for down in down_periods(evidence):
        busy += gaps_between(absences(str(down.target), evidence), down.since_s, down.until_s + evidence.restart_s)
    # While the bench froze, the nodes were frozen too, or were waiting for its syscall interceptor.
    busy += [(freeze.since_s, freeze.at_s) for freeze in evidence.records(BenchFroze)]
    for began_s, ended_s in gaps_between([*busy, *also_busy], since_s, evidence.end_s):
        if ended_s - began_s > recovery_deadline_s(evidence.settings):
            yield began_s, ended_s


def _outages(evidence: Evidence, ready: Ready, calm_since_s: float, calm_until_s: float) -> Iterator[Outage]:
    """Yield an outage whenever nodes disagreed on members or leader past the deadline in this fault-free period."""
    membership = Membership.of(evidence.until(calm_until_s))
    polls = [polled for polled in evidence.records(ViewsPolled) if polled.at_s <= calm_until_s]
    for split_s, agreed_s in _disagreement_intervals(polls, membership):
        since_s = max(split_s, calm_since_s)
        until_s = min(agreed_s, calm_until_s)
        due_s = since_s + recovery_deadline_s(evidence.settings)
        if until_s < due_s or liveness.reaches_failed_recovery(evidence, since_s, until_s):
            continue
        if ready.has_workload and not _has_written(evidence, since_s, (since_s + due_s) / 2):
            continue  # An idle cluster need not make progress, and one that refuses writes fails another check.
        known = [polled for polled in polls if polled.at_s <= due_s]
        found = views.disagreements(known[-1], membership.with_clients, membership.removed, membership.damaged_members)
        reason = f"with no fault active, the views differed for {until_s - since_s:.1f} s: {views.summary(found)}"
        nodes = tuple(dict.fromkeys(node for disagreement in found for node in disagreement.nodes))
        result = CheckResult(CHECK, Verdict.OUTAGE, reason, due_s, views.describe_disagreements(known, membership))
        result = replace(result, nodes=nodes, since_s=since_s, until_s=until_s, signature=SPLIT_VIEWS)
        yield Outage(result, agreed_s - since_s)


def _disagreement_intervals(polls: Sequence[ViewsPolled], membership: Membership) -> Iterator[Interval]:
    """Yield the intervals in which the nodes reported different members or leaders. The last may end at infinity."""
    members = membership.with_clients
    removed = membership.removed
    damaged = membership.damaged_members
    split_s = None
    for polled in polls:
        is_complete = views.is_complete(polled, members, damaged)
        is_split = is_complete and bool(views.disagreements(polled, members, removed, damaged))
        if is_split and split_s is None:
            split_s = polled.at_s
        elif not is_split and split_s is not None:
            yield split_s, polled.at_s
            split_s = None
    if split_s is not None:
        yield split_s, math.inf


def _has_written(evidence: Evidence, since_s: float, until_s: float) -> bool:
    writes = (op for op in evidence.history if op.ok and op.request.access is Access.WRITE)
    return any(since_s <= write.invoked_s <= until_s for write in writes)
