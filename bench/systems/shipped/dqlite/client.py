import socket
import struct
import uuid
from http.client import HTTPConnection

LEADER, OPEN, EXECUTE, SELECT, CLUSTER = 0, 3, 8, 9, 16  # Request types of the wire protocol.


def connect(host: str, port: int, timeout_s: float) -> HTTPConnection:
    return HTTPConnection(host, port, timeout_s)


def put(http: HTTPConnection, key: str, value: str) -> None:
    http.request("PUT", f"/{key}", value)
    assert (response := http.getresponse().read()) == b"done\n", response


def call(fields: dict[str, str], timeout_s: float | None, *requests: tuple[int, bytes]) -> bytes:
    """Send the requests over one connection to the node itself, and return the last response."""
    address = fields["peer.host"], int(fields["peer.port"])
    with socket.create_connection(address, timeout_s) as peer, peer.makefile("rb") as stream:
        peer.sendall(struct.pack("<Q", 1))  # The version of the protocol.
        for request_type, body in requests:
            peer.sendall(struct.pack("<II", len(body) // 8 + 1, request_type) + body + bytes(8 - len(body) % 8))
            words, response_type = struct.unpack("<IB3x", stream.read(8))
            (response,) = struct.unpack(f"{8 * words}s", stream.read(8 * words))
            assert response_type, response
    return bytes(response)


def get(http: HTTPConnection, key: str, linearizable: bool, fields: dict[str, str]) -> bytes | None:
    """Read after a write, which a deposed leader cannot commit. The demo might send the two to different nodes."""
    write = EXECUTE, bytes(8) + f"REPLACE INTO model VALUES ('barrier', '{uuid.uuid4()}')".encode()
    read = SELECT, bytes(8) + f"SELECT value FROM model WHERE key = CAST(x'{key.encode().hex()}' AS TEXT)".encode()
    return call(fields, http.timeout, (OPEN, b"demo".ljust(16, b"\0")), write, read)[24:-8].rstrip(b"\0") or None


def leader(http: HTTPConnection, fields: dict[str, str]) -> bytes:
    return call(fields, 1, (LEADER, b""))[8:]


def ready(http: HTTPConnection, fields: dict[str, str]) -> bool:
    """Return whether three nodes vote. Each joins as a spare, and is promoted later."""
    nodes = struct.iter_unpack("<Q16sQ", call(fields, 1, (CLUSTER, b"\1"))[8:])
    return [role for _, _, role in nodes].count(0) >= 3
