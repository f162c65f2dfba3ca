import json
from http.client import HTTPConnection, HTTPException
from typing import Any
from urllib.parse import quote

from bench.core.operations import Outcome, Response


def connect(host: str, port: int, timeout_s: float) -> HTTPConnection:
    return HTTPConnection(host, port, timeout_s)


def send(http: HTTPConnection, method: str, path: str, body: object = None) -> Any:
    """Send a request, and return the JSON response, or None for a missing key (404) or a CAS mismatch (409)."""
    http.request(method, path, json.dumps(body) if body else None, {"Content-Type": "application/json"})
    response = http.getresponse()
    result = json.load(response)
    if response.status not in (200, 404, 409):
        raise HTTPException(result["error"])
    return result if response.status == 200 else None


def init(http: HTTPConnection, fields: dict[str, str]) -> None:
    for node in fields["nodes"].split(",")[1:]:
        send(http, "POST", "/cluster/join", {"node_id": node, "address": fields[f"peer:{node}"]})


def get(http: HTTPConnection, key: str, linearizable: bool) -> tuple[str | None, int | None]:
    query = "metadata=true&consistent=true" if linearizable else "metadata=true"
    found = send(http, "GET", f"/kv/{quote(key, safe='')}?{query}")
    return (found["value"], found["modify_index"]) if found else (None, None)


def cas(http: HTTPConnection, key: str, value: str, expected: int) -> object:
    stored = send(http, "PUT", f"/kv/{quote(key, safe='')}", {"value": value, "cas": expected})
    return None if stored is None else stored["modify_index"]


def delete(http: HTTPConnection, key: str, expected: int | None) -> bool | Response:
    """Delete the key with a compare-and-set, because a plain delete does not report whether the key existed."""
    if expected is not None:
        return delete_at(http, key, expected)
    while True:
        _, index = get(http, key, linearizable=True)
        if index is None:
            return Response(Outcome.FAILED, "key not found")
        if delete_at(http, key, index):
            return True


def delete_at(http: HTTPConnection, key: str, index: int) -> bool:
    """Delete the key if its modify index is `index`. Return whether it was deleted."""
    return send(http, "DELETE", f"/kv/{quote(key, safe='')}?cas={index}") is not None


def set_all(http: HTTPConnection, items: list[tuple[str, str, int | None]]) -> bool:
    assert all(expected is None for _, _, expected in items), "this client sends no conditional batches"
    return bool(send(http, "POST", "/batch/kv/set", {"items": {key: value for key, value, _ in items}}))


def get_all(http: HTTPConnection, keys: list[str]) -> object:
    return send(http, "POST", "/batch/kv/get", {"keys": keys})["found"]
