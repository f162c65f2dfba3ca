"""OUTAGE: a healthy majority served nothing within the deadline, or the cluster did not recover from its faults.

Faults can make any single request fail, so progress is due only from a majority that stays healthy past the deadline
(see `majorities`). The history shows an outage if clients kept trying, and tried every node of that majority again
after the deadline. `bench.cluster.recovery.service_probes` sends the requests that the clients leave out. Traces also
show an outage without clients.

A small latency lengthens the deadline. A slow follower counts as down, and so does any node whose disk or links hang.
`service` says when requests must be served, and `messages` words the result.
"""

import bisect
import itertools
import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from bench.checkers.majorities import ROUND_TRIPS, Majority, is_hung, majorities, small_latencies
from bench.checkers.notes import with_advice_on_copy
from bench.checkers.outages.availability import MAX_RETRY_DELAY_S, write_gaps
from bench.checkers.outages.messages import (
    describe_unchecked_periods,
    headline,
    verified_phrase,
    with_responses_and_advice,
)
from bench.checkers.outages.service import (
    ACCESSES,
    WAIT_SHARE,
    Attempt,
    Interval,
    gaps_between,
    leader_at,
    nodes_with_clients,
    requests_of_kind,
    unserved_attempts,
    waiting_since_s,
    waits_before_probes,
    without_slowdowns,
)
from bench.checkers.outages.untried_nodes import after_untried_nodes
from bench.checkers.traces.leaderships import leaderships
from bench.checkers.waivers import Outage, waive
from bench.core.analysis.periods import Period, awake_between, cluster_fault_periods, down_periods
from bench.core.case import Settings
from bench.core.evidence import Evidence
from bench.core.operations import Access, Operation
from bench.core.timeline import (
    BenchFroze,
    FaultEnded,
    Probed,
    Ready,
    RecoveryBegan,
    RecoveryFailure,
    RecoveryFinished,
    RecoveryOutcome,
    ShardsFound,
    Started,
    Status,
    Stopped,
    watched_keys,
)
from bench.core.verdict import CheckResult, Verdict, cite, passed
from bench.core.violation import SPLIT_VIEWS, FailureSignature
from faults.phrases import counted, listed

CHECK = "healthy_majority_is_available"
RECOVERY = "service_recovers"
SETTLING_S = 10.0
"""How long data must stay missing to count as lost: twice the time for which a busy machine or a disk can be stuck."""
MIN_SILENCE_S = 4.0
"""The shortest time without requests that counts as idle.

The recovery phase polls statuses between requests. On a busy machine, a poll can outlast a scaled-down deadline.
"""
IDLE_SHARE = 0.35
"""The share of the deadline without any request after which the cluster counts as idle. Probes come more often."""
FREEZE_SHARE = 0.2
"""The fraction by which each freeze of the bench extends the deadline, to allow for an election."""
PROOF_DEADLINES = 1.5
"""How long the probes need to prove an outage even if they start late, in deadlines."""
OUTAGES_OF_RECOVERY: dict[RecoveryOutcome | None, tuple[str, str]] = {
    RecoveryOutcome.SERVED_AFTER_LONGER_WAIT: ("late", "{recovered} only after {seconds} s of the recovery phase"),
    RecoveryOutcome.SERVED_AFTER_RESTART: (
        "only after a restart",
        "{recovered} only after a restart of all nodes, {seconds} s into the recovery phase",
    ),
    RecoveryOutcome.GAVE_UP_WITHOUT_RESTART: ("never", "{stuck} after {seconds} s of the recovery phase"),
    RecoveryOutcome.TIME_LIMIT: ("late", "{stuck} at the deadline, and the run was cut short after {seconds} s"),
    RecoveryOutcome.RESTART_DID_NOT_HELP: (
        "never",
        "{stuck} after {seconds} s of the recovery phase and a restart of all nodes",
    ),
}
"""The kind of outage and its phrase, for each outcome of a failed recovery that is an outage."""
WITHOUT_SOME_NODES = ("never", "{recovered} only without some nodes")


