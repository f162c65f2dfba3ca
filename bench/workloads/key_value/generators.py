"""The request generators of the key-value workloads. Each takes a client's number and its random generator."""

import itertools
from collections.abc import Callable, Sequence
from random import Random

from msgspec.structs import replace

from bench.core.operations import Outcome
from bench.core.workload import OpGenerator
from bench.workloads.key_value.requests import (
    MISMATCH,
    Cas,
    Delete,
    DeleteAll,
    Freshness,
    Get,
    GetAll,
    Item,
    Put,
    SetAll,
)

PADDING_BYTES = (0,) * 17 + (300, 1500, 6000)
"""Most values are far smaller than the message and link limits; a few exceed them."""
STEPS_PER_KEY = 40
"""The number of steps after which a client moves to a new list, counter or set, to bound their size."""
GROUPS = 8
"""Each `bulk` client cycles through this many groups of keys."""
KEYS_PER_GROUP = 16
BULK_VALUE_BYTES = 200
"""The size to which `bulk` pads its values, to load the disks."""

# Key prefixes
LIST = "work_list"
COUNTER = "work_counter"
SET = "work_set"


def _unique_value(client: int, count: int, rng: Random) -> str:
    padding = "." * rng.choice(PADDING_BYTES)
    return f"{client}.{count}{padding}"


def shortened(generator: OpGenerator, max_bytes: int) -> OpGenerator:
    """Wrap an endless generator, and cut the values that it writes to `max_bytes` characters."""
    request = next(generator)
    while True:
        if isinstance(request, Put | Cas):
            request = replace(request, value=request.value[:max_bytes])
        elif isinstance(request, SetAll):
            items = (replace(item, value=item.value and item.value[:max_bytes]) for item in request.items)
            request = replace(request, items=tuple(items))
        operation = yield request
        request = generator.send(operation)


def register(client: int, rng: Random) -> OpGenerator:
    """Read, write and compare-and-set two keys. Using so few keeps contention high."""
    indexes: dict[str, int] = {}
    for count in itertools.count(1):
        chance = rng.random()
        key = f"r{rng.randrange(2)}"
        if chance < 0.3:
            written = yield Put(key, _unique_value(client, count, rng))
            indexes[key] = written.response.modify_index or 0
        elif chance < 0.5:
            written = yield Cas(key, _unique_value(client, count, rng), indexes.get(key, 0))
            indexes[key] = written.response.modify_index or 0
        else:
            yield Get(key, _strong_freshness(rng))


def plain(client: int, rng: Random) -> OpGenerator:
    """Read and write four keys unconditionally, which any store supports."""
    for count in itertools.count(1):
        key = f"p{rng.randrange(4)}"
        if rng.random() < 0.5:
            yield Put(key, _unique_value(client, count, rng))
        else:
            yield Get(key, _strong_freshness(rng))


def distinct_writes(series: int, client: int) -> OpGenerator:
    """Yield endless puts, each to a new key ``w{series}-{client}-{count}``, so that every write can be verified."""
    for count in itertools.count():
        yield Put(f"w{series}-{client}-{count}", f"{client}-{count}")


def lists(client: int, rng: Random) -> OpGenerator:
    """Yield requests that read shared lists, and append unique elements to them by compare-and-set."""
    return _read_modify_write(client, rng, LIST, lambda old, new: f"{old} {new}".strip())


def counters(client: int, rng: Random) -> OpGenerator:
    """Yield requests that read shared counters, and increment them by compare-and-set."""
    return _read_modify_write(client, rng, COUNTER, lambda old, _: str(int(old or "0") + 1))


def sets(client: int, rng: Random) -> OpGenerator:
    """Yield requests that read shared sets, and add unique elements to them by compare-and-set."""
    return _read_modify_write(client, rng, SET, lambda old, new: " ".join([*sorted(old.split()), new]))


