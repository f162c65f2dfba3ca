"""Checks that the faults hit, that is, had an effect. Cutting an idle link, for example, proves nothing."""

import itertools
import math
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence

from bench.checkers.majorities import majorities
from bench.checkers.outages.availability import WriteGap, write_gaps
from bench.core.analysis.periods import Period, awake_between, fault_periods, periods_of
from bench.core.coverage import Coverage, RoundResult, unmet_preconditions
from bench.core.evidence import Evidence
from bench.core.operations import Access, Operation, Outcome
from bench.core.timeline import (
    BenchFailed,
    Bypassed,
    Exited,
    FaultArmed,
    FaultBegan,
    FaultEnded,
    HalfClosed,
    NoPacketDrops,
    PortTaken,
    Record,
    RoundEnded,
    Started,
    UnsyncedDataLost,
    UntrackedSyscall,
    VersionRan,
    VersionSet,
    select,
)
from bench.core.verdict import NO_BENCH_FAILURE, CheckResult, Verdict, signature
from faults.kinds import Fault, LinkFault, MessageFaults, Reset, Strand, Target, Toxic
from faults.kinds.base import NODE, combined_hits
from faults.kinds.mechanisms import UNCOUNTED, Hits
from faults.links import CLIENT, Link
from faults.phrases import counted, describe_links, listed

MAX_LOSSES_SHOWN = 3
"""The losses of unsynced data that fit in a result's one-line reason. Its details have all."""
GAPS_PER_ROUND = 3
"""The search for the longest outage looks only at the longest gaps, because a run has a gap for every write."""
OUTAGES_OF_WRITES = ("no writes", "no leader")
REAL_PARTITIONS = "real partitions"
EFFECT_OF_FAULT = "the effect of a fault"
PRECONDITION_NOT_MET = "precondition not met"
ALWAYS_HITS = Hits(1, NODE)
"""The hit count of a fault that keeps none, such as a kill, because it always affects its node."""


def faults_hit(evidence: Evidence) -> CheckResult:
    """Check that every fault had an effect, and say what the faults affected. Reports UNKNOWN if one had none."""
    return _check_hits(faults_hit.__name__, evidence, allows_chance=False)


def some_fault_hit(evidence: Evidence) -> CheckResult:
    """Check that some fault had an effect, and that the others missed only by chance. Meant for random schedules."""
    return _check_hits(some_fault_hit.__name__, evidence, allows_chance=True)


def _check_hits(check: str, evidence: Evidence, *, allows_chance: bool) -> CheckResult:
    if bypass := bypass_reason(evidence):
        return CheckResult(check, Verdict.ERROR, bypass)
    if missed := _missed_upgrade(evidence, allows_chance=allows_chance):
        return CheckResult(check, Verdict.UNKNOWN, missed)
    # A round without a fault is no evidence.
    rounds = [result for result in round_results(evidence) if result.ended.missed or result.has_faults]
    if rounds and all(result.ended.missed or result.fault_missed for result in rounds):
        last = rounds[-1]
        reason = f"no round met its precondition; {last.ended.round}: {last.unmet_precondition}"
        return CheckResult(check, Verdict.UNKNOWN, reason)
    faults = [(record.fault, hits) for record, hits in evidence.derive(_hits)]
    if not faults:
        return CheckResult(check, Verdict.SKIPPED, "no fault was injected")
    faults = [(fault, hits) for fault, hits in faults if hits.is_counted]
    if not faults:
        return CheckResult(check, Verdict.SKIPPED, UNCOUNTED)
    if missed := _first_miss(faults, allows_chance=allows_chance):
        return CheckResult(check, Verdict.UNKNOWN, missed)
    amounts = Counter[str]()
    for _, hits in faults:
        if hits.unit != NODE:
            amounts[hits.unit] += hits.amount
    reason = counted(len(faults), "fault")
    if amounts:
        reason += f" affected {listed([counted(amount, unit) for unit, amount in amounts.items()])}"
    losses = tuple(dict.fromkeys(f"{loss.node} {loss.phrase}" for loss in evidence.records(UnsyncedDataLost)))
    return CheckResult(check, Verdict.VALID, "; ".join((reason, *losses[:MAX_LOSSES_SHOWN])), details=losses)


def _first_miss(faults: Sequence[tuple[Fault, Hits]], *, allows_chance: bool) -> str:
    """Return why the first ineffective fault had no effect, or "" if there is no such fault.

    With `allows_chance`, a fault that missed only by chance is tolerated if another fault had an effect.
    """
    have_hit = [fault for fault, hits in faults if not hits.missed]
    for fault, hits in faults:
        # If all link faults missed, the nodes may not use the links at all.
        family = LinkFault if isinstance(fault, LinkFault) else Fault
        another_hit = any(isinstance(other, family) for other in have_hit)
        if hits.missed and not (allows_chance and hits.by_chance and another_hit):
            return hits.missed
    return ""