def healthy_majority_is_available(evidence: Evidence) -> list[CheckResult]:
    """Check that a healthy majority has a leader, and serves some writes and linearizable reads, within the deadline.

    Returns a result for each kind of outage, or else one that passes. The first lists the excused outages in `waived`.
    """
    deadline_s = evidence.settings.deadline_s
    is_traced = any(record["event"] == "membership" for trace in evidence.traces.values() for record in trace)
    suspected, examined_s = _find_outages(evidence, evidence, is_traced=is_traced)
    if not any(suspected) and any(evidence.records(Probed)):
        # A system may serve the bench's small probes, and none of the test's own requests.
        hidden, _ = _find_outages(_without_probes(evidence), evidence, is_traced=False)
        suspected += filter(None, hidden)
    outages = [outage for outage in suspected if outage is not None]

    reason = f"no outage of {deadline_s:g} s in {examined_s:.1f} s with a healthy majority"
    if gaps := write_gaps(evidence):
        reason += f"; writes waited up to {gaps[0].lasted_s:.2f} s"
    if outages:
        why_skipped = f"each outage is waived, or reported by {RECOVERY}"
    elif suspected:
        why_skipped = f"requests failed for {deadline_s:g} s, but not every healthy node was tried"
    elif is_traced:
        why_skipped = f"it needs a majority that stays healthy for {deadline_s:g} s"
    else:
        why_skipped = f"it needs a majority that stays healthy and under load for {deadline_s:g} s"
    otherwise = passed(CHECK, examined_s > 0 and not suspected, reason, why_skipped)
    otherwise = replace(otherwise, details=describe_unchecked_periods(evidence))

    results = [first_unwaived(alike, evidence, otherwise) for alike in _group_by_rule(outages, evidence)]
    waived = tuple(waiver for result in results for waiver in result.waived)
    violations = [replace(result, waived=()) for result in results if result.verdict.is_violation]
    first, *others = violations or [otherwise]
    return [replace(first, waived=waived), *others]


def _without_probes(evidence: Evidence) -> Evidence:
    """Return the evidence without probes, the bench's own requests, whose success could hide an outage of the test's.

    A probe that succeeded after the client timeout is kept: it shows that clients gave up on a system that was serving.
    Test requests that a correct system may fail are dropped too: those to an unhealthy node, and refusals in a sharded
    system, where most nodes do not lead the key.
    """
    probes = {probed.client for probed in evidence.records(Probed)}
    timeout_s = evidence.settings.client_timeout_s
    is_sharded = any(evidence.records(ShardsFound))
    healthy = list(majorities(evidence))

    def is_kept(op: Operation) -> bool:
        has_outlasted_timeout = op.completed_s - op.invoked_s > timeout_s
        if op.client in probes:
            return op.is_final and has_outlasted_timeout
        if op.is_final:
            return True
        was_healthy = any(op.node in part.nodes and part.since_s <= op.invoked_s < part.until_s for part in healthy)
        return was_healthy and (has_outlasted_timeout or not is_sharded)

    return replace(evidence, history=tuple(filter(is_kept, evidence.history)))


def _find_outages(evidence: Evidence, complete: Evidence, *, is_traced: bool) -> tuple[list[Outage | None], float]:
    """Return the outages that occurred despite a healthy majority, and how many seconds of the run were checked.

    None stands for an interval in which requests failed, but clients did not try every healthy node. `complete` also
    has the requests that `evidence` omits.
    """
    deadline_s = evidence.settings.deadline_s
    suspected: list[Outage | None] = []
    examined_s = 0.0
    shard_keys = watched_keys(evidence.records(ShardsFound))
    for majority in majorities(evidence):
        if _awake_s(majority, evidence) <= deadline_s:
            continue
        parts = without_slowdowns(majority, evidence, evidence.derive(_idle_intervals))
        loaded = [part for part in parts if _awake_s(part, evidence) > deadline_s]
        if is_traced:
            suspected += _find_leaderless(majority, evidence)
            examined_s += _awake_s(majority, evidence)
        else:
            examined_s += sum(_awake_s(part, evidence) for part in loaded)
        for part, kind, shard_key in itertools.product(loaded, ACCESSES, ("", *shard_keys)):
            suspected += _find_unserved(part, kind, shard_key, evidence, complete)
    return suspected, examined_s


def _awake_s(majority: Majority, evidence: Evidence) -> float:
    return awake_between(evidence.records(BenchFroze), majority.since_s, majority.until_s)


def _group_by_rule(outages: Sequence[Outage], evidence: Evidence) -> Iterable[list[Outage]]:
    """Group the outages by name, such as "no leader". Outages that began within one deadline share a group."""
    # `service_recovers` reports the outages of a failed recovery phase, and also says what ended them.
    unreported = [outage for outage in outages if not reaches_failed_recovery(evidence, outage.due_s, outage.due_s)]
    deadline_s = evidence.settings.deadline_s
    groups: dict[str, list[Outage]] = defaultdict(list)
    for outage in unreported:
        first = next(other for other in unreported if abs(other.since_s - outage.since_s) < deadline_s)
        groups[first.result.rule].append(outage)
    return groups.values()


