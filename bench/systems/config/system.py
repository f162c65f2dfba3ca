"""The adapter for any program that a TOML file or `--command` describes.

The syscall interceptor redirects connections between nodes, on any configured port, through fault-injecting proxies.
Clients connect through a proxy too, at {public}. Scenarios that need something the system config omits are SKIPPED.
"""

import contextlib
import itertools
import logging
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from functools import cached_property, partial
from pathlib import Path
from typing import Literal

from msgspec.structs import replace

from bench.core.case import UP_DEADLINE_S, Plan
from bench.core.errors import DidNotStartError, NoDigestError, UnsupportedError
from bench.core.operations import AdminRequest, Join, Leave, Outcome, Perform, Response, Transfer
from bench.core.status import DEFAULT_KEY, NodeStatus, members_of
from bench.systems.config import probes
from bench.systems.config.definition import Definition
from bench.systems.config.diagnosis import Diagnosis
from bench.systems.config.functions import CallError, FunctionConnection
from bench.systems.config.http import ConfiguredConnection, curl_command
from bench.systems.config.node import ConfiguredNode, PrepareError, node_fields, template_fields, update_config_file
from bench.systems.config.releases import build_argv, inherited_environment
from bench.systems.config.schema import SystemConfig
from bench.systems.config.status import StatusReader
from bench.systems.config.templates import Fields, fill, fill_command, settings_fields
from bench.systems.config.tls import Tls
from bench.systems.protocol import NodeLaunch, NodePlan, System
from bench.systems.stacks.threads import TIMEOUT_S as STACKS_TIMEOUT_S
from bench.systems.stacks.threads import NoStacksError
from bench.workloads import supported_workloads
from bench.workloads.custom import OWN
from bench.workloads.key_value.requests import Freshness, Get, Put
from faults import freezes
from faults.errors import UserError, require_known
from faults.host import host
from faults.network.http_client import HttpClient
from faults.processes.managed import launch_program
from faults.unpatched import time

ACTION_TIMEOUT_S = 20.0
"""The timeout of the action `stop`, before it is multiplied by the timeout scale."""
PROBE_TIMEOUT_S = 5.0
"""The timeout of one attempt of `started`, `ready` or a first request, before it is multiplied by the timeout scale."""
HELPER_DEADLINE_S = 20.0
POLL_S = 0.02

Stage = Literal["actions", "service", "leader", "members"]
"""A stage of the first start: setup actions succeed, a node serves, a leader exists, or member lists agree."""


