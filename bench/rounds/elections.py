"""Rounds that disturb elections: lost votes, late messages, and leaders that are only half dead."""

from bench.core.operations import Transfer
from bench.rounds.observations import highest_term, requests_to, unrefused_requests
from bench.rounds.registry import fault_round
from bench.rounds.steering import Steering
from faults import cuts
from faults.kinds import Cut, Delay, Pause, PowerLoss, SlowDisk, Trigger
from faults.links import Mode

ELECTS = ("cut", "leader", "one_leader")


def cut_at_vote(steer: Steering, candidates: list[str], voters: list[str]) -> None:
    """Set a trap that cuts the candidates off before their first append. A voter's fsync is the sign of its vote."""
    if steer.supports("file_calls"):
        trap = Trigger("sync", node=voters[0])
        steer.begin(Cut(sources=tuple(candidates), targets=tuple(voters), both_ways=False, on=trap))


@fault_round(needs=[*ELECTS, "pause", "crash"], sources="raft-java#57, PySyncObj#84, CCF#8094", weight=3)
def two_votes(steer: Steering, *, loses_power: bool = False) -> None:
    """Let a node vote, cut the winner off before its first append, restart the voter, and let a rival ask it."""
    leader, near, voters, far = steer.cast()
    old_term = highest_term(steer, [leader])
    steer.partition(voters)  # With the shorter log, they can only vote.
    steer.wait_at_most(steer.election_s, steer.written(2))
    steer.wait_at_most(steer.election_s / 6)  # A voter's background sync would spring the trap.
    steer.partition(voters, far)
    steer.begin(*map(Pause, voters + far))  # They stay in the old term.
    steer.step_down(leader)
    if loses_power:
        steer.begin(PowerLoss(tuple(voters), on=Trigger("sync")))
    else:
        cut_at_vote(steer, near, voters)
    steer.partition(far)
    steer.wait_at_most(steer.election_s / 2)  # The request for a vote should come before the voter's own timeout.
    for voter in voters:
        steer.cluster.resume(voter)
    if loses_power:
        steer.wait_for_trigger()
    else:
        steer.wait_for_victory(near)
        steer.crash(*voters)
    steer.cluster.network.cut(cuts.split(near, voters))
    steer.partition(near)
    is_next_term = highest_term(steer, near) == old_term + 1
    steer.observe("the first vote is in the term in which the rival will stand", is_next_term)
    steer.start(*voters, *far)
    second = steer.fail_over(*near)
    steer.wait_for_writes(30)
    steer.restart(second)  # The next leader compares its log with the first winner's only at that log's end.
    steer.wait_for_writes()


@fault_round(needs=[*ELECTS, "pause", "crash", "power_loss", "file_calls"], weight=2)
def unsynced_vote(steer: Steering) -> None:
    """Play `two_votes`, but cut the voter's power at its first fsync. A correct node has not yet sent its vote."""
    two_votes(steer, loses_power=True)


@fault_round(needs=[*ELECTS, "pause"], sources="little-raft#44, eatonphil/raft-rs#3, akka-raft#46", weight=3)
def late_vote(steer: Steering) -> None:
    """Hold the votes for a candidate until it has reached a later term, and the others have written without it."""
    _, near, voters, far = steer.cast()
    old_term = highest_term(steer, near)
    network, votes = steer.cluster.network, cuts.one_way(voters, far)
    network.cut(cuts.split(near, voters))  # With the shorter log, they can only vote.
    steer.begin(*map(Pause, voters))
    network.cut(votes, Mode.HOLD)
    network.cut(cuts.split(near, far))
    steer.begin(*map(Pause, near))
    steer.wait_at_most(steer.election_s)
    steer.start(*voters)
    steer.wait_at_most(1.5 * steer.election_s)
    steer.partition(far)
    vote_term = min(highest_term(steer, voters), highest_term(steer, far))
    steer.observe("a voter enters the term of the candidate", vote_term > old_term)
    steer.start(*near)
    steer.wait_for_writes(on=near + voters)
    steer.wait_at_most(steer.election_s)
    steer.observe("the candidate reaches a later term", highest_term(steer, far) > vote_term)
    network.heal(votes)
    steer.partition(near)
    steer.wait_for_writes(on=voters + far)


@fault_round(needs=ELECTS, sources="PySyncObj#166, PySyncObj#167, willemt/raft#97", weight=2)
def late_append(steer: Steering) -> None:
    """Hold appends or their responses while the leader loses its office and regains it, and then deliver them."""
    leader, near, _, far = steer.cast()
    old_term = highest_term(steer, [leader])
    network, late = steer.cluster.network, near[1:] or far
    steer.partition([leader, *late])
    network.cut(held := cuts.one_way(*steer.rng.sample([[leader], late], 2)), Mode.HOLD)
    steer.load.burst(leader)
    steer.wait_at_most(steer.load.timeout_s)
    steer.partition([leader], late)
    has_stepped_down = steer.wait_at_most(2 * steer.election_s, lambda: not steer.cluster.leads(leader))
    if successor := near[1:] and [steer.fail_over(*near)]:  # With five nodes, the others can replace those entries.
        steer.partition(late)
        steer.wait_for_writes()
        steer.partition([leader, *successor], late)  # The old leader gets the longest log again.
        steer.load.burst(successor[0], 2)
        steer.wait_at_most(steer.load.timeout_s)
    steer.partition(late, successor)
    steer.wait_for_victory([leader])
    steer.wait_for_writes(1)
    was_deposed = has_stepped_down or successor or highest_term(steer, [leader]) > old_term
    steer.observe("the leader loses its office and regains it", bool(was_deposed))
    minority = [leader, *steer.others(leader, *late, *successor)][: len(near)]
    steer.partition(minority, late)  # Only the late messages can complete a majority.
    network.heal(held)
    steer.load.burst(leader, 8)
    steer.wait_at_most(steer.load.timeout_s)
    steer.partition(minority)
    steer.wait_for_writes(on=steer.others(*minority))


