"""Scenarios for leader election and client redirects."""

import itertools

from bench.api import scenario
from bench.checkers import no_disruptive_elections
from bench.cluster import Cluster
from bench.core.operations import Outcome
from bench.scenarios.steps import KEYS, WRITES, write


@scenario(nodes=3, needs=WRITES)
def three_nodes(cluster: Cluster) -> None:
    """Three nodes elect exactly one leader and replicate its acknowledged writes."""
    write(cluster, "x")
    cluster.wait_until(lambda: sum(map(cluster.leads, cluster.nodes)) == 1, "exactly one node leads")


@scenario(nodes=5, minimum=3, checks=[no_disruptive_elections], needs=[*WRITES, "candidates", "identical_nodes"])
def minority_never_elects(cluster: Cluster) -> None:
    """A partitioned minority elects no leader and does not disrupt the majority (Raft §5.2, thesis 9.6)."""
    leader = cluster.wait_for_leader()
    # A node that has not yet received the configuration would never campaign.
    cluster.wait_until_converged()
    minority = [node for node in cluster.nodes if node != leader][: (len(cluster.nodes) - 1) // 2]
    majority = [node for node in cluster.nodes if node not in minority]
    with cluster.network.partitioned(minority, majority), cluster.run_clients(nodes=majority) as load:
        cluster.wait_until(
            lambda: all(cluster.role(node) == "Candidate" for node in minority), f"{minority} stand for election"
        )
        written = load.acknowledged()
        cluster.wait_until(lambda: load.acknowledged() > written + 50, "the majority keeps acknowledging writes")
        assert not any(cluster.leads(node) for node in minority), f"one of the minority {minority} leads"
    cluster.wait_until_converged()


@scenario(nodes=3, needs=[*KEYS, "redirects", "transfer"])
def redirected_clients(cluster: Cluster) -> None:
    """Every node redirects clients to the current leader, without loops, across leader changes."""
    for leader in cluster.nodes:
        cluster.transfer_leadership(leader)
        for node in cluster.nodes:
            put_via(cluster, node, f"{leader}-{node}")
    redirects = {(op.node, op.response.redirect_to) for op in cluster.history if op.response.redirect_to}
    assert redirects, "no client was redirected"
    invalid = [f"{node} to {target}" for node, target in redirects if target == node or target not in cluster.nodes]
    assert not invalid, f"invalid redirects: {invalid}"


def put_via(cluster: Cluster, node: str, key: str) -> None:
    """Write through `node`, following redirects. Retry, because a write can fail on a busy machine."""
    keys = (f"{key}-{number}" for number in itertools.count())

    def acknowledged() -> bool:
        return cluster.client(node, follow_redirects=True).put(next(keys), "kept").outcome is Outcome.OK

    cluster.wait_until(acknowledged, f"a write is acknowledged via {node}")
