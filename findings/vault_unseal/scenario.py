"""Vault: a node that got the unseal key twice while it joined stays active after it has lost the leadership."""

import pytest

from raft_bench.api import Cluster


@pytest.mark.cluster(nodes=3)
def test_vault_unseal(cluster: Cluster) -> None:
    """A node that has joined, led and been replaced returns no old value."""
    first = cluster.put("x", "1")
    with cluster.network.isolated(first):
        second = cluster.put("x", "2", among=cluster.followers(first))
    cluster.wait_until_converged()
    with cluster.network.isolated(second):
        cluster.put("x", "3", among=cluster.followers(second))
    cluster.wait_until(lambda: cluster.client(second).get("x", consistent=True).ok, f"{second} serves a read")
