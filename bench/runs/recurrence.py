"""Tries a case again, and decides whether the violation for which it was kept is still there."""

import math
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from enum import StrEnum
from typing import Any, TypeVar

from msgspec.structs import replace

from bench.analysis.periods import likely_round
from bench.checkers.fault_coverage import some_fault_hit
from bench.core.case import Case, Rounds
from bench.core.coverage import Coverage, RoundResult
from bench.core.verdict import Anomaly, Finding, Verdict, by_precedence, distinct_violations, situation
from bench.core.violation import KeptViolation
from bench.runs.checking import OUTCOME
from bench.runs.runner import Run
from bench.runs.specs import LEFT_OUT
from faults.phrases import counted

SKIP = 125
"""The exit status for which `git bisect run` skips a commit."""
MAX_FUTILE_TRIES = 4
"""A replay gives up after this many tries in a row that cannot have shown the violation."""
REPRODUCTION_TRIES = 10
"""The most tries to make a case fail again, for shrinking it or for keeping its cluster."""

T = TypeVar("T")


def retry(
    play: Callable[[], T], tries: int, *, until: Callable[[T], object], why_futile: Callable[[T], str] | None = None
) -> Iterator[T]:
    """Yield the results of `play`, `until` one of them decides, or until there were `tries`.

    A try does not count if `why_futile` gives a reason. `MAX_FUTILE_TRIES` of those in a row end the loop.
    """
    futile = 0
    while tries > 0 and futile < MAX_FUTILE_TRIES:
        result = play()
        yield result
        if until(result):
            return
        if why_futile and why_futile(result):
            futile += 1
        else:
            futile = 0
            tries -= 1


class Answer(StrEnum):
    PRESENT = "is still there"
    GONE = "is gone"
    UNTESTED = "is untested"
    UNMEASURED = "did not show"
    """The case has no rate, so no number of tries would prove anything."""


def kept_violation(finding: Finding, coverage: Coverage, set_aside: Collection[str] = ()) -> KeptViolation:
    """Return what a case stores about a violation that has shown in a run with this coverage."""
    likely = likely_round(finding, coverage.rounds)
    verdict: Any = finding.verdict.value
    return KeptViolation(
        verdict=verdict,
        situation=situation(finding),
        reason=finding.reason,
        round=likely.round.name if likely else "",
        set_aside=tuple(set_aside),
    )


def similar_findings(run: Run, wanted: KeptViolation) -> list[Finding]:
    """Return the run's violations with the wanted one's verdict, symptom and place, those of its name first.

    A secondary one counts only if no better one of its verdict explains it.
    """
    name = str(wanted.situation)
    violations = [finding for finding in by_precedence(run.findings) if finding.verdict == wanted.verdict]
    primary = [finding for finding in violations if not finding.is_secondary] or violations
    other_names = set(wanted.set_aside) - {name}
    similar = [found for found in primary if _is_like(found, wanted) and str(situation(found)) not in other_names]
    return sorted(similar, key=lambda finding: str(situation(finding)) != name)


def _is_like(finding: Finding, wanted: KeptViolation) -> bool:
    if wanted.situation.symptom == Anomaly.LOST_OR_STALE:
        return finding.anomaly in (Anomaly.LOST_OR_STALE, Anomaly.LOST_WRITE, Anomaly.STALE_READ)
    found = situation(finding)
    return (found.symptom, found.place) == (wanted.situation.symptom, wanted.situation.place)


def find_in(run: Run, wanted: KeptViolation) -> Finding | None:
    """Return the run's finding that repeats a violation. An outage before the fault that had caused it is another."""
    for finding in similar_findings(run, wanted):
        has_cause = set(wanted.situation.faults[:1]) <= set(situation(finding).faults)
        if has_cause or finding.verdict is not Verdict.OUTAGE:
            return finding
    return None


def with_rate(case: Case, runs: Sequence[Run]) -> Case:
    """Return a case with the rate of its violation in these replays, and with only the repetitions that they needed."""
    wanted = case.violation
    assert wanted is not None
    failed = [(run, finding) for run in runs if (finding := find_in(run, wanted))]
    plays = [result for run, _ in failed for result in _plays(run, wanted.round)]
    needs_state = not plays or any(result.ended.missed or not result.why_not_reached for result in plays)
    if isinstance(case.body, Rounds) and failed:
        case = case.repeated(max(_passes_until(finding, run, case.body) for run, finding in failed))
    return case.kept_for(replace(wanted, needs_state=needs_state, shown=len(failed), tries=len(runs)))


def with_repeat(case: Case, times: int) -> Case:
    """Return a case that is repeated this often. With fewer repetitions than before, its rate is no longer known."""
    if case.violation and isinstance(case.body, Rounds) and times < case.body.repeat:
        case = case.kept_for(replace(case.violation, shown=0, tries=0))
    return case.repeated(times)


def _plays(run: Run, round_name: str) -> list[RoundResult]:
    return [result for result in run.coverage.results if result.ended.round.name == round_name]


def _passes_until(finding: Finding, run: Run, body: Rounds) -> int:
    """Return how often the run had begun its list of rounds when the violation showed."""
    begun = sum(finding.at_s is None or ended.since_s <= finding.at_s for ended in run.coverage.rounds)
    return max(1, math.ceil(begun / len(body.rounds)))


