from psycopg import Connection, errors

DEFINITELY_FAILED = (errors.ReadOnlySqlTransaction,)


def connect(host: str, port: int, timeout_s: float) -> Connection:
    return Connection.connect(host=host, port=port, user="postgres", autocommit=True, connect_timeout=int(timeout_s))


def put(db: Connection, key: str, value: str) -> None:
    db.execute("INSERT INTO kv VALUES (%s, %s) ON CONFLICT (k) DO UPDATE SET v = excluded.v", (key, value))


def get(db: Connection, key: str, linearizable: bool) -> object:
    # Only a write waits for the synchronous standby, which proves that this node is still the primary.
    rewrite = "INSERT INTO kv VALUES (%s) ON CONFLICT (k) DO UPDATE SET v = kv.v RETURNING v"
    return db.execute(rewrite if linearizable else "SELECT max(v) FROM kv WHERE k = %s", (key,)).fetchone()[0]


def ready(db: Connection) -> object:
    if leader(db):
        db.execute("CREATE TABLE IF NOT EXISTS kv (k text PRIMARY KEY, v text)")
    return leader(db) or db.execute("SELECT 1 FROM pg_stat_wal_receiver WHERE status = 'streaming'").fetchone()


def leader(db: Connection) -> bool:
    return not db.execute("SELECT pg_is_in_recovery()").fetchone()[0]
