"""A reply from Redis is lost, redis-py sends the command again, and one visit counts twice (redis-py#977)."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest
from redis import Redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from raft_bench.api import CLIENT, Cluster, Link

# The application

COUNT_ONCE = "if redis.call('SET', KEYS[2], 1, 'NX', 'EX', 3600) then redis.call('INCR', KEYS[1]) end"


def count(db: Redis, visit_id: str) -> None:
    db.incr("visits")


def count_once(db: Redis, visit_id: str) -> None:
    """Store the visit's ID as an idempotency key, and count only if it is new. A script runs atomically."""
    db.eval(COUNT_ONCE, 2, "visits", f"counted:{visit_id}")


# Its test


@pytest.mark.cluster(system="redis", nodes=1)
@pytest.mark.parametrize("count_visit", [count, count_once], ids=["bug", "fixed"])
def test_a_visit_counts_once(cluster: Cluster, count_visit: Callable[[Redis, str], None]) -> None:
    host, port = cluster.client_address("n1")
    replies = [Link("n1", CLIENT)]
    with Redis(host, port, retry=Retry(NoBackoff(), 3)) as db, ThreadPoolExecutor() as threads:
        db.set("visits", 0)  # This opens the connection, which the cut would prevent.

        with cluster.network.cutting(replies):  # Requests still arrive.
            counting = threads.submit(count_visit, db, "visit-1")
            cluster.wait_until_faults_hit(replies)
            cluster.network.reset([Link(CLIENT, "n1")])  # Otherwise TCP would deliver the reply after the cut.
        counting.result()

        visits = int(db.get("visits"))
    assert visits == 1, f"one visit was counted {visits} times"
