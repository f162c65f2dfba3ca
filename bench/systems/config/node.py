"""One running node of a configured system: its files, programs and actions."""

import contextlib
import glob
import logging
import queue
import re
import socket
import threading
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from bench.core.operations import Outcome
from bench.core.secrets import Secrets, of_arguments, of_variables
from bench.systems.config.definition import Definition
from bench.systems.config.functions import CallError, FunctionConnection
from bench.systems.config.http import REDIRECTIONS, SUCCESSFUL
from bench.systems.config.queries import Queries
from bench.systems.config.releases import build_argv, inherited_environment
from bench.systems.config.schema import LeaderAction, NodeAction, SystemConfig, as_list
from bench.systems.config.templates import Fields, fields_in, fill, fill_table
from bench.systems.config.tls import HandshakeErrors, Tls, address_of, request_url
from bench.systems.direct_traffic import DirectTraffic
from bench.systems.program import MAX_LINE_CHARS, ProgramProcess
from bench.systems.protocol import NodePlan
from bench.systems.sessions import ThreadLocalSession
from faults import freezes
from faults.disk.own_files import OwnFiles, is_inside
from faults.errors import UserError
from faults.host import host
from faults.links import Address
from faults.network.http_client import HttpResponse
from faults.processes import launcher
from faults.processes.managed import run_program, wipe
from faults.unpatched import time

QUERY_TIMEOUT_S = 1.0
"""The timeout of a status query, as `System.status` specifies."""
RETRY_S = 0.1
STOP_SIGN_S = 1.0
ADDRESS = re.compile(r"[\w.-]+:\d+")
LOCAL_URL = re.compile(r"http://(?P<address>127[.\d]+:\d+)(?P<path>/[^#]*)")
URL = re.compile(r"https?://[^/?]+")
"""A URL up to its path."""


def node_fields(node: NodePlan, peers: Mapping[str, NodePlan]) -> dict[str, str]:
    """Return the template fields that describe `node`, such as ``data``. `peers` has all nodes, in order."""
    ordinal = list(peers).index(node.name)
    fields = {"node": node.name, "n": str(ordinal + 1), "ordinal": str(ordinal)}
    fields |= {"data": str(node.data), "folder": str(node.folder)}
    addresses = {"client": node.listen, **node.ports, **node.helper_ports, "public": node.proxy}
    addresses |= {f"{name}.public": address for name, address in node.proxies.items()}
    for name, address in addresses.items():
        fields |= {name: str(address), f"{name}.host": address.host, f"{name}.port": str(address.port)}
    return fields | {"shared": str(node.shared), "role": node.role}


def template_fields(
    node: NodePlan, peers: Mapping[str, NodePlan], members: Sequence[str], config: SystemConfig, common: Fields
) -> dict[str, str]:
    """Return the values of all ``{fields}`` in the node's templates. Lists such as ``{peers}`` cover only `members`."""
    roles = config.node_roles
    by_node = {name: node_fields(peer, peers) for name, peer in peers.items()}
    of_cluster = dict(common)
    for name, own in by_node.items():
        of_cluster |= {f"{field}:{name}": value for field, value in own.items()}
    groups = {"": members}
    for role in config.roles:
        groups[f":{role}"] = [member for member in members if roles.get(member) == role]
    for suffix, group in groups.items():
        of_cluster[f"nodes{suffix}"] = ",".join(group)
        of_cluster[f"size{suffix}"] = str(len(group))
    fields = of_cluster | node_fields(node, peers)

    def add_list(list_name: str, items: Mapping[str, str], separator: str) -> None:
        for suffix, group in groups.items():
            listed = [name for name in group if name in items]
            others = [name for name in listed if name != node.name]
            for field, names in (("members", listed), ("peers", others)):
                texts = [items[name] for name in names]
                fields[f"{field}{list_name}{suffix}"] = separator.join(texts)
                fields[f"{field}{list_name}...{suffix}"] = " ".join(texts)

    templates = {name: config.for_node(name).each or str(peers[name].peer) for name in members}
    add_list("", {name: fill(templates[name], fields | by_node[name]) for name in members}, config.separator)
    for list_name, table in config.lists.items():
        needed = {field for field in fields_in(table.each) - of_cluster.keys() if ":" not in field}
        with_ports = [name for name in members if needed <= by_node[name].keys()]
        items = {name: fill(table.each, of_cluster | by_node[name]) for name in with_ports}
        add_list(f".{list_name}", items, table.separator)
    return fields


