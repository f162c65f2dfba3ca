"""The guarantees for clients: redirects, linearizable reads, compare-and-set, batches and retries."""

import itertools
from collections.abc import Callable, Sequence
from functools import partial

import pytest

from bench.cluster.client import Client
from bench.core.workload import OpGenerator, retrying
from bench.workloads.key_value.requests import Cas
from raft_bench.api import CLIENT, Cluster, Link, Mode, NodeSettings, Operation, Put, Settings
from raft_bench.konsul import snapshot_index
from tests.integration.load import MODERATE


@pytest.mark.cluster(profile="high-latency")  # On a busy machine, a new leader can lose a short lease at once.
def test_every_node_redirects_clients_to_the_current_leader(cluster: Cluster) -> None:
    keys = (f"key-{number}" for number in itertools.count())

    def is_written_via(node: str) -> bool:
        return cluster.client(node, follow_redirects=True).put(next(keys), "kept").ok

    for leader in cluster.nodes:
        cluster.transfer_leadership(leader)
        for node in cluster.nodes:
            cluster.wait_until(partial(is_written_via, node), f"a write is acknowledged via {node}")

    redirected = [op for op in cluster.history if op.response.redirect_to]
    assert redirected, "no follower redirected a client"
    assert all(op.response.redirect_to in cluster.others(op.node) for op in redirected), "a redirect is wrong"


def test_a_compare_and_set_takes_effect_only_if_the_version_matches(cluster: Cluster) -> None:
    def requests(client: Client, key: str) -> Sequence[Operation]:
        created = client.cas(key, "a", 0)
        duplicate = client.cas(key, "b", 0)
        replaced = client.cas(key, "c", created.modify_index or 0)
        stale = client.cas(key, "d", created.modify_index or 0)
        read = client.get(key, consistent=True)
        return created, duplicate, replaced, stale, read, client.delete(key), client.cas(key, "e", 0)

    created, duplicate, replaced, stale, read, deleted, recreated = complete_on_leader(cluster, requests)

    assert all(write.ok for write in (created, replaced, deleted, recreated)), "a matching version was refused"
    assert duplicate.reason == stale.reason == "cas mismatch"
    assert read.value == "c"


def test_a_batch_takes_effect_as_a_whole_or_not_at_all(cluster: Cluster) -> None:
    def requests(client: Client, key: str) -> Sequence[Operation]:
        keys = [f"{key}-{number}" for number in range(5)]
        created = client.set_all(dict.fromkeys(keys, "a"))
        versions = dict.fromkeys(keys, created.modify_index or 0)
        refused = client.set_all(dict.fromkeys(keys, "b"), versions | {keys[-1]: 1})
        kept = client.get_all(keys)
        replaced = client.set_all(dict.fromkeys(keys, "c"), versions)
        stale = client.delete_all(keys, versions)
        changed = client.get_all(keys)
        deleted = client.delete_all(keys)
        return created, refused, kept, replaced, stale, changed, deleted, client.get_all(keys)

    created, refused, kept, replaced, stale, changed, deleted, gone = complete_on_leader(cluster, requests)

    assert all(write.ok for write in (created, replaced, deleted)), "a valid batch was refused"
    assert refused.reason == stale.reason == "cas mismatch"
    assert list(kept.values.values()) == ["a"] * 5
    assert list(changed.values.values()) == ["c"] * 5
    assert not gone.values, "deleted keys still have values"


def complete_on_leader(cluster: Cluster, requests: Callable[[Client, str], Sequence[Operation]]) -> Sequence[Operation]:
    """Call `requests` with a client of the leader and a new key, and again if an election leaves an outcome open."""
    keys = (f"key-{number}" for number in itertools.count())

    def attempt() -> Sequence[Operation]:
        operations = requests(cluster.client(cluster.wait_for_leader()), next(keys))
        return operations if all(operation.is_final for operation in operations) else []

    return cluster.wait_until(attempt, "a leader completes all requests")


@pytest.mark.cluster(settings=Settings(node=NodeSettings(snapshot_threshold=20, trailing_logs=5)))
@pytest.mark.parametrize("mode", list(Mode))
def test_a_write_that_is_retried_after_a_lost_response_takes_effect_once(cluster: Cluster, mode: Mode) -> None:
    """Thesis 6.3. This holds on any leader, also one that has restarted from a snapshot."""
    early = Put("price", "10", client_id="early", sequence=1)
    (created,) = complete_on_leader(cluster, lambda client, _: [client.call(early)])
    cluster.put("price", "12")
    counters = ["a", "b", "c"]

    with cluster.run_clients([retrying(increments(key), client_id=key) for key in counters], rate=MODERATE):
        cluster.wait_for_writes(10)
        lose_responses(cluster, cluster.wait_for_leader(), mode)
        for node in cluster.nodes:
            cluster.wait_for_writes(10)
            cluster.wait_until(partial(snapshot_index, cluster, node), f"{node} takes a snapshot")
            cluster.restart(node)
            cluster.wait_until(partial(cluster.caught_up, node), f"{node} has caught up")
    cluster.wait_until_converged()

    assert any(op.merged_attempts and op.ok for op in cluster.history), "no client had to retry, so nothing was tested"
    for key in counters:
        assert_each_increment_counts_once(cluster, key)
    for node in cluster.nodes:
        cluster.transfer_leadership(node)
        (retried,) = complete_on_leader(cluster, lambda client, _: [client.call(early)])
        assert retried.modify_index == created.modify_index, "a retry was applied twice (thesis 6.3)"
    assert cluster.read_newest("price") == "12"


def lose_responses(cluster: Cluster, node: str, mode: Mode) -> None:
    """Cut the link from `node` to the clients until that has hit a response."""
    responses = [Link(node, CLIENT)]
    with cluster.network.cutting(responses, mode):
        probe = cluster.send(node, Put("probe", "1"))  # The other clients may have moved to a new leader.
        # Only Linux counts a refused connection as a hit. Elsewhere, the end of the probe shows it.
        cluster.wait_until(lambda: cluster.has_hit(responses) or probe() is not None, "the cut hits a response")
        cluster.network.reset([Link(CLIENT, node)])  # Otherwise TCP would deliver the response after the cut.


def increments(key: str) -> OpGenerator:
    """Yield compare-and-sets on a key with no other writer, so that none should mismatch."""
    version = 0
    for count in itertools.count(1):
        operation = yield Cas(key, str(count), version)
        version = operation.modify_index or 0


def assert_each_increment_counts_once(cluster: Cluster, key: str) -> None:
    writes = [op for op in cluster.history if isinstance(op.request, Cas) and op.request.key == key]
    assert [write for write in writes if write.reason == "cas mismatch"] == [], "a retry was applied twice"
    acknowledged = sum(write.ok for write in writes)
    assert int(cluster.read_newest(key) or 0) in (acknowledged, acknowledged + 1)  # The last outcome may be unknown.
