"""Rounds in which a node that lacks the newest write gets a read."""

import contextlib
from collections.abc import Collection

from raft_bench.api import (
    Bandwidth,
    ClockJump,
    Cluster,
    Delay,
    Kill,
    Mode,
    Pause,
    RoundContext,
    SlowDisk,
    fault_round,
    peer_links,
)
from raft_bench.round_helpers import reads_on, status_of

DAY_S = 86_400
"""A clock jump that exceeds most leases, sessions and expiry times."""


@fault_round(needs=lambda fault: [fault], each={"fault": ["cut", "kill", "pause"]})
def leader_fails(cluster: Cluster, context: RoundContext, fault: str) -> None:
    """Cut off, kill or pause the leader, write under its successor, and read on all nodes.

    This finds the bugs that need only one fault, so a search begins with it.
    """
    old = context.choose_leader()
    if fault == "cut":
        cluster.network.isolate(old)
        context.wait_for_failover(old)
    else:
        cluster.begin(Kill(old) if fault == "kill" else Pause(old))
        cluster.wait_for_writes(1, on=cluster.others(old))
    read_on_replaced_leader(cluster, context, old)
    context.load.read_on(cluster.others(old))


@fault_round(
    needs=lambda fault: ["cut", fault],
    each={"fault": ["cut", "pause"]},
    sources="consul#54, sofa-jraft#25, nebula#5352, ZOOKEEPER-1675",
    weight=lambda fault: 8 if fault == "cut" else 3,
)
def old_leader_reads(cluster: Cluster, context: RoundContext, fault: str) -> None:
    """Cut the leader off, write under its successor, and read on the old one at once.

    This finds a leader that serves reads without confirming that it still leads. In `pause`, the old leader is also
    frozen until its successor has written.
    """
    old = context.choose_leader()
    others = cluster.others(old)
    is_quiet = context.chance(0.7)  # A leader must confirm its leadership again, even at the same commit index.
    with context.load.only_reading(old) if is_quiet else contextlib.nullcontext():
        context.mode = Mode.BLACKHOLE  # A refused connection would warn the leader.
        with context.load.only_reading() if is_quiet else contextlib.nullcontext():
            cluster.wait(min(context.load.timeout_s, 0.3))
            context.load.read_on(old)  # Some clients cannot connect to a node without a majority.
            if context.chance(0.25, "clock_jump"):
                cluster.begin(ClockJump(old, -30))
            context.partition(old)
        if fault == "pause":
            cluster.begin(Pause(old))
        elif context.chance(0.3, "kill", "restart"):  # Restarted followers may vote before the lease is over.
            context.hard_stop(others, restart=True)
        cluster.wait_for_writes(2, on=others)
        read_on_replaced_leader(cluster, context, old)


@fault_round(needs=["cut", "leader", "one_leader"], weight=3)
def idle_failover(cluster: Cluster, context: RoundContext) -> None:
    """Replace the leader of an idle cluster, and read on all nodes before and after the successor's first write.

    This finds reads that are correct only as long as writes keep coming.
    """
    old = context.choose_leader()
    others = cluster.others(old)
    with context.load.only_reading(old):
        with context.load.paused():
            cluster.wait(context.election_s / 2)
            context.mode = Mode.BLACKHOLE
            context.partition(old)
            new = context.choose_leader(others)
            context.observe("a leader is elected while no client sends a request")
            context.load.read_on([new, *cluster.others(new, old)])
        cluster.wait_for_writes(1, on=others)
        read_on_replaced_leader(cluster, context, old)


@fault_round(needs=["delay", "pause", "leader"], sources="etcd#20418")
def late_heartbeats(cluster: Cluster, context: RoundContext) -> None:
    """Pause the leader while responses to its heartbeats are on their way, replace it, and then read on it.

    This finds a leader that takes those old responses as proof that it still leads.
    """
    old = context.choose_leader()
    others = cluster.others(old)
    delay_s = 2.5 * context.election_s
    cluster.begin(Delay(sources=tuple(others), targets=(old,), both_ways=False, latency_ms=round(1000 * delay_s)))
    arrival_s = cluster.now_s + delay_s
    cluster.wait(context.election_s / 5)
    cluster.begin(Pause(old))
    cluster.wait_for_writes(1, on=others)
    context.observe("the successor writes before the late responses arrive", cluster.now_s < arrival_s)
    cluster.wait(arrival_s - 0.05 - cluster.now_s)  # The read must be waiting when they arrive.
    read_on_replaced_leader(cluster, context, old)


def read_on_replaced_leader(cluster: Cluster, context: RoundContext, old: str) -> None:
    replaced_s = cluster.now_s
    cluster.start(old, wait=False)
    context.load.read_on(old)
    reads = reads_on(cluster, [old], replaced_s)
    context.observe("a read is sent to the old leader after a write of its successor", bool(reads))


@fault_round(needs=["delay", "cut"], sources="etcd#7331, redisraft#22", weight=2)
def new_leader_reads(cluster: Cluster, context: RoundContext) -> None:
    """Cut the leader off right after a write, and read while slow links delay its successor's first commit.

    The successor's voters lag, so that commit takes several round trips, and confirming a read takes only one. This
    finds a new leader that serves reads before it has applied the writes of the previous term.
    """
    old, near, shared, far = context.divide()
    context.mode = Mode.REFUSE  # It drops the delayed messages, which would tell the successor of the last commit.
    context.partition(far)
    cluster.wait_for_writes(10)
    # A follower that forwards a write learns of its commit before the client does.
    is_known = cluster.supports("leader", "one_leader")
    with context.load.only_reading(cluster.others(old)) if is_known else contextlib.nullcontext():
        delay_all_links(cluster, latency_ms=50)
        has_written = cluster.wait(2 * context.election_s, until=cluster.writes_condition(3))
        context.partition(near)
        context.observe("the cut follows right after a write", bool(has_written))
        cut_s = cluster.now_s
    cluster.wait_for_writes(on=shared + far)
    observe_early_reads(cluster, context, shared + far, cut_s)


