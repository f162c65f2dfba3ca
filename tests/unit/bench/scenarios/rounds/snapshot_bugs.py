"""Bugs in what a snapshot holds, as patches of the simulated node, and the round that must find each."""

import itertools
from collections.abc import Callable
from dataclasses import replace
from typing import NamedTuple

import pytest

from bench.backends.simulated.backend import SimulatedBackend
from bench.core.status import NodeStatus
from bench.core.verdict import Verdict
from node.machine.kv import Command, Decision, KeyValueStore, Result
from node.raft.snapshot import Incoming

GRPC_LIMIT_BYTES = 4 << 20


def omit_the_counter(monkeypatch: pytest.MonkeyPatch) -> None:
    """Number the writes with a counter, and restore it from the remaining keys, as Konsul does."""
    apply = KeyValueStore.apply
    restore = KeyValueStore.replace
    counters: dict[KeyValueStore, int] = {}

    def apply_with_counter(store: KeyValueStore, _: int, command: Command) -> Result:
        version = counters.get(store, 0) + 1
        result = apply(store, version, command)
        if result.status is Decision.DONE:
            counters[store] = version
        return result

    def restore_from_keys(store: KeyValueStore, other: KeyValueStore) -> None:
        restore(store, other)
        counters[store] = max((value.modify_index for _, value in store.items()), default=0)

    monkeypatch.setattr(KeyValueStore, "apply", apply_with_counter)
    monkeypatch.setattr(KeyValueStore, "replace", restore_from_keys)


def miscount_after_an_install(monkeypatch: pytest.MonkeyPatch) -> None:
    """Give wrong versions to the writes that follow an installed snapshot. A restart replays them correctly."""
    apply = KeyValueStore.apply
    restore = KeyValueStore.replace
    miscounting: set[KeyValueStore] = set()

    def apply_with_wrong_version(store: KeyValueStore, index: int, command: Command) -> Result:
        return apply(store, index - 1 if store in miscounting else index, command)

    def restore_and_miscount(store: KeyValueStore, other: KeyValueStore) -> None:
        if store.items():  # A node that restarts has an empty store.
            miscounting.add(store)
        restore(store, other)

    monkeypatch.setattr(KeyValueStore, "apply", apply_with_wrong_version)
    monkeypatch.setattr(KeyValueStore, "replace", restore_and_miscount)


def serialize_the_live_state(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(KeyValueStore, "copy", lambda store: store)


def truncate_large_snapshots(monkeypatch: pytest.MonkeyPatch) -> None:
    restore = KeyValueStore.replace

    def restore_a_part(store: KeyValueStore, other: KeyValueStore) -> None:
        ends = itertools.accumulate(len(value.value) for _, value in other.items())
        kept = [item for item, end in zip(other.items(), ends, strict=True) if end <= GRPC_LIMIT_BYTES]
        restore(store, KeyValueStore(kept, other.sessions()))

    monkeypatch.setattr(KeyValueStore, "replace", restore_a_part)


def refuse_large_snapshots(monkeypatch: pytest.MonkeyPatch) -> None:
    verify = Incoming.verified_snapshot
    monkeypatch.setattr(
        Incoming, "verified_snapshot", lambda sent: verify(sent) if sent.received <= GRPC_LIMIT_BYTES else None
    )


def keep_the_old_members(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let a node that has installed a snapshot go on listing all nodes."""
    read_status = SimulatedBackend.status

    def with_old_members(backend: SimulatedBackend, node: str, key: str = "") -> NodeStatus | None:
        status = read_status(backend, node, key)
        if status is None or not backend.received_snapshots(node):
            return status
        return replace(status, addresses={**dict.fromkeys(backend.nodes, ""), **status.addresses})

    monkeypatch.setattr(SimulatedBackend, "status", with_old_members)


class SnapshotBug(NamedTuple):
    insert: Callable[[pytest.MonkeyPatch], None]
    verdict: Verdict = Verdict.INVALID


CONTROLS = {
    "idle_restart[follower]": SnapshotBug(omit_the_counter),
    "idle_restart[all]": SnapshotBug(omit_the_counter),
    "requests_during_snapshot": SnapshotBug(serialize_the_live_state),
    "large_snapshot": SnapshotBug(truncate_large_snapshots),
    "missed_removal": SnapshotBug(keep_the_old_members, Verdict.OUTAGE),
}
