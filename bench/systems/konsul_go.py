"""Konsul itself on the bench, from a binary that the user names: the system that our node imitates.

It takes the variables that our node takes (`bench.systems.konsul.environment`) and answers at the same endpoints. So
here stands only what is different, as it was found with a binary built from Konsul's public sources:

* A cluster is founded by one node alone. The others are joined to it, by the bench, as an operator would.
* Who does not lead refuses a write, and names the leader's Raft address, where no client is served. It refuses in the
  same words when it ceased to lead while the write was under way, which may yet be done. So such a write is UNKNOWN.
* There are no reads by a lease. What may be read so is read as if it had to be linearizable.
* Who deletes a key is told the same whether there was one or not. So a client reads first, and deletes what it read.
* Each key of a batch has an index of its own, and the nodes need not agree on which.

Some scenarios ask for more than Konsul does, and are INVALID there. It runs on when a save fails, and leads on when its
disk hangs. It starts without its log. It ends when its newest snapshot is damaged and its log does not reach back to
the one before. A leader that was let go has to be started again before it can come back.
"""

from __future__ import annotations

import logging
import shutil
import time
from collections.abc import Mapping, Sequence
from http import HTTPStatus
from pathlib import Path

import requests

from bench.core.case import Plan
from bench.core.operations import (
    DECISIONS,
    Delete,
    DeleteAll,
    Freshness,
    Get,
    Join,
    Leave,
    Outcome,
    Request,
    Response,
    SetAll,
    with_changes,
)
from bench.systems import WHICH, konsul_http
from bench.systems.konsul import KonsulApiSystem, KonsulConnection, environment
from bench.systems.konsul_http import request_of
from bench.systems.program import Line, ProgramProcess
from bench.systems.protocol import NodePlan
from faults.errors import UserError
from faults.go_build import Progress
from faults.links import Address
from faults.syscalls import available

NAME = "konsul-go"
MISMATCH, NO_KEY = DECISIONS
JOIN_DEADLINE_S = 10.0
"""One that founds a cluster alone leads it after up to two heartbeat timeouts."""
JOIN_TIMEOUT_S = 2.0
RETRY_S = 0.1

BESIDES = {"KONSUL_DNS_ENABLED": "false", "KONSUL_LOG_LEVEL": "error", "KONSUL_RAFT_SNAPSHOT_INTERVAL": "1s"}
"""Of three nodes on one machine only one could have the port for DNS. Below an error it logs each request, or each that
finds no key. Konsul looks only so often whether there is enough for a snapshot; our node looks after each entry."""
LEVELS = {"[WARN]": logging.WARNING, "[ERROR]": logging.ERROR}
"""What the lines of its log have in them; all others are information."""

CANNOT = {
    "traces": "Konsul does not write down its steps, so it is judged from outside",
    "lease": "a leader of Konsul's that is cut off may still say that it leads when another one does",
    "redirects": "Konsul names the leader's Raft address, where no client is served",
    "flaws": "nobody has broken a rule of Konsul's on purpose",
    "identity": "Konsul cannot tell that a write is asked for again",
    "batches": "each key of a batch of Konsul's has an index of its own, which no judge here knows of",
    "transfer": "a leader of Konsul's does not hand over when it is asked",
}


