"""Scenarios for batches: atomic operations on several keys."""

from __future__ import annotations

import itertools
from collections.abc import Sequence

from bench.cluster import Client, Cluster
from bench.core.operations import Operation, Outcome
from bench.core.workload import OpGenerator
from bench.scenarios.registry import KEYS, scenario
from bench.scenarios.steps import repeat_on_new_key, write_more
from bench.workloads.key_value import BATCHES, PLAIN
from bench.workloads.key_value.requests import Item, SetAll

READ_ROUNDS = 100
BATCH_SIZE = 5


@scenario(nodes=3, needs=[*KEYS, *BATCHES, "identical_nodes"])
def batches(cluster: Cluster) -> None:
    """Batches are set, replaced and deleted atomically, and rejected whole if one key's version does not match."""

    def run_operations(client: Client, key: str) -> Sequence[Operation]:
        keys = _keys(key)
        created = client.set_all(dict.fromkeys(keys, "a"))
        versions = dict.fromkeys(keys, created.modify_index or 0)
        refused = client.set_all(dict.fromkeys(keys, "b"), versions | {keys[-1]: 1})
        kept = client.get_all(keys)
        replaced = client.set_all(dict.fromkeys(keys, "c"), versions)
        stale = client.delete_all(keys, versions)
        changed = client.get_all(keys)
        deleted = client.delete_all(keys)
        return created, refused, kept, replaced, stale, changed, deleted, client.get_all(keys)

    created, refused, kept, replaced, stale, changed, deleted, gone = repeat_on_new_key(cluster, run_operations)
    assert {operation.outcome for operation in (created, replaced, deleted)} == {Outcome.OK}
    assert {operation.reason for operation in (refused, stale)} == {"cas mismatch"}
    assert list(kept.values.values()) == ["a"] * BATCH_SIZE
    assert list(changed.values.values()) == ["c"] * BATCH_SIZE
    assert not gone.values


@scenario(nodes=3, needs=[*PLAIN, *BATCHES, "identical_nodes"])
def atomic_batch_reads(cluster: Cluster) -> None:
    """A multi-key read returns the values of a single batch while those keys are being overwritten."""
    clients = {node: cluster.client(node) for node in cluster.nodes}
    with cluster.run_clients([_overwriting_batches()]) as load:
        write_more(cluster, load, 1)
        for _ in range(READ_ROUNDS):
            for node, client in clients.items():
                values = client.get_all(_keys("x")).values.values()
                assert len(set(values)) <= 1, f"{node} returned a mix of batches: {sorted(values)}"
    cluster.wait_until_converged()


def _overwriting_batches() -> OpGenerator:
    for count in itertools.count():
        yield SetAll(tuple(Item(key, str(count)) for key in _keys("x")))


def _keys(name: str) -> list[str]:
    return [f"{name}-{number}" for number in range(BATCH_SIZE)]
