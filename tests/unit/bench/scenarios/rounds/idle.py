"""A user's file with a round that injects nothing."""

from bench.api import Cluster, RoundContext, fault_round


@fault_round(needs=[])
def idle(cluster: Cluster, context: RoundContext) -> None:
    """Let the load run."""
    cluster.wait_for_writes(100)
