"""Rounds in which an operator changes, restarts or upgrades the members."""

from bench.core.operations import Join, Leave, Perform, Request
from bench.rounds.observations import Compaction, unrefused_requests
from bench.rounds.registry import fault_round
from bench.rounds.steering import Steering
from faults.kinds import Crash, Shutdown
from faults.links import Mode


def request_until_done(steer: Steering, request: Request, *away: str) -> None:
    def succeeds() -> object:
        client = steer.cluster.client(steer.leader(steer.others(*away)))
        return client.call(request).ok or steer.wait_at_most(steer.load.timeout_s)

    steer.wait_until(succeeds, f"a leader accepts the request to {request.function}")


@fault_round(needs=["cut", "leave"], sources="redisraft#17, NuRaft#67, canonical/raft#250", place="last", weight=2)
def uncommitted_change(steer: Steering) -> None:
    """Ask a leader that is cut off to remove the other side, and its successor to remove the leader."""
    steer.partition((cast := steer.cast()).near)
    for node in steer.others(*cast.near):
        steer.send(cast.leader, Leave(node))
    steer.wait_at_most(steer.election_s)
    successor = steer.fail_over(*cast.near)
    steer.send(successor, Leave(cast.leader))
    steer.wait_at_most(steer.election_s)
    for leader in (cast.leader, successor):
        steer.observe("both leaders take a change of members", bool(unrefused_requests(steer, leader)))
    if steer.chance(0.5, "crash", "restart"):
        steer.restart(cast.leader)


@fault_round(
    needs=["cut", "join", "leave"], sources="raft-rs#571, hashicorp/raft#524, redisraft#2", place="last", weight=2
)
def removed_and_back(steer: Steering) -> None:
    """Remove a follower while its links hold their traffic, and mostly add it again in the same term."""
    node, steer.mode = steer.cast().followers[0], Mode.HOLD
    steer.partition([node])
    steer.wait_for_writes(1, steer.others(node))  # The node may exit at the request, even if the quorum needs it.
    request_until_done(steer, Leave(node), node)
    steer.observe("a leader acknowledges the removal of a node that is cut off")
    steer.compact(steer.rng.choice((0.1, 1.3)))
    if steer.chance(0.75):
        if steer.supports("running_spares"):  # Otherwise a join begins with a leave, which undoes a concurrent join.
            steer.send(steer.leader(steer.others(node)), Join(node))
            steer.wait_at_most(steer.election_s)
        steer.partition()
        request_until_done(steer, Join(node), node)
    steer.partition()
    steer.wait_for_writes(20)


@fault_round(needs=lambda stop: [stop], each={"stop": ["crash", "shutdown"]})
def rolling_restart(steer: Steering, stop: str) -> None:
    """Kill or shut down one node after the other, each as soon as the last one responds again."""
    for node in steer.rng.sample(steer.cluster.nodes, len(steer.cluster.nodes)):
        steer.begin(Crash(node) if stop == "crash" else Shutdown(node))
        steer.wait_for_writes()
        steer.cluster.restart(node)
    steer.observe("writes are acknowledged while each node is down")


@fault_round(needs=["upgrades", "shutdown", "cut"], weight=4)
def rolling_upgrade(steer: Steering) -> None:
    """Upgrade one node after the other, and let each lead the mixed cluster."""
    compaction = Compaction(steer, steer.cluster.nodes)
    steer.compact()  # The new version must read an old snapshot too.
    compaction.observe()
    for node in steer.cluster.nodes:
        steer.begin(Shutdown(node, upgrade=True))
        steer.wait_for_writes()
        steer.cluster.restart(node)
        steer.let_lead(node)
        steer.partition()


@fault_round(needs=["perform", "cut"], weight=3)
def interrupted_operation(steer: Steering) -> None:
    """Begin one of the description's `operations` on a node, often crash the node meanwhile, and let it lead."""
    node = steer.rng.choice(steer.load.nodes)
    steer.send(node, Perform(steer.rng.choice(steer.cluster.backend.operations)))
    steer.wait_at_most(steer.rng.uniform(0, 1) ** 3)
    steer.observe("the node takes the operation", bool(unrefused_requests(steer, node)))
    if steer.chance(0.6, "crash", "restart"):
        steer.restart(node)
    steer.let_lead(node)
