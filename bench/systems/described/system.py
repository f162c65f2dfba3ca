"""The adapter for any program that a TOML file or `--command` describes.

The syscall interceptor routes connections between nodes, on any port of the description, through the links. Clients
connect through the client link at {public}. Scenarios that need something the description omits are SKIPPED.
"""

from __future__ import annotations

import contextlib
import logging
import os
import re
import shlex
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import cached_property, partial
from pathlib import Path
from typing import Any

import msgspec

from bench.core.case import Plan
from bench.core.cluster import UP_DEADLINE_S, NodeStatus, UnsupportedError, leader_among
from bench.core.evidence import UNKNOWN_ROLE
from bench.core.operations import Join, Leave, Outcome, Request, Response, Transfer
from bench.systems.described import releases
from bench.systems.described.functions import CallError, ClientFile, FunctionConnection
from bench.systems.described.http import TemplateConnection, build_request, extract
from bench.systems.described.node import DescribedNode, Fields, find_program, node_fields, search_path, template_fields
from bench.systems.described.schema import ACTIONS, Action, Description, decode_inline, locate, read
from bench.systems.described.templates import fields_in, fill, fill_command
from bench.systems.http_request import as_bytes
from bench.systems.protocol import Connection, NodePlan, System
from bench.workloads.key_value.requests import Freshness, Get, Put
from faults.errors import UserError, require_known
from faults.go_build import Progress, UnavailableError, run
from faults.links import Address
from faults.syscall_probe import why_unavailable
from faults.unpatched import time

ACTION_TIMEOUT_S = 20.0
PROBE_TIMEOUT_S = 5.0
PROBE = Put("bench-ready", "yes")
LAUNCHER = re.compile(r"(ba|da|z)?sh|env|python[\d.]*|java|node|ruby|perl|erl|dotnet")
"""Programs whose presence says nothing about the system that they run."""

UNSUPPORTED = {
    "traces": "it writes no trace, so only black-box checks apply",
    "lease": "the description does not cover leader leases",
    "flaws": "it has no seeded bugs",
    "deduplication": "the description does not cover idempotent retries",
    "progress": "the description does not cover the applied index",
    "delete": "the description does not cover deleting keys",
    "batches": "the description does not cover multi-key writes",
    "snapshot": "the description does not cover taking snapshots",
    "snapshot_files": "the description does not cover snapshot files",
    "lost_files": "the description does not cover data files",
    "redirects": "the description does not cover redirects to the leader",
    "candidates": "the description does not cover the candidate role",
    "snapshot_index": "the description does not cover the snapshot index",
    "prometheus": "the alerts need Konsul's metrics",
}
HINTS = {
    "keys": "reads and writes; add [put] and [get] for HTTP, or a client file for other protocols",
    "cas": "compare-and-set; add [cas] or a function cas, or use the workload plain",
    "leader": "finding the leader; add [leader] or a function leader",
    "terms": "terms; add term to [leader]",
    "join": "adding nodes; add [join], [members] and [leader], or such functions",
    "leave": "removing nodes; add [leave], [members] and [leader], or such functions",
    "transfer": "leadership transfer; add [transfer] and [leader], or such functions",
}


