"""A leader of etcd whose disk stalls revokes a lease that its successor has just renewed (etcd#15247).

The application is correct, and the fix is a newer etcd. The bench installs both versions.
"""

import time
from base64 import b64encode
from collections.abc import Callable
from typing import Any

import pytest
import requests

from raft_bench.api import Cluster, Put, SlowDisk

# The application

TTL_S = 5
KEY = b64encode(b"lock").decode()


class Lock:
    """A key that lasts as long as its lease, through etcd's HTTP API."""

    def __init__(self, url: str) -> None:
        self.url = url
        self.renewed_s = time.monotonic()
        self.lease = self.call("lease/grant", TTL=TTL_S)["ID"]
        self.call("kv/put", key=KEY, lease=self.lease)

    def call(self, path: str, timeout_s: float = TTL_S, **body: object) -> Any:
        response = requests.post(f"{self.url}/v3/{path}", json=body, timeout=timeout_s)
        response.raise_for_status()
        return response.json()

    def is_lost_despite_renewal(self) -> bool:
        """Renew the lease, and return whether the key is gone. Return False if etcd does not respond."""
        sent_s = time.monotonic()
        try:
            renewal = self.call("lease/keepalive", timeout_s=1, ID=self.lease)
            if "TTL" in renewal.get("result", {}):
                self.renewed_s = sent_s
            return "kvs" not in self.call("kv/range", timeout_s=1, key=KEY)
        except requests.RequestException:
            return False


# Its test

STALL_S = 9


@pytest.mark.parametrize("system", ["etcd@3.4.16", "etcd@3.7.4"], ids=["bug", "fixed"])
def test_a_renewed_lease_lasts(cluster_factory: Callable[..., Cluster], system: str) -> None:
    cluster = cluster_factory(system=system, needs=["slow_disk"])
    leader = cluster.wait_for_leader()
    follower = cluster.followers(leader)[0]
    lock = Lock(f"http://{cluster.client_address(follower)}")

    with cluster.inject(SlowDisk(leader, latency_ms=1000 * STALL_S)):
        cluster.send(follower, Put("other", "1"))  # The leader stalls in the fsync of this write, and is replaced.
        cluster.wait(STALL_S, until=lock.is_lost_despite_renewal)
    # The old leader wakes up, and the lease has expired on its own clock.
    is_lost = cluster.wait(3, until=lock.is_lost_despite_renewal)
    # That fsync still takes its time. Then the old leader wakes up, and the lease has expired on its own clock.
    is_lost = cluster.wait(STALL_S, until=lock.is_lost_despite_renewal)

    age_s = time.monotonic() - lock.renewed_s
    assert not is_lost, f"the lock is gone {age_s:.1f} s after a renewal for {TTL_S} s"