def _require_own(file: Path, home: Path) -> None:
    """Raise UserError if writing a config file would change a file outside `home`, the node's folder."""
    if not is_inside(file, home) or (file.exists() and file not in OwnFiles(home)):
        raise UserError(f"cannot write {file}: it is linked to a file outside the node's folder; use a copy instead")


def update_config_file(home: Path, name: str, old: str, new: str) -> None:
    """Update a node's config file after a version change, keeping the program's own edits if possible.

    `old` and `new` are the file's template as filled in for each version. `home` is the node's folder.
    """
    file = home / name
    if old == new or not file.exists():
        return
    _require_own(file, home)
    lines = file.read_text().split("\n")
    old_lines = old.split("\n")
    new_lines = new.split("\n")
    changes = {before: after for before, after in zip(old_lines, new_lines, strict=False) if before != after}
    replaceable = set(lines) - set(new_lines)
    if len(old_lines) == len(new_lines) and replaceable.issuperset(changes):
        file.write_text("\n".join(changes.get(line, line) for line in lines))
    else:
        file.write_text(new)


class PrepareError(UserError):
    """A command of a system config's `prepare` failed or timed out."""


class ConfiguredNode(ProgramProcess):
    """One run of a node's process, which the constructor starts. `config` has the overrides of the node's role.

    Raises UserError if a program is missing, or if a `prepare` command fails or exceeds `prepare_timeout_s`.
    """

    def __init__(
        self,
        definition: Definition,
        config: SystemConfig,
        plan: NodePlan,
        fields: Fields,
        stream: logging.Handler,
        traffic: DirectTraffic,
        prepare_timeout_s: float,
    ) -> None:
        folder = definition.folder
        self._definition = definition
        self.config = config
        self._tls = Tls() if config.tls is None else Tls.of(config.tls, folder, fields)
        self.handshake_errors = HandshakeErrors()
        self._traffic = traffic
        self.plan = plan
        self._fields = fields
        self._session = ThreadLocalSession()
        self._queries = Queries(QUERY_TIMEOUT_S)
        self._idle: queue.SimpleQueue[FunctionConnection] = queue.SimpleQueue()
        self.ready_check = fill(_ready_check(config), fields)
        self._has_started = False
        self.is_forming = True
        """Whether the cluster's first start is in progress. Only then is the log searched for setup mistakes."""
        self.started_action_error = ""
        """Why the `started` action has not succeeded yet, or ""."""
        self.last_query = ""
        """The result or error of the last status query, for error messages."""
        self.last_members = ""
        """The result or error of the last membership query."""
        self.status_error = ""
        """The client-side error of the last status query, if any."""
        self.wrong_path: tuple[str, str] | None = None
        """The action and an error message, if the last status response lacked the key of a plain JSON path."""
        self.claims_to_lead = False
        env = {name: fill(value, fields) for name, value in config.env.items()}
        self._env = inherited_environment(config, fields) | env
        commands = [build_argv(command, folder, fields) for command in config.commands]
        self.arguments = commands[0][1:]
        """The arguments of the node's first program."""
        argv = commands[0] if len(commands) == 1 else launcher.command_for(commands)
        self._prepare(prepare_timeout_s)
        literal = {name: glob.escape(value) for name, value in fields.items()}
        logs = [fill(pattern, literal) for pattern in config.log.files]
        self._log_wildcards = logs
        super().__init__(
            argv,
            name=plan.name,
            home=plan.folder,
            interceptor=plan.interceptor(plan.dial, logs, definition.guarded_ports(plan)),
            stream=stream,
            env=self._env,
            folder=folder / fill(config.working_folder, fields),
            on_lines=self._scan_lines,
            drops_old_output=True,
            log_files=logs,
        )

    def _prepare(self, timeout_s: float) -> None:
        """Create the node's folders and files, and run the `prepare` commands if the node has no data yet."""
        commands = [] if self.plan.data.exists() else as_list(self.config.prepare)
        for folder in self.plan.data, self.plan.shared:
            folder.mkdir(parents=True, exist_ok=True)
        for name, template in self.config.files.items():
            file = self.plan.folder / name
            if not file.exists():  # An existing file stays, because some programs store their role in it.
                _require_own(file, self.plan.folder)
                file.parent.mkdir(parents=True, exist_ok=True)
                file.touch(mode=0o600)
                file.write_text(fill(template, self._fields))
        for command in commands:
            try:
                self._run(command, self._fields, timeout_s)
            except (CallError, UserError) as error:
                # The next start must run `prepare` again.
                if is_inside(self.plan.data, self.plan.folder):
                    wipe(self.plan.data, self.plan.folder)
                else:
                    self.plan.data.unlink()
                raise PrepareError(f"`prepare` failed on {self.plan.name}: {error}") from error

    def logs_and_config_files(self) -> list[Path]:
        """Return the node's files that the system config names in `log.files` and `files`."""
        folder = self.plan.folder
        names = list(self.config.files)
        for wildcard in self._log_wildcards:
            names += glob.glob(wildcard, root_dir=folder, recursive=True)  # noqa: PTH207
        return [folder / name for name in names]

    # Actions

    def perform(
        self, action: NodeAction, timeout_s: float | None = None, target: Fields | None = None, key: str | None = None
    ) -> Any:
        """Run `action` on this node, bypassing the proxies, and return a function's result or the output as bytes.

        Raises CallError if the action fails or times out, and UserError for a mistake in the system config.

        `target` has the template fields of the node that joins, leaves or takes over, and `key` selects a shard.
        Without `timeout_s`, the action counts as a status query, and times out after `QUERY_TIMEOUT_S`.
        """
        if action.client:
            arguments = [argument for argument in (target, key) if argument is not None]
            return self.invoke(action.client, arguments, timeout_s)
        fields = dict(self._fields)
        if target:
            fields |= {f"{name}:target": value for name, value in target.items()}
        if key is not None:
            fields["key"] = key
        if action.command:
            return self._run(action.command, fields, timeout_s or QUERY_TIMEOUT_S)
        if timeout_s is None:
            return self._queries.run(action.path, lambda: self._request(action, fields, QUERY_TIMEOUT_S))
        return self._request(action, fields, timeout_s or QUERY_TIMEOUT_S)

    def request_stop(self, timeout_s: float) -> bool:
        """Run the action `stop`, and return whether the node is shutting down. If not, it should get SIGTERM at once.

        Many servers close the connection instead of responding, and SIGTERM could cut their shutdown short. A command
        such as curl then only fails, so after a failure the node has `STOP_SIGN_S` to close one of its ports.
        """
        before = set(self.listeners())
        try:
            self.perform(self._definition.actions["stop"], timeout_s)
        except CallError as error:
            if _was_disconnected(error):
                return True
            self._log(f"did not stop on request: {error}", logging.WARNING)
            return bool(freezes.poll(lambda: not before.issubset(self.listeners()), STOP_SIGN_S))
        return True

    def _connect(self, timeout_s: float) -> FunctionConnection:
        assert self._definition.client is not None
        return FunctionConnection(self._definition.client, self.plan.listen, self._fields, timeout_s)

    def invoke(self, function: str, arguments: Sequence[object] = (), timeout_s: float | None = None) -> Any:
        """Call a function of the client file on this node, bypassing the proxies, and return its result.

        Raises CallError on failure or after `timeout_s` (by default `QUERY_TIMEOUT_S`), and UserError for a bug.
        """
        if timeout_s is not None:
            with self._traffic.action(self.name), contextlib.closing(self._connect(timeout_s)) as connection:
                return connection.invoke(function, *arguments)
        return self._queries.run(function, lambda: self._query(function, arguments))

    def _query(self, function: str, arguments: Sequence[object]) -> Any:
        try:
            connection = self._idle.get_nowait()
        except queue.Empty:
            connection = self._connect(QUERY_TIMEOUT_S)
        try:
            with self._traffic.action(self.name):
                return connection.invoke(function, *arguments)
        finally:
            self._idle.put(connection)

    def _run(self, command: str, fields: Fields, timeout_s: float) -> bytes:
        argv = build_argv(command, self._definition.folder, fields)
        try:
            done = run_program(argv, env=self._env, folder=self._definition.folder, timeout_s=timeout_s)
        except OSError as error:
            raise CallError(str(error)) from error
        if done.returncode:
            output = (done.stderr or done.stdout).decode(errors="replace")
            secrets = Secrets(of_variables(self._env) | of_arguments(argv))
            last_line = secrets.hide(output).strip().rpartition("\n")[2]
            raise CallError(f"{Path(argv[0]).name} exited with status {done.returncode}: {last_line or 'no output'}")
        return done.stdout

    def _request(self, action: NodeAction, fields: Fields, timeout_s: float) -> bytes:
        path = fill(action.path, fields)
        body = fill_table(action.body, fields)
        url = self._url(path)
        try:
            with self._traffic.action(self.name):
                response = self._send(action.method, url, body, timeout_s)
        except OSError as error:
            raise CallError(f"{url}: {type(error).__name__}") from error
        # Many systems report "no leader" with an error status.
        if response.status_code not in SUCCESSFUL and type(action) is not LeaderAction:
            outcome = Outcome.FAILED if response.status_code in REDIRECTIONS else Outcome.UNKNOWN
            raise CallError(f"{url}: status {response.status_code}", outcome)
        return response.content

    def _url(self, path: str) -> str:
        return path if "://" in path else f"{self.config.scheme}://{self.plan.listen}{path}"

    def _send(self, method: str, url: str, body: object, timeout_s: float) -> HttpResponse:
        if url.startswith("https://"):
            return request_url(self._tls, method, url, body, timeout_s)
        if method == "GET" and body is None and (local := LOCAL_URL.fullmatch(url)):
            # Statuses are polled, and `requests` takes ten times the CPU time.
            quick = self._session.client(Address.parse(local["address"]), timeout_s).request(method, local["path"])
            if quick.status_code not in REDIRECTIONS:
                return quick
        response = self._session.requests.request(method, url, json=body, timeout=timeout_s)
        return HttpResponse(response.status_code, response.content)

    def http_endpoints(self) -> Iterator[tuple[Address, Tls | None]]:
        """Yield each address of the node that gets HTTP requests from the bench, with its TLS settings or None."""
        config = self.config
        paths = []
        if self.name not in config.without_clients:
            paths += [action.path for action in config.actions.values() if action.path]
            paths += ["/" for _ in config.http_requests]
        urls = [*map(self._url, paths), self.ready_check]
        for origin in dict.fromkeys(match[0] for match in map(URL.match, urls) if match):
            with contextlib.suppress(UserError, OSError):  # The URL may be that of an action's target.
                address = address_of(fill(origin, self._fields))
                if address in self.plan.ports.values():
                    yield address, self._tls if origin.startswith("https") else None

    # Startup and exit

    def _scan_lines(self, lines: Sequence[str]) -> None:
        if self.is_forming:  # Scanning a very long line would block the node.
            self.handshake_errors.scan([line[:MAX_LINE_CHARS] for line in lines])
        if not (self._has_started or self._is_polled) and any(self.ready_check in line for line in lines):
            self._has_started = True

    @property
    def _is_polled(self) -> bool:
        """Whether the bench polls a URL or port to see that the node has started, instead of reading its log."""
        return bool(URL.match(self.ready_check) or ADDRESS.fullmatch(self.ready_check))

    def has_started(self) -> bool:
        if not self._has_started and self._is_polled:
            with contextlib.suppress(OSError, CallError):
                if URL.match(self.ready_check):
                    self.perform(NodeAction(path=self.ready_check))
                else:
                    socket.create_connection(Address.parse(self.ready_check), timeout=QUERY_TIMEOUT_S).close()
                self._has_started = True
        return self._has_started

    def is_ready(self) -> bool:
        return self.has_started() and not self.started_action_error

    def begin_started_action(self, timeout_s: float) -> None:
        """Retry the config's post-start action, `started`, in a thread. The node is not ready until that succeeds."""

        def repeat() -> None:
            while self.started_action_error and self.process.alive:
                try:
                    if self.has_started():
                        self.perform(self._definition.actions["started"], timeout_s)
                        self.started_action_error = ""
                except (CallError, UserError) as error:
                    self.started_action_error = f"{error}, in the action `started`"
                time.sleep(RETRY_S)

        if "started" in self._definition.actions:
            self.started_action_error = "the action `started` has not returned"
            threading.Thread(target=repeat, name=f"started-{self.name}", daemon=True).start()

    def why_not_ready(self) -> str:
        if self.started_action_error and self.has_started():
            return self._definition.at_action("started", self.started_action_error)
        if self._has_started:
            return self.last_query
        if not self._is_polled:
            return f"its log does not contain {self.ready_check!r}"
        listens = ", ".join(map(str, self.listeners())) or "no address"
        return f"nothing responds at {self.ready_check}; it listens at {listens}"

    def listeners(self) -> list[Address]:
        """Return the addresses at which the node's processes listen for TCP."""
        sockets = host.open_sockets(self.process.pids(), ["TCP"])
        return sorted(Address(local.host or "0.0.0.0", local.port) for _, local, remote in sockets if remote is None)

    def is_given_port(self, port: str) -> bool:
        """Return whether the config passes the port to the node: as a field in its command, environment or files."""
        config = self.config
        formats = [config.each, *(table.each for table in config.lists.values())]
        templates = (config.command, config.prepare, config.env, config.files, formats)
        return any(field.removesuffix(".port") in _field_names(config, port) for field in fields_in(templates))

    def close_idle_connections(self) -> None:
        with contextlib.suppress(queue.Empty):
            while True:
                self._idle.get_nowait().close()

    def drain_log(self) -> None:
        self.close_idle_connections()
        self._session = ThreadLocalSession()  # A client closes with its last reference.
        super().drain_log()
        advice = self._definition.config_advice("correct log.files")
        for pattern in self._log_files.unmatched:
            self._log(f"wrote no log file {pattern}; {advice}", logging.WARNING)


def _was_disconnected(error: BaseException | None) -> bool:
    """Return whether the error, or one of its causes, says that the peer has closed an open connection."""
    if error is None or isinstance(error, ConnectionRefusedError):
        return False
    return isinstance(error, ConnectionError | EOFError) or _was_disconnected(error.__cause__ or error.__context__)


def _ready_check(config: SystemConfig) -> str:
    """Return the template of the address, URL or log text that shows a node has started. The default is a port."""
    if config.ready and isinstance(config.ready, str):
        return config.ready
    fields = fields_in((config.command, config.prepare, config.env, config.files))
    client_port = config.first_port_for("clients")
    is_given = any(re.split("[.:]", field)[0] in _field_names(config, client_port) for field in fields)
    return "{" + (client_port if is_given else config.first_port_for("peers")) + "}"


def _field_names(config: SystemConfig, port: str) -> list[str]:
    """Return the names that templates use for `port`: its own, and usually "client" for the main client port."""
    has_alias = "client" not in config.ports and port == config.first_port_for("clients")
    return [port, "client"] if has_alias else [port]
