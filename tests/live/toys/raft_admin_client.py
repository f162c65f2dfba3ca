"""The client of raft_admin.py."""

from typing import TYPE_CHECKING, Any, TextIO

if TYPE_CHECKING:
    from tests.live.toys import raft_client
else:
    import raft_client

DEFINITELY_FAILED = raft_client.DEFINITELY_FAILED


# The bench ignores the functions that a client file imports, so these delegate.
def connect(host: str, port: int, timeout_s: float) -> TextIO:
    return raft_client.connect(host, port, timeout_s)


def members(db: TextIO) -> Any:
    return raft_client.members(db)


def leave(db: TextIO, target: dict[str, str]) -> None:
    raft_client.leave(db, target)


def join(db: TextIO, target: dict[str, str]) -> None:
    raft_client.join(db, target)


def put(db: TextIO, key: str, value: str) -> None:
    raft_client.put(db, key, value)


def delete(db: TextIO, key: str, expected: int | None) -> int:
    return raft_client.delete(db, key, expected)


def status(db: TextIO) -> Any:
    return raft_client.call(db, "progress")


def get(db: TextIO, key: str, linearizable: bool) -> Any:
    return raft_client.call(db, "get", key) if linearizable else get_all(db, [key]).get(key)


def get_all(db: TextIO, keys: list[str]) -> Any:
    return raft_client.call(db, "peek", *keys)


def snapshot(db: TextIO) -> None:
    raft_client.call(db, "snapshot")


def transfer(db: TextIO, target: dict[str, str]) -> None:
    raft_client.call(db, "transfer", target["peer"])
