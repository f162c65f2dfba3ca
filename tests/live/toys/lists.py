"""Keys, a log, a queue and transactions, as lists in one SQLite file that all nodes share.

Usage: lists.py NODE CLIENT_ADDRESS SHARED_FOLDER BUG. This file is also its client. The store is correct until n3
restarts. From then on, n3 has the BUG, if that is one of `BUGS`.
"""

import json
import socket
import socketserver
import sqlite3
import sys
from collections.abc import Sequence
from fcntl import LOCK_EX, flock
from pathlib import Path
from typing import Any, TextIO

BUGS = {
    "dead": "exits at every start",
    "evicted": "serves nothing, and the others drop it from their members",
    "read_only": "refuses all writes",
    "partly_unreadable": "refuses each read that would return more than the oldest few elements",
    "empty": "returns no elements",
    "forgetful": "deletes all lists when it starts",
}
READABLE_ELEMENTS = 3
SCHEMA = "PRAGMA synchronous = OFF; PRAGMA journal_mode = PERSIST; CREATE TABLE IF NOT EXISTS lists (key, element);"
Step = tuple[str, str, Any]


# The client


class RefusedError(Exception):
    """The request had no effect."""


DEFINITELY_FAILED = (RefusedError,)


def connect(host: str, port: int, timeout_s: float) -> TextIO:
    with socket.create_connection((host, port), timeout_s) as connection:  # The file keeps it open.
        return connection.makefile("rw")


def transact(db: TextIO, steps: Sequence[Step]) -> Any:
    db.write(json.dumps(steps) + "\n")
    db.flush()
    results = json.loads(db.readline())
    if isinstance(results, str):
        raise RefusedError(results)
    return results


def status(db: TextIO) -> dict[str, Any]:
    (members,) = transact(db, [("members", "", None)])
    return {"leader": "n1", "members": members}


def put(db: TextIO, key: str, value: str) -> None:
    transact(db, [("append", key, value)])


def get(db: TextIO, key: str, linearizable: bool) -> Any:
    (values,) = transact(db, [("r", key, None)])
    return values[-1] if values else None


def append(db: TextIO, value: str) -> None:
    put(db, "log", value)


def read(db: TextIO, start: int) -> Any:
    (values,) = transact(db, [("r", "log", None)])
    return list(enumerate(values))[start:]


def enqueue(db: TextIO, value: str) -> None:
    put(db, "queue", value)


def dequeue(db: TextIO) -> Any:
    (values,) = transact(db, [("pop", "queue", None)])
    return values[0] if values else None


# The server


class Node(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    request_queue_size = 64

    def __init__(self, name: str, address: str, shared: str, bug: str) -> None:
        self.shared = Path(shared)
        has_run = self.shared / name
        self.bug = bug if name == "n3" and has_run.exists() else "none"
        has_run.touch()
        self.db = sqlite3.connect(self.shared / "lists.db", check_same_thread=False)
        with (self.shared / "lock").open("a") as lock:
            flock(lock, LOCK_EX)
            self.db.executescript(SCHEMA)
        if self.bug == "dead":
            sys.exit("cannot replay the log")
        if self.bug == "evicted":
            (self.shared / "evicted").touch()
        if self.bug == "forgetful":
            self.transact([("clear", "", None)])
        host, port = address.split(":")
        super().__init__((host, int(port)), Session)

    def transact(self, steps: Sequence[Step]) -> list[Any]:
        with (self.shared / "lock").open("a") as lock, self.db:
            flock(lock, LOCK_EX)
            results = [self.apply(self.db, *step) for step in steps]
        return [result for result in results if result is not None]

    def apply(self, db: sqlite3.Connection, kind: str, key: str, element: object) -> list[Any] | None:
        if kind == "members":
            return ["n1", "n2"] if (self.shared / "evicted").exists() else ["n1", "n2", "n3"]
        if self.bug == "evicted" or (self.bug == "read_only" and kind == "append"):
            raise RefusedError(self.bug)
        if kind == "clear":
            db.execute("DELETE FROM lists")
            return None
        if kind == "append":
            db.execute("INSERT INTO lists VALUES (?, ?)", (key, element))
            return None
        if self.bug == "empty":
            return []
        elements = dict(db.execute("SELECT oid, element FROM lists WHERE key = ? ORDER BY oid", (key,)))
        if self.bug == "partly_unreadable" and max(elements, default=0) > READABLE_ELEMENTS:
            raise RefusedError("bad checksum")
        if kind == "pop":
            db.execute("UPDATE lists SET key = NULL WHERE oid = ?", (min(elements, default=0),))
        return list(elements.values())


class Session(socketserver.StreamRequestHandler):
    server: Node

    def handle(self) -> None:
        for steps in map(json.loads, self.rfile):
            try:
                response = json.dumps(self.server.transact(steps))
            except RefusedError as error:
                response = json.dumps(str(error))
            self.wfile.write(response.encode() + b"\n")


if __name__ == "__main__":
    Node(*sys.argv[1:]).serve_forever()
