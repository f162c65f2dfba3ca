"""Seeded client workloads, driven by threads on a live cluster and by events in simulation.

An `OpGenerator` yields a client's next request and is sent the completed operation. `retrying` adds retries to one.
`ClientState` pairs a generator with the client's current node, and `Rate` paces it. `WORKLOADS` lists the generators
that a case can name.
"""

from __future__ import annotations

import itertools
import random
from collections.abc import Callable, Collection, Generator, Mapping, Sequence
from typing import NamedTuple

from bench.core.history import merge_attempts
from bench.core.operations import (
    Cas,
    Delete,
    DeleteAll,
    Freshness,
    Get,
    GetAll,
    Item,
    Operation,
    Outcome,
    Put,
    ReadRequest,
    Request,
    SetAll,
    WriteRequest,
    with_changes,
)

MISMATCH = "cas mismatch"

OpGenerator = Generator[Request, Operation, None]


def distinct_writes(series: int, client: int) -> OpGenerator:
    """Write each key only once, so that every write can be verified afterwards."""
    for count in itertools.count():
        yield Put(f"w{series}-{client}-{count}", f"{client}-{count}")


def retrying(generator: OpGenerator, client_id: str) -> OpGenerator:
    """Wrap a generator so that each request is retried until it succeeds or the state machine rejects it.

    Writes get sequence numbers, which make retries idempotent (thesis 6.3). The generator receives all attempts of a
    write as one operation, and only the last attempt of a read. `client_id` must be unique in the cluster.
    """
    sequence, request = 0, next(generator)
    while True:
        is_write = isinstance(request, WriteRequest)
        if is_write:
            sequence += 1
            request = with_changes(request, client_id=client_id, sequence=sequence)
        operation = yield request
        while not operation.decided:
            retry = yield request
            operation = merge_attempts(operation, retry) if is_write else retry
        request = generator.send(operation)


def until_done(request: Request, may_retry: Callable[[], bool]) -> OpGenerator:
    operation = yield request
    while operation.outcome is not Outcome.OK and may_retry():
        operation = yield request


class Rate(NamedTuple):
    """A client's request rate. A client has at most one request in flight."""

    pause_s: float = 0.005
    """Mean pause after a response."""
    rate_per_s: float | None = None
    """Mean requests per second, if responses are fast enough. Overrides `pause_s`."""

    def wait_s(self, latency_s: float, chance: float) -> float:
        """Return the pause after a response that took `latency_s`. `chance` is uniformly random in [0, 1)."""
        if self.rate_per_s is None:
            return 2 * self.pause_s * chance
        return max(0.0, 2 * chance / self.rate_per_s - latency_s)


FULL_SPEED = Rate()
"""About 200 requests a second, if responses are immediate."""


class ClientState:
    """A client's generator and current node. The client moves to the next node after a retryable error."""

    def __init__(self, generator: OpGenerator, nodes: Sequence[str], first: int = 0) -> None:
        self._generator = generator
        offset = first % len(nodes)
        self._nodes = itertools.cycle([*nodes[offset:], *nodes[:offset]])
        self.node = next(self._nodes)
        self.next_request: Request | None = next(generator, None)
        """None once the generator has ended."""
        self.acknowledged = 0
        """Number of acknowledged writes and admin requests."""

    def on_response(self, operation: Operation) -> None:
        """Process the completed operation, and choose the next request and node."""
        if operation.outcome is Outcome.OK:
            self.acknowledged += not isinstance(operation.request, ReadRequest)
        elif not operation.decided:
            self.switch_node()
        try:
            self.next_request = self._generator.send(operation)
        except StopIteration:
            self.next_request = None

    def switch_node(self) -> None:
        self.node = next(self._nodes)


# Named workloads

