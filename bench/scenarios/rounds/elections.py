"""Rounds that disturb elections: lost votes, late messages, and leaders that are only partly cut off."""

from raft_bench.api import (
    Cluster,
    Delay,
    Mode,
    Pause,
    PowerLoss,
    RoundContext,
    SlowDisk,
    Transfer,
    Trigger,
    cuts,
    fault_round,
)
from raft_bench.round_helpers import (
    cut_at_vote,
    highest_term,
    requests_to,
    status_of,
    unrefused_requests,
    wait_for_winner,
)

ELECTS = ("cut", "leader", "one_leader")


def depose(cluster: Cluster, context: RoundContext, leader: str) -> None:
    """Make `leader`, which lacks a majority, step down: wait up to twice the usual failover time, then restart it."""
    has_stepped_down = cluster.wait(2 * context.election_s, until=lambda: status_of(cluster, leader).leader != leader)
    if not has_stepped_down:
        context.hard_stop(leader, restart=True)


@fault_round(needs=[*ELECTS, "pause", "kill"], sources="raft-java#57, PySyncObj#84, CCF#8094", weight=3)
def two_votes(cluster: Cluster, context: RoundContext, *, loses_power: bool = False) -> None:
    """Let a node vote, restart it, and let a rival request its vote in the same term.

    The first winner is cut off before it can send any entry. This finds a node that loses its vote in a restart, which
    gives one term two leaders.
    """
    leader, near, voters, far = context.divide()
    old_term = highest_term(cluster, [leader])
    context.mode = Mode.REFUSE  # Held appends would arrive before the request for a vote, and fire the trigger.
    context.partition(voters)  # With the shorter log, they can only vote.
    cluster.wait(context.election_s, until=cluster.writes_condition(2))
    cluster.wait(context.election_s / 6)  # A voter's background sync would fire the trigger.
    context.partition(voters, far)
    cluster.begin(Pause((*voters, *far)))  # They stay in the old term.
    depose(cluster, context, leader)

    if loses_power:
        cluster.begin(PowerLoss(tuple(voters), on=Trigger("sync")))
    else:
        cut_at_vote(cluster, near, voters)
    context.partition(far)
    cluster.wait(context.election_s / 2)  # The request for a vote should come before the voter's own timeout.
    cluster.resume(voters)
    if loses_power:
        cluster.wait_until(lambda: not cluster.armed(), "the trigger fires", 3 * context.election_s)
    else:
        first = wait_for_winner(cluster, context, near)
        context.load.burst(first, 4)  # Its log must differ from the rival's.
        context.hard_stop(voters)

    cluster.network.cut(cuts.split(near, voters))
    context.partition(near)
    is_next_term = highest_term(cluster, near) == old_term + 1
    cluster.start(voters + far, wait=False)
    second = context.wait_for_failover(near)
    cluster.wait_for_writes()  # Many more would compact the log, and a snapshot would repair the first winner.
    if not is_next_term and not loses_power:
        # Some systems report the term of the last applied entry, so bound the first winner's term by its successor's.
        is_next_term = old_term < highest_term(cluster, voters + far) <= old_term + 2
    context.observe("the first candidate stands in the next term", is_next_term)
    # The next leader compares its log with the first winner's only at that log's end.
    context.hard_stop(second, restart=True)
    cluster.wait_for_writes()


@fault_round(needs=[*ELECTS, "pause", "kill", "power_loss", "file_syscalls"], weight=2)
def unsynced_vote(cluster: Cluster, context: RoundContext) -> None:
    """Run `two_votes`, but cut the voter's power at its first fsync.

    This finds a node that sends its vote before it has synced it.
    """
    two_votes(cluster, context, loses_power=True)


