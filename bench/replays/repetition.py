"""The attempts of a failed test's replay: how many to run, what they measure, and their answer.

`bench.replays.reproduction` counts the attempts, as it does for a case. A case comes with the rate that shrinking has
measured. A test does not, so its first replay measures that, and goes on after a failure.

A simulated run is the same every time, and almost any change of the code changes its timing. A pass with the failure's
own seed therefore proves little. Only the first attempt has that seed, and it counts towards neither the rate nor the
passes. The others have new seeds, which are the same in every replay.
"""

from pathlib import Path

import msgspec

from bench.core.case import Plan
from bench.core.verdict import CheckResult
from bench.core.violation import FailureSignature, StoredViolation, passes_needed
from bench.replays.build import Build
from bench.replays.failed_test import FailedTest, Measurement, read_record, write_record
from bench.replays.reproduction import ReplayOutcome, Reproduction, find_in, with_measured_rate
from bench.runs.result import Run
from faults.phrases import counted, some_of

MISS_ESTIMATE = 0.01
"""Lower than for a case, whose replay also runs the case as it was found. At 5%, every 18th unfixed bug would pass."""
ENOUGH_FAILURES = 5
"""A measurement ends at this many failures, or else after `MEASURING_ATTEMPTS`."""
MEASURING_ATTEMPTS = {"live": 30, "simulated": 300}
MAX_VIOLATIONS = 15
"""A measurement also ends at this many violations of any kind."""
SEED_STEP = 1_000_003
"""The distance between the seeds of simulated attempts, so that failures with nearby seeds get different ones."""


class Attempt(msgspec.Struct, frozen=True):
    """One execution of the test, with the results of all its clusters."""

    number: int
    """Counted from 0, in the order of the starts."""
    results: tuple[CheckResult, ...]
    missed: str | None = None
    """Why it did not meet the failure's precondition, if so."""
    build: Build | None = None
    plan: Plan | None = None


