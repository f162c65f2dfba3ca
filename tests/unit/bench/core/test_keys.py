"""A key or a value is the same to a simulated node as to a real one, or is refused before either sees it."""

from __future__ import annotations

import random

import pytest

from bench.core.case import plan
from bench.core.history import History
from bench.core.operations import (
    Cas,
    Delete,
    DeleteAll,
    Freshness,
    Get,
    GetAll,
    Item,
    Operation,
    Put,
    Request,
    Response,
    SetAll,
)
from bench.core.workload import FULL_SPEED, OpGenerator
from bench.live.workers import LiveWorkers
from bench.scenarios.steps import write_more
from bench.simulated.cluster import SimulatedCluster
from bench.systems.konsul_http import as_bytes, parse_response, request_of
from node.config import Address
from node.machine.kv import KeyValueStore
from node.standalone import Standalone
from node.web.client_api import client_app
from node.web.wsgi import RequestReader, answer

KEYS = ["/", "/etc/hosts", "a//b", "a/", "a/../b", "a%2Fb", "a b", "ä", "\U0001f600" * 1024, "?", "#", "+", "%", "&=;"]
VALUES = ["", "\n", "\0", "%", "ä" * 100_000, "\0" * 40_000]


def scenario(key: str, value: str) -> list[Request]:
    """Each kind of request, on a store in which nothing was written before."""
    return [
        Put(key, value),
        Get(key, Freshness.LINEARIZABLE),
        Cas(key, value, 0),
        Delete(key),
        Get(key),
        SetAll((Item(key, value), Item("other", value))),
        GetAll((key,)),
        SetAll((Item(key, value, 0),)),
        DeleteAll((Item(key),)),
        GetAll((key, "other")),
    ]


def told_by_a_real_node(questions: list[Request]) -> list[Response]:
    """By its HTTP surface, from the bytes that it receives to those that it sends."""
    store, heard = KeyValueStore(), []
    app, reader = client_app(Standalone(store), store), RequestReader(Address("127.0.0.1", 1), Address("127.0.0.1", 2))
    for asked in questions:
        (request,), _ = reader.take(as_bytes(request_of(asked, {})))
        head, _, body = answer(app, request)[0].partition(b"\r\n\r\n")
        heard.append(parse_response(asked, int(head.split()[1]), body))
    return heard


@pytest.mark.parametrize(("key", "value"), [*((key, "v") for key in KEYS), *(("k", value) for value in VALUES)])
def test_simulated_and_real_nodes_answer_alike(key: str, value: str) -> None:
    questions = scenario(key, value)
    with SimulatedCluster(plan(1, seed=1)) as cluster:
        client = cluster.client(cluster.wait_for_leader())
        simulated = [client.call(asked).response for asked in questions]
    real = told_by_a_real_node(questions)
    assert [(one.outcome, one.reason, one.result) for one in real] == [
        (one.outcome, one.reason, one.result) for one in simulated
    ]
    assert real[1].result == value


NO_KEYS = ["", ".", "..", "a\n", "\0", "\ud800", "x" * 100_000]


@pytest.mark.parametrize(("key", "value"), [*((key, "v") for key in NO_KEYS), ("k", "\ud800"), ("k", "x" * 1_000_000)])
def test_what_not_every_system_takes_is_refused_before_anything_is_recorded(key: str, value: str) -> None:
    writes = Put(key, value), Cas(key, value, 0), SetAll((Item("other", "v"), Item(key, value)))
    reads = (Get(key), GetAll(("other", key)), Delete(key), DeleteAll((Item(key),))) if key != "k" else ()
    for asked in (*writes, *reads):
        history = History()
        with pytest.raises(ValueError, match=r"is no key|is no text|is too large"):
            history.invoked(1, "n1", asked, 0.0)
        assert list(history) == []


def script() -> OpGenerator:
    yield Put("", "v")


def test_a_simulated_client_at_work_that_sends_what_is_refused_ends_the_scenario_by_that_error() -> None:
    with (
        SimulatedCluster(plan(1, seed=1)) as cluster,
        pytest.raises(ValueError, match="is no key"),
        cluster.working([script()]) as load,
    ):
        write_more(cluster, load)


def test_a_real_client_at_work_that_sends_what_is_refused_ends_the_wait_for_more_of_its_writes() -> None:
    """It has a thread of its own, whose error has to reach the scenario."""

    def ask(client: int, node: str, asked: Request) -> Operation:
        raise AssertionError(History().invoked(client, node, asked, 0.0))

    workers = LiveWorkers([(1, script())], ["n1"], ask, pace=FULL_SPEED, rng=random.Random(1))
    workers.start(at_once=True)
    workers.join(10)
    with pytest.raises(ValueError, match="is no key"):
        workers.acknowledged()
