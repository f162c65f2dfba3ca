"""A scenario with a frozen clock. Random schedules cover the drift that leases tolerate."""

from bench.api import scenario
from bench.cluster import Cluster
from bench.core.operations import Outcome
from bench.scenarios.steps import KEYS
from faults.kinds import ClockDrift


@scenario(nodes=3, needs=[*KEYS, "clock_drift"])
def frozen_clock(cluster: Cluster) -> None:
    """A partitioned leader with a frozen clock acknowledges no write and serves no stale linearizable read."""
    old = cluster.put("x", "old")
    others = cluster.followers(old)
    cluster.begin(ClockDrift(old, 0))
    with cluster.network.partitioned([old], others):
        cluster.put("x", "new", among=others)
        assert cluster.client(old).put("x", "lost").outcome is not Outcome.OK, "the old leader acknowledged a write"
        assert cluster.client(old).get("x", consistent=True).outcome is not Outcome.OK, (
            "the old leader served a stale read"
        )
    cluster.heal(old)
    cluster.wait_until_converged()
    assert cluster.read_newest("x") == "new", "the new leader's write was lost"
