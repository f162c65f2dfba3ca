"""Rounds that test whether an acknowledged write was really committed, and took effect once."""

from bench.rounds.observations import open_writes, requests_to
from bench.rounds.registry import fault_round
from bench.rounds.steering import Steering
from faults import cuts
from faults.kinds import Crash, DiskLoss, FailedFsync, PowerLoss, SlowDisk


@fault_round(needs=[], sources="Galera's lost updates", weight=8, nodes=1, place="first")
def contention(steer: Steering) -> None:
    """Let clients race for the same keys on all nodes. Most bugs of isolation and compare-and-set need no fault."""
    clients = steer.load.contend(6)
    try:
        steer.wait_at_most(steer.election_s, lambda: clients.acknowledged() >= 150)
        steer.wait_until(lambda: clients.acknowledged() >= 12, "the racing clients make progress")
        steer.observe("the writes of racing clients are acknowledged")
    finally:
        clients.stop()


@fault_round(
    needs=lambda harm: ["cut", harm, *["power_loss"] * (harm != "cut"), *["crash"] * (harm == "failed_fsync")],
    each={"harm": ["cut", "slow_disk", "failed_fsync"]},
    sources=lambda harm: {
        "cut": "redpanda#3003",
        "slow_disk": "ZOOKEEPER-4646, ZOOKEEPER-4785, robustmq#2039",
        "failed_fsync": "ZooKeeper's disk error",
    }[harm],
    weight=lambda harm: 4 if harm == "slow_disk" else 2,
)
def weakest_majority(steer: Steering, harm: str) -> None:
    """Commit on a bare majority, harm the one follower that the next majority shares, and let that one continue."""
    cast = steer.cast()
    if steer.chance(0.3):  # The follower has only just caught up.
        steer.partition(cast.shared[:1])
        steer.wait_for_writes(10)
    steer.partition(cast.far)
    steer.wait_for_writes()
    if harm != "cut":
        steer.begin(*(SlowDisk(node, 150) if harm == "slow_disk" else FailedFsync(node) for node in cast.shared))
        steer.wait_at_most(steer.election_s, steer.written(3))  # A correct node stops at a failed fsync.
        steer.needs.discard("crash")
        steer.begin(*map(Crash, cast.shared) if harm == "failed_fsync" else [PowerLoss(tuple(cast.shared))])
        steer.cluster.injector.heal(cast.shared, lambda fault: isinstance(fault, SlowDisk))
    steer.depend_on(cast)
    steer.observe("two bare majorities acknowledge writes, one after the other")


@fault_round(needs=["cut", "slow_disk", "power_loss"], weight=2)
def leader_syncs_last(steer: Steering) -> None:
    """Commit on a bare majority whose leader has the slowest disk, cut its power, and let it meet the others."""
    cast = steer.cast()
    steer.partition(cast.far)
    steer.wait_for_writes()
    with steer.cluster.inject(SlowDisk(cast.leader, 100)):
        has_written = steer.wait_at_most(2 * steer.election_s, steer.written(3))
        steer.begin(PowerLoss((cast.leader,)))
    steer.depend_on(cast.sharing_leader())
    steer.observe("writes are acknowledged while the leader's disk is slow", bool(has_written))


@fault_round(needs=["cut"], sources="Jepsen's random halves", weight=8, nodes=4)
def two_halves(steer: Steering) -> None:
    """Split the cluster in the middle for longer than an election. At an even size, neither half may serve."""
    steer.partition(half := steer.cast().followers[: (len(steer.cluster.nodes) + 1) // 2])
    if len(half) > len(steer.others(*half)):
        steer.wait_for_writes(on=half)
        steer.observe("the larger half acknowledges writes")
    else:
        split_s = steer.cluster.now_s
        steer.wait_at_most(2 * steer.election_s)
        for side in (half, steer.others(*half)):
            steer.observe("both halves get requests", bool(requests_to(steer, side, split_s)))


@fault_round(needs=["power_loss"], sources="nats-server#7564, ZOOKEEPER-2003 (with --disk posix)", weight=6, nodes=1)
def power_loss(steer: Steering) -> None:
    """Cut the power of all nodes at an acknowledgement."""
    steer.wait_for_writes(10)
    steer.begin(PowerLoss(steer.cluster.nodes))
    steer.start(*steer.cluster.nodes)
    steer.wait_for_writes()
    steer.observe("writes are acknowledged just before the power loss, and after it")


@fault_round(needs=["cut"], sources="golang/go#11978, go-dqlite's repeated statement", weight=3)
def lost_response(steer: Steering) -> None:
    """Let writes reach the followers but drop their responses, overwrite under the next leader, and heal."""
    old = steer.leader()
    steer.load.stop_fast_clients()  # A leader may have only one write in flight, which should be one of the burst.
    steer.wait_at_most(steer.load.timeout_s / 2)
    steer.cluster.network.cut(cuts.one_way(steer.others(old), [old]))
    cut_s = steer.cluster.now_s
    keys = steer.load.burst(old, 4)
    steer.wait_at_most(steer.load.timeout_s)
    steer.load.follow_latency()
    steer.partition([old])
    new = steer.fail_over(old)
    steer.load.overwrite(new, keys)
    steer.observe("the old leader leaves writes without a result", bool(open_writes(steer, [old], cut_s)))
    steer.partition()
    steer.wait_at_most(min(2 * steer.election_s, 10))  # The time for a hidden retry.


@fault_round(needs=["cut", "crash", "disk_loss"], sources="NuRaft#185, nats-server#7038, braft#292", weight=0)
def empty_voter(steer: Steering) -> None:
    """Commit on a bare majority, wipe its follower, and let that meet the others. Raft does not promise to survive."""
    cast = steer.cast()
    steer.partition(cast.far)
    steer.wait_for_writes()
    steer.begin(*map(DiskLoss, cast.shared))
    steer.partition(cast.near)
    steer.start(*cast.shared)
    steer.wait_at_most(4 * steer.election_s, steer.written(3, cast.shared + cast.far))  # A correct node does not vote.
    steer.observe("the wiped node responds again", all(map(steer.cluster.status, cast.shared)))
