"""The pure logic that parses HTTP requests and builds replies."""

from __future__ import annotations

import math
from typing import Any

import msgspec
import pytest

from node.client_requests import (
    ERROR_CODES,
    NOT_LEADER,
    AddServer,
    ClientRequest,
    ClientResponse,
    Consistency,
    MakeSnapshot,
    Read,
    RemoveServer,
    TransferLeadership,
    Write,
)
from node.errors import LeadershipLostError
from node.machine.kv import Command, Decision, DeleteKey, Result, SetKey, Value
from node.raft import Configuration, NotLeaderError, Role
from node.raft.membership import Member
from node.status import Status
from node.web import bodies, descriptions
from node.web.endpoints import ENDPOINTS, Endpoint, is_local_read, reply_to
from node.web.replies import NO_LEADER, NOT_CLUSTERED, ApiError, HttpRequest, Reply, early_reply

LEASE_S = 5.0
LEADER = Status(
    node_id="n1",
    role=Role.LEADER,
    term=3,
    leader="n1",
    lease_until_s=LEASE_S,
    last_index=9,
    last_term=3,
    commit_index=8,
    applied_index=7,
    snapshot_index=0,
    snapshot_term=0,
    digest=b"",
    configuration=Configuration("ours", (Member("n1", "127.0.0.1:1"), Member("n2", "127.0.0.1:2"))),
    cluster_id="ours",
    leader_changes=1,
    matched={},
    http_addresses={"n1": "127.0.0.1:8500", "n2": "127.0.0.1:8501"},
)
FOLLOWER = msgspec.structs.replace(LEADER, role=Role.FOLLOWER, leader="n2", lease_until_s=-math.inf)
LEADERLESS = msgspec.structs.replace(FOLLOWER, leader=None)
NO_ADDRESSES = msgspec.structs.replace(FOLLOWER, http_addresses={})
ENDED = msgspec.structs.replace(FOLLOWER, ended=True)

DONE = Result(Decision.DONE, 17)


def endpoint(method: str, path: str) -> Endpoint:
    return next(candidate for candidate in ENDPOINTS if (candidate.method, candidate.path) == (method, path))


GET, PUT, DELETE = (endpoint(method, "/kv/<key:name>") for method in ("GET", "PUT", "DELETE"))


def key_request(query: dict[str, str] | None = None, query_string: str = "", body: Any = None) -> HttpRequest:
    return HttpRequest("/kv/k", query or {}, query_string, "k", body)


@pytest.mark.parametrize(
    ("query", "consistency"),
    [
        ({}, Consistency.DEFAULT),
        ({"consistent": "false"}, Consistency.DEFAULT),
        ({"consistent": "true"}, Consistency.CONSISTENT),
        ({"consistent": ""}, Consistency.CONSISTENT),
        ({"consistency": "leader"}, Consistency.LEADER),
        ({"consistency": "consistent"}, Consistency.CONSISTENT),
        ({"consistency": "default", "consistent": "true"}, Consistency.DEFAULT),
    ],
)
def test_query_selects_consistency_and_only_default_is_local(query: dict[str, str], consistency: Consistency) -> None:
    operation = GET.parse_request(key_request(query))
    assert operation == Read(("k",), consistency)
    assert is_local_read(operation) is (consistency is Consistency.DEFAULT)


@pytest.mark.parametrize("query", [{"consistency": "strong"}, {"consistent": "yes"}, {"consistency": ""}])
def test_invalid_query_is_rejected(query: dict[str, str]) -> None:
    with pytest.raises(ApiError) as refused:
        GET.parse_request(key_request(query))
    assert refused.value.reply.status == 400


def test_write_carries_session_and_cas() -> None:
    body = bodies.PutBody(value="v", cas=0, flags=7, client_id="me", sequence=4)
    assert PUT.parse_request(key_request(body=body)) == Write(Command(SetKey("k", "v", 7, 0), "me", 4).encode())
    query = {"cas": "3", "client_id": "me", "sequence": "5"}
    assert DELETE.parse_request(key_request(query)) == Write(Command(DeleteKey("k", 3), "me", 5).encode())


ADMIN_REQUESTS: list[ClientRequest] = [AddServer("n3", "h:1"), RemoveServer("n2"), TransferLeadership()]


@pytest.mark.parametrize("operation", ADMIN_REQUESTS)
def test_admin_requests_need_valid_lease(operation: ClientRequest) -> None:
    request = HttpRequest("/cluster/join", {})
    assert early_reply(request, operation, LEADER, LEASE_S - 0.1) is None
    assert early_reply(request, operation, LEADER, LEASE_S) == NO_LEADER
    redirect = early_reply(request, operation, FOLLOWER, 0.0)
    assert redirect is not None
    assert redirect.status == NOT_LEADER.status
    assert redirect.location == "http://127.0.0.1:8501/cluster/join"


