"""Scenarios for membership changes and leadership transfer."""

from bench.api import scenario
from bench.checkers import leadership_transfer_is_prompt, no_disruptive_elections
from bench.cluster import Cluster
from bench.core.operations import Join, Leave
from bench.core.workload import OpGenerator
from bench.scenarios.steps import KEYS, MANY, WRITES, write, write_then_restart

CHURN_CHANGES = 100


@scenario(nodes=3, spare=1, needs=[*WRITES, "identical_nodes", "join", "leave"])
def join_and_leave(cluster: Cluster) -> None:
    """A node joins, catches up and leaves again under load."""
    write(cluster, "before")
    (newcomer,) = (node for node in cluster.nodes if node not in cluster.members())
    with cluster.run_clients():
        cluster.wait_for_writes(MANY)
        cluster.add_member(newcomer)
        cluster.wait_for_writes(MANY)
    cluster.wait_until_converged()
    assert newcomer in cluster.members(), f"{newcomer} has joined, but is not a member"
    cluster.read_back()
    with cluster.run_clients():
        cluster.wait_for_writes(MANY)
        cluster.remove_member(newcomer)
        cluster.wait_for_writes(MANY)
    cluster.wait_until_converged()
    assert newcomer not in cluster.members(), f"{newcomer} has left, but is still a member"


@scenario(nodes=4, checks=[no_disruptive_elections], needs=[*KEYS, "candidates", "identical_nodes", "leave"])
def removed_node(cluster: Cluster) -> None:
    """A node that was removed while partitioned does not disrupt the cluster when it returns (thesis 4.2.3)."""
    leader = write(cluster, "before")
    cluster.wait_until_converged()
    removed, *remaining = cluster.followers(leader)
    with cluster.network.isolated(removed):
        cluster.remove_member(removed)
        cluster.wait_until(lambda: cluster.role(removed) == "Candidate", f"{removed} stands for election")
    with cluster.run_clients(nodes=[leader, *remaining]):
        cluster.wait_for_writes(300)
    # The removed node may forward this write. If it acknowledges it on its own, the final read detects the loss.
    cluster.client(removed).put("outside", "kept")


@scenario(nodes=3, needs=[*WRITES, "join", "leave"])
def leader_leaves(cluster: Cluster) -> None:
    """A removed leader hands over once its removal is committed, and can rejoin (thesis 4.2.2)."""
    with cluster.run_clients():
        cluster.wait_for_writes(MANY)
        old = cluster.wait_for_leader()
        cluster.remove_member(old)
        new = cluster.wait_for_leader(other_than=old)
        assert old not in cluster.members(), f"{old} has left, but is still a member"
        cluster.wait_for_writes(MANY)
        cluster.add_member(old)
        cluster.wait_for_writes(MANY)
    cluster.wait_until_converged()
    assert {old, new} < set(cluster.members()), f"a member is missing after {old} has joined again"


def joins_and_leaves(node: str) -> OpGenerator:
    while True:
        yield Join(node)
        yield Leave(node)


@scenario(nodes=3, spare=2, needs=[*WRITES, "identical_nodes", "join", "leave", "running_spares"])
def membership_churn(cluster: Cluster) -> None:
    """After 100 joins and leaves under load, two at a time, nodes agree on the membership and no write is lost."""
    cluster.wait_for_leader()
    initial_members = cluster.members()
    spare = [node for node in cluster.nodes if node not in initial_members]
    # Clients must use all nodes: a new member may become leader, and the others would redirect to it forever.
    with cluster.run_clients(), cluster.run_clients(list(map(joins_and_leaves, spare))) as changes:
        cluster.wait_until(lambda: changes.acknowledged() >= CHURN_CHANGES, f"{CHURN_CHANGES} joins and leaves succeed")
    for node in spare:
        cluster.add_member(node)
    cluster.wait_until_converged()

    def lists_all(node: str) -> bool:
        status = cluster.status(node)
        return status is not None and set(status.members) == set(cluster.nodes)

    cluster.wait_until(lambda: all(map(lists_all, cluster.nodes)), "every node lists all nodes as members")


@scenario(nodes=3, checks=[leadership_transfer_is_prompt], needs=[*WRITES, "identical_nodes", "transfer"])
def leadership_transfer(cluster: Cluster) -> None:
    """Leadership transfers to each node in turn under load, without an election timeout (thesis 3.10)."""
    with cluster.run_clients():
        for node in (*cluster.nodes, *cluster.nodes):
            cluster.transfer_leadership(node)
            cluster.wait_for_writes(MANY)


@scenario(nodes=3, checks=[leadership_transfer_is_prompt], needs=["leader", "workload"])
def graceful_rolling_restart(cluster: Cluster) -> None:
    """In a graceful rolling restart, the leader hands over before it exits, avoiding an election timeout."""
    with cluster.run_clients():
        for node in cluster.nodes:
            cluster.wait_for_writes(MANY)
            cluster.shut_down(node)
            write_then_restart(cluster, node)