def rounds_with_unmet_precondition(evidence: Evidence) -> list[CheckResult]:
    """Return a SKIPPED result for each round that ran but never met its precondition."""
    reasons = unmet_preconditions(round_results(evidence))
    return [
        CheckResult(f"the precondition of {name}", Verdict.SKIPPED, why, rule=PRECONDITION_NOT_MET)
        for name, why in reasons.items()
    ]


def uncounted_faults(evidence: Evidence) -> list[CheckResult]:
    """Return a SKIPPED result for each fault whose effect could not be counted."""
    phrases = dict.fromkeys(record.fault.phrase for record, hits in evidence.derive(_hits) if not hits.is_counted)
    return [CheckResult(EFFECT_OF_FAULT, Verdict.SKIPPED, f"{phrase}, but {UNCOUNTED}") for phrase in phrases]


def untracked_syscalls(evidence: Evidence) -> list[CheckResult]:
    """Return a SKIPPED result for each kernel interface that a node used and the syscall interceptor cannot track."""
    return [
        CheckResult(record.interface, Verdict.SKIPPED, record.effect) for record in evidence.records(UntrackedSyscall)
    ]


def without_packet_drops(evidence: Evidence) -> list[CheckResult]:
    """Return a SKIPPED result if the bench could not drop packets on this machine, and fell back to toxics."""
    return [CheckResult(REAL_PARTITIONS, Verdict.SKIPPED, record.effect) for record in evidence.records(NoPacketDrops)]


def half_closes(evidence: Evidence) -> list[CheckResult]:
    """Return a SKIPPED result if a program half-closed a connection, because the proxy then loses the response."""
    first = next(iter(evidence.records(HalfClosed)), None)
    return [CheckResult("half-close", Verdict.SKIPPED, first.effect)] if first else []


def round_results(evidence: Evidence) -> list[RoundResult]:
    """Return each round's result, including whether its required faults had an effect."""
    results = []
    for ended in evidence.records(RoundEnded):
        misses: dict[str, list[str]] = defaultdict(list)
        for record, hits in evidence.derive(_hits):
            if ended.since_s <= record.at_s < ended.at_s:
                misses[record.fault.kind].append(hits.missed)
        missed = [kind for kind, reasons in misses.items() if all(reasons)]
        if len(missed) < len(misses):  # Optional faults may miss if another fault had an effect.
            missed = [kind for kind in missed if kind in ended.needs]
        reason = f"its {missed[0]} fault had no effect: {misses[missed[0]][0]}" if missed else ""
        results.append(RoundResult(ended, bool(misses), reason))
    return results


def _missed_upgrade(evidence: Evidence, *, allows_chance: bool) -> str:
    """Return why a node's upgrade or downgrade had no effect, or "" if all of them had one.

    With `allows_chance`, tolerate a node that was given another version but never restarted with it.
    """
    running: dict[str, str] = {}
    wanted: dict[str, str] = {}
    for record in evidence.timeline:
        if isinstance(record, VersionSet):
            wanted[record.node] = record.system
        elif isinstance(record, Started):
            running.setdefault(record.node, wanted.get(record.node, ""))
        elif isinstance(record, VersionRan):
            if not record.changes:
                advice = "name the program in `command` as {release}/PROGRAM, or use {release} or an option in `env`"
                return f"{record.node} {record.phrase}; {advice} or [files], and check that the versions differ"
            running[record.node] = record.system
    if allows_chance:
        return ""
    for node, system in running.items():
        if wanted.get(node, system) != system:
            return f"{node} never changed to {wanted[node]}; set another version, then restart it"
    return ""


def faults_that_hit(evidence: Evidence) -> set[str]:
    """Return the kinds of the faults that have taken effect at least once."""
    return {record.fault.kind for record, hits in evidence.derive(_hits) if not hits.missed}


def faults_that_missed(evidence: Evidence) -> list[Fault]:
    """Return the faults that began, and have ended without any effect."""
    ended = {end.number for end in evidence.records(FaultEnded)}
    missed = (record for record, hits in evidence.derive(_hits) if hits.missed and hits.is_counted)
    return [record.fault for record in missed if isinstance(record, FaultBegan) and record.number in ended]


