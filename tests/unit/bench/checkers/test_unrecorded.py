"""The doubt that another client casts on a violation reaches only the keys that the test has named."""

from dataclasses import replace

import pytest

from bench.backends.simulated.backend import SimulatedCluster
from bench.checkers.crashes import no_node_crashes
from bench.core.evidence import Evidence
from bench.core.operations import Invoke, Operation, Outcome, Response
from bench.core.timeline import Exited, KeysExposed, KeysShared, Record, UnrecordedRequest
from bench.core.verdict import CheckResult, Verdict, by_precedence
from bench.core.workload import Rate
from bench.runs.checking import check_all
from bench.workloads.key_value import STALE_READS
from bench.workloads.key_value.requests import Cas, Delete, Freshness, Get, GetAll, Put
from bench.workloads.log import LOG_WORKLOAD, Append, Read
from tests.plans import plan
from tests.unit.bench.operations import CLIENTS, as_evidence
from tests.unit.bench.workloads.key_value.histories import MISMATCH, at, done, linearizable_read, stale_read

OLD = done(10, Put("k", "old"), 4)
NEW = done(20, Put("k", "new"), 6)


def other_client(at_s: float) -> list[Record]:
    return [KeysExposed(at_s, ("k", "theirs"))]


def read_with_index(at_s: float, value: str, index: int) -> Operation:
    response = Response(Outcome.OK, result=value, modify_index=index)
    return at(at_s, Get("k", Freshness.LINEARIZABLE), response, node="n2")


def worst_result(history: list[Operation], timeline: list[Record]) -> CheckResult:
    results = check_all(CLIENTS[::-1], as_evidence(history, timeline))
    return by_precedence(results)[0]


@pytest.mark.parametrize(
    ("last", "timeline"),
    [
        pytest.param(linearizable_read(30, "theirs"), other_client(25), id="their value"),
        pytest.param(stale_read(30, "theirs"), other_client(5), id="their old value, in a stale read"),
        pytest.param(linearizable_read(30, None), other_client(25), id="their deletion"),
        pytest.param(read_with_index(30, "old", 7), other_client(25), id="the old value, written again"),
        pytest.param(at(30, Cas("k", "newer", 6), MISMATCH), other_client(25), id="a refused compare-and-set"),
        pytest.param(done(30, Delete("theirs"), 9), other_client(5), id="the deletion of their key"),
    ],
)
def test_a_violation_that_they_could_explain_is_an_error(last: Operation, timeline: list[Record]) -> None:
    assert worst_result([OLD, NEW, last], []).verdict is Verdict.INVALID
    result = worst_result([OLD, NEW, last], timeline)
    assert result.verdict is Verdict.ERROR
    assert "cluster.share_keys(" in result.reason


def test_a_shared_key_is_skipped() -> None:
    timeline = [*other_client(25), KeysShared(26, ("k*",))]
    results = check_all(CLIENTS, Evidence((OLD, NEW, linearizable_read(30, None)), {}, tuple(timeline)))
    assert {result.verdict for result in results} <= {Verdict.VALID, Verdict.SKIPPED}
    assert "'k'" in next(result.reason for result in results if result.check == "keys_of_other_clients")


def test_a_tool_under_up_may_have_changed_any_key() -> None:
    result = worst_result([OLD, NEW, linearizable_read(30, None)], [UnrecordedRequest(25, "n1")])
    assert result.verdict is Verdict.ERROR
    assert "`replay`" in result.reason


@pytest.mark.parametrize(
    ("request_s", "status", "verdict"), [(25, 0, Verdict.ERROR), (35, 0, Verdict.CRASH), (25, 1, Verdict.CRASH)]
)
def test_a_tool_under_up_may_have_stopped_a_node(request_s: float, status: int, verdict: Verdict) -> None:
    evidence = as_evidence([OLD], [UnrecordedRequest(request_s, "n1"), Exited(30, "n2", exit_code=status)])
    assert by_precedence(check_all([no_node_crashes], evidence))[0].verdict is verdict


def test_the_doubt_begins_with_what_was_seen() -> None:
    history = [OLD, NEW, linearizable_read(30, "old")]
    assert worst_result(history, other_client(25)).reason.startswith(worst_result(history, []).reason)


def test_a_call_that_no_workload_knows_may_write_anything() -> None:
    increment = at(25, Invoke("incr", ("k",)), Response(Outcome.OK, result=1))
    result = worst_result([OLD, NEW, increment, linearizable_read(30, "1")], [])
    assert result.verdict is Verdict.ERROR


