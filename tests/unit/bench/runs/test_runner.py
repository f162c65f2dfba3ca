"""The run pipeline in the simulator, for every way a scenario can end."""

from __future__ import annotations

import errno
import re
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Self
from unittest.mock import Mock

import msgspec
import pytest

from bench.backends.simulated import backend as simulated
from bench.backends.simulated.backend import SimulatedBackend
from bench.backends.simulated.clients import SimulatedClientGroup
from bench.checkers.traces import transitions
from bench.cluster.cluster import Cluster
from bench.cluster.nemesis import Nemesis
from bench.core.capabilities import NOT_SIMULATED
from bench.core.case import Case, Settings
from bench.core.errors import DidNotStartError, ViolationError
from bench.core.evidence import Evidence
from bench.core.operations import Access, Outcome
from bench.core.schedule import AnyAction, Clients, Schedule
from bench.core.verdict import Check, CheckResult, Verdict, Visibility, combined
from bench.replays import case_file
from bench.report.page import page
from bench.report.run_view import view_of
from bench.report.terminal import explain
from bench.runs import checking, runner, store
from bench.runs.checking import recheck
from bench.runs.outcomes import Phase
from bench.runs.result import Run
from bench.runs.runner import run_case
from bench.runs.specs import LEFT_OUT
from bench.runs.store import RunOverError, RunState
from bench.scenarios import test_basics
from bench.scenarios.known_bugs import BUGS
from bench.verdicts import table
from bench.workloads import WORKLOADS
from faults.errors import UserError
from faults.kinds import Cut, Delay, JoinAtWrongAddress, MessageFaults, SlowDisk
from faults.links import CLIENT, Link
from tests.plans import plan
from tests.runs import run_round, run_test
from tools.fuzz_node.cases import case_of
from tools.fuzz_node.simulation import record, simulate

THREE = ("n1", "n2", "n3")


def case(*faults: AnyAction, **fields: object) -> Case:
    schedule = Schedule(nodes=THREE, members=THREE, length_s=4.0, faults=faults)
    return Case(seed=3, **fields, body=schedule)  # type: ignore[arg-type]


def run(test: Callable[[Cluster], None], runs: Path, **options: Any) -> Run:
    return run_test(test, runs, backend="simulated", **options)


# Stored runs


def test_recheck_agrees_with_the_run(tmp_path: Path) -> None:
    result = run_round("full_disk[leader]", tmp_path, backend="simulated")
    rechecked = recheck(store.read(result.folder))
    assert combined(rechecked.all) == result.verdict
    assert rechecked == result.stored.results()
    assert result.verdict in (Verdict.VALID, Verdict.SKIPPED)


def test_seed_determines_the_run(tmp_path: Path) -> None:
    first, second, other = (
        run(test_basics.test_kill_leader, tmp_path, seed=seed, profile="low-latency") for seed in (5, 5, 6)
    )
    assert first.digest == second.digest != other.digest
    assert store.read(first.folder).evidence() == store.read(second.folder).evidence()


def test_manifest_records_parameters(tmp_path: Path) -> None:
    result = run_test(test_basics.test_three_nodes, tmp_path, backend="simulated", nodes=5, profile="default", seed=9)
    manifest = store.read(result.folder).manifest
    assert manifest.name == "three_nodes"
    assert manifest.backend == "simulated"
    assert manifest.profile == "default"
    assert manifest.plan == plan(5, profile="default", seed=9)
    assert manifest.checks == tuple(
        check.__name__ for check in table.checks_of_run((), Visibility.TRACES, WORKLOADS["keys"])
    )
    assert manifest.verdict == result.verdict
    assert manifest.digest == result.digest


# Cases


def test_explored_case_replays_identically(tmp_path: Path) -> None:
    explored = simulate(case_file.load(BUGS["vote_twice"].case_file))
    assert explored.violation
    result = record(explored.case, tmp_path)
    assert result.verdict == explored.result.verdict
    assert result.digest == explored.digest
    results = [(item.check, item.verdict, item.reason, item.at_s) for item in result.results]
    assert (
        explored.result.check,
        explored.result.verdict,
        explored.result.reason,
        explored.result.at_s,
    ) in results
    stored = store.read(result.folder)
    assert stored.case() == explored.case
    assert recheck(stored) == stored.results()


