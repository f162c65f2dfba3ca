"""The master's machine goes silent, and ioredis keeps waiting for it after the failover (ioredis#1314).

Run `npm ci` in this folder first. docs/tutorials/your-application.md explains this test step by step.
"""

from pathlib import Path

import pytest

from raft_bench.api import Cluster

COUNTER = Path(__file__).with_name("counter.js")


@pytest.mark.cluster(system="redis@timers=short")
@pytest.mark.parametrize("variant", ["bug", "fixed"])
def test_the_counter_follows_a_failover(cluster: Cluster, variant: str) -> None:
    old = cluster.wait_for_leader()
    counter = cluster.spawn("counter", ["node", COUNTER, "{sentinel:all}", variant])
    counter.wait_for_line("^counted")

    with cluster.network.isolated(old, clients=True):  # As if its cable were pulled: no connection is closed.
        new = cluster.wait_for_leader(other_than=old)
        before = len(counter.lines)
        counts_again = cluster.wait(6, until=lambda: any(line.startswith("counted") for line in counter.lines[before:]))
        assert counts_again, f"the counter still waits for {old}, 6 s after {new} has taken over"
