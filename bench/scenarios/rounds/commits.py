"""Rounds that test whether an acknowledged write was really committed, and took effect once."""

from raft_bench.api import (
    Cluster,
    DiskLoss,
    FailedFsync,
    Kill,
    Link,
    PowerLoss,
    RoundContext,
    SlowDisk,
    cuts,
    fault_round,
)
from raft_bench.round_helpers import open_writes, requests_to

HELD_FSYNC_MS = 3000
HARMS = {
    "cut": ["cut"],
    "slow_disk": ["cut", "slow_disk", "power_loss"],
    "failed_fsync": ["cut", "failed_fsync", "power_loss", "kill"],
}


@fault_round(sources="Galera's lost updates", weight=8, nodes=1, place="first")
def contention(cluster: Cluster, context: RoundContext) -> None:
    """Let clients race for the same keys on all nodes, without any fault.

    Most bugs of isolation and compare-and-set need only concurrency.
    """
    with context.load.contended(6) as clients:
        cluster.wait(context.election_s, until=lambda: clients.acknowledged() >= 150)
        cluster.wait_until(lambda: clients.acknowledged() >= 12, "the racing clients make progress")
        context.observe("the writes of racing clients are acknowledged")


@fault_round(
    needs=lambda harm: HARMS[harm],
    each={"harm": list(HARMS)},
    sources=lambda harm: {
        "cut": "redpanda#3003",
        "slow_disk": "ZOOKEEPER-4646, ZOOKEEPER-4785, robustmq#2039",
        "failed_fsync": "ZooKeeper's disk error",
    }[harm],
    weight=lambda harm: 4 if harm == "slow_disk" else 2,
)
def weakest_majority(cluster: Cluster, context: RoundContext, harm: str) -> None:
    """Commit writes on a bare majority, and then switch to another one that shares a single follower with it.

    That follower must have every acknowledged write. In `cut`, nothing else happens to it. In `slow_disk`, it loses
    power while its fsyncs are slow. In `failed_fsync`, one of its fsyncs fails, and it is killed.
    """
    sides = context.divide()
    if context.chance(0.3):  # The follower has only just caught up.
        context.partition(sides.shared[:1])
        cluster.wait_for_writes(10)
    context.partition(sides.far)
    cluster.wait_for_writes()
    if harm == "slow_disk":
        for node in sides.shared:
            cluster.begin(SlowDisk(node, 150))
        cluster.wait(context.election_s, until=cluster.writes_condition(3))
        for node in sides.shared:  # Otherwise the fsync may finish before the power fails.
            cluster.begin(SlowDisk(node, HELD_FSYNC_MS))
        cluster.wait(2 * context.load.timeout_s)
        cluster.begin(PowerLoss(tuple(sides.shared)))
        for node in sides.shared:
            cluster.heal(node, only=SlowDisk)
    elif harm == "failed_fsync":
        with context.load.flooded(2):  # The next fsync is then likely the log's, and not that of a periodic flush.
            cluster.wait_for_writes()
            for node in sides.shared:
                cluster.begin(FailedFsync(node))
            cluster.wait(context.election_s, until=cluster.writes_condition(6))
            context.needs.discard("kill")  # A correct node has stopped at the failed fsync.
            cluster.begin(Kill(tuple(sides.shared)))
    context.continue_without(sides.near)
    context.observe("two bare majorities acknowledge writes, one after the other")


@fault_round(needs=["cut", "slow_disk", "power_loss"], weight=2)
def leader_syncs_last(cluster: Cluster, context: RoundContext) -> None:
    """Commit writes while the leader's disk is slow, cut its power, and make the majority depend on it.

    This finds a leader that counts its own copy of an entry before it has synced that copy.
    """
    sides = context.divide()
    context.partition(sides.far)
    cluster.wait_for_writes()
    with cluster.inject(SlowDisk(sides.leader, 100)):
        has_written = cluster.wait(2 * context.election_s, until=cluster.writes_condition(3))
        cluster.begin(PowerLoss((sides.leader,)))
    context.continue_without(sides.sharing_leader().near)
    context.observe("writes are acknowledged while the leader's disk is slow", bool(has_written))


