"""The table of recovery checks: a run loses its VALID with any part of its recovery phase's evidence."""

import re
from collections.abc import Callable, Collection
from dataclasses import replace

import msgspec
import pytest

from bench.backends.simulated.backend import SimulatedCluster
from bench.checkers.outages.liveness import service_recovers
from bench.cluster.recovery.attempt import RecoveryAttempt, RecoveryError, new_recovery
from bench.cluster.recovery.phase import RecoveryPhase
from bench.core.case import NodeSettings, Plan, Settings
from bench.core.evidence import Evidence
from bench.core.operations import Access, Operation, Outcome, Request, Response
from bench.core.timeline import (
    BareMajority,
    Converged,
    DigestFailed,
    DumpReason,
    Record,
    ReplicasCompared,
    RoundsPlanned,
    StacksDumped,
    Stopped,
    select,
)
from bench.core.verdict import Verdict
from bench.verdicts.checklist import CheckState, RecoveryCheck, recovery_checks, recovery_checks_pass
from bench.workloads import WORKLOADS
from bench.workloads.key_value.requests import Cas, Get
from faults.kinds import JoinAtWrongAddress
from tests.plans import plan

REFUSED = Response(Outcome.FAILED, "bad checksum")
Selector = Callable[[Operation], bool]
PARTS: dict[str, Selector] = {
    "n3 ": lambda op: op.node == "n3" and op.request.access is not Access.WRITE,
    "no new write": lambda op: op.request.access is Access.WRITE and op.request.objects != ("x",),
}
"""Some of the recovery phase's operations, by the words of the result that misses them."""


@pytest.fixture(scope="module")
def evidence() -> Evidence:
    with SimulatedCluster(plan(3, seed=1)) as cluster:
        cluster.put("x", "1")
        cluster.recover()
        return cluster.backend.evidence()


def test_a_whole_recovery_is_valid_and_lists_what_it_did_not_test(evidence: Evidence) -> None:
    result, restart, functions = recovery_checks_pass(evidence)

    assert result.verdict is Verdict.VALID
    assert re.fullmatch(r"\d+ met and \d+ skipped, with the members n1, n2, n3", result.reason)
    assert restart.verdict is functions.verdict is Verdict.SKIPPED
    assert "restart of all nodes" in restart.check
    assert "cas" in functions.reason


@pytest.mark.parametrize("words", PARTS)
def test_a_row_that_was_inconclusive_is_an_error(evidence: Evidence, words: str) -> None:
    history = tuple(op for op in evidence.history if not PARTS[words](op))

    result, *_ = recovery_checks_pass(replace(evidence, history=history))

    assert result.verdict is Verdict.ERROR
    assert words in result.reason


@pytest.mark.parametrize("words", PARTS)
def test_a_row_that_was_refused_is_an_outage(evidence: Evidence, words: str) -> None:
    history = (msgspec.structs.replace(op, response=REFUSED) if PARTS[words](op) else op for op in evidence.history)

    result, *_ = recovery_checks_pass(replace(evidence, history=tuple(history), guarantees={"served_by": "all"}))

    assert result.verdict is Verdict.OUTAGE
    assert words in result.reason


@pytest.mark.parametrize(
    ("record", "words"),
    [(RoundsPlanned(0, 0), "not restarted with all other nodes"), (DigestFailed(0, "n2", "KeyError"), "KeyError")],
)
def test_a_skipped_step_is_an_error(evidence: Evidence, record: Record, words: str) -> None:
    result, *_ = recovery_checks_pass(replace(evidence, timeline=(record, *evidence.timeline)))

    assert result.verdict is Verdict.ERROR
    assert words in result.reason


def test_a_client_function_that_never_succeeds_is_an_error(evidence: Evidence) -> None:
    broken = Operation(0, "n1", Cas("x", "2", 1), Response(Outcome.UNKNOWN, "TypeError"), 0, 0)

    result, *_ = recovery_checks_pass(replace(evidence, history=(broken, broken, broken, *evidence.history)))

    assert result.verdict is Verdict.ERROR
    assert "cas never succeeded in 3 calls (TypeError)" in result.reason


def test_a_test_may_expect_every_call_of_a_function_to_be_refused() -> None:
    with SimulatedCluster(plan(3, seed=1)) as cluster:
        cluster.put("lock", "owner")
        for number in range(20):
            assert not cluster.client("leader").cas("lock", f"rival {number}", 0).ok
        cluster.recover()
        result, *_ = recovery_checks_pass(cluster.backend.evidence())

    assert result.verdict is Verdict.VALID


def test_new_responses_extend_the_deadline_and_repeated_ones_do_not() -> None:
    def unread(evidence: Evidence, nodes: Collection[str], since_s: float) -> list[Request]:
        return [Get(f"key-{min(int(2 * evidence.end_s), 10)}")]

    workload = replace(WORKLOADS["keys"], unread=unread)
    with SimulatedCluster(plan(3, seed=1)) as cluster:
        cluster.wait_for_leader()
        with pytest.raises(RecoveryError, match="did not serve get key-10"):
            RecoveryAttempt(cluster.backend, workload, new_recovery(cluster.backend, workload), timeout_s=1).run()