@pytest.mark.parametrize("operation", [Write(b""), Read(("k",)), MakeSnapshot()])
def test_other_requests_reach_server_on_follower(operation: ClientRequest) -> None:
    assert early_reply(key_request(), operation, FOLLOWER, 0.0) is None


def test_without_a_cluster_only_keys_are_served() -> None:
    assert [early_reply(key_request(), operation, None, 0.0) for operation in (Write(b""), Read(("k",)))] == [
        None,
        None,
    ]
    for operation in (*ADMIN_REQUESTS, MakeSnapshot()):
        assert early_reply(key_request(), operation, None, 0.0) == NOT_CLUSTERED


def refused(status: Status, request: HttpRequest, now: float = 0.0) -> Reply:
    return reply_to(PUT, request, ClientResponse(None, error=NotLeaderError(None)), status, now)


@pytest.mark.parametrize(
    ("path", "query_string", "location"),
    [
        ("/kv/k", "", "/kv/k"),
        ("/kv/a b/c?", "", "/kv/a%20b/c%3F"),
        ("/kv/k", "cas=3&client_id=a%20b", "/kv/k?cas=3&client_id=a%20b"),
    ],
)
def test_redirect_preserves_path_and_query(path: str, query_string: str, location: str) -> None:
    reply = refused(FOLLOWER, HttpRequest(path, {}, query_string))
    assert reply == Reply(
        307,
        {"error": "not leader", "message": "n1 is not the leader; n2 is", "leader_addr": "127.0.0.1:2"},
        f"http://127.0.0.1:8501{location}",
    )


@pytest.mark.parametrize("status", [LEADERLESS, NO_ADDRESSES, ENDED, LEADER])
@pytest.mark.parametrize("now", [0.0, LEASE_S])
def test_no_redirect_without_another_known_leader(status: Status, now: float) -> None:
    """A node that has just become leader must not redirect to itself."""
    assert refused(status, key_request(), now) == NO_LEADER
    assert NO_LEADER.status == 503
    assert NO_LEADER.location is None


def test_value_expires_with_lease() -> None:
    response = ClientResponse(None, {"k": Value("v", 0, 1, 1)}, until_s=LEASE_S)
    replies = [reply_to(GET, key_request(), response, LEADER, now) for now in (LEASE_S - 0.1, LEASE_S)]
    assert [reply.status for reply in replies] == [200, 503]
    assert replies[0].body == {"key": "k", "value": "v"}
    assert replies[1].body["error"] == ERROR_CODES[LeadershipLostError].name


@pytest.mark.parametrize("kind", [kind for kind in ERROR_CODES if kind is not NotLeaderError])
def test_error_maps_to_its_meaning(kind: type[Exception]) -> None:
    reply = reply_to(PUT, key_request(), ClientResponse(None, error=kind("why")), FOLLOWER, 0.0)
    meaning = ERROR_CODES[kind]
    assert reply.status == meaning.status
    assert reply.body["error"] == meaning.name
    assert reply.location is None
    assert reply.status >= 400


@pytest.mark.parametrize(
    ("result", "status", "body"),
    [
        (DONE, 200, {"message": "key deleted", "key": "k", "modify_index": 17}),
        (Result(Decision.CONFLICT, 9), 409, {"error": "cas mismatch", "modify_index": 9}),
        (Result(Decision.CONFLICT, 0, {"a": 9}), 409, {"error": "cas mismatch", "conflicts": {"a": 9}}),
        (Result(Decision.MISSING, 0), 404, {"error": "key not found"}),
        (Result(Decision.SUPERSEDED, 0), 409, {"error": "superseded"}),
    ],
)
def test_write_reply_reflects_decision(result: Result, status: int, body: dict[str, Any]) -> None:
    reply = reply_to(DELETE, key_request(), ClientResponse(None, result), LEADER, 0.0)
    assert reply.status == status
    assert {key: reply.body[key] for key in body} == body
    assert set(reply.body) - set(body) <= {"message"}


def test_a_missing_key_is_not_found() -> None:
    reply = reply_to(GET, key_request(), ClientResponse(None, {"k": None}), LEADER, 0.0)
    assert reply.status == 404
    assert reply.body["error"] == "key not found"


@pytest.mark.parametrize(
    ("status", "now", "leader"),
    [(LEADER, 0.0, "n1"), (LEADER, LEASE_S, None), (FOLLOWER, 0.0, "n2"), (LEADERLESS, 0.0, None), (ENDED, 0.0, None)],
)
def test_leader_and_readiness_depend_on_lease(status: Status, now: float, leader: str | None) -> None:
    reply = descriptions.leader(status, now)
    assert reply.body.get("leader_id") == leader
    assert (reply == NO_LEADER) is (leader is None)
    assert descriptions.ready(status, now).status == (200 if leader else 503)
