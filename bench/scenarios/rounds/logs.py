"""Rounds in which logs differ, and nodes must truncate them or catch up."""

from raft_bench.api import Cluster, Kill, Link, Mode, RoundContext, Sides, cuts, fault_round
from raft_bench.round_helpers import COMPACTION_DELAY_S, cut_at_vote, fall_behind, has_uncommitted, wait_for_winner

LARGE_VALUE = 9000
"""A value size in bytes. A few such values take noticeable time on a bandwidth-limited link."""


def leave_uncommitted(cluster: Cluster, context: RoundContext) -> Sides:
    """Cut the leader's side off with uncommitted entries, wait for a new leader, and return the `Sides` of the cut."""
    sides = context.divide()
    context.partition(sides.near)
    cut_s = cluster.now_s
    context.load.burst(sides.leader)
    context.wait_for_failover(sides.near)
    context.observe("the old leader has uncommitted entries", has_uncommitted(cluster, context, sides.leader, cut_s))
    return sides


@fault_round(needs=["cut"], sources="ZOOKEEPER-1154, CCF#2803", weight=3)
def conflicting_tails(cluster: Cluster, context: RoundContext) -> None:
    """Let an old leader return with uncommitted entries, often restart it, and let it lead again.

    The node must replace those entries with the new leader's, both in memory and on its disk.
    """
    old = leave_uncommitted(cluster, context).leader
    context.partition()
    cluster.wait_for_writes(10)
    if context.chance(0.5, "kill", "restart"):
        context.hard_stop(old, restart=True)
    context.let_lead(old)


@fault_round(needs=["cut", "leader"], sources="hashicorp/raft#94, etcd#8243, etcd#8501, canonical/raft#279", weight=3)
def longer_log(cluster: Cluster, context: RoundContext) -> None:
    """Hold an election between an old leader with a long log and nodes with a shorter log of a later term.

    The later term must win. This finds voters that compare only the length of the logs.
    """
    sides = leave_uncommitted(cluster, context)
    majority = sides.shared + sides.far
    new = context.choose_leader(majority)
    majority.sort(key=lambda node: node != new)
    away = majority[: len(sides.near)]  # A minority with the new leader.
    context.partition(away)
    context.wait_for_failover(away)
    context.load.read_on(cluster.others(*away))


@fault_round(needs=["cut", "delay", "bandwidth", "leader"], sources="logcabin#44, canonical/raft#220, PySyncObj#169")
def figure_8(cluster: Cluster, context: RoundContext) -> None:
    """Copy entries of an old term to a majority, and then let a rival with a later entry win the election.

    This is figure 8 of the Raft paper. It finds a leader that commits entries of an earlier term by counting their
    copies.
    """
    sides = context.divide()
    leader, near, voters, far = sides
    context.mode = Mode.BLACKHOLE
    context.loses_bytes = True
    context.partition(voters)  # With the shorter log, they can only vote.
    cluster.wait(context.election_s / 4, until=cluster.writes_condition(3))

    with cluster.network.delayed(cuts.one_way(far, voters), latency_ms=80):
        context.partition(near)
        cut_s = cluster.now_s
        context.load.burst(leader, value_bytes=LARGE_VALUE)
        if context.chance(0.75):  # A status may come too late. But without pre-vote, a voter's own campaign syncs too.
            cluster.wait(context.election_s / 4)
            cut_at_vote(cluster, far, voters)
        wait_for_winner(cluster, context, far)
        context.partition(near, far)
    context.observe("the old leader has uncommitted entries", has_uncommitted(cluster, context, leader, cut_s))

    # The new term's entry comes last.
    with cluster.network.bandwidth_limited(cuts.one_way(near, voters), rate_kib_s=400):
        context.partition(far)
        wait_for_winner(cluster, context, near)
        cluster.wait(context.rng.uniform(0.2, 0.6), until=cluster.writes_condition(1))
        context.continue_without(sides.near)
    context.observe("the rival wins again", context.choose_leader(voters + far) in far)


@fault_round(needs=["kill", "cut"], sources="ZOOKEEPER-4925, ZOOKEEPER-4882", weight=8, nodes=5)
def staggered_return(cluster: Cluster, context: RoundContext) -> None:
    """Let two nodes miss writes. One catches up, becomes leader, and brings the other up to date.

    This finds a node that has caught up itself, but leaves a gap when it passes those writes on.
    """
    sides = context.divide()
    if sides.far:  # The leader's role may have only two nodes.
        cluster.begin(Kill(tuple(sides.far)))
    cluster.wait_for_writes(10)
    first, *later = sides.far or sides.shared
    cluster.start(first, wait=False)
    context.partition(later, sides.shared[:1])
    cluster.wait_for_writes()
    context.continue_without(sides.near)
    context.observe("the first node to return leads", cluster.leads(first))
    context.let_lead(later[0] if later else sides.shared[0])


@fault_round(needs=["cut", "bandwidth"], sources="etcd#18055, etcd#20657, Consul's outdated snapshot")
def overtaking_snapshots(cluster: Cluster, context: RoundContext) -> None:
    """Hold a snapshot back on its way to a follower, and deliver it after the log has been compacted again.

    Often the leader changes meanwhile. This finds a follower that installs an outdated snapshot over newer data.
    """
    leader, near, shared, _ = context.divide()
    node = shared[0]
    context.load.burst(leader, 8, value_bytes=LARGE_VALUE)  # A small snapshot would arrive before the hold.
    lag = fall_behind(cluster, context, node, restart_chance=0)

    links = [Link(leader, node)]
    with cluster.network.bandwidth_limited(links, rate_kib_s=16):
        context.partition()
        cluster.wait(context.election_s / 2)
        cluster.wait_until(lambda: cluster.has_hit(links), "the leader reaches the follower", 2 * context.election_s)
        cluster.network.cut(links, Mode.HOLD)
    context.load.compact()
    cluster.wait(COMPACTION_DELAY_S)

    if context.chance(0.5):
        context.partition(near)
        context.wait_for_failover(near)
    context.partition()
    context.let_lead(node)
    lag.observe_snapshot()


@fault_round(needs=["cut", "bandwidth", "reset"], weight=2)
def broken_snapshot(cluster: Cluster, context: RoundContext) -> None:
    """Send a snapshot over a slow link, and interrupt it twice.

    The connections are reset, and often the sender is killed too. This finds a follower that uses a partial snapshot,
    or never gets a complete one.
    """
    sides = context.divide()
    node = sides.shared[0]
    context.load.burst(sides.leader, 8, value_bytes=LARGE_VALUE)  # A small snapshot would arrive before the break.
    lag = fall_behind(cluster, context, node)
    links = cuts.isolate(node, cluster.nodes)
    with cluster.network.bandwidth_limited(links, rate_kib_s=32):
        context.partition()
        cluster.wait(context.election_s, until=lambda: cluster.has_hit(links))
        cluster.wait(context.election_s / 2)
        cluster.network.reset(links)
        cluster.wait(context.election_s / 2)
        if context.chance(0.5, "kill", "restart"):
            context.hard_stop(context.choose_leader(), restart=True)
        cluster.network.reset(links)
    cluster.wait_for_writes()
    context.let_lead(node)
    lag.observe_snapshot()
