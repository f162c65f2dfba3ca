"""The adapter for the original Konsul binary, which the bundled node imitates.

Both use the same environment variables and endpoints. Konsul, built from its public sources, differs:

* One node bootstraps the cluster, and the bench joins the others to it.
* A follower rejects a write and names the leader's Raft address, which serves no clients. A leader deposed during a
  write returns the same error although the write may commit, so the outcome is UNKNOWN.
* There are no lease reads. The client sends linearizable reads instead.
* A delete does not report whether the key existed. The client reads first, then deletes conditionally.
* Each key of a batch gets its own index, which may differ between nodes.

Some scenarios demand more than Konsul offers and report INVALID. Konsul keeps running after a failed fsync, stays
leader while its disk hangs, and starts without its log. It exits if its newest snapshot is corrupt and the log does not
reach the previous one. A removed leader must restart before it can rejoin.
"""

from __future__ import annotations

import logging
import shutil
from collections.abc import Mapping, Sequence
from http import HTTPStatus
from pathlib import Path

import requests

from bench.core.case import Plan
from bench.core.operations import Join, Leave, Outcome, Request, Response, with_changes
from bench.systems import konsul_http
from bench.systems.konsul import KonsulApiSystem, KonsulConnection, environment
from bench.systems.konsul_http import build_request
from bench.systems.program import Line, ProgramProcess
from bench.systems.protocol import NodePlan
from bench.workloads.key_value.requests import MISMATCH, NO_KEY, Delete, DeleteAll, Freshness, Get, SetAll
from faults.errors import UserError
from faults.go_build import Progress
from faults.links import Address
from faults.syscall_probe import why_unavailable
from faults.unpatched import time

JOIN_DEADLINE_S = 10.0
"""The bootstrap node needs up to two heartbeat timeouts to become leader."""
JOIN_TIMEOUT_S = 2.0
RETRY_S = 0.1

EXTRA_ENV = {"KONSUL_DNS_ENABLED": "false", "KONSUL_LOG_LEVEL": "error", "KONSUL_RAFT_SNAPSHOT_INTERVAL": "1s"}
"""Overrides for Konsul.

Nodes on one machine would compete for the DNS port. Lower log levels log every request or every missing key. Konsul
checks the snapshot threshold only once per interval.
"""
LEVELS = {"[WARN]": logging.WARNING, "[ERROR]": logging.ERROR}
"""Level markers in log lines. The default is INFO."""

UNSUPPORTED = {
    "traces": "Konsul writes no trace, so only black-box checks apply",
    "lease": "an isolated Konsul leader may claim leadership after it was replaced",
    "redirects": "Konsul names the leader's Raft address, where no client is served",
    "flaws": "Konsul has no seeded bugs",
    "deduplication": "Konsul does not deduplicate retried writes",
    "batches": "Konsul gives each key of a batch its own index, which the checkers do not model",
    "transfer": "Konsul does not transfer leadership on request",
}


