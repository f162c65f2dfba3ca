"""The checks of eventual consistency, each anomaly with its twin, and the final reads."""

from __future__ import annotations

from dataclasses import replace
from random import Random

import pytest

from bench.backends.live.capabilities import unsupported_here
from bench.core.operations import Leave, Operation, Outcome, Response
from bench.core.timeline import BenchFroze, FaultBegan, FaultEnded, Started
from bench.core.verdict import Verdict
from bench.scenarios import test_basics, test_extended
from bench.systems.spec import SystemSpec
from bench.workloads import supported_workloads
from bench.workloads.eventual import EVENTUAL, newer_writes_win
from bench.workloads.key_value.requests import NO_KEY, Delete, Get, Put
from faults.kinds import ClockJump
from tests.runs import marker_of
from tests.unit.bench.operations import LOST, as_evidence, checks_of, done, operation, read

A, B = done(1, Put("x", "a"), 1), done(2, Put("x", "b"), 2, "n2")
STARTS = (Started(0, "n1"), Started(0, "n2"))
MAYBE = operation(1, Put("x", "a"), LOST)


def reads(at_s: float, *values: str | None) -> list[Operation]:
    return [read(at_s, "x", value, f"n{number}") for number, value in enumerate(values, 1)]


def problems(history: list[Operation], verdict: Verdict) -> dict[str, str]:
    results = [check(as_evidence(history, STARTS)) for check in checks_of(EVENTUAL)]
    return {result.check: result.reason for result in results if result.verdict is verdict}


@pytest.mark.parametrize(
    ("history", "check", "text"),
    [
        ([A, B, *reads(30, "a", "b")], "replicas_agree", "n1 read 'a' and n2 read 'b'"),
        ([A, *reads(30, "a", None)], "replicas_agree", "n2 read no value"),
        ([MAYBE, *reads(30, "a", None)], "replicas_agree", "the replicas of x still differ 29 s after its last write"),
        ([A, *reads(30, None, None)], "writes_survive_eventually", "x = 'a' was acknowledged by n1 at 1.1000, but n1"),
        ([A, *reads(3, "a"), *reads(30, None, None)], "writes_survive_eventually", "still read no value"),
        ([A, *reads(3, "c"), *reads(30, "a", "a")], "stale_reads_were_written", "which no client wrote"),
    ],
)
def test_an_anomaly_is_named(history: list[Operation], check: str, text: str) -> None:
    found = problems(history, Verdict.INVALID) | (outages := problems(history, Verdict.OUTAGE))
    assert bool(outages) == (check == "replicas_agree")
    assert list(found) == [check]
    assert text in found[check]


@pytest.mark.parametrize(
    "history",
    [
        [A, B, *reads(30, "a", "b"), *reads(31, "b", "b")],
        [A, B, *reads(3, "b", "b"), *reads(4, "a", "a")],
        [A, *reads(30, None, None), *reads(31, "a", "a")],
        [A, operation(2, Put("x", "c"), LOST), *reads(30, "c", "c")],
        [A, operation(2, Put("y", "c"), LOST), *reads(30, "a"), read(30, "y", None)],
        [A, operation(0, Leave("n2"), Response(Outcome.OK)), *reads(30, "a", None)],
    ],
)
def test_stale_reads_and_any_winner_of_a_conflict_pass(history: list[Operation]) -> None:
    assert {*problems(history, Verdict.VALID), "newer_writes_win"} == {check.__name__ for check in checks_of(EVENTUAL)}
    assert problems(history, Verdict.SKIPPED).keys() == {"newer_writes_win"}


@pytest.mark.parametrize(
    "history",
    [
        [A],
        [A, B, *reads(3, "a", "b")],
        [A, *reads(3, None, None)],
        [A, *reads(1.5, "a", "a"), B],
        [A, done(2, Put("y", "b"), 2), *reads(30, "a", "a"), read(30, "y", "b")],
    ],
)
def test_early_or_missing_reads_decide_nothing(history: list[Operation]) -> None:
    assert not problems(history, Verdict.INVALID) | problems(history, Verdict.OUTAGE)
    assert "the final reads got stuck" in " ".join(problems(history, Verdict.UNKNOWN).values())


@pytest.mark.parametrize("consistency", ["linearizable", "linearizable-writes", "eventual"])
def test_a_store_gets_nothing_that_needs_more_consistency_than_it_claims(consistency: str) -> None:
    system = f"etcd@consistency={consistency}"
    workloads = {workload.name for workload in supported_workloads(SystemSpec.parse(system).definition)}
    assert workloads & {"keys", "mixed", "eventual"} == (
        {"keys", "mixed"} if consistency == "linearizable" else {"eventual"}
    )
    without = unsupported_here(SystemSpec.parse(system))
    assert without.isdisjoint(marker_of(test_basics.test_kill_leader)["needs"])
    assert without.isdisjoint(test_extended.CONSISTENT) is (consistency != "eventual")


def test_the_final_reads_repeat_until_all_nodes_have_the_write_and_once_more() -> None:
    history = [A]
    for responses in reads(2, None, None), reads(3, "a", None), reads(4, "a", "a"), reads(5, "a", "a"):
        assert EVENTUAL.unread(as_evidence(history, STARTS), ["n1"], 2) == [Get("x")]
        history += responses
    assert EVENTUAL.unread(as_evidence(history, STARTS), ["n1"], 2) == []


