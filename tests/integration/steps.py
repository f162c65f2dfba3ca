"""Steps that bring a cluster into a state in which one rule of Raft decides.

Toxiproxy holds the messages on all links but a few. So the test chooses the order in which messages arrive, and does
not race with the nodes.
"""

import itertools

import pytest

from raft_bench.api import Cluster, Link, Mode, NodeSettings, NodeStatus, Put, Settings, cuts, peer_links

LONG_LEASE = Settings(client_timeout_s=2, node=NodeSettings(leader_lease_timeout_s=1))
"""With these settings, a leader whose messages are held keeps leading for a second."""
DELIVERY_S = 0.15
"""Longer than a heartbeat interval, so that each leader and candidate sends something."""


def leader_and_followers(cluster: Cluster) -> list[str]:
    """Write price = 10 on all nodes, and return their names, with the leader first."""
    cluster.put("price", "10")
    cluster.wait_until_converged()
    leader = cluster.wait_for_leader()
    return [leader, *cluster.others(leader)]


def status(cluster: Cluster, node: str) -> NodeStatus:
    return cluster.wait_until(lambda: cluster.status(node), f"{node} reports its status")


def deliver_only(cluster: Cluster, *links: Link) -> None:
    """Deliver the messages on `links`, including those held so far, and hold the messages on all other links."""
    cluster.network.cut(set(peer_links(cluster.nodes)) - set(links), Mode.HOLD)
    cluster.network.heal(links)
    cluster.wait(DELIVERY_S)
    cluster.wait_until_faults_hit()


def append_without_replicating(cluster: Cluster, leader: str, entries: int = 1) -> None:
    """Make the leader append entries that no follower receives. Afterwards, all links refuse, and no node leads.

    The writes must arrive within the lease. If the machine stalls for that long, a correct leader steps down and
    refuses them. The test is then skipped, because its state was not reached.
    """
    last_index = status(cluster, leader).last_index + entries

    def has_appended() -> bool:
        return status(cluster, leader).last_index >= last_index

    cluster.network.cut(peer_links(cluster.nodes), Mode.BLACKHOLE)
    for number in range(entries):
        cluster.send(leader, Put(f"uncommitted-{number}", "lost"))
    cluster.wait_until(lambda: has_appended() or status(cluster, leader).leader != leader, f"{leader} appends entries")
    cluster.wait_until_faults_hit()
    disconnect_all(cluster)
    if not has_appended():
        pytest.skip(f"the lease of {leader} expired before the writes arrived; repeat the test on a less busy machine")


def disconnect_all(cluster: Cluster) -> None:
    """Close all connections between nodes, which discards the held messages, and wait until every node campaigns."""
    cluster.network.cut(peer_links(cluster.nodes), Mode.REFUSE)
    cluster.wait_until(lambda: {cluster.role(node) for node in cluster.nodes} == {"Candidate"}, "all nodes campaign")


def connect(cluster: Cluster, node: str, other: str) -> None:
    cluster.network.heal(cuts.between(node, other))


def begin_election(cluster: Cluster, candidate: str, *, pre_voter: str) -> None:
    """Let `candidate` win a pre-vote and begin a new term. Its requests for real votes stay held.

    Only one direction is open at a time. So when the pre-vote arrives, the candidate's own links are closed.
    """
    term = status(cluster, candidate).term
    directions = itertools.cycle([Link(candidate, pre_voter), Link(pre_voter, candidate)])

    def has_begun() -> bool:
        deliver_only(cluster, next(directions))
        return status(cluster, candidate).term > term

    cluster.wait_until(has_begun, f"{candidate} begins a term with the pre-vote of {pre_voter}")
