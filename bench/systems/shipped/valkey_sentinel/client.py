import time  # noqa: TID251

import valkey
from valkey import ReadOnlyError, Valkey

DEFINITELY_FAILED = (ReadOnlyError,)


def connect(host: str, port: int, timeout_s: float) -> Valkey:
    return Valkey(host, port, socket_timeout=timeout_s, retry=None)


def put(db: Valkey, key: str, value: str) -> None:
    db.set(key, value)


def get(db: Valkey, key: str, linearizable: bool) -> object:
    return db.getex(key) if linearizable else db.get(key)  # Replicas refuse GETEX.


def init(db: Valkey, fields: dict[str, str]) -> None:
    db.replicaof("NO", "ONE")
    db.config_rewrite()
    db.wait(1, 0)  # Sentinel looks for replicas at once, and then only every 10 s.
    for sentinel in map(Valkey.from_url, fields["members...:sentinel"].split()):
        sentinel.sentinel_monitor("bench", fields["public.host"], fields["public.port"], 2)
        sentinel.sentinel_set("bench", "down-after-milliseconds", 1000)
        sentinel.sentinel_set("bench", "failover-timeout", 3000)


def stop(db: Valkey) -> None:
    """Shut down without SIGTERM, which can interrupt an fsync that the bench intercepts. That would be fatal."""
    db.shutdown()


def ready(db: Valkey, fields: dict[str, str]) -> bool:
    """Return whether each Sentinel has discovered the replica and both other Sentinels."""
    views = [Valkey.from_url(url).sentinel_master("bench") for url in fields["members...:sentinel"].split()]
    return all(view["num-slaves"] == 1 and view["num-other-sentinels"] == 2 for view in views)


def leader(db: Valkey) -> object:
    """Return True on the primary. On a replica, return the primary's port, or None while their link is down."""
    info = db.info("replication")
    if info["role"] == "master":
        return True
    return info["master_port"] if info["master_link_status"] == "up" else None


def advertised_leader(db: Valkey, fields: dict[str, str]) -> str | None:
    """Return the primary according to a Sentinel."""
    if fields["role"] != "sentinel":
        return None
    primary = db.sentinel_master("bench")
    return f"{primary['ip']}:{primary['port']}"


def is_promoted(db: Valkey) -> bool:
    try:
        return leader(db) is True
    except valkey.ConnectionError:  # A promotion closes the connections of all clients.
        return False


def transfer(db: Valkey, target: dict[str, str], fields: dict[str, str]) -> None:
    """Fail over to the only replica. Sentinel alone would let the old primary acknowledge writes for 10 s more."""
    if target["role"] == "sentinel":  # The failover would happen anyway, and the old primary would not step down.
        raise valkey.ResponseError(f"{target['node']} is a Sentinel, and cannot become the primary")
    first, *_ = fields["members...:sentinel"].split()
    successor = Valkey(target["client.host"], int(target["client.port"]), socket_timeout=1)
    db.client_pause(5000, all=False)
    try:
        Valkey.from_url(first, socket_timeout=1).sentinel_failover("bench")
        for _ in range(40):
            if is_promoted(successor):
                db.replicaof(target["public.host"], target["public.port"])
                db.config_rewrite()
                return
            time.sleep(0.05)
    finally:
        db.client_unpause()
    raise TimeoutError("the replica was not promoted")
