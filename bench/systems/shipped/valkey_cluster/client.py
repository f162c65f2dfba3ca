from valkey import ResponseError, Valkey

DEFINITELY_FAILED = (ResponseError,)  # MOVED and CLUSTERDOWN


def connect(host: str, port: int, timeout_s: float) -> Valkey:
    return Valkey(host, port, socket_timeout=timeout_s, retry=None)


def put(db: Valkey, key: str, value: str) -> None:
    db.set(key, value)


def get(db: Valkey, key: str, linearizable: bool) -> object:
    return db.get(key)  # Only the primary of the key's shard serves it.


def ready(db: Valkey) -> bool:
    """Return whether the node lists a primary and a replica of each shard."""
    if db.cluster("INFO")["cluster_state"] != "ok":
        return False
    # A shard is its first slot, its last slot, its primary, and then its replicas.
    return all(len(shard) > 3 for shard in db.cluster("SLOTS"))


def leader(db: Valkey, key: str) -> object:
    slot = db.cluster("KEYSLOT", key)
    for first, last, primary, *_ in db.cluster("SLOTS"):
        if first <= slot <= last:
            return primary[1]  # Its port.
    return None