@fault_round(needs=[*ELECTS, "pause"], sources="little-raft#44, eatonphil/raft-rs#3, akka-raft#46", weight=3)
def late_vote(cluster: Cluster, context: RoundContext) -> None:
    """Hold back the votes for a candidate, and deliver them when it has reached a later term.

    The others have acknowledged writes meanwhile. This finds a candidate that counts votes of an earlier term.
    """
    _, near, voters, far = context.divide()
    old_term = highest_term(cluster, near)
    votes = cuts.one_way(voters, far)
    cluster.network.cut(cuts.split(near, voters))  # With the shorter log, they can only vote.
    cluster.begin(Pause(tuple(voters)))
    cluster.network.cut(votes, Mode.HOLD)
    cluster.network.cut(cuts.split(near, far))
    cluster.begin(Pause(tuple(near)))
    cluster.wait(context.election_s)
    cluster.start(voters, wait=False)
    cluster.wait(1.5 * context.election_s)

    context.partition(far)
    vote_term = min(highest_term(cluster, voters), highest_term(cluster, far))
    context.observe("a voter and the candidate enter a new term", vote_term > old_term)
    cluster.start(near, wait=False)
    cluster.wait_for_writes(on=near + voters)
    cluster.wait(context.election_s)
    context.observe("the candidate reaches a later term", highest_term(cluster, far) > vote_term)

    cluster.network.heal(votes)
    context.partition(near)
    cluster.wait_for_writes(on=voters + far)


@fault_round(needs=ELECTS, sources="PySyncObj#166, PySyncObj#167, willemt/raft#97", weight=2)
def late_append(cluster: Cluster, context: RoundContext) -> None:
    """Hold back appends or their responses, and deliver them after the leader has lost and regained its role.

    This finds a node that mistakes a message of an earlier term for a current one.
    """
    load = context.load
    leader, near, _, far = context.divide()
    old_term = highest_term(cluster, [leader])
    late = near[1:] or far
    context.partition([leader, *late])
    senders, receivers = context.rng.sample([[leader], late], 2)
    held = cuts.one_way(senders, receivers)
    cluster.network.cut(held, Mode.HOLD)
    load.burst(leader)
    cluster.wait(load.timeout_s)

    context.partition(leader, late)
    has_stepped_down = cluster.wait(2 * context.election_s, until=lambda: not cluster.leads(leader))
    successors = []
    if len(near) > 1:  # With five nodes, the others can replace those entries.
        successors = [context.wait_for_failover(near)]
        context.partition(late)
        cluster.wait_for_writes()
        context.partition([leader, *successors], late)  # The old leader gets the longest log again.
        load.burst(successors[0], 2)
        cluster.wait(load.timeout_s)
    context.partition(late, successors)
    wait_for_winner(cluster, context, [leader])
    cluster.wait_for_writes(1)
    was_deposed = has_stepped_down or successors or highest_term(cluster, [leader]) > old_term
    context.observe("the leader loses and regains leadership", bool(was_deposed))

    minority = [leader, *cluster.others(leader, *late, *successors)][: len(near)]
    context.partition(minority, late)  # Only the late messages can complete a majority.
    cluster.network.heal(held)
    load.burst(leader, 8)
    cluster.wait(load.timeout_s)
    context.partition(minority)
    cluster.wait_for_writes(on=cluster.others(*minority))


@fault_round(needs=[*ELECTS, "slow_disk"], sources="canonical/raft#367, tarantool#7253, nebula#2419")
def term_changes_during_sync(cluster: Cluster, context: RoundContext) -> None:
    """Stall one fsync of a node until an election has begun.

    This finds a node that continues after the fsync as if its term and its role had not changed.
    """
    sides = context.divide()
    leader = sides.leader
    node = context.rng.choice((leader, sides.followers[0]))
    held_s = 2 * context.election_s
    released_s = cluster.now_s + held_s

    def has_election_begun() -> bool:
        statuses = map(cluster.status, cluster.others(leader, node))
        return any(status and status.leader != leader for status in statuses)

    with cluster.inject(SlowDisk(node, round(1000 * held_s))):
        cluster.wait(context.load.timeout_s, until=lambda: cluster.has_hit(node))
        context.partition(leader)
        is_in_time = cluster.wait(released_s - cluster.now_s, until=has_election_begun)
        context.observe("an election begins while the fsync is held", bool(is_in_time))
        cluster.wait(released_s - cluster.now_s)
    cluster.wait_for_writes(1, on=cluster.others(leader))


