"""How often each way to replay calls a bug fixed that is still there.

The model is a bug with a known rate, and a developer who changes what does not matter, interrupts replays, and repeats
them. Only the clusters are left out: a random draw stands for each run.
"""

import tempfile
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from random import Random

import pytest
from msgspec.structs import replace

from bench.core.build import Build
from bench.core.case import Case
from bench.core.steps import Steps
from bench.core.verdict import CheckResult, Verdict
from bench.core.violation import FailureSignature, StoredViolation
from bench.replays.case_attempts import CaseAttempts
from bench.replays.failed_test import read_record
from bench.replays.rates import with_rate
from bench.replays.records import Attempt, Failure
from bench.replays.reproduction import ONE_MISS_IN, Purpose, ReplayOutcome, Reproduction
from bench.replays.shared_attempts import SharedAttempts
from bench.runs.result import Run
from bench.search.shrinker import RATE_ATTEMPTS
from tests.model.strategies import LONG

RATES = (0.05, 0.1, 0.2, 0.5, 0.8, 1.0)
VIOLATION = StoredViolation(verdict="INVALID", signature=FailureSignature("lost write"))
LOST = (CheckResult("check", Verdict.INVALID, "", signature=VIOLATION.signature),)
PASSED = (CheckResult("outcome", Verdict.VALID, ""),)
INTERRUPTION_CHANCE = 0.05
USELESS_CHANGES = 2
REPETITIONS = 2


class Developer:
    """A developer with a bug that occurs at this rate on every build but the last."""

    def __init__(self, rate: float, seed: int, folder: Path) -> None:
        self._rate = rate
        self._rng = Random(seed)
        self._folder = folder
        self._version = 0
        self._first_build = self.build

    @property
    def build(self) -> Build:
        return Build(programs={"db": str(self._version)})

    def change(self, *, is_fix: bool = False) -> None:
        self._version += 1
        self._rate = 0 if is_fix else self._rate

    def _results(self, rng: Random) -> tuple[CheckResult, ...]:
        return LOST if rng.random() < self._rate else PASSED

    def _run(self, _: Case) -> Run:
        return Run(Path(), self._results(self._rng), 0, None)

    def case_replays(self, purpose: Purpose) -> Callable[[], ReplayOutcome]:
        """Measure a case as `shrink` does, and return a function that replays it."""
        case = Case(body=Steps(steps=()), violation=VIOLATION, build=self.build)
        case = with_rate(case, [self._run(case) for _ in range(RATE_ATTEMPTS)])

        def replay() -> ReplayOutcome:
            attempts = CaseAttempts(case, purpose, build=self.build)
            list(attempts.run_all(self._run))
            return attempts.reproduction.outcome

        return replay

    def test_replays(self, backend: str) -> Callable[[], ReplayOutcome]:
        """Measure a test as `--cluster-replay` does, and return a function that replays it until it has an answer."""
        salt = self._rng.random()

        def invoke() -> ReplayOutcome:
            record = read_record(self._folder)
            failure = Failure(violation=VIOLATION, build=self._first_build)
            failure = replace(failure, measurements=record.measurements, unfinished=record.unfinished)
            conditions = {"backend": backend}
            reproduction = Reproduction(failure, Purpose.MEASUREMENT_OR_PROOF, conditions)
            with tempfile.TemporaryDirectory(dir=self._folder) as log:
                shared = SharedAttempts(Path(log), reproduction, self._folder)
                for number in shared.claim_all():
                    rng = Random(f"{salt} {self._version} {number}") if backend == "simulated" else self._rng
                    attempt = Attempt(
                        number=number, results=self._results(rng), build=self.build, conditions=conditions
                    )
                    if attempt.results == LOST:
                        shared.add_certain(attempt)
                    # The developer is most tempted to give up on an attempt that shows the bug.
                    if self._rng.random() < (0.5 if attempt.results == LOST else INTERRUPTION_CHANCE):
                        raise KeyboardInterrupt
                    shared.finish(attempt, None)
                shared.conclude()
            return reproduction.outcome

        def replay() -> ReplayOutcome:
            while True:
                with suppress(KeyboardInterrupt):
                    return invoke()

        replay()
        return replay


WAYS: dict[str, Callable[[Developer], Callable[[], ReplayOutcome]]] = {
    "replay": lambda developer: developer.case_replays(Purpose.PROOF),
    "regression test": lambda developer: developer.case_replays(Purpose.REGRESSION_TEST),
    "--cluster-replay": lambda developer: developer.test_replays("live"),
    "--cluster-replay, simulated": lambda developer: developer.test_replays("simulated"),
}


def developers(count: int, folder: Path) -> Iterator[Developer]:
    for seed in range(count):
        (folder / str(seed)).mkdir()
        yield Developer(RATES[seed % len(RATES)], seed, folder / str(seed))


@pytest.mark.parametrize("scale", [1, pytest.param(LONG, marks=[pytest.mark.long, pytest.mark.timeout(900)])])
@pytest.mark.parametrize("way", WAYS)
def test_at_most_one_replay_in_a_hundred_calls_a_useless_change_a_fix(
    way: str, scale: int, tmp_path: Path, record_property: Callable[[str, object], None]
) -> None:
    answers = Counter[ReplayOutcome]()
    for developer in developers(24 * scale, tmp_path):
        replay = WAYS[way](developer)
        assert replay() is not ReplayOutcome.FIXED, "the build is unchanged"
        for _ in range(USELESS_CHANGES):
            developer.change()
            answers.update(replay() for _ in range(REPETITIONS))
    record_property("false fixes", f"{answers[ReplayOutcome.FIXED]} of {answers.total()}")
    assert answers[ReplayOutcome.FIXED] <= (0 if way == "regression test" else answers.total() / ONE_MISS_IN)
    assert answers[ReplayOutcome.REPRODUCED] > answers.total() / 2


@pytest.mark.parametrize("way", WAYS)
def test_a_real_fix_is_confirmed_despite_interruptions(way: str, tmp_path: Path) -> None:
    developer = Developer(0.5, 0, tmp_path)
    replay = WAYS[way](developer)
    developer.change(is_fix=True)
    assert replay() is (ReplayOutcome.NOT_SEEN if way == "regression test" else ReplayOutcome.FIXED)
