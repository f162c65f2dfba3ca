import socket
import struct
import uuid
from http.client import HTTPConnection

LEADER, CLUSTER = 0, 16  # Request types of the wire protocol.


def connect(host: str, port: int, timeout_s: float) -> HTTPConnection:
    return HTTPConnection(host, port, timeout_s)


def put(http: HTTPConnection, key: str, value: str) -> None:
    http.request("PUT", f"/{key}", value)
    assert (response := http.getresponse().read()) == b"done\n", response


def get(http: HTTPConnection, key: str, linearizable: bool) -> bytes | None:
    if linearizable:
        put(http, "barrier", str(uuid.uuid4()))  # A deposed leader still serves reads, but cannot commit this write.
    http.request("GET", f"/{key}")
    response = http.getresponse().read().rstrip()
    if response.endswith(b"no rows in result set"):
        return None
    assert not response.startswith(b"Error"), response
    return response


def query(request_type: int, fields: dict[str, str]) -> bytes:
    with socket.create_connection((fields["peer.host"], int(fields["peer.port"])), 1) as peer:
        peer.sendall(struct.pack("<QIIQ", 1, 1, request_type, 1))  # Protocol version, words in the body, type, body.
        return peer.recv(4096)[16:]


def leader(http: HTTPConnection, fields: dict[str, str]) -> bytes:
    return query(LEADER, fields)


def ready(http: HTTPConnection, fields: dict[str, str]) -> bool:
    """Return whether three nodes vote. Each joins as a spare, and is promoted later."""
    return [role for _, _, role in struct.iter_unpack("<Q16sQ", query(CLUSTER, fields))].count(0) >= 3
