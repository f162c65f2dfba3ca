"""Split a PySyncObj cluster by overlapping membership changes: python reproduce.py [control]

Three nodes run in this process, on the ports 29011 to 29013. The leader is cut off and receives requests to remove
both followers. The control sends only the first request.
"""

import sys
import time
from collections.abc import Callable

from pysyncobj import FAIL_REASON, SyncObj, SyncObjConf, batteries
from pysyncobj.transport import TCPTransport

ADDRESSES = [f"127.0.0.1:{port}" for port in (29011, 29012, 29013)]
cut_off: set[str] = set()
acknowledged: list[str] = []


class Node:
    def __init__(self, address: str) -> None:
        class Network(TCPTransport):
            def send(self, node: object, message: object) -> bool:
                return cut_off.isdisjoint({address, str(node)}) and super().send(node, message)

        self.address = address
        self.store = batteries.ReplDict()
        conf = SyncObjConf(autoTick=False, dynamicMembershipChange=True)
        self.raft = SyncObj(address, ADDRESSES, conf, consumers=[self.store], transportClass=Network)

    def is_leader(self) -> bool:
        return self.raft.getStatus()["state"] == 2

    def write(self, value: str) -> None:
        def done(_: object, error: int) -> None:
            if error == FAIL_REASON.SUCCESS:
                acknowledged.append(value)

        self.store.set("x", value, callback=done)
        run(2, lambda: value in acknowledged)


def run(seconds: float, until: Callable[[], bool] = lambda: False) -> None:
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline and not until():
        for node in cluster:
            node.raft.doTick(0.005)


def wait_for_leader(nodes: list[Node]) -> Node:
    run(30, lambda: any(node.is_leader() for node in nodes))
    return next(node for node in nodes if node.is_leader())


cluster = [Node(address) for address in ADDRESSES]
old = wait_for_leader(cluster)
old.write("before")
others = [node for node in cluster if node is not old]
cut_off.add(old.address)
removed = others[:1] if "control" in sys.argv else others
for follower in removed:
    old.raft.removeNodeFromCluster(follower.address)
wait_for_leader(others).write("majority")
old.write("minority")
cut_off.clear()
run(8)
print(f"acknowledged: {acknowledged}")
print(f"leaders: {sum(node.is_leader() for node in cluster)}; x: {[node.store['x'] for node in (old, *others)]}")
