"""The violation that a case stores, and its recognition among the results of another run."""

from collections.abc import Collection, Iterable, Sequence
from typing import Any

from msgspec.structs import replace

from bench.core.analysis.periods import likely_round
from bench.core.coverage import Coverage, RoundResult
from bench.core.verdict import Anomaly, CheckResult, Verdict, by_precedence, signature
from bench.core.violation import CONNECTED, ISOLATED, Causes, StoredViolation, is_covered


def stored_violation(result: CheckResult, coverage: Coverage, ignored: Collection[str] = ()) -> StoredViolation:
    """Convert a violation to the form that a case file stores. `coverage` supplies the round that likely caused it."""
    likely = likely_round(result, coverage.rounds)
    name = likely.round.name if likely else ""
    causes = result.causes or Causes()
    if likely and likely.step:
        causes = replace(causes, step=f"{name.partition('[')[0]} at {likely.round.point}")
    verdict: Any = result.verdict.value
    return StoredViolation(
        verdict=verdict,
        signature=signature(result),
        reason=result.reason,
        precondition=result.precondition,
        cause_hash=result.cause_hash,
        causes=causes,
        round=name,
        needs_precondition=needs_precondition([coverage], name, default=True),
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


def executions(coverage: Coverage, round_name: str) -> list[RoundResult]:
    return [result for result in coverage.results if result.ended.round.name == round_name]


def needs_precondition(failed: Iterable[Coverage], round_name: str, *, default: bool) -> bool:
    """Return whether the bug needs its round (fault scenario) to create the state that the round aims for.

    `failed` has the coverage of the runs that reproduced the bug. False if all completed the round without that state.
    Rounds that stopped at the violation are ignored, and `default` is returned if none remains.
    """
    results = (result for coverage in failed for result in executions(coverage, round_name))
    finished = [result for result in results if not result.ended.stopped_at_violation]
    return any(result.ended.missed or not result.unmet_precondition for result in finished) if finished else default