PADDING_BYTES = (0,) * 17 + (300, 1500, 6000)
"""Most values are far smaller than the message and link limits; a few exceed them."""
PER_KEY = 40
"""The number of steps after which a client moves to a new list, counter or set, to bound their size."""
GROUPS, KEYS_PER_GROUP = 8, 16
"""Each `bulk` client cycles through its groups of keys, writing one group per batch."""
LIST, COUNTER, SET = "work.list", "work.counter", "work.set"
"""Key prefixes by which `bench.checkers.totals` recognizes lists, counters and sets."""


class Work(NamedTuple):
    """A client's number and random generator. `value` returns values that no other client writes."""

    client: int
    rng: random.Random

    def value(self, count: int) -> str:
        return f"{self.client}.{count}{'.' * self.rng.choice(PADDING_BYTES)}"


def register(work: Work) -> OpGenerator:
    """Read, write and compare-and-set two keys. Using so few keeps contention high."""
    rng = work.rng
    seen: dict[str, int] = {}
    for count in itertools.count(1):
        chance, key = rng.random(), f"r{rng.randrange(2)}"
        if chance < 0.3:
            seen[key] = (yield Put(key, work.value(count))).modify_index or 0
        elif chance < 0.5:
            seen[key] = (yield Cas(key, work.value(count), seen.get(key, 0))).modify_index or 0
        else:
            yield Get(key, _strong_freshness(rng))


def plain(work: Work) -> OpGenerator:
    """Read and write four keys unconditionally, which any store supports."""
    for count in itertools.count(1):
        key = f"p{work.rng.randrange(4)}"
        yield Put(key, work.value(count)) if work.rng.random() < 0.5 else Get(key, _strong_freshness(work.rng))


def keys(work: Work) -> OpGenerator:
    """Write each key only once."""
    return distinct_writes(work.client, 0)


def lists(work: Work) -> OpGenerator:
    """Append unique elements to lists."""
    return _read_modify_write(work, LIST, lambda old, new: f"{old} {new}".strip())


def counters(work: Work) -> OpGenerator:
    return _read_modify_write(work, COUNTER, lambda old, _: str(int(old or "0") + 1))


def sets(work: Work) -> OpGenerator:
    """Add unique elements to sets."""
    return _read_modify_write(work, SET, lambda old, new: " ".join([*sorted(old.split()), new]))


def _read_modify_write(work: Work, kind: str, change: Callable[[str, str], str]) -> OpGenerator:
    """Apply `change` to shared keys with compare-and-set.

    After a mismatch, the client reads the value and takes the index from the mismatch or the read. If the next CAS at
    that index succeeds, the value it read was still current.
    """
    rng = work.rng
    known: dict[str, tuple[str, int]] = {}
    for count in itertools.count(1):
        key = f"{kind}-{count // PER_KEY}-{rng.randrange(2)}"
        if rng.random() < 0.3:
            yield Get(key, _strong_freshness(rng) if rng.random() < 0.8 else Freshness.STALE)
            continue
        value, index = known.pop(key, ("", 0))
        written = yield Cas(key, change(value, f"{work.client}.{count}"), index)
        if written.outcome is Outcome.OK and written.modify_index is not None:
            assert isinstance(written.request, Cas)
            known[key] = written.request.value, written.modify_index
        elif written.reason == MISMATCH and written.modify_index != 0:
            read = yield Get(key, Freshness.LINEARIZABLE)
            current_index = written.modify_index or read.modify_index
            if read.outcome is Outcome.OK and current_index:
                known[key] = read.value or "", current_index


def batches(work: Work) -> OpGenerator:
    """Write two of three keys atomically, and read all three atomically."""
    rng = work.rng
    seen: dict[str, int] = {}
    for count in itertools.count(1):
        chance, pair = rng.random(), rng.sample(("b0", "b1", "b2"), 2)
        if chance < 0.5:
            yield from _set_batch(pair, work.value(count), seen, conditional=rng.random() < 0.5)
        elif chance < 0.6:
            yield DeleteAll(tuple(map(Item, pair)))
            seen |= dict.fromkeys(pair, 0)
        elif chance < 0.8:
            yield GetAll(("b0", "b1", "b2"))
        else:
            yield Get(pair[0], _strong_freshness(rng))


