from __future__ import annotations

import inspect
import itertools
import json
import re
import shlex
import tempfile
from collections.abc import Callable, Collection
from pathlib import Path
from types import FunctionType
from typing import Any

import pytest
from click import testing

from bench.commands.main import cli
from bench.core.case import Case, NodeSettings, Settings
from bench.core.operations import Leave, Outcome
from bench.core.schedule import Admin, AnyAction, Clients, Schedule
from bench.core.verdict import Verdict, Visibility
from bench.runs import case_file
from bench.search.case_result import CaseResult, simulate
from bench.search.cases import SearchSpace, case_of
from bench.search.explore import Search
from bench.search.seeds import ranges_of
from bench.search.worlds import Simulated
from bench.simulated import http_server
from bench.simulated.backend import SimulatedCluster
from bench.simulated.invariants import Invariants
from bench.simulated.process import SimulatedProcess
from bench.simulated.world import VirtualWorld
from bench.workloads.key_value import CLIENTS, KEY_VALUE
from bench.workloads.key_value.requests import Cas, Delete, Put, SetAll, WriteRequest
from faults.kinds import Bandwidth, Crash, Cut, Delay, FullDisk, JoinAtWrongAddress, Move, Pause, SlowDisk
from faults.links import Link, Mode
from node.client_requests import Read
from node.machine.kv import Command, Decision, KeyValueStore, Result, Session
from node.machine.state_machine import FrozenState, StateMachine
from node.raft import Role
from tests.unit.bench.cases import PASSED, assert_recovered, play_with_ending

NODES = ("n1", "n2", "n3")


