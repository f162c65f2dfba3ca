"""The round for the shortest case that a search can have."""

from raft_bench.api import Cluster, Pause, RoundContext, fault_round


@fault_round(needs=["pause"], place="last")
def short(cluster: Cluster, context: RoundContext) -> None:
    """Pause a follower."""
    cluster.begin(Pause(context.divide().followers[0]))
    cluster.wait_for_writes()
    context.observe("the others serve")