def _read_modify_write(client: int, rng: Random, kind: str, change: Callable[[str, str], str]) -> OpGenerator:
    """Read shared keys with the prefix `kind`, and compare-and-set them to `change(old value, unique element)`.

    After a mismatch, the client reads the value and takes the index from the mismatch or the read. If the next CAS at
    that index succeeds, the value it read was still current.
    """
    known: dict[str, tuple[str, int]] = {}
    for count in itertools.count(1):
        key = f"{kind}-{count // STEPS_PER_KEY}-{rng.randrange(2)}"
        if rng.random() < 0.3:
            yield Get(key, _strong_freshness(rng) if rng.random() < 0.8 else Freshness.STALE)
            continue
        value, index = known.pop(key, ("", 0))
        written = yield Cas(key, change(value, f"{client}.{count}"), index)
        if written.outcome is Outcome.OK and written.modify_index is not None:
            assert isinstance(written.request, Cas)
            known[key] = written.request.value, written.modify_index
        elif written.reason == MISMATCH and written.modify_index != 0:
            read = yield Get(key, Freshness.LINEARIZABLE)
            current_index = written.response.modify_index or read.response.modify_index
            if read.outcome is Outcome.OK and current_index:
                known[key] = read.value or "", current_index


def batches(client: int, rng: Random) -> OpGenerator:
    """Write two of three keys atomically, and read all three atomically."""
    indexes: dict[str, int] = {}
    for count in itertools.count(1):
        chance = rng.random()
        pair = rng.sample(("b0", "b1", "b2"), 2)
        if chance < 0.5:
            yield from _set_batch(pair, _unique_value(client, count, rng), indexes, conditional=rng.random() < 0.5)
        elif chance < 0.6:
            yield DeleteAll(tuple(map(Item, pair)))
            indexes |= dict.fromkeys(pair, 0)
        elif chance < 0.8:
            yield GetAll(("b0", "b1", "b2"))
        else:
            yield Get(pair[0], _strong_freshness(rng))


def bulk(client: int, rng: Random) -> OpGenerator:
    """Load the disks with large conditional batches on the client's own keys, with occasional reads."""
    indexes: dict[int, int] = {}  # The log index of each group's last write, if known.
    for count in itertools.count():
        group = count % GROUPS
        keys = [f"bulk-{client}-{group}-{number}" for number in range(KEYS_PER_GROUP)]
        expected = indexes.pop(group, None)
        value = str(count).ljust(BULK_VALUE_BYTES, ".")
        written = yield SetAll(tuple(Item(key, value, expected) for key in keys))
        if written.outcome is Outcome.OK and written.modify_index is not None:
            indexes[group] = written.modify_index
        if rng.random() < 0.05:
            yield Get(rng.choice(keys), _strong_freshness(rng))


def mixed(client: int, rng: Random) -> OpGenerator:
    """Send every kind of write and read to four keys. Each batch covers one of them and the key "both"."""
    indexes: dict[str, int] = {}  # The last modify_index seen for each key; 0 if absent.
    for count in itertools.count(1):
        chance = rng.random()
        key = f"k{rng.randrange(4)}"
        value = _unique_value(client, count, rng)
        if chance < 0.25:
            written = yield Put(key, value)
            indexes[key] = written.response.modify_index or 0
        elif chance < 0.45:
            written = yield Cas(key, value, indexes.get(key, 0))
            indexes[key] = written.response.modify_index or 0
        elif chance < 0.5:
            yield Delete(key)
            indexes[key] = 0
        elif chance < 0.55:
            yield Delete(key, indexes.get(key, 0))
        elif chance < 0.6:
            yield from _set_batch((key, "both"), value, indexes, conditional=rng.random() < 0.5)
        elif chance < 0.62:
            yield DeleteAll((Item(key), Item("both")))
            indexes |= {key: 0, "both": 0}
        elif chance < 0.65:
            yield GetAll((key, "both"))
        elif chance < 0.95:
            yield Get(key, _strong_freshness(rng))
        else:
            yield Get(key)


def _set_batch(batch: Sequence[str], value: str, indexes: dict[str, int], *, conditional: bool) -> OpGenerator:
    items = tuple(Item(key, value, indexes.get(key, 0) if conditional else None) for key in batch)
    operation = yield SetAll(items)
    indexes.update(dict.fromkeys(batch, operation.response.modify_index or 0))


def _strong_freshness(rng: Random) -> Freshness:
    return rng.choice((Freshness.LINEARIZABLE, Freshness.LEASE))
