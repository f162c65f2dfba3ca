"""The verdict of a run, for every kind of error in every phase."""

from __future__ import annotations

import errno
import unittest
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

import pytest

from bench.api import CheckResult, Cluster, Evidence, UserError, Verdict, WaitTimeoutError, cuts
from bench.backends.simulated import backend as simulated
from bench.backends.simulated.backend import SimulatedBackend, SimulatedCluster
from bench.cluster.recovery.phase import RecoveryPhase
from bench.cluster.round_engine.runner import NeverServedError
from bench.core.errors import (
    ClusterStoppedError,
    DidNotStartError,
    NodeCrashedError,
    NoSuchNodeError,
    UnsupportedError,
    ViolationError,
)
from bench.core.user_code.timeouts import TimeLimitError
from bench.runs import store
from bench.runs.checking import recheck
from bench.runs.result import Run
from faults.links import UP
from tests.runs import run_test

PHASES = ("open", "start", "test", "recovery", "stop", "check")
ERRORS: list[tuple[Callable[[], BaseException], Verdict | None]] = [
    (lambda: ViolationError("logs_match", "they differ"), Verdict.INVALID),
    (lambda: AssertionError("no"), Verdict.FAILED),
    (lambda: pytest.fail.Exception("no"), Verdict.FAILED),
    (lambda: WaitTimeoutError("timed out"), Verdict.FAILED),
    (lambda: DidNotStartError("n1 did not start"), Verdict.FAILED),
    (lambda: NodeCrashedError("n1 crashed"), Verdict.FAILED),
    (lambda: UnsupportedError("not here"), Verdict.SKIPPED),
    (lambda: pytest.skip.Exception("not here"), Verdict.SKIPPED),
    (lambda: ClusterStoppedError("stopped"), Verdict.ERROR),
    (lambda: NoSuchNodeError("no leader"), Verdict.ERROR),
    (lambda: NeverServedError("no write"), Verdict.ERROR),
    (lambda: UserError("a mistake"), Verdict.ERROR),
    (lambda: TimeLimitError(1), Verdict.ERROR),
    (lambda: KeyError("a bug"), Verdict.ERROR),
    (lambda: SystemExit(0), Verdict.ERROR),
    (KeyboardInterrupt, Verdict.ERROR),
    (lambda: OSError(errno.ENOSPC, "no space left"), Verdict.ERROR),
]
"""Each kind of error, with the verdict if the test itself raises it."""


def run(scenario: Callable[[Cluster], object], runs: Path, seeded_bug: str | None = None) -> Run:
    def test(cluster: Cluster) -> None:
        scenario(cluster)

    return run_test(test, runs, backend="simulated", seeded_bug=seeded_bug)


def verdict_with(
    error: BaseException | None, phase: str, runs: Path, monkeypatch: pytest.MonkeyPatch
) -> Verdict | None:
    """Return the stored verdict of a run that passes, except that it raises `error` in `phase`."""

    def reach(reached: str) -> None:
        if error and reached == phase:
            raise error

    class FailingBackend(SimulatedBackend):
        @contextmanager
        def opened(self) -> Iterator[None]:
            reach("open")
            yield
            reach("stop")

        def start_all(self) -> None:
            super().start_all()
            reach("start")

        def check_final_state(self) -> None:
            reach("recovery")

    def scenario(cluster: Cluster) -> None:
        cluster.put("x", "1")
        reach("test")

    def check(_: Evidence) -> CheckResult:
        reach("check")
        return CheckResult("check", Verdict.VALID, "it holds")

    monkeypatch.setattr(simulated, "SimulatedBackend", FailingBackend)
    with suppress(KeyboardInterrupt, OSError):
        run_test(scenario, runs, backend="simulated", nodes=1, checks=(check,))
    (stored,) = store.runs_in(runs).runs
    return stored.manifest.verdict


