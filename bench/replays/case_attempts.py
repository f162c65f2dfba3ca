"""The attempts of a case, for the command `replay`, a case file under pytest and a generated test."""

from collections.abc import Callable, Collection, Iterator
from typing import TypeVar

from msgspec.structs import replace

from bench.checkers.fault_coverage import some_fault_hit
from bench.cluster.round_engine.sweep import OCCURS
from bench.core.build import Build
from bench.core.case import Case, PlannedRound, Rounds
from bench.core.coverage import RoundResult
from bench.core.verdict import CheckResult, Verdict
from bench.replays.project import Project
from bench.replays.records import Attempt, Failure, Measurement
from bench.replays.reproduction import MAX_INCONCLUSIVE_ATTEMPTS, Purpose, Reproduction, why_undecided
from bench.replays.violations import executions
from bench.runs.result import Run
from bench.scenarios.rounds import SWEEPS
from faults.phrases import listed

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


def _why_steps_missed(run: Run, case: Case) -> str | None:
    """Return why a run that has sweeps shows nothing about one of them, or None.

    A step that does not occur is no such reason, because a fix may have removed it. A pass of the whole sweep then
    decides. Of the steps of a whole sweep, each must have been completed at least once.
    """
    whole = {planned.name for planned in _sweeps_of(case) if not planned.point}
    is_lenient = case.violation is not None and not case.violation.needs_precondition
    reasons: dict[tuple[str, str], list[str]] = {}
    for result in run.coverage.results:
        ended = result.ended
        if ended.round.name in whole or (case.violation and ended.round.name == case.violation.round):
            others = tuple((what, is_seen or what == OCCURS or is_lenient) for what, is_seen in ended.observations)
            why = RoundResult(replace(ended, observations=others)).unmet_precondition
            step = ended.round.point if ended.round.name in whole else ""
            reasons.setdefault((ended.round.name, step), []).append(why and f"{ended.round}: {why}")
    needed = whole | {case.violation.round} if case.violation else whole
    if absent := sorted(needed - {name for name, _ in reasons}):
        return f"{absent[0]} was not run: {run.decisive.reason}"
    return next((whys[-1] for whys in reasons.values() if all(whys)), None)


def _sweeps_of(case: Case) -> list[PlannedRound]:
    rounds = case.body.rounds if isinstance(case.body, Rounds) else ()
    return [planned for planned in rounds if planned.name in SWEEPS]


def _wider_cases(case: Case) -> dict[str, Case]:
    """Return the cases that must pass once before the failure of `case` is fixed, by a phrase that names each."""
    cases = {"the original case (before shrinking)": case.original} if case.original else {}
    steps = [planned for planned in _sweeps_of(case) if SWEEPS[planned.name].is_step(planned.point)]
    if steps and case.violation:
        sweeps = {planned.name: replace(planned, point="") for planned in steps}
        violation = replace(case.violation, round=steps[-1].name, reproduced=0, attempts=0)
        whole = replace(case, violation=violation, found=None).with_body(rounds=tuple(sweeps.values()), repeat=1)
        cases[f"the whole {listed(list(sweeps))}"] = whole
    return cases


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
        self._wider = _wider_cases(case)
        confirmations = {name: wider.violation for name, wider in self._wider.items() if wider.violation}
        self.reproduction = Reproduction(
            failure, purpose, ignored=ignored, confirmations=confirmations, min_passes=min_passes
        )
        self.runs: list[Run] = []
        """The runs by their `Attempt.number`, including those of the confirmations."""

    def add(self, run: Run) -> Run:
        """Count a run of the case, and return it."""
        return self._add(run, self._case, self.reproduction)

    def _add(self, run: Run, case: Case, reproduction: Reproduction) -> Run:
        violation = reproduction.violation
        body = case.body
        if violation.round in SWEEPS:
            missed = _why_steps_missed(run, case)
        else:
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
        yield from self.run_confirmations(run_once)

    def run_confirmations(self, run_once: Callable[[Case], Run]) -> Iterator[Run]:
        """If the case has passed enough attempts, replay the wider cases too, and yield those runs.

        These are the case from before shrinking, and for a step of a sweep that whole sweep.
        """
        for name, series in self.reproduction.confirmations.items():
            while self.reproduction.has_passed and self.reproduction.unconfirmed is series and series.attempts_left:
                yield self._add(run_once(self._wider[name]), self._wider[name], series)

    @property
    def failed(self) -> list[Run]:
        """The runs that reproduced the violation, or else those with another one that is not ignored."""
        return [self.runs[each.attempt.number] for series in self._reproductions for each in series.failed]

    @property
    def errors(self) -> list[Run]:
        return [self.runs[each.attempt.number] for series in self._reproductions for each in series.errors]

    @property
    def _reproductions(self) -> list[Reproduction]:
        return [self.reproduction, *self.reproduction.confirmations.values()]