def test_case_needs_one_fault_that_affects_traffic(tmp_path: Path) -> None:
    silent = Cut(at_s=0.0, for_s=0.1, sources=("n3",), targets=("n2",), both_ways=False)
    busy = Cut(at_s=2.0, for_s=1.0, sources=("leader",))
    clients = Clients(at_s=0.0, for_s=4.0, number=2)
    verdicts = [
        run_case(case(clients, *faults), runs=tmp_path, backend="simulated").verdict
        for faults in ([silent], [silent, busy])
    ]
    assert verdicts == [Verdict.UNKNOWN, Verdict.VALID]


@pytest.mark.parametrize("seed", range(8))
def test_late_wrong_address_is_corrected_again(seed: int) -> None:
    noise = MessageFaults(at_s=0.0, for_s=4.0, duplication=1.0, reordering=0.9)
    wrong_addresses = [JoinAtWrongAddress(at_s=at_s, for_s=4.0 - at_s, node="leader") for at_s in (3.9, 3.95)]
    assert simulate(msgspec.structs.replace(case(noise, *wrong_addresses), seed=seed)).violation is None


@pytest.mark.parametrize(
    "fault",
    [
        SlowDisk(at_s=1.0, for_s=1.0, node="n2", latency_ms=30_000),
        Delay(at_s=1.0, for_s=1.0, sources=("n2",), latency_ms=25_000),
    ],
)
def test_recovery_waits_for_work_delayed_by_healed_fault(fault: AnyAction) -> None:
    assert simulate(case(Clients(at_s=0.0, for_s=4.0, number=1), fault)).violation is None


NOISY = case(MessageFaults(at_s=1.0, for_s=1.0, loss=0.5), Clients(at_s=0.0, for_s=4.0, number=2))


@pytest.mark.parametrize(
    ("workload", "retries", "skipped"),
    [
        ("mixed", False, ["set_all"]),
        ("batches", True, ["set_all"]),
    ],
)
def test_case_with_unsupported_workload_is_skipped(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, workload: str, retries: bool, skipped: list[str]
) -> None:
    """Faults can be omitted, but the workload cannot."""

    variant = msgspec.structs.replace(NOISY, workload=workload).with_body(retries=retries)
    monkeypatch.setitem(NOT_SIMULATED, "set_all", "it writes one key")
    monkeypatch.setitem(NOT_SIMULATED, "deduplication", "it writes once")
    result = run_case(variant, runs=tmp_path, backend="simulated")
    assert result.verdict == Verdict.SKIPPED
    assert [check_result.check for check_result in result.results] == skipped


