"""Vault: a node that got the unseal key twice while it joined stays active after it has lost the leadership."""

from bench.scenarios import Cluster, followers, put, scenario


@scenario(nodes=3)
def vault_unseal(cluster: Cluster) -> None:
    """A node that has joined, led and been replaced returns no old value."""
    first = put(cluster, "x", "1")
    with cluster.network.isolated(first):
        second = put(cluster, "x", "2", among=followers(cluster, first))
    cluster.wait_until_converged()
    with cluster.network.isolated(second):
        put(cluster, "x", "3", among=followers(cluster, second))
    cluster.wait_until(lambda: cluster.client(second).get("x", consistent=True).ok, f"{second} serves a read")
