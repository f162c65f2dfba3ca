"""Both HTTP APIs on a stub driver. `test_apis` uses a real one."""

from __future__ import annotations

import math
from concurrent.futures import Future
from typing import Any

import msgspec
import pytest
from flask.testing import FlaskClient

from node import wire
from node.client_requests import (
    ERROR_CODES,
    REQUEST_TIMEOUTS_S,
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
from node.driver import Driver
from node.identity import Identity, UnidentifiedError
from node.machine.kv import Batch, Command, Decision, DeleteKey, KeyValueStore, Result, SetKey
from node.meters import Meters
from node.raft import Configuration, MembershipChangeError, NotLeaderError, PreVote, Role
from node.raft.membership import Member, Suffrage
from node.status import Status
from node.web.client_api import Identify, client_app
from node.web.peer_api import peer_app
from node.web.replies import TIMEOUT_MESSAGE

SERVERS = (
    Member("n1", "127.0.0.1:1"),
    Member("n2", "127.0.0.1:2"),
    Member("n3", "127.0.0.1:3", Suffrage.STAGING),
)
LEADER = Status(
    node_id="n1",
    role=Role.LEADER,
    term=3,
    leader="n1",
    lease_until_s=math.inf,
    last_index=90,
    last_term=2,
    commit_index=80,
    applied_index=75,
    snapshot_index=60,
    snapshot_term=1,
    digest=b"\x07\x08",
    configuration=Configuration("ours", SERVERS),
    cluster_id="ours",
    leader_changes=5,
    matched={"n2": 70},
    http_addresses={"n2": "127.0.0.1:8501"},
)
"""All numbers differ, so that swapped fields are detected."""
EXPIRED_LEADER = msgspec.structs.replace(LEADER, lease_until_s=-math.inf)
FOLLOWER = msgspec.structs.replace(LEADER, role=Role.FOLLOWER, leader="n2", lease_until_s=-math.inf, matched={})
LEADERLESS = msgspec.structs.replace(FOLLOWER, leader=None)
DONE = Result(Decision.DONE, 17)


class RecordingFuture(Future[ClientResponse]):
    """A future that records the timeout passed to `result`."""

    timeout_s: float | None = None

    def result(self, timeout: float | None = None) -> ClientResponse:
        self.timeout_s = timeout
        return super().result(timeout)


class StubDriver(Driver):
    """A driver with a fixed status and the same response to every request."""

    def __init__(self, status: Status = LEADER, value: object = DONE, *, until_s: float = math.inf) -> None:
        self.status = status
        self.outcomes = lambda: {("set", "done"): 3, ("set", "conflict"): 2, ("delete", "missing"): 1}
        self.meters = Meters("n1")
        self.requests: list[ClientRequest] = []
        self.delivered: list[wire.Envelope] = []
        self.response = RecordingFuture()
        if isinstance(value, Exception):
            self.response.set_exception(value)
        else:
            self.response.set_result(ClientResponse(None, value, until_s=until_s))

    def submit(self, operation: ClientRequest) -> Future[ClientResponse]:
        self.requests.append(operation)
        return self.response

    def deliver(self, envelope: wire.Envelope) -> None:
        self.delivered.append(envelope)

    def messages_sent(self) -> dict[str, int]:
        return {"n2": 6}


def client_of(driver: Driver, identify: Identify | None = None) -> FlaskClient:
    store = KeyValueStore()
    store.apply(4, Command(SetKey("k", "here")))
    return client_app(driver, store, identify).test_client()


def peer_of(driver: Driver) -> FlaskClient:
    return peer_app(driver).test_client()


DRIVER_VALUES = {"k": None}


@pytest.mark.parametrize(
    ("query", "requests"),
    [
        ("", []),
        ("?consistency=default", []),
        ("?consistent=false", []),
        ("?consistent=true", [Read(("k",), Consistency.CONSISTENT)]),
        ("?consistent", [Read(("k",), Consistency.CONSISTENT)]),
        ("?consistency=consistent", [Read(("k",), Consistency.CONSISTENT)]),
        ("?consistency=leader", [Read(("k",), Consistency.LEADER)]),
        ("?consistency=default&consistent=true", []),
    ],
)
def test_only_linearizable_reads_reach_driver(query: str, requests: list[ClientRequest]) -> None:
    driver = StubDriver(FOLLOWER, DRIVER_VALUES)
    client = client_of(driver)
    assert client.get(f"/kv/k{query}").status_code == (404 if requests else 200)
    assert client.post(f"/batch/kv/get{query}", json={"keys": ["k"]}).get_json()["not_found"] == ["k"] * len(requests)
    assert driver.requests == requests * 2


@pytest.mark.parametrize("query", ["consistency=strong", "consistency=", "consistent=yes"])
def test_unknown_consistency_is_rejected(query: str) -> None:
    driver = StubDriver(value=DRIVER_VALUES)
    assert client_of(driver).get(f"/kv/k?{query}").status_code == 400
    assert driver.requests == []


@pytest.mark.parametrize(
    ("method", "path", "body", "operation"),
    [
        ("PUT", "k", {"value": "v"}, SetKey("k", "v")),
        ("PUT", "a/b", {"value": "", "flags": 7, "cas": 5}, SetKey("a/b", "", 7, 5)),
        ("PUT", "k", {"value": "v", "cas": 0}, SetKey("k", "v", 0, 0)),
        ("DELETE", "k", None, DeleteKey("k")),
        ("DELETE", "k?cas=5", None, DeleteKey("k", 5)),
        ("DELETE", "k?cas=0", None, DeleteKey("k", 0)),
    ],
)
def test_write_is_encoded_as_command(
    method: str, path: str, body: dict[str, Any] | None, operation: SetKey | DeleteKey
) -> None:
    """cas=0 is a real condition: the key must not exist."""
    driver = StubDriver()
    response = client_of(driver).open(f"/kv/{path}", method=method, json=body)
    assert response.status_code == 200
    assert response.get_json()["modify_index"] == 17
    assert driver.requests == [Write(Command(operation).encode())]


@pytest.mark.parametrize(
    ("path", "body", "operations"),
    [
        ("set", {"items": {"a": "1", "b": "2"}, "flags": {"b": 7}}, (SetKey("a", "1"), SetKey("b", "2", 7))),
        (
            "set-cas",
            {"items": {"a": "1", "b": "2"}, "flags": {"b": 7}, "expected_indices": {"a": 0, "b": 9}},
            (SetKey("a", "1", 0, 0), SetKey("b", "2", 7, 9)),
        ),
        ("delete", {"keys": ["a", "b"]}, (DeleteKey("a"), DeleteKey("b"))),
        (
            "delete-cas",
            {"keys": ["a", "b"], "expected_indices": {"a": 0, "b": 9}},
            (DeleteKey("a", 0), DeleteKey("b", 9)),
        ),
    ],
)
def test_batch_is_encoded_as_one_command(
    path: str, body: dict[str, Any], operations: tuple[SetKey | DeleteKey, ...]
) -> None:
    driver = StubDriver()
    response = client_of(driver).post(f"/batch/kv/{path}", json=body)
    assert response.status_code == 200
    assert response.get_json()["count"] == 2
    assert response.get_json()["keys"] == ["a", "b"]
    session = {"client_id": "c", "sequence": 4}
    client_of(driver).post(f"/batch/kv/{path}", json=body | session)
    assert driver.requests == [
        Write(Command(Batch(operations)).encode()),
        Write(Command(Batch(operations), "c", 4).encode()),
    ]
    refused: list[dict[str, Any]] = [
        {"sequence": 4},
        {"client_id": "x" * 129, "sequence": 4},
        {"client_id": "c", "sequence": -1},
    ]
    for bad in refused:
        assert client_of(driver).post(f"/batch/kv/{path}", json=body | bad).status_code == 400
    assert len(driver.requests) == 2


def test_put_and_delete_carry_session() -> None:
    driver = StubDriver()
    client_of(driver).put("/kv/k", json={"value": "v", "client_id": "c", "sequence": 4})
    client_of(driver).delete("/kv/k?client_id=c&sequence=5")
    assert driver.requests == [
        Write(Command(SetKey("k", "v"), "c", 4).encode()),
        Write(Command(DeleteKey("k"), "c", 5).encode()),
    ]
    assert client_of(driver).delete("/kv/k?sequence=5").status_code == 400


@pytest.mark.parametrize(
    ("result", "status", "fields"),
    [
        (Result(Decision.CONFLICT, 9), 409, {"error": "cas mismatch", "modify_index": 9}),
        (Result(Decision.CONFLICT, 0, {"a": 9}), 409, {"error": "cas mismatch", "conflicts": {"a": 9}}),
        (Result(Decision.MISSING, 0), 404, {"error": "key not found"}),
        (Result(Decision.SUPERSEDED, 0), 409, {"error": "superseded"}),
    ],
)
def test_rejected_write_reports_details(result: Result, status: int, fields: dict[str, Any]) -> None:
    client = client_of(StubDriver(value=result))
    for response in (client.put("/kv/k", json={"value": "v"}), client.delete("/kv/k")):
        output = response.get_json()
        assert response.status_code == status
        assert output.pop("message")
        assert output == fields


@pytest.mark.parametrize(
    ("method", "path", "body", "operation", "value", "expected"),
    [
        ("POST", "join", {"node_id": "n2", "address": "h:2"}, AddServer("n2", "h:2"), None, {}),
        ("DELETE", "leave/n3", None, RemoveServer("n3"), None, {}),
        ("POST", "transfer-leadership", None, TransferLeadership(), "n2", {"leader_id": "n2"}),
        ("POST", "transfer-leadership", {"to": "n3"}, TransferLeadership("n3"), "n3", {"leader_id": "n3"}),
        ("POST", "transfer-leadership", {}, TransferLeadership(), "n2", {"leader_id": "n2"}),
        ("POST", "snapshot", None, MakeSnapshot(), 75, {"index": 75}),
    ],
)
class TestAdminEndpoints:
    def ask(self, driver: Driver, method: str, path: str, body: dict[str, Any] | None) -> Any:
        return client_of(driver).open(f"/cluster/{path}", method=method, json=body)

    def test_leader_submits_request_and_waits(
        self,
        method: str,
        path: str,
        body: dict[str, Any],
        operation: ClientRequest,
        value: object,
        expected: dict[str, Any],
    ) -> None:
        driver = StubDriver(value=value)
        response = self.ask(driver, method, path, body)
        assert response.status_code == 200
        assert response.get_json() == {"status": "ok", **expected}
        assert driver.requests == [operation]
        assert driver.response.timeout_s == REQUEST_TIMEOUTS_S[type(operation)]

    def test_error_is_returned(
        self,
        method: str,
        path: str,
        body: dict[str, Any],
        operation: ClientRequest,
        value: object,
        expected: dict[str, Any],
    ) -> None:
        response = self.ask(StubDriver(value=MembershipChangeError("why")), method, path, body)
        assert response.status_code == 400
        assert response.get_json() == {"error": "bad request", "message": "why"}

    def test_non_leader_accepts_only_snapshot_requests(
        self,
        method: str,
        path: str,
        body: dict[str, Any],
        operation: ClientRequest,
        value: object,
        expected: dict[str, Any],
    ) -> None:
        """A leader with an expired lease counts as a non-leader."""
        local = isinstance(operation, MakeSnapshot)
        for status, refusal in ((FOLLOWER, 307), (EXPIRED_LEADER, 503)):
            driver = StubDriver(status, value)
            assert self.ask(driver, method, path, body).status_code == (200 if local else refusal)
            assert driver.requests == ([operation] if local else [])


@pytest.mark.parametrize("operation", ["PUT", "GET"])
def test_reads_and_writes_have_timeouts(operation: str) -> None:
    driver = StubDriver(value=DONE if operation == "PUT" else DRIVER_VALUES)
    client_of(driver).open("/kv/k?consistent=true", method=operation, json={"value": "v"})
    assert driver.response.timeout_s == REQUEST_TIMEOUTS_S[Write if operation == "PUT" else Read]


@pytest.mark.parametrize("kind", [kind for kind in ERROR_CODES if kind is not NotLeaderError])
@pytest.mark.parametrize("text", ["", "why"])
def test_error_maps_to_status_and_name(kind: type[Exception], text: str) -> None:
    meaning = ERROR_CODES[kind]
    response = client_of(StubDriver(value=kind(text))).put("/kv/k", json={"value": "v"})
    assert response.status_code == meaning.status
    assert response.get_json()["error"] == meaning.name
    assert text in response.get_json()["message"]
    assert meaning.certain or text or response.get_json()["message"] == TIMEOUT_MESSAGE


def test_timeout_reports_unknown_outcome() -> None:
    assert TIMEOUT_MESSAGE == "not decided in time; it may or may not take effect"
    response = client_of(StubDriver(value=TimeoutError())).put("/kv/k", json={"value": "v"})
    assert response.status_code == 504
    assert response.get_json() == {"error": "timeout", "message": TIMEOUT_MESSAGE}


@pytest.mark.parametrize("path", ["/kv/a%20b%2Fc", "/kv/a%2F..%2Fb", "/kv/%2F%2F", "/kv/%C3%A9", "/kv/100%25%3F%23"])
@pytest.mark.parametrize("query", ["", "?cas=5&client_id=c%26d&sequence=1"])
def test_redirect_preserves_path_and_query(path: str, query: str) -> None:
    response = client_of(StubDriver(FOLLOWER, NotLeaderError("n2"))).delete(f"{path}{query}")
    assert response.status_code == 307
    assert response.get_json()["error"] == "not leader"
    assert response.get_json()["leader_addr"] == "127.0.0.1:2"
    assert response.headers["Location"] == f"http://127.0.0.1:8501{path}{query}"


@pytest.mark.parametrize(
    "status",
    [LEADERLESS, LEADER, EXPIRED_LEADER, msgspec.structs.replace(FOLLOWER, http_addresses={"n3": "127.0.0.1:8502"})],
)
def test_no_redirect_without_another_known_leader(status: Status) -> None:
    """A redirect to the node itself would loop."""
    response = client_of(StubDriver(status, NotLeaderError(None))).put("/kv/k", json={"value": "v"})
    assert response.status_code == 503
    assert response.get_json()["error"] == "no leader"
    assert "Location" not in response.headers


@pytest.mark.parametrize("status", [EXPIRED_LEADER, FOLLOWER])
def test_expired_lease_read_fails(status: Status) -> None:
    """The lease expires after the driver has responded."""
    response = client_of(StubDriver(status, DRIVER_VALUES, until_s=-math.inf)).get("/kv/k?consistency=leader")
    assert response.status_code == 503
    assert response.get_json()["error"] == "leadership lost"


def unreachable(address: str) -> Identity:
    raise UnidentifiedError(f"no response from {address}")


def identify_as(node_id: str, cluster_id: str) -> Identify:
    return lambda address: Identity(node_id, cluster_id)


NEW = {"node_id": "n4", "address": "127.0.0.1:4"}


@pytest.mark.parametrize(
    ("body", "identify", "status", "error"),
    [
        (NEW, unreachable, 400, "unreachable"),
        (NEW, identify_as("n5", "ours"), 400, "another node"),
        (NEW, identify_as("n4", "theirs"), 409, "another cluster"),
        (NEW, identify_as("n4", "ours"), 200, None),
        (NEW, identify_as("n4", ""), 200, None),
        ({"node_id": "n2", "address": "127.0.0.1:2"}, unreachable, 200, None),
        ({"node_id": "n2", "address": "127.0.0.1:9"}, unreachable, 400, "unreachable"),
        ({"node_id": "n3", "address": "127.0.0.1:3"}, unreachable, 400, "unreachable"),
        ({"node_id": "n4", "address": "127.0.0.1:0"}, identify_as("n4", ""), 400, "bad request"),
    ],
)
def test_join_verifies_identity(body: dict[str, str], identify: Identify, status: int, error: str | None) -> None:
    """An existing voter at its known address is not checked, since it may be down."""
    driver = StubDriver(value=None)
    response = client_of(driver, identify).post("/cluster/join", json=body)
    assert response.status_code == status
    assert response.get_json().get("error") == error
    assert driver.requests == ([AddServer(server_id=body["node_id"], address=body["address"])] if not error else [])


def test_identity_is_fetched_from_join_address() -> None:
    requests: list[str] = []

    def identify(address: str) -> Identity:
        requests.append(address)
        return Identity("n4", "")

    client_of(StubDriver(value=None), identify).post("/cluster/join", json=NEW)
    assert requests == ["127.0.0.1:4"]


def test_transfer_rejects_unknown_field() -> None:
    driver = StubDriver(value="n2")
    assert client_of(driver).post("/cluster/transfer-leadership", json={"node_id": "n3"}).status_code == 400
    assert driver.requests == []


@pytest.mark.parametrize(
    ("status", "ready", "state", "leader"),
    [
        (LEADER, 200, "Leader", "n1"),
        (EXPIRED_LEADER, 503, "Follower", None),
        (FOLLOWER, 200, "Follower", "n2"),
        (LEADERLESS, 503, "Follower", None),
        (msgspec.structs.replace(LEADERLESS, role=Role.PRE_CANDIDATE), 503, "Candidate", None),
        (msgspec.structs.replace(FOLLOWER, ended=True), 503, "Shutdown", None),
    ],
)
def test_node_is_always_live_and_ready_only_with_leader(
    status: Status, ready: int, state: str, leader: str | None
) -> None:
    client = client_of(StubDriver(status))
    cluster = {"enabled": True, "state": state, "leader": leader}
    for path in ("/health", "/health/live"):
        response = client.get(path)
        assert response.status_code == 200
        assert response.get_json() == {"status": "ok", "cluster": cluster}
    response = client.get("/health/ready")
    assert response.status_code == ready
    assert response.get_json()["cluster"] == cluster
    assert client.get("/cluster/leader").status_code == ready
    described = client.get("/cluster/status").get_json()
    assert described["state"] == state
    assert described["leader_id"] == leader
    assert f'konsul_raft_is_leader{{node_id="n1"}} {float(state == "Leader")}\n' in metrics(client)


def test_follower_reports_leader_and_raft_address() -> None:
    assert client_of(StubDriver(FOLLOWER)).get("/cluster/leader").get_json() == {
        "leader_id": "n2",
        "leader_addr": "127.0.0.1:2",
        "is_self": False,
    }


def test_status_reports_all_fields() -> None:
    assert client_of(StubDriver()).get("/cluster/status").get_json() == {
        "node_id": "n1",
        "state": "Leader",
        "leader_id": "n1",
        "leader_addr": "127.0.0.1:1",
        "peers": [
            {"id": "n1", "address": "127.0.0.1:1", "state": "Voter"},
            {"id": "n2", "address": "127.0.0.1:2", "state": "Voter"},
            {"id": "n3", "address": "127.0.0.1:3", "state": "Staging"},
        ],
        "last_index": 90,
        "applied_index": 75,
        "commit_index": 80,
        "stats": {
            "term": 3,
            "last_log_index": 90,
            "last_log_term": 2,
            "commit_index": 80,
            "applied_index": 75,
            "fsm_pending": 5,
            "last_snapshot_index": 60,
            "last_snapshot_term": 1,
            "num_peers": 2,
            "log_digest": "0708",
            "messages_sent": {"n2": 6},
        },
    }


def metrics(client: FlaskClient) -> str:
    return client.get("/metrics").get_data(as_text=True)


def test_metrics_reflect_status_at_scrape_time() -> None:
    driver = StubDriver(FOLLOWER)
    client = client_of(driver)
    assert 'konsul_raft_state{node_id="n1"} 0.0\n' in metrics(client)
    driver.status = LEADER
    output = metrics(client)
    for sample in (
        'state{node_id="n1"} 2.0',
        'is_leader{node_id="n1"} 1.0',
        'peers_total{node_id="n1"} 3.0',
        'last_index{node_id="n1"} 90.0',
        'commit_index{node_id="n1"} 80.0',
        'applied_index{node_id="n1"} 75.0',
        'fsm_pending{node_id="n1"} 5.0',
        'leader_changes_total{node_id="n1"} 5.0',
        'replication_lag{node_id="n1",peer="n2"} 20.0',
        'apply_total{command_type="set",node_id="n1"} 5.0',
        'apply_total{command_type="delete",node_id="n1"} 1.0',
        'apply_errors_total{command_type="set",error_type="conflict",node_id="n1"} 2.0',
        'apply_errors_total{command_type="delete",error_type="missing",node_id="n1"} 1.0',
    ):
        assert f"\nkonsul_raft_{sample}\n" in output
    assert 'error_type="done"' not in output


def test_internal_error_is_json() -> None:
    response = client_of(StubDriver(value=ZeroDivisionError())).put("/kv/k", json={"value": "v"})
    assert response.status_code == 500
    assert response.get_json()["error"] == "internal error"


# Peer API

MESSAGE = PreVote(sender="n2", recipient="n1", term=1, next_term=2, last_log_index=0, last_log_term=0)
ENVELOPE = wire.Envelope(
    sender="n2", cluster_id="ours", raft_address="127.0.0.1:2", http_address="127.0.0.1:8501", messages=(MESSAGE,)
)


def changed(**changes: Any) -> wire.Envelope:
    return msgspec.structs.replace(ENVELOPE, **changes)


FOR_ANOTHER = msgspec.structs.replace(MESSAGE, recipient="n3")
FROM_ITSELF = changed(sender="n1", messages=(msgspec.structs.replace(MESSAGE, sender="n1"),))


@pytest.mark.parametrize(
    ("envelope", "status"),
    [
        (ENVELOPE, 202),
        (changed(cluster_id=""), 202),
        (changed(messages=()), 202),
        (changed(cluster_id="theirs"), 403),
        (changed(sender="n9", cluster_id="", messages=()), 403),
        (changed(messages=(MESSAGE, FOR_ANOTHER)), 421),
        (FROM_ITSELF, 421),
    ],
)
def test_envelope_is_delivered_or_rejected_whole(envelope: wire.Envelope, status: int) -> None:
    driver = StubDriver()
    response = peer_of(driver).post(wire.PATH, data=wire.encode(envelope))
    assert response.status_code == status
    assert driver.delivered == ([envelope] if status == 202 else [])


def test_cross_site_request_cannot_send_messages() -> None:
    driver = StubDriver()
    response = peer_of(driver).post(wire.PATH, data=wire.encode(changed()), headers={"Origin": "http://evil.example"})
    assert response.status_code == 403
    assert driver.delivered == []


def test_invalid_peer_request_gets_json_error() -> None:
    """Deeply nested JSON is too much for the decoder's stack."""
    peer = peer_of(StubDriver())
    nested = peer.post(wire.PATH, data=b'{"x":' + b"[" * 200_000 + b"]" * 200_000 + b"}")
    for response, status in ((nested, 400), (peer.get(wire.PATH), 405)):
        assert response.status_code == status
        assert set(response.get_json()) == {"error", "message"}


def test_peer_api_has_larger_body_limit() -> None:
    response = peer_of(StubDriver()).post(wire.PATH, data=b" " * (wire.MAX_BYTES - 1))
    assert response.status_code == 400, "no envelope, but read"
    assert peer_of(StubDriver()).post(wire.PATH, data=b" " * (wire.MAX_BYTES + 1)).status_code == 413


def test_identity_reports_node_and_cluster() -> None:
    assert peer_of(StubDriver()).get(wire.IDENTITY_PATH).get_json() == {"node_id": "n1", "cluster_id": "ours"}
