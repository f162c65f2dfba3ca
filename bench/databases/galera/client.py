from pymysql import Connection


def connect(host: str, port: int, timeout_s: float) -> Connection:
    return Connection(host=host, port=port, user="root", database="test", autocommit=True, ssl_disabled=True)


def init(db: Connection) -> None:
    db.query("CREATE TABLE IF NOT EXISTS kv (k VARBINARY(200) PRIMARY KEY, v TEXT)")


def put(db: Connection, key: str, value: str) -> None:
    db.cursor().execute("INSERT INTO kv VALUES (%s, %s) ON DUPLICATE KEY UPDATE v = VALUES(v)", (key, value))


def get(db: Connection, key: str, linearizable: bool) -> object:
    cursor = db.cursor()
    cursor.execute("SET wsrep_sync_wait = %s", [int(linearizable)])
    return cursor.fetchone()[0] if cursor.execute("SELECT v FROM kv WHERE k = %s", [key]) else None


def ready(db: Connection) -> object:
    return db.cursor().execute("SHOW STATUS WHERE Variable_name = 'wsrep_local_state_comment' AND Value = 'Synced'")
