"""The client of raft.py."""

import json
import socket
from typing import Any, TextIO


class NotLeaderError(Exception):
    """The refusal of a request by a node that does not lead."""


DEFINITELY_FAILED = (NotLeaderError,)


def connect(host: str, port: int, timeout_s: float) -> TextIO:
    with socket.create_connection((host, port), timeout_s) as connection:  # The file keeps it open.
        return connection.makefile("rw")


def call(db: TextIO, *command: str) -> Any:
    db.write(json.dumps(command) + "\n")
    db.flush()
    response = json.loads(db.readline())
    if error := response.get("error"):
        raise (NotLeaderError if error == "not the leader" else ConnectionError)(error)
    return response.get("result")


def leader(db: TextIO) -> Any:
    return call(db, "status")


def members(db: TextIO) -> Any:
    return call(db, "members")


def leave(db: TextIO, target: dict[str, str]) -> None:
    put(db, target["peer"], "removed")


def join(db: TextIO, target: dict[str, str]) -> None:
    put(db, target["peer"], "member")


def put(db: TextIO, key: str, value: str) -> None:
    call(db, "put", key, value)


def get(db: TextIO, key: str, linearizable: bool) -> Any:
    return call(db, "get", key)


def delete(db: TextIO, key: str, expected: int | None) -> int:
    call(db, "delete", key)
    return 1  # Keys have no versions, and None would report a mismatch.


def defragment(db: TextIO) -> None:
    call(db, "defragment")