class Repetition:
    """The state of the replay of `failed`, in which `add` reports each attempt.

    `options` are those that affect the rate, with the backend. With `is_inspected`, the replay ends at its first
    failure and stores nothing. An `objection` is a reason why no passes can confirm a fix.
    """

    def __init__(
        self, failed: FailedTest, options: dict[str, str], *, is_inspected: bool = False, objection: str = ""
    ) -> None:
        self._failed = failed
        self._options = options
        self._is_inspected = is_inspected
        self._is_simulated = options["backend"] != "live"
        measurements = [known for known in failed.record.measurements if known.test == failed.name]
        self._stored = next((known for known in measurements if known.options == options), None)
        self._failing_builds = [failed.record.build, *(build for known in measurements for build in known.builds)]
        violation = self._stored.violation if self._stored else failed.violation
        if failed.is_own:
            violation = msgspec.structs.replace(violation, signature=FailureSignature(str(failed.place)))
        self.violation = violation
        needed = passes_needed(violation, MISS_ESTIMATE)
        self._reproduction = Reproduction(violation, needed=needed and needed + self._is_simulated)
        if not self._stored:
            where = " with these options" if measurements else ""
            objection = f"a failure that was never measured{where} cannot be fixed; replay it with the bug present"
        self._reproduction.objection = objection
        self._attempts: list[tuple[Attempt, Run]] = []
        self._recurrences: list[Attempt] = []
        self._violations = 0
        self._storage_error = ""

    def seed_offset(self, number: int) -> int:
        """Return the amount that the attempt with this number adds to the seeds of its clusters."""
        return number * SEED_STEP if self._is_simulated else 0

    def add(self, attempt: Attempt) -> None:
        results = tuple(self._failed.comparable(attempt.results))
        run = Run(Path(str(attempt.number)), results, 0.0, None, missed=attempt.missed)
        self._attempts.append((attempt, self._reproduction.add(run)))
        self._violations += run.verdict.is_violation
        if find_in(results, self.violation):
            self._recurrences.append(attempt)
        build = attempt.build
        if self._stored and build and any(old and not build.differences(old) for old in self._failing_builds):
            self.rule_out_fix("this very build has failed before, so its passes are luck; change the code")

    def rule_out_fix(self, reason: str) -> None:
        """Let no number of passes confirm a fix, for this reason."""
        self._reproduction.objection = reason

    @property
    def attempts_left(self) -> int:
        """The number of further attempts, if none of them decides the replay."""
        if self._stored:
            return self._reproduction.attempts_left()
        is_measured = sum(map(self._is_sample, self._recurrences)) >= ENOUGH_FAILURES
        # One bug can have several signatures, so a few other violations do not end the measurement.
        is_stuck = self._reproduction.is_stuck and not self._attempts[-1][1].verdict.is_violation
        if is_measured or is_stuck or self._violations >= (1 if self._is_inspected else MAX_VIOLATIONS):
            return 0
        return MEASURING_ATTEMPTS[self._options["backend"]] - len(self._attempts)

    def _is_sample(self, attempt: Attempt) -> bool:
        return attempt.number > 0 or not self._is_simulated

    @property
    def outcome(self) -> ReplayOutcome:
        return self._reproduction.outcome

    @property
    def shown(self) -> Attempt | None:
        """The attempt that explains the outcome: the first that has failed, or else the first with an ERROR."""
        runs = self._reproduction.failed or self._reproduction.errors
        return next((attempt for attempt, run in self._attempts if run in runs), None)

    def _measured(self) -> StoredViolation:
        if self._stored:
            return self._stored.violation
        return with_measured_rate(self.violation, [run for attempt, run in self._attempts if self._is_sample(attempt)])

    def store(self) -> None:
        """Store the rate and the failing builds with the run, if the failure has recurred."""
        has_recurred = any(self._stored or self._is_sample(attempt) for attempt in self._recurrences)
        if self._is_inspected or not has_recurred:
            return
        builds = list(self._stored.builds if self._stored else ())
        for build in filter(None, (attempt.build for attempt in self._recurrences)):
            if all(map(build.differences, builds)):
                builds.append(build)
        new = Measurement(test=self._failed.name, options=self._options, violation=self._measured(), builds=(*builds,))
        folder = Path(self._failed.folder)
        record = read_record(folder)
        others = (known for known in record.measurements if (known.test, known.options) != (new.test, new.options))
        try:
            write_record(folder, msgspec.structs.replace(record, measurements=(*others, new)))
        except OSError as error:
            self._storage_error = f"cannot store the rate in {folder}: {error.strerror}; replay a copy of that folder"

    def lines(self) -> list[str]:
        """Return the answer with both counts, what differs from the failure, and what a fix will need."""
        headline, *rest = self._reproduction.lines()
        lines = [headline, f"  {self._differences()}", *rest, self._next_step()]
        return list(filter(str.strip, lines))

    def _differences(self) -> str:
        attempt = next((attempt for attempt, _ in self._attempts if attempt.build), None)
        old = next(filter(None, self._failing_builds), None)
        if not (attempt and attempt.build and attempt.plan):
            return ""
        phrases = attempt.build.differences(old) if old else []
        then, now = (_setup(plan) for plan in (self._failed.manifest.plan, attempt.plan))
        phrases += [f"{name} ({then[name]} then, {now[name]} now)" for name in now if now[name] != then[name]]
        if self._options["backend"] != self._failed.manifest.backend:
            phrases.append("the backend")
        if not phrases:
            return "nothing differs from the failure" if old else "the run does not record its build"
        return f"differs from the failure: {some_of(phrases, 5)}"

    def _next_step(self) -> str:
        if self._stored or self._is_inspected or self.outcome is not ReplayOutcome.REPRODUCED:
            return ""
        if self._storage_error:
            return self._storage_error
        if needed := passes_needed(self._measured(), MISS_ESTIMATE):
            passes = counted(needed + self._is_simulated, "attempt")
            return f"after your change, repeat this command: the failure is fixed if {passes} pass"
        return "only its own seed fails, so no replay can confirm a fix; make the test provoke the failure more often"


def _setup(plan: Plan) -> dict[str, object]:
    settings = msgspec.structs.asdict(plan.settings)
    node = msgspec.structs.asdict(settings.pop("node"))
    return {"nodes": len(plan.members), **settings, **node}
