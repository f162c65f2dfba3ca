"""Key and value handling, which must be the same on simulated and real nodes."""

from __future__ import annotations

import random
from contextlib import closing
from http.client import HTTPConnection

import pytest

from bench.backends.live.clients import LiveClientGroup
from bench.backends.simulated.backend import SimulatedCluster
from bench.core.history import History
from bench.core.operations import Operation, Request, Response
from bench.core.workload import FULL_SPEED, ClientState, OpGenerator
from bench.systems.bundled.konsul_http import build_request, parse_response
from bench.workloads.key_value.requests import Cas, Delete, DeleteAll, Freshness, Get, GetAll, Item, Put, SetAll
from node.machine.kv import KeyValueStore
from node.standalone import Standalone
from node.web.client_api import client_app
from tests.plans import plan
from tests.unit.node.web.servers import serving

KEYS = ["/", "/etc/hosts", "a//b", "a/", "a/../b", "a%2Fb", "a b", "ä", "\U0001f600" * 1024, "?", "#", "+", "%", "&=;"]
VALUES = ["", "\n", "\0", "%", "ä" * 100_000, "\0" * 40_000]


def requests_for(key: str, value: str) -> list[Request]:
    """Return every kind of request, in an order that suits an empty store."""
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


def real_responses(requests: list[Request]) -> list[Response]:
    """Send the requests through the node's HTTP server."""
    store = KeyValueStore()
    responses = []
    with (
        serving(client_app(Standalone(store), store)) as server,
        closing(HTTPConnection(*server.address)) as connection,
    ):
        for request in requests:
            http_request = build_request(request, {})
            headers, body = http_request.encode()
            connection.request(http_request.method, http_request.path, body, headers)
            response = connection.getresponse()
            responses.append(parse_response(request, response.status, response.read()))
    return responses


@pytest.mark.parametrize(("key", "value"), [*((key, "v") for key in KEYS), *(("k", value) for value in VALUES)])
def test_simulated_and_real_nodes_respond_alike(key: str, value: str) -> None:
    requests = requests_for(key, value)
    with SimulatedCluster(plan(1, seed=1)) as cluster:
        client = cluster.client(cluster.wait_for_leader())
        simulated = [client.call(request).response for request in requests]
    real = real_responses(requests)
    assert [(response.outcome, response.reason, response.result) for response in real] == [
        (response.outcome, response.reason, response.result) for response in simulated
    ]
    assert real[1].result == value


INVALID_KEYS = ["", ".", "..", "a\n", "\0", "\ud800", "x" * 100_000]


@pytest.mark.parametrize(
    ("key", "value"), [*((key, "v") for key in INVALID_KEYS), ("k", "\ud800"), ("k", "x" * 1_000_000)]
)
def test_invalid_request_is_rejected_before_it_is_recorded(key: str, value: str) -> None:
    writes = Put(key, value), Cas(key, value, 0), SetAll((Item("other", "v"), Item(key, value)))
    reads = (Get(key), GetAll(("other", key)), Delete(key), DeleteAll((Item(key),))) if key != "k" else ()
    for request in (*writes, *reads):
        history = History()
        with pytest.raises(ValueError, match=r"invalid key|not valid UTF-8|is too large"):
            history.invoked(1, "n1", request, 0.0)
        assert list(history) == []


def invalid_write() -> OpGenerator:
    yield Put("", "v")


def test_invalid_request_from_simulated_worker_fails_the_scenario() -> None:
    with (
        SimulatedCluster(plan(1, seed=1)) as cluster,
        pytest.raises(ValueError, match="invalid key"),
        cluster.run_clients([invalid_write()]),
    ):
        cluster.wait_for_writes(30)


def test_invalid_request_from_live_worker_fails_the_scenario() -> None:
    """The exception has to cross from the worker's thread to the scenario."""

    def send(client: int, node: str, request: Request) -> Operation:
        raise AssertionError(History().invoked(client, node, request, 0.0))

    workers = LiveClientGroup([ClientState(1, invalid_write(), ["n1"])], send, rate=FULL_SPEED, rng=random.Random(1))
    workers.start(at_once=True)
    workers.join(10)
    with pytest.raises(ValueError, match="invalid key"):
        workers.acknowledged()
