"""A durable quorum register (ABD) for the controls of connection faults. It is correct unless BUG is one of `BUGS`.

Usage: quorum.py BUG SERVED_BY NODE DATA CLIENT_PORT NODE:PEER_PORT:HEARTBEAT_PORT...

Every node names n1 as its leader. SERVED_BY is "all", or "leader" if the others refuse clients.
The BUG "half_close" is correct, but meets a limit of Toxiproxy: each request ends with a shutdown of its connection.
"""

import contextlib
import json
import os
import queue
import socket
import socketserver
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import NamedTuple

BUGS = {
    "blocking_connect": "connects without a timeout, under a lock that requests to all peers need",
    "one_connection": "refuses a peer whose previous connection is still open",
    "no_deadline": "waits for a peer's response for ever",
    "late_close": "ends a peer's session when an earlier connection of that peer closes",
    "reset_is_failure": "reports its pending writes as failed if a connection is reset",
    "trusts_heartbeats": "serves reads without a quorum while heartbeats arrive",
}
HOST = "127.0.0.1"
LEADER = "n1"
TIMEOUT_S = 0.4
HEARTBEAT_S = 0.05


class Entry(NamedTuple):
    key: str
    version: int = 0
    value: str = ""

    def line(self) -> bytes:
        return json.dumps(self).encode() + b"\n"


Responses = queue.SimpleQueue[Entry | ConnectionResetError]


class Store:
    def __init__(self, file: Path) -> None:
        self.lock = threading.Lock()
        self.log = file.open("ab", buffering=0)
        self.log.write(b"\n")  # Ends a torn line.
        os.fsync(self.log.fileno())
        self.entries: dict[str, Entry] = {}
        for line in file.read_bytes().splitlines():
            with contextlib.suppress(ValueError):
                entry = Entry(*json.loads(line))
                self.entries[entry.key] = entry

    def merge(self, entry: Entry) -> Entry:
        """Store the entry unless its key has a newer one, and return the newer of the two."""
        with self.lock:
            if entry > self.entries.setdefault(entry.key, Entry(entry.key)):
                self.log.write(entry.line())
                os.fsync(self.log.fileno())
                self.entries[entry.key] = entry
            return self.entries[entry.key]


class Peer(threading.Thread):
    """The sender of requests to another node, one at a time over one connection."""

    pool_lock = threading.Lock()

    def __init__(self, port: int) -> None:
        super().__init__()
        self.address = (HOST, port)
        # The newest goes first. Under an overload, the oldest would always expire just before its response.
        self.outbox = queue.LifoQueue[tuple[Entry, Responses, float]]()
        self.connection: socket.socket | None = None

    def run(self) -> None:
        while True:
            entry, responses, deadline_s = self.outbox.get()
            try:
                if time.monotonic() < deadline_s and (response := self.call(entry)):
                    responses.put(response)
            except (OSError, ValueError) as error:
                self.disconnect()
                if bug == "reset_is_failure" and isinstance(error, ConnectionResetError):
                    responses.put(error)
                    while not self.outbox.empty():
                        self.outbox.get()[1].put(error)

    def call(self, entry: Entry) -> Entry | None:
        """Return the peer's entry after the merge, or None if the peer has no session for this node."""
        with self.pool_lock if bug == "blocking_connect" else contextlib.nullcontext():
            self.connection = self.connection or self.dial()
        self.connection.sendall(entry.line())
        if bug == "half_close":
            self.connection.shutdown(socket.SHUT_WR)
        with self.connection.makefile("rb") as stream:
            fields = json.loads(stream.readline())
        if bug == "half_close":
            self.disconnect()
        return Entry(*fields) if fields else None

    def disconnect(self) -> None:
        if self.connection:
            self.connection.close()
        self.connection = None

    def dial(self) -> socket.socket:
        connection = socket.create_connection(self.address, None if bug == "blocking_connect" else TIMEOUT_S)
        connection.settimeout(None if bug == "no_deadline" else TIMEOUT_S)
        connection.sendall(f"{node}\n".encode())
        return connection