@fault_round(needs=[*ELECTS, "slow_disk"], sources="canonical/raft#367, tarantool#7253, nebula#2419")
def term_changes_during_sync(steer: Steering) -> None:
    """Hold one fsync of a node through an election, so that the next term's messages wait behind it."""
    cast = steer.cast()
    node = steer.rng.choice((cast.leader, cast.followers[0]))
    released_s = steer.cluster.now_s + 2 * steer.election_s
    with steer.cluster.inject(SlowDisk(node, round(2000 * steer.election_s))):
        steer.wait_at_most(steer.load.timeout_s, lambda: steer.cluster.injector.hits([node]))
    steer.partition([cast.leader])

    def has_election_begun() -> bool:
        statuses = map(steer.cluster.status, steer.others(cast.leader, node))
        return any(status and status.leader != cast.leader for status in statuses)

    is_in_time = steer.wait_at_most(released_s - steer.cluster.now_s, has_election_begun)
    steer.observe("an election begins while the fsync is held", bool(is_in_time))
    steer.wait_for_writes(1, steer.others(cast.leader))


@fault_round(
    needs=ELECTS,
    each={"leader": ["deaf", "mute", "bridged"]},
    sources=lambda leader: {"deaf": "cockroach#92089, valkey#3861", "bridged": "Cloudflare's outage of 2020"}.get(
        leader, ""
    ),
    weight=lambda leader: 2 if leader == "deaf" else 1,
)
def half_dead(steer: Steering, leader: str) -> None:
    """Let the leader send but not hear, hear but not send, or reach a minority only through other nodes."""
    cast = steer.cast()
    alone, others = [cast.leader], steer.others(cast.leader)
    links = {"deaf": cuts.one_way(others, alone), "mute": cuts.one_way(alone, others)}
    if leader == "deaf" and steer.chance(0.7, "port_cuts"):
        # A rule on its ports spares the connections that the leader opens, which a one-way cut would stall too.
        for port in steer.cluster.network.ports(cast.leader):
            steer.cluster.network.cut(links[leader], port=port)
    else:
        steer.cluster.network.cut(links.get(leader) or cuts.split(alone, cast.far or cast.shared))
    steer.observe("the node still leads when its links are cut", steer.cluster.leads(cast.leader))
    steer.wait_at_most(steer.election_s)
    steer.wait_for_writes(10)


@fault_round(needs=ELECTS, sources="openraft#2080", weight=4, nodes=4)
def leader_without_majority(steer: Steering) -> None:
    """Leave the leader only one follower, whose vote the others need. The leader must stop its heartbeats."""
    leader, near, (follower, *_), _ = steer.cast()
    steer.partition(near[1:])
    steer.cluster.network.cut(cuts.split([leader], steer.others(*near, follower)), steer.mode)
    steer.observe("the node still leads when its links are cut", steer.cluster.leads(leader))
    steer.wait_for_writes(on=steer.others(*near))


@fault_round(
    needs=ELECTS,
    sources="etcd#12704 and hashicorp/raft#487 (with `transfer`), Redis Sentinel's stuck failover",
    weight=2,
)
def interrupted_handover(steer: Steering) -> None:
    """Begin a transfer or a failover, cut off one of its parties, and later let the first leader lead again."""
    old, _, (new, *_), _ = steer.cast()
    is_transfer = steer.chance(0.7, "transfer", "delay")
    if is_transfer:
        steer.begin(Delay(targets=(new,), both_ways=False, latency_ms=60))
        steer.wait_for_writes()  # The successor now lags.
        steer.send(old, Transfer(new))
        steer.wait_at_most(steer.rng.uniform(0.02, 0.25))
        away = steer.rng.choice((old, new))
    else:
        steer.partition([old])
        away = steer.wait_for_victory(steer.others(old))
    steer.partition([away])
    steer.cluster.network.heal(only=Delay)
    steer.observe("a handover has begun", bool(not is_transfer or unrefused_requests(steer, old)))
    steer.wait_for_writes(on=steer.others(away))
    steer.partition()
    steer.let_lead(old)


@fault_round(needs=["crash"], sources="Redis Sentinel's stuck failover", place="last")
def minority_dies(steer: Steering) -> None:
    """Kill one leader after the other, as long as a majority is left. A system needs no disk to survive that."""
    for _ in steer.cast().near:
        steer.kill(old := steer.leader())
        steer.fail_over(old)
    steer.observe("the remaining majority acknowledges a write")


@fault_round(needs=["cut"], sources="Jepsen's partitions")
def flapping_network(steer: Steering) -> None:
    """Cut off one node after the other, each for about an election, and then give every node another majority."""
    nodes = steer.rng.sample(steer.cluster.nodes, len(steer.cluster.nodes))
    for node in nodes:
        steer.partition([node])
        steer.wait_at_most(steer.rng.uniform(0.3, 1.2) * steer.election_s)
    steer.partition()
    if ring := cuts.majorities_ring(nodes):
        steer.cluster.network.cut(ring, steer.mode)
        steer.wait_at_most(2 * steer.election_s)
    requests = requests_to(steer, nodes, steer.since_s)
    serving = {op.node for op in requests if op.ok}
    steer.observe("several nodes serve while the cuts move", len(serving) > 1)