@pytest.mark.parametrize(("key", "verdict"), [("k", Verdict.SKIPPED), ("other", Verdict.INVALID)])
def test_an_eventual_store_leaves_them_only_their_keys(key: str, verdict: Verdict) -> None:
    evidence = Evidence((OLD, stale_read(30, "theirs")), {}, (KeysShared(5, (key,)),))
    assert by_precedence(check_all([STALE_READS.check], evidence))[0].verdict is verdict


@pytest.mark.parametrize(
    ("reads", "other_s"),
    [
        pytest.param([linearizable_read(30, "old")], 35, id="they came after the read"),
        pytest.param([read_with_index(30, "old", 4)], 25, id="the index is the old write's"),
    ],
)
def test_a_violation_that_they_cannot_explain_stays(reads: list[Operation], other_s: float) -> None:
    result = worst_result([OLD, NEW, *reads], other_client(other_s))
    assert result.verdict is Verdict.INVALID
    assert "stale read: " in result.reason


def read_of_their_key(at_s: float) -> Operation:
    return at(at_s, Get("counter", Freshness.LINEARIZABLE), Response(Outcome.OK, result="7", modify_index=9))


def read_of_both_keys(at_s: float, ours: str) -> Operation:
    return at(at_s, GetAll(("k", "counter")), Response(Outcome.OK, result={"k": ours, "counter": "7"}))


@pytest.mark.parametrize("read", [read_of_their_key(30), read_of_both_keys(30, "new")])
def test_a_key_that_only_they_write_is_left_out_with_a_record(read: Operation) -> None:
    evidence = Evidence((OLD, NEW, read, linearizable_read(35, "new")), {}, tuple(other_client(5)))
    results = {result.check: result for result in check_all(CLIENTS, evidence)}
    assert {results[check.__name__].verdict for check in CLIENTS} <= {Verdict.VALID, Verdict.SKIPPED}
    assert results["linearizable"].verdict is Verdict.VALID
    assert results["keys_of_other_clients"].verdict is Verdict.SKIPPED
    assert "reads of 'counter'" in results["keys_of_other_clients"].reason


@pytest.mark.parametrize(
    ("reads", "other_s"),
    [
        pytest.param([read_of_their_key(30)], 35, id="they came after the read"),
        pytest.param([read_of_their_key(30), read_with_index(35, "old", 4)], 5, id="another key is stale"),
    ],
)
def test_a_key_that_only_they_write_hides_no_violation(reads: list[Operation], other_s: float) -> None:
    assert worst_result([OLD, NEW, *reads], other_client(other_s)).verdict is Verdict.INVALID


def test_a_batch_read_is_still_checked_for_the_keys_of_the_bench() -> None:
    evidence = Evidence((OLD, NEW, read_of_both_keys(30, "theirs")), {}, tuple(other_client(25)))
    results = check_all(CLIENTS, evidence)
    assert any(result.verdict is Verdict.ERROR for result in results)


@pytest.mark.parametrize(("position", "verdict"), [(1, Verdict.INVALID), (2, Verdict.ERROR)])
def test_they_can_add_an_entry_to_a_log_but_not_replace_one(position: int, verdict: Verdict) -> None:
    append = at(10, Append("ours"), Append("ours").response_to(1, ()))
    read = at(20, Read(position), Read(position).response_to([(position, "theirs")], ()))
    results = check_all(LOG_WORKLOAD.checks, Evidence((append, read), {}, tuple(other_client(15))))
    assert by_precedence(results)[0].verdict is verdict


@pytest.mark.parametrize("workload", ["mixed", "register", "batches", "append"])
@pytest.mark.parametrize(("seed", "is_shared"), [(0, False), (1, True), (2, True)])
def test_a_correct_cluster_is_not_invalid_if_one_of_its_clients_goes_unrecorded(
    workload: str, seed: int, is_shared: bool
) -> None:
    with SimulatedCluster(plan(3, seed=seed)) as cluster:
        with cluster.run_clients(workload, rate=Rate(0.05)):
            cluster.wait(1)
            with cluster.network.isolated("leader"):
                cluster.wait(3)
        cluster.recover()
    evidence = cluster.backend.evidence()
    keys = tuple({key for op in evidence.history if op.client == 0 for key in op.request.objects})
    timeline = [*evidence.timeline, KeysShared(0, keys) if is_shared else KeysExposed(0, keys)]
    history = tuple(op for op in evidence.history if op.client != 0)

    results = check_all(CLIENTS, replace(evidence, history=history, timeline=tuple(timeline)))

    assert by_precedence(results)[0].verdict in ((Verdict.VALID, Verdict.SKIPPED) if is_shared else (Verdict.ERROR,))