def bulk(work: Work) -> OpGenerator:
    """Load the disks with large conditional batches on the client's own keys, with occasional reads."""
    indexes: dict[int, int] = {}
    """The log index of each group's last write, if known."""
    for count in itertools.count():
        group = count % GROUPS
        keys = [f"bulk-{work.client}-{group}-{number}" for number in range(KEYS_PER_GROUP)]
        expected = indexes.pop(group, None)
        written = yield SetAll(tuple(Item(key, f"{count}".ljust(200, "."), expected) for key in keys))
        if written.outcome is Outcome.OK and written.modify_index is not None:
            indexes[group] = written.modify_index
        if work.rng.random() < 0.05:
            yield Get(work.rng.choice(keys), _strong_freshness(work.rng))


def mixed(work: Work) -> OpGenerator:
    """Send every kind of write and read to a few keys. All batches share one key."""
    rng = work.rng
    seen: dict[str, int] = {}
    """The last modify_index seen for each key; 0 if absent."""
    for count in itertools.count(1):
        chance, key = rng.random(), f"k{rng.randrange(4)}"
        value = work.value(count)
        if chance < 0.25:
            seen[key] = (yield Put(key, value)).modify_index or 0
        elif chance < 0.45:
            seen[key] = (yield Cas(key, value, seen.get(key, 0))).modify_index or 0
        elif chance < 0.5:
            yield Delete(key)
            seen[key] = 0
        elif chance < 0.55:
            yield Delete(key, seen.get(key, 0))
        elif chance < 0.6:
            yield from _set_batch((key, "both"), value, seen, conditional=rng.random() < 0.5)
        elif chance < 0.62:
            yield DeleteAll((Item(key), Item("both")))
            seen |= {key: 0, "both": 0}
        elif chance < 0.65:
            yield GetAll((key, "both"))
        elif chance < 0.95:
            yield Get(key, _strong_freshness(rng))
        else:
            yield Get(key)


def _set_batch(batch: Sequence[str], value: str, seen: dict[str, int], *, conditional: bool) -> OpGenerator:
    items = tuple(Item(key, value, seen.get(key, 0) if conditional else None) for key in batch)
    operation = yield SetAll(items)
    seen.update(dict.fromkeys(batch, operation.modify_index or 0))


def _strong_freshness(rng: random.Random) -> Freshness:
    return rng.choice((Freshness.LINEARIZABLE, Freshness.LEASE))


WORKLOADS: Mapping[str, Callable[[Work], OpGenerator]] = {
    "keys": keys,
    "plain": plain,
    "register": register,
    "append": lists,
    "counter": counters,
    "set": sets,
    "batches": batches,
    "bulk": bulk,
    "mixed": mixed,
}
"""Generators without retries, simplest first."""


NEEDS: Mapping[str, tuple[str, ...]] = {
    "keys": (),
    "plain": (),
    "batches": ("batches",),
    "bulk": ("batches",),
    "mixed": ("cas", "batches"),
}
"""Capabilities required in addition to "keys". Unlisted workloads require "cas"."""


def needs_of(workload: str, *, retries: bool = True) -> tuple[str, ...]:
    """Return the capabilities (`bench.core.cluster.NEEDS`) that a workload requires."""
    return ("keys", *NEEDS.get(workload, ("cas",)), *(("deduplication",) if retries else ()))


def workloads(without: Collection[str]) -> list[str]:
    """Return the workloads that require none of the capabilities in `without`."""
    return [name for name in WORKLOADS if not {*without}.intersection(needs_of(name, retries=False))]


def make_generator(workload: str, client: int, rng: random.Random, *, retries: bool = True) -> OpGenerator:
    """Return one client's operation generator. Raises LookupError for an unknown workload."""
    if workload not in WORKLOADS:
        raise LookupError(f"there is no workload {workload!r}; there are {', '.join(WORKLOADS)}")
    generator = WORKLOADS[workload](Work(client, rng))
    return retrying(generator, f"client-{client}") if retries else generator
