"""Rounds in which a disk tears a write, stalls, fills up, fails, or damages a file."""

from raft_bench.api import (
    Cluster,
    Damage,
    DamagedFile,
    FailedFsync,
    FullDisk,
    Kill,
    PowerLoss,
    RoundContext,
    SlowDisk,
    Trigger,
    fault_round,
)

VICTIMS = {"victim": ["leader", "follower"]}
MAX_LATENCY_MS = 600_000
"""The most that `SlowDisk` accepts."""
SEVERAL_PAGES = 9000
"""A value size that spans at least three pages, so that a power loss can tear the write."""


def choose_victim(context: RoundContext, victim: str) -> str:
    return context.choose_leader() if victim == "leader" else context.divide().followers[0]


@fault_round(needs=["power_loss", "file_syscalls"], sources="Apache Ratis's torn entry", weight=4)
def torn_write(cluster: Cluster, context: RoundContext) -> None:
    """Cut the power of two nodes, each while a write of several pages waits for its fsync.

    Only some of the pages may survive. This finds a node that cannot start with a partial entry at the end of its log.
    """
    load = context.load
    # The writes of the fast clients are too small to tear, and would fire the triggers.
    with load.slowed(), load.flooded(2, value_bytes=SEVERAL_PAGES):
        cluster.wait_for_writes(8)
        for node in context.rng.sample(cluster.nodes, 2):  # Not every power loss tears the write.
            cluster.begin(PowerLoss((node,), on=Trigger("sync")))
        cluster.wait_until(lambda: len(cluster.armed()) < 2, "a node syncs", 3 * context.election_s)
        context.observe("a node loses power at an fsync, under large writes")
        cluster.wait(load.timeout_s, until=lambda: not cluster.armed())


def run_disk_fault(cluster: Cluster, context: RoundContext, fault: FullDisk | FailedFsync) -> None:
    """Inject `fault`, and write for up to 3 s until a syscall fails. Then repair the disk, and make its node lead."""
    node = fault.node
    cluster.begin(fault)
    with context.load.flooded(2, value_bytes=2000):
        has_hit = cluster.wait(3, until=lambda: cluster.has_hit(node) or not cluster.is_running(node))
    if context.chance(0.5) or not has_hit:  # An election needs the disk too.
        context.partition(context.divide(node).near)
    cluster.wait(2 * context.election_s, until=cluster.writes_condition(20))
    context.partition()
    cluster.start(node, wait=False)
    cluster.wait_for_writes()
    if context.chance(0.5, "kill", "restart"):  # The next compaction would hide a gap in the log.
        context.hard_stop(node, restart=True)
    context.let_lead(node)
    context.observe("writes are acknowledged after a call of the node has failed")


@fault_round(
    needs=["full_disk", "cut"],
    each=VICTIMS,
    sources=lambda victim: "hashicorp/raft#612, go-dqlite#213" if victim == "follower" else "go-dqlite#213",
    weight=2,
)
def full_disk(cluster: Cluster, context: RoundContext, victim: str) -> None:
    """Fill a node's disk for a while, often during an election, and then make the majority depend on that node.

    This finds a node that ignores a failed write, or does not recover once there is space again.
    """
    node = choose_victim(context, victim)
    run_disk_fault(cluster, context, FullDisk(node))


@fault_round(needs=["failed_fsync", "cut"], each=VICTIMS, sources="PostgreSQL's fsyncgate, ZOOKEEPER-2247")
def failed_fsync(cluster: Cluster, context: RoundContext, victim: str) -> None:
    """Fail one fsync of a node, and then make the majority depend on that node.

    The data of that fsync is lost. This finds a node that ignores the error, or trusts a second fsync.
    """
    node = choose_victim(context, victim)
    run_disk_fault(cluster, context, FailedFsync(node))


@fault_round(needs=["slow_disk", "cut"], each=VICTIMS, sources="hashicorp/raft#503, etcd#13527, ZOOKEEPER-2201")
def slow_disk(cluster: Cluster, context: RoundContext, victim: str) -> None:
    """Stall a node's disk while its links work, and then make the majority depend on that node.

    If a leader with a stalled disk keeps its role, its disk then hangs for longer. The other nodes must take over.
    """
    node = choose_victim(context, victim)
    two_elections_ms = round(2000 * context.election_s)
    with cluster.inject(SlowDisk(node, two_elections_ms)):
        cluster.wait(2 * context.election_s)
    cluster.wait_for_writes()
    if victim == "leader" and context.choose_leader() == node:
        hang_disk(cluster, context, node)
    context.let_lead(node)
    context.observe("writes are acknowledged after an fsync of the node has stalled")


def hang_disk(cluster: Cluster, context: RoundContext, node: str) -> None:
    """Hang the node's disk until the other nodes serve, or for long enough to prove an outage."""
    proof_s = cluster.default_timeout_s * cluster.plan.settings.wait_factor
    # One fsync outlasts both waits, because the writes between two fsyncs would end the outage.
    latency_ms = min(round(1000 * (proof_s + 2 * context.election_s)), MAX_LATENCY_MS)
    with cluster.inject(SlowDisk(node, latency_ms)):
        cluster.wait(context.election_s)  # Some writes may pass before the node needs its disk.
        cluster.wait(proof_s, until=cluster.writes_condition(3, on=cluster.others(node)))
    cluster.wait_for_writes()


@fault_round(needs=["kill"], sources="etcd#13766")
def kill_loop(cluster: Cluster, context: RoundContext) -> None:
    """Kill a follower again and again under full load, while it catches up on a slightly slow disk.

    This finds a node that stores its data and its applied index in separate steps.
    """
    node = context.divide().followers[0]
    if cluster.supports("slow_disk"):
        cluster.begin(SlowDisk(node, 10))
    for _ in range(3):
        cluster.begin(Kill(node))
        cluster.wait_for_writes(1)
        with context.load.flooded(8):
            cluster.start(node)
            cluster.wait(context.rng.uniform(0, 0.5))
    context.observe("the node misses acknowledged writes before each start")


@fault_round(
    needs=["damaged_file", "kill", "cut"],
    each={"damage": [Damage.FLIP, Damage.ZERO]},
    sources="Consul's flipped bit",
    weight=0,
    place="last",
)
def damaged_file(cluster: Cluster, context: RoundContext, damage: Damage) -> None:
    """Damage a file of one node, commit writes without it, and then give it the chance to serve and to lead.

    The damage is a flipped bit or a block of zeros. The node may refuse to start, but it must not return
    or spread wrong data.
    """
    cluster.wait_for_writes(30)
    node = context.rng.choice(context.load.nodes)
    cluster.begin(DamagedFile(node, damage))
    cluster.wait_for_writes()
    cluster.start(node)
    context.observe("writes are acknowledged without the damaged node")
    sides = context.divide(node)
    if cluster.is_running(node):
        for away in (sides.far, sides.near):
            context.partition(away)
            cluster.wait(3 * context.election_s, until=cluster.writes_condition(3, on=cluster.others(*away)))
    context.load.read_on(node)
