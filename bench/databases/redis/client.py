from redis import ReadOnlyError, Redis

DEFINITELY_FAILED = (ReadOnlyError,)


def connect(host: str, port: int, timeout_s: float) -> Redis:
    return Redis(host, port, socket_timeout=timeout_s, retry=None)  # A retry could apply a write twice.


def put(db: Redis, key: str, value: str) -> None:
    db.set(key, value)


def get(db: Redis, key: str, linearizable: bool) -> object:
    return db.getex(key) if linearizable else db.get(key)  # Replicas refuse GETEX.


def init(db: Redis) -> None:
    db.replicaof("NO", "ONE")
    db.config_rewrite()


def ready(db: Redis, fields: dict[str, str]) -> bool:
    """Return whether the node has the data, and its Sentinel has discovered all other nodes."""
    peers = fields["nodes"].count(",")
    with Redis(fields["sentinel.host"], int(fields["sentinel.port"])) as sentinel:
        known = sentinel.sentinel_master("bench")
        if known["runid"] and known["num-slaves"] < peers:
            sentinel.sentinel_reset("bench")  # Otherwise it looks for replicas only every 10 s.
    return min(known["num-slaves"], known["num-other-sentinels"]) >= peers and leader(db) is not None


def leader(db: Redis) -> object:
    info = db.info("replication")
    return info["role"] == "master" or (info["master_port"] if info["master_link_status"] == "up" else None)