def reaches_failed_recovery(evidence: Evidence, since_s: float, until_s: float) -> bool:
    """Return whether the interval overlaps a recovery phase that failed, and is already reported as an outage."""
    failed = (ended for ended in evidence.records(RecoveryFinished) if ended.outcome in OUTAGES_OF_RECOVERY)
    return any(since_s <= ended.at_s and ended.since_s <= until_s for ended in failed)


def freezes_of_the_bench(evidence: Evidence) -> list[CheckResult]:
    """Return a SKIPPED result if the bench froze or waited for a debugger, which could have hidden an outage."""
    freezes = list(evidence.records(BenchFroze))
    if not freezes:
        return []
    frozen_s = sum(freeze.lasted_s for freeze in freezes if not freeze.held)
    held_s = sum(freeze.lasted_s for freeze in freezes if freeze.held)
    held = dict.fromkeys(name for freeze in freezes for name in freeze.held)
    causes = []
    if frozen_s:
        causes.append(f"the bench froze for {frozen_s:.1f} s")
    if held:
        causes.append(f"a debugger held {listed(list(held))} for {held_s:.1f} s")
    reason = f"{' and '.join(causes)} in all, first at {freezes[0].since_s:.4f}; deadlines were extended"
    return [CheckResult("availability during freezes", Verdict.SKIPPED, reason)]


def service_recovers(evidence: Evidence) -> CheckResult:
    """Check that all members converge and serve within the deadline, once the faults are healed.

    A missed deadline is an outage only if the recovery phase was sending requests. Otherwise it is ERROR.
    """
    outages = []
    unproven = []
    in_time_s = []
    for ended in evidence.records(RecoveryFinished):
        if ended.failure is None:
            in_time_s.append(awake_between(evidence.timeline, ended.since_s, ended.at_s))
        elif ended.outcome in OUTAGES_OF_RECOVERY and not _is_proven_by_requests(ended, ended.failure, evidence):
            unproven.append(ended.failure)
        elif ended.outcome in (*OUTAGES_OF_RECOVERY, RecoveryOutcome.SERVED_WITHOUT_DAMAGED_NODES):
            outages.append(_outage_of_recovery(ended, ended.failure, evidence))
    reason = f"the healed cluster {verified_phrase(evidence)} within {max(in_time_s, default=0):.1f} s"
    otherwise = passed(RECOVERY, len(in_time_s), reason, "it needs a complete recovery phase with all nodes")
    if unproven:
        failure = unproven[0]
        reason = f"{failure.reason}, but the recovery phase sent no request meanwhile, so an outage is unproven"
        advice = "if the system config has no workload, add one; otherwise, please report this bug"
        otherwise = CheckResult(
            RECOVERY, Verdict.ERROR, f"{reason}; {advice}", at_s=failure.at_s, details=failure.details
        )
    return first_unwaived(outages, evidence, otherwise)


def _is_proven_by_requests(ended: RecoveryFinished, failure: RecoveryFailure, evidence: Evidence) -> bool:
    """Return whether a missed recovery deadline is a real outage: requests were being sent, or a node was down.

    A system without a workload always counts, because its status polls are the requests.
    """
    if is_without_data(evidence):
        return True
    down = {period.target for period in down_periods(evidence) if period.overlaps(failure.at_s, failure.at_s)}
    if down.intersection(failure.nodes):
        return True
    completed_s = [op.completed_s for op in evidence.history if ended.since_s <= op.invoked_s <= failure.at_s]
    if not completed_s:
        return False
    idle_s = awake_between(evidence.timeline, min(max(completed_s), failure.at_s), failure.at_s)
    return idle_s <= max(evidence.settings.deadline_s, MIN_SILENCE_S)


