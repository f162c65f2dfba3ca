"""Scenarios for batches: atomic operations on several keys."""

from collections.abc import Sequence

from bench.cluster import Client, Cluster
from bench.core.operations import Operation
from bench.scenarios.registry import KEYS, scenario
from bench.scenarios.steps import repeat_on_new_key
from bench.workloads.key_value import BATCHES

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
    for write in created, replaced, deleted:
        assert write.ok, f"{write.request.describe()} was refused: {write.reason}"
    for write in refused, stale:
        assert write.reason == "cas mismatch", f"{write.request.describe()} reported no mismatch"
    assert list(kept.values.values()) == ["a"] * BATCH_SIZE, f"a refused write left {kept.values}"
    assert list(changed.values.values()) == ["c"] * BATCH_SIZE, f"a refused deletion left {changed.values}"
    assert not gone.values, f"a deletion left {gone.values}"


def _keys(name: str) -> list[str]:
    return [f"{name}-{number}" for number in range(BATCH_SIZE)]
