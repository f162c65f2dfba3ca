"""The adapter for any program that a TOML file or `--command` describes.

A node listens at {peer} and {client}. The syscall interceptor routes its peer connections through the links, and
clients connect through the client link at {public}. Scenarios that need something the description omits are SKIPPED.
"""

from __future__ import annotations

import contextlib
import logging
import os
import re
import shlex
import shutil
import socket
import subprocess
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import msgspec
import psutil
import requests

from bench.core.case import Plan
from bench.core.cluster import NodeStatus
from bench.core.evidence import UNKNOWN_ROLE
from bench.core.operations import Get, Put, Request, Response
from bench.systems.described.http import build_request, extract, parse_response
from bench.systems.described.schema import Description, LeaderRequest, decode_inline, read
from bench.systems.described.templates import fill
from bench.systems.http_request import HttpRequest, as_bytes
from bench.systems.program import Line, ProgramProcess
from bench.systems.protocol import NodePlan, System
from bench.systems.sessions import HttpConnection, ThreadLocalSession
from faults.errors import UserError
from faults.go_build import Progress
from faults.lifeline import find_by_env, tree
from faults.links import Address
from faults.syscall_probe import why_unavailable

QUERY_TIMEOUT_S = 1.0
CLEANUP_TIMEOUT_S = 5.0
ADDRESS = re.compile(r"[\w.-]+:\d+")
NODE_MARK = "RAFT_BENCH_NODE"
"""The environment variable that identifies a node's descendants."""

UNSUPPORTED = {
    "traces": "it writes no trace, so only black-box checks apply",
    "lease": "the description does not cover leader leases",
    "flaws": "it has no seeded bugs",
    "deduplication": "the description does not cover idempotent retries",
    "progress": "the description does not cover the applied index",
    "batches": "the description does not cover multi-key writes",
    "snapshot": "the description does not cover taking snapshots",
    "snapshot_files": "the description does not cover snapshot files",
    "lost_files": "the description does not cover data files",
    "join": "the description does not cover adding nodes",
    "leave": "the description does not cover removing nodes",
    "transfer": "the description does not cover leadership transfer",
    "redirects": "the description does not cover redirects to the leader",
    "candidates": "the description does not cover the candidate role",
    "snapshot_index": "the description does not cover the snapshot index",
    "prometheus": "the alerts need Konsul's metrics",
}
HINTS = {
    "keys": "reads and writes; add [put] and [get]",
    "cas": "compare-and-set; add [cas]",
    "leader": "finding the leader; add [leader]",
    "terms": "terms; add term to [leader]",
}


