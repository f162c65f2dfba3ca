"""Monotonic reads, atomic batch reads and exactly-once retries."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

import msgspec
import pytest

from bench.backends.simulated.backend import SimulatedCluster
from bench.core.evidence import Evidence
from bench.core.operations import Operation, Outcome, Response
from bench.core.timeline import (
    Exited,
    Killed,
    Record,
    ShutDown,
    Started,
)
from bench.core.verdict import Verdict
from bench.workloads.key_value.requests import Cas, Delete, DeleteAll, Freshness, Item, Put, SetAll
from bench.workloads.key_value.sessions import (
    batch_reads_are_atomic,
    reads_never_go_back,
    stale_reads_were_written,
)
from faults.kinds import (
    ClockDrift,
    MessageFaults,
)
from node.machine.kv import Batch, Command, KeyValueStore, Result
from tests.unit.bench.cases import assert_recovered, run_with_recovery, under_random_faults
from tests.unit.bench.operations import (
    LOST,
    MISMATCH,
    as_evidence,
    done,
    fresh,
    operation,
    read,
    read_all,
    violation_in,
)
from tests.unit.bench.records import active
from tools.fuzz_node.cases import case_of

FIRST, SECOND = done(1, Put("k", "a"), 5), done(2, Put("k", "b"), 7)
SEEDS = 100
CHECKS = (reads_never_go_back, batch_reads_are_atomic)


# Monotonic reads


def test_a_newer_value_with_a_lower_index_is_not_called_an_older_one() -> None:
    history = [FIRST, read(2, "k", "a"), done(3, Put("k", "b"), 2), read(4, "k", "b")]
    assert reads_never_go_back(as_evidence(history)).verdict is not Verdict.INVALID


def test_older_value_after_a_newer_one_is_detected() -> None:
    result = reads_never_go_back(as_evidence([FIRST, SECOND, read(3, "k", "b"), read(4, "k", "a")]))
    assert result.verdict is Verdict.INVALID
    assert "n1 returned a value written at index 7, then one last valid at index 6" in result.reason


def test_older_value_of_another_key_is_detected() -> None:
    other = done(1.5, Put("x", "new"), 6), done(0.5, Put("x", "old"), 4)
    result = reads_never_go_back(as_evidence([FIRST, SECOND, *other, read(3, "k", "b"), read(4, "x", "old")]))
    assert result.verdict is Verdict.INVALID


def test_vanished_key_is_detected() -> None:
    assert reads_never_go_back(as_evidence([FIRST, read(3, "k", "a"), read(4, "k", None)])).verdict is Verdict.INVALID


GONE_BACK = [FIRST, SECOND, read(3, "k", "b"), read(4, "k", "a")]
EXCUSES: dict[str, tuple[list[Operation], list[Record]]] = {
    "another node": ([FIRST, SECOND, read(3, "k", "b"), read(4, "k", "a", node="n2")], []),
    "at the same time": ([FIRST, SECOND, read(3, "k", "b"), read(3.05, "k", "a")], []),
    "restarted": (GONE_BACK, [Killed(3.5, "n1")]),
    "restarted amid a read": (GONE_BACK, [Started(4.05, "n1")]),
    "a value that was written twice": ([*GONE_BACK, done(0.5, Put("k", "b"), 3)], []),
    "a value with an unknown index": ([FIRST, operation(2, Put("k", "b"), LOST), *GONE_BACK[2:]], []),
    "a key that may have been deleted": (
        [FIRST, operation(2, Delete("k"), LOST), read(3, "k", "a"), read(4, "k", None)],
        [],
    ),
    "another's restart": ([FIRST, SECOND, read(3, "k", "a"), read(4, "k", "b")], []),
}


@pytest.mark.parametrize("why", EXCUSES)
def test_inconclusive_reads_are_valid(why: str) -> None:
    history, timeline = EXCUSES[why]
    assert reads_never_go_back(as_evidence(history, timeline)).verdict is Verdict.VALID


def test_the_restart_of_one_node_excuses_no_other() -> None:
    timeline = [Killed(3.5, "n2")]
    assert reads_never_go_back(as_evidence(GONE_BACK, timeline)).verdict is Verdict.INVALID


# Atomic batch reads

BATCHES = [
    done(1, SetAll((Item("x", "a"), Item("y", "a"))), 5),
    done(2, SetAll((Item("x", "b"), Item("y", "b"))), 7),
]


@pytest.mark.parametrize("values", [{"x": "a", "y": "b"}, {"x": "b", "y": "a"}, {"x": "a", "y": None}])
def test_partial_batch_is_detected(values: dict[str, str | None]) -> None:
    result = batch_reads_are_atomic(as_evidence([*BATCHES, read_all(3, values)]))
    assert result.verdict is Verdict.INVALID
    assert result.anomaly == "fractured read"


@pytest.mark.parametrize("values", [{"x": "a", "y": "a"}, {"x": "b", "y": "b"}, {"x": None, "y": None}])
def test_whole_stale_batch_is_valid(values: dict[str, str | None]) -> None:
    verdict = Verdict.VALID if values["x"] else Verdict.SKIPPED
    assert batch_reads_are_atomic(as_evidence([*BATCHES, read_all(3, values)])).verdict is verdict


def test_later_write_that_reuses_an_index_does_not_blame_a_read() -> None:
    history = [BATCHES[0], done(2, Put("x", "b"), 6), read_all(3, {"x": "b", "y": "a"}), done(4, Put("y", "c"), 6)]
    assert batch_reads_are_atomic(as_evidence(history)).verdict is Verdict.VALID


def test_possible_deletion_explains_a_partial_batch() -> None:
    maybe = operation(2.5, DeleteAll((Item("x"),)), LOST)
    assert (
        batch_reads_are_atomic(as_evidence([*BATCHES, maybe, read_all(3, {"x": None, "y": "b"})])).verdict
        is Verdict.VALID
    )


# Exactly-once retries

RETRIED = Put("k", "a", client_id="me", sequence=1)


def test_reappearing_retried_write_is_detected() -> None:
    history = [done(1, RETRIED, 5, attempts=2), SECOND, fresh(3, "k", "b"), fresh(4, "k", "a")]
    assert violation_in(as_evidence(history))


def test_visible_refused_retry_is_detected() -> None:
    refused = operation(2, Cas("k", "b", 0, client_id="me", sequence=2), MISMATCH, attempts=2)
    assert not violation_in(as_evidence([FIRST, refused, read(3, "k", "a")]))
    assert violation_in(as_evidence([FIRST, refused, read(3, "k", "b")]))


@pytest.mark.parametrize(
    "history",
    [
        [done(1, RETRIED, 5, attempts=2), fresh(1.5, "k", "a"), SECOND],
        [done(1, RETRIED, 5, attempts=2), SECOND, read(3, "k", "a")],
        [done(1, RETRIED, 5, attempts=2), SECOND, done(3, Put("k", "a"), 9), fresh(4, "k", "a")],
        [operation(1, RETRIED, LOST, attempts=2), SECOND, fresh(4, "k", "a")],
    ],
    ids=["not overwritten", "a stale read", "written by another too", "unknown"],
)
def test_history_without_proof_of_a_duplicate_passes(history: list[Operation]) -> None:
    assert not violation_in(as_evidence(history))


def test_history_without_reads_is_skipped() -> None:
    refused = operation(1, Put("k", "a"), Response(Outcome.FAILED, "not leader"))
    assert {check(as_evidence([refused])).verdict for check in CHECKS} == {Verdict.SKIPPED}


# Stores with bugs


APPLY = KeyValueStore.apply


def test_store_that_applies_half_a_batch_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    def half(store: KeyValueStore, index: int, command: Command) -> Result:
        if isinstance(command.operation, Batch) and index % 5 == 0:
            command = msgspec.structs.replace(command, operation=Batch(command.operation.operations[:1]))
        return APPLY(store, index, command)

    monkeypatch.setattr(KeyValueStore, "apply", half)
    assert batch_reads_are_atomic(under_random_faults("batches", seed=1)).verdict is Verdict.INVALID


def test_store_without_deduplication_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    def again(store: KeyValueStore, index: int, command: Command) -> Result:
        return APPLY(store, index, msgspec.structs.replace(command, sequence=0))

    monkeypatch.setattr(KeyValueStore, "apply", again)
    assert any(violation_in(evidence_of(seed)) for seed in range(SEEDS))


def evidence_of(seed: int) -> Evidence:
    case = case_of(seed, 5)
    cluster = SimulatedCluster(case.plan)
    with cluster.backend.opened():
        run_with_recovery(cluster, case)
        assert_recovered(cluster)
    return cluster.backend.evidence()


def test_linearizable_read_is_fresh_despite_drift() -> None:
    fast = active(ClockDrift("n2", 10.0), 0.5)
    history = [done(1, RETRIED, 5, attempts=2), SECOND, fresh(4, "k", "a")]
    assert violation_in(as_evidence(history, fast))


NOISE = active(MessageFaults(duplication=0.5), 0.5)


@pytest.mark.parametrize(
    "restart",
    [Killed, Started, ShutDown, partial(Exited, exit_code=1)],
    ids=["killed", "started", "shut down", "exited"],
)
def test_any_kind_of_restart_allows_older_reads(restart: Callable[[float, str], Record]) -> None:
    assert reads_never_go_back(as_evidence(GONE_BACK, [restart(3.5, "n1")])).verdict is Verdict.VALID


def test_duplicated_request_may_bring_a_value_back() -> None:
    assert reads_never_go_back(as_evidence(GONE_BACK, NOISE)).verdict is Verdict.SKIPPED


def test_write_rejected_during_noise_may_apply() -> None:
    refused = operation(1, RETRIED, Response(Outcome.FAILED, "no leader"), attempts=2)
    assert not violation_in(as_evidence([refused, fresh(3, "k", "a")], NOISE))


def test_lease_read_proves_a_duplicate_only_with_bounded_drift() -> None:
    history = [done(1, RETRIED, 5, attempts=2), SECOND, read(4, "k", "a", by=Freshness.LEASE)]
    fast = active(ClockDrift("n2", 10.0), 0.5)
    assert violation_in(as_evidence(history))
    assert not violation_in(as_evidence(history, fast))


@pytest.mark.parametrize(
    ("rival", "is_wrong"),
    [
        ([done(3, Cas("k", "y", 0), 7)], True),
        ([operation(3, Cas("k", "y", 0), LOST), read(4, "k", "y")], True),
        ([operation(3, Cas("k", "y", 0), LOST), read(4, "k", "x")], False),
        ([done(3, Cas("k", "y", 6), 7)], False),
        ([operation(2.5, Delete("k"), LOST), done(3, Cas("k", "y", 0), 7)], False),
    ],
)
def test_a_stale_read_must_not_show_a_cas_that_lost(rival: list[Operation], is_wrong: bool) -> None:
    history = [operation(1, Cas("k", "x", 0), LOST), read(2, "k", "x", "n2"), *rival]
    result = violation_in(as_evidence(history))
    assert (result is not None) is is_wrong
    assert result is None or result.anomaly == "dirty read"


def test_a_stale_read_must_not_show_a_later_write() -> None:
    result = stale_reads_were_written(as_evidence([read(1, "k", "b"), SECOND]))
    assert result.anomaly == "read of an unwritten value"


# The comparison of replicas


def three_writes(*, has_indexes: bool) -> list[Operation]:
    requests = Put("k", "old"), Put("k", "new"), Put("x", "later")
    return [
        operation(index, request, Response(Outcome.OK, modify_index=index if has_indexes else None))
        for index, request in enumerate(requests, 1)
    ]


@pytest.mark.parametrize("has_indexes", [True, False])
def test_a_replica_that_has_skipped_a_write_differs_from_the_others(*, has_indexes: bool) -> None:
    reads = [read(4, "x", "later", "n2"), read_all(5, {"x": "later", "k": "old"}, "n2")]
    reads.append(read_all(6, {"x": "later", "k": "new"}, "n1"))
    result = batch_reads_are_atomic(as_evidence([*three_writes(has_indexes=has_indexes), *reads]))
    assert result.reason.startswith("replicas differ: n2 returned a value of 'x'")
    assert result.reason.endswith("so it has skipped a write, unlike n1")


@pytest.mark.parametrize("has_indexes", [True, False])
def test_a_replica_that_is_only_late_does_not_differ(*, has_indexes: bool) -> None:
    reads = [read(4, "x", None, "n2"), read_all(5, {"x": None, "k": "old"}, "n2")]
    evidence = as_evidence([*three_writes(has_indexes=has_indexes), *reads])
    assert {check(evidence).verdict for check in CHECKS} == {Verdict.VALID}


def test_without_indexes_single_reads_show_a_skipped_write_too() -> None:
    reads = [read(4, "x", "later", "n2"), read(5, "k", "old", "n2")]
    result = reads_never_go_back(as_evidence([*three_writes(has_indexes=False), *reads]))
    assert "n2 returned a value written at 3.0000, then one last valid at 2.1000" in result.reason


def test_without_indexes_writes_that_overlap_may_be_in_either_order() -> None:
    *earlier, later = three_writes(has_indexes=False)
    overlapping = msgspec.structs.replace(later, invoked_s=2.05, client=1)
    evidence = as_evidence([*earlier, overlapping, read_all(5, {"x": "later", "k": "old"})])
    assert batch_reads_are_atomic(evidence).verdict is Verdict.VALID
