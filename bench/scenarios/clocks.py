"""Scenarios with drifting and frozen clocks."""

from __future__ import annotations

from bench.cluster import Cluster
from bench.core.faults import ClockDrift
from bench.core.operations import Outcome
from bench.scenarios.registry import KEYS, WRITES, scenario
from bench.scenarios.steps import followers, put, read_newest, verified_writes, write, write_more

FAST, SLOW = 1.04, 0.96
"""Clock rates far beyond realistic drift, and just within the tolerance of leases."""


@scenario(nodes=3, each={"leader_rate": [FAST, SLOW]}, needs=[*WRITES, "clock_drift"])
def clock_skew(cluster: Cluster, leader_rate: float) -> None:
    """Clock drift never produces two leaders, whether the leader is partitioned or paused."""
    old = write(cluster, "before")
    others = followers(cluster, old)
    cluster.begin(ClockDrift(old, leader_rate))
    for node in others:
        cluster.begin(ClockDrift(node, FAST + SLOW - leader_rate))
    with verified_writes(cluster) as load:
        write_more(cluster, load)
        with cluster.network.partitioned([old], others):
            new = cluster.wait_for_leader(among=others)
            write_more(cluster, load)
        cluster.pause(new)
        cluster.wait_for_leader(other_than=new)
        write_more(cluster, load)
        cluster.resume(new)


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
    assert read_newest(cluster, "x") == "new"
