"""The fuzzer's search and its command."""

from __future__ import annotations

import inspect
import re
import shlex
import signal
from collections.abc import Callable, Collection
from pathlib import Path
from types import FunctionType
from typing import Any

import pytest
from click import testing

from bench import SKIP
from bench.backends.simulated import http_server
from bench.backends.simulated.process import SimulatedProcess
from bench.backends.simulated.simulator import Simulator
from bench.core.case import Case, PlannedRound, Rounds
from bench.core.schedule import Schedule
from bench.core.verdict import CheckResult, Verdict, Visibility
from bench.replays import case_file
from bench.runs.runner import run_case
from bench.scenarios.known_bugs import BUGS
from bench.workloads.key_value import KEY_VALUE
from faults.kinds import Pause
from node.client_requests import Read
from node.machine.kv import Command, Decision, KeyValueStore, Result, Session
from node.machine.state_machine import FrozenState, StateMachine
from tests.forked import run_python
from tests.marks import long_except
from tests.unit.bench.cases import PASSED
from tests.unit.bench.operations import CLIENTS
from tests.unit.bench.searches import bench
from tools.fuzz_node.__main__ import main
from tools.fuzz_node.cases import case_of
from tools.fuzz_node.simulation import Simulation, simulate

NODES = ("n1", "n2", "n3")


@pytest.fixture(autouse=True)
def runs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Store runs in a temporary folder."""
    monkeypatch.setenv("BENCH_RUNS", str(tmp_path))


def fuzz(arguments: Collection[str]) -> testing.Result:
    return testing.CliRunner().invoke(main, ["--jobs", "1", *arguments])


def first_failure(seeds: range, seeded_bug: str | None = None) -> Simulation:
    results = (simulate(case_of(seed, 5, seeded_bug)) for seed in seeds)
    return next(result for result in results if result.violation)


@pytest.mark.parametrize("nodes", ["3", "5"])
def test_correct_node_passes_random_schedules(nodes: str) -> None:
    """test_regression.py has the seeds before this one."""
    result = fuzz(["--seeds", "2-2", "--nodes", nodes])
    assert result.exit_code == 0
    assert result.stdout.startswith("VALID   1 case ")


@pytest.mark.parametrize(
    ("seeded_bug", "invariant"),
    [
        ("heed_every_candidate", "no_disruptive_candidates"),
        ("forget_vote", "state_is_persisted"),
        ("commit_old_term", "traces_follow_raft"),
        ("stuck_terms", "service_recovers"),
        ("unconfirmed_reads", "service_recovers"),
    ],
)
def test_seeded_bug_is_detected_by_expected_check(seeded_bug: str, invariant: str) -> None:
    violation = first_failure(range(8), seeded_bug)
    assert violation.result.check == invariant


def test_empty_restore_is_detected_despite_matching_log_digest(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    restore = StateMachine.restore

    def forget(machine: StateMachine, frozen: FrozenState) -> None:
        restore(machine, frozen)
        machine.store.replace(KeyValueStore())

    monkeypatch.setattr(StateMachine, "restore", forget)
    violation = first_failure(range(8))
    assert violation.result.check == "state_machines_agree"


def test_missing_deduplication_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    apply = KeyValueStore.apply

    def ignore_sessions(store: KeyValueStore, index: int, command: Command) -> Result:
        return apply(store, index, Command(command.operation))

    monkeypatch.setattr(KeyValueStore, "apply", ignore_sessions)
    violation = first_failure(range(24))
    assert violation.result.check == "writes_take_effect_once"


@pytest.mark.long
def test_reapplying_a_superseded_write_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    """A duplicate request can arrive after the client's next request."""
    apply = KeyValueStore.apply

    def forget_order(store: KeyValueStore, index: int, command: Command) -> Result:
        result = apply(store, index, command)
        if result.status is Decision.SUPERSEDED:
            return apply(store, index, Command(command.operation))
        return result

    monkeypatch.setattr(KeyValueStore, "apply", forget_order)
    violation = first_failure(range(40))
    assert violation.result.check == "writes_take_effect_once"