class KonsulGoSystem(KonsulApiSystem):
    """`which` is the path of a binary, or empty for the konsul on PATH. Raises UserError."""

    counts = "byte"

    def __init__(self, which: str = "") -> None:
        if which and "/" not in which:
            raise UserError(f"{which!r} is no path of a program; name Konsul's own as konsul-go@./konsul")
        self.name = f"{NAME}{WHICH}{which}" if which else NAME
        self._which = which
        super().__init__()
        self._running: dict[str, ProgramProcess] = {}

    def why_unsupported(self, need: str) -> str | None:
        return CANNOT.get(need)

    # Processes

    def fetch(self, progress: Progress) -> Path:
        if (barred := available()) is not None:
            raise UserError(f"Konsul cannot be led over links here: {barred}")
        found = shutil.which(self._which or "konsul")
        if found is None:
            named = self._which or f"konsul on PATH; name one, as in --system {NAME}{WHICH}/path/to/konsul"
            raise UserError(f"there is no program {named}")
        return Path(found).absolute()

    def start(
        self, node: NodePlan, cluster: Plan, *, peers: Mapping[str, NodePlan], founds: bool, stream: logging.Handler
    ) -> ProgramProcess:
        binary, others = self.fetch(lambda _: None), [peer for peer in peers.values() if peer is not node]
        is_first = founds and node.name == cluster.members[0]
        joins = not node.data.exists() and not is_first and (founds or self._forgotten(node, others))
        env = {**environment(node, cluster, [node] if is_first else []), **BESIDES}
        running = ProgramProcess([str(binary)], node=node, stream=stream, env=env, read=line_of, folder=node.folder)
        self._running[node.name] = running
        if joins:
            self._agreed(others, Join(node.name, str(node.raft)), running)
        return running

    def _forgotten(self, node: NodePlan, others: Sequence[NodePlan]) -> bool:
        """Whether it was a member and is none now. One that has lost what it had must not vote as who it was."""
        told = [status for status in map(self.status, others) if status is not None]
        return any(node.name in status.addresses for status in told) and self._agreed(others, Leave(node.name))

    def _agreed(self, peers: Sequence[NodePlan], asked: Join | Leave, running: ProgramProcess | None = None) -> bool:
        """Whether one of them, who leads, has done it in time; nobody waits for a node that has ended."""
        deadline_s = time.monotonic() + JOIN_DEADLINE_S
        while time.monotonic() < deadline_s and (running is None or running.process.alive):
            if any(self._has_done(peer, asked) for peer in peers):
                return True
            time.sleep(RETRY_S)
        return False

    def _has_done(self, peer: NodePlan, asked: Join | Leave) -> bool:
        request = request_of(asked, {})
        url = f"http://{peer.http}{request.path}"
        try:
            answer = self._session.requests.request(
                request.method, url, json=request.body, timeout=JOIN_TIMEOUT_S, allow_redirects=False
            )
        except requests.RequestException:
            return False
        return answer.status_code == HTTPStatus.OK

    # What clients ask

    def connect(self, node: NodePlan, peers: Mapping[str, NodePlan], timeout_s: float) -> KonsulGoConnection:
        return KonsulGoConnection(node, peers, timeout_s)

    def examples(self, node: NodePlan) -> Sequence[str]:
        url = f"http://{node.client}"
        return (
            f"curl -X PUT {url}/kv/greeting -H 'Content-Type: application/json' -d '{{\"value\": \"hello\"}}'",
            f"curl {url}/kv/greeting",
            f"curl {url}/cluster/leader",
        )

    # What a node says of itself

    def messages_sent(self, node: NodePlan) -> Mapping[Address, int] | None:
        found = self._running.get(node.name)
        return None if found is None else found.sent()

    # What a node has on its disk

    def snapshot_files(self, node: NodePlan) -> list[Path]:
        """A snapshot is a folder that is called by its term, its index and when it was taken."""
        found = (node.data / "snapshots").glob("*-*-*/state.bin")
        return sorted(found, key=lambda path: [int(number) for number in path.parent.name.split("-")[:3]])


class KonsulGoConnection(KonsulConnection):
    """A `bench.systems.protocol.Connection`. It follows no redirect."""

    def call(self, asked: Request) -> Response:
        match asked:
            case Get(freshness=Freshness.LEASE):
                return super().call(with_changes(asked, freshness=Freshness.LINEARIZABLE))
            case Delete(expected_index=None):
                return self._delete_what_is_there(asked)
        return super().call(asked)

    def _delete_what_is_there(self, asked: Delete) -> Response:
        while True:
            read = super().call(Get(asked.key, Freshness.LINEARIZABLE))
            if read.outcome is not Outcome.OK:
                return read._replace(outcome=Outcome.FAILED)
            if read.result is None:
                return Response(Outcome.FAILED, NO_KEY)
            deleted = super().call(with_changes(asked, expected_index=read.modify_index))
            if deleted.reason != MISMATCH:
                return deleted

    def _told(self, asked: Request, answer: requests.Response) -> Response:
        return parse_response(asked, answer.status_code, answer.content)


def parse_response(asked: Request, status: int, content: bytes) -> Response:
    """What an answer tells the client about its question."""
    if isinstance(asked, Delete | SetAll | DeleteAll) and status == HTTPStatus.OK:
        return Response(Outcome.OK)  # It does not say where that stands.
    said = konsul_http.parse_response(asked, status, content)
    match said.reason:
        case "Not Found" if isinstance(asked, Get):
            return Response(Outcome.OK)
        case "Not Found":
            return Response(Outcome.FAILED, MISMATCH, modify_index=0, message=said.message)
        case "CAS conflict":
            return said._replace(reason=MISMATCH)
    return said if status < HTTPStatus.INTERNAL_SERVER_ERROR else said._replace(outcome=Outcome.UNKNOWN)


def line_of(text: str) -> Line:
    """What a line of its log says."""
    return Line(text, next((level for mark, level in LEVELS.items() if mark in text), logging.INFO))