def _outage_of_recovery(ended: RecoveryFinished, failure: RecoveryFailure, evidence: Evidence) -> Outage:
    kind, phrase = OUTAGES_OF_RECOVERY.get(ended.outcome, WITHOUT_SOME_NODES)
    lasted_s = awake_between(evidence.timeline, ended.since_s, ended.at_s)
    if failure.is_about_views:
        phrase = phrase.format(recovered="the views agreed", stuck="the views still differed", seconds=round(lasted_s))
    else:
        phrase = phrase.format(recovered="served", stuck="not back in service", seconds=round(lasted_s))
    signature = SPLIT_VIEWS if failure.is_about_views else FailureSignature("no recovery")
    result = CheckResult(
        RECOVERY, Verdict.OUTAGE, f"{phrase}: {failure.reason}", failure.at_s, failure.details, rule=kind
    )
    result = replace(result, nodes=failure.nodes, since_s=ended.since_s, until_s=ended.at_s, signature=signature)
    if failure.is_about_copy:
        result = with_advice_on_copy(result, failure.nodes[0], evidence)
    served_s = {op.node: op.completed_s for op in evidence.history if op.ok and op.completed_s <= failure.at_s}
    silent = [node for node in failure.nodes if served_s.get(node, math.inf) < ended.since_s]
    if silent:  # A round may have waited for these nodes long before the recovery phase.
        silence_s = failure.at_s - max(served_s[node] for node in silent)
        result = replace(result, notes=(f"{listed(silent)} had served no request for {silence_s:.0f} s",))
    return Outage(result, lasted_s if kind == "late" else math.inf, ended)


def first_unwaived(outages: Iterable[Outage], evidence: Evidence, otherwise: CheckResult) -> CheckResult:
    """Return the result of the first outage that no waiver (a known excuse) covers, or `otherwise` if there is none."""
    waived = []
    unwaived = []
    for outage in outages:
        if waiver := waive(outage, evidence):
            waived.append(waiver)
        else:
            unwaived.append(outage)
    first = with_responses_and_advice(unwaived[0], evidence) if unwaived else otherwise
    later_s = sorted({round(outage.since_s) for outage in unwaived if outage.since_s > unwaived[0].due_s})
    notes = first.notes
    if later_s:
        notes = (f"further outages began at {', '.join(map(str, later_s))} s", *notes)
    return replace(first, notes=notes, waived=tuple(waived))


def recovery_deadline_s(settings: Settings) -> float:
    """Return the seconds within which a healed cluster must make progress: twice the outage deadline."""
    return 2 * settings.deadline_s


def is_without_data(evidence: Evidence) -> bool:
    """Return whether the run has no workload, reads or writes, as with a gossip cluster or a plain server."""
    if all(ready.has_workload for ready in evidence.records(Ready)):
        return False
    return all(op.request.access is Access.ADMIN for op in evidence.history)


def settling_s(settings: Settings) -> float:
    """Return the time for which data must stay missing in a healed cluster to count as lost rather than late."""
    return SETTLING_S * settings.timeout_scale


def healed_s(evidence: Evidence) -> float:
    """Return the time of the last end of a fault or the last start of a node, whichever is later."""
    ends_s = (end.at_s for end in evidence.records(FaultEnded) if end.targets)
    return max([0.0, *ends_s, *(start.at_s for start in evidence.records(Started))])


def _leased_intervals(evidence: Evidence) -> Iterator[Interval]:
    """Yield the intervals in which a leader held a lease. A leader that fails to step down may renew a lapsed lease."""
    for leadership in leaderships(evidence):
        trace = evidence.traces[leadership.node]
        leases = [record for record in trace if record["event"] == "lease" and record["term"] == leadership.term]
        since_s = leadership.since_s
        for earlier, later in itertools.pairwise(leases):
            lapsed_s = earlier["until_s"]
            if lapsed_s is not None and since_s < lapsed_s < later["at_s"] < leadership.until_s:
                yield since_s, lapsed_s
                since_s = later["at_s"]
        if since_s < leadership.until_s:
            yield since_s, leadership.until_s


def _find_leaderless(majority: Majority, evidence: Evidence) -> Iterator[Outage]:
    """Yield an outage for each time without a leader that outlasts the deadline. Any leaseholder counts as leader."""
    for since_s, elected_s in gaps_between(_leased_intervals(evidence), majority.since_s):
        leaderless = Majority(since_s, min(elected_s, majority.until_s), majority.nodes)
        if _due_s(since_s, evidence) < leaderless.until_s:
            yield _outage(leaderless, "no leader", "had no leader", evidence, has_ended=math.isfinite(elected_s))


def _due_s(since_s: float, evidence: Evidence) -> float:
    """Return when service lost at `since_s` must be back, allowing for injected latency and freezes of the bench."""
    deadline_s = evidence.settings.deadline_s
    due_s = since_s + deadline_s
    small = evidence.derive(small_latencies)
    latency_s = max((small[period] for period in small if period.overlaps(since_s, due_s)), default=0.0)
    due_s += 2 * ROUND_TRIPS * latency_s
    for freeze in evidence.records(BenchFroze):
        if since_s < freeze.at_s and freeze.since_s < due_s:
            due_s += freeze.at_s - max(freeze.since_s, since_s) + FREEZE_SHARE * deadline_s
    return due_s


