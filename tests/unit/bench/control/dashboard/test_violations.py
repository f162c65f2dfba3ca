"""The checks of a run for its page."""

from __future__ import annotations

from pathlib import Path

import pytest

from bench.control.dashboard import violations
from bench.control.dashboard.violations import RunningChecks
from bench.core.timeline import BenchFailed
from bench.core.verdict import Verdict
from bench.replays import case_file
from bench.runs.runner import run_case
from bench.scenarios import test_basics
from bench.scenarios.known_bugs import BUGS
from tests.runs import run_test


def test_a_new_process_finds_the_same_violation_which_stays(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    run = run_case(case_file.load(BUGS["no_prev_check"].case_file), runs=tmp_path, backend="simulated")
    system = run.stored.manifest.plan.system
    violation = RunningChecks(run.folder, system).violation()
    assert violation is not None
    checks = RunningChecks(run.folder, system)
    monkeypatch.setattr(violations, "MAX_IN_PROCESS_BYTES", 0)
    assert checks.violation() == violation
    monkeypatch.setattr(violations, "MAX_BYTES", 0)
    assert checks.violation() == violation


def test_the_page_shows_an_error(tmp_path: Path) -> None:
    run = run_test(
        lambda cluster: cluster.timeline.record(BenchFailed(0, "a proxy died")), tmp_path, backend="simulated"
    )
    result = RunningChecks(run.folder, run.stored.manifest.plan.system).violation()
    assert result is not None
    assert result.verdict is Verdict.ERROR


def test_the_page_says_when_a_run_is_too_long_to_check(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    run = run_test(test_basics.test_three_nodes, tmp_path, backend="simulated", seed=7)
    checks = RunningChecks(run.folder, run.stored.manifest.plan.system)
    assert checks.violation() is None
    monkeypatch.setattr(violations, "MAX_BYTES", 0)
    result = checks.violation()
    assert result is not None
    assert result.verdict is Verdict.UNKNOWN
    assert result.reason.endswith(f"check {run.stored.id}")
