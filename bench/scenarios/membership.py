"""Scenarios for membership changes and leadership transfer."""

from bench.checkers import leadership_transfer_is_prompt, no_disruptive_elections
from bench.cluster import Cluster
from bench.core.operations import Join, Leave
from bench.core.workload import OpGenerator
from bench.scenarios.registry import KEYS, WRITES, scenario
from bench.scenarios.steps import (
    add_member,
    followers,
    members,
    read_back,
    remove_member,
    transfer_leadership,
    verified_writes,
    write,
    write_more,
    write_then_restart,
)

CHURN_CHANGES = 100


@scenario(nodes=3, spare=1, needs=[*WRITES, "identical_nodes", "join", "leave"])
def join_and_leave(cluster: Cluster) -> None:
    """A node joins, catches up and leaves again under load."""
    write(cluster, "before")
    (newcomer,) = (node for node in cluster.nodes if node not in members(cluster))
    with cluster.run_clients() as load:
        write_more(cluster, load)
        add_member(cluster, newcomer)
        write_more(cluster, load)
    cluster.wait_until_converged()
    assert newcomer in members(cluster), f"{newcomer} has joined, but is not a member"
    read_back(cluster)
    with cluster.run_clients() as load:
        write_more(cluster, load)
        remove_member(cluster, newcomer)
        write_more(cluster, load)
    cluster.wait_until_converged()
    assert newcomer not in members(cluster), f"{newcomer} has left, but is still a member"


@scenario(nodes=4, checks=[no_disruptive_elections], needs=[*KEYS, "candidates", "identical_nodes", "leave"])
def removed_node(cluster: Cluster) -> None:
    """A node that was removed while partitioned does not disrupt the cluster when it returns (thesis 4.2.3)."""
    leader = write(cluster, "before")
    cluster.wait_until_converged()
    removed, *remaining = followers(cluster, leader)
    with cluster.network.isolated(removed):
        remove_member(cluster, removed)
        cluster.wait_until(lambda: cluster.role(removed) == "Candidate", f"{removed} stands for election")
    with cluster.run_clients(nodes=[leader, *remaining]) as load:
        write_more(cluster, load, 300)
    # The removed node may forward this write. If it acknowledges it on its own, the final read detects the loss.
    cluster.client(removed).put("outside", "kept")


@scenario(nodes=3, needs=[*WRITES, "join", "leave"])
def leader_leaves(cluster: Cluster) -> None:
    """A removed leader hands over once its removal is committed, and can rejoin (thesis 4.2.2)."""
    with cluster.run_clients() as load:
        write_more(cluster, load)
        old = cluster.wait_for_leader()
        remove_member(cluster, old)
        new = cluster.wait_for_leader(other_than=old)
        assert old not in members(cluster), f"{old} has left, but is still a member"
        write_more(cluster, load)
        add_member(cluster, old)
        write_more(cluster, load)
    cluster.wait_until_converged()
    assert {old, new} < set(members(cluster)), f"a member is missing after {old} has joined again"


def joins_and_leaves(node: str) -> OpGenerator:
    while True:
        yield Join(node)
        yield Leave(node)


@scenario(nodes=3, spare=2, needs=[*WRITES, "identical_nodes", "join", "leave", "running_spares"])
def membership_churn(cluster: Cluster) -> None:
    """After 100 joins and leaves under load, two at a time, nodes agree on the membership and no write is lost."""
    cluster.wait_for_leader()
    initial_members = members(cluster)
    spare = [node for node in cluster.nodes if node not in initial_members]
    # Clients must use all nodes: a new member may become leader, and the others would redirect to it forever.
    with cluster.run_clients(), cluster.run_clients(list(map(joins_and_leaves, spare))) as changes:
        write_more(cluster, changes, CHURN_CHANGES)
    for node in spare:
        add_member(cluster, node)
    cluster.wait_until_converged()
    cluster.wait_until(
        lambda: all(status and {*status.members} == {*cluster.nodes} for status in cluster.statuses().values()),
        "every node lists all nodes as members",
    )


@scenario(nodes=3, checks=[leadership_transfer_is_prompt], needs=[*WRITES, "identical_nodes", "transfer"])
def leadership_transfer(cluster: Cluster) -> None:
    """Leadership transfers to each node in turn under load, without an election timeout (thesis 3.10)."""
    with verified_writes(cluster) as load:
        for node in (*cluster.nodes, *cluster.nodes):
            transfer_leadership(cluster, node)
            write_more(cluster, load)


@scenario(nodes=3, checks=[leadership_transfer_is_prompt], needs=["leader", "workload"])
def graceful_rolling_restart(cluster: Cluster) -> None:
    """In a graceful rolling restart, the leader hands over before it exits, avoiding an election timeout."""
    with verified_writes(cluster) as load:
        for node in cluster.nodes:
            write_more(cluster, load)
            cluster.shut_down(node)
            write_then_restart(cluster, load, node)
