"""A case of rounds in the simulator: its file, its load, its repetitions and its recovery phase."""

from __future__ import annotations

import json
import math
import re
from collections import defaultdict
from pathlib import Path

import pytest

from bench.backends.simulated.backend import SimulatedCluster
from bench.cluster.round_engine.runner import RoundRunner
from bench.core.case import Case, LoadSize
from bench.core.operations import Outcome
from bench.core.timeline import FaultBegan, Killed, RecoveryFinished, Started
from bench.core.verdict import Verdict
from bench.core.workload import Workload
from bench.report.terminal import explain
from bench.runs.checking import recheck
from bench.runs.result import Run
from bench.runs.runner import run_case
from bench.scenarios.rounds import ROUNDS
from bench.search.context import SearchContext
from bench.search.selection import FAULT_NAMES
from bench.workloads import WORKLOADS
from bench.workloads.key_value.requests import Cas, Delete, Get, GetAll, Put
from faults.errors import UserError
from faults.links import peer_links
from tests.marks import long_except
from tests.round_cases import FAILING, case_of, simulate, write_rounds
from tests.round_orders import as_listed

pytestmark = pytest.mark.usefixtures("light_load")


@pytest.mark.parametrize(
    ("fields", "words"),
    [
        ({"rounds": []}, "body.rounds: .* length >= 1"),
        ({"rounds": [{"name": "two_votes", "sed": 1}]}, r"rounds\[0\].*sed"),
        ({"rounds": [{"name": "three_votes"}]}, "there is no round 'three_votes'"),
        ({"rounds": [{"name": "two_votes"}, {"name": "start_in_partition"}]}, "it starts the nodes; put it first"),
        ({"repeat": 0}, "repeat"),
        ({"load": {"writers": 0}}, "load.writers"),
    ],
)
def test_a_mistake_in_a_case_is_named(fields: dict[str, object], words: str, tmp_path: Path) -> None:
    body = {"kind": "rounds", "rounds": [{"name": "two_votes"}], **fields}
    with pytest.raises(UserError, match=words):
        simulate(Case.from_json(json.dumps({"version": 3, "body": body}).encode()), tmp_path)


@pytest.fixture(scope="module")
def executed(tmp_path_factory: pytest.TempPathFactory) -> Run:
    """A run whose rounds kill no node, and whose workload only reads and writes."""
    return simulate(case_of("longer_log", "hopeless").repeated(2), tmp_path_factory.mktemp("executed"))


def test_a_passing_case_runs_every_repetition_even_after_a_missed_state(executed: Run) -> None:
    assert executed.verdict is Verdict.VALID, explain(executed.stored)
    once = [("longer_log", ""), ("hopeless", "timed out after 0.1 s waiting until: two nodes lead")]
    assert [(it.round.name, it.missed) for it in executed.coverage.rounds] == 2 * once
    assert recheck(executed.stored) == executed.stored.results()


def test_a_round_that_starts_the_nodes_runs_once_and_its_fault_comes_first(tmp_path: Path) -> None:
    run = simulate(case_of("start_in_partition", "hopeless").repeated(2), tmp_path)
    evidence = run.stored.evidence()
    assert run.verdict is Verdict.VALID, explain(run.stored)
    assert [ended.round.name for ended in run.coverage.rounds] == ["start_in_partition", "hopeless", "hopeless"]
    assert next(evidence.records(FaultBegan)).at_s <= next(evidence.records(Started)).at_s


def test_the_load_reaches_every_node_and_also_deletes_and_compares(tmp_path: Path) -> None:
    executed = simulate(case_of("busy"), tmp_path)
    load = [op for op in executed.stored.evidence().history if op.invoked_s < executed.coverage.rounds[-1].at_s]
    assert {type(op.request) for op in load if op.ok} == {Put, Get, Delete, Cas, GetAll}
    for kind in Put, Get:
        assert {op.node for op in load if isinstance(op.request, kind)} == {"n1", "n2", "n3"}


