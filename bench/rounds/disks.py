"""Rounds in which a disk tears a write, stalls, fills up, fails, or damages a file."""

from bench.checkers.liveness import liveness_deadline_s
from bench.rounds.registry import fault_round
from bench.rounds.steering import Steering
from faults.kinds import Damage, DamagedFile, FailedFsync, FullDisk, PowerLoss, SlowDisk, Trigger

VICTIMS = {"victim": ["leader", "follower"]}
MAX_LATENCY_MS = 600_000
"""The most that `SlowDisk` accepts."""


@fault_round(needs=["power_loss", "file_calls"], sources="Apache Ratis's torn entry", weight=4)
def torn_write(steer: Steering) -> None:
    """Cut the power of two nodes, each while a write of several pages waits for its fsync."""
    steer.load.stop_fast_clients()  # Their writes are too small to tear, and would spring the traps.
    with steer.flooded(2, value_bytes=9000):
        steer.wait_for_writes(8)
        for node in steer.rng.sample(steer.cluster.nodes, 2):  # Not every power loss tears the write.
            steer.begin(PowerLoss((node,), on=Trigger("sync")))
        steer.wait_until(lambda: len(steer.cluster.injector.waiting()) < 2, "a node syncs", 3 * steer.election_s)
        steer.observe("a node loses power at an fsync, under large writes")
        steer.wait_at_most(steer.load.timeout_s, lambda: not steer.cluster.injector.waiting())


def harm_disk(steer: Steering, victim: str, fault: type[FullDisk | FailedFsync]) -> None:
    """Write until the fault has hit a node. Then repair its disk, and let it lead if it is still running."""
    node = steer.leader() if victim == "leader" else steer.cast().followers[0]
    steer.begin(fault(node))
    with steer.flooded(2, value_bytes=2000):
        has_hit = steer.wait_at_most(
            3, lambda: steer.cluster.injector.hits([node]) or not steer.cluster.is_running(node)
        )
    if steer.chance(0.5) or not has_hit:  # An election needs the disk too.
        steer.partition(steer.cast(node).near)
    steer.wait_at_most(2 * steer.election_s, steer.written(20))
    steer.partition()
    steer.start(node)
    steer.wait_for_writes()
    if steer.chance(0.5, "crash", "restart"):  # The next compaction would hide a gap in the log.
        steer.restart(node)
    steer.let_lead(node)
    steer.observe("writes are acknowledged after a call of the node has failed")


@fault_round(
    needs=["full_disk", "cut"],
    each=VICTIMS,
    sources=lambda victim: "hashicorp/raft#612, go-dqlite#213" if victim == "follower" else "go-dqlite#213",
    weight=2,
)
def full_disk(steer: Steering, victim: str) -> None:
    """Fill a node's disk for a while, often during an election, and then make the majority depend on that node."""
    harm_disk(steer, victim, FullDisk)


@fault_round(needs=["failed_fsync", "cut"], each=VICTIMS, sources="PostgreSQL's fsyncgate, ZOOKEEPER-2247")
def failed_fsync(steer: Steering, victim: str) -> None:
    """Fail one fsync of a node, and then make the majority depend on that node."""
    harm_disk(steer, victim, FailedFsync)


@fault_round(needs=["slow_disk", "cut"], each=VICTIMS, sources="hashicorp/raft#503, etcd#13527, ZOOKEEPER-2201")
def slow_disk(steer: Steering, victim: str) -> None:
    """Stall a node's disk and leave its links, and then make the majority depend on that node."""
    node = steer.leader() if victim == "leader" else steer.cast().followers[0]
    with steer.cluster.inject(SlowDisk(node, round(2000 * steer.election_s))):
        steer.wait_at_most(1.5 * steer.election_s)
    steer.wait_for_writes()
    if victim == "leader" and steer.leader() == node:
        hang_disk(steer, node)
    steer.let_lead(node)
    steer.observe("writes are acknowledged after an fsync of the node has stalled")


def hang_disk(steer: Steering, node: str) -> None:
    """Hang the node's disk until the other nodes serve, or for long enough to prove an outage."""
    settings = steer.cluster.plan.settings
    proof_s = 1.2 * liveness_deadline_s(settings) + settings.client_timeout_s
    # One fsync outlasts both waits, because the writes between two fsyncs would end the outage.
    latency_ms = min(round(1000 * (proof_s + 2 * steer.election_s)), MAX_LATENCY_MS)
    with steer.cluster.inject(SlowDisk(node, latency_ms)):
        steer.wait_at_most(steer.election_s)  # Some writes may pass before the node needs its disk.
        others_serve = steer.wait_at_most(proof_s, steer.written(3, steer.others(node)))
    if others_serve and steer.supports("crash"):  # Healing does not release an fsync that is waiting.
        steer.kill(node)
        steer.start(node)
    steer.wait_for_writes()


@fault_round(needs=["crash"], sources="etcd#13766")
def kill_loop(steer: Steering) -> None:
    """Kill a follower again and again under full load, while it catches up on a slightly slow disk."""
    node = steer.cast().followers[0]
    if steer.supports("slow_disk"):
        steer.begin(SlowDisk(node, 10))
    for _ in range(3):
        steer.kill(node)
        steer.wait_for_writes(1)
        with steer.flooded(8):
            steer.cluster.restart(node)
            steer.wait_at_most(steer.rng.uniform(0, 0.5))
    steer.observe("the node misses acknowledged writes before each start")


@fault_round(
    needs=["damaged_files", "cut"],
    each={"damage": list(Damage)},
    sources="Consul's flipped bit",
    weight=0,
    place="last",
)
def damaged_file(steer: Steering, damage: Damage) -> None:
    """Damage a file of one node, commit without it, and give it the chance to serve and to lead."""
    steer.wait_for_writes(30)
    steer.begin(DamagedFile(node := steer.rng.choice(steer.load.nodes), damage))
    steer.wait_for_writes()
    steer.cluster.restart(node)
    steer.observe("writes are acknowledged without the damaged node, which then starts")
    cast = steer.cast(node)
    for away in (cast.far, cast.near) if steer.cluster.is_running(node) else ():
        steer.partition(away)
        steer.wait_at_most(3 * steer.election_s, steer.written(3, steer.others(*away)))
    steer.read_back(node)
