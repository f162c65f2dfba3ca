"""Scenarios for read consistency, compare-and-set and retries."""

import itertools
from collections.abc import Sequence
from functools import partial

from bench.cluster import Client, Cluster
from bench.core.operations import Operation, Outcome
from bench.core.workload import OpGenerator, retrying
from bench.scenarios.registry import KEYS, scenario
from bench.scenarios.snapshots import FREQUENT_SNAPSHOTS, snapshot_index
from bench.scenarios.steps import (
    followers,
    put,
    read_newest,
    repeat_on_new_key,
    restart_and_catch_up,
    retry_until_final,
    transfer_leadership,
    write_more,
)
from bench.workloads.key_value.requests import Cas, Put
from faults.links import CLIENT, Link, Mode


@scenario(nodes=3, needs=KEYS)
def paused_leader_reads(cluster: Cluster) -> None:
    """A leader that was replaced while paused serves no stale linearizable read when it resumes (thesis 6.4)."""
    old = put(cluster, "x", "old")
    others = followers(cluster, old)
    reader = cluster.client(old)
    reader.get("x", consistent=True)  # A leader must confirm its leadership again, even at the same commit index.
    cluster.pause(old)
    put(cluster, "x", "new", among=others)
    cluster.resume(old)
    read = reader.get("x", consistent=True)
    assert read.outcome is not Outcome.OK or read.value == "new", f"{read.node} answered a read with an old value"
    cluster.wait_until_converged()
    assert read_newest(cluster, "x") == "new", "the new leader's write was lost"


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


@scenario(nodes=3, each={"mode": list(Mode)}, needs=[*KEYS, "deduplication", "transfer"], settings=FREQUENT_SNAPSHOTS)
def retries_take_effect_once(cluster: Cluster, mode: Mode) -> None:
    """A write retried after a lost response takes effect once, on any leader (thesis 6.3).

    This includes leaders that restarted from a snapshot or received one.
    """
    early = Put("x", "early", client_id="early", sequence=1)
    created = retry_until_final(cluster, early)
    put(cluster, "x", "newer")
    keys = [f"own-{number}" for number in range(3)]
    with cluster.run_clients([retrying(_uncontended_cas(key), key) for key in keys]) as load:
        write_more(cluster, load)
        leader = cluster.wait_for_leader()
        with cluster.network.cutting([Link(CLIENT, leader)], mode):
            assert cluster.client(leader).get("x").outcome is not Outcome.OK, "a read succeeded over a cut link"
        for node in cluster.nodes:
            write_more(cluster, load)
            cluster.wait_until(partial(snapshot_index, cluster, node), f"{node} takes a snapshot")
            restart_and_catch_up(cluster, node)
    cluster.wait_until_converged()
    if not any(op.tries and op.outcome is Outcome.OK for op in cluster.history):
        raise RuntimeError("no client had to retry a write, so nothing was tested")
    for key in keys:
        _assert_once(cluster, key)
    for node in cluster.nodes:
        transfer_leadership(cluster, node)
        retried = retry_until_final(cluster, early)
        assert retried.modify_index == created.modify_index, "a retried write took effect again"
    assert read_newest(cluster, "x") == "newer", "a write was undone by the retry of an older one"


def _uncontended_cas(key: str) -> OpGenerator:
    """Yield compare-and-sets on a key with no other writer, so that none should mismatch."""
    version = 0
    for count in itertools.count(1):
        version = (yield Cas(key, str(count), version)).modify_index or 0


def _assert_once(cluster: Cluster, key: str) -> None:
    writes = [(op, op.request) for op in cluster.history if isinstance(op.request, Cas) and op.request.key == key]
    refused = [request.value for op, request in writes if op.reason == "cas mismatch"]
    assert not refused, f"{key} = {refused[0]} took effect, but its retry reported a mismatch"
    acknowledged = sum(op.outcome is Outcome.OK for op, _ in writes)
    value = int(read_newest(cluster, key) or 0)
    assert value - acknowledged in (0, 1), (
        f"{key} = {value} after {acknowledged} acknowledged writes and at most one unknown"
    )
