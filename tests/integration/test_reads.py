"""The rules for linearizable reads and for reads under a lease (thesis 6.4).

A test without an assertion relies on the checks that follow every test, which look for stale reads and for leases that
overlap.
"""

import pytest

from bench.core.workload import OpGenerator
from bench.workloads.key_value.requests import Freshness
from raft_bench.api import Cluster, Get, Mode, Rate, cuts
from tests.integration.steps import DELIVERY_S, LONG_LEASE, deliver_only, leader_and_followers

pytestmark = pytest.mark.cluster(nodes=3, settings=LONG_LEASE)


def test_a_read_waits_until_a_majority_confirms_the_leader(cluster: Cluster) -> None:
    leader, *followers = leader_and_followers(cluster)
    deliver_only(cluster, *cuts.one_way([leader], followers))
    cluster.send(leader, Get("price", Freshness.LINEARIZABLE))  # The confirmations of this earlier read are held.
    cluster.wait(DELIVERY_S)
    deliver_only(cluster)

    response = cluster.send(leader, Get("price", Freshness.LINEARIZABLE))
    cluster.wait(DELIVERY_S)
    deliver_only(cluster, *cuts.one_way(followers, [leader]))

    read = cluster.wait_until(response, "the read ends")
    assert not read.ok, "the leader served a read that no later heartbeat had confirmed (thesis 6.4, step 3)"


def test_a_new_leader_serves_no_read_before_it_has_committed_an_entry(cluster: Cluster) -> None:
    """Step 1. The lagging follower confirms the new leader two round trips before it stores that entry."""
    old_leader, behind, current = leader_and_followers(cluster)
    with cluster.network.isolated(behind, Mode.REFUSE):
        cluster.put("price", "11")
        cluster.put("price", "12")
        cluster.kill([old_leader, current])

    with cluster.network.delayed(cuts.between(behind, current), latency_ms=120):
        cluster.start(current)  # The commit index does not survive a restart.
        readers = [reads(Freshness.LINEARIZABLE), reads(Freshness.LEASE)]
        with cluster.run_clients(readers, nodes=[current], rate=Rate(pause_s=0.02, retry_s=0.02)):
            price = cluster.read_newest("price")

    assert price == "12", "a new leader served a read before it had applied an entry of its term (thesis 6.4, step 1)"


def reads(freshness: Freshness) -> OpGenerator:
    while True:
        yield Get("price", freshness)


def test_a_leader_that_was_replaced_while_paused_serves_no_stale_read(cluster: Cluster) -> None:
    cluster.put("price", "10")
    old_leader = cluster.wait_for_leader()
    reader = cluster.client(old_leader)
    reader.get("price", consistent=True)  # A leader must confirm its leadership again, even at the same commit index.

    cluster.pause(old_leader)
    cluster.put("price", "12", among=cluster.others(old_leader))
    cluster.resume(old_leader)

    read = reader.get("price", consistent=True)
    assert not read.ok or read.value == "12", "a replaced leader served a stale read (thesis 6.4)"
    cluster.wait_until_converged()
    assert cluster.read_newest("price") == "12"


def test_a_new_leader_waits_until_the_lease_of_the_old_one_has_expired(cluster: Cluster) -> None:
    old_leader, *followers = leader_and_followers(cluster)

    # The followers lose their connections and elect a leader at once. The old leader notices nothing.
    cluster.network.cut(cuts.one_way([old_leader], followers), Mode.HOLD)
    cluster.network.cut(cuts.one_way(followers, [old_leader]), Mode.REFUSE)
    cluster.put("price", "12", among=followers)

    read = cluster.client(old_leader).call(Get("price", Freshness.LEASE))
    assert not read.ok, "the old leader's lease outlasted a write of the new one (thesis 6.4.1)"


def test_delayed_responses_do_not_extend_a_lease(cluster: Cluster) -> None:
    old_leader, *followers = leader_and_followers(cluster)
    deliver_only(cluster, *cuts.one_way([old_leader], followers))
    deliver_only(cluster)
    cluster.wait(2 * DELIVERY_S)

    deliver_only(cluster, *cuts.one_way(followers, [old_leader]))
    deliver_only(cluster, *cuts.between(*followers))
    cluster.put("price", "12", among=followers)

    read = cluster.client(old_leader).call(Get("price", Freshness.LEASE))
    assert not read.ok, "a lease counts from the response instead of the request (thesis 6.4.1)"
