"""The rule that decides from repeated attempts whether a stored violation reproduces or is fixed."""

import math
import statistics
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from enum import StrEnum
from typing import Any, TypeVar

from msgspec.structs import replace

from bench.checkers.fault_coverage import some_fault_hit
from bench.core.analysis.periods import likely_round
from bench.core.case import Case, Rounds
from bench.core.coverage import Coverage, RoundResult
from bench.core.verdict import Anomaly, CheckResult, Verdict, by_precedence, distinct_violations, signature
from bench.core.violation import CONNECTED, ISOLATED, Precondition, StoredViolation, is_covered
from bench.runs.checking import OUTCOME
from bench.runs.outcomes import FAILED_WAIT
from bench.runs.result import Run
from bench.runs.specs import LEFT_OUT
from faults.phrases import counted

SKIP = 125
"""The exit status for which `git bisect run` skips a commit."""
MAX_INCONCLUSIVE_ATTEMPTS = 4
"""A replay gives up after this many consecutive inconclusive attempts."""
REPRODUCTION_ATTEMPTS = 10
"""The most attempts to make a case fail again, for shrinking it or for keeping its cluster."""
UNMEASURED_ATTEMPTS = 3
"""The attempts for a case without a reproduction rate. They can show the bug, but not its fix."""
NO_RATE = (
    "a case that did not reproduce its bug with these options cannot confirm a fix; `shrink` it with the bug present"
)

T = TypeVar("T")


def retry(
    run_once: Callable[[], T],
    attempts: int,
    *,
    until: Callable[[T], object],
    inconclusive_reason: Callable[[T], str | None] | None = None,
) -> Iterator[T]:
    """Yield the results of `run_once`, up to `attempts` times or until one satisfies `until`.

    An attempt with an `inconclusive_reason` does not count. `MAX_INCONCLUSIVE_ATTEMPTS` in a row end the loop.
    """
    inconclusive = 0
    while attempts > 0 and inconclusive < MAX_INCONCLUSIVE_ATTEMPTS:
        result = run_once()
        yield result
        if until(result):
            return
        if inconclusive_reason and inconclusive_reason(result):
            inconclusive += 1
        else:
            inconclusive = 0
            attempts -= 1


class ReplayOutcome(StrEnum):
    REPRODUCED = "reproduced"
    FAILED = "failed"
    """An attempt had another violation."""
    FIXED = "fixed"
    INCONCLUSIVE = "inconclusive"


def stored_violation(result: CheckResult, coverage: Coverage, ignored: Collection[str] = ()) -> StoredViolation:
    """Convert a violation to the form that a case file stores. `coverage` supplies the round that likely caused it."""
    likely = likely_round(result, coverage.rounds)
    name = likely.round.name if likely else ""
    verdict: Any = result.verdict.value
    return StoredViolation(
        verdict=verdict,
        signature=signature(result),
        reason=result.reason,
        precondition=result.precondition,
        cause_hash=result.cause_hash,
        round=name,
        needs_precondition=_needs_precondition(_executions(coverage, name), default=True),
        ignored=tuple(ignored),
    )


def find_in(results: Sequence[CheckResult], wanted: StoredViolation) -> CheckResult | None:
    """Return the result that reproduces the `wanted` violation (same verdict, symptom and cause), or None.

    The same name always counts, and wins. Side effects (`is_secondary`) count only if nothing else has that verdict.
    """
    name = str(wanted.signature)
    violations = [result for result in by_precedence(results) if result.verdict == wanted.verdict]
    primary = [result for result in violations if not result.is_secondary] or violations
    if same_name := next((found for found in primary if str(signature(found)) == name), None):
        return same_name
    alike = (found for found in primary if _has_symptom(found, wanted) and _has_cause(found, wanted))
    return next((found for found in alike if not is_covered(str(signature(found)), wanted.ignored)), None)


def _has_symptom(result: CheckResult, wanted: StoredViolation) -> bool:
    found = signature(result)
    if wanted.signature.symptom == Anomaly.LOST_OR_STALE:
        return result.anomaly in (Anomaly.LOST_OR_STALE, Anomaly.LOST_WRITE, Anomaly.STALE_READ)
    if wanted.cause_hash and result.cause_hash == wanted.cause_hash and not found.faults:
        return True  # Whether it is called "no writes" or "no recovery" depends only on when the outage began.
    return found.symptom == wanted.signature.symptom


