"""A client file that keeps keys, a log, a queue and transactions as lists in memory, which all nodes share."""

from collections.abc import Sequence
from typing import Any, NamedTuple

READABLE_ELEMENTS = 3
Step = tuple[str, str, Any]


class RefusedError(Exception):
    """The request had no effect."""


class Store:
    def __init__(self) -> None:
        self.lists: dict[str, dict[int, Any]] = {}
        """The elements of each list, by the number of their append."""
        self.appends = 0


class Replica(NamedTuple):
    """One node's access to the store. `tests.model.toy` explains the modes."""

    store: Store
    modes: set[str]

    def refuses(self, kind: str, key: str) -> bool:
        if kind == "append":
            return "read_only" in self.modes
        if "unreadable" in self.modes:
            return True
        if "partly_unreadable" in self.modes:
            return max(self.store.lists.get(key, ()), default=0) > READABLE_ELEMENTS
        return "patchy" in self.modes and key.startswith("k") and key != "k9"

    def misses(self, key: str) -> bool:
        return "empty" in self.modes or ("patchy" in self.modes and key == "k9")


STORE = Store()


def connect(host: str, port: int, timeout_s: float) -> Replica:
    """Only a live cluster connects. The model has a new store for each run."""
    return Replica(STORE, set())


def transact(db: Replica, steps: Sequence[Step]) -> list[list[Any]]:
    if any(db.refuses(kind, key) for kind, key, _ in steps):
        raise RefusedError
    reads: list[list[Any]] = []
    for kind, key, element in steps:
        elements = db.store.lists.setdefault(key, {})
        if kind == "append":
            db.store.appends += 1
            elements[db.store.appends] = element
        else:
            reads.append([] if db.misses(key) else list(elements.values()))
    return reads


def put(db: Replica, key: str, value: str) -> None:
    transact(db, [("append", key, value)])


def get(db: Replica, key: str, linearizable: bool) -> Any:
    (values,) = transact(db, [("r", key, None)])
    return values[-1] if values else None


def append(db: Replica, value: str) -> None:
    put(db, "log", value)


def read(db: Replica, start: int) -> Any:
    (values,) = transact(db, [("r", "log", None)])
    return list(enumerate(values))[start:]


def enqueue(db: Replica, value: str) -> None:
    put(db, "queue", value)


def dequeue(db: Replica) -> Any:
    (values,) = transact(db, [("r", "queue", None)])
    queue = db.store.lists["queue"]
    return queue.pop(min(queue)) if values else None
