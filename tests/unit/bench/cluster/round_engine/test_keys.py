"""The load's writers on a store in memory: the loss or repetition of a write shows, and the keys stay few."""

import random
from collections.abc import Collection
from types import SimpleNamespace
from typing import cast

import pytest

from bench.cluster.backend.protocol import Backend
from bench.cluster.round_engine.keys import Keys
from bench.core.evidence import Evidence
from bench.core.operations import Operation, Outcome, Request, Response
from bench.core.verdict import Anomaly
from bench.workloads import WORKLOADS
from bench.workloads.key_value.durability import count_verified
from bench.workloads.key_value.requests import MISMATCH, Cas, Delete, Freshness, Get, Put, WriteRequest
from tests.unit.bench.operations import as_evidence, operation, violation_in

REQUESTS = 400
MAX_VALUE_BYTES = 32
WITH_AND_WITHOUT_CAS = pytest.mark.parametrize("functions", [("delete", "cas"), ("delete",)])


class Store:
    """A correct store, except that it loses the write with the number `loses`, and executes `repeats` twice."""

    def __init__(self, *, has_indexes: bool, loses: int, repeats: int) -> None:
        self.keys: dict[str, tuple[str | None, int]] = {}
        self._has_indexes = has_indexes
        self._loses = loses
        self._repeats = repeats
        self._index = 0

    def serve(self, request: Request) -> Response:
        (key,) = request.objects
        value, index = self.keys.get(key, (None, 0))
        if not isinstance(request, WriteRequest):
            return Response(Outcome.OK, result=value, modify_index=index if self._has_indexes and value else None)
        (item,) = request.items
        if item.expected_index not in (None, index):
            return Response(Outcome.FAILED, MISMATCH)
        self._index += 1
        if self._index != self._loses:
            self.keys[key] = (item.value, self._index if item.value else 0)
        if self._index == self._repeats:
            return self.serve(request)
        return Response(Outcome.OK, modify_index=self._index if self._has_indexes else None)


def run_once(functions: Collection[str], *, loses: int = 0, repeats: int = 0) -> Evidence:
    """Return the evidence of one writer, and of a final write and the final reads."""
    supported = {"one_leader", *functions}
    backend = SimpleNamespace(
        supports=supported.__contains__,
        timeline=SimpleNamespace(listeners=[]),
        now_s=0.0,
        max_value_bytes=MAX_VALUE_BYTES,
    )
    writer = Keys(cast("Backend", backend), WORKLOADS["plain"], random.Random(0), large_bytes=600).writer()
    store = Store(has_indexes="cas" in functions, loses=loses, repeats=repeats)
    history: list[Operation] = []

    def send(request: Request) -> Operation:
        history.append(operation(len(history), request, store.serve(request)))
        return history[-1]

    request = next(writer)
    for _ in range(REQUESTS):
        request = writer.send(send(request))
    send(Put("end", "kept"))
    for key in dict.fromkeys(op.request.objects[0] for op in list(history)):
        send(Get(key, Freshness.LINEARIZABLE))
    return as_evidence(history)


def test_large_values_end_at_the_limit_of_the_system() -> None:
    assert max(len(op.request.value) for op in run_once(()).history if isinstance(op.request, Put)) == MAX_VALUE_BYTES


@WITH_AND_WITHOUT_CAS
def test_a_correct_store_passes_with_few_keys_and_nearly_every_write_verified(functions: Collection[str]) -> None:
    evidence = run_once(functions)
    assert violation_in(evidence) is None
    verified, writes = count_verified(evidence)
    assert verified == writes - 1  # No write follows the final one.
    assert len({op.request.objects for op in evidence.history}) < writes / 5


@WITH_AND_WITHOUT_CAS
def test_the_loss_of_any_one_write_shows(functions: Collection[str]) -> None:
    assert [number for number in range(1, 200, 7) if not violation_in(run_once(functions, loses=number))] == []


def test_blind_overwrites_verify_only_the_last_of_them() -> None:
    requests = [Put("k", "a"), Put("k", "b"), Put("end", "kept")]
    history = [operation(at_s, request, Response(Outcome.OK)) for at_s, request in enumerate(requests)]
    history.append(operation(3, Get("k", Freshness.LINEARIZABLE), Response(Outcome.OK, result="b")))
    assert count_verified(as_evidence(history)) == (1, 3)


def test_writers_create_if_absent_and_replace_and_delete_on_a_condition() -> None:
    requests = [op.request for op in run_once(("delete", "cas")).history]
    assert {request.expected_index > 0 for request in requests if isinstance(request, Cas)} == {True, False}
    assert any(isinstance(request, Delete) and request.expected_index for request in requests)


def test_a_conditional_write_that_is_executed_twice_is_called_that() -> None:
    writes = [op.request for op in run_once(("cas",)).history if isinstance(op.request, WriteRequest)]
    number = next(number for number, write in enumerate(writes, 1) if isinstance(write, Cas) and write.expected_index)
    result = violation_in(run_once(("cas",), repeats=number))
    assert result is not None
    assert result.anomaly is Anomaly.DUPLICATE_WRITE
