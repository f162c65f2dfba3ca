"""Rounds whose faults last until the nodes drop each other as members. Their views must then converge again."""

from raft_bench.api import Cluster, Kill, Pause, RoundContext, fault_round

FORGOTTEN_S = 35.0
"""Many systems keep contacting a peer for 30 s after they have dropped it from their list."""
FIRST_CONTACT_S = 5.0
"""The time for a node that starts to try its peers, and to give up."""
SLOW_START_S = 10.0
"""The longest wait for a node's first response. Some respond only once they have reached a majority."""


@fault_round(
    needs=lambda fault: ["drops_peers", fault],
    each={"fault": ["cut", "pause", "kill"]},
    sources=lambda fault: "emqx#11157" if fault == "cut" else "",
    weight=4,
    nodes=2,
    needs_writes=False,
)
def dropped_node(cluster: Cluster, context: RoundContext, fault: str) -> None:
    """Cut a node off, pause it or kill it, until the others have dropped it from their lists.

    This finds a node that never rejoins.
    """
    node = context.rng.choice(context.load.nodes)
    if fault == "cut":
        context.partition(node)
    else:
        cluster.begin(Pause(node) if fault == "pause" else Kill(node))
    context.wait_until_given_up(node)


@fault_round(needs=["drops_peers", "cut"], sources="mimir#16254", weight=8, nodes=2, needs_writes=False)
def long_partition(cluster: Cluster, context: RoundContext) -> None:
    """Split the cluster until the sides have dropped each other from their lists, and for 35 s more.

    This finds sides that stay split, because neither contacts the other again.
    """
    minority = split(cluster, context)
    context.wait_until_given_up(minority, longer_s=FORGOTTEN_S)


@fault_round(needs=["drops_peers", "cut", "kill"], sources="weaviate#8246", weight=4, nodes=2, needs_writes=False)
def restart_in_partition(cluster: Cluster, context: RoundContext) -> None:
    """Split the cluster until the sides have dropped each other, and restart a node before the partition heals.

    This finds a node that looks for its peers only when it starts.
    """
    minority = split(cluster, context)
    context.wait_until_given_up(minority)
    context.hard_stop(context.rng.choice((minority[0], *cluster.nodes)), restart=True)
    wait_for_first_contact(cluster)


@fault_round(needs=["self_bootstrap", "cut"], weight=4, nodes=2, place="start", needs_writes=False)
def start_in_partition(cluster: Cluster, context: RoundContext) -> None:
    """Start the nodes for the first time, in a network that is already split.

    This finds sides that each form a cluster of their own, and never merge.
    """
    minority = split(cluster, context)
    cluster.start(cluster.nodes, wait=False)
    wait_for_first_contact(cluster)
    context.observe("the new nodes run in the partition", all(map(cluster.is_running, cluster.nodes)))
    if cluster.history.writes:  # A new cluster has only slow readers, which pause for seconds after each refusal.
        context.load.read_on(minority)
    if cluster.supports("drops_peers"):
        context.wait_until_given_up(minority)


def wait_for_first_contact(cluster: Cluster) -> None:
    """Wait until the nodes that are starting have tried their peers. On a busy machine, the start takes seconds."""
    cluster.wait(SLOW_START_S, until=lambda: all(cluster.statuses().values()))
    cluster.wait(FIRST_CONTACT_S)


def split(cluster: Cluster, context: RoundContext) -> list[str]:
    """Cut at most half of the nodes off from the others, and return them."""
    size = context.rng.randint(1, len(cluster.nodes) // 2)
    minority = context.rng.sample(cluster.nodes, size)
    context.partition(minority)
    return minority
