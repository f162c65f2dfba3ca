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
    if linearizable and fields["reads"] == "sync":
        zk.sync("/")
    elif linearizable:
        zk.set("/", b"")  # `sync` is not enough: a deposed leader serves it without a quorum (ZOOKEEPER-1675).
    try:
        return zk.get(key)[0] or b""  # A node that was created without data has None.
    except NoNodeError:
        return None


def leader(zk: KazooClient) -> bool:
    return "Mode: leader" in zk.command(b"srvr")


def members(zk: KazooClient) -> object:
    return zk.get("/zookeeper/config")[0]


def join(zk: KazooClient, target: dict[str, str]) -> None:
    server = f"server.{target['n']}={target['quorum']}:{target['election.port']};{target['client']}"
    zk.reconfig(joining=server, leaving=None, new_members=None)


def leave(zk: KazooClient, target: dict[str, str]) -> None:
    zk.reconfig(joining=None, leaving=target["n"], new_members=None)
