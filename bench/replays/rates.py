"""The rate at which a violation recurs, as it is stored with the violation."""

import math
import statistics
from collections.abc import Sequence

from msgspec.structs import replace

from bench.core.case import Case, Rounds
from bench.core.verdict import CheckResult
from bench.core.violation import Precondition, StoredViolation
from bench.replays.violations import find_in, needs_precondition
from bench.runs.result import Run


def with_attempts(violation: StoredViolation, recurrences: Sequence[CheckResult], attempts: int) -> StoredViolation:
    """Add `attempts` to the violation's rate, of which some had these `recurrences`, and narrow its precondition."""
    seen = [*(result.precondition for result in recurrences), violation.precondition]
    if preconditions := [precondition for precondition in seen if precondition]:
        violation = replace(violation, precondition=_common_precondition(preconditions))
    reproduced = violation.reproduced + len(recurrences)
    return replace(violation, reproduced=reproduced, attempts=violation.attempts + attempts)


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
    coverages = (run.coverage for run, _ in failed)
    is_needed = needs_precondition(coverages, wanted.round, default=wanted.needs_precondition)
    unmeasured = replace(wanted, needs_precondition=is_needed, reproduced=0, attempts=0)
    return case.with_violation(with_attempts(unmeasured, [result for _, result in failed], len(runs) + unfinished))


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


def _failed_repetition(result: CheckResult, run: Run, body: Rounds) -> int:
    """Return the repetition of the round list, counted from 1, in which the violation `result` was detected."""
    begun = sum(result.at_s is None or ended.since_s <= result.at_s for ended in run.coverage.rounds)
    return max(1, math.ceil(begun / len(body.rounds)))