@pytest.fixture(autouse=True)
def runs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Store runs in a temporary folder."""
    monkeypatch.setenv("BENCH_RUNS", str(tmp_path))


def run_explore(arguments: Collection[str]) -> testing.Result:
    return testing.CliRunner().invoke(cli, ["explore", *arguments])


def explore(seeds: range, space: SearchSpace, jobs: int = 1) -> list[CaseResult]:
    """Return the smallest case of each kind of violation."""
    with tempfile.TemporaryDirectory() as runs:
        world = Simulated(Path(runs), visibility=space.visibility, jobs=jobs)
        search = Search(space, world, ranges_of(seeds))
        with world.workers() as workers:
            list(search.run(workers))
    return list(search.result.failures.values())


class Sampler:
    """Samples of the running nodes and the links without faults, taken every 10 ms."""

    def __init__(self, world: VirtualWorld) -> None:
        self.samples: list[tuple[float, frozenset[str], frozenset[tuple[str, str]]]] = []
        self.sample(world)

    def sample(self, world: VirtualWorld) -> None:
        running = frozenset(name for name, node in world.nodes.items() if node.running)
        clear = frozenset((link.source, link.target) for link, state in world.network.links.items() if not state.faulty)
        self.samples.append((world.engine.now, running, clear))
        world.engine.after(0.01, self.sample, world)

    def at(self, at_s: float) -> tuple[frozenset[str], frozenset[tuple[str, str]]]:
        return next((running, clear) for since_s, running, clear in reversed(self.samples) if since_s <= at_s)


def run_faults(*faults: AnyAction, length_s: float = 4.0) -> tuple[VirtualWorld, Sampler]:
    schedule = Schedule(nodes=NODES, members=NODES, length_s=length_s, faults=faults)
    case = Case(settings=Settings(node=NodeSettings(start_s=0.0, trailing_logs=1024)), seed=1, body=schedule)
    cluster = SimulatedCluster(case.plan, observer=Invariants())
    sampler = Sampler(cluster.backend.world)
    with cluster.backend.opened():
        play_with_ending(cluster, case)
        assert_recovered(cluster)
    return cluster.backend.world, sampler


def test_crash_and_pause_last_for_their_duration() -> None:
    _, sampler = run_faults(Crash(at_s=1, for_s=1, node="n2"), Pause(at_s=2.5, for_s=1, node="n3"))
    assert [sampler.at(at_s)[0] for at_s in (0.9, 1.5, 2.2, 3.0, 3.6)] == [
        {"n1", "n2", "n3"},
        {"n1", "n3"},
        {"n1", "n2", "n3"},
        {"n1", "n2"},
        {"n1", "n2", "n3"},
    ]


def test_torn_crash_happens_only_during_an_fsync() -> None:
    _, sampler = run_faults(Crash(at_s=1, for_s=1, node="n2", during_fsync=True), Clients(at_s=1.5, for_s=2, number=4))
    assert ["n2" in sampler.at(at_s)[0] for at_s in (1.4, 1.9, 2.1)] == [True, False, True]
    _, sampler = run_faults(Crash(at_s=1, for_s=1, node="n2", during_fsync=True), Clients(at_s=2, for_s=2, number=4))
    assert all("n2" in running for at_s, running, _ in sampler.samples if at_s > 0)


def test_node_down_at_time_zero_starts_late() -> None:
    _, sampler = run_faults(Crash(at_s=0, for_s=0.5, node="n1"), Crash(at_s=0, for_s=0.7, node="n2"))
    assert [sampler.at(at_s)[0] for at_s in (0.4, 0.6, 0.8)] == [{"n3"}, {"n1", "n3"}, {"n1", "n2", "n3"}]


@pytest.mark.parametrize("torn", [True, False])
def test_bootstrap_survives_early_crash_of_first_node(torn: bool) -> None:
    world, sampler = run_faults(Crash(at_s=0.0 if torn else 0.0001, for_s=1, node="n1", during_fsync=torn))
    assert sampler.at(0.5)[0] == {"n2", "n3"}
    assert addresses(world) == ["n1:7000", "n2:7000", "n3:7000"]


def test_cut_outlasts_overlapping_delay() -> None:
    world, sampler = run_faults(
        Cut(at_s=1, for_s=2, sources=("n1",), targets=("n2",), both_ways=False),
        Delay(at_s=1.5, for_s=0.5, sources=("n1",), latency_ms=100),
    )
    assert ("n1", "n2") not in sampler.at(2.5)[1], "the delay is over, the cut is not"
    assert ("n1", "n3") not in sampler.at(1.7)[1]
    assert ("n1", "n3") in sampler.at(2.5)[1]
    assert all(str(state) == "up" for state in world.network.faults.states.values())


def test_limit_outlasts_overlapping_delay() -> None:
    limit = Bandwidth(at_s=1, for_s=2, sources=("n1",), targets=("n2",), both_ways=False, rate_kib_s=4)
    world, sampler = run_faults(limit, Delay(at_s=1.5, for_s=0.5, sources=("n1",), latency_ms=100))
    assert [("n1", "n2") in sampler.at(at_s)[1] for at_s in (0.9, 2.5, 3.1)] == [True, False, True]
    assert all(str(state) == "up" for state in world.network.faults.states.values())


def test_leader_is_resolved_when_the_fault_starts() -> None:
    _, sampler = run_faults(Crash(at_s=1, for_s=3, node="leader"), Crash(at_s=3.9, for_s=0.05, node="leader"))
    first = {"n1", "n2", "n3"} - sampler.at(1.5)[0]
    assert first == {"n1"}, "the bootstrap node is the first leader"
    second = {"n1", "n2", "n3"} - sampler.at(3.92)[0] - first
    assert len(second) == 1


def test_slow_disk_is_healed() -> None:
    world, _ = run_faults(Clients(at_s=0, for_s=4, number=2), SlowDisk(at_s=1, for_s=1, node="n1", latency_ms=300))
    assert world.nodes["n1"].disk.extra_s == 0
    assert any(operation.outcome == "ok" for operation in world.history)


def test_node_with_full_disk_exits_and_restarts_when_healed() -> None:
    _, sampler = run_faults(Clients(at_s=0, for_s=4, number=2), FullDisk(at_s=1, for_s=1.5, node="n2"))
    assert [sampler.at(at_s)[0] for at_s in (0.9, 2.4, 2.6)] == [{"n1", "n2", "n3"}, {"n1", "n3"}, {"n1", "n2", "n3"}]


@pytest.mark.parametrize("first", [Crash(at_s=1, for_s=2, node="n2"), FullDisk(at_s=1, for_s=2, node="n2")])
def test_node_stays_down_until_both_faults_end(first: Crash | FullDisk) -> None:
    second = type(first)(at_s=1.5, for_s=2, node="n2")
    _, sampler = run_faults(Clients(at_s=0, for_s=4, number=4), first, second)
    assert ["n2" in sampler.at(at_s)[0] for at_s in (2.9, 3.2, 3.6)] == [False, False, True]


def addresses(world: VirtualWorld) -> list[str]:
    rafts = [node.process.raft for node in world.nodes.values() if node.process]
    (leader,) = [raft for raft in rafts if raft.role is Role.LEADER]
    return [server.address for server in leader.configuration.servers]


@pytest.mark.parametrize("for_s", [2, 0])
def test_moved_node_ends_up_at_its_new_address(for_s: float) -> None:
    world, _ = run_faults(Move(at_s=1, for_s=for_s, node="n3"))
    assert addresses(world) == ["n1:7000", "n2:7000", "n3:7001"]


def test_old_address_is_unreachable_until_move_ends() -> None:
    faults = (Crash(at_s=1, for_s=8, node="n1"), Move(at_s=1, for_s=4, node="n2"))
    world, _ = run_faults(Clients(at_s=0, for_s=10, number=2), *faults, length_s=10.0)
    acknowledged_s = [o.completed_s for o in world.history if isinstance(o.request, Put) and o.outcome is Outcome.OK]
    assert not [at_s for at_s in acknowledged_s if 1 < at_s < 5], "n3 cannot reach n2, so there is no majority"
    assert [at_s for at_s in acknowledged_s if 5 < at_s < 9]
    assert addresses(world) == ["n1:7000", "n2:7001", "n3:7000"]


def test_wrong_join_address_is_corrected() -> None:
    world, _ = run_faults(JoinAtWrongAddress(at_s=1, for_s=1, node="n3"))
    assert addresses(world) == ["n1:7000", "n2:7000", "n3:7000"]


def test_leave_removes_the_voter() -> None:
    world, _ = run_faults(Admin(at_s=1, for_s=2, node="leader", request=Leave("n3")))
    rafts = [world.nodes[name].process.raft for name in NODES if world.nodes[name].process]  # type: ignore[union-attr]
    (leader,) = [raft for raft in rafts if raft.role is Role.LEADER]
    assert leader.configuration.voters == ("n1", "n2")


def test_correct_node_passes_random_schedules() -> None:
    assert not explore(range(3), SearchSpace())
    assert not explore(range(3), SearchSpace(nodes=3))


@pytest.mark.parametrize(
    ("flaw", "invariant"),
    [
        ("heed_every_candidate", "no_disruptive_candidates"),
        ("forget_vote", "state_is_persisted"),
        ("commit_old_term", "traces_follow_raft"),
        ("stuck_terms", "service_recovers"),
        ("unconfirmed_reads", "service_recovers"),
    ],
)
def test_seeded_bug_is_detected_by_expected_check(flaw: str, invariant: str) -> None:
    seeds = range(1 if invariant == "service_recovers" else 8)  # A search goes on after an outage.
    (violation,) = explore(seeds, SearchSpace(flaw=flaw))
    assert violation.finding.check == invariant


def test_empty_restore_is_detected_despite_matching_log_digest(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    restore = StateMachine.restore

    def forget(machine: StateMachine, frozen: FrozenState) -> None:
        restore(machine, frozen)
        machine.store.replace(KeyValueStore())

    monkeypatch.setattr(StateMachine, "restore", forget)
    (violation,) = explore(range(8), SearchSpace())
    assert violation.finding.check == "state_machines_agree"


def test_missing_deduplication_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    apply = KeyValueStore.apply

    def ignore_sessions(store: KeyValueStore, index: int, command: Command) -> Result:
        return apply(store, index, Command(command.operation))

    monkeypatch.setattr(KeyValueStore, "apply", ignore_sessions)
    (violation,) = explore(range(24), SearchSpace())
    assert violation.finding.check == "writes_take_effect_once"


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
    (violation,) = explore(range(40), SearchSpace())
    assert violation.finding.check == "writes_take_effect_once"


def test_snapshot_without_sessions_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    """All nodes write the same snapshot, so their contents agree, but their responses to a retry differ."""
    no_sessions: dict[str, Session] = {}
    monkeypatch.setattr(KeyValueStore, "sessions", lambda store: no_sessions.items())
    (violation,) = explore(range(60), SearchSpace())
    assert violation.finding.check in ("commands_are_deterministic", "writes_take_effect_once")


def test_every_kind_of_write_is_retried_until_decided() -> None:
    crashes = [Crash(at_s=at_s, for_s=0.5, node="leader") for at_s in range(2, 40, 4)]
    world, _ = run_faults(Clients(at_s=0, for_s=40, number=5), *crashes, length_s=40)
    retried = {type(write.request) for write in world.history if write.tries and write.is_final}
    assert retried >= {Put, Cas, Delete, SetAll}
    writes = [
        (op, op.request.client_id, op.request.sequence) for op in world.history if isinstance(op.request, WriteRequest)
    ]
    latest = {client_id: sequence for _, client_id, sequence in writes}
    assert all(write.is_final for write, client_id, sequence in writes if sequence != latest[client_id])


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
    (violation,) = (it for it in explore(range(1), SearchSpace()) if it.finding.verdict is Verdict.CRASH)
    died = f"{type(error).__name__} in die, line {die.__code__.co_firstlineno + 1}{suffix}"
    node, _, message = violation.finding.reason.partition(" crashed: ")
    assert (violation.finding.check, message) == ("no_node_crashes", died)
    assert node in violation.case.schedule.nodes


def test_bench_exception_is_not_a_verdict(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(world: VirtualWorld, node: str) -> None:
        raise ZeroDivisionError

    monkeypatch.setattr(VirtualWorld, "reset_connections", fail)
    with pytest.raises(RuntimeError, match="ZeroDivisionError"):
        explore(range(8), SearchSpace())


def test_same_seed_gives_identical_violation() -> None:
    case = case_of(3, 5, "commit_past_prev")
    assert simulate(case) == simulate(case)


def test_parallel_search_reports_the_lowest_failing_seed() -> None:
    space = SearchSpace(3, "no_prev_check")
    failures = explore(range(21, 100), space, jobs=2)
    assert failures
    assert failures == explore(range(21, 100), space)


def test_violation_is_printed_with_working_replay_command() -> None:
    result = run_explore(["--seeds", "8", "--jobs", "1", "--flaw", "commit_old_term"])
    assert result.exit_code == 1
    (command,) = re.findall(r"replay: python -m bench (replay .+smallest.json.*)", result.output)
    (digest,) = re.findall(r"digest: (\w+)", result.output)
    replayed = testing.CliRunner().invoke(cli, shlex.split(command))
    assert replayed.exit_code == 1
    assert f"digest: {digest}" in replayed.output


def test_violation_is_shrunk_and_fits_on_one_screen() -> None:
    result = run_explore(["--seeds", "1", "--jobs", "1", "--flaw", "commit_old_term"])
    assert re.search("shrunk to 0 faults .* from [1-9][0-9]* faults", result.output)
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

    def visit(case: Case, _: Visibility) -> CaseResult:
        visited.append(case.seed)
        return CaseResult(case, PASSED)

    monkeypatch.setattr("bench.search.worlds.simulate", visit)
    result = run_explore([*arguments, "--jobs", "1"])
    assert (result.exit_code, visited) == (0, seeds), result.output


def test_cluster_log_is_readable_and_in_time_order() -> None:
    arguments = ["--seeds", "1", "--jobs", "1", "--json", "--flaw", "commit_old_term", "--nodes", "5", "--no-shrink"]
    violation = json.loads(run_explore(arguments).stdout)["violation"]
    events = Path(violation["file"]).with_name("cluster.log").read_text().splitlines()
    assert [float(line.split()[0]) for line in events] == sorted(float(line.split()[0]) for line in events)
    assert not [line for line in events if "sent_at_s" in line or "(at_s=" in line or "<Outcome" in line]


def test_json_output_names_the_case_file() -> None:
    arguments = ["--seeds", "1", "--jobs", "1", "--json"]
    valid = run_explore(arguments)
    assert valid.exit_code == 0
    assert json.loads(valid.stdout)["violation"] is None
    invalid = run_explore([*arguments, "--flaw", "commit_old_term", "--no-shrink"])
    violation = json.loads(invalid.stdout)["violation"]
    assert case_file.load(Path(violation["file"])) == case_of(0, 5, "commit_old_term")


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--flaw", "os"], "'os'"),
        (["--nodes", "1"], "2<=x<=9"),
        (["--seeds", "0"], "--seeds 0 selects nothing"),
        (["--seeds", "9-0"], "invalid seed '9-0'"),
        (["--seeds", "9" * 30], "invalid seed"),
    ],
)
def test_invalid_arguments_exit_with_status_2(arguments: list[str], message: str) -> None:
    result = run_explore(arguments)
    assert result.exit_code == 2
    assert message in result.output


def test_overlapping_cuts_of_every_mode_are_healed() -> None:
    cuts = [Cut(at_s=1, for_s=1, sources=("n1",), mode=mode) for mode in Mode]
    overlapping = list(itertools.combinations(cuts, 2))
    for pair in overlapping:
        world, _ = run_faults(*pair)
        assert world.network.faults.states[Link("n1", "n2")].cut is None


# Black-box checks


@pytest.fixture
def stale_reads(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make nodes serve every read from local state, even if it is stale."""
    monkeypatch.setattr(http_server, "is_local_read", lambda question: isinstance(question, Read))