class DescribedSystem(System):
    """A system defined by a `Description`, whose nodes run in `folder`."""

    traffic_unit = "byte"

    def __init__(self, name: str, description: Description, folder: Path) -> None:
        self.name = name
        self._description = description
        self._folder = folder
        self._session = ThreadLocalSession()
        self._nodes: dict[str, _Incarnation] = {}
        self._peers: Mapping[str, NodePlan] = {}
        self._names_by_id: dict[str, str] = {}
        """Node names by the ID that each node reports for itself."""

    def why_unsupported(self, need: str) -> str | None:
        description = self._description
        configured = {
            "keys": description.put,
            "cas": description.cas,
            "leader": description.leader,
            "terms": description.leader and description.leader.term,
        }
        if need in configured:
            return None if configured[need] else f"the description does not cover {HINTS[need]} to a file for --system"
        return UNSUPPORTED.get(need)

    # Processes

    def fetch(self, progress: Progress) -> Path:
        """Return the path of the command's executable. Raises UserError."""
        if (reason := why_unavailable()) is not None:
            raise UserError(f"cannot intercept the command's system calls: {reason}")
        program = shlex.split(self._description.command)[0]
        executable = shutil.which(self._folder / program if "/" in program else program)
        if executable is None and "/" not in program:
            raise UserError(f"there is no program {program} on PATH")
        if executable is None:
            problem = "is not executable" if (self._folder / program).exists() else "is not there"
            raise UserError(f"{self._folder / program} {problem}")
        return Path(executable).absolute()

    def start(
        self, node: NodePlan, cluster: Plan, *, peers: Mapping[str, NodePlan], bootstrap: bool, stream: logging.Handler
    ) -> ProgramProcess:
        description, program = self._description, self.fetch(lambda _: None)
        node.data.mkdir(parents=True, exist_ok=True)
        try:
            fields = template_fields(node, peers, description)
            argv = [str(program), *(fill(word, fields) for word in shlex.split(description.command)[1:])]
            env = {name: fill(value, fields) for name, value in description.env.items()}
            default_ready = "{client}" if "{client" in f"{description.command}{description.env}" else "{peer}"
            ready = fill(description.ready or default_ready, fields)
        except UserError as error:
            raise UserError(f"{self.name}: {error}") from None
        full_env = {**os.environ, **env, NODE_MARK: str(node.folder)}
        incarnation = _Incarnation(argv, node, full_env, self._folder, stream, ready)
        self._nodes[node.name] = incarnation
        self._peers = peers
        return incarnation

    def is_ready(self, node: NodePlan) -> bool:
        incarnation = self._nodes.get(node.name)
        return incarnation is not None and incarnation.is_ready(self._session.requests)

    def why_not_ready(self, node: NodePlan) -> str:
        incarnation = self._nodes.get(node.name)
        return "" if incarnation is None else incarnation.why_not_ready()

    # Client requests

    def connect(self, node: NodePlan, peers: Mapping[str, NodePlan], timeout_s: float) -> TemplateConnection:
        return TemplateConnection(self._description, node.client, timeout_s)

    def examples(self, node: NodePlan) -> Sequence[str]:
        if self._description.put is None:
            return (f"clients reach {node.name} at {node.client}",)
        return tuple(self._curl(node, request) for request in (Put("greeting", "hello"), Get("greeting")))

    def _curl(self, node: NodePlan, request: Request) -> str:
        http = build_request(self._description, request)
        header_values, content = http.encode()
        method = ["-X", http.method] if http.method != "GET" else []
        headers = [word for name, value in header_values.items() for word in ("-H", f"{name}: {value}")]
        body = ["-d", content.decode()] if content else []
        return shlex.join(["curl", *method, *headers, *body, f"http://{node.client}{http.path}"])

    def put_request(self, key: str, value: str) -> bytes:
        return as_bytes(build_request(self._description, Put(key, value)))

    # Node status

    def status(self, node: NodePlan) -> NodeStatus | None:
        """Return the node's status. Membership is fixed at startup."""
        if not self.is_ready(node):
            return None
        leader = self._leader(node) if self._description.leader is not None else Leader()
        if leader is None:
            return None
        return NodeStatus(
            name=node.name,
            role=UNKNOWN_ROLE if leader.name is None else "Leader" if leader.name == node.name else "Follower",
            term=leader.term,
            leader=leader.name,
            addresses={name: str(peer.raft) for name, peer in self._peers.items()},
        )

    def _leader(self, node: NodePlan) -> Leader | None:
        """Query the node for its leader. Return None without a valid response."""
        query = self._description.leader
        assert query is not None
        try:
            content = self._query(node, query)
            name, me, term = (extract(content, path) if path else None for path in (query.name, query.me, query.term))
            name = content.decode().strip() if not query.name else name
            if me is not None:
                self._names_by_id[str(me)] = node.name
            return Leader(self._resolve_name(str(name or "")), int(term or 0))
        except (requests.RequestException, OSError, subprocess.SubprocessError, msgspec.MsgspecError, ValueError):
            return None

    def _query(self, node: NodePlan, query: LeaderRequest) -> bytes:
        if not query.command:
            url = f"http://{node.http}{query.path}"
            response = self._session.requests.request(query.method, url, json=query.body, timeout=QUERY_TIMEOUT_S)
            return response.content
        fields = template_fields(node, self._peers, self._description)
        argv = [fill(word, fields) for word in shlex.split(query.command)]
        return subprocess.run(argv, cwd=self._folder, capture_output=True, timeout=QUERY_TIMEOUT_S, check=True).stdout

    def _resolve_name(self, identifier: str) -> str | None:
        """Resolve a name, ID or address to a node name."""
        if identifier in self._peers:
            return identifier
        by_address = {
            str(address): name for name, peer in self._peers.items() for address in node_addresses(peer).values()
        }
        return self._names_by_id.get(identifier) or next(
            (by_address[each] for each in ADDRESS.findall(identifier) if each in by_address), None
        )

    def messages_sent(self, node: NodePlan) -> Mapping[Address, int] | None:
        incarnation = self._nodes.get(node.name)
        return None if incarnation is None else incarnation.sent()


class Leader(NamedTuple):
    name: str | None = None
    term: int = 0