def _has_cause(result: CheckResult, wanted: StoredViolation) -> bool:
    """Return whether `result` can have the same cause as `wanted`: they share a place, a fault or a cause hash."""
    found = signature(result)
    faults = wanted.signature.faults
    if wanted.signature.place in (ISOLATED, CONNECTED):
        return found.place == wanted.signature.place
    if result.verdict is Verdict.OUTAGE:
        has_same_cause_hash = bool(wanted.cause_hash) and result.cause_hash == wanted.cause_hash
        # A busy machine causes outages without a fault, and another bug may cause one at the final restart.
        if not found.faults or ("kill" not in faults and _follows_restart(result)):
            return has_same_cause_hash or not (faults or found.faults)
    return not (faults and found.faults) or not set(faults).isdisjoint(found.faults)


def _follows_restart(outage: CheckResult) -> bool:
    """Return whether requests went unserved after a kill, although no fault was active any more."""
    found = outage.precondition
    return found is not None and bool(found.requests) and "kill" in found.faults and not found.during


def with_rate(case: Case, runs: Sequence[Run], unfinished: int = 0) -> Case:
    """Return the case with the reproduction rate, precondition and repeat count measured in its replays, `runs`.

    A further `unfinished` replays count as passed.
    """
    wanted = case.violation
    assert wanted is not None
    failed = [(run, check_result) for run in runs if (check_result := find_in(run.results, wanted))]
    # If any replay passed, an early failure was luck, and fewer repetitions would fail less often than measured.
    if isinstance(case.body, Rounds) and failed and len(failed) == len(runs) + unfinished:
        case = case.repeated(max(_failed_repetition(check_result, run, case.body) for run, check_result in failed))
    return case.with_violation(with_measured_rate(wanted, runs, unfinished))


def with_measured_rate(wanted: StoredViolation, runs: Sequence[Run], unfinished: int = 0) -> StoredViolation:
    """Return the violation with the reproduction rate and the precondition measured in `runs`, as for `with_rate`."""
    failed = [(run, check_result) for run in runs if (check_result := find_in(run.results, wanted))]
    executions = [result for run, _ in failed for result in _executions(run.coverage, wanted.round)]
    needs_precondition = _needs_precondition(executions, default=wanted.needs_precondition)
    seen = [*(check_result.precondition for _, check_result in failed), wanted.precondition]
    if preconditions := [precondition for precondition in seen if precondition]:
        wanted = replace(wanted, precondition=_common_precondition(preconditions))
    attempts = len(runs) + unfinished
    return replace(wanted, needs_precondition=needs_precondition, reproduced=len(failed), attempts=attempts)


def _common_precondition(preconditions: Sequence[Precondition]) -> Precondition:
    """Merge the conditions under which several runs failed: take the most frequent, with only the faults all share."""
    usual = statistics.mode(preconditions)
    faults = tuple(kind for kind in usual.faults if all(kind in other.faults for other in preconditions))
    during = tuple(kind for kind in usual.during if all(kind in other.during for other in preconditions))
    return replace(usual, faults=faults, during=during)


def without_rate(case: Case) -> Case:
    """Return the case without its reproduction rate. A replay under other options then cannot claim a fix."""
    return case.with_violation(case.violation and replace(case.violation, reproduced=0, attempts=0))


def with_repeat(case: Case, times: int) -> Case:
    """Return the case set to repeat its faults `times` times per run. Fewer repeats clear its reproduction rate."""
    if isinstance(case.body, Rounds) and times < case.body.repeat:
        case = without_rate(case)
    return case.repeated(times)


def _executions(coverage: Coverage, round_name: str) -> list[RoundResult]:
    return [result for result in coverage.results if result.ended.round.name == round_name]


def _needs_precondition(failed: Sequence[RoundResult], *, default: bool) -> bool:
    """Return whether the bug needs its round (fault scenario) to create the state that the round aims for.

    `failed` has that round's results in the runs that reproduced the bug. False if all completed without that state.
    Rounds that stopped at the violation are ignored, and `default` is returned if none remains.
    """
    executions = [result for result in failed if not result.ended.stopped_at_violation]
    return any(result.ended.missed or not result.unmet_precondition for result in executions) if executions else default


def _failed_repetition(result: CheckResult, run: Run, body: Rounds) -> int:
    """Return the repetition of the round list, counted from 1, in which the violation `result` was detected."""
    begun = sum(result.at_s is None or ended.since_s <= result.at_s for ended in run.coverage.rounds)
    return max(1, math.ceil(begun / len(body.rounds)))


