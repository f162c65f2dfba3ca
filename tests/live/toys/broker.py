"""A queue, a log and keys in one SQLite file that all nodes share. It is correct unless BUG is one of `BUGS`.

Usage: broker.py CLIENT_ADDRESS FILE BUG. This file is also its client.
"""

import json
import socket
import socketserver
import sqlite3
import sys
import uuid
from contextlib import closing
from typing import Any, TextIO

TABLES = """
PRAGMA synchronous = OFF;
CREATE TABLE IF NOT EXISTS queue (value, holder);
CREATE TABLE IF NOT EXISTS log (value);
CREATE TABLE IF NOT EXISTS pairs (key PRIMARY KEY, value);
"""
STATEMENTS = {
    "enqueue": "INSERT INTO queue VALUES (:value, NULL)",
    "take": "UPDATE queue SET holder = :me WHERE oid = (SELECT min(oid) FROM queue WHERE holder ISNULL) RETURNING *",
    "confirm": "DELETE FROM queue WHERE value = :value",
    "disconnect": "UPDATE queue SET holder = NULL WHERE holder = :me",
    "append": "INSERT INTO log VALUES (:value) RETURNING oid",
    "read": "SELECT oid, value FROM log WHERE oid >= :start",
    "put": "REPLACE INTO pairs VALUES (:key, :value)",
    "delete": "DELETE FROM pairs WHERE key = :key",
    "get": "SELECT value FROM pairs WHERE key = :key",
}
BUGS = {
    "unconfirmed_message_is_dropped": {"disconnect": STATEMENTS["disconnect"] + " AND value != 'unlucky'"},
    "timed_out_append_twice": {
        "append": "INSERT INTO log SELECT :value UNION ALL SELECT :value WHERE :value = 'unlucky' RETURNING oid"
    },
    "older_write_wins": {"put": "INSERT OR IGNORE INTO pairs VALUES (:key, :value)"},
    "deleted_key_returns": {"delete": "SELECT 1"},
}


def connect(host: str, port: int, timeout_s: float) -> TextIO:
    with socket.create_connection((host, port), timeout_s) as connection:  # The file keeps it open.
        return connection.makefile("rw")


def call(db: TextIO, function: str, **arguments: object) -> Any:
    db.write(json.dumps([function, arguments]) + "\n")
    db.flush()
    rows = json.loads(db.readline())
    return rows if function == "read" else next((row[0] for row in rows), None)


def enqueue(db: TextIO, value: str) -> None:
    call(db, "enqueue", value=value)


def take(db: TextIO) -> Any:
    return call(db, "take")


def confirm(db: TextIO, value: str) -> None:
    call(db, "confirm", value=value)


def append(db: TextIO, value: str) -> Any:
    return call(db, "append", value=value)


def read(db: TextIO, start: int) -> Any:
    return call(db, "read", start=start)


def put(db: TextIO, key: str, value: str) -> None:
    call(db, "put", key=key, value=value)


def delete(db: TextIO, key: str, expected: None) -> bool:
    call(db, "delete", key=key)
    return True


def get(db: TextIO, key: str, linearizable: bool) -> Any:
    return call(db, "get", key=key)


class Session(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        statements, session = STATEMENTS | BUGS.get(sys.argv[3], {}), {"me": uuid.uuid4().hex}
        with closing(sqlite3.connect(sys.argv[2], timeout=60, isolation_level=None)) as db:
            db.executescript(TABLES)
            try:
                for function, arguments in map(json.loads, self.rfile):
                    rows = db.execute(statements[function], arguments | session).fetchall()
                    if function == "append" and arguments["value"] == "unlucky":  # Its response is lost.
                        return
                    self.wfile.write(json.dumps(rows).encode() + b"\n")
            finally:
                db.execute(statements["disconnect"], session)


if __name__ == "__main__":
    address = sys.argv[1].split(":")
    socketserver.ThreadingTCPServer.allow_reuse_address = True
    socketserver.ThreadingTCPServer((address[0], int(address[1])), Session).serve_forever()
