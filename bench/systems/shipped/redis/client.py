import contextlib
import time  # noqa: TID251
from collections.abc import Callable

import redis
from redis import ReadOnlyError, Redis, ResponseError

DEFINITELY_FAILED = (ResponseError,)  # Redis sends READONLY, NOREPLICAS and the like in place of running the command.


def connect(host: str, port: int, timeout_s: float) -> Redis:
    return Redis(host, port, socket_timeout=timeout_s, retry=None)  # A retry could apply a write twice.


def put(db: Redis, key: str, value: str) -> None:
    db.set(key, value)


def get(db: Redis, key: str, linearizable: bool) -> object:
    if not linearizable:
        return db.get(key)
    try:
        return db.getex(key)  # GETEX counts as a write, so replicas refuse it.
    except ReadOnlyError:
        raise ReadOnlyError("a replica serves no consistent reads") from None


def init(db: Redis, fields: dict[str, str]) -> None:
    sentinels = [Redis.from_url(url) for url in fields["members"].split(",")]
    db.replicaof("NO", "ONE")
    db.config_rewrite()
    db.wait(len(sentinels) - 1, 0)  # Sentinel looks for replicas at once, and then only every 10 s.
    quorum = len(sentinels) // 2 + 1
    for sentinel in sentinels:
        sentinel.sentinel_monitor("bench", fields["public.host"], fields["public.port"], quorum)
        sentinel.sentinel_set("bench", "down-after-milliseconds", 1000)
        sentinel.sentinel_set("bench", "failover-timeout", 3000)
        if fields["timers"] == "short":  # These periods are 2 s and 10 s, and return to that when a Sentinel restarts.
            sentinel.execute_command("SENTINEL", "DEBUG", "publish-period", 500, "info-period", 1000)


def ready(db: Redis, fields: dict[str, str]) -> object:
    """Return whether the node's Sentinel has discovered all other nodes."""
    known = Redis.from_url(f"redis://{fields['sentinel']}").sentinel_master("bench")
    return known["num-slaves"] == known["num-other-sentinels"] == len(fields["peers..."].split())


def leader(db: Redis) -> object:
    """Return True on the primary. On a replica, return the primary's port, or None while their link is down."""
    info = db.info("replication")
    if info["role"] == "master":
        return True
    return info["master_port"] if info["master_link_status"] == "up" else None


def advertised_leader(db: Redis, fields: dict[str, str]) -> str:
    """Return the master according to the node's Sentinel."""
    with Redis.from_url(f"redis://{fields['sentinel']}", socket_timeout=1) as sentinel:
        master = sentinel.sentinel_master("bench")
    return f"{master['ip']}:{master['port']}"


def members(db: Redis, fields: dict[str, str]) -> list[object]:
    """Return this node's name, and the ports of the other Sentinels that this node's Sentinel has discovered."""
    with Redis.from_url(f"redis://{fields['sentinel']}", socket_timeout=1) as sentinel:
        return [fields["node"], *(other["port"] for other in sentinel.sentinel_sentinels("bench"))]


def transfer(db: Redis, target: dict[str, str], fields: dict[str, str]) -> None:
    """Make `target` the primary: give it the best replica priority, wait for Sentinel to see that, and fail over."""
    sentinel = Redis.from_url(f"redis://{fields['sentinel']}", socket_timeout=1)

    def priorities() -> dict[str, int]:
        return {str(replica["port"]): replica["slave-priority"] for replica in sentinel.sentinel_slaves("bench")}

    best = max(1, min(priorities().values()) - 1)
    Redis(target["client.host"], int(target["client.port"]), socket_timeout=1).config_set("replica-priority", best)
    sentinel.execute_command("SENTINEL", "DEBUG", "info-period", 100)
    try:
        wait_until(lambda: priorities().get(target["public.port"]) == best, "Sentinel does not reach the target")
    finally:
        sentinel.execute_command("SENTINEL", "DEBUG", "info-period", 1000 if fields["timers"] == "short" else 10_000)
    hand_over(db, sentinel, target)


def hand_over(db: Redis, sentinel: Redis, target: dict[str, str]) -> None:
    """Request a failover. Sentinel alone would let the old primary acknowledge writes for 10 s more, and lose them."""
    successor = Redis(target["client.host"], int(target["client.port"]), socket_timeout=1)
    db.client_pause(5000, all=False)
    try:
        sentinel.sentinel_failover("bench")
        wait_until(lambda: successor.info("replication")["role"] == "master", "the target was not promoted")
        db.replicaof(target["public.host"], target["public.port"])
        db.config_rewrite()
    finally:
        db.client_unpause()


def wait_until(condition: Callable[[], bool], problem: str) -> None:
    for _ in range(40):
        with contextlib.suppress(redis.ConnectionError):  # A promotion closes the connections of all clients.
            if condition():
                return
        time.sleep(0.05)
    raise TimeoutError(problem)