@fault_round(needs=ELECTS, sources="cockroach#92089, valkey#3861", weight=2)
def half_dead(cluster: Cluster, context: RoundContext) -> None:
    """Let the leader send but not receive. The cluster must still acknowledge writes."""
    sides = context.divide()
    links = cuts.one_way(cluster.others(sides.leader), [sides.leader])
    if context.chance(0.7, "port_cuts"):
        # A rule on its ports spares the connections that the leader opens, which a one-way cut would stall too.
        for port in cluster.network.ports(sides.leader):
            cluster.network.cut(links, port=port)
    else:
        cluster.network.cut(links)
    context.observe("the node still leads when its links are cut", cluster.leads(sides.leader))
    cluster.wait(context.election_s)
    cluster.wait_for_writes(10)


@fault_round(needs=ELECTS, sources="openraft#2080", weight=4, nodes=4)
def leader_without_majority(cluster: Cluster, context: RoundContext) -> None:
    """Leave the leader only one follower, whose vote the other nodes need for a majority.

    This finds a leader that keeps sending heartbeats without a majority, and so prevents every election.
    """
    leader, near, shared, _ = context.divide()
    context.partition(near[1:])
    unreachable = cluster.others(*near, shared[0])
    cluster.network.cut(cuts.split([leader], unreachable), context.mode)
    context.observe("the node still leads when its links are cut", cluster.leads(leader))
    cluster.wait_for_writes(on=cluster.others(*near))


@fault_round(
    needs=ELECTS,
    sources="etcd#12704 and hashicorp/raft#487 (with `transfer`), Redis Sentinel's stuck failover",
    weight=2,
)
def interrupted_handover(cluster: Cluster, context: RoundContext) -> None:
    """Begin a transfer of leadership or a failover, and cut off the old or the new leader in the middle of it.

    Later the first leader leads again. This finds a node that stays stuck in the unfinished handover.
    """
    sides = context.divide()
    old = sides.leader
    new = sides.shared[0]
    is_transfer = context.chance(0.7, "one_leader", "transfer", "delay")
    if is_transfer:
        cluster.begin(Delay(targets=(new,), both_ways=False, latency_ms=60))
        cluster.wait_for_writes()  # The successor now lags.
        cluster.send(old, Transfer(new))
        cluster.wait(context.rng.uniform(0.02, 0.25))
        away = context.rng.choice((old, new))
    else:
        context.partition(old)
        away = wait_for_winner(cluster, context, cluster.others(old))
    context.partition(away)
    cluster.network.heal(only=Delay)
    has_begun = not is_transfer or bool(unrefused_requests(cluster, old, context.began_s))
    context.observe("a successor wins, or the transfer is not refused", has_begun)
    cluster.wait_for_writes(on=cluster.others(away))
    context.partition()
    context.let_lead(old)


@fault_round(needs=["kill"], sources="Redis Sentinel's stuck failover", place="last", needs_writes=False)
def minority_dies(cluster: Cluster, context: RoundContext) -> None:
    """Kill one leader after the other, as long as a majority is left.

    No node restarts, so even a system without a disk must survive this.
    """
    minority_size = len(context.divide().near)
    for _ in range(minority_size):
        old = context.choose_leader()
        cluster.kill(old)
        context.wait_for_failover(old)
    context.observe("the remaining majority serves")


@fault_round(needs=["cut"], sources="Jepsen's partitions", needs_writes=False)
def flapping_network(cluster: Cluster, context: RoundContext) -> None:
    """Cut off one node after the other, each for about as long as an election takes.

    With four nodes or more, the round then cuts links so that every node reaches a different majority.
    """
    nodes = context.rng.sample(cluster.nodes, len(cluster.nodes))
    for node in nodes:
        context.partition(node)
        cluster.wait(context.rng.uniform(0.3, 1.2) * context.election_s)
    context.partition()
    if ring := cuts.majorities_ring(nodes):
        cluster.network.cut(ring, context.mode)
        cluster.wait(2 * context.election_s)
    context.observe("each node has been cut off")
    if cluster.supports("workload"):
        serving = {op.node for op in requests_to(cluster, nodes, context.began_s) if op.ok}
        context.observe("several nodes serve while the cuts move", len(serving) > 1)
