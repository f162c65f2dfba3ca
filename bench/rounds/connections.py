"""Rounds for bugs in the use of TCP: a connect or a request without a timeout, and half-open connections."""

from collections.abc import Callable

from bench.rounds.registry import fault_round
from bench.rounds.steering import Steering
from faults import cuts
from faults.kinds import Cut, PowerLoss, Reset, Strand
from faults.links import Mode

LONG_CUT_S = 6.0
"""Longer than the 5 s after which many nodes give up a connection, and dial again."""
ACKNOWLEDGED_S = 0.3
"""The time for the last requests to complete, and for TCP's delayed acknowledgements, which take up to 0.2 s."""


@fault_round(needs=["cut", "packet_drops"], sources="kvrocks#1170, barge#2", weight=2)
def long_cut(steer: Steering) -> None:
    """Cut a node off until the others have given up their connections and dial again. They must keep serving."""
    cast = steer.cast()
    node = steer.rng.choice((cast.leader, *cast.followers))
    steer.mode = Mode.BLACKHOLE
    steer.loses_bytes = False
    steer.partition([node])
    steer.wait_at_most(max(LONG_CUT_S, 3 * steer.election_s))
    steer.wait_for_writes(on=steer.others(node))
    steer.observe("the others acknowledge writes late in the cut")


@fault_round(needs=["power_loss", "packet_drops"], sources="kvrocks#284, flux-core#4086", weight=3)
def power_cycle(steer: Steering) -> None:
    """Cut the power of an idle node, which leaves half-open connections on its peers. It must then serve again."""
    cast = steer.cast()
    node = steer.rng.choice((cast.leader, *cast.followers))
    with steer.load.paused():  # A peer with unacknowledged bytes would repeat them, and get a reset after the restart.
        steer.wait_at_most(ACKNOWLEDGED_S)
        steer.begin(PowerLoss((node,)))
    steer.wait_for_writes(on=steer.others(node))
    steer.start(node)
    steer.wait_until(_takes_part(steer, node), f"{node} takes part again")
    steer.observe("the node takes part again")


@fault_round(needs=["strand", "reset"], sources="etcd#18052, hashicorp/raft's requests without a deadline", weight=3)
def forgotten_connections(steer: Steering) -> None:
    """Silence a follower's open connections for ever, as when a firewall forgets them. Both ends must dial again."""
    node = steer.cast().followers[0]
    steer.needs.discard("reset")
    steer.begin(Strand(sources=(node,), forever=True))
    steer.wait_at_most(2 * steer.election_s)
    steer.cluster.network.heal(only=Strand)  # They stay silent, and deadlines now allow for the nodes' timeouts.
    steer.wait_until(_takes_part(steer, node), f"{node} takes part again")
    steer.observe("the node takes part again")
    steer.begin(Reset(sources=(node,)))  # A silent connection in a pool would disturb the next round.


@fault_round(needs=["strand", "leader"])
def late_connections(steer: Steering) -> None:
    """Silence the leader's open connections until writes succeed without them, and then let them deliver."""
    leader = steer.leader()
    steer.begin(Strand(sources=(leader,)))
    steer.load.burst(leader, 8)
    has_written = steer.wait_at_most(4 * steer.election_s, steer.written(10))
    steer.observe("writes are acknowledged while the old connections are silent", bool(has_written))
    steer.cluster.network.heal(only=Strand)
    steer.wait_at_most(steer.cluster.now_s - steer.since_s)  # TCP's backoff can last as long again.
    steer.wait_for_writes(10)


@fault_round(needs=["reset", "delay"], sources="rqlite#1624", weight=2, nodes=2)
def reset_connections(steer: Steering) -> None:
    """Reset the leader's connections twice while requests and responses are on their way, which loses them."""
    for _ in range(2):
        leader = steer.leader()
        with steer.cluster.network.delayed(cuts.isolate(leader, steer.cluster.nodes), 20):
            steer.wait_for_writes()
            steer.begin(Reset(sources=(leader,)))
        steer.wait_for_writes()
    steer.observe("writes are acknowledged just before each reset, and after it")


@fault_round(needs=["cut", "port_cuts"], weight=2)
def one_port_dies(steer: Steering) -> None:
    """Cut one port after the other between a node and its peers, so that heartbeats may live while data is dead."""
    cast = steer.cast()
    node = steer.rng.choice((cast.leader, cast.followers[0]))
    links = cuts.isolate(node, steer.cluster.nodes)
    ports = steer.cluster.network.ports(node)
    for port in steer.rng.sample(ports, len(ports)):
        steer.begin(Cut(sources=(node,), port=port))
        if steer.wait_at_most(steer.election_s / 2, lambda: steer.cluster.injector.hits(links)):
            steer.wait_at_most(steer.election_s)
            steer.wait_for_writes()
            steer.read_back(node)
            steer.observe("writes are acknowledged while a port in use is cut")
        steer.cluster.network.heal(only=Cut)


def _takes_part(steer: Steering, node: str) -> Callable[[], bool]:
    """Return the condition that the node shows progress from now on, by every sign that the system has."""
    has_written = steer.written(1, [node])
    statuses = [status for status in steer.cluster.statuses().values() if status]
    newest_index = max((status.applied_index for status in statuses), default=0)

    def takes_part() -> bool:
        if steer.all_serve and not has_written():
            return False
        status = steer.cluster.status(node)
        if status is None or status.applied_index < newest_index:
            return False
        return bool(status.leader) or steer.all_serve or not steer.supports("leader")

    return takes_part