def test_snapshot_without_sessions_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    """All nodes write the same snapshot, so their contents agree, but their responses to a retry differ."""
    no_sessions: dict[str, Session] = {}
    monkeypatch.setattr(KeyValueStore, "sessions", lambda store: no_sessions.items())
    violation = first_failure(range(60))
    assert violation.result.check in ("commands_are_deterministic", "writes_take_effect_once")


def as_node_code(function: Callable[..., Any]) -> FunctionType:
    """Return a copy of the function whose tracebacks point into the node package."""
    code = function.__code__.replace(co_filename=inspect.getfile(KeyValueStore))
    return FunctionType(code, {}, closure=function.__closure__)


def test_crash_on_resume_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    error = AssertionError()

    def die(process: SimulatedProcess) -> None:
        raise error

    monkeypatch.setattr(SimulatedProcess, "resume", as_node_code(die))
    schedule = Schedule(nodes=NODES, members=NODES, length_s=2, faults=(Pause(at_s=1, for_s=0.5, node="n1"),))
    violation = simulate(Case(body=schedule)).violation
    assert violation is not None
    assert violation.check == "no_node_crashes"


@pytest.mark.parametrize(("error", "suffix"), [(AssertionError(), ""), (ValueError("no such term"), ": no such term")])
def test_crash_finding_includes_exception_message(
    monkeypatch: pytest.MonkeyPatch, error: Exception, suffix: str
) -> None:
    def die(store: KeyValueStore, index: int, command: Command) -> Result:
        raise error

    monkeypatch.setattr(KeyValueStore, "apply", as_node_code(die))
    violation = first_failure(range(1))
    died = f"{type(error).__name__} in die, line {die.__code__.co_firstlineno + 1}{suffix}"
    node, _, message = violation.result.reason.partition(" crashed: ")
    assert violation.result.check == "no_node_crashes"
    assert message == died
    assert node in violation.case.schedule.nodes


