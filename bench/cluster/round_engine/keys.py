"""Key selection for the background workload, designed to expose almost any lost write.

A blind overwrite would hide the loss of the write before it, and a new key for each write would need too many final
reads. So the writers share a small pool of keys, take the least recently written one, and verify its last write as
they replace it: by a condition if the system has compare-and-set, and otherwise by a read.

A key is *retired*, and left to the final reads, wherever a write is most at risk: at its first failure, and if it was a
node's last to succeed before a fault began or ended.
"""

import contextlib
import itertools
import random
from collections import defaultdict, deque
from collections.abc import Generator, Iterator
from dataclasses import dataclass

from bench.cluster.backend.protocol import Backend
from bench.core.operations import Operation, Outcome, Request
from bench.core.timeline import FaultBegan, FaultEnded, Record
from bench.core.workload import OpGenerator, Workload

POOL_SIZE = 24
"""The number of keys in rotation. A larger pool would verify each write later, and need more final reads."""
CONDITIONAL_SHARE = 0.75
"""The fraction of keys written with compare-and-set. The rest exercise plain writes."""
DELETE_SHARE = 0.02
"""The share of deletions. Each retires its key, and so adds a final read."""
LARGE_SHARE = 0.1
"""The share of large values, which is small so that logs and snapshots stay quick to copy."""


@dataclass
class _Key:
    name: str
    last: Operation
    """The key's last acknowledged write."""
    is_conditional: bool


class Keys:
    """The key pool of the background workload, and its write generators. A large value has `large_bytes` bytes."""

    def __init__(self, backend: Backend, workload: Workload, rng: random.Random, large_bytes: int) -> None:
        self._backend = backend
        self._workload = workload
        self._rng = rng
        self._large_bytes = large_bytes
        self._numbers = itertools.count()
        self._is_sharded = not backend.supports("one_leader")
        self._pools: defaultdict[str, deque[_Key]] = defaultdict(deque)
        """One pool for all nodes. With shards there is one for each, because another node may refuse its keys."""
        self._newest_by_node: dict[str, str] = {}
        self._written_s: dict[str, float] = {}
        example = self._rewrite("key", "text", None)
        self._can_compare = example is not None and backend.supports(example.function)
        self.retired_s: dict[str, float] = {}
        """The time at which the writers stopped using each key."""
        self.newest = "key-0"
        """The key of the last acknowledged write."""
        backend.timeline.listeners.append(self._retire_at_fault)

    def writer(self, value_bytes: int = 0) -> OpGenerator:
        """Yield endless writes of new and pooled keys, and reads that verify them. `value_bytes` pads each value."""
        while True:
            key: _Key | None = yield from self._create(value_bytes)
            while key:
                self.newest = key.name
                self._newest_by_node[key.last.node] = key.name
                self._written_s[key.name] = key.last.invoked_s
                pool = self._pool_of(key)
                pool.append(key)
                key = self._take(pool)
                if key:
                    key = yield from self._replace(key, value_bytes)

    def overwrite(self, name: str) -> Request:
        """Stop the background writers from using the key `name`, and return a request that overwrites it."""
        assert self._workload.write is not None
        self.retired_s[name] = self._backend.now_s
        return self._workload.write(name, self._new_value(0))

    @contextlib.contextmanager
    def frozen(self, since_s: float) -> Iterator[list[str]]:
        """Yield the names of keys that no writer changes during the block, most recently written first.

        These are the idle keys of the pool, and the keys that writers have stopped using since `since_s`.
        """
        held = []
        for pool in list(self._pools.values()):
            with contextlib.suppress(IndexError):
                while True:
                    held.append(pool.popleft())
        retired = [name for name, at_s in self.retired_s.copy().items() if at_s >= since_s]
        names = {key.name for key in held}.union(retired).intersection(self._written_s)
        try:
            yield sorted(names, key=lambda name: (self._written_s[name], name), reverse=True)
        finally:
            for key in reversed(held):
                self._pool_of(key).appendleft(key)

    def _pool_of(self, key: _Key) -> deque[_Key]:
        return self._pools[key.last.node if self._is_sharded else ""]

    def _take(self, pool: deque[_Key]) -> _Key | None:
        """Take the least recently written key out of `pool` for reuse, or return None while the pool needs new keys."""
        with contextlib.suppress(IndexError):  # Other threads take keys too.
            while len(pool) > POOL_SIZE // len(self._pools):
                key = pool.popleft()
                if key.name not in self.retired_s:
                    return key
        return None

    def _create(self, value_bytes: int) -> Generator[Request, Operation, _Key]:
        """Yield writes of a new key until one succeeds, and return that key.

        Only the first attempt is conditional, because it may have taken effect.
        """
        write = self._workload.write
        assert write is not None
        name = self._new_name()
        is_conditional = self._can_compare and self._rng.random() < CONDITIONAL_SHARE
        text = self._new_value(value_bytes)
        request = self._rewrite(name, text, None) if is_conditional else None
        last = yield request or write(name, text)
        while not last.ok:
            if last.is_final:  # Nothing but this write can have broken its condition, and the read would show that.
                yield from self._read(name)
            if last.outcome is Outcome.FAILED and self._is_sharded:
                name = self._new_name()  # The node may never serve the shard of the refused key.
            last = yield write(name, self._new_value(value_bytes))
        return _Key(name, last, is_conditional)

    def _replace(self, key: _Key, value_bytes: int) -> Generator[Request, Operation, _Key | None]:
        """Yield requests that verify the key's value, and then overwrite or delete it.

        Return the key for reuse, or None if it was deleted or the write did not succeed.
        """
        assert self._workload.write is not None
        deletion = self._rewrite(key.name, None, key.last) if self._rng.random() < DELETE_SHARE else None
        text = self._new_value(value_bytes)
        request = self._rewrite(key.name, text, key.last) if key.is_conditional and key.last.modify_index else None
        if request is None:
            yield from self._read(key.name)
            request = self._workload.write(key.name, text)
        if deletion and self._backend.supports(deletion.function):
            request = deletion
        key.last = yield request
        if key.last.ok and request is not deletion:
            return key
        self.retired_s[key.name] = self._backend.now_s
        if key.last.is_final and not key.last.ok:  # The read tells a lost write from one that was executed twice.
            yield from self._read(key.name)
        return None

    def _read(self, name: str) -> OpGenerator:
        if self._workload.read:
            yield self._workload.read(name)

    def _rewrite(self, name: str, text: str | None, last: Operation | None) -> Request | None:
        return self._workload.rewrite(name, text, last) if self._workload.rewrite else None

    def _retire_at_fault(self, record: Record) -> None:
        if isinstance(record, FaultBegan | FaultEnded):
            names = list(self._newest_by_node.values())  # A copy, because the writers' threads add to it.
            self.retired_s.update(dict.fromkeys(names, record.at_s))

    def _new_name(self) -> str:
        return f"key-{next(self._numbers)}"

    def _new_value(self, value_bytes: int) -> str:
        """Return a unique value with `value_bytes` of random padding. With 0, an occasional value is still large."""
        if not value_bytes and self._rng.random() < LARGE_SHARE:
            value_bytes = self._large_bytes
        text = f"{next(self._numbers)}.{self._rng.randbytes(value_bytes // 2).hex()}"
        return text[: self._backend.max_value_bytes]
