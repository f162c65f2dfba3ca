"""Who belongs to the cluster, and who leads it, by request."""

from __future__ import annotations

from bench.checkers import CLIENTS, SAFETY, leadership_transfer_is_prompt, no_disruptive_elections
from bench.core.cluster import Cluster
from bench.core.operations import Join, Leave
from bench.core.workload import OpGenerator
from bench.scenarios.registry import scenario
from bench.scenarios.steps import (
    add_member,
    followers,
    members,
    read_back,
    remove_member,
    transfer_leadership,
    write,
    write_more,
    write_without_then_restart,
)

CHANGES = 100


@scenario(nodes=3, checks=[*SAFETY, *CLIENTS], spare=1, needs=["join", "leave"])
def join_and_leave(cluster: Cluster) -> None:
    """A node joins, is given everything, and leaves again, under writes."""
    write(cluster, "before")
    (newcomer,) = (node for node in cluster.nodes if node not in members(cluster))
    with cluster.writing() as load:
        write_more(cluster, load)
        add_member(cluster, newcomer)
        write_more(cluster, load)
    cluster.wait_until_converged()
    assert newcomer in members(cluster)
    read_back(cluster)
    with cluster.writing() as load:
        write_more(cluster, load)
        remove_member(cluster, newcomer)
        write_more(cluster, load)
    cluster.wait_until_converged()
    assert newcomer not in members(cluster)
    read_back(cluster)


@scenario(nodes=4, checks=[*SAFETY, *CLIENTS, no_disruptive_elections], needs=["leave", "candidates"])
def removed_node(cluster: Cluster) -> None:
    """A node that was let go while it was cut off, and does not know that, disturbs nobody (thesis 4.2.3)."""
    leader = write(cluster, "before")
    cluster.wait_until_converged()
    removed, *stayed = followers(cluster, leader)
    with cluster.network.isolated(removed):
        remove_member(cluster, removed)
        cluster.wait_until(lambda: cluster.role(removed) == "Candidate", f"{removed} stands for election")
    with cluster.writing(nodes=[leader, *stayed]) as load:
        write_more(cluster, load, 300)
    # It may hand the write on to a member. If it acknowledges one that no member has, that shows when all is read back.
    cluster.client(removed).put("outside", "kept")
    cluster.wait_until_converged()
    read_back(cluster)


@scenario(nodes=3, checks=[*SAFETY, *CLIENTS], needs=["join", "leave"])
def leader_leaves(cluster: Cluster) -> None:
    """A leader that is let go leads until that is committed; then another does, and it may come back (thesis 4.2.2)."""
    with cluster.writing() as load:
        write_more(cluster, load)
        old = cluster.wait_for_leader()
        remove_member(cluster, old)
        new = cluster.wait_for_leader(other_than=old)
        assert old not in members(cluster)
        write_more(cluster, load)
        add_member(cluster, old)
        write_more(cluster, load)
    cluster.wait_until_converged()
    assert {old, new} < set(members(cluster))
    read_back(cluster)


def comes_and_goes(node: str) -> OpGenerator:
    while True:
        yield Join(node)
        yield Leave(node)


@scenario(nodes=3, checks=[*SAFETY, *CLIENTS], spare=2, needs=["join", "leave"])
def many_changes(cluster: Cluster) -> None:
    """A hundred joins and leaves, two of them at any time, under writes: one configuration is left, and all is kept."""
    cluster.wait_for_leader()
    founders = members(cluster)
    spare = [node for node in cluster.nodes if node not in founders]
    # Whoever has joined may lead from then on, and founders alone would send their clients there for ever.
    with cluster.writing(), cluster.working(list(map(comes_and_goes, spare))) as changes:
        write_more(cluster, changes, CHANGES)
    for node in spare:
        add_member(cluster, node)
    cluster.wait_until_converged()
    told = {status.members for node in cluster.nodes if (status := cluster.status(node)) is not None}
    assert len(told) == 1, f"the nodes have {told} for members"
    assert set(told.pop()) == set(cluster.nodes)
    read_back(cluster)


@scenario(nodes=3, checks=[*SAFETY, *CLIENTS, leadership_transfer_is_prompt], needs=["transfer"])
def leadership_transfer(cluster: Cluster) -> None:
    """Leadership goes to each node that an operator names, under writes, and nobody has to time out (thesis 3.10)."""
    with cluster.writing() as load:
        for node in (*cluster.nodes, *cluster.nodes):
            transfer_leadership(cluster, node)
            write_more(cluster, load)
    cluster.wait_until_converged()
    read_back(cluster)


@scenario(nodes=3, checks=[*SAFETY, *CLIENTS, leadership_transfer_is_prompt], needs=["transfer"])
def rolling_restart_in_order(cluster: Cluster) -> None:
    """Every node told to stop and started again: a leader hands over first, so nobody waits for a time-out."""
    with cluster.writing() as load:
        for node in cluster.nodes:
            write_more(cluster, load)
            cluster.shut_down(node)
            write_without_then_restart(cluster, load, node)
    cluster.wait_until_converged()
    read_back(cluster)
