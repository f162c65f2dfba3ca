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