def coverage_of(evidence: Evidence, results: Sequence[CheckResult] = ()) -> Coverage:
    """Count the run's faults, rounds and operations. An operator's request counts as a fault.

    The outages among the run's `results` count whole, although a pause of the clients splits a gap between writes.
    """
    faults = [(record.fault.kind, hits.missed) for record, hits in evidence.derive(_hits)]
    faults += [("upgrades", "") for ran in evidence.records(VersionRan) if ran.changes]
    admin = (op for op in evidence.history if op.request.access is Access.ADMIN)
    requests = {op.request: op for op in sorted(admin, key=lambda op: op.ok)}  # Retries count once.
    faults += [(op.request.function, "" if op.ok else f"it was refused: {op.reason}") for op in requests.values()]
    rounds = tuple(evidence.records(RoundEnded))
    reported = longest_reported_outage(results, evidence.timeline)
    return Coverage(
        injected=Counter(kind for kind, _ in faults),
        hit=Counter(kind for kind, missed in faults if not missed),
        misses={kind: missed for kind, missed in faults if missed},
        rounds=rounds,
        longest_outage=max([reported, *_outages(evidence, rounds)]),
        milliseconds=_durations_ms(evidence, rounds),
        acknowledged=sum(op.ok for op in evidence.history),
        results=tuple(round_results(evidence)),
        write_gaps_ms=_write_gaps_ms(evidence, rounds, results),
    )


def _durations_ms(evidence: Evidence, rounds: Sequence[RoundEnded]) -> Counter[str]:
    """Return the time before, in and after the rounds, under the keys "starts", "rounds" and "recoveries"."""
    durations_ms = Counter[str]()
    if rounds:
        durations_ms["starts"] = round(1000 * rounds[0].since_s)
        durations_ms["rounds"] = round(1000 * (rounds[-1].at_s - rounds[0].since_s))
        durations_ms["recoveries"] = round(1000 * (evidence.timeline[-1].at_s - rounds[-1].at_s))
    return durations_ms


def _write_gaps_ms(evidence: Evidence, rounds: Sequence[RoundEnded], results: Iterable[CheckResult]) -> Counter[str]:
    """Return the longest time without an acknowledged write, by round name."""
    longest_ms = Counter[str]()
    of_writes = (result for result in results if signature(result).symptom in OUTAGES_OF_WRITES)
    gaps = [*write_gaps(evidence), *_reported_gaps(of_writes, evidence.timeline)]
    for ended in rounds:
        overlaps_s = (min(gap.until_s, ended.at_s) - max(gap.since_s, ended.since_s) for gap in gaps)
        gap_ms = round(1000 * max(overlaps_s, default=0))
        longest_ms[ended.round.name] = max(longest_ms[ended.round.name], gap_ms)
    return longest_ms


def _outages(evidence: Evidence, rounds: Sequence[RoundEnded]) -> Iterator[tuple[float, str]]:
    """Yield (seconds, round name) for the longest times in which a healthy majority acknowledged no write."""
    longest = write_gaps(evidence)[: GAPS_PER_ROUND * len(rounds)]
    for gap, majority in itertools.product(longest, majorities(evidence)):
        since_s = max(gap.since_s, majority.since_s)
        until_s = min(gap.until_s, majority.until_s)
        if since_s < until_s:
            yield until_s - since_s, _phase_at(since_s, rounds)


def longest_reported_outage(results: Iterable[CheckResult], records: Sequence[Record]) -> tuple[float, str]:
    """Return the longest OUTAGE among the results, as in `Coverage.longest_outage`. `records` has the run's rounds."""
    rounds = list(select(records, RoundEnded))
    outages = ((gap.lasted_s, _phase_at(gap.since_s, rounds)) for gap in _reported_gaps(results, records))
    return max(outages, default=(0.0, ""))


def _reported_gaps(results: Iterable[CheckResult], records: Sequence[Record]) -> Iterator[WriteGap]:
    for result in results:
        until_s = result.until_s or result.at_s
        if result.verdict is Verdict.OUTAGE and result.since_s is not None and until_s is not None:
            yield WriteGap(awake_between(records, result.since_s, until_s), result.since_s)


def _phase_at(at_s: float, rounds: Sequence[RoundEnded]) -> str:
    return next((ended.round.name for ended in rounds if at_s < ended.at_s), "the recovery phase")


def no_bench_failure(evidence: Evidence) -> CheckResult:
    """Check that the bench caused no fault that the run did not ask for."""
    for record in evidence.timeline:
        if isinstance(record, BenchFailed):
            return CheckResult(NO_BENCH_FAILURE, Verdict.ERROR, f"at {record.at_s:.4f} {record.detail}")
        if isinstance(record, PortTaken):
            reason = f"{record.node} started at {record.at_s:.4f}, but its port {record.address} was in use by "
            reason += f"{record.program}; stop that program, and run this again"
            printed = next((exited.printed for exited in evidence.records(Exited) if exited.node == record.node), "")
            return CheckResult(NO_BENCH_FAILURE, Verdict.ERROR, reason, details=tuple(printed.splitlines()))
    return CheckResult(NO_BENCH_FAILURE, Verdict.VALID, "the bench caused no unintended faults")


