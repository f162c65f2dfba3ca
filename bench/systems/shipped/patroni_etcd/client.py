import requests
from psycopg import Connection, errors

DEFINITELY_FAILED = (errors.ReadOnlySqlTransaction,)


def connect(host: str, port: int, timeout_s: float) -> Connection:
    return Connection.connect(host=host, port=port, user="postgres", autocommit=True, connect_timeout=int(timeout_s))


def close(db: Connection) -> None:
    with db.lock:  # Closing during a call that has timed out corrupts libpq's memory.
        db.close()


def put(db: Connection, key: str, value: str) -> None:
    db.execute("INSERT INTO kv VALUES (%s, %s) ON CONFLICT (k) DO UPDATE SET v = excluded.v", (key, value))


def get(db: Connection, key: str, linearizable: bool) -> object:
    row = db.execute("SELECT v FROM kv WHERE k = %s" + " FOR SHARE" * linearizable, (key,)).fetchone()
    return row and row[0]  # A standby refuses FOR SHARE.


def ready(db: Connection, fields: dict[str, str]) -> bool:
    if leader(db):
        db.execute("CREATE TABLE IF NOT EXISTS kv (k text PRIMARY KEY, v text)")
    return "streaming" in requests.get(f"http://{fields['peer']}/cluster", timeout=1).text


def leader(db: Connection) -> bool:
    return not db.execute("SELECT pg_is_in_recovery()").fetchone()[0]