@pytest.mark.usefixtures("stale_reads")
def test_black_box_client_checks_detect_stale_reads() -> None:
    (violation,) = explore(range(40), SearchSpace(visibility=Visibility.BLACK_BOX))
    assert violation.finding.check in {check.__name__ for check in CLIENTS}


@pytest.mark.usefixtures("stale_reads")
def test_white_box_invariants_detect_stale_reads() -> None:
    (violation,) = explore(range(40), SearchSpace())
    assert violation.finding.check in ("reads_are_not_stale", "lease_reads_end_with_the_lease")


def test_black_box_search_does_not_use_core_invariants() -> None:
    """A candidacy without a pre-vote majority is invisible from outside, but two leaders show in the statuses."""
    (white_box,) = explore(range(2), SearchSpace(flaw="count_own_vote_twice"))
    assert white_box.finding.check == "pre_vote_precedes_election"
    (black_box,) = explore(range(10), SearchSpace(flaw="count_own_vote_twice", visibility=Visibility.BLACK_BOX))
    assert black_box.finding.check == "statuses_are_consistent"


@pytest.mark.usefixtures("stale_reads")
@pytest.mark.long
def test_black_box_violation_replays_as_black_box() -> None:
    original = run_explore(["--seeds", "40", "--black-box", "--jobs", "1", "--no-shrink"])
    assert original.exit_code == 1
    (command,) = (line for line in original.output.splitlines() if "bench replay" in line)
    assert command.endswith("--black-box")
    assert "one_leader_at_a_time" not in original.output
    replayed = testing.CliRunner().invoke(cli, shlex.split(command)[4:])
    assert replayed.exit_code == 1
    first, second = (re.search("digest: (.*)", result.output) for result in (original, replayed))
    assert first is not None
    assert second is not None
    assert first[1] == second[1]


THIRD_PARTY_WORKLOADS = {"plain", "bulk"}


def test_search_covers_all_workloads_rates_and_retry_modes() -> None:
    cases = [case_of(seed, 5) for seed in range(200)]
    assert {case.workload for case in cases} == {it.name for it in KEY_VALUE} - THIRD_PARTY_WORKLOADS
    assert {case.schedule.rate_per_s for case in cases} >= {None, 10.0}
    assert {case.schedule.retries for case in cases} == {True, False}


def test_patience_stretches_the_schedule() -> None:
    usual, adapted = SearchSpace(3), SearchSpace(3, patience=3)
    assert adapted.case_of(1).schedule.length_s == 3 * usual.case_of(1).schedule.length_s
    assert adapted.case_of(1).settings.patience == 3


def test_a_schedule_has_no_fault_that_is_left_out() -> None:
    cases = map(SearchSpace(3, left_out=frozenset({"cut", "pause"})).case_of, range(20))
    assert {type(fault) for case in cases for fault in case.schedule.faults} & {Cut, Pause, Crash} == {Crash}
