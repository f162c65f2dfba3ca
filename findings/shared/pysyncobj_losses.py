"""Lose an acknowledged write in PySyncObj, with default settings: python pysyncobj_losses.py compaction|snapshot

Three nodes run in this process, on the ports 29001 to 29003. A node that gets no ticks is paused.
"""

import contextlib
import os
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from pysyncobj import FAIL_REASON, SyncObj, SyncObjConf, batteries

ADDRESSES = [f"127.0.0.1:{port}" for port in (29001, 29002, 29003)]
LARGE = os.urandom({"compaction": 20_000_000, "snapshot": 500_000}[sys.argv[1]])
"""Enough state that a dump takes a while, or has several chunks."""
acknowledged: set[str] = set()


class Node:
    def __init__(self, address: str) -> None:
        self.store = batteries.ReplDict()
        self.dump = Path(f"{address}.dump")
        self.store.rawData()["large"] = LARGE
        conf = SyncObjConf(autoTick=False, journalFile=f"{address}.journal", fullDumpFile=str(self.dump))
        self.raft = SyncObj(address, [other for other in ADDRESSES if other != address], conf, consumers=[self.store])

    def write(self, key: str) -> None:
        def done(_: object, error: int) -> None:
            if error == FAIL_REASON.SUCCESS:
                acknowledged.add(key)

        self.store.set(key, 1, callback=done)


def run(nodes: list[Node], until: Callable[[], bool]) -> None:
    while not until():
        for node in nodes:
            node.raft.doTick(0.001)


def write(nodes: list[Node], key: str) -> Node:
    """Write through the leader, and return it once all these nodes have the key."""
    run(nodes, lambda: any(node.raft.getStatus()["state"] == 2 for node in nodes))
    leader = next(node for node in nodes if node.raft.getStatus()["state"] == 2)
    leader.write(key)
    run(nodes, lambda: all(key in node.store for node in nodes))
    return leader


def begin_compaction(nodes: list[Node]) -> None:
    for node in nodes:
        node.raft.forceLogCompaction()
        node.raft.doTick()


def restart_during_compaction(nodes: list[Node]) -> list[Node]:
    write(nodes, "before")
    begin_compaction(nodes)
    write(nodes, "x")
    while not all(node.dump.exists() for node in nodes):  # Forked processes write the dumps.
        time.sleep(0.1)
    for node in nodes:
        node.raft.destroy()
    return [Node(address) for address in ADDRESSES]


def pause_the_leader(nodes: list[Node]) -> list[Node]:
    old = write(nodes, "before")
    old.write("x")
    old.raft.doTick()  # The write is in its log, and not sent yet.
    others = [node for node in nodes if node is not old]
    resume_at = time.monotonic() + 5
    run(others, lambda: time.monotonic() > resume_at)
    write(others, "meanwhile")
    write(others, "compacted")
    begin_compaction(others)
    run(others, lambda: all(node.raft.getStatus()["log_len"] <= 2 for node in others))
    run(nodes, lambda: "compacted" in old.store)
    return nodes


with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
    fault = {"compaction": restart_during_compaction, "snapshot": pause_the_leader}[sys.argv[1]]
    cluster = fault([Node(address) for address in ADDRESSES])
    write(cluster, "after")
    print(f"x was acknowledged: {'x' in acknowledged}; nodes that have it: {sum('x' in n.store for n in cluster)}")
