"""Workloads, retries and pacing."""

from __future__ import annotations

import math
import random
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest

from bench.backends.simulated.backend import SimulatedCluster
from bench.cluster.client import Client
from bench.core.history import History, merge_attempts
from bench.core.operations import (
    Join,
    Leave,
    Operation,
    Outcome,
    Request,
    Response,
    TakeSnapshot,
    Transfer,
    WriteAttempt,
)
from bench.core.workload import ClientState, OpGenerator, Rate, Workload, retrying, until_done
from bench.systems.spec import SystemSpec
from bench.workloads import WORKLOADS, find_workload, make_generator
from bench.workloads.key_value import KEY_VALUE
from bench.workloads.key_value.generators import COUNTER, LIST
from bench.workloads.key_value.requests import Cas, Delete, Get, Item, Put, SetAll, split_by_key
from faults.errors import UserError
from tests.plans import plan

DONE = Response(Outcome.OK, modify_index=7)
LOST = Response(Outcome.UNKNOWN, "ReadTimeout")
REFUSED = Response(Outcome.FAILED, "not leader")
OVERWRITTEN = Response(Outcome.FAILED, "overwritten")
MISMATCH = Response(Outcome.FAILED, "cas mismatch")

SECOND_WRITE = Put("k", "v", client_id="me", sequence=2)


class StubClient:
    """A client that gets a fixed response to every request and records its history."""

    def __init__(self, response: Response) -> None:
        self.history = History()
        self._response = response
        self.client = Client(self._send)

    def _send(self, request: Request) -> Operation:
        return self.history.completed(self.history.invoked(1, "n1", request, 1.0), self._response, 2.0)

    @property
    def parts(self) -> list[Operation]:
        return [part for operation in self.history for part in split_by_key(operation)]


def test_batch_write_splits_into_single_key_operations() -> None:
    stub = StubClient(LOST)
    stub.client.set_all({"a": "1", "b": "2"})
    stub.client.set_all({"a": "3", "b": "4"}, {"a": 0, "b": 7})
    stub.client.delete_all(["a", "b"])
    assert [part.request for part in stub.parts] == [
        Put("a", "1"),
        Put("b", "2"),
        Cas("a", "3", 0),
        Cas("b", "4", 7),
        Delete("a"),
        Delete("b"),
    ]
    assert {(part.response, part.invoked_s, part.completed_s) for part in stub.parts} == {(LOST, 1.0, 2.0)}


def test_batch_read_splits_into_single_key_reads() -> None:
    stub = StubClient(Response(Outcome.OK, result={"a": "1"}))
    assert stub.client.get_all(["a", "b"]).values == {"a": "1"}
    assert [(read.request, read.value) for read in stub.parts] == [(Get("a"), "1"), (Get("b"), None)]


def test_admin_requests_are_recorded_and_have_no_keys() -> None:
    stub = StubClient(DONE)
    stub.client.join("n4")
    stub.client.leave("n4")
    stub.client.transfer("n2")
    stub.client.snapshot()
    requests = [operation.request for operation in stub.history]
    assert requests == [Join("n4"), Leave("n4"), Transfer("n2"), TakeSnapshot()]
    assert not stub.parts


def merged_write(*responses: Response, request: Request = SECOND_WRITE) -> Operation:
    """Record one attempt per response and merge them. Attempt `n` goes to node `n` and takes a second."""
    history = History()
    for number, response in enumerate(responses, 1):
        history.completed(history.invoked(1, f"n{number}", request, 2.0 * number), response, 2.0 * number + 1)
    (operation,) = history
    return operation


def test_attempts_of_a_write_merge_into_one_operation() -> None:
    write = merged_write(LOST, REFUSED, DONE)
    assert write.outcome == Outcome.OK
    assert write.modify_index == 7
    assert write.node == "n3"
    assert write.invoked_s == 2.0
    assert write.completed_s == 7.0
    assert write.merged_attempts == (WriteAttempt("n1", 2.0), WriteAttempt("n2", 4.0), WriteAttempt("n3", 6.0))


def test_write_fails_only_if_every_attempt_fails() -> None:
    assert merged_write(REFUSED, OVERWRITTEN).outcome is Outcome.FAILED
    assert merged_write(LOST, OVERWRITTEN).outcome is Outcome.UNKNOWN
    assert merged_write(LOST, OVERWRITTEN, REFUSED).outcome is Outcome.UNKNOWN


def test_decision_holds_for_all_attempts_in_any_order() -> None:
    assert merged_write(LOST, MISMATCH).outcome is Outcome.FAILED
    assert merged_write(MISMATCH, LOST).outcome is Outcome.FAILED
    assert merged_write(DONE, LOST).outcome is Outcome.OK


