"""The key-value methods of `bench.cluster.Client`."""

from collections.abc import Mapping, Sequence

from bench.core.operations import Operation, Request
from bench.workloads.key_value.requests import Cas, Delete, DeleteAll, Freshness, Get, GetAll, Item, Put, SetAll
from faults.arguments import converts_method_arguments


@converts_method_arguments
class KeyValueClient:
    """The methods of a client for a key-value store.

    Each sends one request, waits for the response or the client's timeout, and returns the `Operation`. A refusal or a
    timeout raises nothing: test the operation's `ok` or `outcome`. An invalid key or argument raises UserError.

    A key's *index* is the log index of its last write, or 0 if the key is absent. Operations report it as
    `modify_index`, if the system supports compare-and-set.
    """

    def call(self, request: Request) -> Operation:
        """Send any `request`, and return the completed operation."""
        raise NotImplementedError

    def put(self, key: str, value: str) -> Operation:
        """Set `key` to `value`. The operation's `modify_index` is the key's new index.

        Example::

            assert client.put("greeting", "hello").ok
        """
        return self.call(Put(key, value))

    def get(self, key: str, *, consistent: bool = False) -> Operation:
        """Read `key`. The operation's `value` is None if the key is absent, and also if the read has failed.

        By default the result may be stale. With `consistent`, the read is linearizable: it must reflect every write
        that was acknowledged before it.

        Example::

            read = client.get("greeting", consistent=True)
            assert read.ok and read.value == "hello"
        """
        return self.call(Get(key, Freshness.LINEARIZABLE if consistent else Freshness.STALE))

    def delete(self, key: str) -> Operation:
        """Delete `key`. If it is absent, a store may acknowledge that, or refuse with the reason "key not found"."""
        return self.call(Delete(key))

    def cas(self, key: str, value: str, expected_index: int) -> Operation:
        """Set `key` to `value` if its index is `expected_index`. With 0, the key must be absent.

        Otherwise the outcome is FAILED, with the reason "cas mismatch".

        Example::

            created = client.cas("lock", "alice", 0)
            if created.ok:
                client.cas("lock", "bob", created.modify_index)
        """
        return self.call(Cas(key, value, expected_index))

    def set_all(self, values: Mapping[str, str], expected: Mapping[str, int] | None = None) -> Operation:
        """Set the keys of `values` atomically.

        `expected` has the index that some of these keys must have, 0 for an absent key. If one differs, nothing is
        written, and the outcome is FAILED.
        """
        expected = expected or {}
        items = tuple(Item(key, value, expected.get(key)) for key, value in values.items())
        return self.call(SetAll(items))

    def delete_all(self, keys: Sequence[str], expected: Mapping[str, int] | None = None) -> Operation:
        """Delete the `keys` atomically. `expected` works as in `set_all`."""
        expected = expected or {}
        items = tuple(Item(key, None, expected.get(key)) for key in keys)
        return self.call(DeleteAll(items))

    def get_all(self, keys: Sequence[str]) -> Operation:
        """Read the `keys` atomically; the result may be stale. The operation's `values` omit absent keys."""
        return self.call(GetAll(tuple(keys)))
