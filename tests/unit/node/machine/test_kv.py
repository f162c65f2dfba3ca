from __future__ import annotations

import itertools
import threading

import pytest

from node.machine import kv
from node.machine.kv import Batch, Command, Decision, DeleteKey, KeyValueStore, Result, SetKey, Value


def write_as(store: KeyValueStore, index: int, client: str) -> Result:
    """Apply the client's write with sequence number 1 at `index`."""
    return store.apply(index, Command(SetKey(f"of-{client}", "v"), client_id=client, sequence=1))


def session_ids(store: KeyValueStore) -> list[str]:
    return [client for client, _ in store.sessions()]


def test_put_tracks_create_and_modify_index() -> None:
    store = KeyValueStore()
    store.apply(3, Command(SetKey("k", "a")))
    store.apply(5, Command(SetKey("k", "b", flags=7)))
    value = store.get("k")
    assert value is not None
    assert value.value == "b"
    assert value.flags == 7
    assert value.create_index == 3
    assert value.modify_index == 5


def test_cas_requires_matching_index() -> None:
    store = KeyValueStore()
    assert store.apply(1, Command(SetKey("k", "a", cas=0))) == Result(Decision.DONE, 1)
    assert store.apply(2, Command(SetKey("k", "b", cas=0))) == Result(Decision.CONFLICT, 1)
    assert store.apply(3, Command(DeleteKey("k", cas=2))) == Result(Decision.CONFLICT, 1)
    assert store.apply(4, Command(DeleteKey("k", cas=1))) == Result(Decision.DONE, 4)
    assert store.apply(5, Command(DeleteKey("k"))) == Result(Decision.MISSING, 0)


def test_duplicate_write_applies_once() -> None:
    """Raft §8: a retry gets the original result and must not undo a newer write."""
    store = KeyValueStore()
    first = store.apply(1, Command(SetKey("k", "a"), client_id="c", sequence=1))
    store.apply(2, Command(SetKey("k", "b")))
    assert store.apply(3, Command(SetKey("k", "a"), client_id="c", sequence=1)) == first
    value = store.get("k")
    assert value is not None
    assert value.value == "b"


def test_command_round_trips() -> None:
    command = Command(SetKey("k", "ü\n", flags=3, cas=9), client_id="c", sequence=4)
    assert Command.decode(command.encode()) == command


def test_late_retry_is_superseded() -> None:
    store = KeyValueStore()
    store.apply(1, Command(SetKey("k", "a"), client_id="c", sequence=2))
    assert store.apply(2, Command(SetKey("other", "b"), client_id="c", sequence=1)).status is Decision.SUPERSEDED
    assert store.get("other") is None


def test_oldest_session_is_evicted_and_its_retry_applies_again(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A known limit of deduplication. Thesis 6.3 returns an error instead."""
    monkeypatch.setattr(kv, "MAX_SESSIONS", 3)
    store = KeyValueStore()
    for index, client in enumerate("abcd", 1):
        write_as(store, index, client)
    assert session_ids(store) == ["b", "c", "d"]
    assert write_as(store, 5, "b") == Result(Decision.DONE, 2)
    assert write_as(store, 6, "a") == Result(Decision.DONE, 6)


def test_retry_refreshes_session(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(kv, "MAX_SESSIONS", 3)
    store = KeyValueStore()
    for index, client in enumerate("abcad", 1):
        write_as(store, index, client)
    assert write_as(store, 6, "a") == Result(Decision.DONE, 1)
    assert session_ids(store) == ["c", "d", "a"]


def test_session_count_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(kv, "MAX_SESSIONS", 3)
    store = KeyValueStore()
    for index in range(1, 50):
        write_as(store, index, f"c{index * index % 11}")
        assert len(store.sessions()) <= 3


def test_batch_cas_conflict_changes_nothing_and_names_keys() -> None:
    store = KeyValueStore()
    store.apply(1, Command(SetKey("a", "1")))
    store.apply(2, Command(SetKey("b", "1")))
    batch = Batch((SetKey("a", "2", cas=1), SetKey("b", "2", cas=1), DeleteKey("c", cas=5)))
    assert store.apply(3, Command(batch)) == Result(Decision.CONFLICT, 0, {"b": 2, "c": 0})
    assert [value.value for _, value in store.items()] == ["1", "1"]


def test_a_batch_takes_effect_at_one_index() -> None:
    store = KeyValueStore()
    store.apply(1, Command(SetKey("a", "1")))
    batch = Batch((SetKey("a", "2", flags=3, cas=1), DeleteKey("gone"), SetKey("b", "2", cas=0)))
    assert store.apply(2, Command(batch, "c", 1)) == Result(Decision.DONE, 2)
    assert store.apply(3, Command(batch, "c", 1)) == Result(Decision.DONE, 2)
    assert dict(store.items()) == {"a": Value("2", 3, 1, 2), "b": Value("2", 0, 2, 2)}


def test_batch_round_trips() -> None:
    command = Command(Batch((SetKey("k", "v"), DeleteKey("l", cas=2))), client_id="c", sequence=4)
    assert Command.decode(command.encode()) == command


def test_concurrent_read_never_sees_partial_batch() -> None:
    """Regression: reading key by key mixed two batches in a quarter of these reads."""
    store, keys = KeyValueStore(), [f"k{number}" for number in range(5)]
    done = threading.Event()

    def write_batches() -> None:
        for index in itertools.count(1):
            store.apply(index, Command(Batch(tuple(SetKey(key, str(index)) for key in keys))))
            if done.is_set():
                return

    writer = threading.Thread(target=write_batches)
    writer.start()
    try:
        for _ in range(20_000):
            values = {value and value.value for value in store.get_all(keys).values()}
            assert len(values) == 1, values
    finally:
        done.set()
        writer.join()
