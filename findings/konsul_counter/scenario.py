"""Konsul dd7ee9f: a node that restarts from a snapshot drops an acknowledged compare-and-set.

The snapshot omits the counter of versions, and the node derives it from the remaining keys. After the deletion of the
newest key, it therefore numbers the next writes differently from the leader.
"""

import pytest

from raft_bench.api import Cluster


@pytest.mark.cluster(nodes=3, needs=["snapshot", "kill"])
def test_cas_reaches_a_restored_node(cluster: Cluster) -> None:
    """A follower applies a compare-and-set after it has restarted from a snapshot that ends with a deletion."""
    leader = cluster.put("lock", "held")
    client = cluster.client(leader)
    assert client.delete("lock").ok
    cluster.wait_until_converged()
    follower = cluster.followers(leader)[0]
    assert cluster.client(follower).snapshot().ok
    cluster.restart(follower)

    client = cluster.client(cluster.wait_for_leader())
    index = client.put("price", "11").modify_index
    assert index is not None
    assert client.cas("price", "12", index).ok
    cluster.wait_until_converged()
    cluster.client(follower).get("price")