class _Incarnation(ProgramProcess):
    """One incarnation of a node. `ready` is the address, URL or log text that signals readiness."""

    def __init__(
        self,
        argv: Sequence[str],
        node: NodePlan,
        env: Mapping[str, str],
        folder: Path,
        stream: logging.Handler,
        ready: str,
    ) -> None:
        self._ready, self._is_ready = ready, False
        self._folder = node.folder
        super().__init__(argv, node=node, stream=stream, env=env, read=self._parse_line, folder=folder)

    def _parse_line(self, line: str) -> Line:
        self._is_ready = self._is_ready or (self._ready in line and not self._is_polled)
        return Line(line)

    @property
    def _is_polled(self) -> bool:
        """Whether readiness is polled over the network instead of read from the log."""
        return self._ready.startswith("http://") or ADDRESS.fullmatch(self._ready) is not None

    def is_ready(self, session: requests.Session) -> bool:
        if not self._is_ready and self._is_polled:
            self._is_ready = self._poll(session)
        return self._is_ready

    def _poll(self, session: requests.Session) -> bool:
        try:
            if self._ready.startswith("http://"):
                return session.get(self._ready, timeout=QUERY_TIMEOUT_S).ok
            with socket.create_connection(Address.parse(self._ready), timeout=QUERY_TIMEOUT_S):
                return True
        except (OSError, requests.RequestException):
            return False

    def why_not_ready(self) -> str:
        if not self._is_polled:
            return f"it has not written {self._ready!r}"
        listens = ", ".join(sorted(self._listen_addresses())) or "no address"
        return f"nothing responds at {self._ready}; it listens at {listens}"

    def _listen_addresses(self) -> set[str]:
        addresses = set()
        for process in tree(self.process.pid):
            with contextlib.suppress(psutil.Error):
                connections = process.net_connections("tcp")
                addresses |= {str(Address(*tcp.laddr)) for tcp in connections if tcp.status == psutil.CONN_LISTEN}
        return addresses

    def drain_log(self) -> None:
        """Kill the node's remaining descendants, in any process group, then drain its log."""
        deadline_s = time.monotonic() + CLEANUP_TIMEOUT_S
        while (survivors := node_processes(self._folder)) and time.monotonic() < deadline_s:
            for process in survivors:
                with contextlib.suppress(psutil.Error):
                    process.kill()
            time.sleep(0.01)
        super().drain_log()


def node_processes(folder: Path) -> list[psutil.Process]:
    """Return the live processes started by the node that owns this folder."""
    return find_by_env(NODE_MARK, str(folder))


class TemplateConnection(HttpConnection):
    """A client of a described system. Requests without a template raise UnsupportedError."""

    def __init__(self, description: Description, client: Address, timeout_s: float) -> None:
        super().__init__(client, timeout_s)
        self._description = description

    def _build(self, request: Request) -> HttpRequest:
        return build_request(self._description, request)

    def _parse(self, request: Request, response: requests.Response) -> Response:
        return parse_response(self._description, request, response.status_code, response.content)


# Template fields


def node_addresses(node: NodePlan) -> dict[str, Address]:
    return {"peer": node.raft, "client": node.http, "public": node.client}


def template_fields(node: NodePlan, peers: Mapping[str, NodePlan], description: Description) -> dict[str, str]:
    """Return the values of the template fields (`bench.systems.described.schema.FIELDS`) for this node."""
    fields = _node_fields(node, peers)
    for name, peer in peers.items():
        fields |= {f"{field}:{name}": value for field, value in _node_fields(peer, peers).items()}
    each = {name: fill(description.each, _node_fields(peer, peers)) for name, peer in peers.items()}
    fields["members"] = description.separator.join(each.values())
    fields["peers"] = description.separator.join(text for name, text in each.items() if name != node.name)
    return fields


def _node_fields(node: NodePlan, peers: Mapping[str, NodePlan]) -> dict[str, str]:
    fields = {"node": node.name, "n": str(list(peers).index(node.name) + 1), "data": str(node.data)}
    for name, address in node_addresses(node).items():
        fields |= {name: str(address), f"{name}.host": address.host, f"{name}.port": str(address.port)}
    return fields


def load_system(file: Path) -> System:
    """Return the system that a TOML file describes. Raises UserError."""
    return DescribedSystem(str(file), read(file), file.parent)


def inline_system(options: str) -> System:
    """Return the system that the encoded `--command` options describe. Raises UserError."""
    description = decode_inline(options)
    return DescribedSystem("command", description, Path(description.folder))