class KonsulGoSystem(KonsulApiSystem):
    """A Konsul cluster. `variant` is a binary's path, or empty for the konsul on PATH. Raises UserError."""

    name = "konsul-go"
    traffic_unit = "byte"

    def __init__(self, variant: str = "") -> None:
        if variant and "/" not in variant:
            raise UserError(f"{variant!r} is not a path; name the binary as in konsul-go@./konsul")
        self._variant = variant
        super().__init__()
        self._running: dict[str, ProgramProcess] = {}

    def why_unsupported(self, need: str) -> str | None:
        return UNSUPPORTED.get(need)

    # Processes

    def fetch(self, progress: Progress) -> Path:
        if (reason := why_unavailable()) is not None:
            raise UserError(f"cannot intercept Konsul's system calls: {reason}")
        executable = shutil.which(self._variant or "konsul")
        if executable is None:
            missing = self._variant or "konsul on PATH; name one, as in --system konsul-go@/path/to/konsul"
            raise UserError(f"there is no program {missing}")
        return Path(executable).absolute()

    def start(
        self, node: NodePlan, cluster: Plan, *, peers: Mapping[str, NodePlan], bootstrap: bool, stream: logging.Handler
    ) -> ProgramProcess:
        binary, others = (
            (node.version or self).fetch(lambda _: None),
            [peer for peer in peers.values() if peer is not node],
        )
        is_first = bootstrap and node.name == cluster.members[0]
        joins = not node.data.exists() and not is_first and (bootstrap or self._remove_if_member(node, others))
        env = {**environment(node, cluster, [node] if is_first else []), **EXTRA_ENV}
        running = ProgramProcess(
            [str(binary)], node=node, stream=stream, env=env, read=parse_log_line, folder=node.folder
        )
        self._running[node.name] = running
        if joins:
            self._change_membership(others, Join(node.name, str(node.raft)), running)
        return running

    def _remove_if_member(self, node: NodePlan, others: Sequence[NodePlan]) -> bool:
        """Remove the node if it is a member, so that it cannot vote after losing its data.

        Return whether it was removed.
        """
        statuses = [status for status in map(self.status, others) if status is not None]
        return any(node.name in status.addresses for status in statuses) and self._change_membership(
            others, Leave(node.name)
        )

    def _change_membership(
        self, peers: Sequence[NodePlan], change: Join | Leave, running: ProgramProcess | None = None
    ) -> bool:
        """Retry the change on all peers until one accepts it. Return False on timeout or if `running` exits."""
        deadline_s = time.monotonic() + JOIN_DEADLINE_S
        while time.monotonic() < deadline_s and (running is None or running.process.alive):
            if any(self._try_change(peer, change) for peer in peers):
                return True
            time.sleep(RETRY_S)
        return False

    def _try_change(self, peer: NodePlan, change: Join | Leave) -> bool:
        request = build_request(change, {})
        url = f"http://{peer.http}{request.path}"
        return self._session.query(request.method, url, request.body, JOIN_TIMEOUT_S) is not None

    # Client requests

    def connect(self, node: NodePlan, peers: Mapping[str, NodePlan], timeout_s: float) -> KonsulGoConnection:
        return KonsulGoConnection(node, peers, timeout_s)

    def examples(self, node: NodePlan) -> Sequence[str]:
        url = f"http://{node.client}"
        return (
            f"curl -X PUT {url}/kv/greeting -H 'Content-Type: application/json' -d '{{\"value\": \"hello\"}}'",
            f"curl {url}/kv/greeting",
            f"curl {url}/cluster/leader",
        )

    # Node status

    def messages_sent(self, node: NodePlan) -> Mapping[Address, int] | None:
        running = self._running.get(node.name)
        return None if running is None else running.sent()

    # Data files

    def snapshot_files(self, node: NodePlan) -> list[Path]:
        """Return the snapshots, oldest first. Their folders are named term-index-timestamp."""
        paths = (node.data / "snapshots").glob("*-*-*/state.bin")
        return sorted(paths, key=lambda path: [int(number) for number in path.parent.name.split("-")[:3]])


class KonsulGoConnection(KonsulConnection):
    """A `bench.systems.protocol.Connection`. It does not follow redirects."""

    def call(self, request: Request) -> Response:
        match request:
            case Get(freshness=Freshness.LEASE):
                return super().call(with_changes(request, freshness=Freshness.LINEARIZABLE))
            case Delete(expected_index=None):
                return self._read_then_delete(request)
        return super().call(request)

    def _read_then_delete(self, request: Delete) -> Response:
        while True:
            read = super().call(Get(request.key, Freshness.LINEARIZABLE))
            if read.outcome is not Outcome.OK:
                return read._replace(outcome=Outcome.FAILED)
            if read.result is None:
                return Response(Outcome.FAILED, NO_KEY)
            deleted = super().call(with_changes(request, expected_index=read.modify_index))
            if deleted.reason != MISMATCH:
                return deleted

    def _parse(self, request: Request, response: requests.Response) -> Response:
        return parse_response(request, response.status_code, response.content)


def parse_response(request: Request, status: int, content: bytes) -> Response:
    if isinstance(request, Delete | SetAll | DeleteAll) and status == HTTPStatus.OK:
        return Response(Outcome.OK)  # Konsul returns no index for these.
    parsed = konsul_http.parse_response(request, status, content)
    match parsed.reason:
        case "Not Found" if isinstance(request, Get):
            return Response(Outcome.OK)
        case "Not Found":
            return Response(Outcome.FAILED, MISMATCH, modify_index=0, message=parsed.message)
        case "CAS conflict":
            return parsed._replace(reason=MISMATCH)
    return parsed if status < HTTPStatus.INTERNAL_SERVER_ERROR else parsed._replace(outcome=Outcome.UNKNOWN)


def parse_log_line(text: str) -> Line:
    return Line(text, next((level for mark, level in LEVELS.items() if mark in text), logging.INFO))