def why_not_tested(run: Run, round_name: str, *, needs_state: bool = True) -> str:
    """Return why a run that passes would prove nothing, or "". The round, if there is one, must reach its state.

    Without `needs_state`, it need only complete.
    """
    plays = _plays(run, round_name)
    reasons = [result.why_not_reached if needs_state else result.ended.missed for result in plays]
    if plays and all(reasons):
        return f"{round_name}: {reasons[-1]}"
    if round_name and not plays:
        return f"{round_name} was not played: {run.decisive.reason}"
    for finding in by_precedence(run.findings):
        has_no_fault = finding.check == some_fault_hit.__name__ and not run.coverage.played
        is_undecided = finding.verdict is Verdict.ERROR or (finding.verdict is Verdict.UNKNOWN and not has_no_fault)
        is_unfinished = finding.check == OUTCOME and finding.verdict is not Verdict.VALID
        if is_undecided or is_unfinished or finding.rule == LEFT_OUT or run.verdict is Verdict.SKIPPED:
            return f"{finding.check}: {finding.reason}"
    return ""


class Recurrence:
    """The tries of a case that was kept for `violation`. The findings that are `set_aside` do not change the status."""

    def __init__(self, violation: KeptViolation, set_aside: Collection[str] = ()) -> None:
        self._violation = replace(violation, set_aside=(*violation.set_aside, *set_aside))
        self._set_aside = set_aside
        self.runs: list[Run] = []

    def add(self, run: Run) -> Run:
        self.runs.append(run)
        return run

    def settle(self, play: Callable[[], Run], *, at_least: int = 1) -> Iterator[Run]:
        """Add and yield the runs of `play`, until they give an answer or further ones are futile."""
        needed = self._violation.tries_needed
        return retry(
            lambda: self.add(play()),
            max(needed or 1, at_least),
            until=lambda run: self.failed or run.verdict is Verdict.SKIPPED,
            why_futile=self._why_no_test if needed else None,
        )

    @property
    def failed(self) -> list[Run]:
        """The runs that have shown the violation."""
        return [run for run in self.runs if find_in(run, self._violation)]

    @property
    def others(self) -> Counter[str]:
        """The number of runs with each other violation, and with each check that has reported an ERROR."""
        names = Counter[str]()
        for run in self.runs:
            if run not in self.failed:
                violations = [str(situation(finding)) for finding in distinct_violations(run.findings, self._set_aside)]
                names.update(violations)
                if set(violations) <= set(self._set_aside):
                    errors = (finding for finding in run.findings if finding.verdict is Verdict.ERROR)
                    names.update({f"ERROR {finding.check}" for finding in errors})
        return names

    def _why_no_test(self, run: Run) -> str:
        """Return why a run cannot have shown the violation, or "".

        A run ends at its first proof, a crash takes a node out of it, and an outage can cover another one.
        """
        kept = self._violation
        if find_in(run, kept):
            return ""
        if run.verdict is Verdict.INVALID:
            return f"it ended at another violation, {situation(run.decisive)}"
        for other in distinct_violations(run.findings):
            if other.verdict is Verdict.CRASH or other.verdict == kept.verdict:
                return f"another violation may have hidden it, {situation(other)}"
        return why_not_tested(run, kept.round, needs_state=kept.needs_state)

    @property
    def _tests(self) -> int:
        return sum(not self._why_no_test(run) for run in self.runs)

    @property
    def answer(self) -> Answer:
        needed = self._violation.tries_needed
        if self.failed:
            return Answer.PRESENT
        if needed is None:
            return Answer.UNMEASURED if self._tests and not self._violation.tries else Answer.UNTESTED
        return Answer.GONE if self._tests >= needed else Answer.UNTESTED

    @property
    def exit_status(self) -> int:
        """The status of the violation if it has shown, 0 if it is gone and no other has shown, and otherwise `SKIP`."""
        if self.failed:
            return Verdict(self._violation.verdict).exit_status
        is_clean = self.answer is Answer.GONE and self.others.keys() <= set(self._set_aside)
        return 0 if is_clean else SKIP

    def lines(self) -> list[str]:
        """Return the answer with its counts, and then what else went wrong."""
        kept = self._violation
        tries = counted(len(self.runs), "try", "tries")
        headline = f"{kept.situation} {self.answer}: it showed in {len(self.failed)} of {tries}"
        lines = [f"{headline}, and {self._tests} reached its state"]
        if kept.tries:
            lines.append(f"  when the case was kept, it showed in {kept.shown} of {kept.tries}")
        if self.answer is Answer.UNTESTED and kept.tries and not kept.shown:
            lines.append("  so no number of tries shows that it is gone; `shrink` it again while the bug is there")
        elif self.answer is Answer.UNTESTED:
            reasons = [reason for run in self.runs if (reason := self._why_no_test(run))]
            lines.append(f"  {counted(kept.tries_needed or 1, 'try', 'tries')} must reach its state")
            lines += [f"  the last one that did not: {reason}" for reason in reasons[-1:]]
        elif self.answer is Answer.UNMEASURED:
            lines.append(
                "  that proves little, because its rate is unknown; `shrink` measures it while the bug is there"
            )
        for name, count in self.others.most_common():
            label = "set aside" if name in self._set_aside else "another finding"
            lines.append(f"{label}, in {count} of {tries}: {name}")
        return lines
