"""An end-to-end test of one alert on a real Prometheus. The tests check all rules with promtool."""

from bench.api import scenario
from bench.cluster import Cluster
from bench.scenarios.steps import KEYS, write

SPEEDUP = 20
"""Divisor for Prometheus durations: 30 s become 1.5 s, and scrapes run every 0.75 s."""
ALERT_TIMEOUT_S = 60.0


@scenario(nodes=3, needs=[*KEYS, "prometheus"])
def alert_no_leader(cluster: Cluster) -> None:
    """KonsulNoLeader fires while a majority is down and resolves once a leader is elected."""
    monitor = cluster.monitor(SPEEDUP)
    victims = cluster.followers(write(cluster, "before"))
    for node in victims:
        cluster.kill(node)
    cluster.wait_until(lambda: monitor.fires("KonsulNoLeader"), "the alert fires", ALERT_TIMEOUT_S)
    cluster.restart(victims[0])
    cluster.wait_until(lambda: not monitor.fires("KonsulNoLeader"), "the alert is resolved", ALERT_TIMEOUT_S)
