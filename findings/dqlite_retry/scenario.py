"""go-dqlite 1.11.5: one statement takes effect twice, because the driver has it retried after a lost leadership."""

import contextlib

from bench.core.errors import WaitTimeoutError
from bench.scenarios import Cluster, followers, put, read_newest, scenario
from faults.cuts import one_way


@scenario(nodes=3)
def dqlite_retry(cluster: Cluster) -> None:
    """A value that was read and then overwritten does not return."""
    put(cluster, "x", "0")
    old = cluster.wait_for_leader()
    others = followers(cluster, old)
    with cluster.network.cutting(one_way(others, [old])):
        cluster.client(old).put("x", "1")  # The followers store it, but their responses are lost.
        read_newest(cluster, "x", among=others)
        put(cluster, "x", "2", among=others)
    with contextlib.suppress(WaitTimeoutError):
        cluster.wait_until(lambda: read_newest(cluster, "x") == "1", "the old leader repeats its write", timeout_s=10)
