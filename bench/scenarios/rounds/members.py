"""Rounds in which an operator changes, restarts or upgrades the members."""

import itertools
from collections.abc import Callable

from raft_bench.api import (
    Cluster,
    DiskLoss,
    Join,
    Kill,
    Leave,
    Mode,
    Perform,
    RoundContext,
    Shutdown,
    Transfer,
    fault_round,
)
from raft_bench.round_helpers import COMPACTION_DELAY_S, fall_behind, unrefused_requests, wait_until_rejoined

ADMIN_TIMEOUTS = 1.75
"""The wait for an admin request, in default timeouts. Admin requests have twice the liveness deadline of writes."""


def retry_admin_request(cluster: Cluster, context: RoundContext, succeeds: Callable[[], bool], what: str) -> None:
    """Retry `succeeds`, which sends an admin request, until it returns True: first under load, then without.

    Raises WaitTimeoutError with `what` once the failures have lasted long enough to count as an outage.
    """

    def try_once() -> bool:
        if succeeds():
            return True
        cluster.wait(context.load.timeout_s)
        return False

    if not cluster.wait(3 * context.election_s, until=try_once):
        with context.load.paused():
            cluster.wait_until(try_once, what, ADMIN_TIMEOUTS * cluster.default_timeout_s)


def request_until_done(cluster: Cluster, context: RoundContext, request: Join | Leave, *away: str) -> None:
    """Send the request to the leader among the nodes other than `away`, until one accepts it."""

    def succeeds() -> bool:
        return cluster.client(context.choose_leader(cluster.others(*away))).call(request).ok

    retry_admin_request(cluster, context, succeeds, f"a leader accepts the request to {request.function}")


@fault_round(needs=["cut", "leave"], sources="redisraft#17, NuRaft#67, canonical/raft#250", place="last", weight=2)
def uncommitted_change(cluster: Cluster, context: RoundContext) -> None:
    """Make a leader that is cut off remove the other side, and make its successor remove that leader.

    This finds a node that acts on a membership change that no majority has accepted.
    """
    old, near, _, _ = context.divide()
    context.partition(near)
    for node in cluster.others(*near):
        cluster.send(old, Leave(node))
    cluster.wait(context.election_s)
    successor = context.wait_for_failover(near)
    cluster.send(successor, Leave(old))
    cluster.wait(context.election_s)
    for leader in (old, successor):
        is_unrefused = bool(unrefused_requests(cluster, leader, context.began_s))
        context.observe("neither leader refuses the change of members", is_unrefused)
    if context.chance(0.5, "kill", "restart"):
        context.hard_stop(old, restart=True)


@fault_round(
    needs=["cut", "join", "leave"], sources="raft-rs#571, hashicorp/raft#524, redisraft#2", place="last", weight=2
)
def removed_and_back(cluster: Cluster, context: RoundContext) -> None:
    """Remove a follower while its traffic is held back, and usually add it again in the same term.

    This finds a leader that mistakes old messages of the node for messages of the new member.
    """
    node = context.divide().followers[0]
    others = cluster.others(node)
    context.mode = Mode.HOLD
    context.partition(node)
    cluster.wait_for_writes(1, on=others)  # The node may exit at the request, even if the quorum needs it.
    request_until_done(cluster, context, Leave(node), node)
    context.observe("a leader acknowledges the removal of a node that is cut off")
    context.load.compact(context.rng.choice((0.1, 1.3)))
    if context.chance(0.75):
        if cluster.supports("running_spares"):  # Otherwise a join begins with a leave, which undoes a concurrent join.
            cluster.send(context.choose_leader(others), Join(node))
            cluster.wait(context.election_s)
        context.partition()
        request_until_done(cluster, context, Join(node), node)
    context.partition()
    cluster.wait_for_writes(20)


@fault_round(needs=["cut", "join", "leave"], sources="arc#847", weight=10, nodes=4)
def missed_removal(cluster: Cluster, context: RoundContext) -> None:
    """Remove a member while another is cut off, let that one catch up by a snapshot, and add the member again.

    This finds a node that keeps its old members when it installs a snapshot.
    """
    node, removed, *_ = context.divide().followers
    context.mode = Mode.REFUSE  # Held appends would make the snapshot needless.
    context.partition(node)
    cluster.wait_for_writes(1, on=cluster.others(node))
    request_until_done(cluster, context, Leave(removed), node, removed)
    lag = fall_behind(cluster, context, node, restart_chance=0)
    context.partition()
    cluster.wait_until_dropped(removed, timeout_s=ADMIN_TIMEOUTS * cluster.default_timeout_s)
    lag.observe_snapshot()
    request_until_done(cluster, context, Join(removed), removed)
    wait_until_rejoined(cluster, context, removed)