def test_a_bare_majority_that_cannot_write_names_the_paused_node() -> None:
    with SimulatedCluster(plan(3, seed=1)) as cluster:
        leader = cluster.wait_for_leader()
        follower, paused = cluster.others(leader)
        cluster.restart(follower)
        cluster.recover()
        evidence = cluster.backend.evidence()
    write = next(op for op in reversed(evidence.history) if op.request.access is Access.WRITE)
    at_s = evidence.end_s
    refused = msgspec.structs.replace(write, node=leader, response=REFUSED, invoked_s=at_s, completed_s=at_s)
    records = [record for record in evidence.timeline if not isinstance(record, Converged)]
    timeline = (BareMajority(at_s, at_s, (leader, follower)), *records)

    result, *_ = recovery_checks_pass(replace(evidence, history=(*evidence.history, refused), timeline=timeline))

    running = " and ".join(sorted([leader, follower]))
    assert f"with {paused} paused by the bench, {running} acknowledged no write" in result.reason


def test_a_write_that_would_take_a_pause_is_skipped_if_pauses_are_left_out() -> None:
    with SimulatedCluster(plan(3, seed=1), left_out={"pause", "applied_index"}) as cluster:
        follower = cluster.restart(cluster.others(cluster.wait_for_leader())[0])
        cluster.recover()
        evidence = cluster.backend.evidence()

    assert not list(evidence.records(BareMajority))
    states = {row.subject: row.state for row in recovery_checks(evidence) if row.check is RecoveryCheck.WRITE}
    assert states[follower] is CheckState.SKIPPED


@pytest.mark.parametrize("left_out", ["kill", "full_restart"])
def test_a_stuck_cluster_is_not_killed_if_that_is_left_out(left_out: str) -> None:
    workload = replace(WORKLOADS["keys"], unread=lambda *_: [Get("never enough")])
    settings = Settings(outage_after_s=1, node=NodeSettings(heartbeat_timeout_s=0.2, election_timeout_s=0.2))
    with SimulatedCluster(Plan(nodes=("n1",), members=("n1",), settings=settings), left_out={left_out}) as cluster:
        assert not RecoveryPhase(cluster.backend, cluster.injector, workload).run()
        assert not list(select(cluster.timeline, Stopped))


def test_the_reads_of_a_node_that_had_served_all_do_not_extend_the_deadline() -> None:
    def unread(evidence: Evidence, nodes: Collection[str], since_s: float) -> list[Request]:
        if set(nodes) == {"n1"} and since_s + 0.7 < evidence.end_s < since_s + 5:
            return [Get(f"key-{evidence.end_s}")]
        return [Get("never enough")] if set(nodes) == {"n3"} else []

    workload = replace(WORKLOADS["keys"], unread=unread)
    with SimulatedCluster(plan(3, seed=1)) as cluster:
        cluster.wait_for_leader()
        began = new_recovery(cluster.backend, workload)
        with pytest.raises(RecoveryError):
            RecoveryAttempt(cluster.backend, workload, began, timeout_s=1).run()
        assert cluster.now_s < began.at_s + 5


@pytest.mark.parametrize(("nodes", "has_failed", "compares"), [(3, False, True), (3, True, False), (1, False, False)])
def test_neither_a_failed_run_nor_a_single_node_has_its_copies_compared(
    nodes: int, has_failed: bool, compares: bool
) -> None:
    with SimulatedCluster(plan(nodes, seed=1)) as cluster:
        began = msgspec.structs.replace(new_recovery(cluster.backend, WORKLOADS["keys"]), is_short=has_failed)
        RecoveryAttempt(cluster.backend, WORKLOADS["keys"], began).run()
        assert any(select(cluster.timeline, ReplicasCompared)) == compares


def test_a_member_with_a_wrong_address_is_added_again() -> None:
    with SimulatedCluster(plan(3, seed=1)) as cluster:
        cluster.wait_for_leader()
        cluster.begin(JoinAtWrongAddress("follower", for_s=1))
        cluster.wait(2)
        RecoveryPhase(cluster.backend, cluster.injector).run()
        assert service_recovers(cluster.backend.evidence()).verdict is Verdict.VALID


def test_a_dump_of_stuck_threads_gets_a_healthy_one_to_compare_with(monkeypatch: pytest.MonkeyPatch) -> None:
    dumps: list[DumpReason] = []
    with SimulatedCluster(plan(3, seed=1)) as cluster:
        monkeypatch.setattr(cluster.backend.stacks, "dump", dumps.append)
        cluster.timeline.record(StacksDumped(cluster.now_s, "n1", DumpReason.OUTAGE))
        cluster.recover()
    assert dumps == [DumpReason.HEALTH]