def bypass_reason(evidence: Evidence) -> str | None:
    """Return a message if the run had link faults and some traffic avoided the bench's proxies, or else None.

    One bypass puts all link faults in doubt, because any information could have travelled that way.
    """
    bypasses = list(evidence.records(Bypassed))
    faulty = {period.target for period in periods_of(evidence, LinkFault)}
    if not bypasses or not faulty:
        return None
    bypass = next((record for record in bypasses if record.link in faulty), bypasses[0])
    return f"traffic got past the link faults: {bypass.link} was bypassed through {bypass.detail}"


def _hits(evidence: Evidence) -> list[tuple[FaultBegan | FaultArmed, Hits]]:
    """Return each fault that began or never triggered, with a count of the packets or calls that it affected."""
    ends: dict[int, list[FaultEnded]] = defaultdict(list)
    for ended in evidence.records(FaultEnded):
        ends[ended.number].append(ended)
    attempts_s = _attempts_by_link(evidence)
    found: list[tuple[FaultBegan | FaultArmed, Hits]] = []
    for began in evidence.records(FaultBegan):
        own_ends = ends[began.number]
        hits = combined_hits(ended.hits for ended in own_ends)
        if isinstance(began.fault, Reset) and hits and not hits.amount:
            hits = hits._replace(missed=f"{began.fault.phrase}, but had no open connection", by_chance=True)
        elif isinstance(began.fault, LinkFault):
            attempts = 0
            for period in fault_periods([began, *own_ends]):
                times_s = attempts_s.get(_link_of_attempts(period), [])
                attempts += bisect_left(times_s, period.until_s) - bisect_left(times_s, period.since_s)
            hits = _with_attempts(hits, attempts, began)
        found.append((began, hits or ALWAYS_HITS))
    for armed in evidence.records(FaultArmed):
        own_ends = ends[armed.number]
        hits = own_ends[-1].hits if own_ends else None
        if hits and hits.missed:
            found.append((armed, hits))
    return found


def _link_of_attempts(period: Period) -> Target:
    """Return the link whose client requests count as affected by the period's fault.

    For a Toxiproxy fault on responses it is the reverse link: the fault can close a connection before it is counted.
    """
    link = period.target
    if isinstance(period.fault, Toxic) and isinstance(link, Link) and link.target == CLIENT:
        return link.reverse
    return link


def _attempts_by_link(evidence: Evidence) -> dict[Target, list[float]]:
    """Return the sorted times at which clients sent a request over each client link."""
    attempts_s: dict[Target, list[float]] = defaultdict(list)
    for node, at_s in sorted(attempt for operation in evidence.history for attempt in operation.attempts):
        attempts_s[Link(CLIENT, node)].append(at_s)
    return attempts_s


def _with_attempts(hits: Hits | None, attempts: int, began: FaultBegan) -> Hits:
    """Return the traffic that a link fault affected: the link's own count, `hits`, plus `attempts` client requests.

    A link that refuses connections cannot count those requests itself. If the total is 0, the result says why.
    """
    faulty = describe_links(target for target in began.targets if isinstance(target, Link))
    if hits is None:
        return Hits(0, "message", f"{faulty} never healed, so its traffic was not counted", by_chance=True)
    if hits.unit == "packet" or (hits.amount and hits.unit != "message"):
        attempts = 0
    if hits.amount + attempts:
        return Hits(hits.amount + attempts, hits.unit, by_chance=True)
    outlasts_its_count = isinstance(began.fault, Strand) and began.fault.forever
    if not hits.is_counted or outlasts_its_count:
        return Hits(0, hits.unit, UNCOUNTED, by_chance=True, is_counted=False)
    missed = f"nothing was sent over {faulty} while it was {began.fault.state}, from {began.at_s:.4f}"
    missed += "; the fault tested nothing, so keep it active until traffic has tried to pass, or choose a link in use"
    return Hits(0, hits.unit, missed, by_chance=True)


def duplicated_writes(evidence: Evidence) -> Callable[[Operation], bool]:
    """Return a predicate for writes that may have an unreported effect because the network duplicated them.

    The duplicate of a rejected write may be accepted, and a write without a sequence number may be applied twice.
    """
    spans = {(period.since_s, period.until_s) for period in periods_of(evidence, MessageFaults)}

    def may_take_effect(write: Operation) -> bool:
        was_rejected = write.outcome is Outcome.FAILED and not write.is_final
        if not spans or (write.request.sequence and not was_rejected):
            return False
        # A retried or unknown operation stays in flight forever.
        ended_s = math.inf if write.outcome is Outcome.UNKNOWN or write.merged_attempts else write.completed_s
        return any(write.invoked_s <= until_s and since_s <= ended_s for since_s, until_s in spans)

    return may_take_effect
