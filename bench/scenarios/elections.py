"""Elections: one leader, and none without a majority."""

from __future__ import annotations

import itertools

from bench.checkers import CLIENTS, SAFETY, no_disruptive_elections
from bench.core.cluster import Cluster
from bench.core.operations import Outcome
from bench.scenarios.registry import scenario
from bench.scenarios.steps import read_back, transfer_leadership, write


@scenario(nodes=3, checks=[*SAFETY, *CLIENTS])
def three_nodes(cluster: Cluster) -> None:
    """Three nodes elect exactly one leader and replicate what it acknowledges."""
    write(cluster, "x")
    cluster.wait_until(lambda: sum(map(cluster.leads, cluster.nodes)) == 1, "exactly one node leads")
    cluster.wait_until_converged()
    read_back(cluster)


@scenario(nodes=5, minimum=3, checks=[*SAFETY, no_disruptive_elections], needs=["candidates"])
def minority_never_elects(cluster: Cluster) -> None:
    """Nodes cut off with fewer than a majority elect nobody and disturb nobody (Raft §5.2, thesis 9.6)."""
    leader = cluster.wait_for_leader()
    # One that has not even heard of the cluster yet would never stand.
    cluster.wait_until_converged()
    minority = [node for node in cluster.nodes if node != leader][: (len(cluster.nodes) - 1) // 2]
    majority = [node for node in cluster.nodes if node not in minority]
    with cluster.network.partitioned(minority, majority), cluster.writing(nodes=majority) as load:
        cluster.wait_until(
            lambda: all(cluster.role(node) == "Candidate" for node in minority), f"{minority} stand for election"
        )
        written = load.acknowledged()
        cluster.wait_until(lambda: load.acknowledged() > written + 50, "the majority goes on")
        assert not any(cluster.leads(node) for node in minority)
    cluster.wait_until_converged()


@scenario(nodes=3, checks=[*SAFETY, *CLIENTS], needs=["redirects"])
def redirected_clients(cluster: Cluster) -> None:
    """Whomever a client asks, it is sent to who leads, also when that is another, and never in a circle."""
    for leader in cluster.nodes:
        transfer_leadership(cluster, leader)
        for node in cluster.nodes:
            put_by_way_of(cluster, node, f"{leader}-{node}")
    sent = {
        (operation.node, operation.response.redirect_to)
        for operation in cluster.history
        if operation.response.redirect_to
    }
    assert sent, "nobody was sent anywhere"
    astray = [f"{node} to {there}" for node, there in sent if there == node or there not in cluster.nodes]
    assert not astray, f"clients were sent astray: {astray}"
    cluster.wait_until_converged()
    read_back(cluster)


def put_by_way_of(cluster: Cluster, node: str, key: str) -> None:
    """Have a write acknowledged for which this node is asked first. On a starved machine not each one is."""
    keys = (f"{key}-{number}" for number in itertools.count())

    def acknowledged() -> bool:
        return cluster.redirecting_client(node).put(next(keys), "kept").outcome is Outcome.OK

    cluster.wait_until(acknowledged, f"a write is acknowledged by way of {node}")
