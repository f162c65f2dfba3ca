"""The processes of one replay agree on what they store."""

from pathlib import Path

import pytest

from bench.core.build import Build
from bench.core.verdict import CheckResult, Verdict
from bench.core.violation import FailureSignature, StoredViolation
from bench.replays.failed_test import read_record
from bench.replays.records import Attempt, Failure, Measurement
from bench.replays.reproduction import Purpose, Reproduction
from bench.replays.shared_attempts import SharedAttempts


@pytest.mark.parametrize(("seconds", "passes"), [(60, []), (1, [1])], ids=["one hangs", "none hangs"])
def test_an_interrupted_hang_cancels_the_passes_of_all_workers(
    tmp_path: Path, seconds: float, passes: list[int]
) -> None:
    violation = StoredViolation(verdict="FAILED", signature=FailureSignature("hang"), reproduced=5, attempts=5)
    failure = Failure(violation=violation, measurements=(Measurement(violation=violation, builds=(Build(),)),))
    reproductions = (Reproduction(failure, Purpose.MEASUREMENT_OR_PROOF) for _ in range(2))
    first, second = (SharedAttempts(tmp_path, reproduction, tmp_path) for reproduction in reproductions)
    results = (CheckResult("outcome", Verdict.VALID, "passed"),)
    first.finish(Attempt(number=0, results=results, build=Build(label="new"), seconds=1), None)
    first.interrupt(seconds)
    second.interrupt(0.5)
    assert [progress.passes for progress in read_record(tmp_path).unfinished] == passes
