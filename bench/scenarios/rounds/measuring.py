"""The rounds by which `doctor --system` measures failovers and snapshots. No search runs them."""

from raft_bench.api import Cluster, RoundContext, fault_round
from raft_bench.round_helpers import fall_behind

NEEDS = ("cut", "leader")


@fault_round(needs=NEEDS)
def failover(cluster: Cluster, context: RoundContext) -> None:
    """Cut the leader off until the other nodes acknowledge a write."""
    old = context.divide().near
    context.partition(old)
    context.wait_for_failover(old)
    context.observe("the other nodes serve")


@fault_round(needs=NEEDS)
def lagging_node(cluster: Cluster, context: RoundContext) -> None:
    """Let a follower miss two compactions, and then catch up."""
    sides = context.divide()
    lag = fall_behind(cluster, context, sides.shared[0], restart_chance=0)
    context.continue_without(sides.far)  # Only with the lagging node is there a majority.
    lag.observe_snapshot()
