"""Key and value handling, which must be the same on simulated and real nodes."""

from __future__ import annotations

import random

import pytest

from bench.core.history import History
from bench.core.operations import Operation, Request, Response
from bench.core.workload import FULL_SPEED, ClientState, OpGenerator
from bench.live.clients import LiveClientGroup
from bench.simulated.backend import SimulatedCluster
from bench.systems.http_request import HttpRequest
from bench.systems.konsul_http import build_request, parse_response
from bench.workloads.key_value.requests import Cas, Delete, DeleteAll, Freshness, Get, GetAll, Item, Put, SetAll
from node.config import Address
from node.machine.kv import KeyValueStore
from node.standalone import Standalone
from node.web.client_api import client_app
from node.web.wsgi import RequestReader, call_application
from tests.plans import plan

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


def as_bytes(request: HttpRequest) -> bytes:
    """Serialize the request as HTTP/1.1."""
    headers, body = request.encode()
    headers = {"Host": "localhost", **headers, "Content-Length": str(len(body))}
    lines = (f"{request.method} {request.path} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items()))
    return "\r\n".join((*lines, "", "")).encode() + body


def real_responses(requests: list[Request]) -> list[Response]:
    """Send the requests as bytes through the node's HTTP stack."""
    store, responses = KeyValueStore(), []
    app, reader = client_app(Standalone(store), store), RequestReader(Address("127.0.0.1", 1), Address("127.0.0.1", 2))
    for request in requests:
        (http_request,), _ = reader.take(as_bytes(build_request(request, {})))
        head, _, body = call_application(app, http_request)[0].partition(b"\r\n\r\n")
        responses.append(parse_response(request, int(head.split()[1]), body))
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
