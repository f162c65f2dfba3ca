"""Scenarios for read consistency, compare-and-set, batches and retries."""

import itertools
from collections.abc import Callable, Sequence
from functools import partial

from bench.api import scenario
from bench.cluster import Client, Cluster
from bench.core.operations import Operation, Outcome
from bench.core.workload import OpGenerator, retrying
from bench.scenarios.snapshots import FREQUENT_SNAPSHOTS, snapshot_index
from bench.scenarios.steps import KEYS, MANY, wait_until_caught_up
from bench.workloads.key_value import BATCHES
from bench.workloads.key_value.requests import Cas, Put
from faults import cuts
from faults.links import CLIENT, Mode

BATCH_SIZE = 5


@scenario(nodes=3, needs=KEYS)
def paused_leader_reads(cluster: Cluster) -> None:
    """A leader that was replaced while paused serves no stale linearizable read when it resumes (thesis 6.4)."""
    old = cluster.put("x", "old")
    others = cluster.followers(old)
    reader = cluster.client(old)
    reader.get("x", consistent=True)  # A leader must confirm its leadership again, even at the same commit index.
    cluster.pause(old)
    cluster.put("x", "new", among=others)
    cluster.resume(old)
    read = reader.get("x", consistent=True)
    assert read.outcome is not Outcome.OK or read.value == "new", f"{read.node} answered a read with an old value"
    cluster.wait_until_converged()
    assert cluster.read_newest("x") == "new", "the new leader's write was lost"


@scenario(nodes=3, needs=[*KEYS, "cas", "delete"])
def compare_and_set(cluster: Cluster) -> None:
    """A compare-and-set takes effect if the expected version matches, and changes nothing otherwise."""

    def run_operations(client: Client, key: str) -> Sequence[Operation]:
        created = client.cas(key, "a", 0)
        duplicate = client.cas(key, "b", 0)
        replaced = client.cas(key, "c", created.modify_index or 0)
        stale = client.cas(key, "d", created.modify_index or 0)
        read = client.get(key, consistent=True)
        return created, duplicate, replaced, stale, read, client.delete(key), client.cas(key, "e", 0)

    created, duplicate, replaced, stale, read, deleted, recreated = repeat_on_new_key(cluster, run_operations)
    for write in created, replaced, deleted, recreated:
        assert write.ok, f"{write.request.describe()} was refused: {write.reason}"
    for write in duplicate, stale:
        assert write.reason == "cas mismatch", f"{write.request.describe()} reported no mismatch"
    assert read.value == "c", f"a refused write left {read.value!r}"


@scenario(nodes=3, needs=[*KEYS, *BATCHES, "identical_nodes"])
def batches(cluster: Cluster) -> None:
    """Batches are set, replaced and deleted atomically, and rejected whole if one key's version does not match."""

    def run_operations(client: Client, key: str) -> Sequence[Operation]:
        keys = [f"{key}-{number}" for number in range(BATCH_SIZE)]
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


def repeat_on_new_key(cluster: Cluster, steps: Callable[[Client, str], Sequence[Operation]]) -> list[Operation]:
    """Call `steps` with a client of the leader and a new key, repeating until every outcome is known."""
    keys = (f"key-{number}" for number in itertools.count())

    def attempt() -> list[Operation]:
        key = next(keys)
        leader = cluster.wait_for_leader(key=key)
        operations = list(steps(cluster.client(leader), key))
        return operations if all(operation.is_final for operation in operations) else []

    return cluster.wait_until(attempt, "a leader completes all operations")


@scenario(nodes=3, each={"mode": list(Mode)}, needs=[*KEYS, "deduplication", "transfer"], settings=FREQUENT_SNAPSHOTS)
def retries_take_effect_once(cluster: Cluster, mode: Mode) -> None:
    """A write retried after a lost response takes effect once, on any leader (thesis 6.3).

    This includes leaders that restarted from a snapshot or received one.
    """
    early = Put("x", "early", client_id="early", sequence=1)
    created = _retry_until_final(cluster, early)
    cluster.put("x", "newer")
    keys = [f"own-{number}" for number in range(3)]
    with cluster.run_clients([retrying(_uncontended_cas(key), key) for key in keys]):
        cluster.wait_for_writes(MANY)
        leader = cluster.wait_for_leader()
        with cluster.network.cutting(cuts.between(CLIENT, leader), mode):
            assert cluster.client(leader).get("x").outcome is not Outcome.OK, "a read succeeded over a cut link"
        for node in cluster.nodes:
            cluster.wait_for_writes(MANY)
            cluster.wait_until(partial(snapshot_index, cluster, node), f"{node} takes a snapshot")
            cluster.restart(node)
            wait_until_caught_up(cluster, node)
    cluster.wait_until_converged()
    if not any(op.tries and op.outcome is Outcome.OK for op in cluster.history):
        raise RuntimeError("no client had to retry a write, so nothing was tested")
    for key in keys:
        _assert_once(cluster, key)
    for node in cluster.nodes:
        cluster.transfer_leadership(node)
        retried = _retry_until_final(cluster, early)
        assert retried.modify_index == created.modify_index, "a retried write took effect again"
    assert cluster.read_newest("x") == "newer", "a write was undone by the retry of an older one"


def _retry_until_final(cluster: Cluster, write: Put) -> Operation:
    """Send the leader a write with a client ID and a sequence number, until its outcome is known."""

    def attempt() -> Operation | None:
        operation = cluster.client(cluster.wait_for_leader()).call(write)
        return operation if operation.is_final else None

    return cluster.wait_until(attempt, f"{write.describe()} has a final response")


def _uncontended_cas(key: str) -> OpGenerator:
    """Yield compare-and-sets on a key with no other writer, so that none should mismatch."""
    version = 0
    for count in itertools.count(1):
        operation = yield Cas(key, str(count), version)
        version = operation.modify_index or 0


def _assert_once(cluster: Cluster, key: str) -> None:
    writes = [(op, op.request) for op in cluster.history if isinstance(op.request, Cas) and op.request.key == key]
    refused = [request.value for op, request in writes if op.reason == "cas mismatch"]
    assert not refused, f"{key} = {refused[0]} took effect, but its retry reported a mismatch"
    acknowledged = sum(op.outcome is Outcome.OK for op, _ in writes)
    value = int(cluster.read_newest(key) or 0)
    assert value - acknowledged in (0, 1), (
        f"{key} = {value} after {acknowledged} acknowledged writes and at most one unknown"
    )