@pytest.mark.parametrize("phase", PHASES)
def test_no_error_in_any_phase_leaves_a_run_valid(phase: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert verdict_with(None, phase, tmp_path / "without", monkeypatch) is Verdict.VALID
    for number, (new_error, in_test) in enumerate(ERRORS):
        error = new_error()
        verdict = verdict_with(error, phase, tmp_path / str(number), monkeypatch)
        assert verdict is not Verdict.VALID, repr(error)
        if phase == "test":
            assert verdict is in_test, repr(error)
        else:
            assert verdict is not Verdict.SKIPPED, repr(error)


def test_a_run_whose_recovery_was_left_out_is_an_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(RecoveryPhase, "is_done", lambda _: True)
    result = run(lambda cluster: cluster.wait_for_leader(), tmp_path)
    assert result.verdict == Verdict.ERROR
    assert result.decisive.reason == "the recovery phase did not finish; please report this bug"
    assert recheck(result.stored) == result.stored.results()


def test_an_assertion_of_the_bench_is_an_error_with_its_whole_traceback(tmp_path: Path) -> None:
    def start_twice(cluster: Cluster) -> None:
        assert isinstance(cluster, SimulatedCluster)
        cluster.backend.simulator.nodes["n1"].start()

    outcome = run(start_twice, tmp_path).decisive
    assert outcome.verdict is Verdict.ERROR
    assert outcome.reason.startswith("an assertion of the bench failed: test_outcomes.py")
    assert any("bench/backends/simulated/node.py" in line for line in outcome.details)


def test_pytest_timeout_inside_the_bench_is_no_bug_of_the_bench(tmp_path: Path) -> None:
    time_out = partial(pytest.fail, "Timeout (>1.0s) from pytest-timeout.")  # Like its handler, this has no user frame.

    outcome = run(lambda cluster: cluster.wait(1, until=time_out), tmp_path).decisive

    assert outcome.verdict is Verdict.ERROR
    assert outcome.reason.startswith("test_outcomes.py:")
    assert outcome.reason.endswith(" the test did not finish: Timeout (>1.0s) from pytest-timeout.")


def test_an_assertion_of_a_library_that_the_test_calls_is_failed(tmp_path: Path) -> None:
    assert run(lambda _: unittest.TestCase().assertEqual(1, 2), tmp_path).verdict is Verdict.FAILED  # noqa: PT009


def test_an_error_in_a_compiled_library_names_the_line_of_the_test(tmp_path: Path) -> None:
    def wait() -> None:
        pytest.fail("timed out")

    wait.__code__ = wait.__code__.replace(co_filename="driver/waiting.pyx")
    assert run(lambda _: wait(), tmp_path).decisive.reason.startswith("test_outcomes.py:")


def wait_for_a_deaf_leader_to_be_replaced(cluster: Cluster) -> None:
    cluster.put("x", "1")
    old = cluster.wait_for_leader()
    with cluster.network.cutting(cuts.one_way(cluster.others(old), [old])):
        cluster.wait_for_leader(other_than=old, timeout_s=3)


def test_a_failed_wait_shows_the_outage_under_its_faults_in_a_users_scenario_too(tmp_path: Path) -> None:
    assert run(wait_for_a_deaf_leader_to_be_replaced, tmp_path, seeded_bug="deaf_leader").verdict is Verdict.OUTAGE


def test_a_timeout_that_the_test_expects_leaves_no_fault_and_no_write(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        cluster.put("x", "1")
        with pytest.raises(WaitTimeoutError), cluster.network.isolated("n1"):
            cluster.wait_until(lambda: False, "it rains", timeout_s=1)
        assert set(cluster.network.state().values()) == {UP}
        assert len(cluster.history.writes) == 1

    assert run(scenario, tmp_path).verdict is Verdict.VALID


def test_a_cut_around_one_quick_request_meets_a_message(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        leader = cluster.put("x", "1")
        cluster.wait(1)
        for _ in range(3):
            with cluster.network.isolated("follower"):
                cluster.client(leader).get("x")

    assert run(scenario, tmp_path).verdict is Verdict.VALID