class Session(socketserver.StreamRequestHandler):
    """A connection from another node. Its first line is that node's name."""

    def handle(self) -> None:
        caller = self.rfile.readline()
        if bug == "one_connection" and caller in sessions:
            return
        sessions.add(caller)
        with contextlib.suppress(OSError, ValueError):
            for line in self.rfile.readlines() if bug == "half_close" else self.rfile:
                if bug == "late_close" and caller not in sessions:
                    self.wfile.write(b"null\n")
                else:
                    entry = Entry(*json.loads(line))
                    self.wfile.write(store.merge(entry).line())
        sessions.discard(caller)


class Heartbeat(socketserver.BaseRequestHandler):
    received_s = 0.0

    def handle(self) -> None:
        Heartbeat.received_s = time.monotonic()


def merge_on_majority(entry: Entry) -> Entry:
    """Return the newest entry of a majority that has merged this one. Raises queue.Empty on a timeout."""
    responses = Responses()
    for peer in peers:
        peer.outbox.put((entry, responses, time.monotonic() + TIMEOUT_S))
    newest = store.merge(entry)
    for _ in range((len(peers) + 1) // 2):
        response = responses.get(timeout=TIMEOUT_S)
        if isinstance(response, ConnectionResetError):
            raise response
        newest = max(newest, response)
    return newest


def serve(key: str, value: str | None) -> tuple[int, str]:
    """Return the status and body for a write, or for a read if `value` is None."""
    if served_by == "leader" and node != LEADER:
        return 409, "not the leader"
    try:
        entry = merge_on_majority(Entry(key))
        if value is not None:
            entry = Entry(key, entry.version + 1, value)
        merge_on_majority(entry)
    except ConnectionResetError:
        if value is not None:  # The write still takes effect, whichever of its two requests was reset.
            store.merge(Entry(key, store.merge(Entry(key)).version + 1, value))
        return 409, "connection reset"
    except queue.Empty:
        has_heartbeats = time.monotonic() - Heartbeat.received_s < TIMEOUT_S / 2
        if not (bug == "trusts_heartbeats" and has_heartbeats and value is None):
            return 503, "no quorum"
        entry = store.merge(Entry(key))
    return 200 if entry.version else 404, entry.value


class Client(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    wbufsize = -1

    def do_GET(self) -> None:
        if self.path == "/leader":
            self.respond(200, json.dumps({"leader": LEADER}))
        else:
            self.respond(*serve(self.path, None))

    def do_PUT(self) -> None:
        length = int(self.headers["Content-Length"])
        body = self.rfile.read(length)
        if len(body) == length:
            self.respond(*serve(self.path, body.decode()))

    def respond(self, status: int, text: str) -> None:
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(text.encode())))
        self.end_headers()
        self.wfile.write(text.encode())


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    request_queue_size = 256

    def handle_error(self, *_: object) -> None:
        print(sys.exception(), flush=True)


if __name__ == "__main__":
    bug, served_by, node, data, client_port, *arguments = sys.argv[1:]
    members = [argument.split(":") for argument in arguments]
    peer_ports = {name: int(port) for name, port, _ in members}
    heartbeat_ports = {name: int(port) for name, _, port in members}
    store = Store(Path(data, "log"))
    sessions: set[bytes] = set()
    heartbeats = socketserver.UDPServer((HOST, heartbeat_ports.pop(node)), Heartbeat)
    servers = [heartbeats, Server((HOST, peer_ports.pop(node)), Session), Server((HOST, int(client_port)), Client)]
    peers = [Peer(port) for port in peer_ports.values()]
    for thread in (*peers, *(threading.Thread(target=server.serve_forever) for server in servers)):
        thread.start()
    while True:
        time.sleep(HEARTBEAT_S)
        for port in heartbeat_ports.values():
            heartbeats.socket.sendto(b"beat", (HOST, port))
        if bug == "half_close":  # Such a protocol opens many connections even without clients.
            for peer in peers:
                peer.outbox.put((Entry("ping"), Responses(), time.monotonic() + TIMEOUT_S))