@fault_round(needs=["cut"], sources="Jepsen's random halves", weight=8, nodes=4)
def two_halves(cluster: Cluster, context: RoundContext) -> None:
    """Split the cluster in the middle for longer than an election.

    If the number of nodes is even, neither half may acknowledge a write.
    """
    size = (len(cluster.nodes) + 1) // 2
    half = context.divide().followers[:size]
    other_half = cluster.others(*half)
    context.partition(half)
    if len(half) > len(other_half):
        cluster.wait_for_writes(on=half)
        context.observe("the larger half acknowledges writes")
        return
    split_s = cluster.now_s
    cluster.wait(2 * context.election_s)
    for side in (half, other_half):
        context.observe("requests are sent to both halves", bool(requests_to(cluster, side, split_s)))


@fault_round(needs=["power_loss"], sources="nats-server#7564, ZOOKEEPER-2003 (with --disk posix)", weight=6, nodes=1)
def power_loss(cluster: Cluster, context: RoundContext) -> None:
    """Cut the power of all nodes right after a write is acknowledged.

    This finds a system that acknowledges writes before they are on its disks.
    """
    cluster.wait_for_writes(10)
    cluster.begin(PowerLoss(cluster.nodes))
    cluster.start(cluster.nodes, wait=False)
    cluster.wait_for_writes()
    context.observe("writes are acknowledged just before the power loss, and after it")


@fault_round(needs=["cut"], sources="golang/go#11978, go-dqlite's repeated statement", weight=3)
def lost_response(cluster: Cluster, context: RoundContext) -> None:
    """Drop the followers' responses to some writes, overwrite those keys under the next leader, and heal.

    The writes take effect, but the old leader cannot confirm them. This finds a node or a client library that then
    sends them again.
    """
    load = context.load
    old = context.choose_leader()
    with load.slowed():  # A leader may have only one write in flight, which should be one of the burst.
        cluster.wait(load.timeout_s / 2)
        cluster.network.cut(cuts.one_way(cluster.others(old), [old]))
        cut_s = cluster.now_s
        keys = load.burst(old, 4)
        cluster.wait(load.timeout_s)
    context.partition(old)
    new = context.wait_for_failover(old)
    load.overwrite(new, keys)
    left_open = open_writes(cluster, context, old, cut_s)
    context.observe("the old leader leaves writes without a result", bool(left_open))
    context.partition()
    cluster.wait(min(2 * context.election_s, 10))  # The time for a hidden retry.


@fault_round(needs=["cut", "reset", "packet_drops", "leader"], sources="rqlite#1624", weight=3)
def lost_forwarded_response(cluster: Cluster, context: RoundContext) -> None:
    """Send writes through a follower, drop the leader's responses to it, and reset its connections.

    This finds a follower that forwards a write a second time, although the first has taken effect.
    """
    load = context.load
    for overwritten in (1, 1, 4):  # Each overwrite prolongs the cut, and a follower without a leader forwards nothing.
        sides = context.divide()
        follower = sides.followers[0]
        with load.slowed():  # The other requests would take the follower's open connections.
            load.burst(follower, 8)  # No connection opens during a cut in one direction, so these must be open already.
            cluster.wait(load.timeout_s / 2)
            with cluster.network.cutting([Link(sides.leader, follower)]):
                cut_s = cluster.now_s
                keys = load.burst(follower, 8)
                cluster.wait(load.timeout_s / 4)
                is_open = any(op.completed_s > cluster.now_s for op in requests_to(cluster, [follower], cut_s))
                context.observe("the follower has open requests during the cut", is_open)
                load.overwrite(sides.leader, keys[:overwritten])
                cluster.network.reset(cuts.between(sides.leader, follower))
        cluster.wait_for_writes(10)
        load.overwrite(sides.leader, keys)


@fault_round(needs=["cut", "kill", "disk_loss"], sources="NuRaft#185, nats-server#7038, braft#292", weight=0)
def empty_voter(cluster: Cluster, context: RoundContext) -> None:
    """Commit writes on a bare majority, wipe the disk of its follower, and let that follower vote again.

    Raft does not promise to survive this. A system passes only if a node that has lost its data refuses to vote.
    """
    sides = context.divide()
    context.partition(sides.far)
    cluster.wait_for_writes()
    cluster.begin(DiskLoss(tuple(sides.shared)))
    context.partition(sides.near)
    cluster.start(sides.shared, wait=False)
    # A correct node refuses to vote, so these writes may never succeed.
    cluster.wait(4 * context.election_s, until=cluster.writes_condition(3, on=sides.shared + sides.far))
    context.observe("the wiped node responds again", all(map(cluster.status, sides.shared)))
