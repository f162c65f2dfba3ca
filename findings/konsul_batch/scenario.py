"""Konsul (github.com/neogan74/konsul at dd7ee9f, April 2026): an acknowledged write is lost in a failover.

Each node assigns indexes to the keys of a batch in its own order. A compare-and-set with the leader's index therefore
succeeds on the leader and fails on the followers. The leader acknowledges it, and the next leader has the old value.
"""

import pytest

from raft_bench.api import Cluster, Outcome

KEYS = [f"k{number}" for number in range(32)]
"""Enough keys that two nodes rarely give the first one the same index by chance."""


@pytest.mark.cluster(nodes=3)
def test_cas_after_batch_survives_failover(cluster: Cluster) -> None:
    """A compare-and-set on one key of a batch survives a failover."""
    leader = cluster.wait_for_leader()
    client = cluster.client(leader)
    assert client.set_all(dict.fromkeys(KEYS, "old")).outcome is Outcome.OK
    index = client.get(KEYS[0], consistent=True).modify_index
    assert index is not None
    assert client.cas(KEYS[0], "new", index).outcome is Outcome.OK
    cluster.wait_until_converged()
    cluster.kill(leader)
    cluster.read_newest(KEYS[0], among=cluster.followers(leader))
