"""Rounds for bugs in the use of TCP: a connect or a request without a timeout, and half-open connections."""

from raft_bench.api import Cluster, Cut, Mode, PowerLoss, Reset, RoundContext, Strand, cuts, fault_round
from raft_bench.round_helpers import wait_until_rejoined

LONG_CUT_S = 6.0
"""Longer than the 5 s after which many systems abandon a connection and reconnect."""
ACKNOWLEDGED_S = 0.3
"""The time for the last requests to complete, and for TCP's delayed acknowledgements, which take up to 0.2 s."""


@fault_round(needs=["cut", "packet_drops"], sources="kvrocks#1170, barge#2", weight=2, needs_writes=False)
def long_cut(cluster: Cluster, context: RoundContext) -> None:
    """Cut a node off for so long that the others give up their connections to it and dial again.

    This finds a node that stops serving while it waits for a connection.
    """
    sides = context.divide()
    node = context.rng.choice((sides.leader, *sides.followers))
    context.mode = Mode.BLACKHOLE
    context.loses_bytes = False
    context.partition(node)
    cluster.wait(max(LONG_CUT_S, 3 * context.election_s))
    context.wait_for_service(on=cluster.others(node))
    context.observe("the others serve late in the cut")


@fault_round(needs=["power_loss", "packet_drops"], sources="kvrocks#284, flux-core#4086", weight=3)
def power_cycle(cluster: Cluster, context: RoundContext) -> None:
    """Cut the power of an idle node, and start it again.

    Its peers get no notice, so they keep connections that no longer exist. They must detect that, and let the node take
    part again.
    """
    sides = context.divide()
    node = context.rng.choice((sides.leader, *sides.followers))
    # A peer with unacknowledged bytes would retransmit them, and get a reset after the restart.
    with context.load.paused():
        cluster.wait(ACKNOWLEDGED_S)
        cluster.begin(PowerLoss((node,)))
    cluster.wait_for_writes(on=cluster.others(node))
    cluster.start(node, wait=False)
    wait_until_rejoined(cluster, context, node)


# The weight puts it early in a search, because it takes minutes to prove that a node never dials again.
@fault_round(
    needs=["strand", "reset"],
    sources="etcd#18052, hashicorp/raft's requests without a deadline",
    weight=6,
    needs_writes=False,
)
def forgotten_connections(cluster: Cluster, context: RoundContext) -> None:
    """Silence a follower's open connections for ever, as when a firewall has dropped its state.

    New connections work. This finds a node that waits on a connection without a timeout.
    """
    node = context.divide().followers[0]
    context.needs.discard("reset")
    cluster.begin(Strand(sources=(node,), forever=True))
    cluster.wait(2 * context.election_s)
    cluster.network.heal(only=Strand)  # They stay silent, and deadlines now allow for the nodes' timeouts.
    wait_until_rejoined(cluster, context, node)
    cluster.begin(Reset(sources=(node,)))  # A silent connection in a pool would disturb the next round.


@fault_round(needs=["reset", "delay"], sources="rqlite#1624", weight=2, nodes=2)
def reset_connections(cluster: Cluster, context: RoundContext) -> None:
    """Reset the leader's connections twice, while requests and responses are on their way.

    This finds a node that loses or repeats a request when it reconnects.
    """
    for _ in range(2):
        leader = context.choose_leader()
        with cluster.network.delayed(cuts.isolate(leader, cluster.nodes), latency_ms=20):
            cluster.wait_for_writes()
            cluster.begin(Reset(sources=(leader,)))
        cluster.wait_for_writes()
    context.observe("writes are acknowledged just before each reset, and after it")


@fault_round(needs=["cut", "port_cuts"], weight=2, needs_writes=False)
def one_port_dies(cluster: Cluster, context: RoundContext) -> None:
    """Cut one port after the other between a node and its peers.

    This finds a system that counts a node as healthy because its heartbeats arrive, although its data does not.
    """
    sides = context.divide()
    node = context.rng.choice((sides.leader, sides.followers[0]))
    links = cuts.isolate(node, cluster.nodes)
    ports = cluster.network.ports(node)
    for port in context.rng.sample(ports, len(ports)):
        cluster.network.isolate(node, port=port)
        is_in_use = cluster.wait(context.election_s / 2, until=lambda: cluster.has_hit(links))
        if is_in_use:
            cluster.wait(context.election_s)
            context.wait_for_service(on=() if cluster.supports("workload") else cluster.others(node))
            context.load.read_on(node)
            context.observe("the cluster serves while a port in use is cut")
        cluster.network.heal(only=Cut)
