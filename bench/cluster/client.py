"""The synchronous client of scenarios and tests."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

from bench.core.operations import Join, Leave, Operation, Request, TakeSnapshot, Transfer
from bench.workloads.key_value.requests import Cas, Delete, DeleteAll, Freshness, Get, GetAll, Item, Put, SetAll


class Client:
    """A synchronous client. Every request is recorded in the history."""

    def __init__(self, send: Callable[[Request], Operation]) -> None:
        self.call = send
        """Sends any request and returns the completed operation."""

    def put(self, key: str, value: str) -> Operation:
        return self.call(Put(key, value))

    def get(self, key: str, *, consistent: bool = False) -> Operation:
        return self.call(Get(key, Freshness.LINEARIZABLE if consistent else Freshness.STALE))

    def delete(self, key: str) -> Operation:
        return self.call(Delete(key))

    def cas(self, key: str, value: str, expected_index: int) -> Operation:
        return self.call(Cas(key, value, expected_index))

    # Atomic batches

    def set_all(self, values: Mapping[str, str], expected: Mapping[str, int] | None = None) -> Operation:
        """Write all keys atomically. `expected` has each key's required modify_index, 0 for an absent key."""
        return self.call(SetAll(tuple(Item(key, value, (expected or {}).get(key)) for key, value in values.items())))

    def delete_all(self, keys: Sequence[str], expected: Mapping[str, int] | None = None) -> Operation:
        return self.call(DeleteAll(tuple(Item(key, None, (expected or {}).get(key)) for key in keys)))

    def get_all(self, keys: Sequence[str]) -> Operation:
        """Read the keys atomically; the result may be stale. Its `values` omit missing keys."""
        return self.call(GetAll(tuple(keys)))

    # Admin requests

    def join(self, node: str) -> Operation:
        """Add a node to the cluster. Succeeds once it is a voter."""
        return self.call(Join(node))

    def leave(self, node: str) -> Operation:
        """Remove a node from the cluster. Succeeds once it is no longer a member."""
        return self.call(Leave(node))

    def transfer(self, to: str = "") -> Operation:
        """Transfer leadership to `to`, or to any node. Succeeds once there is a new leader."""
        return self.call(Transfer(to))

    def snapshot(self) -> Operation:
        """Make the client's node take a snapshot."""
        return self.call(TakeSnapshot())
