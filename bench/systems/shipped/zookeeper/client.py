from kazoo.client import KazooClient
from kazoo.exceptions import NodeExistsError, NoNodeError


def connect(host: str, port: int, timeout_s: float) -> KazooClient:
    zk = KazooClient(f"{host}:{port}", timeout=30, connection_retry={"max_tries": -1, "max_delay": 0.2})
    zk.start(timeout_s)
    return zk


def put(zk: KazooClient, key: str, value: str) -> None:
    try:
        zk.create(key, value.encode())
    except NodeExistsError:
        zk.set(key, value.encode())


def get(zk: KazooClient, key: str, linearizable: bool, fields: dict[str, str]) -> bytes | None:
    if linearizable:  # `sync` is not enough: a deposed leader serves it without a quorum (ZOOKEEPER-1675).
        _ = zk.sync("/") if fields["reads"] == "sync" else zk.set("/", b"")
    try:
        return bytes(zk.get(key)[0])
    except NoNodeError:
        return None


def leader(zk: KazooClient) -> bool:
    return "Mode: leader" in zk.command(b"srvr")


def members(zk: KazooClient) -> object:
    return zk.get("/zookeeper/config")[0]


def join(zk: KazooClient, target: dict[str, str]) -> None:
    zk.reconfig(f"server.{target['n']}={target['quorum']}:{target['election.port']};{target['client']}", None, None)


def leave(zk: KazooClient, target: dict[str, str]) -> None:
    zk.reconfig(None, target["n"], None)