@fault_round(needs=["kill"], sources="redisraft#18, bitcask#82, scylladb#15243", nodes=1)
def full_restart(cluster: Cluster, context: RoundContext) -> None:
    """Kill all nodes right after a write, and read from the first moment of their return.

    This finds a node that serves reads before it has recovered its log. The links are often slow, which prolongs the
    recovery.
    """
    cluster.wait_for_writes()
    cluster.begin(Kill(cluster.nodes))
    if len(cluster.nodes) > 1 and context.chance(0.7, "delay"):
        delay_all_links(cluster, latency_ms=40)
    started_s = cluster.now_s
    cluster.start(cluster.nodes, wait=False)
    cluster.wait_for_writes()
    observe_early_reads(cluster, context, cluster.nodes, started_s)


def delay_all_links(cluster: Cluster, latency_ms: int) -> None:
    links = tuple(sorted(peer_links(cluster.nodes)))
    cluster.begin(Delay(links=links, latency_ms=latency_ms))


def observe_early_reads(cluster: Cluster, context: RoundContext, nodes: Collection[str], since_s: float) -> None:
    """Record whether the round met its aim: since `since_s`, `nodes` got a read before they acknowledged a write."""
    writes = [write for write in cluster.history.writes if write.invoked_s >= since_s and write.node in nodes]
    first_write_s = min(write.completed_s for write in writes)
    is_early = any(read.invoked_s < first_write_s for read in reads_on(cluster, nodes, since_s))
    context.observe("a read is sent before the new leader's first write", is_early)


@fault_round(needs=lambda slow: ["cut", slow], each={"slow": ["slow_disk", "bandwidth"]})
def lagging_follower(cluster: Cluster, context: RoundContext, slow: str) -> None:
    """Let a follower catch up over a slow disk or link, while clients read the newest write on it.

    This finds a follower that responds to a linearizable read before it has applied enough of the log.
    """
    node = context.divide().followers[0]
    context.partition(node)
    cluster.wait_for_writes(20)
    if slow == "slow_disk":
        cluster.begin(SlowDisk(node, latency_ms=100))
    else:
        cluster.begin(Bandwidth(targets=(node,), rate_kib_s=32))
    healed_s = cluster.now_s
    context.partition()
    cluster.wait_for_writes(40)
    context.observe("reads are sent to a follower that missed writes", bool(reads_on(cluster, [node], healed_s)))
    if cluster.supports("delay"):  # Those reads may all time out. With a small, steady lag, they succeed.
        cluster.heal(node)
        cluster.begin(Delay(targets=(node,), both_ways=False, latency_ms=50))
        cluster.wait_for_writes(30)


@fault_round(needs=["cut", "leader"], sources="Vault's deposed node", place="first", weight=3)
def leaders_take_turns(cluster: Cluster, context: RoundContext) -> None:
    """Cut off three leaders in turn, without any restart, and read on each one after it has returned.

    This finds a node that keeps some state of its leadership after it has stepped down.
    """
    for _ in range(3):
        old = context.choose_leader()
        context.partition(old)
        context.wait_for_failover(old)
        context.partition()
        wait_until_back(cluster, context, old)
        context.load.read_on(old)
        context.observe("each leader is replaced, and returns")


def wait_until_back(cluster: Cluster, context: RoundContext, node: str) -> None:
    """Wait until a node that was cut off acknowledges a write or, if only leaders accept writes, reports a leader."""
    if context.load.all_serve:
        cluster.wait_for_writes(1, on=node)
        return
    cluster.wait_until(lambda: status_of(cluster, node).leader, f"{node} is back")
    # It names its leader before it has caught up.
    cluster.wait(context.election_s / 2, until=cluster.writes_condition(10))


@fault_round(needs=["clock_jump", "cut"], sources="redis#6416, Dragonboat's silent node", weight=2)
def clock_jumps(cluster: Cluster, context: RoundContext) -> None:
    """Move the wall clocks of nodes forwards and backwards, during writes and during a partition.

    This finds timers, leases and expiry times that use the wall clock. At the end, the majority depends on a node whose
    clock was wrong.
    """
    sides = context.divide()
    for node in (*sides.followers[:1], sides.leader):
        for offset_s in (DAY_S, -DAY_S):
            with cluster.inject(ClockJump(node, offset_s)):
                cluster.wait(context.election_s / 2, until=cluster.writes_condition(5))
            context.load.compare_replicas()
    node = context.rng.choice((context.choose_leader(), *context.load.nodes))
    direction = context.rng.choice((1, 1, 1, -1))
    distance_s = context.rng.choice((120, 3600, 10**7))
    context.mode = Mode.REFUSE  # Errors start timers for retries, which may use the wrong clock.
    with cluster.inject(ClockJump(node, direction * distance_s)):
        has_written = cluster.writes_condition(1)
        cluster.wait(context.election_s, until=cluster.writes_condition(20))
        context.observe("a write is acknowledged while the clock is wrong", has_written())
        context.load.compare_replicas()  # After the cut, a snapshot may repair the node.
        context.partition(node)
        cluster.wait(2 * context.election_s)
    context.partition()
    cluster.wait_for_writes()
    context.let_lead(node)
