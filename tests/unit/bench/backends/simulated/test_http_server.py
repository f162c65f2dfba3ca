"""Request handling on a simulated node."""

from __future__ import annotations

import pytest

from bench.backends.simulated.observer import Observer
from bench.backends.simulated.requests import ClientCall, parse_request
from bench.backends.simulated.simulator import Simulator
from bench.core.operations import Operation, Outcome, Request, Response, Transfer
from bench.workloads.key_value.requests import Freshness, Get, GetAll, Item, Put, SetAll
from node.client_requests import RESPONSE_TIMEOUT_S, ClientResponse, Consistency, Read, Write
from node.machine.kv import Command, SetKey
from node.web.replies import Reply
from tests.unit.bench.backends.simulated.simulators import call, followers_of, leader_of, pass_time, put, start_cluster


def begin_call(simulator: Simulator, node: str, request: Request) -> list[Operation]:
    """Send a request. The returned list receives the operation when it completes."""
    completed: list[Operation] = []
    simulator.call(1, node, request, completed.append)
    return completed


def test_follower_redirects_to_the_leader() -> None:
    simulator = start_cluster()
    for request in (Put("x", "1"), Get("x", Freshness.LEASE), Transfer()):
        response = call(simulator, followers_of(simulator)[0], request).response
        assert response.reason == "not leader"
        assert response.redirect_to == leader_of(simulator)
        assert response.message


def test_raft_address_serves_no_clients() -> None:
    simulator = start_cluster()
    assert simulator.nodes["n1"].address not in simulator.served_at
    assert "n1" in simulator.served_at.values()


class PauseOnResponse(Observer):
    """An observer that pauses `victim` as soon as its server has answered a read."""

    def __init__(self) -> None:
        self.simulator: Simulator | None = None
        self.victim = ""

    def answered(self, name: str, request: ClientCall, answer: ClientResponse, at_s: float) -> None:
        if self.simulator is not None and name == self.victim:
            self.simulator.nodes[name].pause()


@pytest.mark.parametrize(("paused_s", "outcome"), [(0.01, Outcome.OK), (3.0, Outcome.UNKNOWN)])
def test_read_before_a_pause_is_returned_only_within_the_lease(paused_s: float, outcome: Outcome) -> None:
    observer = PauseOnResponse()
    simulator = start_cluster(observer=observer)
    put(simulator, leader_of(simulator))
    observer.victim, observer.simulator = leader_of(simulator), simulator
    completed = begin_call(simulator, observer.victim, Get("x", Freshness.LEASE))
    pass_time(simulator, paused_s)
    assert completed == []
    observer.simulator = None
    simulator.nodes[observer.victim].resume()
    pass_time(simulator, 1.0)
    assert completed[0].outcome is outcome
    assert completed[0].reason == ("" if outcome is Outcome.OK else "leadership lost")


def test_request_during_a_pause_is_handled_after_it() -> None:
    simulator = start_cluster()
    put(simulator, leader_of(simulator))
    node = simulator.nodes[followers_of(simulator)[0]]
    node.pause()
    completed = begin_call(simulator, node.name, Get("x"))
    pass_time(simulator, 1.0)
    assert completed == []
    node.resume()
    pass_time(simulator, 0.1)
    assert completed[0].value == "1"


class ReplyRecorder(Observer):
    def __init__(self) -> None:
        self.replies: list[Response] = []

    def replied(self, name: str, request: ClientCall, response: Response, at_s: float) -> None:
        self.replies.append(response)


def test_pause_beyond_the_timeout_gives_an_unknown_outcome() -> None:
    observer = ReplyRecorder()
    simulator = start_cluster(observer=observer)
    leader = leader_of(simulator)
    simulator.nodes[leader].disk.extra_s = RESPONSE_TIMEOUT_S + 1
    begin_call(simulator, leader, Put("x", "1"))
    pass_time(simulator, 1.0)
    simulator.nodes[leader].pause()
    pass_time(simulator, RESPONSE_TIMEOUT_S)
    assert observer.replies == []
    simulator.nodes[leader].resume()
    pass_time(simulator, 0.1)
    assert [response.outcome for response in observer.replies] == [Outcome.UNKNOWN]


def test_batch_with_partial_cas_indexes_is_rejected() -> None:
    simulator = start_cluster()
    response = call(simulator, leader_of(simulator), SetAll((Item("a", "1"), Item("b", "2", 0)))).response
    assert response.outcome == Outcome.FAILED
    assert response.reason == "bad request"


def test_requests_are_parsed_by_the_real_endpoints() -> None:
    parsed = parse_request(Put("a/b?c", "v", client_id="me", sequence=2))
    assert parsed.server_request == Write(Command(SetKey("a/b?c", "v"), "me", 2).encode())
    assert parsed.http_request.path == "/kv/a/b?c"
    assert parse_request(Get("k", Freshness.LINEARIZABLE)).server_request == Read(("k",), Consistency.CONSISTENT)
    assert parse_request(GetAll(("a", "b"))).server_request == Read(("a", "b"))
    assert isinstance(parse_request(SetAll((Item("a", "1"), Item("b", "2", 0)))).server_request, Reply)