def test_the_readers_choose_the_newest_write_at_the_moment_of_their_request(executed: Run) -> None:
    newest: tuple[str, ...] = ()
    is_for_newest = defaultdict(list)
    history = executed.stored.evidence().history
    reads = [(op.invoked_s, op) for op in history if isinstance(op.request, Get)]
    writes = [(op.completed_s, op) for op in history if isinstance(op.request, Put | Cas | Delete) and op.ok]
    for _, op in sorted([*writes, *reads], key=lambda event: event[0]):
        if isinstance(op.request, Get):
            is_for_newest[op.client].append(op.request.objects == newest)
        else:
            newest = op.request.objects
    busiest = max(is_for_newest.values(), key=len)
    assert sum(busiest) > 0.8 * len(busiest)  # The others review older keys.


def test_the_recovery_reads_unknown_writes_too_and_again_after_a_restart_of_all_nodes(executed: Run) -> None:
    evidence = executed.stored.evidence()
    writes = [op for op in evidence.history if isinstance(op.request, Put) and op.request.key.startswith("key-")]
    acknowledged, unknown = (
        {key for op in writes if op.outcome is outcome for key in op.request.objects}
        for outcome in (Outcome.OK, Outcome.UNKNOWN)
    )
    assert unknown - acknowledged
    first, second = evidence.records(RecoveryFinished)
    assert {it.node for it in evidence.records(Killed) if first.at_s <= it.at_s <= second.since_s} == {"n1", "n2", "n3"}
    for recovery in first, second:
        served = [op for op in evidence.history if op.ok and recovery.since_s <= op.invoked_s <= recovery.at_s]
        assert {key for op in served for key in op.request.objects} >= acknowledged | unknown


@pytest.mark.parametrize("before", [(), ("contention",)])
def test_a_case_in_which_no_round_with_a_fault_meets_its_precondition_is_unknown(
    before: tuple[str], tmp_path: Path
) -> None:
    run = simulate(case_of(*before, "hopeless"), tmp_path)
    assert run.verdict == Verdict.UNKNOWN
    assert "no round met its precondition" in run.decisive.reason


def test_a_round_meets_its_precondition_only_if_that_is_observed_and_its_own_fault_hits(tmp_path: Path) -> None:
    run = simulate(case_of("harmless", "unseen", "blind", "too_late"), tmp_path)
    assert run.verdict is Verdict.VALID
    assert [turn.name for turn in run.coverage.preconditions_met] == ["harmless"]
    skipped = explain(run.stored).partition("skipped")[2]
    assert "unseen: completed, but it was not observed that all nodes lead" in skipped
    assert "blind: completed, but the round states no observation" in skipped
    assert "too_late: its pause fault had no effect" in skipped


@pytest.mark.parametrize(("name", "verdict"), [("unseen", Verdict.VALID), ("too_late", Verdict.UNKNOWN)])
def test_a_case_needs_a_hit_of_a_rounds_own_fault_but_no_observation(
    name: str, verdict: Verdict, tmp_path: Path
) -> None:
    assert simulate(case_of(name), tmp_path).verdict is verdict


def test_each_round_has_its_own_gap_in_writes(executed: Run) -> None:
    assert executed.coverage.write_gaps_ms["longer_log"] > executed.coverage.write_gaps_ms["hopeless"] > 0


def test_the_same_case_gives_the_same_run(tmp_path: Path) -> None:
    assert simulate(case_of("harmless"), tmp_path).digest == simulate(case_of("harmless"), tmp_path).digest


def test_the_first_violation_ends_the_repetitions(tmp_path: Path) -> None:
    run = simulate(case_of("harmless", FAILING, seeded_bug="ack_on_append").repeated(20), tmp_path)
    assert run.verdict == Verdict.INVALID
    assert [it.round.name for it in run.coverage.rounds] == ["harmless", FAILING]