def test_bench_exception_is_not_a_verdict(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(simulator: Simulator, node: str) -> None:
        raise ZeroDivisionError

    monkeypatch.setattr(Simulator, "reset_connections", fail)
    with pytest.raises(RuntimeError, match="ZeroDivisionError"):
        first_failure(range(8))


def test_same_seed_gives_identical_violation() -> None:
    case = case_file.load(BUGS["commit_past_prev"].case_file)
    first = simulate(case)
    assert first.violation
    assert simulate(case) == first


def test_parallel_search_reports_the_lowest_failing_seed() -> None:
    arguments = ["--seeds", "24-99", "--nodes", "3", "--seeded-bug", "no_prev_check", "--no-shrink"]
    serial = fuzz(arguments).stdout.splitlines()[0]
    parallel = run_python("-m", "tools.fuzz_node", *arguments, "--jobs", "2").stdout.splitlines()[0]
    assert serial.startswith("INVALID found by seed")
    assert parallel == serial


def test_violation_is_printed_with_working_replay_command() -> None:
    result = fuzz(["--seeds", "8", "--seeded-bug", "commit_old_term"])
    assert result.exit_code == 1
    (command,) = re.findall(r"replay: python -m tools.fuzz_node (.+)", result.output)
    (digest,) = re.findall(r"digest: (\w+)", result.output)
    replayed = fuzz(shlex.split(command))
    assert replayed.exit_code == 1
    assert f"digest: {digest}" in replayed.output


def test_violation_is_shrunk_and_fits_on_one_screen() -> None:
    result = fuzz(["--seeds", "1", "--seeded-bug", "commit_old_term"])
    assert re.search("shrunk to 0 faults, from [1-9][0-9]* faults", result.output)
    assert "no fault is needed: it fails as soon as the cluster of" in result.output
    (headline,) = re.findall(r"(?m)^INVALID \w+: (n1 .*)", result.output)
    assert result.output.count(headline) == 1
    assert len(result.output.splitlines()) <= 24


@pytest.mark.parametrize(
    ("arguments", "seeds"),
    [
        (["--seeds", "3"], [0, 1, 2]),
        (["--seeds", "7-9"], [7, 8, 9]),
        (["--seeds", "5,20-22"], [5, 20, 21, 22]),
    ],
)
def test_seeds_option_takes_count_or_ranges(
    arguments: list[str], seeds: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    visited: list[int] = []

    def visit(case: Case) -> Simulation:
        visited.append(case.seed)
        return Simulation(case, PASSED, cpu_s=1)

    monkeypatch.setattr("tools.fuzz_node.simulation.simulate", visit)
    result = fuzz(arguments)
    assert result.exit_code == 0, result.output
    assert visited == seeds


def test_cluster_log_is_readable_and_in_time_order(tmp_path: Path) -> None:
    fuzz(["--seeded-bug", "commit_old_term", "--no-shrink"])
    (log,) = tmp_path.rglob("cluster.log")
    events = log.read_text().splitlines()
    assert [float(line.split()[0]) for line in events] == sorted(float(line.split()[0]) for line in events)
    assert not [line for line in events if "sent_at_s" in line or "(at_s=" in line or "<Outcome" in line]


def test_a_case_is_stored_as_found_and_can_be_shrunk_later(tmp_path: Path) -> None:
    fuzz(["--seeded-bug", "commit_old_term", "--no-shrink"])
    (file,) = tmp_path.rglob("case.json")
    assert case_file.load(file) == case_of(0, 5, "commit_old_term")
    assert "shrunk to 0 faults" in fuzz([str(file), "--shrink"]).output


@pytest.mark.parametrize(("unknown", "status"), [(1, 0), (2, 2)])
def test_a_search_is_unknown_if_more_than_a_quarter_of_its_cases_are(
    unknown: int, status: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    def run(case: Case) -> Simulation:
        verdict = Verdict.UNKNOWN if case.seed < unknown else Verdict.VALID
        return Simulation(case, CheckResult("some_fault_hit", verdict, ""), cpu_s=1)

    monkeypatch.setattr("tools.fuzz_node.simulation.simulate", run)
    assert fuzz(["--seeds", "4"]).exit_code == status


def test_a_failure_counts_even_if_its_stored_run_passes(monkeypatch: pytest.MonkeyPatch) -> None:
    timeout = CheckResult("outcome", Verdict.ERROR, "the test did not finish")
    monkeypatch.setattr("tools.fuzz_node.simulation.simulate", lambda case: Simulation(case, timeout))
    result = fuzz(["--nodes", "3"])
    assert result.exit_code == 2
    assert timeout.reason in result.output


@pytest.mark.parametrize("source", ["match_regress", "last"])
def test_the_bench_refers_a_case_that_needs_invariants_to_the_fuzzer(source: str, tmp_path: Path) -> None:
    fuzz(["match_regress"])
    refused = bench(tmp_path, f"replay {source}")
    assert refused.exit_code == SKIP
    (arguments,) = re.findall(r"python -m tools.fuzz_node (.+)", refused.stderr)
    replayed = fuzz(shlex.split(arguments))
    assert replayed.exit_code == 1
    assert "note: the invariant: " in replayed.output


def test_a_search_ends_at_its_time_limit() -> None:
    assert fuzz(["--nodes", "3", "--for", "0s"]).stdout.startswith("VALID   1 case ")


def test_ctrl_c_while_shrinking_keeps_the_case(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tools.fuzz_node.__main__.shrink", lambda *_: signal.raise_signal(signal.SIGINT))
    result = fuzz(["--seeded-bug", "commit_old_term"])
    assert result.exit_code == 130
    assert "case.json" in result.output


@pytest.mark.parametrize("verdict", long_except(["CRASH"], ["CRASH", "OUTAGE"]))
def test_a_crash_or_an_outage_is_shrunk_and_replayed(
    verdict: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def die(*_: object) -> None:
        raise KeyError

    if verdict == "CRASH":
        monkeypatch.setattr(KeyValueStore, "apply", as_node_code(die))
    monkeypatch.setattr("tools.fuzz_node.cases.LENGTHS_S", (1.0,) * 10)
    seeded_bug = ["--seeded-bug", "unconfirmed_reads"] if verdict == "OUTAGE" else []
    assert fuzz(["--nodes", "2", "--seeds", "1", *seeded_bug]).exit_code == 3
    (file,) = tmp_path.rglob("case.json")
    assert case_file.load(file).schedule.faults == ()
    replayed = fuzz([str(file)])
    assert replayed.exit_code == 3
    assert verdict in replayed.output


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--seeded-bug", "os"], "'os'"),
        (["forget_vote", "--nodes", "3"], "--nodes is for a search"),
        (["gone.json"], "No such file"),
        (["--nodes", "1"], "2<=x<=9"),
        (["--seeds", "0"], "0 selects no seeds"),
        (["--seeds", "9-0"], "invalid seed '9-0'"),
        (["--seeds", "9" * 30], "invalid seed"),
    ],
)
def test_invalid_arguments_exit_with_status_2(arguments: list[str], message: str) -> None:
    result = fuzz(arguments)
    assert result.exit_code == 2
    assert message in result.output


@pytest.mark.parametrize(
    "case",
    [Case(body=Rounds(nodes=3, rounds=(PlannedRound("longer_log"),))), case_of(0, 3).on("etcd")],
    ids=["rounds", "another system"],
)
def test_a_case_for_real_processes_is_referred_to_the_bench(case: Case, tmp_path: Path) -> None:
    file = tmp_path / "case.json"
    file.write_bytes(case.to_json())
    result = fuzz([str(file)])
    assert result.exit_code == 2
    assert f"bench replay {file}" in result.stderr


# Black-box checks


def first_failed_black_box_check(seeds: range, runs: Path, seeded_bug: str | None = None) -> str:
    cases = (case_of(seed, 5, seeded_bug) for seed in seeds)
    executed = (run_case(case, runs=runs, backend="simulated", visibility=Visibility.BLACK_BOX) for case in cases)
    return next(run.decisive.check for run in executed if run.verdict is Verdict.INVALID)


@pytest.fixture
def stale_reads(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make nodes serve every read from local state, even if it is stale."""
    monkeypatch.setattr(http_server, "is_local_read", lambda question: isinstance(question, Read))


@pytest.mark.usefixtures("stale_reads")
def test_black_box_client_checks_detect_stale_reads(tmp_path: Path) -> None:
    assert first_failed_black_box_check(range(40), tmp_path) in {check.__name__ for check in CLIENTS}


@pytest.mark.usefixtures("stale_reads")
def test_white_box_invariants_detect_stale_reads() -> None:
    violation = first_failure(range(40))
    assert violation.result.check in ("reads_are_not_stale", "lease_reads_end_with_the_lease")


def test_black_box_checks_do_not_use_invariants(tmp_path: Path) -> None:
    """A candidacy without a pre-vote majority is invisible from outside, but two leaders show in the statuses."""
    white_box = first_failure(range(2), seeded_bug="count_own_vote_twice")
    assert white_box.result.check == "pre_vote_precedes_election"
    assert first_failed_black_box_check(range(5, 15), tmp_path, "count_own_vote_twice") == "statuses_are_consistent"


THIRD_PARTY_WORKLOADS = {"plain", "bulk"}


def test_search_covers_all_workloads_rates_and_retry_modes() -> None:
    cases = [case_of(seed, 5) for seed in range(200)]
    assert {case.workload for case in cases} == {it.name for it in KEY_VALUE} - THIRD_PARTY_WORKLOADS
    assert {case.schedule.rate_per_s for case in cases} >= {None, 10.0}
    assert {case.schedule.retries for case in cases} == {True, False}
