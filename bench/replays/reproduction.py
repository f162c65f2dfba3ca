"""The one rule that decides from repeated attempts whether a stored failure recurs or is fixed.

Passes mean something only beside a rate. A case comes with the rate that shrinking has measured. A test does not, so
its first replay measures that, and goes on after a failure. A rate holds for the conditions and the sources on which it
was measured, so the choice between measuring and proving is final only once an attempt has reported its build.

A simulated run is the same every time, and almost any change of the code changes its timing. A pass with the failure's
own seed therefore proves little. Only the attempt 0 has that seed, and it counts towards neither the rate nor the
passes. The others have new seeds, which are the same in every replay.
"""

import itertools
import math
from collections.abc import Collection, Iterable, Mapping, Sequence
from enum import Enum, StrEnum, auto
from functools import cache
from typing import NamedTuple

from msgspec.structs import replace

from bench import SKIP
from bench.core.build import LABEL_VARIABLE, Build
from bench.core.verdict import CheckResult, Verdict, by_precedence, combined, distinct_violations, signature
from bench.core.violation import MAX_MEASURED_ATTEMPTS, StoredViolation, is_covered
from bench.replays.rates import with_attempts
from bench.replays.records import Attempt, Conditions, Failure, Measurement, Progress
from bench.replays.violations import find_in
from bench.runs.checking import OUTCOME
from bench.runs.outcomes import FAILED_WAIT
from bench.runs.specs import LEFT_OUT
from faults.phrases import some_of

ONE_MISS_IN = 100
"""At most one in this many replays of a bug that is still there may say "fixed"."""
ENOUGH_FAILURES = 5
"""A measurement ends at this many failures, or else after `MEASURING_ATTEMPTS`."""
MEASURING_ATTEMPTS = {"live": 30, "simulated": 300}
MAX_VIOLATIONS = 15
"""A measurement also ends at this many violations of any kind."""
MAX_INCONCLUSIVE_ATTEMPTS = 4
"""A replay gives up after this many consecutive inconclusive attempts."""
UNMEASURED_ATTEMPTS = 3
"""The attempts for a case without a reproduction rate. They can show the bug, but not its fix."""
MAX_UNFINISHED = 8
"""The number of interrupted replays of a failure that can be continued."""
HANG_FACTOR = 3
"""An interrupted attempt may have had the bug if it had run this many times as long as any other."""
NO_RATE = (
    "a case that did not reproduce its bug with these options cannot confirm a fix; `shrink` it with the bug present"
)


class Purpose(Enum):
    REGRESSION_TEST = auto()
    """Look for the failure in `StoredViolation.attempts_needed` attempts, and claim no fix."""
    PROOF = auto()
    """Confirm a fix by the stored rate."""
    MEASUREMENT_OR_PROOF = auto()
    """Measure the rate if none holds for the build and the conditions, or else confirm a fix."""
    INSPECTION = auto()
    """End at the first failure, and store no attempt, because the user may interfere in a debugger."""
    CONFIRMATION = auto()
    """Let a wider case pass once, because shrinking can swap one bug for another, and a change can move a step."""


class ReplayOutcome(StrEnum):
    REPRODUCED = "reproduced"
    FAILED = "failed"
    """An attempt had another violation."""
    FIXED = "fixed"
    NOT_SEEN = "not seen"
    """A regression test has passed."""
    INCONCLUSIVE = "inconclusive"


def passes_needed(rate: StoredViolation) -> int | None:
    """Return after how many passes a violation with this measured rate counts as fixed, or None if it never recurred.

    This is Fisher's exact test. If nothing was fixed, all attempts are alike, and the failures are as likely to be in
    any of them. Passes are added until the chance that all failures fell into the measurement is 1 in `ONE_MISS_IN`.
    That holds at every true rate. An estimate of the rate would not do, because a lucky measurement overstates it.
    """
    return _passes_needed(rate.reproduced, rate.attempts) if rate.reproduced else None


@cache
def _passes_needed(failures: int, attempts: int) -> int:
    enough = ONE_MISS_IN * math.comb(attempts, failures)
    return next(passes for passes in itertools.count(1) if math.comb(attempts + passes, failures) >= enough)


def why_undecided(results: Sequence[CheckResult]) -> str | None:
    """Return the result that keeps a run without a violation from counting as a pass, as a phrase, or None."""
    is_skipped = combined(results) is Verdict.SKIPPED
    for result in by_precedence(results):
        is_unfinished = result.check == OUTCOME and result.verdict is not Verdict.VALID
        if result.verdict in (Verdict.UNKNOWN, Verdict.ERROR) or is_unfinished or result.rule == LEFT_OUT or is_skipped:
            return f"{result.check}: {result.reason}"
    return None