class ConfiguredSystem(System):
    definition: Definition

    def __init__(self, definition: Definition) -> None:
        super().__init__(definition, marks_actions=True)
        self._config = definition.config
        self._is_initialised = False
        self._nodes: dict[str, ConfiguredNode] = {}
        self._peers: dict[str, NodePlan] = {}
        self._versions: dict[str, Definition] = {}
        """The version of each node's latest start."""
        self._statuses = StatusReader(definition, self._peers, self._nodes)

    @cached_property
    def _diagnosis(self) -> Diagnosis:
        return Diagnosis(self.definition, self._nodes, self._plan.settings.wait_factor)

    # Processes

    def _version_of(self, node: NodePlan) -> Definition:
        return node.version if isinstance(node.version, Definition) else self.definition

    def _fields(self, node: NodePlan, members: Sequence[str] = (), *, bootstrap: bool = False) -> Fields:
        is_first = bootstrap and node.name == self._plan.members[0]
        common = {**self._version_of(node).release.fields, **settings_fields(self._plan.settings)}
        common["bootstrap"] = str(is_first).lower()
        return template_fields(node, self._peers, members or self._plan.members, self._config, common)

    def start(
        self, node: NodePlan, cluster: Plan, *, peers: Mapping[str, NodePlan], bootstrap: bool, stream: logging.Handler
    ) -> ConfiguredNode:
        version = self._version_of(node)
        version.fetch(lambda _: None)
        self._plan = cluster
        self._peers |= peers
        timeout_s = UP_DEADLINE_S * cluster.settings.wait_factor
        self._await_earlier_roles(node, timeout_s)
        first, *others = version.commands_of(node.name)
        members = cluster.members
        if self.definition.joins_before_start and not bootstrap:
            first = f"{first} {self._config.join_arguments}"
            members = self._members_with(node)
        config = replace(self._config_of(version, node), command=[first, *others])
        fields = self._fields(node, members, bootstrap=bootstrap)
        previous = self._versions.get(node.name, version)
        self._versions[node.name] = version
        previous_fields = {**fields, **previous.release.fields}
        previous_files = self._config_of(previous, node).files
        try:
            for name, text in config.files.items():
                old = fill(previous_files.get(name, text), previous_fields)
                update_config_file(node.folder, name, old=old, new=fill(text, fields))
            running = ConfiguredNode(self.definition, config, node, fields, stream, self.traffic, timeout_s)
        except PrepareError as error:
            raise self.definition.error_at("prepare", str(error)) from None
        except UserError as error:
            raise self.definition.error_at("command", str(error)) from None
        self._nodes[node.name] = running
        if self._is_initialised:
            running.is_forming = False
            running.begin_started_action(PROBE_TIMEOUT_S * cluster.settings.wait_factor)
        return running

    def _await_earlier_roles(self, node: NodePlan, timeout_s: float) -> None:
        """Wait for the roles that must start before this node. A timeout raises DidNotStartError at its first start.

        Later, one node of each role is enough, because a fault may keep the others from starting.
        """
        role = self._config.roles.get(node.role)
        if role is None:
            return
        is_first_start = node.name not in self._nodes
        deadline_s = freezes.awake_s() + timeout_s
        for awaited in role.awaited_roles:
            while starting := self._starting_nodes(awaited, needs_all=is_first_start):
                if is_first_start and (mistake := self.why_misconfigured()):
                    raise DidNotStartError(mistake)
                if freezes.awake_s() < deadline_s:
                    time.sleep(POLL_S)
                elif is_first_start:
                    why = self.why_misconfigured(has_timed_out=True) or starting[0].why_not_ready()
                    raise DidNotStartError(f"{node.name} waited {timeout_s:g} s for {starting[0].name} to start: {why}")
                else:
                    return

    def _starting_nodes(self, role: str, *, needs_all: bool) -> list[ConfiguredNode]:
        """Return the role's running nodes that are not ready yet. Without `needs_all`, return [] once any is ready."""
        of_role = [node for node in self._nodes.values() if node.plan.role == role]
        running = [node for node in of_role if node.process.alive and not node.process.paused]
        starting = [node for node in running if not node.is_ready()]
        return starting if needs_all or starting == running else []

    @contextlib.contextmanager
    def running_helpers(self, node: NodePlan) -> Iterator[Callable[[], Iterable[str]]]:
        """Run the config's auxiliary programs during the block. Raises UserError if their ports do not open in time."""
        definition = self.definition
        definition.fetch(lambda _: None)  # In a new process, this finds the release's folder.
        fields = definition.release.fields | node_fields(node, {node.name: node})
        where = definition.at("helpers", "a helper")
        node.shared.mkdir(parents=True, exist_ok=True)
        env = inherited_environment(definition.config, fields)
        log = node.shared / "helpers.log"
        with contextlib.ExitStack() as stops:
            helpers = []
            for command in definition.config.helpers:
                program, *_ = fill_command(command, fields)
                argv = build_argv(command, definition.folder, fields)
                process = launch_program(argv, env=env, output=log, name="helper", folder=definition.folder)
                stops.callback(process.kill)
                helpers.append((program, process))

            def exits() -> list[str]:
                return [
                    f"{where}: {name} exited with status {helper.exit_code}; keep it in the foreground, and see {log}"
                    for name, helper in helpers
                    if not helper.alive
                ]

            deadline_s = freezes.awake_s() + HELPER_DEADLINE_S
            while closed := [name for name, address in node.helper_ports.items() if not host.is_listening(address)]:
                if exited := exits():
                    raise UserError(exited[0])
                if freezes.awake_s() > deadline_s:
                    raise UserError(f"{where}: nothing listens at {{{closed[0]}}}; see {log}")
                time.sleep(POLL_S)
            yield exits

    def _config_of(self, version: Definition, node: NodePlan) -> SystemConfig:
        """Return the node's config in `version`. A version without config lines of its own keeps those of the first."""
        return (version.config if version.has_config_lines else self._config).for_node(node.name)

    def launch_settings(self, node: NodePlan) -> NodeLaunch:
        version = self._version_of(node)
        fields = self._fields(node)
        config = self._config_of(version, node)
        commands = [build_argv(command, version.folder, fields) for command in version.commands_of(node.name)]
        variables = {f"${name}": text for name, text in config.env.items() if name != "PATH"}
        texts = {name: fill(text, fields) for name, text in (variables | config.files).items()}
        texts["arguments"] = " ".join(word for _, *arguments in commands for word in arguments)
        programs = [Path(command[0]) for command in commands]
        return NodeLaunch(version.name, self.definition.folder / fields["release"], programs, texts)

    def _members_with(self, node: NodePlan) -> tuple[str, ...]:
        """Return the member list with which a joining node starts, including the node itself.

        Queries the peers only if the node has no data. Falls back to the initial members.
        """
        if not node.data.exists():
            statuses = [self.status(peer) for peer in self._peers.values() if peer.name != node.name]
            members = members_of(status for status in statuses if status and node.name in status.members)
            if members:
                return tuple(members)
        return tuple(dict.fromkeys((*self._plan.members, node.name)))

    def stop(self, node: NodePlan) -> bool:
        if "stop" not in self.definition.actions or node.name in self.definition.without_clients:
            return False
        timeout_s = ACTION_TIMEOUT_S * self._plan.settings.wait_factor
        return self._nodes[node.name].request_stop(timeout_s)

    @property
    def has_own_stacks(self) -> bool:
        return "stacks" in self.definition.actions

    def stacks(self, node: NodePlan) -> str | None:
        if not self.has_own_stacks:
            return None
        try:
            text = self._nodes[node.name].perform(self.definition.actions["stacks"], STACKS_TIMEOUT_S)
        except (CallError, UserError) as error:
            raise NoStacksError(f"the action `stacks` failed: {error}; correct it") from error
        return text.decode(errors="replace") if isinstance(text, bytes) else str(text)

    @property
    def started_nodes(self) -> Mapping[str, ConfiguredNode]:
        """The latest process of each node that has started."""
        return self._nodes

    def is_ready(self, node: NodePlan) -> bool:
        return node.name in self._nodes and self._nodes[node.name].is_ready()

    def why_not_ready(self, node: NodePlan) -> str | None:
        running = self._nodes.get(node.name)
        return running.why_not_ready() if running else None

    def why_exited_early(self, node: NodePlan) -> str | None:
        earlier_roles = itertools.takewhile(lambda role: role != node.role, self._config.roles)
        for role in earlier_roles:
            if self._starting_nodes(role, needs_all=True):
                return f'it exited before the role {role} had started; if it needs that role, add after = "{role}"'
        return None

    def why_misconfigured(self, *, has_timed_out: bool = False) -> str | None:
        if not self._nodes:
            return None
        mistake = self._diagnosis.likely_mistake() if has_timed_out else self._diagnosis.find_mistake()
        return mistake or None

    def form_cluster(self, stages: Collection[Stage] = ()) -> Iterator[str]:
        """Initialise a new cluster, and retry the readiness checks in `stages` until they pass. Yield each failure.

        By default, a cluster has formed once it serves requests or, without a workload, once its nodes list each other.
        """
        if not stages:
            has_workload = not self.definition.why_unsupported("workload")
            stages = ("actions", "service", "leader") if has_workload else ("actions", "leader", "members")
        for probe in self._probes(stages):
            while reason := probe():
                self._diagnosis.last_reason = reason
                yield reason
        if "leader" in stages:
            for node in list(self._nodes.values()):
                node.is_forming = False

    def initialise(self) -> Iterator[str]:
        return self.form_cluster(["actions"])  # The unrecorded probe could take the test's message from a queue.

    def _probes(self, stages: Collection[Stage]) -> Iterator[Callable[[], str | None]]:
        """Yield a new cluster's setup steps and readiness checks. Each returns a problem, or None once it succeeds.

        Take the next step only after the previous one has succeeded, because the code between them acts on the nodes.
        """
        definition = self.definition
        members = [node for node in self._plan.members if node not in definition.without_clients]
        factor = self._plan.settings.wait_factor
        timeout_s = PROBE_TIMEOUT_S * factor
        why_action_fails = partial(probes.why_action_fails, definition, self._nodes)
        if not self._is_initialised:
            if "init" in definition.actions:
                yield partial(why_action_fails, "init", members[0], UP_DEADLINE_S * factor)
            self._is_initialised = True
            for running in list(self._nodes.values()):
                running.begin_started_action(timeout_s)
            for running in list(self._nodes.values()):
                yield partial(probes.why_started_action_is_pending, definition, running)
        if "actions" in stages and "ready" in definition.actions:
            yield from (partial(why_action_fails, "ready", node, timeout_s) for node in members)
        workloads = supported_workloads(definition)
        if "service" in stages and workloads:
            connections = {node: self.connect(self._peers[node], self._peers, timeout_s) for node in members}
            if workloads[0].name == OWN:  # Only connect to each node: any request of the user's could change the state.
                yield from (partial(probes.why_no_connection, node, connections[node]) for node in members)
            yield partial(probes.why_no_service, definition, connections, workloads[0], self.readiness_operations)
        if "leader" in stages and "leader" in definition.defined_names:
            has_written = bool(workloads) and workloads[0].write is not None
            yield lambda: probes.why_no_leader(definition, self._poll(self._plan.members), self._nodes, has_written)
        if "members" in stages and not definition.why_unsupported("members"):
            yield lambda: probes.why_not_listed(definition, self._poll(members), self._nodes)

    def _poll(self, nodes: Sequence[str]) -> dict[str, NodeStatus | None]:
        return {node: self.status(self._peers[node]) for node in nodes}

    # Client requests

    def connect(self, node: NodePlan, peers: Mapping[str, NodePlan], timeout_s: float) -> ConfiguredConnection:
        client = self.definition.client
        functions = FunctionConnection(client, node.proxy, self._fields(node), timeout_s) if client else None
        tls = self._tls(node)
        http = HttpClient(node.proxy, timeout_s, tls.context if tls else None)
        return ConfiguredConnection(self._config, http, functions, partial(self._administer, node.name, timeout_s))

    def _tls(self, node: NodePlan) -> Tls | None:
        table = self._config.tls
        return None if table is None else Tls.of(table, self.definition.folder, self._fields(node))

    def _administer(self, node: str, timeout_s: float, request: AdminRequest) -> Response:
        """Run the config's action for an admin request on `node`. Raises UnsupportedError if the config has none."""
        reason = self.definition.why_unsupported(request.function)
        if reason is not None:
            raise UnsupportedError(reason)
        if node not in self._nodes:
            return Response(Outcome.FAILED, f"{node} has not started")
        name = request.function
        target = None
        key = None
        if isinstance(request, Perform):
            name = require_known("operation", request.name, self.definition.operations)
        elif isinstance(request, Transfer):
            any_other = next((other for other in self._plan.members if other != node), node)
            target = require_known("node", request.to or any_other, self._peers)
            key = self._shard_key(request.key)
        elif isinstance(request, Join | Leave):
            target = require_known("node", request.node, self._peers)
        fields = node_fields(self._peers[target], self._peers) if target else None
        try:
            self._nodes[node].perform(self.definition.actions[name], timeout_s, fields, key)
        except CallError as error:
            return error.response
        return Response(Outcome.OK, result=target if isinstance(request, Transfer) else None)

    def close_idle_connections(self, node: str) -> None:
        if running := self._nodes.get(node):
            running.close_idle_connections()

    def examples(self, node: NodePlan) -> Sequence[str]:
        templates = self._config.http_requests
        tls = self._tls(node)
        tls_options = tls.curl_options(node.listen, node.external.host) if tls and templates else []
        commands = [
            curl_command(self._config, node.external, request, tls_options)
            for request in (Put("greeting", "hello"), Get("greeting", Freshness.LINEARIZABLE))
            if request.function in templates
        ]
        return commands or [f"clients reach {node.name} at {node.external}"]

    # Node status

    def status(self, node: NodePlan, key: str = DEFAULT_KEY) -> NodeStatus | None:
        shard_key = self._shard_key(key)
        return self._statuses.read(node.name, self._plan.members, shard_key) if self.is_ready(node) else None

    def _shard_key(self, key: str) -> str | None:
        return (key or DEFAULT_KEY) if self.definition.is_sharded else None

    def why_status_unreadable(self, node: str) -> str | None:
        running = self._nodes.get(node)
        return running.status_error if running and running.status_error else None

    def digest(self, node: NodePlan, index: int) -> str | None:
        if "digest" not in self.definition.functions:
            return None
        try:
            digest = self._nodes[node.name].invoke("digest", [index])
        except CallError as error:
            raise NoDigestError(str(error)) from error
        return None if digest is None else str(digest)

    # Data files

    def data_files(self, node: NodePlan) -> Mapping[str, list[Path]]:
        patterns = self._config.data_files.items()
        return {kind: [path for path in node.data.glob(pattern) if path.is_file()] for kind, pattern in patterns}
