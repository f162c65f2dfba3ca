"""Konsul's batch endpoints, on a standalone store."""

from __future__ import annotations

from typing import Any

import pytest
from flask.testing import FlaskClient

from node.machine.kv import KeyValueStore
from node.standalone import Standalone
from node.web.bodies import MAX_KEYS
from node.web.client_api import client_app


@pytest.fixture
def client() -> FlaskClient:
    store = KeyValueStore()
    return client_app(Standalone(store), store).test_client()


def post(client: FlaskClient, path: str, body: dict[str, Any]) -> tuple[int, dict[str, Any]]:
    response = client.post(f"/batch/kv/{path}", json=body)
    return response.status_code, response.get_json()


def test_a_batch_is_set_read_and_deleted(client: FlaskClient) -> None:
    assert post(client, "set", {"items": {"a": "1", "b": "2"}, "flags": {"b": 7}}) == (
        200,
        {"message": "set 2 keys", "keys": ["a", "b"], "count": 2, "modify_index": 1},
    )
    for path in ("get", "get?consistent=true"):
        result = post(client, path, {"keys": ["b", "c", "a"]})
        assert result == (200, {"found": {"b": "2", "a": "1"}, "not_found": ["c"]})
    described = post(client, "get?metadata=true", {"keys": ["b"]})[1]["found"]["b"]
    assert described == {"value": "2", "modify_index": 1, "create_index": 1, "flags": 7}
    assert post(client, "delete", {"keys": ["a", "c"]})[0] == 200
    assert post(client, "get", {"keys": ["a", "b"]})[1] == {"found": {"b": "2"}, "not_found": ["a"]}


def test_update_keeps_create_index(client: FlaskClient) -> None:
    for _ in range(2):
        post(client, "set", {"items": {"a": "1"}})
    described = client.get("/kv/a?metadata=true").get_json()
    assert described["create_index"] == 1
    assert described["modify_index"] == 2


def test_standalone_is_ready_without_leader(client: FlaskClient) -> None:
    for path in ("/health", "/health/live", "/health/ready"):
        response = client.get(path)
        assert response.status_code == 200
        assert response.get_json() == {"status": "ok", "cluster": {"enabled": False}}


def test_batch_cas_conflict_changes_nothing_and_names_key(client: FlaskClient) -> None:
    post(client, "set", {"items": {"a": "1"}})
    post(client, "set", {"items": {"b": "1"}})
    status, response = post(client, "set-cas", {"items": {"a": "2", "b": "2"}, "expected_indices": {"a": 1, "b": 1}})
    assert status == 409
    assert response["error"] == "cas mismatch"
    assert response["conflicts"] == {"b": 2}
    status, response = post(client, "delete-cas", {"keys": ["a", "b"], "expected_indices": {"a": 9, "b": 2}})
    assert status == 409
    assert response["conflicts"] == {"a": 1}
    assert post(client, "get", {"keys": ["a", "b"]})[1]["found"] == {"a": "1", "b": "1"}
    assert post(client, "set-cas", {"items": {"a": "2", "c": "2"}, "expected_indices": {"a": 1, "c": 0}})[0] == 200
    assert post(client, "delete-cas", {"keys": ["b"], "expected_indices": {"b": 2}})[0] == 200


def test_retried_batch_applies_once(client: FlaskClient) -> None:
    batch = {"items": {"a": "1"}, "client_id": "c", "sequence": 1}
    first = post(client, "set", batch)
    post(client, "set", {"items": {"a": "2"}})
    assert post(client, "set", batch) == first
    assert post(client, "get", {"keys": ["a"]})[1]["found"] == {"a": "2"}


def test_retried_delete_applies_once(client: FlaskClient) -> None:
    client.put("/kv/a", json={"value": "1"})
    first = client.delete("/kv/a?client_id=c&sequence=1").get_json()
    client.put("/kv/a", json={"value": "2"})
    assert client.delete("/kv/a?client_id=c&sequence=1").get_json() == first
    assert client.get("/kv/a").get_json()["value"] == "2"


def test_late_retry_is_superseded(client: FlaskClient) -> None:
    client.put("/kv/a", json={"value": "2", "client_id": "c", "sequence": 2})
    response = client.put("/kv/a", json={"value": "1", "client_id": "c", "sequence": 1})
    assert response.status_code == 409
    assert response.get_json()["error"] == "superseded"
    assert client.get("/kv/a").get_json()["value"] == "2"


@pytest.mark.parametrize("query", ["cas=x", "cas=-1", "sequence=1.5", "cas=99999999999999999999999"])
def test_invalid_query_number_is_rejected(client: FlaskClient, query: str) -> None:
    assert client.delete(f"/kv/a?{query}").status_code == 400


@pytest.mark.parametrize(
    ("path", "body"),
    [
        ("set", {}),
        ("set", {"items": {}}),
        ("set", {"items": {"a": 1}}),
        ("set", {"items": {"": "1"}}),
        ("set", {"items": [["a", "1"]]}),
        ("set", {"items": {str(number): "" for number in range(MAX_KEYS + 1)}}),
        ("set", {"items": {"a": "1"}, "flags": {"b": 1}}),
        ("set", {"items": {"a": "1"}, "sequence": -1}),
        ("set-cas", {"items": {"a": "1"}}),
        ("set-cas", {"items": {"a": "1"}, "expected_indices": {"b": 1}}),
        ("set-cas", {"items": {"a": "1"}, "expected_indices": {"a": "1"}}),
        ("delete", {"keys": []}),
        ("delete", {"keys": ["a", "a"]}),
        ("delete", {"keys": "a"}),
        ("delete-cas", {"keys": ["a"], "expected_indices": {}}),
        ("get", {"keys": []}),
        ("get", {"keys": [str(number) for number in range(MAX_KEYS + 1)]}),
        ("get?consistency=perhaps", {"keys": ["a"]}),
    ],
)
def test_invalid_batch_is_rejected(client: FlaskClient, path: str, body: dict[str, Any]) -> None:
    status, response = post(client, path, body)
    assert status == 400
    assert set(response) == {"error", "message"}
    assert client.get("/kv/a").status_code == 404
    assert client.post(f"/batch/kv/{path}", data=b'{"items": ').status_code == 400
    assert client.post(f"/batch/kv/{path}", data=b" " * (1024 * 1024 + 1)).status_code == 413
