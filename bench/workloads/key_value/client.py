"""The key-value methods of `bench.cluster.Client`."""

from collections.abc import Mapping, Sequence

from bench.core.operations import Operation, Request
from bench.workloads.key_value.requests import Cas, Delete, DeleteAll, Freshness, Get, GetAll, Item, Put, SetAll
from faults.arguments import converts_method_arguments


@converts_method_arguments
class KeyValueClient:
    def call(self, request: Request) -> Operation:
        raise NotImplementedError

    def put(self, key: str, value: str) -> Operation:
        return self.call(Put(key, value))

    def get(self, key: str, *, consistent: bool = False) -> Operation:
        return self.call(Get(key, Freshness.LINEARIZABLE if consistent else Freshness.STALE))

    def delete(self, key: str) -> Operation:
        return self.call(Delete(key))

    def cas(self, key: str, value: str, expected_index: int) -> Operation:
        return self.call(Cas(key, value, expected_index))

    def set_all(self, values: Mapping[str, str], expected: Mapping[str, int] | None = None) -> Operation:
        """Write all keys atomically. `expected` has each key's required modify_index, 0 for an absent key."""
        return self.call(SetAll(tuple(Item(key, value, (expected or {}).get(key)) for key, value in values.items())))

    def delete_all(self, keys: Sequence[str], expected: Mapping[str, int] | None = None) -> Operation:
        return self.call(DeleteAll(tuple(Item(key, None, (expected or {}).get(key)) for key in keys)))

    def get_all(self, keys: Sequence[str]) -> Operation:
        """Read the keys atomically; the result may be stale. Its `values` omit missing keys."""
        return self.call(GetAll(tuple(keys)))
