"""A scenario with a frozen clock. Random schedules cover the drift that leases tolerate."""

from bench.cluster import Cluster
from bench.core.operations import Outcome
from bench.scenarios.registry import KEYS, scenario
from bench.scenarios.steps import followers, put, read_newest
from faults.kinds import ClockDrift


@scenario(nodes=3, needs=[*KEYS, "clock_drift"])
def frozen_clock(cluster: Cluster) -> None:
    """A partitioned leader with a frozen clock acknowledges no write and serves no stale linearizable read."""
    old = put(cluster, "x", "old")
    others = followers(cluster, old)
    cluster.begin(ClockDrift(old, 0))
    with cluster.network.partitioned([old], others):
        put(cluster, "x", "new", among=others)
        assert cluster.client(old).put("x", "lost").outcome is not Outcome.OK, "the old leader acknowledged a write"
        assert cluster.client(old).get("x", consistent=True).outcome is not Outcome.OK, (
            "the old leader served a stale read"
        )
    cluster.heal(old)
    cluster.wait_until_converged()
    assert read_newest(cluster, "x") == "new", "the new leader's write was lost"