LATER, SOON, DELETED = done(5, Put("x", "c"), 3), done(1.2, Put("x", "c"), 3), done(3, Delete("x"), 2)
RECOVERIES = {
    # The history, the final value, and the verdict.
    "older write": ([A, LATER], "a", "INVALID"),
    "newer write": ([A, LATER], "c", "VALID"),
    "another node's write": ([A, B, LATER], "b", "VALID"),
    "write that timed out": ([MAYBE, LATER], "a", "SKIPPED"),
    "overwrite that timed out": ([A, operation(5, Put("x", "c"), LOST)], "a", "SKIPPED"),
    "retried write": ([MAYBE, done(2, Put("x", "a"), 2), LATER], "a", "SKIPPED"),
    "value written again": ([A, LATER, done(7, Put("x", "a"), 4)], "a", "VALID"),
    "overlapping writes": ([A, done(1.05, Put("x", "c"), 2)], "a", "SKIPPED"),
    "possible tie": ([A, SOON], "a", "UNKNOWN"),
    "deleted key returns": ([A, DELETED], "a", "INVALID"),
    "deleted key stays deleted": ([A, DELETED], None, "VALID"),
    "older deletion": ([A, DELETED, LATER], None, "INVALID"),
    "deletion of a value that its node had": ([B, read(3, "x", "b"), done(5, Delete("x"), 3)], "b", "INVALID"),
    "deletion of a value that its node may lack": ([B, done(5, Delete("x"), 3)], "b", "SKIPPED"),
}


@pytest.mark.parametrize("name", RECOVERIES)
def test_a_write_must_not_lose_to_an_earlier_one_of_its_node(name: str) -> None:
    history, value, verdict = RECOVERIES[name]
    assert newer_writes_win(as_evidence([*history, *reads(30, value, value)])).verdict == verdict


@pytest.mark.parametrize(
    ("name", "verdict"),
    [
        ("another node's write", "INVALID"),
        ("possible tie", "INVALID"),
        ("newer write", "VALID"),
        ("overlapping writes", "SKIPPED"),
        ("write that timed out", "SKIPPED"),
    ],
)
def test_a_linearizable_write_must_not_lose_to_any_earlier_one(name: str, verdict: str) -> None:
    history, value, _ = RECOVERIES[name]
    evidence = as_evidence([*history, *reads(30, value, value)])
    assert newer_writes_win(replace(evidence, guarantees={"consistency": "linearizable-writes"})).verdict == verdict


def test_an_overwrite_gets_time_to_spread() -> None:
    assert newer_writes_win(as_evidence([A, LATER, *reads(6, "a", "a")])).verdict is Verdict.UNKNOWN


def test_a_deletion_that_found_no_key_may_still_win() -> None:
    refused = operation(3, Delete("x"), Response(Outcome.FAILED, NO_KEY), "n2")
    assert not problems([A, refused, *reads(30, None, None)], Verdict.INVALID)


@pytest.mark.parametrize(
    ("since_s", "until_s", "offset_s", "verdict"),
    [(4, 6, -30, "SKIPPED"), (0, 0.5, 30, "SKIPPED"), (0, 0.5, -30, "INVALID"), (6, 7, 30, "INVALID")],
)
def test_writes_are_ordered_only_while_clocks_are_true(
    since_s: float, until_s: float, offset_s: int, verdict: str
) -> None:
    jump = ClockJump("n2", offset_s)
    timeline = [FaultBegan(since_s, 1, jump, ("n2",)), FaultEnded(until_s, 1, ("n2",))]
    assert newer_writes_win(as_evidence([A, LATER, *reads(30, "a", "a")], timeline)).verdict == verdict


@pytest.mark.parametrize("overwrite", [SOON, LATER])
def test_the_final_reads_stop_waiting_for_an_overwrite_only_after_a_possible_tie(overwrite: Operation) -> None:
    evidence = as_evidence([A, overwrite, *(read(at_s, "x", "a") for at_s in range(6, 16))], [Started(0, "n1")])
    assert EVENTUAL.unread(evidence, ["n1"], 6) == ([] if overwrite is SOON else [Get("x")])


@pytest.mark.parametrize("option", ["", "@workload=eventual"])
def test_clients_delete_if_the_store_can(option: str) -> None:
    deleting = supported_workloads(SystemSpec.parse(f"etcd@consistency=eventual{option}").definition)[0]
    for workload in (EVENTUAL, deleting):
        requests = [next(client := workload.generator(0, Random(0)))]
        for at_s in range(200):
            requests.append(client.send(done(at_s, requests[-1], at_s)))
        assert any(isinstance(request, Delete) for request in requests) == (workload is deleting)


@pytest.mark.parametrize("values", [("a", None), (None, None)])
@pytest.mark.parametrize(("read_s", "is_violation"), [(30, False), (40, True)])
def test_the_replicas_get_their_time_after_a_freeze(
    values: tuple[str | None, ...], read_s: float, is_violation: bool
) -> None:
    evidence = as_evidence([A, *reads(read_s, *values)], (*STARTS, BenchFroze(29, 2, 27)))
    assert any(check(evidence).verdict.is_violation for check in checks_of(EVENTUAL)) is is_violation