def _max_pause_s(settings: Settings) -> float:
    return max(MAX_RETRY_DELAY_S, IDLE_SHARE * settings.deadline_s)


def _idle_intervals(evidence: Evidence) -> list[Interval]:
    max_pause_s = _max_pause_s(evidence.settings)
    freezes = list(evidence.records(BenchFroze))
    waits_s = evidence.derive(waits_before_probes)
    busy = [(waits_s.get(op.client, op.invoked_s), op.completed_s) for op in evidence.history]
    pauses = gaps_between(busy, -math.inf)
    return [pause for pause in pauses if awake_between(freezes, *pause) > max_pause_s]


def _find_unserved(
    majority: Majority, kind: Access, shard_key: str, evidence: Evidence, complete: Evidence
) -> Iterator[Outage | None]:
    """Yield an outage for each interval in which the majority served no request of this kind within the deadline.

    Yield None instead if clients retried only some of the healthy nodes after the deadline.
    With `shard_key`, only the requests for that key count.
    """
    deadline_s = evidence.settings.deadline_s
    long_wait_s = WAIT_SHARE * deadline_s
    operations = requests_of_kind(kind, shard_key, evidence)
    # Any node's response counts as service, but only the failures of the healthy nodes count against it.
    served_s = sorted(op.completed_s for op in operations if op.is_final)
    nodes = nodes_with_clients(majority, evidence)
    attempts = []
    for attempt in unserved_attempts(operations, evidence.settings):
        if attempt.node in nodes and majority.since_s <= attempt.at_s < majority.until_s:
            attempts.append(attempt)
    attempts.sort(key=lambda attempt: attempt.at_s)

    for streak in _streaks(attempts, served_s, evidence):
        since_s, ended_s = _time_without_service(streak, served_s, evidence)
        interval = Majority(max(since_s, majority.since_s), min(ended_s, majority.until_s), majority.nodes)
        if streak[-1].at_s < interval.since_s + deadline_s:  # The clients were served, or stopped trying, in time.
            continue
        if not _overdue_requests(streak, _due_s(interval.since_s, evidence), interval.until_s, long_wait_s):
            continue  # Latency or a frozen bench has extended the deadline.
        # A proof trusts no status, unlike `unproven_outages`: a node that was not tried may have been a working leader.
        requests = requests_of_kind(kind, shard_key, complete)
        interval = interval._replace(since_s=after_untried_nodes(interval, requests, complete))
        overdue = _overdue_requests(streak, _due_s(interval.since_s, evidence), interval.until_s, long_wait_s)
        if overdue.keys() != nodes:
            yield None
            continue
        unserved = [attempt for attempt in streak if attempt.at_s >= interval.since_s]
        problem = f"served none of {counted(len(unserved), kind.value)}"
        if shard_key:
            problem += f" for the shard of the key {shard_key}"
        cited = [overdue[node] for node in sorted(overdue)]
        yield _outage(interval, f"no {kind.value}s", problem, evidence, cited, has_ended=math.isfinite(ended_s))


def _time_without_service(streak: Sequence[Attempt], served_s: Sequence[float], evidence: Evidence) -> Interval:
    """Return since when the streak's clients have waited, and when the next request was served, or infinity."""
    position = bisect.bisect(served_s, streak[0].at_s)
    unserved = ((attempt.operation.client, attempt.at_s) for attempt in streak)
    since_s = waiting_since_s(unserved, served_s[position - 1] if position else -math.inf, evidence)
    return since_s, served_s[position] if position < len(served_s) else math.inf


def _overdue_requests(
    streak: Sequence[Attempt], due_s: float, until_s: float, long_wait_s: float
) -> dict[str, Operation]:
    """Return each node's last request that was sent after the deadline, and failed or waited long before `until_s`."""
    overdue = {}
    for attempt in streak:
        has_waited = attempt.at_s + long_wait_s <= until_s
        if attempt.at_s >= due_s and (attempt.has_failed or has_waited):
            overdue[attempt.node] = attempt.operation
    return overdue


