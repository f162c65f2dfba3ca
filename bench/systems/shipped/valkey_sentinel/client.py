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
        sentinel.sentinel_monitor("bench", fields["client.host"], fields["client.port"], 2)
        sentinel.sentinel_set("bench", "down-after-milliseconds", 1000)
        sentinel.sentinel_set("bench", "failover-timeout", 3000)


def ready(db: Valkey, fields: dict[str, str]) -> bool:
    known = [Valkey.from_url(url).sentinel_master("bench") for url in fields["members...:sentinel"].split()]
    return all((it["num-slaves"], it["num-other-sentinels"]) == (1, 2) for it in known)


def leader(db: Valkey) -> object:
    info = db.info("replication")
    return info["role"] == "master" or (info["master_port"] if info["master_link_status"] == "up" else None)
