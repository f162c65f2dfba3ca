"""A store whose nodes share one log file, so that writes and linearizable reads are always right.

Each node also applies the log to a copy of its own, which serves local reads. The bugs damage only the copy of n2.
This file is both the server and the client.
"""

import fcntl
import json
import socket
import socketserver
import sys
import threading
from pathlib import Path
from typing import Any, TextIO

SKIPS_EVERY = 10
KEEPS_WRITES = 400


def connect(host: str, port: int, timeout_s: float) -> TextIO:
    with socket.create_connection((host, port), timeout_s) as connection:
        return connection.makefile("rw")


def put(db: TextIO, key: str, value: str) -> None:
    _call(db, "put", key, value)


def get(db: TextIO, key: str, linearizable: bool) -> Any:
    return _call(db, "newest" if linearizable else "copy", key).get(key)


def get_all(db: TextIO, keys: list[str]) -> Any:
    return _call(db, "copy", *keys)


def _call(db: TextIO, *request: str) -> Any:
    print(json.dumps(request), file=db, flush=True)
    return json.loads(db.readline())


class Store:
    def __init__(self, log: Path, bug: str) -> None:
        self.log = log.open("a+")
        self.bug = bug
        self.lock = threading.Lock()
        self.position = 0
        self.index = 0
        self.written_at: dict[str, int] = {}
        self.newest: dict[str, str] = {}
        self.copy: dict[str, str] = {}

    def serve(self, function: str, *arguments: str) -> dict[str, str]:
        with self.lock:
            fcntl.flock(self.log, fcntl.LOCK_EX)
            if function == "put":
                print(json.dumps(arguments), file=self.log, flush=True)
            self.log.seek(self.position)
            for line in self.log.readlines():
                self.apply(*json.loads(line))
            self.position = self.log.tell()
            fcntl.flock(self.log, fcntl.LOCK_UN)
            state = self.copy if function == "copy" else self.newest
            return {key: state[key] for key in arguments if key in state}

    def apply(self, key: str, value: str) -> None:
        self.index += 1
        self.written_at[key] = self.index
        self.newest[key] = value
        if self.bug != "skips_writes" or self.index % SKIPS_EVERY:
            self.copy[key] = value
        if self.bug == "drops_old_keys":
            oldest = self.index - KEEPS_WRITES
            self.copy = {name: text for name, text in self.copy.items() if self.written_at[name] > oldest}


def main() -> None:
    node, port, shared, bug = sys.argv[1:]
    store = Store(Path(shared, "log"), bug if node == "n2" else "none")

    class Handler(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            for line in self.rfile:
                self.wfile.write(json.dumps(store.serve(*json.loads(line))).encode() + b"\n")

    socketserver.ThreadingTCPServer.allow_reuse_address = True
    socketserver.ThreadingTCPServer.request_queue_size = 128
    socketserver.ThreadingTCPServer(("127.0.0.1", int(port)), Handler).serve_forever()


if __name__ == "__main__":
    main()
