"""Only a majority elects a leader and acknowledges writes, and a leader hands over without an election timeout."""

from functools import partial

import pytest

from raft_bench.api import Access, Cluster, Mode, cuts
from tests.integration.load import MODERATE
from tests.integration.node_checks import leadership_transfer_is_prompt, no_disruptive_elections


@pytest.mark.cluster(nodes=5, checks=[no_disruptive_elections])
def test_a_minority_elects_no_leader_and_does_not_disrupt_the_majority(cluster: Cluster) -> None:
    """Raft §5.2, thesis 9.6."""
    leader = cluster.wait_for_leader()
    cluster.wait_until_converged()  # A node that has not yet received the configuration would never campaign.
    minority = cluster.others(leader)[:2]
    majority = cluster.others(*minority)

    with cluster.network.partitioned(minority, majority), cluster.run_clients(nodes=majority, rate=MODERATE):
        cluster.wait_until(lambda: all(cluster.role(node) == "Candidate" for node in minority), "both campaign")
        cluster.wait_for_writes(50)
        assert not any(map(cluster.leads, minority)), "a minority elected a leader"

    cluster.wait_until_converged()


def test_a_leader_whose_followers_are_down_steps_down(cluster: Cluster) -> None:
    with cluster.run_clients(rate=MODERATE):
        cluster.wait_for_writes(10)
        followers = cluster.followers(cluster.wait_for_leader())

        cluster.kill(followers)
        cluster.wait_until(lambda: cluster.leader() is None, "no node leads without a majority")
        assert_no_write_succeeds(cluster)

        cluster.start(followers)
        cluster.wait_for_writes(10)


def test_a_leader_that_receives_no_responses_is_replaced(cluster: Cluster) -> None:
    """Thesis 6.2. Its heartbeats would otherwise keep the followers from electing a leader that can commit."""
    cluster.wait_until_converged()
    leader = cluster.wait_for_leader()

    with cluster.network.cutting(cuts.one_way(cluster.others(leader), [leader]), Mode.HOLD):
        cluster.wait_for_leader(other_than=leader)


@pytest.mark.cluster(nodes=5)
def test_five_nodes_survive_the_death_of_two_leaders_but_not_of_three(cluster: Cluster) -> None:
    killed = []
    with cluster.run_clients(rate=MODERATE):
        for _ in range(3):
            cluster.wait_for_writes(10)
            leader = cluster.wait_for_leader()
            cluster.kill(leader)
            killed.append(leader)
        assert_no_write_succeeds(cluster)

        cluster.start(killed[-1])
        cluster.wait_for_writes(10)
        for node in killed[:-1]:
            cluster.start(node)
            cluster.wait_until(partial(cluster.caught_up, node), f"{node} has caught up")


def assert_no_write_succeeds(cluster: Cluster) -> None:
    """Write on each node. The writes that other clients send meanwhile must not succeed either."""
    since_s = cluster.now_s
    for node in filter(cluster.is_running, cluster.nodes):
        cluster.client(node).put(f"alone-{node}", "lost")
    acknowledged = (op for op in cluster.history if op.ok and op.request.access is Access.WRITE)
    assert all(op.invoked_s < since_s for op in acknowledged), "a minority acknowledged a write"


@pytest.mark.cluster(checks=[leadership_transfer_is_prompt])
def test_the_leadership_is_transferred_to_each_node_under_load(cluster: Cluster) -> None:
    """Thesis 3.10."""
    with cluster.run_clients(rate=MODERATE):
        for node in (*cluster.nodes, *cluster.nodes):
            cluster.transfer_leadership(node)
            cluster.wait_for_writes(10)


@pytest.mark.cluster(checks=[leadership_transfer_is_prompt])
def test_the_leader_hands_over_in_a_graceful_rolling_restart(cluster: Cluster) -> None:
    with cluster.run_clients(rate=MODERATE):
        for node in cluster.nodes:
            cluster.wait_for_writes(10)
            cluster.shutdown(node)
            cluster.wait_for_leader(other_than=node)
            cluster.wait_for_writes(10)
            cluster.start(node)
            cluster.wait_until(partial(cluster.caught_up, node), f"{node} has caught up")