@fault_round(
    needs=["cut", "join", "leave", "kill", "disk_loss"],
    each={"member": ["leader", "follower"]},
)
def replaced_member(cluster: Cluster, context: RoundContext, member: str) -> None:
    """Remove the leader or a follower, add that node again with an empty disk, and let it lead.

    This is how an operator replaces a broken machine.
    """
    sides = context.divide()
    node = sides.leader if member == "leader" else sides.followers[0]
    others = cluster.others(node)
    cluster.remove_member(node)
    cluster.wait_for_writes(10, on=others)
    context.observe("the others acknowledge writes after the removal")
    if cluster.supports("running_spares"):  # Otherwise the join wipes the node.
        cluster.begin(DiskLoss(node))
        cluster.start(node, wait=False)
        # A node that cannot start outside the cluster must stay removed, or its exit would count as a member's.
        cluster.wait_until(lambda: cluster.status(node), f"the empty {node} responds")
    request_until_done(cluster, context, Join(node), node)
    wait_until_rejoined(cluster, context, node)
    context.let_lead(node)


@fault_round(
    needs=lambda target: ["one_leader", "transfer", "cut"] if target == "cut_off" else ["one_leader", "transfer"],
    each={"target": ["healthy", "cut_off"]},
    sources=lambda target: "hashicorp/raft#493" if target == "cut_off" else "",
    weight=6,  # Each takes a second or two. With less, the second variant would wait for all other families.
)
def leadership_transfer(cluster: Cluster, context: RoundContext, target: str) -> None:
    """Transfer the leadership under load, and read on the old leader.

    A `healthy` target should take over. If the target is `cut_off`, the other nodes must go on serving.
    """
    sides = context.divide()
    old = sides.leader
    new = sides.followers[0]
    if target == "cut_off":
        context.partition(new)
        response = cluster.send(old, Transfer(new))
        cluster.wait(context.election_s, until=response)
        context.observe("the transfer is not refused", bool(unrefused_requests(cluster, old, context.began_s)))
    else:
        cluster.send(old, Transfer(new))
        cluster.wait(3 * context.election_s, until=lambda: cluster.leads(new))
        followers = itertools.cycle(sides.followers)  # One may be configured never to lead.

        def has_handed_over() -> bool:
            if cluster.leads(old):
                cluster.client(old).transfer(next(followers))
            return bool(cluster.wait(context.election_s, until=lambda: not cluster.leads(old)))

        retry_admin_request(cluster, context, has_handed_over, "the leader hands over")
        context.observe("the target takes over", context.choose_leader() == new)
    context.load.read_on(old)
    cluster.wait_for_writes(10)


@fault_round(needs=lambda stop: [stop], each={"stop": ["kill", "shutdown"]}, needs_writes=False)
def rolling_restart(cluster: Cluster, context: RoundContext, stop: str) -> None:
    """Kill or shut down one node after the other, each as soon as the previous one responds again."""
    for node in context.rng.sample(cluster.nodes, len(cluster.nodes)):
        cluster.begin(Kill(node) if stop == "kill" else Shutdown(node))
        context.wait_for_service()
        cluster.start(node)
    context.observe("the others serve while each node is down")


@fault_round(needs=["upgrades", "shutdown", "cut"], weight=4)
def rolling_upgrade(cluster: Cluster, context: RoundContext) -> None:
    """Upgrade one node after the other, and let each lead the cluster of mixed versions.

    Name both versions, as in ``--system etcd@3.5.17,etcd@3.6.14``.
    """
    context.load.compact()  # The new version must read an old snapshot too.
    cluster.wait(COMPACTION_DELAY_S)
    for node in cluster.nodes:
        cluster.begin(Shutdown(node, upgrade=True))
        cluster.wait_for_writes()
        cluster.start(node)
        context.let_lead(node)
        context.partition()
    context.observe("the others acknowledge writes during each upgrade")


@fault_round(needs=["perform", "cut"], weight=3)
def interrupted_operation(cluster: Cluster, context: RoundContext) -> None:
    """Begin one of the system config's `operations` on a node, often kill the node meanwhile, and let it lead.

    This finds an operator's action, such as a compaction, that damages the data if it is interrupted.
    """
    node = context.rng.choice(context.load.nodes)
    operation = context.rng.choice(cluster.operations)
    cluster.send(node, Perform(operation))
    cluster.wait(context.rng.uniform(0, 1) ** 3)  # Mostly short, because an operation may take only milliseconds.
    context.observe("the operation is not refused", bool(unrefused_requests(cluster, node, context.began_s)))
    if context.chance(0.6, "kill", "restart"):
        context.hard_stop(node, restart=True)
    context.let_lead(node)