class CheckedAttempt(NamedTuple):
    """An attempt, with its meaning for the stored failure."""

    attempt: Attempt
    recurrence: CheckResult | None
    violations: list[CheckResult]
    """All its violations that are not ignored."""
    error: CheckResult | None
    why_inconclusive: str | None
    is_sample: bool
    """Whether it counts towards a rate. One that has missed the precondition does, because a later one may too."""

    @property
    def is_pass(self) -> bool:
        return self.is_sample and not (self.recurrence or self.violations or self.why_inconclusive)


class Reproduction:
    """The attempts of one replay of `failure`, how many more it needs, and its answer. `add` reports each attempt.

    `conditions` are those that are known before the first attempt. Any other violation is a failure too, unless its
    signature is in `ignored`, or the case's search ignored it. `confirmations` has the violations of the wider cases
    that must also pass, by a phrase that names each case. At least `min_passes` attempts must pass.
    """

    def __init__(
        self,
        failure: Failure,
        purpose: Purpose,
        conditions: Conditions | None = None,
        *,
        ignored: Collection[str] = (),
        confirmations: Mapping[str, StoredViolation] | None = None,
        min_passes: int = 1,
    ) -> None:
        self.failure = failure
        self.purpose = purpose
        self.conditions = conditions or {}
        self.ignored = (*failure.violation.ignored, *ignored)
        self.confirmations = {
            name: Reproduction(Failure(violation=violation), Purpose.CONFIRMATION, ignored=ignored)
            for name, violation in (confirmations or {}).items()
        }
        self.build: Build | None = None
        """The build of the first attempt that has one."""
        self.written = {name for known in failure.measurements for name in known.written}
        """The tracked files whose changes are no changes of the build, because attempts write them."""
        self._min_passes = min_passes
        self._backend = self.conditions.get("backend", "live")
        self._checked: dict[int, CheckedAttempt] = {}
        self._may_have_hung = False
        self._choose_rate()

    # The rate

    def _choose_rate(self) -> None:
        """Set the measurement that holds for this replay, and the interrupted replay that it continues."""
        known = [each for each in self.failure.measurements if each.conditions == self.conditions]
        own = next((each for each in known if each.builds and self._is_own_build(each.builds[0])), None)
        usable = [each for each in known if each.violation.reproduced and not self._restored(each)]
        self.measurement = own or next(reversed(usable), None)
        may_measure = self.purpose in (Purpose.MEASUREMENT_OR_PROOF, Purpose.INSPECTION)
        self.is_measuring = may_measure and (self._is_thin(own) if own else not usable)
        resumable = self.failure.unfinished if self.purpose is Purpose.MEASUREMENT_OR_PROOF else ()
        self.earlier = next(filter(self._is_own_progress, resumable), Progress())

    def _is_thin(self, measurement: Measurement) -> bool:
        """Return whether more attempts on its build can improve the measurement."""
        rate = measurement.violation
        has_room = rate.attempts + 2 * MEASURING_ATTEMPTS[self._backend] <= MAX_MEASURED_ATTEMPTS
        return rate.reproduced < ENOUGH_FAILURES and has_room

    def _is_own_build(self, build: Build) -> bool:
        return self.build is not None and not self.build.differences(build, self.written)

    def _is_own_progress(self, progress: Progress) -> bool:
        is_certain = self.build is not None and not (self.build.git_error or progress.build.git_error)
        return is_certain and progress.conditions == self.conditions and self._is_own_build(progress.build)

    def _restored(self, measurement: Measurement) -> list[str]:
        """Return the files whose difference from the failure was measured, and is gone. It may have provoked it."""
        if self.purpose is Purpose.REGRESSION_TEST or not (self.build and self.failure.build and measurement.builds):
            return []
        return self.build.restored(self.failure.build, measurement.builds[0], self.written)

    @property
    def violation(self) -> StoredViolation:
        """The violation to look for, with the rate and the precondition from before this replay."""
        stored = self.failure.violation
        rate = self.measurement.violation if self.measurement else stored
        return replace(rate, signature=stored.signature, ignored=self.ignored)

    @property
    def measured(self) -> StoredViolation:
        """The violation with the rate that includes the attempts of this replay, if that measures."""
        if not self.is_measuring:
            return self.violation
        samples = [each for each in self.attempts if each.is_sample]
        recurrences = [each.recurrence for each in samples if each.recurrence]
        return with_attempts(self.violation, recurrences, self.earlier.unmeasured + len(samples))

    @property
    def needed(self) -> int | None:
        """The number of passes after which the failure is fixed or not seen, or None without a rate."""
        if self.purpose is Purpose.CONFIRMATION:
            return 1
        if self.is_measuring or not self.measurement:
            return None
        rate = self.measurement.violation
        return rate.attempts_needed if self.purpose is Purpose.REGRESSION_TEST else passes_needed(rate)

    # The attempts

    @property
    def is_simulated(self) -> bool:
        return self._backend != "live"

    @property
    def attempts(self) -> Collection[CheckedAttempt]:
        return self._checked.values()

    def next_number(self, running: Collection[int] = ()) -> int:
        """Return the number for a new attempt: one that is not `running`, and that this replay may not count twice."""
        if self.build:
            unfinished: Iterable[Progress] = [self.earlier]
            extended = [self.measurement] if self.is_measuring and self.measurement else []
        else:
            unfinished = self.failure.unfinished
            extended = list(filter(self._is_thin, self.failure.measurements))
        used = {*running, *self._checked, *(number for progress in unfinished for number in progress.numbers)}
        first = max((measurement.next_number for measurement in extended), default=0)
        numbers = itertools.chain([0] * self.is_simulated, itertools.count(first))
        return next(number for number in numbers if number not in used)

    def add(self, attempt: Attempt) -> None:
        """Count an attempt. One that was added as soon as its failure was certain may be added again when it ends."""
        if (early := self._checked.get(attempt.number)) and early.recurrence and not self.recurs_in(attempt.results):
            attempt = replace(attempt, results=(*attempt.results, early.recurrence))
        self._checked[attempt.number] = self._check(attempt)
        if attempt.build and not self.build:
            self.build = attempt.build
            self.conditions = attempt.conditions
            self._choose_rate()
        self.add_written(attempt.written)

    def add_written(self, names: Collection[str]) -> None:
        """Note that the attempts, or a fixture that they share, have written these tracked files."""
        if not self.written.issuperset(names):
            self.written.update(names)
            self._choose_rate()

    def add_interruption(self, seconds: float) -> None:
        """Note that the user has interrupted an attempt after `seconds`, before its result was known.

        If the bug is a hang, the user may end exactly the attempts that have it, and the others would add up to a fix.
        """
        durations = [each.attempt.seconds for each in self.attempts]
        durations += [progress.longest_s for progress in self.failure.unfinished]
        self._may_have_hung |= not self.is_simulated and seconds > HANG_FACTOR * max(durations, default=math.inf)

    def recurs_in(self, results: Sequence[CheckResult]) -> CheckResult | None:
        return find_in(results, self.violation)

    def _check(self, attempt: Attempt) -> CheckedAttempt:
        recurrence = self.recurs_in(attempt.results)
        found = distinct_violations(attempt.results, self.ignored)
        worst, *_ = by_precedence(attempt.results)
        is_error = worst.verdict is Verdict.ERROR and worst.rule != FAILED_WAIT  # That is a missed precondition.
        has_own_seed = self.is_simulated and attempt.number == 0
        return CheckedAttempt(
            attempt,
            recurrence,
            violations=[result for result in found if not is_covered(str(signature(result)), self.ignored)],
            error=worst if is_error else None,
            why_inconclusive=None if recurrence else self._why_inconclusive(attempt),
            is_sample=bool(attempt.has_started or recurrence) and not has_own_seed,
        )

    def _why_inconclusive(self, attempt: Attempt) -> str | None:
        """Return why the attempt had no chance to reproduce the violation, or None if it had.

        A different violation can hide it: an INVALID ends the run, a crash removes a node, one outage masks another,
        and any violation stops the rounds from repeating.
        """
        worst, *_ = by_precedence(attempt.results)
        if worst.verdict is Verdict.INVALID:
            return f"it ended at another violation ({signature(worst)})"
        for other in distinct_violations(attempt.results):
            if attempt.is_cut_short or other.verdict in (Verdict.CRASH, self.failure.violation.verdict):
                return f"another violation may have hidden it ({signature(other)})"
        return why_undecided(attempt.results) or attempt.missed

    @property
    def may_cut_short(self) -> bool:
        """Whether the next attempt may end as soon as the failure is certain, because a whole one can explain it."""
        return self.is_measuring and any(each.recurrence and not each.attempt.is_cut_short for each in self.attempts)

    @property
    def attempts_left(self) -> int:
        """The number of further attempts if none of them decides, without those of the confirmations."""
        left = self._measuring_attempts_left() if self.is_measuring else self._proving_attempts_left()
        return max(left, 0 if self._checked else 1)  # Stored passes alone never give an answer.

    def _measuring_attempts_left(self) -> int:
        violated = [each for each in self.attempts if each.violations]
        max_violations = 1 if self.purpose is Purpose.INSPECTION else MAX_VIOLATIONS
        if self.measured.reproduced >= ENOUGH_FAILURES or len(violated) >= max_violations:
            return 0
        # One bug can have several signatures, so a few other violations do not end the measurement.
        if self._is_stuck and not list(self.attempts)[-1].violations:
            return 0
        return MEASURING_ATTEMPTS[self._backend] - len(self.earlier.numbers) - len(self._checked)

    def _proving_attempts_left(self) -> int:
        if self.failed or self._is_skipped:
            return 0
        if not self.needed:
            attempts = self.failure.violation.attempts_needed or UNMEASURED_ATTEMPTS
            return max(attempts, self._min_passes) - len(self._checked)
        return 0 if self._is_stuck else self._missing_passes

    @property
    def _missing_passes(self) -> int:
        passes = self.earlier.passes + sum(each.is_pass for each in self.attempts)
        lacks_own_seed = self.is_simulated and 0 not in self._checked and 0 not in self.earlier.numbers
        return max(0, max(self.needed or 1, self._min_passes) - passes) + lacks_own_seed

    @property
    def _is_skipped(self) -> bool:
        return any(combined(each.attempt.results) is Verdict.SKIPPED for each in list(self.attempts)[-1:])

    @property
    def _is_stuck(self) -> bool:
        """Whether further attempts are futile: the last was skipped, or several in a row were inconclusive."""
        recent = [each.why_inconclusive for each in list(self.attempts)[-MAX_INCONCLUSIVE_ATTEMPTS:]]
        return self._is_skipped or (len(recent) == MAX_INCONCLUSIVE_ATTEMPTS and all(recent))

    # The answer

    @property
    def recurrences(self) -> list[CheckedAttempt]:
        return [each for each in self.attempts if each.recurrence]

    @property
    def failed(self) -> list[CheckedAttempt]:
        """The attempts with the stored violation, or else those with another one that is not ignored."""
        return self.recurrences or [each for each in self.attempts if each.violations]

    @property
    def errors(self) -> list[CheckedAttempt]:
        return [each for each in self.attempts if each.error]

    @property
    def shown(self) -> Attempt | None:
        """The attempt that best explains the outcome: a whole one that has failed, one with an ERROR, or the last."""
        deciding = self.failed or self.errors or list(self.attempts)[-1:]
        return min((each.attempt for each in deciding), key=lambda attempt: attempt.is_cut_short, default=None)

    @property
    def objection(self) -> str:
        """Why no number of passes can confirm a fix, or ""."""
        if self.purpose is Purpose.CONFIRMATION:
            return ""
        same_build = self._same_build_objection() if self.purpose is not Purpose.REGRESSION_TEST else ""
        if self.measurement and self.measurement.violation.reproduced:
            return same_build
        known = [each for each in self.failure.measurements if each.violation.reproduced]
        again = "`shrink` it" if self.purpose is Purpose.PROOF else "replay it"
        for measurement in known:
            if measurement.conditions == self.conditions and (names := self._restored(measurement)):
                problem = f"the rate was measured with a change of {some_of(names)} that is now undone"
                return f"{problem}, so it confirms no fix; {again} with the bug present, and without that change"
        if self.purpose in (Purpose.PROOF, Purpose.REGRESSION_TEST):
            return NO_RATE
        where = f" with {_describe_change(known[-1].conditions, self.conditions)}" if known else ""
        return f"a failure that was never measured{where} cannot be fixed; {again} with the bug present"

    def _same_build_objection(self) -> str:
        failing = [self.failure.build, *(build for known in self.failure.measurements for build in known.builds)]
        same = next((build for build in failing if build and self._is_own_build(build)), None)
        if not (same and self.build):
            return ""
        advice = f"give the new build a name, as in {LABEL_VARIABLE}={self.build.label or 'fix'}+1"
        if error := self.build.git_error or same.git_error:
            return f"cannot tell whether the build has changed: {error}; if it has, {advice}"
        problem = "this very build has failed before, so its passes are luck"
        return f"{problem}; the bench has compared {self.build.describe()}; if your change is elsewhere, {advice}"

    @property
    def has_passed(self) -> bool:
        """Whether enough attempts have passed. Only a confirmation may then still fail."""
        is_clean = self._checked and not (self.failed or self.errors or self.objection)
        return bool(is_clean and self.needed and not self._missing_passes)

    @property
    def unconfirmed(self) -> "Reproduction | None":
        """The first of the confirmations that has not passed, if any."""
        return next((wider for wider in self.confirmations.values() if not wider.has_passed), None)

    @property
    def outcome(self) -> ReplayOutcome:
        if self.recurrences or self.earlier.recurrences:
            return ReplayOutcome.REPRODUCED
        if self.failed:
            return ReplayOutcome.FAILED
        if not self.has_passed:
            return ReplayOutcome.INCONCLUSIVE
        if self.unconfirmed:
            return self.unconfirmed.outcome
        return ReplayOutcome.FIXED if self.purpose is not Purpose.REGRESSION_TEST else ReplayOutcome.NOT_SEEN

    @property
    def exit_status(self) -> int:
        """The exit status of `replay`: that of any violation, 0 if fixed, or else `SKIP`."""
        if self.has_passed and self.unconfirmed:
            return self.unconfirmed.exit_status
        if self.outcome is ReplayOutcome.REPRODUCED:
            return Verdict(self.failure.violation.verdict).exit_status
        if self.failed:
            return self.failed[0].violations[0].verdict.exit_status
        return 0 if self.has_passed else SKIP

    # What later replays need

    def updated_failure(self, *, is_answered: bool) -> Failure:
        """Return the failure with the rate and the failing builds so far. Until `is_answered`, add the progress."""
        unfinished = [progress for progress in self.failure.unfinished if not self._cancels(progress)]
        if self.purpose is not Purpose.MEASUREMENT_OR_PROOF or not self.build:
            return replace(self.failure, unfinished=tuple(unfinished))
        has_recurred = bool(self.recurrences or self.earlier.recurrences)
        is_void = self._may_have_hung or (not self.is_measuring and (self.failed or self.errors or self.objection))
        if not (is_answered or is_void):
            unfinished.append(self._progress(self.build, has_recurred=has_recurred))
        measurements = self.failure.measurements
        if has_recurred:
            new = self._updated_measurement()
            measurements = tuple(new if known is self.measurement else known for known in measurements)
            measurements += () if self.measurement else (new,)
        return replace(self.failure, measurements=measurements, unfinished=tuple(unfinished[-MAX_UNFINISHED:]))

    def _cancels(self, progress: Progress) -> bool:
        """Return whether this replay replaces an interrupted one, or has refuted its passes."""
        if self._may_have_hung and not self.build:
            return True
        is_refuted = progress.passes and not progress.recurrences and self.failed
        return progress is self.earlier or bool(is_refuted and self._is_own_build(progress.build))

    def _progress(self, build: Build, *, has_recurred: bool) -> Progress:
        earlier = self.earlier
        begun = [each for each in self.attempts if each.attempt.has_started or each.recurrence]
        return Progress(
            test=self.failure.test,
            conditions=self.conditions,
            build=build.without_lines(),
            numbers=(*earlier.numbers, *(each.attempt.number for each in begun)),
            recurrences=earlier.recurrences + len(self.recurrences),
            passes=0 if self.failed or self.errors else earlier.passes + sum(each.is_pass for each in begun),
            unmeasured=0 if has_recurred else earlier.unmeasured + sum(each.is_sample for each in begun),
            longest_s=max(earlier.longest_s, 0.0, *(each.attempt.seconds for each in begun)),
        )

    def _updated_measurement(self) -> Measurement:
        assert self.build is not None
        known = self.measurement or Measurement(violation=self.violation, builds=(self.build,))
        builds = known.builds
        if not any(map(self._is_own_build, builds)):
            builds += (self.build.without_lines(),)
        known = replace(known, test=self.failure.test, conditions=self.conditions, builds=builds)
        if not self.is_measuring:
            return known
        # A file that the user edits meanwhile is written too, but hardly during every recurrence.
        written = [set(each.attempt.written) for each in self.recurrences]
        always = set.intersection(*written) if len(written) > 1 else set()
        numbers = [each.attempt.number + 1 for each in self.attempts if each.is_sample]
        numbers += [known.next_number, *(number + 1 for number in self.earlier.numbers)]
        rate = replace(self.measured, ignored=())
        return replace(
            known, violation=rate, written=tuple(sorted({*known.written, *always})), next_number=max(numbers)
        )


def _describe_change(then: Conditions, now: Conditions) -> str:
    names = sorted(name for name in {*then, *now} if then.get(name) != now.get(name))
    return some_of([f"{name} {now[name]}" if name in now else f"the default {name}" for name in names])
