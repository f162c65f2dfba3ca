"""Rounds in which a node that lacks the newest write gets a read."""

import contextlib
from collections.abc import Collection

from bench.rounds.observations import (
    reads_on,
)
from bench.rounds.registry import fault_round
from bench.rounds.steering import Steering
from faults.kinds import Bandwidth, ClockJump, Delay, Pause, SlowDisk
from faults.links import Mode, peer_links


@fault_round(
    needs=lambda fault: ["cut", fault],
    each={"fault": ["cut", "pause"]},
    sources="consul#54, sofa-jraft#25, nebula#5352, ZOOKEEPER-1675",
    weight=lambda fault: 8 if fault == "cut" else 3,
)
def old_leader_reads(steer: Steering, fault: str) -> None:
    """Cut the leader off, write under its successor, and read on the old one at once."""
    old = steer.leader()
    # A leader must confirm its office again, even at the same commit index.
    with steer.load.only_reading() if steer.chance(0.5) else contextlib.nullcontext():
        steer.wait_at_most(min(steer.load.timeout_s, 0.3))
        steer.read_back(old)  # Some clients cannot connect to a node without a majority.
        if steer.chance(0.25, "clock_jump"):
            steer.begin(ClockJump(old, -30))
        steer.mode = Mode.BLACKHOLE  # A refused connection would warn the leader.
        steer.partition([old])
    if fault == "pause":
        steer.begin(Pause(old))
    elif steer.chance(0.3, "crash", "restart"):  # Restarted followers may vote before the lease is over.
        steer.restart(*steer.others(old))
    steer.wait_for_writes(2, steer.others(old))
    replaced_s = steer.cluster.now_s
    steer.start(old)
    steer.read_back(old)
    steer.observe("the old leader gets a read after a write of its successor", bool(reads_on(steer, [old], replaced_s)))


@fault_round(needs=["delay", "pause", "leader"], sources="etcd#20418")
def late_heartbeats(steer: Steering) -> None:
    """Pause the leader while its followers' responses are on their way, replace it, and read on it as they arrive."""
    others, delay_s = steer.others(old := steer.leader()), 2.5 * steer.election_s
    steer.begin(Delay(sources=tuple(others), targets=(old,), both_ways=False, latency_ms=round(1000 * delay_s)))
    arrival_s = steer.cluster.now_s + delay_s
    steer.wait_at_most(steer.election_s / 5)
    steer.begin(Pause(old))
    steer.wait_for_writes(1, others)
    steer.observe("the successor writes before the late responses arrive", steer.cluster.now_s < arrival_s)
    steer.wait_at_most(arrival_s - 0.05 - steer.cluster.now_s)
    replaced_s = steer.cluster.now_s
    steer.start(old)
    steer.read_back(old)
    steer.observe("the old leader gets a read after a write of its successor", bool(reads_on(steer, [old], replaced_s)))


@fault_round(needs=["delay", "cut"], sources="etcd#7331, redisraft#22", weight=2)
def new_leader_reads(steer: Steering) -> None:
    """Lose the leader at an acknowledgement, and read while its successor needs long for its first commit."""
    old = steer.leader()
    steer.begin(Delay(links=tuple(sorted(peer_links(steer.cluster.nodes))), latency_ms=50))
    steer.wait_for_writes()
    steer.partition([old])
    cut_s = steer.cluster.now_s
    steer.wait_for_writes(on=steer.others(old))
    _observe_early_reads(steer, steer.others(old), cut_s)


@fault_round(needs=["crash"], sources="redisraft#18, bitcask#82, scylladb#15243", nodes=1)
def full_restart(steer: Steering) -> None:
    """Kill all nodes at an acknowledgement, and read from the first moment of their return, often over slow links."""
    steer.wait_for_writes()
    steer.kill(*steer.cluster.nodes)
    if (links := peer_links(steer.cluster.nodes)) and steer.chance(0.7, "delay"):
        steer.begin(Delay(links=tuple(sorted(links)), latency_ms=40))
    started_s = steer.cluster.now_s
    steer.start(*steer.cluster.nodes)
    steer.wait_for_writes()
    _observe_early_reads(steer, steer.cluster.nodes, started_s)


@fault_round(needs=lambda slow: ["cut", slow], each={"slow": ["slow_disk", "bandwidth"]})
def lagging_follower(steer: Steering, slow: str) -> None:
    """Let a follower catch up over a slow disk or link, while clients ask it for the newest write."""
    node = steer.cast().followers[0]
    steer.partition([node])
    steer.wait_for_writes(20)
    steer.begin(SlowDisk(node, 100) if slow == "slow_disk" else Bandwidth(targets=(node,), rate_kib_s=32))
    healed_s = steer.cluster.now_s
    steer.partition()
    steer.wait_for_writes(40)
    steer.observe("a follower that has missed writes gets reads", bool(reads_on(steer, [node], healed_s)))


@fault_round(needs=["cut", "leader"], sources="Vault's deposed node", place="first", weight=3)
def leaders_take_turns(steer: Steering) -> None:
    """Depose one leader after the other without a restart, and read on each when it has returned."""
    for _ in range(3):
        steer.partition([old := steer.leader()])
        steer.fail_over(old)
        steer.partition()
        steer.wait_until_back(old)
        steer.read_back(old)
        steer.observe("each leader is replaced, and returns")


@fault_round(needs=["clock_jump", "cut"], sources="redis#6416, Dragonboat's silent node", weight=2)
def clock_jumps(steer: Steering) -> None:
    """Move a node's wall clock, cut the node off, set the clock right, and make the majority depend on that node."""
    node = steer.rng.choice((steer.leader(), *steer.load.nodes))
    steer.mode = Mode.REFUSE  # Errors start timers for retries, which may use the wrong clock.
    with steer.cluster.inject(ClockJump(node, steer.rng.choice((1, 1, 1, -1)) * steer.rng.choice((120, 3600, 10**7)))):
        has_written = steer.written(1)
        steer.wait_at_most(steer.election_s, steer.written(20))
        steer.observe("a write is acknowledged while the clock is wrong", has_written())
        steer.partition([node])
        steer.wait_at_most(2 * steer.election_s)
    steer.partition()
    steer.wait_for_writes()
    steer.let_lead(node)


def _observe_early_reads(steer: Steering, nodes: Collection[str], since_s: float) -> None:
    """Observe a read on nodes that have acknowledged a write since then, but had not yet when it was sent."""
    first_s = min(op.completed_s for op in steer.load.writes if op.invoked_s >= since_s and op.node in nodes)
    early = [op for op in reads_on(steer, nodes, since_s) if op.invoked_s < first_s]
    steer.observe("a read comes before the new leader's first write", bool(early))
