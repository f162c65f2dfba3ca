"""The attempts of a case, for the command `replay`, a case file under pytest and a generated test."""

from collections.abc import Callable, Collection, Iterator
from typing import TypeVar

from bench.checkers.fault_coverage import some_fault_hit
from bench.core.build import Build
from bench.core.case import Case, Rounds
from bench.core.verdict import CheckResult, Verdict
from bench.replays.project import Project
from bench.replays.records import Attempt, Failure, Measurement
from bench.replays.reproduction import MAX_INCONCLUSIVE_ATTEMPTS, Purpose, Reproduction, why_undecided
from bench.replays.violations import executions
from bench.runs.result import Run

REPRODUCTION_ATTEMPTS = 10
"""The most attempts to make a case fail again, for shrinking it or for keeping its cluster."""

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


def why_inconclusive(run: Run, round_name: str) -> str | None:
    """Return why the run does not show that the round `round_name` passes, or None if it does."""
    return _why_round_missed(run, round_name, needs_precondition=True) or why_undecided(_results_of(run))


def _why_round_missed(run: Run, round_name: str, *, needs_precondition: bool) -> str | None:
    """Return why the round, if any, did not complete or, with `needs_precondition`, create the state that it tests."""
    results = executions(run.coverage, round_name)
    reasons = [result.unmet_precondition if needs_precondition else result.ended.missed for result in results]
    if results and all(reasons):
        return f"{round_name}: {reasons[-1]}"
    return f"{round_name} was not run: {run.decisive.reason}" if round_name and not results else None


def _results_of(run: Run) -> tuple[CheckResult, ...]:
    """Return the run's results. That no fault has hit is no doubt if there was none, because the bug needs none."""
    if run.coverage.injected:
        return run.results
    no_hit = (some_fault_hit.__name__, Verdict.UNKNOWN)
    return tuple(result for result in run.results if (result.check, result.verdict) != no_hit)


class CaseAttempts:
    """The runs of a case that stores a violation. Its `reproduction` says how many are needed, and has the answer.

    The runs are on `build`, which is that of the `project`. For the other arguments, see `Reproduction`.
    """

    def __init__(
        self,
        case: Case,
        purpose: Purpose,
        *,
        ignored: Collection[str] = (),
        min_passes: int = 1,
        build: Build | None = None,
        project: Project | None = None,
    ) -> None:
        assert case.violation is not None
        self._case = case
        self._build = build
        self._project = project
        measured_on = case.measured_on or case.build
        measurement = Measurement(violation=case.violation, builds=(measured_on,) if measured_on else ())
        failure = Failure(violation=case.violation, build=case.build, measurements=(measurement,))
        original = case.original.violation if case.original else None
        self.reproduction = Reproduction(failure, purpose, ignored=ignored, original=original, min_passes=min_passes)
        self.runs: list[Run] = []
        """The runs by their `Attempt.number`, including those of the case from before shrinking."""

    def add(self, run: Run) -> Run:
        """Count a run of the case, and return it."""
        return self._add(run, self._case, self.reproduction)

    def _add(self, run: Run, case: Case, reproduction: Reproduction) -> Run:
        violation = reproduction.violation
        body = case.body
        missed = _why_round_missed(run, violation.round, needs_precondition=violation.needs_precondition)
        attempt = Attempt(
            number=len(self.runs),
            results=_results_of(run),
            missed=missed or run.missed,
            is_cut_short=isinstance(body, Rounds) and len(run.coverage.rounds) < len(body.rounds) * body.repeat,
            build=self._build,
            written=self._project.take_written() if self._project else (),
        )
        self.runs.append(run)
        reproduction.add(attempt)
        return run

    def run_all(self, run_once: Callable[[Case], Run]) -> Iterator[Run]:
        """Replay the case with `run_once`, and yield each run, until the answer is final."""
        while self.reproduction.attempts_left:
            yield self.add(run_once(self._case))
        yield from self.run_original(run_once)

    def run_original(self, run_once: Callable[[Case], Run]) -> Iterator[Run]:
        """If the shrunk case has passed enough attempts, replay the original case too, and yield those runs."""
        case = self._case.original
        original = self.reproduction.original
        while case and original and self.reproduction.has_passed and original.attempts_left:
            yield self._add(run_once(case), case, original)

    @property
    def failed(self) -> list[Run]:
        """The runs that reproduced the violation, or else those with another one that is not ignored."""
        return [self.runs[each.attempt.number] for series in self._reproductions for each in series.failed]

    @property
    def errors(self) -> list[Run]:
        return [self.runs[each.attempt.number] for series in self._reproductions for each in series.errors]

    @property
    def _reproductions(self) -> list[Reproduction]:
        return list(filter(None, (self.reproduction, self.reproduction.original)))