def why_inconclusive(run: Run, round_name: str, *, needs_precondition: bool = True) -> str | None:
    """Return why the run cannot count as evidence that a bug is fixed, or None if it can.

    The round `round_name`, if given, must complete and, with `needs_precondition`, create the state that it tests.
    """
    executions = _executions(run.coverage, round_name)
    reasons = [result.unmet_precondition if needs_precondition else result.ended.missed for result in executions]
    if executions and all(reasons):
        return f"{round_name}: {reasons[-1]}"
    if round_name and not executions:
        return f"{round_name} was not run: {run.decisive.reason}"
    for check_result in by_precedence(run.results):
        has_no_fault = check_result.check == some_fault_hit.__name__ and not run.coverage.injected
        lacks_evidence = check_result.verdict is Verdict.UNKNOWN and not has_no_fault
        is_undecided = lacks_evidence or check_result.verdict is Verdict.ERROR
        is_unfinished = check_result.check == OUTCOME and check_result.verdict is not Verdict.VALID
        if is_undecided or is_unfinished or check_result.rule == LEFT_OUT or run.verdict is Verdict.SKIPPED:
            return f"{check_result.check}: {check_result.reason}"
    return run.missed


class Reproduction:
    """A series of replays that decides whether the violation stored in a case still occurs or is fixed.

    It is fixed after `needed` replays pass under the conditions that triggered it; by default, as many as its
    reproduction rate requires. Shrinking can swap one bug for another, so the unshrunk case must then pass once too.
    Any other violation is a failure too, unless its signature is in `ignored`, or the case's search ignored it.

    `replay`, a case file under pytest, a generated test and ``--cluster-replay`` all take their result from this class.
    The last has no case, so its `source` is the violation itself.
    """

    def __init__(
        self, source: Case | StoredViolation, ignored: Collection[str] = (), needed: int | None = None
    ) -> None:
        case = source if isinstance(source, Case) else None
        violation = source.violation if isinstance(source, Case) else source
        assert violation is not None
        self._case = case
        self._violation = replace(violation, ignored=(*violation.ignored, *ignored))
        self._ignored = self._violation.ignored
        self._needed = needed or violation.attempts_needed
        self.objection = "" if self._needed else NO_RATE
        """Why no number of passes can confirm a fix, or ""."""
        self._original = Reproduction(case.original, ignored, needed=1) if case and case.original else None
        self._runs: list[Run] = []
        self._own_reproduced: list[Run] = []
        self._own_violated: list[Run] = []
        self._reasons: list[str | None] = []
        """For each run, why it is inconclusive, or None."""

    def add(self, run: Run) -> Run:
        self._runs.append(run)
        self._reasons.append(self._why_inconclusive(run))
        if find_in(run.results, self._violation):
            self._own_reproduced.append(run)
        if self._violations_of(run):
            self._own_violated.append(run)
        return run

    @property
    def is_stuck(self) -> bool:
        """Whether further attempts are futile: the last was skipped, or several in a row were inconclusive."""
        recent = self._reasons[-MAX_INCONCLUSIVE_ATTEMPTS:]
        is_skipped = bool(self._runs) and self._runs[-1].verdict is Verdict.SKIPPED
        return is_skipped or (len(recent) == MAX_INCONCLUSIVE_ATTEMPTS and all(recent))

    def attempts_left(self, at_least: int = 1) -> int:
        """Return how many more attempts must pass, if `at_least` that many must in all. 0 if the answer is final."""
        if self.failed or (self.is_stuck and (self._needed or self._runs[-1].verdict is Verdict.SKIPPED)):
            return 0
        counted_attempts = self._reasons.count(None) if self._needed else len(self._runs)
        return max(0, max(self._needed or UNMEASURED_ATTEMPTS, at_least) - counted_attempts)

    def run_attempts(self, run_once: Callable[[Case], Run], *, at_least: int = 1) -> Iterator[Run]:
        """Replay the case with `run_once`, yielding each run, until the `outcome` is final.

        `at_least` is the minimum number of attempts that must pass.
        """
        assert self._case is not None
        while self.attempts_left(at_least):
            yield self.add(run_once(self._case))
        yield from self.replay_original(run_once)

    def replay_original(self, run_once: Callable[[Case], Run]) -> Iterator[Run]:
        """If the shrunk case has passed enough attempts, replay the original case too, and yield those runs."""
        if self._original and self._has_passed:
            yield from self._original.run_attempts(run_once)

    @property
    def runs(self) -> list[Run]:
        return self._runs + (self._original.runs if self._original else [])

    @property
    def _reproduced(self) -> list[Run]:
        if self._original and self._original.outcome is ReplayOutcome.REPRODUCED:
            return self._own_reproduced + self._original.failed
        return self._own_reproduced

    @property
    def failed(self) -> list[Run]:
        """The runs that reproduced the violation, or else those with another one that is not ignored."""
        return self._reproduced or self._own_violated + (self._original.failed if self._original else [])

    def _violations_of(self, run: Run) -> list[CheckResult]:
        found = distinct_violations(run.results, self._ignored)
        return [result for result in found if not is_covered(str(signature(result)), self._ignored)]

    @property
    def errors(self) -> list[Run]:
        """The runs with an ERROR. A wait that timed out is none: that attempt has only missed its precondition."""
        return [run for run in self.runs if run.verdict is Verdict.ERROR and run.decisive.rule != FAILED_WAIT]

    def _why_inconclusive(self, run: Run) -> str | None:
        """Return why the run had no chance to reproduce the violation, or None if it counts as an attempt.

        A different violation can hide it: an INVALID ends the run, a crash removes a node, one outage masks another,
        and any violation stops the rounds from repeating.
        """
        violation = self._violation
        if find_in(run.results, violation):
            return None
        if run.verdict is Verdict.INVALID:
            return f"it ended at another violation ({signature(run.decisive)})"
        body = self._case and self._case.body
        has_skipped_rounds = isinstance(body, Rounds) and len(run.coverage.rounds) < len(body.rounds) * body.repeat
        for other in distinct_violations(run.results):
            if has_skipped_rounds or other.verdict is Verdict.CRASH or other.verdict == violation.verdict:
                return f"another violation may have hidden it ({signature(other)})"
        return why_inconclusive(run, violation.round, needs_precondition=violation.needs_precondition)

    @property
    def _has_passed(self) -> bool:
        return not (self.failed or self.errors or self.objection) and self._reasons.count(None) >= (self._needed or 1)

    @property
    def outcome(self) -> ReplayOutcome:
        if self.failed:
            return ReplayOutcome.REPRODUCED if self._reproduced else ReplayOutcome.FAILED
        if not self._has_passed:
            return ReplayOutcome.INCONCLUSIVE
        return self._original.outcome if self._original else ReplayOutcome.FIXED

    @property
    def exit_status(self) -> int:
        """The exit status of `replay`: that of any violation, 0 if fixed, or else 125 (git bisect: skip)."""
        if self._reproduced:
            return Verdict(self._violation.verdict).exit_status
        if self.failed:
            return self._violations_of(self.failed[0])[0].verdict.exit_status
        return 0 if self.outcome is ReplayOutcome.FIXED else SKIP

    def summary(self) -> str:
        """Return a phrase such as "occurred in 2 of 5 attempts", without the attempts of the original case."""
        attempts = counted(len(self._runs), "attempt")
        if reproduced := len(self._own_reproduced):
            return f"occurred in {reproduced} of {attempts}"
        if reasons := list(filter(None, self._reasons)):
            return f"was not reproduced in {attempts}, of which {len(reasons)} proved nothing ({reasons[-1]})"
        return f"was not reproduced in {attempts}"

    def _decision_by_other_attempt(self) -> str | None:
        """Return a phrase for the deciding attempt, if that ran the original case or had another violation."""
        if self.outcome is ReplayOutcome.FAILED:
            other, *_ = self._violations_of(self.failed[0])
            return f"an attempt had another violation, {other.verdict} '{signature(other)}'"
        if self._original and self._original.outcome is ReplayOutcome.REPRODUCED:
            return "the original case (before shrinking) still fails"
        return None

    def lines(self) -> list[str]:
        """Return the outcome with the measurements behind it, and then any other violations."""
        violation = self._violation
        before = f"{violation.reproduced} of {violation.attempts} failed" if violation.attempts else "it failed once"
        measured = f"'{violation.signature}' {self.summary()}; before, {before}"
        if decision := self._decision_by_other_attempt():
            lines = [f"{self.outcome}: {decision}", f"  {'in the smallest case, ' if self._original else ''}{measured}"]
        else:
            lines = [f"{self.outcome}: {measured}"]
        if violation.precondition:
            lines.append(f"  precondition: {violation.precondition}")
        if self._original and self._original.runs:
            lines.append(f"  in the original case (before shrinking), it {self._original.summary()}")
        elif self.errors:
            lines.append(f"  an attempt had an ERROR: {self.errors[0].decisive.reason}")
        elif self.outcome is ReplayOutcome.INCONCLUSIVE:
            too_few = f"to confirm a fix, {counted(self._needed or 0, 'attempt')} must meet the precondition"
            lines.append(f"  {self.objection or too_few}")
        others = Counter[str]()
        for run in self.runs:
            if run not in self._reproduced:
                others.update(str(signature(found)) for found in distinct_violations(run.results, self._ignored))
        for name, count in others.most_common():
            label = "ignored" if is_covered(name, self._ignored) else "another violation"
            lines.append(f"{label}, in {count} of {counted(len(self.runs), 'attempt')}: {name}")
        return lines
