"""Any program on the bench, by a command that starts a node of it, and by what a description says of it.

The description is a file like ``mydb.toml`` (`bench.systems.description`), or `--command` with `--env` and `--ready`. A
node listens at the addresses that the command is given as {peer} and {client}. Nobody else learns of them: what it
sends to a peer's {peer} is led over the link to that peer, and clients reach {client} through the client link, whose
address is {public}. So every cut is between the same two as with any other system.

A node that has started is known by an address that listens, a URL that answers, or words of its log. What the
description does not say, nobody knows: such a node has no role, no term and no log, and what needs them is SKIPPED.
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
from bench.core.operations import Get, Outcome, Put, Request, Response
from bench.systems import COMMAND, WHICH
from bench.systems.described_http import as_bytes, found_in, parse_response, request_of
from bench.systems.description import Description, LeaderRequest, Typed
from bench.systems.program import Line, ProgramProcess
from bench.systems.protocol import NodePlan, System
from bench.systems.sessions import OwnSession, new_session
from bench.systems.templates import filled
from faults.errors import UserError
from faults.go_build import Progress
from faults.lifeline import marked, tree
from faults.links import Address
from faults.syscalls import available

ASK_TIMEOUT_S = 1.0
LEFT_DEADLINE_S = 5.0
ADDRESS = re.compile(r"[\w.-]+:\d+")
OF_A_NODE = "RAFT_BENCH_NODE"
"""A variable of its environment, by which what a node has left behind is found."""

CANNOT = {
    "traces": "it writes down no steps that the bench could read, so it is judged from outside",
    "lease": "nobody has said that its leaders have leases",
    "flaws": "nobody has broken a rule of it on purpose",
    "identity": "nobody has said how a write is asked for again so that it takes effect once",
    "progress": "nobody has said how a node tells how much it has applied",
    "batches": "nobody has said how several keys are written at once",
    "snapshot": "nobody has said how it takes a snapshot",
    "snapshot_files": "nobody has said which of its files are a snapshot",
    "lost_files": "nobody has said which kinds of files it has",
    "join": "nobody has said how a node joins",
    "leave": "nobody has said how a node leaves",
    "transfer": "nobody has said how its leader hands over",
    "redirects": "nobody has said where a node that does not lead sends its clients",
    "candidates": "nobody has said how a node tells that it stands for election",
    "snapshot_index": "nobody has said how a node tells which snapshots it has taken",
    "prometheus": "the alerts are for what Konsul measures",
}
UNTOLD_BY_FILES = {
    "keys": "how a key is written and read; add [put] and [get]",
    "cas": "how a key is written if nobody else has written it; add [cas]",
    "leader": "how a node tells who leads; add [leader]",
    "terms": "how a node tells in which term it is; add term to [leader]",
}
"""What a description may say, and does not."""


class CommandSystem(System):
    """`description` is of nodes that run in `folder`."""

    counts = "byte"

    def __init__(self, name: str, description: Description, folder: Path) -> None:
        self.name = name
        self._described = description
        self._folder = folder
        self._session = OwnSession()
        self._nodes: dict[str, _Incarnation] = {}
        self._peers: Mapping[str, NodePlan] = {}
        self._known_as: dict[str, str] = {}
        """Which node names itself so."""

    def why_unsupported(self, need: str) -> str | None:
        described = self._described
        told = {
            "keys": described.put,
            "cas": described.cas,
            "leader": described.leader,
            "terms": described.leader and described.leader.term,
        }
        if need in told:
            return None if told[need] else f"nobody has said {UNTOLD_BY_FILES[need]} to a file for --system"
        return CANNOT.get(need)

    # Processes

    def fetch(self, progress: Progress) -> Path:
        """Its program, if the command names one that is there. Raises UserError."""
        if (barred := available()) is not None:
            raise UserError(f"a command cannot be led over links here: {barred}")
        named = shlex.split(self._described.command)[0]
        found = shutil.which(self._folder / named if "/" in named else named)
        if found is None and "/" not in named:
            raise UserError(f"there is no program {named} on PATH")
        if found is None:
            what = "is no program that may be run" if (self._folder / named).exists() else "is not there"
            raise UserError(f"{self._folder / named} {what}")
        return Path(found).absolute()

    def start(
        self, node: NodePlan, cluster: Plan, *, peers: Mapping[str, NodePlan], founds: bool, stream: logging.Handler
    ) -> ProgramProcess:
        described, program = self._described, self.fetch(lambda _: None)
        node.data.mkdir(parents=True, exist_ok=True)
        try:
            fields = fields_of(node, peers, described)
            argv = [str(program), *(filled(word, fields) for word in shlex.split(described.command)[1:])]
            env = {name: filled(value, fields) for name, value in described.env.items()}
            usual = "{client}" if "{client" in f"{described.command}{described.env}" else "{peer}"
            ready = filled(described.ready or usual, fields)
        except UserError as error:
            raise UserError(f"{self.name}: {error}") from None
        told = {**os.environ, **env, OF_A_NODE: str(node.folder)}
        found = _Incarnation(argv, node, told, self._folder, stream, ready)
        self._nodes[node.name] = found
        self._peers = peers
        return found

    def answers(self, node: NodePlan) -> bool:
        found = self._nodes.get(node.name)
        return found is not None and found.is_ready(self._session.requests)

    def silence(self, node: NodePlan) -> str:
        found = self._nodes.get(node.name)
        return "" if found is None else found.silence()

    # What clients ask

    def connect(self, node: NodePlan, peers: Mapping[str, NodePlan], timeout_s: float) -> CommandConnection:
        return CommandConnection(self._described, node.client, timeout_s)

    def examples(self, node: NodePlan) -> Sequence[str]:
        if self._described.put is None:
            return (f"clients reach {node.name} at {node.client}",)
        return tuple(self._curl(node, asked) for asked in (Put("greeting", "hello"), Get("greeting")))

    def _curl(self, node: NodePlan, asked: Request) -> str:
        request = request_of(self._described, asked)
        method = ["-X", request.method] if request.method != "GET" else []
        headers = [word for name, value in request.headers.items() for word in ("-H", f"{name}: {value}")]
        body = ["-d", request.body.decode()] if request.body else []
        return shlex.join(["curl", *method, *headers, *body, f"http://{node.client}{request.path}"])

    def put_request(self, key: str, value: str) -> bytes:
        return as_bytes(request_of(self._described, Put(key, value)))

    # What a node says of itself

    def status(self, node: NodePlan) -> NodeStatus | None:
        """Its members are those that it was started with: nobody can change them."""
        if not self.answers(node):
            return None
        leader = self._leader(node) if self._described.leader is not None else Leader()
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
        """As the node says; None if it says nothing that can be read."""
        asked = self._described.leader
        assert asked is not None
        try:
            said = self._answer(node, asked)
            name, me, term = (found_in(said, place) if place else None for place in (asked.name, asked.me, asked.term))
            name = said.decode().strip() if not asked.name else name
            if me is not None:
                self._known_as[str(me)] = node.name
            return Leader(self._named(str(name or "")), int(term or 0))
        except (requests.RequestException, OSError, subprocess.SubprocessError, msgspec.MsgspecError, ValueError):
            return None

    def _answer(self, node: NodePlan, asked: LeaderRequest) -> bytes:
        if not asked.command:
            url = f"http://{node.http}{asked.path}"
            answer = self._session.requests.request(asked.method, url, json=asked.body, timeout=ASK_TIMEOUT_S)
            return answer.content
        fields = fields_of(node, self._peers, self._described)
        argv = [filled(word, fields) for word in shlex.split(asked.command)]
        return subprocess.run(argv, cwd=self._folder, capture_output=True, timeout=ASK_TIMEOUT_S, check=True).stdout

    def _named(self, said: str) -> str | None:
        """The node that is called so, or that lives there."""
        if said in self._peers:
            return said
        at = {str(address): name for name, peer in self._peers.items() for address in addresses_of(peer).values()}
        return self._known_as.get(said) or next((at[each] for each in ADDRESS.findall(said) if each in at), None)

    def messages_sent(self, node: NodePlan) -> Mapping[Address, int] | None:
        found = self._nodes.get(node.name)
        return None if found is None else found.sent()


class Leader(NamedTuple):
    name: str | None = None
    """None if there is none, or nobody knows."""
    term: int = 0


class _Incarnation(ProgramProcess):
    """One incarnation of a node; `ready` is what tells that it has started."""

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
        super().__init__(argv, node=node, stream=stream, env=env, read=self._heard, folder=folder)

    def _heard(self, line: str) -> Line:
        self._is_ready = self._is_ready or (self._ready in line and not self._asked)
        return Line(line)

    @property
    def _asked(self) -> bool:
        """Whether it is asked if it is ready, and does not say so by itself."""
        return self._ready.startswith("http://") or ADDRESS.fullmatch(self._ready) is not None

    def is_ready(self, session: requests.Session) -> bool:
        if not self._is_ready and self._asked:
            self._is_ready = self._answers(session)
        return self._is_ready

    def _answers(self, session: requests.Session) -> bool:
        try:
            if self._ready.startswith("http://"):
                return session.get(self._ready, timeout=ASK_TIMEOUT_S).ok
            with socket.create_connection(Address.parse(self._ready), timeout=ASK_TIMEOUT_S):
                return True
        except (OSError, requests.RequestException):
            return False

    def silence(self) -> str:
        """What it has not done so far that it was waited for, and what it did instead."""
        if not self._asked:
            return f"it has not written {self._ready!r}"
        listens = ", ".join(sorted(self._listens())) or "no address"
        return f"nothing answers at {self._ready}; it listens at {listens}"

    def _listens(self) -> set[str]:
        found = set()
        for process in tree(self.process.pid):
            with contextlib.suppress(psutil.Error):
                connections = process.net_connections("tcp")
                found |= {str(Address(*each.laddr)) for each in connections if each.status == psutil.CONN_LISTEN}
        return found

    def ended(self) -> None:
        """Ends what it has started and left behind, in whatever process group that is."""
        deadline_s = time.monotonic() + LEFT_DEADLINE_S
        while (left := started_by(self._folder)) and time.monotonic() < deadline_s:
            for process in left:
                with contextlib.suppress(psutil.Error):
                    process.kill()
            time.sleep(0.01)
        super().ended()


def started_by(folder: Path) -> list[psutil.Process]:
    """What a node whose folder this is has started, and still runs."""
    return marked(OF_A_NODE, str(folder))


class CommandConnection:
    """A `bench.systems.protocol.Connection`. It follows no redirect."""

    def __init__(self, described: Description, client: Address, timeout_s: float) -> None:
        self._described, self._client, self._timeout_s = described, client, timeout_s
        self._session = new_session()

    def call(self, asked: Request) -> Response:
        """Raises UnsupportedError for what nobody has said how to ask."""
        request = request_of(self._described, asked)
        try:
            answer = self._session.request(
                request.method,
                f"http://{self._client}{request.path}",
                # As text a header could have no letter beyond Latin-1, and a value may stand there.
                headers={name: value.encode() for name, value in request.headers.items()},
                data=request.body,
                timeout=self._timeout_s,
                allow_redirects=False,
            )
        except requests.RequestException as error:
            # Through a proxy a dead node looks like one that took the request and fell silent: nothing is certain.
            return Response(Outcome.UNKNOWN, type(error).__name__)
        return parse_response(self._described, asked, answer.status_code, answer.content)

    def close(self) -> None:
        self._session.close()


# The fields of a command


def addresses_of(node: NodePlan) -> dict[str, Address]:
    return {"peer": node.raft, "client": node.http, "public": node.client}


def fields_of(node: NodePlan, peers: Mapping[str, NodePlan], described: Description) -> dict[str, str]:
    """What stands for each field (`bench.systems.description.FIELDS`), asked of this node or of another."""
    fields = _own(node, peers)
    for name, peer in peers.items():
        fields |= {f"{field}:{name}": value for field, value in _own(peer, peers).items()}
    each = {name: filled(described.each, _own(peer, peers)) for name, peer in peers.items()}
    fields["members"] = described.separator.join(each.values())
    fields["peers"] = described.separator.join(words for name, words in each.items() if name != node.name)
    return fields


def _own(node: NodePlan, peers: Mapping[str, NodePlan]) -> dict[str, str]:
    fields = {"node": node.name, "n": str(list(peers).index(node.name) + 1), "data": str(node.data)}
    for name, address in addresses_of(node).items():
        fields |= {name: str(address), f"{name}.host": address.host, f"{name}.port": str(address.port)}
    return fields


def command_system_name(command: str, env: Mapping[str, str], ready: str) -> str:
    """The name of a system that was described on the command line, from here."""
    told = Typed(command=command, env=dict(env), ready=ready, folder=str(Path.cwd()))
    return f"{COMMAND}{WHICH}{msgspec.json.encode(told).decode()}"
