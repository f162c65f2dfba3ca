"""All that the bench knows of a system, and needs to know to put it on the bench.

A system is known by what its nodes are started with, where they listen, what they can be asked, and what they say of
themselves; never by its code. `bench.live` and `bench.measure` use this and name no system.

A database of your own needs a few lines in a file like ``mydb.toml`` (`bench.systems.command`). What these cannot say,
a class can. This is a whole one, `my_system.py`, for a database that is started as ``mydb.py``. It is put on the bench
by ``python -m bench up 3 --system my_system.py``::

    import sys
    from pathlib import Path

    import requests

    from bench.core.cluster import NodeStatus
    from bench.core.operations import Get, Outcome, Put, Response
    from bench.systems.program import ProgramProcess
    from bench.systems.protocol import System

    PROGRAM = Path(__file__).with_name("mydb.py")
    CAN = ("keys", "slow_disk", "full_disk", "failed_fsync", "older_disk")


    class MyDb(System):
        def __init__(self):
            self.running = {}

        def why_unsupported(self, need):
            return None if need in CAN else "nobody has said how to do that to mydb"

        def start(self, node, cluster, *, peers, founds, stream):
            node.data.mkdir(exist_ok=True)
            others = ",".join(str(peer.raft) for peer in peers.values() if peer is not node)
            argv = [sys.executable, PROGRAM, node.http, node.raft, others, node.data, "2"]
            self.running[node.name] = ProgramProcess([*map(str, argv)], node=node, stream=stream)
            return self.running[node.name]

        def status(self, node):
            try:
                requests.get(f"http://{node.http}/any", timeout=1)
            except requests.RequestException:
                return None
            return NodeStatus(node.name)

        def messages_sent(self, node):
            return self.running[node.name].sent()

        def connect(self, node, peers, timeout_s):
            return Client(f"http://{node.client}", timeout_s)


    class Client:
        def __init__(self, url, timeout_s):
            self.url, self.timeout_s = url, timeout_s

        def call(self, asked):
            method, value = ("PUT", asked.value) if isinstance(asked, Put) else ("GET", None)
            try:
                answer = requests.request(method, f"{self.url}/{asked.key}", data=value, timeout=self.timeout_s)
            except requests.RequestException as error:
                return Response(Outcome.UNKNOWN, type(error).__name__)
            if answer.status_code == 404 and isinstance(asked, Get):
                return Response(Outcome.OK)
            return Response(Outcome.OK if answer.ok else Outcome.UNKNOWN, result=answer.text)

        def close(self):
            pass
"""

from __future__ import annotations

import abc
import logging
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path
from typing import Protocol

from bench.core.case import Plan
from bench.core.cluster import NodeStatus, UnsupportedError
from bench.core.operations import Request, Response
from faults import processes
from faults.go_build import Progress
from faults.links import Address
from faults.processes import ManagedProcess


@dataclass(frozen=True)
class NodePlan:
    """Where a node lives."""

    name: str
    http: Address
    """The node's own port for clients; only the bench asks there, past the links and their faults."""
    client: Address
    """Its client link, which is the address that people and clients are given."""
    raft: Address
    folder: Path
    """The node's own folder, in the run's folder."""
    trace: Path
    """Where it writes its trace, if the system knows of one."""
    zero_s: float
    """The reading of the monotonic clock that the times of this run are counted from."""
    dial: Mapping[Address, Address]
    """For each peer's address, the listener of this node's link to it."""

    @property
    def data(self) -> Path:
        return self.folder / "data"


class RunningNode(Protocol):
    """One incarnation of a node, with its log."""

    process: ManagedProcess

    def dump_stacks(self) -> None:
        """Have it write down what it is doing, to show why it says nothing."""
        ...

    def printed(self) -> str:
        """What it has printed since it was started: why it does not start, for example."""
        ...

    def ended(self) -> None:
        """Call this once the process is dead: takes in the rest of its log."""
        ...


class Connection(Protocol):
    """One client's connection to one node, for one thread at a time."""

    def call(self, asked: Request) -> Response:
        """The node's answer. Whatever is not certain is UNKNOWN, and so is a broken connection. Never raises for what
        the node or the network does."""
        ...

    def close(self) -> None: ...


class System(abc.ABC):
    """A kind of node. What is abstract has to be told. All else says by itself that it is not known, and then nobody
    pretends that it is."""

    name: str
    """The name that a case gives it."""
    both_ways = True
    """Whether a node sends to a peer on connections that the peer has opened, too, as far as anybody knows."""

    @abc.abstractmethod
    def why_unsupported(self, need: str) -> str | None:
        """None if its real nodes can do what `need`, one of `bench.core.cluster.NEEDS`, stands for; otherwise the
        reason why not."""

    # Processes

    def fetch(self, progress: Progress) -> Path | None:
        """The program that its nodes are, got first if it is not here; `progress` is told what takes time. None if they
        are no program of their own. Raises UserError."""
        return None

    def prepare(self) -> None:
        """Prepare so that nodes start quickly. Must be called before any other process is started."""
        processes.preload([])

    @abc.abstractmethod
    def start(
        self, node: NodePlan, cluster: Plan, *, peers: Mapping[str, NodePlan], founds: bool, stream: logging.Handler
    ) -> RunningNode:
        """Start the node on its data, if it has any. Without data it founds the cluster with the other first members if
        it `founds`; otherwise it has lost what it had, or is yet to join. Its log goes to `stream` too."""

    def answers(self, node: NodePlan) -> bool:
        """Whether it has started, as far as it can by itself."""
        return self.status(node) is not None

    def silence(self, node: NodePlan) -> str:
        """Why a node that runs does not count as started, in a clause; empty if nobody knows."""
        return ""

    # What clients ask

    @abc.abstractmethod
    def connect(self, node: NodePlan, peers: Mapping[str, NodePlan], timeout_s: float) -> Connection:
        """A connection to the node's client link. `peers` has every node, for one that is to join."""

    def examples(self, node: NodePlan) -> Sequence[str]:
        """Commands with which a person may try a node, through its client link."""
        return ()

    # What a node says of itself, asked past the links and their faults

    @abc.abstractmethod
    def status(self, node: NodePlan) -> NodeStatus | None:
        """None if it says nothing in time."""

    def digest(self, node: NodePlan, index: int) -> str | None:
        """Of what the node held when it had applied all up to this index: the same on all nodes that agree. None if it
        does not tell that of a state that is past."""
        return None

    counts = "message"
    """What `messages_sent` counts."""

    def messages_sent(self, node: NodePlan) -> Mapping[Address, int] | None:
        """How many this incarnation has sent to each address that it dialled, those included that were refused there;
        None when it does not say so in time."""
        return None

    # What it has on its disk

    def snapshot_files(self, node: NodePlan) -> list[Path]:
        """Oldest first, without those that the node knows to be damaged."""
        return []

    def data_files(self, node: NodePlan) -> Mapping[str, list[Path]]:
        """The files of its data by kind, such as ``log`` and ``snapshots``."""
        return {}

    # For the load generator: whole HTTP/1.1 requests, answered with a Content-Length. Raises UnsupportedError

    def put_request(self, key: str, value: str) -> bytes:
        raise UnsupportedError(f"nobody has said by which request a key of {self.name} is written")

    def is_acknowledged(self, status: int) -> bool:
        """Whether an answer with this HTTP status says that the request was done."""
        return status == HTTPStatus.OK
