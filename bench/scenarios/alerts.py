"""An alert of `bench/monitoring` on a real Prometheus. The tests check every rule with promtool."""

from __future__ import annotations

from bench.checkers import SAFETY
from bench.core.cluster import Cluster
from bench.scenarios.registry import scenario
from bench.scenarios.steps import followers

FASTER = 20
"""30s are 1.5, and 5m are 15; nodes are asked every 0.75 s."""
PATIENCE_S = 60.0
"""For an alert, which may have to wait for a busy machine."""


@scenario(nodes=3, checks=SAFETY, needs=["prometheus"])
def alert_no_leader(cluster: Cluster) -> None:
    """Without a majority nobody leads, and KonsulNoLeader fires until somebody does."""
    monitor = cluster.monitor(FASTER)
    gone = followers(cluster, cluster.wait_for_leader())
    for node in gone:
        cluster.kill(node)
    cluster.wait_until(lambda: monitor.fires("KonsulNoLeader"), "the alert fires", PATIENCE_S)
    cluster.restart(gone[0])
    cluster.wait_until(lambda: not monitor.fires("KonsulNoLeader"), "the alert is resolved", PATIENCE_S)