def test_omitted_faults_are_listed_and_a_case_without_any_is_unknown(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(NOT_SIMULATED, "message_faults", "no message_faults here")
    result = run_case(NOISY, runs=tmp_path, backend="simulated")
    (left_out,) = [check_result for check_result in result.results if check_result.rule == LEFT_OUT]
    assert result.verdict == Verdict.UNKNOWN
    assert "every fault was left out" in result.decisive.reason
    assert left_out.reason == "no message_faults here"
    assert left_out.details == ("left out: at 1 s all links are noisy (50% lost, 0% duplicated, 0% reordered) for 1 s",)
    stored = store.read(result.folder)
    assert stored.case() == NOISY.with_body(faults=NOISY.schedule.without({"message_faults"}).faults)


@pytest.mark.parametrize(
    ("error", "headline"),
    [
        (ValueError("malformed reply\nsee the manual"), "ValueError: malformed reply"),
        (OSError(errno.ENOSPC, "no space"), "OSError: [Errno 28] no space"),
    ],
)
def test_an_error_of_the_test_is_named_by_type_and_first_line(tmp_path: Path, error: Exception, headline: str) -> None:
    def fail(cluster: Cluster) -> None:
        raise error

    assert run(fail, tmp_path).decisive.reason.endswith(headline)


def test_full_bench_disk_aborts_without_verdict(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    error = OSError(errno.ENOSPC, "no space left for a history")
    monkeypatch.setattr(SimulatedClientGroup, "start", Mock(side_effect=error))
    with pytest.raises(OSError, match="no space left for a history"):
        run_case(case(), runs=tmp_path, backend="simulated")
    (stored,) = store.runs_in(tmp_path).runs
    assert stored.state == RunState.ABORTED
    assert stored.manifest.verdict is None


def test_a_seeded_bug_is_never_left_out(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(NOT_SIMULATED, "seeded_bugs", "no seeded bugs here")
    result = run_case(case(seeded_bug="vote_twice"), runs=tmp_path, backend="simulated")
    assert result.results == (CheckResult("seeded_bugs", Verdict.SKIPPED, "no seeded bugs here"),)


# Scenario outcomes


def interrupted(_: Cluster) -> None:
    raise KeyboardInterrupt


def broken(_: Cluster) -> None:
    raise ViolationError("logs_match", "n1 and n2 differ at 7")


def failed(cluster: Cluster) -> None:
    cluster.client("n1").put("k", "v")
    raise AssertionError("it was not to be")


def endless(cluster: Cluster) -> None:
    while True:
        cluster.wait_for_leader()


def exits(_: Cluster) -> None:
    sys.exit(0)


@pytest.mark.parametrize(
    ("scenario", "verdict", "check"),
    [
        (broken, Verdict.INVALID, "logs_match"),
        (failed, Verdict.FAILED, "outcome"),
        (exits, Verdict.ERROR, "outcome"),
        (endless, Verdict.ERROR, "outcome"),
    ],
)
def test_failed_scenario_is_stored_and_checked(
    scenario: Callable[[Cluster], None], verdict: Verdict, check: str, tmp_path: Path
) -> None:
    result = run(scenario, tmp_path, limit_s=0.2 if scenario is endless else 60.0)
    assert result.verdict == verdict
    assert result.results[0].check == check
    assert result.results[0].verdict == verdict
    assert {check_result.check for check_result in result.results} > {"one_leader_at_a_time", "faults_hit"}
    stored = store.read(result.folder)
    assert stored.state == RunState.ENDED
    assert recheck(stored) == stored.results()
    assert set(stored.evidence().traces) == set(THREE)


def times_out(cluster: Cluster) -> None:
    with cluster.network.cutting([Link(CLIENT, "n1")]):
        invoked_s = cluster.now_s
        op = cluster.client("n1").put("k", "v")
    assert op.outcome is Outcome.UNKNOWN
    assert op.completed_s - invoked_s == pytest.approx(40.0)


def test_client_timeout_follows_settings(tmp_path: Path) -> None:
    result = run(times_out, tmp_path, settings=Settings(client_timeout_s=40.0))
    assert result.results[0].verdict is Verdict.VALID, result.results[0].reason


def test_waiting_in_vain_for_a_fault_to_hit_is_an_error(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        leader = cluster.wait_for_leader()
        first, second = (node for node in cluster.nodes if node != leader)
        with cluster.inject(Cut(sources=(first,), targets=(second,))):
            cluster.wait_until_faults_hit(timeout_s=1)

    result = run(scenario, tmp_path)
    assert result.verdict is Verdict.ERROR
    assert "a message hits a faulty link" in result.decisive.reason


def test_the_retries_of_an_operators_request_count_as_one_fault(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        leader = cluster.wait_for_leader()
        follower = next(node for node in cluster.nodes if node != leader)
        assert [cluster.client(node).leave(follower).ok for node in (follower, leader, follower)] == [
            False,
            True,
            False,
        ]

    coverage = run(scenario, tmp_path).coverage
    assert coverage.injected["leave"] == 1
    assert coverage.hit["leave"] == 1


def test_operations_after_the_run_are_not_recorded(tmp_path: Path) -> None:
    leaked: list[Cluster] = []

    def scenario(cluster: Cluster) -> None:
        test_basics.test_three_nodes(cluster)
        leaked.append(cluster)

    result = run(scenario, tmp_path)
    with pytest.raises(RunOverError):
        leaked[0].client("n1").put("late", "v")
    stored = store.read(result.folder)
    assert result.verdict == Verdict.VALID
    assert recheck(stored) == stored.results()
    assert "late" not in [getattr(item.request, "key", "") for item in stored.evidence().history]


def test_interrupted_run_is_stored_as_an_error(tmp_path: Path) -> None:
    with pytest.raises(KeyboardInterrupt):
        run(interrupted, tmp_path)
    (stored,) = store.runs_in(tmp_path).runs
    results = stored.results()
    assert results is not None
    assert results.online == (CheckResult("outcome", Verdict.ERROR, "interrupted"),)
    assert stored.manifest.verdict == Verdict.ERROR
    assert recheck(stored) == stored.results()


def test_on_failure_sees_a_running_cluster(tmp_path: Path) -> None:
    seen: list[str] = []

    def look(cluster: Cluster, result: CheckResult) -> None:
        seen.append(f"{cluster.wait_for_leader()} {result.verdict}")

    for body in (failed, test_basics.test_three_nodes):
        run_test(body, tmp_path, backend="simulated", on_failure=look)
    ((_, verdict),) = (item.split() for item in seen)
    assert verdict == "FAILED"


def test_on_failure_is_called_for_violations(tmp_path: Path) -> None:
    def breaks(_: Cluster) -> None:
        raise ViolationError("no_node_crashes", "n1 has stopped by itself")

    seen: list[CheckResult] = []
    run_test(breaks, tmp_path, backend="simulated", on_failure=lambda _, result: seen.append(result))
    assert [(result.check, result.verdict) for result in seen] == [("no_node_crashes", Verdict.INVALID)]


class FailsToOpen(SimulatedBackend):
    @contextmanager
    def opened(self) -> Iterator[Self]:
        raise UserError("no free port")
        yield self


class FailsToStart(SimulatedBackend):
    def start_all(self) -> None:
        raise DidNotStartError("n1 did not start; last output: no licence")


class ExitsOnStart(SimulatedBackend):
    def start_all(self) -> None:
        sys.exit(3)


class HangsOnStart(SimulatedBackend):
    def start_all(self) -> None:
        threading.Event().wait()


def test_bench_bug_is_an_error_with_traceback(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Nemesis, "run", None)
    result = run_case(case(), runs=tmp_path, backend="simulated")
    assert result.verdict == Verdict.ERROR
    assert result.results[0].reason == "TypeError: 'NoneType' object is not callable"
    assert any("runner.py" in line for line in result.results[0].details)


@pytest.mark.parametrize(
    ("kind", "message"),
    [
        (FailsToOpen, "no free port"),
        (FailsToStart, "n1 did not start; last output: no licence"),
        (ExitsOnStart, "SystemExit: 3"),
        (HangsOnStart, "the start of the cluster did not finish within 0.2 s"),
    ],
)
def test_failure_to_start_is_an_error(
    kind: type[SimulatedBackend], message: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(runner.LIMITS_S, Phase.START, 0.2)
    monkeypatch.setattr(simulated, "SimulatedBackend", kind)
    result = run_test(test_basics.test_three_nodes, tmp_path, backend="simulated")
    assert result.verdict is Verdict.ERROR
    assert message in result.results[0].reason
    assert recheck(store.read(result.folder)) == store.read(result.folder).results()


def test_stop_timeout_does_not_hide_a_failure(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    class HangsOnStop(SimulatedBackend):
        @contextmanager
        def opened(self) -> Iterator[Self]:
            yield self
            threading.Event().wait()

    monkeypatch.setitem(runner.LIMITS_S, Phase.STOP, 0.2)
    monkeypatch.setattr(simulated, "SimulatedBackend", HangsOnStop)
    backend = "simulated"
    verdicts = [run_test(body, tmp_path, backend=backend).verdict for body in (failed, test_basics.test_three_nodes)]
    assert verdicts == [Verdict.FAILED, Verdict.ERROR]


# Checks


def raises(_: Evidence) -> CheckResult:
    raise ValueError("no idea")


def exiting_check(_: Evidence) -> CheckResult:
    sys.exit(0)


def returns_none(_: Evidence) -> CheckResult:
    return None  # type: ignore[return-value]


def hangs(_: Evidence) -> CheckResult:
    while True:
        pass


@pytest.mark.parametrize(
    ("check", "message"),
    [
        (raises, "ValueError: no idea"),
        (exiting_check, "SystemExit: 0"),
        (returns_none, "returned None"),
        (hangs, "did not end"),
    ],
)
def test_broken_check_is_an_error(check: Check, message: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(checking, "LIMIT_S", 0.2)
    passed = CheckResult("next", Verdict.VALID, "")
    result, following = checking.check_all([check, lambda _: passed], Evidence((), {}, ()))
    assert following == passed
    assert result.check == check.__name__
    assert result.verdict == Verdict.ERROR
    assert message in result.reason


def test_user_check_does_not_shadow_builtin() -> None:
    def traces_follow_raft(evidence: Evidence) -> CheckResult:
        return CheckResult("traces_follow_raft", Verdict.VALID, "as far as anybody knows")

    name = table.name_of(traces_follow_raft)
    assert table.find(name) is None
    assert table.find(name, [traces_follow_raft]) is traces_follow_raft
    assert table.find("traces_follow_raft", [traces_follow_raft]) is transitions.traces_follow_raft


@pytest.mark.parametrize("name", ["os.system", "table", "own:os.system", "Evidence", "checkers"])
def test_find_ignores_names_that_are_not_checks(name: str) -> None:
    assert table.find(name) is None


def test_violation_cites_writes_at_its_indexes(tmp_path: Path) -> None:
    def breaks(cluster: Cluster) -> None:
        written = cluster.client(cluster.wait_for_leader()).put("price", "10")
        cluster.client(cluster.wait_for_leader()).put("other", "x")
        assert written.modify_index is not None
        raise ViolationError("committed_stays", "it does not", indexes=(written.modify_index,))

    result = run_test(breaks, tmp_path, backend="simulated")
    (violation,) = [check_result for check_result in result.results if check_result.check == "committed_stays"]
    assert [detail.split()[0] for detail in violation.details] == ["acknowledged:"]
    assert "put price = 10: ok, at index" in violation.details[0]


def test_violation_reports_its_visibility(tmp_path: Path) -> None:
    """It matters because third-party systems have no traces."""
    by_seeded_bug = {"count_own_vote_twice": Visibility.TRACES, "stuck_terms": Visibility.BLACK_BOX}
    for seeded_bug, detected_by in by_seeded_bug.items():
        result = run_case(case_of(0, 5, seeded_bug), runs=tmp_path, backend="simulated")
        assert detected_by in {item.detected_by for item in result.results if item.verdict.is_violation}
        is_shown = f"detected by {detected_by.description}" in explain(result.stored)
        assert is_shown == (result.verdict is Verdict.INVALID)


# A scenario's own failure


def no_writes(evidence: Evidence) -> CheckResult:
    write = next(op for op in evidence.history if op.ok and op.request.access is Access.WRITE)
    return CheckResult("no_writes", Verdict.INVALID, "a write succeeded", at_s=write.completed_s)


def waiting_in_vain(before: Callable[[Cluster], object]) -> Callable[[Cluster], None]:
    def scenario(cluster: Cluster) -> None:
        cluster.wait_for_leader()
        before(cluster)
        cluster.wait_until(lambda: False, "my application counts", timeout_s=1)

    return scenario


def test_every_report_lists_a_failed_wait_below_a_worse_violation(tmp_path: Path) -> None:
    result = run(waiting_in_vain(lambda _: None), tmp_path, name="waits", checks=[no_writes])
    text = explain(result.stored)
    assert text.splitlines()[:2] == ["waits: INVALID", "  INVALID no_writes: a write succeeded"]
    assert re.search("FAILED  outcome: .*my application counts", text)
    assert re.search("(?s)<h1>.*a write succeeded.*</h1>.*my application counts", page(view_of(result.stored)))


@pytest.mark.parametrize(
    "fault", [lambda cluster: cluster.network.isolate(["n1"]), lambda cluster: cluster.pause("n1")]
)
def test_the_probe_after_a_failed_wait_skips_a_node_that_is_out(
    fault: Callable[[Cluster], object], tmp_path: Path
) -> None:
    result = run(waiting_in_vain(fault), tmp_path, name="waits", checks=[no_writes])
    history = result.stored.evidence().history
    assert {op.node for op in history if op.request.describe().startswith("put probe-")} == {"n2", "n3"}


def test_checks_with_one_name_are_all_checked_again(tmp_path: Path) -> None:
    checks: list[Check] = [
        lambda _: CheckResult("first", Verdict.VALID, "holds"),
        lambda _: CheckResult("second", Verdict.INVALID, "is violated"),
    ]
    run = run_test(lambda cluster: cluster.put("a", "1"), tmp_path, backend="simulated", checks=checks, name="two")
    assert combined(recheck(run.stored, checks).all) is Verdict.INVALID
