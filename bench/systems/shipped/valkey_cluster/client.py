"""The client of Valkey and of Redis in cluster mode. It talks to one node, and follows no redirect."""

import time  # noqa: TID251

from redis import Redis, ResponseError

DEFINITELY_FAILED = (ResponseError,)  # MOVED and CLUSTERDOWN
FAILOVER_S = 5.0  # A replica then abandons its failover, and reports that only in its log.


def connect(host: str, port: int, timeout_s: float) -> Redis:
    return Redis(host, port, socket_timeout=timeout_s, retry=None)


def put(db: Redis, key: str, value: str) -> None:
    db.set(key, value)


def get(db: Redis, key: str, linearizable: bool) -> object:
    return db.get(key)  # Only the primary of the key's shard serves it.


def stop(db: Redis) -> None:
    """Shut down without SIGTERM, which can interrupt an fsync that the bench intercepts. That would be fatal."""
    db.shutdown()


def ready(db: Redis) -> bool:
    """Return whether the node lists a primary and a replica of each shard."""
    if db.cluster("INFO")["cluster_state"] != "ok":
        return False
    # A shard is its first slot, its last slot, its primary, and then its replicas.
    return all(len(shard) > 3 for shard in db.cluster("SLOTS"))


def leader(db: Redis, key: str) -> list[int]:
    """Return the ports of the shard's primary and of its replicas."""
    slot = db.cluster("KEYSLOT", key)
    for first, last, *nodes in db.cluster("SLOTS"):
        if first <= slot <= last:
            return [port for _, port, *_ in nodes]
    return []


def transfer(db: Redis, target: dict[str, str], key: str) -> None:
    if int(target["public.port"]) not in leader(db, key):
        raise ResponseError(f"{target['node']} is not a replica of the key {key}")
    with connect(target["client.host"], int(target["client.port"]), FAILOVER_S) as replica:
        failover(replica)
        deadline_s = time.monotonic() + FAILOVER_S
        while replica.info("replication")["role"] != "master":
            if time.monotonic() > deadline_s:
                raise TimeoutError(f"{target['node']} has not taken over")
            time.sleep(0.05)


def members(db: Redis) -> list[str]:
    """Return the addresses in CLUSTER NODES. Include failed nodes, but skip those flagged `handshake` or `noaddr`."""
    return [
        address
        for address, node in db.cluster("NODES").items()
        if not {"handshake", "noaddr"} & set(node["flags"].split(","))
    ]


def failover(db: Redis) -> None:
    db.cluster("FAILOVER")