class DescribedSystem(System):
    """The system that `source` describes. That is a TOML file, or the working folder of a `--command`.

    Each of `variants` is a version, a folder with the programs, or ``option=value``. Raises UserError.
    """

    traffic_unit = "byte"

    def __init__(self, description: Description, source: Path, variants: Sequence[str] = ()) -> None:
        self.client_port = description.first_port_for("clients")
        self.peer_ports = list(dict.fromkeys((description.first_port_for("peers"), *description.ports)))
        self.patience, self.log_patterns = description.patience, description.log
        self.nodes, self.speaks_http = description.nodes, description.put is not None
        self._description, self._source = description, source
        self._folder = source.parent if source.is_file() else source
        self._options, self._release = dict(description.options), str(self._folder)
        for variant in variants:
            if option := re.fullmatch(r"(\w+)=(.*)", variant):
                self._options[require_known("option", option[1], description.options)] = option[2]
            else:
                self._release = variant
        self._is_probed = False
        self._nodes: dict[str, DescribedNode] = {}
        self._peers: Mapping[str, NodePlan] = {}
        self._names_by_id: dict[str, str] = {}
        """Node names by the ID that each node reports for itself."""
        self._leader_since_s: dict[str, float] = {}

    @cached_property
    def _client(self) -> ClientFile | None:
        """The client file. It is loaded on demand, so that reading a stored run executes no code."""
        description = self._description
        if not description.client:
            return None
        if not (self._folder / description.client).is_file():
            raise UserError(self._at("client", f"there is no file {self._folder / description.client}"))
        client = ClientFile(self._folder / description.client, description.requires)
        named = (
            action.client or name for name, action in description.actions.items() if not action.path + action.command
        )
        for name in ("connect", *(() if description.put else ("put", "get")), *named):
            if name not in client.functions:
                raise UserError(
                    self._at("client", f"{description.client} has no function {name}; define it in that file")
                )
        return client

    @cached_property
    def _actions(self) -> Mapping[str, Action]:
        functions = self._client.functions if self._client else {}
        tables = {name: action for name, action in self._description.actions.items() if action.sources}
        return {name: Action(client=name) for name in ACTIONS if name in functions} | tables

    def _at(self, key: str, problem: str) -> str:
        """Prefix a problem with the position of the key in the description."""
        return f"{locate(self._source, f'at {key}: {problem}')}: {problem}" if self._source.is_file() else problem

    def why_unsupported(self, need: str) -> str | None:
        description = self._description
        if need in description.unsupported:
            return f"the description lists {need} as unsupported"
        if need == "bootstrap_faults" and (
            description.client or description.put or description.actions or description.ready
        ):
            return "no fault begins before the cluster is ready"
        if need not in HINTS:
            return UNSUPPORTED.get(need)
        actions = self._actions.keys()
        covered = {
            "keys": description.put or self._client,
            "cas": description.cas if description.put else self._client and "cas" in self._client.functions,
            "leader": "leader" in actions,
            "terms": description.leader and description.leader.term,
            "join": {"join", "members", "leader"} <= actions,
            "leave": {"leave", "members", "leader"} <= actions,
            "transfer": {"transfer", "leader"} <= actions,
        }
        return None if covered[need] else f"the description does not cover {HINTS[need]}"

    # Processes

    def fetch(self, progress: Progress) -> None:
        """Install the version, if one is named, and check that programs and libraries exist. Raises UserError."""
        if (reason := why_unavailable()) is not None:
            raise UserError(f"cannot intercept the command's system calls: {reason}")
        description, _ = self._description, self._client
        if "/" not in self._release:
            if not description.install:
                raise UserError(f"cannot install {self.name}: its description has no `install`; name a folder after @")
            self._release = str(releases.install(description.install, self._release, progress))
        if not Path(self._release).is_dir():
            raise UserError(f"{self._release} is not a folder; after @, name the folder that has the programs")
        for key, find in (("command", self._programs), ("probe", self._probe)):
            try:
                find()
            except (UserError, UnavailableError) as error:
                raise UserError(self._at(key, f"{error}; {description.requires}".rstrip("; "))) from None

    def _programs(self) -> list[str]:
        """Return the paths of the programs that are the same for all nodes. Raises UserError."""
        common, programs = self.common_fields, (shlex.split(command)[0] for command in self._description.commands)
        known = (fill(program, common) for program in programs if fields_in(program) <= common.keys())
        return [find_program(program, self._folder, common) for program in known]

    def _probe(self) -> None:
        """Run the description's probe, once. Raises UnavailableError."""
        if self._description.probe and not self._is_probed:
            common = self.common_fields
            env = {
                name: fill(text, common) for name, text in self._description.env.items() if fields_in(text) <= {*common}
            }
            run(
                fill_command(self._description.probe, common),
                {**os.environ, "PATH": search_path(common), **env},
                self._folder,
            )
            self._is_probed = True

    def installation(self, progress: Progress) -> str:
        self.fetch(progress)
        if self._description.probe:
            return "found by the description's probe"
        programs = dict.fromkeys(self._programs())
        if programs and not any(LAUNCHER.fullmatch(Path(program).name) for program in programs):
            return ", ".join(programs)
        return "not checked: the command does not name the system's own program; add `probe` to the description"

    @property
    def common_fields(self) -> Fields:
        """The template fields that depend only on the version."""
        return {**self._options, "release": self._release, "python": sys.executable}

    def _fields(self, node: NodePlan) -> Fields:
        version = node.version if isinstance(node.version, DescribedSystem) else self
        return template_fields(node, self._peers, self._plan.members, self._description, version.common_fields)

    def start(
        self, node: NodePlan, cluster: Plan, *, peers: Mapping[str, NodePlan], bootstrap: bool, stream: logging.Handler
    ) -> DescribedNode:
        (node.version or self).fetch(lambda _: None)
        self._peers, self._plan = peers, cluster
        self._leader_since_s.pop(node.name, None)
        try:
            started = DescribedNode(self._description, self._folder, self._client, node, self._fields(node), stream)
        except UserError as error:
            raise UserError(self._at("command", str(error))) from None
        self._nodes[node.name] = started
        return started

    def stop(self, node: NodePlan) -> bool:
        if "stop" not in self._actions:
            return False
        # Many servers close the connection instead of responding. SIGTERM follows if the node keeps running.
        with contextlib.suppress(CallError):
            self._nodes[node.name].perform(self._actions["stop"], ACTION_TIMEOUT_S * self._plan.settings.patience)
        return True

    def is_ready(self, node: NodePlan) -> bool:
        return node.name in self._nodes and self._nodes[node.name].has_started()

    def why_not_ready(self, node: NodePlan) -> str:
        return self._nodes[node.name].why_not_ready() if node.name in self._nodes else ""

    def form_cluster(self) -> Iterator[str]:
        members = self._plan.members
        for name, nodes, timeout_s in (("init", members[:1], UP_DEADLINE_S), ("ready", members, PROBE_TIMEOUT_S)):
            for node in nodes if name in self._actions else ():
                yield from iter(partial(self._why_fails, name, node, timeout_s), "")
        # Without these probes, a mistake in the description would look like an outage or a loss of data.
        if self.why_unsupported("keys") is None:
            yield from iter(self._why_no_service, "")
        if "leader" in self._actions:
            yield from iter(self._why_no_leader, "")

    def _why_fails(self, name: str, node: str, timeout_s: float) -> str:
        action = self._actions[name]
        try:
            result = self._nodes[node].perform(action, timeout_s * self._plan.settings.patience)
        except CallError as error:
            return self._at_action(name, f"{error} (on {node})")
        if name == "ready" and self._client and action.client and not result:
            return f"{self._client.locate(action.client)}: {action.client} returned {result!r} (on {node})"
        return ""

    def _why_no_service(self) -> str:
        """Return "" if some node serves a write and reads it back, or else the reasons."""
        reasons, timeout_s = [], PROBE_TIMEOUT_S * self._plan.settings.patience
        for node in (self._peers[name] for name in self._plan.members):
            with contextlib.closing(self.connect(node, self._peers, timeout_s)) as client:
                name, response = "put", client.call(PROBE)
                if response.outcome is Outcome.OK:
                    name, response = "get", client.call(Get(PROBE.key, Freshness.LINEARIZABLE))
            if response.result == PROBE.value:
                return ""
            wrong_value = f"get returned {response.result!r:.80} after a put of {PROBE.value!r}"
            reasons.append(self._at_action(name, response.reason or wrong_value))
        return "; ".join(dict.fromkeys(reasons))

    def _why_no_leader(self) -> str:
        statuses = {node: self.status(self._peers[node]) for node in self._plan.members}
        leaders = [node for node, status in statuses.items() if status and status.role == "Leader"]
        if len(leaders) > 1 and self.why_unsupported("terms") is not None:
            problem = f"{', '.join(leaders)} all lead before any fault; if the system is sharded, remove `leader`"
            return self._at_action("leader", problem)
        if all(statuses.values()) and leader_among(statuses.values()):
            return ""
        node = min(statuses, key=lambda node: statuses[node] is not None)
        return self._at_action("leader", f"{self._nodes[node].last_query} (on {node})")

    def _at_action(self, name: str, problem: str) -> str:
        """Prefix a problem with the position of the table or function, unless it has one."""
        if self._client and problem.startswith(self._client.file.name):
            return problem
        is_function = not getattr(self._description, name)
        return f"{self._client.locate(name)}: {problem}" if self._client and is_function else self._at(name, problem)

    # Client requests

    def connect(self, node: NodePlan, peers: Mapping[str, NodePlan], timeout_s: float) -> Connection:
        administer = partial(self._administer, node.name, timeout_s)
        if self._client and not self._description.put:
            return _WithAdmin(FunctionConnection(self._client, node.client, self._fields(node), timeout_s), administer)
        return _WithAdmin(TemplateConnection(self._description, node.client, timeout_s), administer)

    def _administer(self, node: str, timeout_s: float, request: Join | Leave | Transfer) -> Response:
        if (reason := self.why_unsupported(request.function)) is not None:
            raise UnsupportedError(reason)
        any_other = next((other for other in self._plan.members if other != node), node)
        target = (request.to or any_other) if isinstance(request, Transfer) else request.node
        fields = node_fields(self._peers[require_known("node", target, self._peers)], self._peers)
        try:
            self._nodes[node].perform(self._actions[request.function], timeout_s, fields)
        except CallError as error:
            return error.response
        return Response(Outcome.OK, result=target if isinstance(request, Transfer) else None)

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
        if not self.is_ready(node):
            return None
        running, actions = self._nodes[node.name], self._actions
        leader, term, members = None, 0, list(self._plan.members)
        inferred = ["learners"] if "members" in actions else ["learners", "addresses"]
        try:
            if "leader" in actions:
                result = running.perform(actions["leader"])
                running.last_query = f"the query for the leader returned {result!r:.100}"
                named, term = self._parse_leader(node.name, result)
                if isinstance(named, bool):
                    named, inferred = self._infer_leader(node.name, named), [*inferred, *(() if named else ["leader"])]
                leader = named
            if "members" in actions:
                members = sorted(set(self._nodes_in(running.perform(actions["members"]))))
        except UserError:
            raise
        except (CallError, msgspec.MsgspecError, ValueError) as error:
            running.last_query = str(error)
            self._leader_since_s.pop(node.name, None)
            return None
        return NodeStatus(
            name=node.name,
            role=UNKNOWN_ROLE if leader is None else "Leader" if leader == node.name else "Follower",
            term=term,
            leader=leader,
            addresses={name: str(self._peers[name].raft) for name in members},
            inferred=tuple(inferred),
        )

    def _parse_leader(self, node: str, result: Any) -> tuple[str | bool | None, int]:
        """Return the leader's name, or whether this node leads, and the term. Raises ValueError or MsgspecError."""
        query, term = self._description.leader, None
        if query is not None and query.name:
            content = result if isinstance(result, bytes) else msgspec.json.encode(result, enc_hook=str)
            result, me, term = (extract(content, path) if path else None for path in (query.name, query.me, query.term))
            if me is not None:
                self._names_by_id[str(me)] = node
        return result if isinstance(result, bool) else next(self._nodes_in(result), None), int(term or 0)

    def _infer_leader(self, node: str, is_leader: bool) -> str | None:
        """For nodes that report only their own role: assume that followers follow the newest running leader."""
        if is_leader:
            self._leader_since_s.setdefault(node, time.monotonic())
            return node
        self._leader_since_s.pop(node, None)
        leaders = {name: at_s for name, at_s in self._leader_since_s.copy().items() if self._nodes[name].process.alive}
        return max(leaders, key=leaders.__getitem__, default=None)

    def _nodes_in(self, result: object) -> Iterator[str]:
        """Yield the nodes whose ID, name or port number occurs in the result of a query."""
        text = result.decode(errors="replace") if isinstance(result, bytes) else str(result)
        peers = self._peers.values()
        known = {str(address.port): peer.name for peer in peers for address in (*peer.ports.values(), peer.client)}
        known |= {name: name for name in self._peers} | self._names_by_id
        return (known[word] for word in (text.strip(), *re.findall(r"[\w.-]+", text)) if word in known)

    def compacts_after(self, cluster: Plan) -> int | None:
        writes = fill(str(self._description.compacts_after), self._options)
        if writes and not writes.isdecimal():
            raise UserError(self._at("compacts_after", f"{writes!r} is not a number of writes"))
        return int(writes) if writes else None

    def messages_sent(self, node: NodePlan) -> Mapping[Address, int] | None:
        return self._nodes[node.name].sent() if node.name in self._nodes else None


class _WithAdmin:
    """A connection that passes admin requests to a function."""

    def __init__(self, connection: Connection, administer: Callable[[Join | Leave | Transfer], Response]) -> None:
        self._connection, self._administer = connection, administer

    def call(self, request: Request) -> Response:
        if isinstance(request, Join | Leave | Transfer):
            return self._administer(request)
        return self._connection.call(request)

    def close(self) -> None:
        self._connection.close()


def load_system(path: Path, *variants: str) -> System:
    """Return the system that a TOML file, or a folder with a system.toml, describes. Raises UserError."""
    file = path if path.suffix == ".toml" else path / "system.toml"
    return DescribedSystem(read(file), file, variants)


def inline_system(options: str) -> System:
    """Return the system that the encoded `--command` options describe. Raises UserError."""
    description = decode_inline(options)
    return DescribedSystem(description, Path(description.folder))