def _streaks(attempts: Sequence[Attempt], served_s: Sequence[float], evidence: Evidence) -> Iterator[list[Attempt]]:
    """Split the sorted attempts at each success, and wherever their clients had stopped trying.

    No probe follows a write that a follower has refused, so it says nothing about the time until the next one.
    """
    for _, group in itertools.groupby(attempts, key=lambda attempt: bisect.bisect(served_s, attempt.at_s)):
        streak: list[Attempt] = []
        for attempt in group:
            if streak and _has_given_up(streak, attempt.at_s, evidence):
                yield streak
                streak = []
            streak.append(attempt)
        yield streak


def _has_given_up(streak: Sequence[Attempt], until_s: float, evidence: Evidence) -> bool:
    """Return whether all the streak's clients were idle for a while before `until_s`.

    That ends a streak of reads in only two cases. With shards, every healthy node refuses the reads of some keys. And
    once a recovery phase has begun, no probe follows up a failed read, and the final reads may come a minute later.
    """
    last = streak[-1]
    max_pause_s = _max_pause_s(evidence.settings)
    if until_s - last.at_s <= max_pause_s:
        return False
    has_recovery_begun = any(last.at_s < began.at_s <= until_s for began in evidence.records(RecoveryBegan))
    is_read = last.operation.request.access is not Access.WRITE
    if is_read and not (has_recovery_begun or any(evidence.records(ShardsFound))):
        return False
    clients = {attempt.operation.client for attempt in streak}
    busy = [(op.invoked_s, op.completed_s) for op in evidence.history if op.client in clients]
    pauses = gaps_between(busy, last.at_s, until_s)
    return any(awake_between(evidence.records(BenchFroze), *pause) > max_pause_s for pause in pauses)


def _outage(
    majority: Majority,
    kind: str,
    problem: str,
    evidence: Evidence,
    failed: Sequence[Operation] = (),
    *,
    has_ended: bool,
) -> Outage:
    """Return an outage that spans the majority's interval, and cites the `failed` operations.

    `kind` names it, as in "no leader". `problem` is the phrase for its message, as in "had no leader".
    """
    nodes = tuple(sorted(majority.nodes))
    since_s = majority.since_s
    due_s = _due_s(since_s, evidence)
    lasted_s = _awake_s(majority, evidence)
    reason = headline(majority, problem, due_s, evidence)
    active = _active_throughout(since_s, due_s, evidence)
    faults = sorted({period.kind for period in active})
    rule = f"{kind} during {listed(faults)}" if faults else kind
    signature = FailureSignature(kind)
    hang_end_s = -math.inf
    for period in active:  # Only a hung disk counts: under a slow one, `service_periods` demands nothing.
        if is_hung(period, evidence.settings) and period.target == leader_at(period.since_s, evidence):
            rule = "the leader's disk hung"
            signature = FailureSignature(kind, f"while {rule}")
            reason += f", while the disk of the leader {period.target} hung"
            hang_end_s = _leader_hang_end_s(period, majority, evidence)
            break
    notes = () if has_ended else ("the outage had not ended when the run was checked",)
    result = CheckResult(CHECK, Verdict.OUTAGE, reason, due_s, rule=rule, notes=notes, signature=signature)
    result = replace(result, nodes=nodes, since_s=since_s, until_s=majority.until_s, operations=cite(failed))
    is_during_hang = since_s + lasted_s <= hang_end_s + evidence.settings.deadline_s
    return Outage(result, lasted_s if has_ended else math.inf, is_leader_disk_hang=is_during_hang)


def _leader_hang_end_s(hang: Period, majority: Majority, evidence: Evidence) -> float:
    """Return when a leader's hung disk stops explaining an outage: it responds, the leader stops, or another leads."""
    others = set(majority.nodes) - {hang.target}
    ends_s = [hang.until_s]
    ends_s += [stop.at_s for stop in evidence.records(Stopped) if stop.node == hang.target]
    ends_s += [status.at_s for status in evidence.records(Status) if status.role == "Leader" and status.node in others]
    return min(end_s for end_s in ends_s if end_s >= hang.since_s)


def _active_throughout(since_s: float, due_s: float, evidence: Evidence) -> list[Period]:
    """Return the faults active from about an outage's start until its deadline, `due_s`, except harmless latencies."""
    small = small_latencies(evidence)
    halfway_s = (since_s + due_s) / 2  # The first request that fails may have been sent just before its fault began.
    return [
        period
        for period in cluster_fault_periods(evidence)
        if period.since_s <= halfway_s and due_s <= period.until_s + period.lingers_s and period not in small
    ]
