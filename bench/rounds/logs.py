"""Rounds in which logs differ, and nodes must truncate them or catch up."""

from bench.rounds.elections import cut_at_vote
from bench.rounds.observations import Compaction, has_tail
from bench.rounds.registry import fault_round
from bench.rounds.steering import Cast, Steering
from faults import cuts
from faults.links import Link, Mode


def leave_tail(steer: Steering, value_bytes: int = 0) -> Cast:
    """Give the leader's minority entries that it cannot commit, while the others elect a leader and write fewer."""
    cast = steer.cast()
    steer.partition(cast.near)
    cut_s = steer.cluster.now_s
    steer.load.burst(cast.leader, value_bytes=value_bytes)
    steer.fail_over(*cast.near)
    steer.observe("the old leader has uncommitted entries", has_tail(steer, cast.leader, cut_s))
    return cast


@fault_round(needs=["cut"], sources="ZOOKEEPER-1154, CCF#2803", weight=3)
def conflicting_tails(steer: Steering) -> None:
    """Let the old leader return with uncommitted entries, often restart it, and let it lead again."""
    old = leave_tail(steer).leader
    steer.partition()
    steer.wait_for_writes(10)
    if steer.chance(0.5, "crash", "restart"):
        steer.restart(old)
    steer.let_lead(old)


@fault_round(needs=["cut"], sources="scylladb#9551, PySyncObj's stale entry", weight=2)
def tail_meets_snapshot(steer: Steering) -> None:
    """Let the old leader return with uncommitted entries, after the others have compacted part of their log or all."""
    cast = leave_tail(steer)
    compaction = Compaction(steer, cast.shared + cast.far)
    steer.compact(steer.rng.choice((0.3, 1.3, 2.3)))
    for node in cast.shared + cast.far if steer.chance(0.5, "snapshot") else ():
        steer.cluster.client(node).snapshot()
    compaction.observe()
    steer.partition()
    steer.wait_for_writes(10)
    steer.let_lead(cast.leader)


@fault_round(needs=["cut", "leader"], sources="hashicorp/raft#94, etcd#8243, etcd#8501, canonical/raft#279", weight=3)
def longer_log(steer: Steering) -> None:
    """Let the longer log of an old leader stand for election against a shorter one of a later term."""
    cast = leave_tail(steer)
    new = steer.leader(others := cast.shared + cast.far)
    steer.partition(away := sorted(others, key=lambda node: node != new)[: len(cast.near)])
    steer.fail_over(*away)
    steer.read_back(*steer.others(*away))


@fault_round(needs=["cut", "delay", "bandwidth", "leader"], sources="logcabin#44, canonical/raft#220, PySyncObj#169")
def figure_8(steer: Steering) -> None:
    """Copy an old term's entries to a majority while a rival holds a later entry, and let the rival win (Raft §5.4)."""
    cast = steer.cast()
    steer.mode = Mode.BLACKHOLE
    steer.loses_bytes = True
    steer.partition(cast.shared)  # With the shorter log, they can only vote.
    steer.wait_at_most(steer.election_s / 4, steer.written(3))
    with steer.cluster.network.delayed(cuts.one_way(cast.far, cast.shared), 80):
        steer.partition(cast.near)
        cut_s = steer.cluster.now_s
        steer.load.burst(cast.leader, value_bytes=9000)
        if steer.chance(0.75):  # A status may come too late. But without pre-vote, a voter's own campaign syncs too.
            steer.wait_at_most(steer.election_s / 4)
            cut_at_vote(steer, cast.far, cast.shared)
        steer.wait_for_victory(cast.far)
        steer.partition(cast.near, cast.far)
    steer.observe("the old leader has uncommitted entries", has_tail(steer, cast.leader, cut_s))
    with steer.cluster.network.limited(cuts.one_way(cast.near, cast.shared), 400):  # The new term's entry comes last.
        steer.partition(cast.far)
        steer.wait_for_victory(cast.near)
        steer.wait_at_most(steer.rng.uniform(0.2, 0.6), steer.written(1))
        steer.depend_on(cast)
    steer.observe("the rival wins again", steer.leader(cast.shared + cast.far) in cast.far)


@fault_round(needs=["crash", "cut"], sources="ZOOKEEPER-4925, ZOOKEEPER-4882", weight=8, nodes=5)
def staggered_return(steer: Steering) -> None:
    """Let two nodes miss writes. One catches up, leads without a restart, and brings the other up to date."""
    cast = steer.cast()
    steer.kill(*cast.far)
    steer.wait_for_writes(10)
    first, *later = cast.far or cast.shared
    steer.start(first)
    steer.partition(later, cast.shared[:1])
    steer.wait_for_writes()
    steer.depend_on(cast)
    steer.observe("the first node to return leads", steer.cluster.leads(first))
    steer.let_lead((later or cast.shared)[0])


@fault_round(needs=["cut", "bandwidth"], sources="etcd#18055, etcd#20657, Consul's outdated snapshot")
def overtaking_snapshots(steer: Steering) -> None:
    """Hold a snapshot on its way while the log is compacted again, and often until another leader has sent its own."""
    (leader, near, (node, *_), _), steer.mode = steer.cast(), Mode.REFUSE  # Held appends would replace the snapshot.
    steer.partition([node])
    steer.load.burst(leader, 8, value_bytes=9000)  # A small snapshot would arrive before the hold.
    first = Compaction(steer, [leader])
    steer.compact(2.2)
    first.observe()
    with steer.cluster.network.limited([Link(leader, node)], 16):
        steer.partition()
        steer.wait_at_most(steer.election_s / 2)
        steer.cluster.network.cut([Link(leader, node)], Mode.HOLD)
    second = Compaction(steer, [leader])
    steer.compact()
    second.observe()
    if steer.chance(0.5):
        steer.partition(near)
        steer.fail_over(*near)
    steer.partition()
    steer.let_lead(node)
    second.observe_on(node)
