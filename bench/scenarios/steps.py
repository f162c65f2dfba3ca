"""Helpers that several built-in scenarios share."""

import itertools
from collections.abc import Sequence

from bench.api import Cluster
from bench.core.operations import Request
from bench.workloads import default_workload
from bench.workloads.key_value import PLAIN

WRITES = ("workload", "single_writes", "leader")
"""The needs of a scenario that sends writes of the system's workload to the leader."""
KEYS = (*PLAIN, "leader")
"""The needs of a scenario that sends its own key-value requests to the leader."""
MANY = 30
"""Enough writes that several are in flight when the next fault begins."""


def single_write(cluster: Cluster, name: str, text: str) -> Request:
    """Return a write of the system's workload, such as a put. Use each name once. Raises UnsupportedError."""
    cluster.backend.require("single_writes")
    write = default_workload(cluster.backend).write
    assert write is not None
    return write(name, text)


def write(cluster: Cluster, prefix: str, among: Sequence[str] | None = None) -> str:
    """Send `single_write`s until a leader acknowledges one, and return that leader.

    An attempt can fail on a busy machine, where a correct leader may lose its lease. Each attempt uses a new name,
    because a failed write may still take effect.
    """
    names = (f"{prefix}-{number}" for number in itertools.count())

    def attempt() -> str | None:
        name = next(names)
        leader = cluster.wait_for_leader(among=among, key=name)
        operation = cluster.client(leader).call(single_write(cluster, name, "kept"))
        return operation.node if operation.is_final else None

    return cluster.wait_until(attempt, f"a leader acknowledges the write of {prefix}")


def wait_until_caught_up(cluster: Cluster, node: str) -> None:
    cluster.wait_until(lambda: cluster.caught_up(node), f"{node} has caught up")


def write_then_restart(cluster: Cluster, node: str) -> None:
    """Let the background clients write while `node` is down, and then start it and wait until it has caught up."""
    cluster.wait_for_leader(other_than=node)
    cluster.wait_for_writes(MANY)
    cluster.start(node)
    wait_until_caught_up(cluster, node)
