"""A key-value store for the controls of link faults. It is correct unless --bug names one of `BUGS`.

The first member has the data. The others forward each request to it as one line over TCP, or with --udp as a datagram.
"""

from __future__ import annotations

import argparse
import contextlib
import io
import itertools
import socket
import socketserver
import threading
import time

import plain_http

BUGS = {
    "stale_cache": "serves reads from a cache when the primary is silent",
    "refused_is_dead": "becomes the primary when a connection is refused",
    "timeout_is_failure": "reports a write that timed out as failed",
    "no_deduplication": "applies a repeated write again",
    "late_response": "keeps its connection after a timeout, and takes the late response for the next one",
    "short_read": "takes the result of one read from a socket for a whole message",
    "drops_writes": "acknowledges the writes of the key 'lost' without storing them",
}
TIMEOUT_S, HEARTBEAT_S = 0.3, 0.1
MAX_MESSAGE_BYTES = 4096


class Node:
    def __init__(self, primary: tuple[str, int] | None, bug: str | None, *, udp: bool) -> None:
        self.primary, self.bug = primary, bug
        self.kind = socket.SOCK_DGRAM if udp else socket.SOCK_STREAM
        self.values: dict[str, str] = {}
        """The primary's data. On other nodes, the latest responses."""
        self.applied: set[str] = set()
        self.unconfirmed: list[bytes] = []
        self.connection: socket.socket | None = None
        self.numbers, self.lock = itertools.count(), threading.Lock()

    def apply(self, message: bytes) -> bytes:
        """Serve ``ID KEY [VALUE]``, and return a line with the key's value."""
        request_id, key, *value = message.decode().split()
        is_repeated = request_id in self.applied and self.bug != "no_deduplication"
        if value and not is_repeated and (self.bug, key) != ("drops_writes", "/lost"):
            self.values[key] = value[0]
        self.applied.add(request_id)
        return f"{self.values.get(key, '')}\n".encode()

    def serve(self, key: str, value: str) -> tuple[int, str]:
        """Return the status and body for a write, or for a read if `value` is empty."""
        message = f"{options.client}-{next(self.numbers)} {key} {value}\n".encode()
        try:
            found = (self.forward(message) if self.primary else self.apply(message)).decode().strip()
        except OSError as error:
            if self.bug == "refused_is_dead" and isinstance(error, ConnectionRefusedError):
                self.primary = None
                return self.serve(key, value)
            if self.bug == "stale_cache" and not value and key in self.values:
                return 200, self.values[key]
            if self.bug == "timeout_is_failure":
                return 409, ""
            self.unconfirmed += [message] if value else []
            return 503, ""
        self.values[key] = found
        return 200 if found or value else 404, found

    def forward(self, message: bytes) -> bytes:
        """Repeat the writes whose outcome is unknown, and then send the message."""
        while self.unconfirmed:
            self.exchange(self.unconfirmed[0])
            del self.unconfirmed[0]
        return self.exchange(message)

    def exchange(self, message: bytes) -> bytes:
        try:
            if self.connection is None:
                assert self.primary
                self.connection = socket.socket(type=self.kind)
                self.connection.settimeout(TIMEOUT_S)
                self.connection.connect(self.primary)
            self.connection.sendall(message)
            if not (response := self.connection.makefile("rb").readline()).endswith(b"\n"):
                raise ConnectionResetError
        except OSError as error:
            if not (self.bug == "late_response" and isinstance(error, TimeoutError)):
                self.connection = None
            raise
        return response


class Peer(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        assert isinstance(self.rfile, io.BufferedReader)
        read = self.rfile.read1 if node.bug == "short_read" else self.rfile.readline
        with contextlib.suppress(OSError, ValueError):
            while (message := read(MAX_MESSAGE_BYTES)).endswith(b"\n") or node.bug == "short_read":
                with node.lock:
                    self.wfile.write(node.apply(message))


class DatagramPeer(socketserver.DatagramRequestHandler):
    def handle(self) -> None:
        with node.lock:
            self.wfile.write(node.apply(self.rfile.read()))


def respond(_method: str, key: str, value: str) -> tuple[int, str]:
    with node.lock:
        return node.serve(key, value)


def send_heartbeats(ports: list[int]) -> None:
    """Keep traffic on every link, because the bench counts neither responses nor the last bytes of a connection."""
    while True:
        for port in ports:
            with contextlib.suppress(OSError):
                socket.create_connection(("127.0.0.1", port)).close()
        time.sleep(HEARTBEAT_S)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("client", type=int)
    parser.add_argument("peer", type=int)
    parser.add_argument("members", type=lambda member: int(member.rpartition(":")[2]), nargs="+")
    parser.add_argument("--bug", choices=BUGS)
    parser.add_argument("--udp", action="store_true")
    options = parser.parse_args()
    primary = None if options.peer == options.members[0] else ("127.0.0.1", options.members[0])
    node = Node(primary, options.bug, udp=options.udp)
    socketserver.TCPServer.allow_reuse_address = True
    address = "127.0.0.1", options.peer
    for server in socketserver.ThreadingTCPServer(address, Peer), socketserver.UDPServer(address, DatagramPeer):
        threading.Thread(target=server.serve_forever, daemon=True).start()
    others = [port for port in options.members if port != options.peer]
    threading.Thread(target=send_heartbeats, args=(others,), daemon=True).start()
    plain_http.serve(("127.0.0.1", options.client), respond)