@pytest.mark.parametrize("later", [(), ("harmless",)])
def test_what_is_skipped_after_a_proof_is_skipped(later: tuple[str, ...], tmp_path: Path) -> None:
    run = simulate(case_of(FAILING, *later, seeded_bug="ack_on_append"), tmp_path)

    assert run.verdict is Verdict.INVALID
    assert any("an INVALID has ended the run before that restart" in it.reason for it in run.results)
    assert [it.reason for it in run.results if it.check == "recovery_checks_pass" and it.verdict == "UNKNOWN"] == []


@pytest.mark.parametrize("name", long_except(["conflicting_tails"], ROUNDS))
def test_a_round_injects_no_fault_that_is_left_out(name: str, tmp_path: Path) -> None:
    left_out = {*FAULT_NAMES} - {"cut", *ROUNDS[name].needs}
    case = case_of(*[name] * (4 if ROUNDS[name].place == "any" else 1))
    run = simulate(case.with_body(left_out=tuple(sorted(left_out))), tmp_path)
    if run.verdict is Verdict.SKIPPED:
        pytest.skip(run.decisive.reason)
    assert run.coverage.rounds, explain(run.stored)
    assert left_out & {*run.coverage.injected} == set()
    assert [it.missed for it in run.coverage.rounds if "leaves out" in it.missed] == [], "it has an undeclared need"


@pytest.mark.parametrize(("ends_at", "rounds"), [(0, 1), (math.inf, 3)])
def test_the_end_of_a_search_stops_further_rounds_but_no_recovery(ends_at: float, rounds: int, tmp_path: Path) -> None:
    case = case_of("harmless", "harmless", "harmless")
    run = run_case(
        case,
        runs=tmp_path,
        backend="simulated",
        round_file=write_rounds(tmp_path),
        search=SearchContext(as_listed, ends_at),
    )
    assert run.verdict is Verdict.VALID, explain(run.stored)
    assert [ended.missed for ended in run.coverage.rounds] == [""] * rounds
    assert len(list(run.stored.evidence().records(RecoveryFinished))) == 2


def test_a_cluster_that_never_serves_says_why_and_gets_no_recovery(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def cut_all_links(cluster: SimulatedCluster, workload: Workload, size: LoadSize) -> RoundRunner:
        cluster.network.cut(peer_links(cluster.nodes))
        return RoundRunner(cluster, workload, size)

    monkeypatch.setattr("bench.runs.specs.RoundRunner", cut_all_links)
    run = simulate(case_of("harmless"), tmp_path)
    assert run.verdict is Verdict.ERROR
    assert re.match("the cluster never started: .*most common error: .*n1: .*led by nobody", run.decisive.reason)
    assert not list(run.stored.evidence().records(RecoveryFinished))


def test_rounds_leave_the_waits_of_their_cluster_as_they_were() -> None:
    with SimulatedCluster(case_of("wait").plan) as cluster:
        timeout_s = cluster.default_timeout_s
        RoundRunner(cluster, WORKLOADS["plain"], LoadSize())
        assert cluster.default_timeout_s == timeout_s


def test_in_a_sharded_system_a_writer_gives_up_a_key_that_its_node_refuses() -> None:
    with SimulatedCluster(case_of("wait").plan, left_out={"one_leader"}) as cluster:
        RoundRunner(cluster, WORKLOADS["plain"], LoadSize())
        cluster.backend.pass_time(cluster.now_s + 1)
        refused = [op.request for op in cluster.history if op.outcome is Outcome.FAILED]
    keys = [it.key for it in refused if isinstance(it, Put) and it.key.startswith("key-")]
    assert len(set(keys)) == len(keys) > 10


def test_a_round_is_run_without_a_fault_that_it_needs_if_that_is_left_out(tmp_path: Path) -> None:
    run = simulate(case_of("harmless").with_body(left_out=("pause",)), tmp_path)
    assert "pause" not in run.coverage.injected
    assert [ended.missed for ended in run.coverage.rounds] == [""]