def test_attempt_in_flight_leaves_write_unknown() -> None:
    history = History()
    history.completed(history.invoked(1, "n1", SECOND_WRITE, 1.0), REFUSED, 2.0)
    history.invoked(1, "n2", SECOND_WRITE, 3.0)
    (write,) = history
    assert write.outcome == Outcome.UNKNOWN
    assert write.invoked_s == 1.0
    assert write.completed_s == math.inf


@pytest.mark.parametrize("other", [{"client_id": "you"}, {"sequence": 3}, {"key": "l"}])
def test_different_writes_are_not_merged(other: dict[str, Any]) -> None:
    history = History()
    for request in (SECOND_WRITE, msgspec.structs.replace(SECOND_WRITE, **other)):
        history.completed(history.invoked(1, "n1", request, 1.0), DONE, 2.0)
    assert [operation.merged_attempts for operation in history] == [(), ()]


def test_writes_without_client_id_are_not_merged() -> None:
    history = History()
    for _ in range(2):
        history.completed(history.invoked(1, "n1", Put("k", "v"), 1.0), DONE, 2.0)
    assert len(list(history)) == 2


def three_puts(seen: list[Operation]) -> OpGenerator:
    for key in "abc":
        yield Get(key)
        seen.append((yield Put(key, "v")))


def completed(request: Request | None, response: Response) -> Operation:
    assert request is not None
    return Operation(1, "n1", request, response, 1.0, 2.0)


def test_retries_keep_the_sequence_number_and_reads_have_none() -> None:
    seen: list[Operation] = []
    generator = retrying(three_puts(seen), "me")
    read = next(generator)
    assert read == Get("a")
    assert generator.send(completed(read, LOST)) == read
    write = generator.send(completed(read, DONE))
    assert write == Put("a", "v", client_id="me", sequence=1)
    assert [generator.send(completed(write, response)) for response in (LOST, REFUSED, OVERWRITTEN)] == [write] * 3
    read = generator.send(completed(write, DONE))
    assert read == Get("b")
    assert generator.send(completed(read, DONE)) == Put("b", "v", client_id="me", sequence=2)
    assert [(op.outcome, len(op.merged_attempts)) for op in seen] == [(Outcome.OK, 4)]


def test_a_retrying_client_ends_with_its_generator() -> None:
    client = ClientState(0, retrying(until_done(Put("k", "v"), may_retry=lambda: False), "me"), ["n1"])
    client.on_response(completed(client.next_request, DONE))
    assert client.next_request is None


def test_cas_mismatch_is_not_retried() -> None:
    seen: list[Operation] = []
    generator = retrying(three_puts(seen), "me")
    refused = completed(generator.send(completed(next(generator), DONE)), MISMATCH)
    assert generator.send(refused) == Get("b")
    assert seen == [refused]


def test_unserved_client_retries_on_next_node() -> None:
    client = ClientState(0, retrying(three_puts([]), "me"), ["n1", "n2", "n3"])
    client.on_response(completed(client.next_request, DONE))
    attempts = []
    for response in (LOST, REFUSED, DONE):
        attempts.append((client.node, client.next_request))
        client.on_response(completed(client.next_request, response))
    write = Put("a", "v", client_id="me", sequence=1)
    assert attempts == [("n1", write), ("n2", write), ("n3", write)]
    assert client.node == "n3"
    assert client.acknowledged == 1


def test_until_done_stops_after_success() -> None:
    client = ClientState(0, until_done(Put("k", "v"), may_retry=lambda: True), ["n1", "n2"])
    client.on_response(completed(client.next_request, REFUSED))
    assert client.next_request == Put("k", "v")
    client.on_response(completed(client.next_request, DONE))
    assert client.next_request is None


def test_until_done_stops_when_retry_is_not_allowed() -> None:
    client = ClientState(0, until_done(Put("k", "v"), may_retry=lambda: False), ["n1"])
    client.on_response(completed(client.next_request, LOST))
    assert client.next_request is None


def test_retried_batch_is_one_write() -> None:
    batch = SetAll((Item("a", "1"), Item("b", "2")), client_id="me", sequence=1)
    attempts = [completed(batch, LOST), completed(batch, DONE)]
    assert [part.request for part in split_by_key(merge_attempts(*attempts))] == [Put("a", "1"), Put("b", "2")]


# Named workloads


def written(workload: Workload, client: int) -> Iterator[tuple[str, str]]:
    """Yield the keys and values that a client writes if every request succeeds."""
    generator = make_generator(workload, client, random.Random(client))
    request = next(generator)
    for index in range(1, 300):
        for part in split_by_key(completed(request, DONE)):
            if isinstance(part.request, Put | Cas):
                yield part.request.key, part.request.value
        request = generator.send(completed(request, Response(Outcome.OK, modify_index=index)))


@pytest.mark.parametrize("name", sorted({workload.name for workload in KEY_VALUE} - {"counter"}))
def test_written_values_are_unique_per_key(name: str) -> None:
    """Unique values let a checker match each read to its write."""
    counted = Counter((*written(WORKLOADS[name], 1), *written(WORKLOADS[name], 2)))
    assert len(counted) > 20
    assert max(counted.values()) == 1


def test_values_end_at_the_limit_of_the_config(tmp_path: Path) -> None:
    (tmp_path / "system.toml").write_text('command = "db"\nmax_value_bytes = 32')
    workload = find_workload("mixed", SystemSpec.parse(str(tmp_path)).definition)
    assert max(len(value) for _, value in written(workload, 1)) == 32


@pytest.mark.parametrize("name", sorted({workload.name for workload in KEY_VALUE} - {"counter"}))
def test_only_retrying_clients_number_and_repeat_writes(name: str) -> None:
    for retries in (True, False):
        generator = make_generator(WORKLOADS[name], 7, random.Random(7), retries=retries)
        request = next(generator)
        while not isinstance(request, Put | Cas | SetAll):
            request = generator.send(completed(request, DONE))
        assert (request.client_id, request.sequence > 0) == (("client-7", True) if retries else ("", False))
        assert (generator.send(completed(request, LOST)) == request) is retries


def test_client_reads_current_value_after_cas_mismatch() -> None:
    generator = make_generator(WORKLOADS["append"], 1, random.Random(3), retries=False)
    request = next(generator)
    seen: list[Request] = []
    while len(seen) < 40:
        seen.append(request)
        match request:
            case Cas(expected_index=0):
                request = generator.send(completed(request, Response(Outcome.FAILED, "cas mismatch", modify_index=9)))
            case Cas():
                assert request.expected_index == 9
                assert request.value.startswith("before 1.")
                request = generator.send(completed(request, LOST))
            case _:
                request = generator.send(completed(request, Response(Outcome.OK, result="before")))
    assert any(isinstance(op, Cas) and op.expected_index for op in seen)


def test_lists_and_counters_move_to_new_keys() -> None:
    for name, kind in (("append", LIST), ("counter", COUNTER)):
        keys = dict.fromkeys(key for key, _ in written(WORKLOADS[name], 1))
        assert len(keys) > 4
        assert all(key.startswith(kind) for key in keys)


def test_closed_loop_pause_ignores_latency() -> None:
    rate = Rate(0.25)
    assert [rate.wait_s(latency_s, 0.5) for latency_s in (0.0, 3.0)] == [0.25, 0.25]


def test_fixed_rate_subtracts_latency_from_pause() -> None:
    rate = Rate(rate_per_s=10)
    assert [rate.wait_s(latency_s, 0.5) for latency_s in (0.0, 0.04, 3.0)] == pytest.approx([0.1, 0.06, 0.0])


@pytest.mark.parametrize(("rate", "least", "most"), [(Rate(rate_per_s=50), 60, 120), (Rate(1.0), 2, 20)])
def test_clients_follow_their_rate(rate: Rate, least: int, most: int) -> None:
    cluster = cluster_of_three()
    with cluster:
        cluster.wait_for_leader()
        with cluster.run_clients("register", clients=1, nodes=["leader"], rate=rate, readers=False):
            cluster.backend.pass_time(cluster.now_s + 2)
        assert least <= len(list(cluster.history)) <= most


def test_concurrent_workloads_write_distinct_keys() -> None:
    cluster = cluster_of_three()
    with cluster:
        cluster.wait_for_leader()
        with (
            cluster.run_clients("keys", clients=2),
            cluster.run_clients("keys", clients=2),
            cluster.run_clients(clients=2),
        ):
            cluster.backend.pass_time(cluster.now_s + 1)
        keys = Counter(op.request.key for op in cluster.history if isinstance(op.request, Put))
        assert len(keys) > 20
        assert max(keys.values()) == 1


def test_unknown_workload_is_rejected() -> None:
    with (
        pytest.raises(UserError, match=r"there is no workload 'mixd'.*mixed"),
        cluster_of_three().run_clients("mixd"),
    ):
        pass


def cluster_of_three() -> SimulatedCluster:
    return SimulatedCluster(plan(3, profile="low-latency"))
