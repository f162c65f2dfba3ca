"""One running node of a described system: its files, programs and actions."""

import contextlib
import glob
import logging
import os
import queue
import re
import shutil
import socket
import sys
import threading
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import psutil

from bench.core.operations import Outcome
from bench.systems.described.functions import CallError, ClientFile, FunctionConnection
from bench.systems.described.http import REDIRECTIONS, SUCCESSFUL, error_in
from bench.systems.described.queries import Queries
from bench.systems.described.schema import Action, Description, LeaderAction
from bench.systems.described.templates import fill, fill_command, fill_table
from bench.systems.direct_traffic import DirectTraffic
from bench.systems.program import ProgramProcess
from bench.systems.protocol import NodePlan
from bench.systems.sessions import ThreadLocalSession
from faults.errors import UserError
from faults.links import Address
from faults.processes import supervisor
from faults.processes.managed import run_program
from faults.unpatched import time

QUERY_TIMEOUT_S = 1.0
RETRY_S = 0.1
ADDRESS = re.compile(r"[\w.-]+:\d+")

Fields = Mapping[str, str]


def node_fields(node: NodePlan, peers: Mapping[str, NodePlan]) -> dict[str, str]:
    """Return the template fields that differ between nodes."""
    number = list(peers).index(node.name) + 1
    fields = {"node": node.name, "n": str(number), "data": str(node.data), "folder": str(node.folder)}
    addresses = {**node.ports, **node.helper_ports, "public": node.proxy}
    for name, address in addresses.items():
        fields |= {name: str(address), f"{name}.host": address.host, f"{name}.port": str(address.port)}
    return fields | {"shared": str(node.shared), "role": node.role}


def template_fields(
    node: NodePlan, peers: Mapping[str, NodePlan], members: Sequence[str], description: Description, common: Fields
) -> dict[str, str]:
    """Return all template fields of a node, including the `common` ones."""
    roles = description.node_roles
    fields = {**common, **node_fields(node, peers)}
    for name, peer in peers.items():
        fields |= {f"{field}:{name}": value for field, value in node_fields(peer, peers).items()}
    groups = {"": members} | {f":{role}": [it for it in members if roles.get(it) == role] for role in description.roles}
    for suffix, group in groups.items():
        fields |= {f"nodes{suffix}": ",".join(group), f"size{suffix}": str(len(group))}
        for field, names in {"members": group, "peers": [name for name in group if name != node.name]}.items():
            formats = ((description.for_node(name).each or str(peers[name].peer), peers[name]) for name in names)
            items = [fill(each, fields | node_fields(peer, peers)) for each, peer in formats]
            fields |= {f"{field}{suffix}": description.separator.join(items), f"{field}...{suffix}": " ".join(items)}
    return fields


def search_path(fields: Fields) -> str:
    """Return PATH for a node. It ends with the bench's virtual environment, which may not be activated."""
    return os.pathsep.join((fields["release"], *os.get_exec_path(), str(Path(sys.executable).parent)))


def find_program(program: str, folder: Path, fields: Fields) -> str:
    """Return the absolute path of a program in `folder` or on PATH. Raises UserError."""
    executable = shutil.which(folder / program if "/" in program else program, path=search_path(fields))
    if executable is None and "/" not in program:
        raise UserError(f"there is no program {program} on PATH")
    if executable is None:
        raise UserError(f"{folder / program} {'is not executable' if (folder / program).exists() else 'is not there'}")
    return str(Path(executable).absolute())


def follow_version(file: Path, old: str, new: str) -> None:
    """Change the lines of a file that depend on the version, and keep the program's own edits if possible."""
    if old == new or not file.exists():
        return
    lines, olds, news = file.read_text().split("\n"), old.split("\n"), new.split("\n")
    changes = {before: after for before, after in zip(olds, news, strict=False) if before != after}
    can_edit = len(olds) == len(news) and changes.keys() <= set(lines) - set(news)
    file.write_text("\n".join(changes.get(line, line) for line in lines) if can_edit else new)


class DescribedNode(ProgramProcess):
    """One incarnation of a node, whose programs run in `folder`. Raises UserError."""

    def __init__(
        self,
        description: Description,
        folder: Path,
        client: ClientFile | None,
        plan: NodePlan,
        fields: Fields,
        stream: logging.Handler,
        traffic: DirectTraffic,
    ) -> None:
        self._traffic = traffic
        self._folder, self._client, self._plan, self._fields = folder, client, plan, fields
        self._session = ThreadLocalSession()
        self._queries = Queries(QUERY_TIMEOUT_S)
        self._idle: queue.SimpleQueue[FunctionConnection] = queue.SimpleQueue()
        self._started_sign, self._has_started = fill(_started_sign(description), fields), False
        self.why_unfinished = ""
        """Why the action after the start has not succeeded yet, or ""."""
        self.last_query = ""
        """The result or error of the last status query, for error messages."""
        env = {name: fill(value, fields) for name, value in description.env.items()}
        self._env = {**os.environ, "PATH": search_path(fields), **env}
        commands = [self._argv(command, fields) for command in description.commands]
        argv = commands[0] if len(commands) == 1 else supervisor.command_for(commands)
        for needed in plan.data, plan.shared:
            needed.mkdir(parents=True, exist_ok=True)
        files = {plan.folder / name: fill(text, fields) for name, text in description.files.items()}
        # Existing files stay, because some programs store their role in their configuration.
        for file in [file for file in files if not file.exists()]:
            file.parent.mkdir(parents=True, exist_ok=True)
            file.touch(mode=0o600)
            file.write_text(files[file])
        literal = {name: glob.escape(value) for name, value in fields.items()}
        logs = [fill(pattern, literal) for pattern in description.log.files]
        super().__init__(argv, node=plan, stream=stream, env=self._env, folder=folder, log_files=logs)

    def _argv(self, command: str, fields: Fields) -> list[str]:
        program, *arguments = fill_command(command, fields)
        return [find_program(program, self._folder, fields), *arguments]

    # Actions

    def perform(
        self, action: Action, timeout_s: float | None = None, target: Fields | None = None, key: str | None = None
    ) -> Any:
        """Return the function's result, or the output as bytes. Bypasses the links. Raises CallError and UserError.

        `target` has the fields of the node that joins, leaves or takes over, and `key` selects a shard.
        Omit `timeout_s` for a frequent query.
        """
        if action.client:
            return self.invoke(action.client, [it for it in (target, key) if it is not None], timeout_s)
        fields = {**self._fields, **{f"{name}:target": value for name, value in (target or {}).items()}}
        fields |= {} if key is None else {"key": key}
        if timeout_s is None and not action.command:
            return self._queries.run(action.path, lambda: self._request(action, fields, QUERY_TIMEOUT_S))
        return (self._run if action.command else self._request)(action, fields, timeout_s or QUERY_TIMEOUT_S)

    def _connect(self, timeout_s: float) -> FunctionConnection:
        """Return a connection that bypasses the links."""
        assert self._client is not None
        return FunctionConnection(self._client, self._plan.listen, self._fields, timeout_s)

    def invoke(self, function: str, arguments: Sequence[object] = (), timeout_s: float | None = None) -> Any:
        """Call a function of the client file, as `perform` does."""
        if timeout_s is not None:
            with self._traffic.action(self._plan.listen), contextlib.closing(self._connect(timeout_s)) as connection:
                return connection.invoke(function, *arguments)
        return self._queries.run(function, lambda: self._query(function, arguments))

    def _query(self, function: str, arguments: Sequence[object]) -> Any:
        try:
            connection = self._idle.get_nowait()
        except queue.Empty:
            connection = self._connect(QUERY_TIMEOUT_S)
        try:
            with self._traffic.action(self._plan.listen):
                return connection.invoke(function, *arguments)
        finally:
            self._idle.put(connection)

    def _run(self, action: Action, fields: Fields, timeout_s: float) -> bytes:
        argv = self._argv(action.command, fields)
        try:
            done = run_program(argv, env=self._env, folder=self._folder, timeout_s=timeout_s)
        except OSError as error:
            raise CallError(str(error)) from error
        if done.returncode:
            last_line = (done.stderr or done.stdout).decode(errors="replace").strip().rpartition("\n")[2]
            raise CallError(f"{Path(argv[0]).name} exited with status {done.returncode}: {last_line or 'no output'}")
        return done.stdout

    def _request(self, action: Action, fields: Fields, timeout_s: float) -> bytes:
        path, body = fill(action.path, fields), fill_table(action.body, fields)
        url = path if "://" in path else f"http://{self._plan.listen}{path}"
        try:
            with self._traffic.action(self._plan.listen):
                response = self._session.requests.request(action.method, url, json=body, timeout=timeout_s)
        except OSError as error:
            raise CallError(f"{url}: {type(error).__name__}") from error
        # Many systems report "no leader" with an error status.
        if response.status_code not in SUCCESSFUL and type(action) is not LeaderAction:
            outcome = Outcome.FAILED if response.status_code in REDIRECTIONS else Outcome.UNKNOWN
            raise CallError(f"{url}: status {response.status_code}", outcome)
        if problem := error_in(response.content, action.error):
            raise CallError(f"{url}: {problem}")
        return response.content

    # Startup and exit

    def _on_line(self, line: str) -> None:
        if self._started_sign in line and not self._is_polled:
            self._has_started = True
        super()._on_line(line)

    @property
    def _is_polled(self) -> bool:
        """Whether the start is detected over the network instead of in the log."""
        return self._started_sign.startswith("http://") or ADDRESS.fullmatch(self._started_sign) is not None

    def has_started(self) -> bool:
        if not self._has_started and self._is_polled:
            with contextlib.suppress(OSError, CallError):
                if self._started_sign.startswith("http://"):
                    self.perform(Action(path=self._started_sign))
                else:
                    socket.create_connection(Address.parse(self._started_sign), timeout=QUERY_TIMEOUT_S).close()
                self._has_started = True
        return self._has_started

    def begin_after_start(self, action: Action, timeout_s: float) -> None:
        """Repeat the action in the background until it succeeds or the node exits. See `why_unfinished`."""

        def repeat() -> None:
            while self.why_unfinished and self.process.alive:
                try:
                    if self.has_started():
                        self.perform(action, timeout_s)
                        self.why_unfinished = ""
                except (CallError, UserError) as error:
                    self.why_unfinished = f"{error}, in the action `started`"
                time.sleep(RETRY_S)

        self.why_unfinished = "the action `started` has not returned"
        threading.Thread(target=repeat, name=f"started-{self.name}", daemon=True).start()

    def why_not_ready(self) -> str:
        if self._has_started:
            return self.last_query
        if not self._is_polled:
            return f"it has not written {self._started_sign!r}"
        pids = self.process.pids()
        sockets = (tcp for tcp in psutil.net_connections("tcp") if tcp.pid in pids and tcp.status == psutil.CONN_LISTEN)
        listens = ", ".join(sorted(str(Address(*tcp.laddr)) for tcp in sockets if tcp.laddr)) or "no address"
        return f"nothing responds at {self._started_sign}; it listens at {listens}"

    def close_idle_connections(self) -> None:
        with contextlib.suppress(queue.Empty):
            while True:
                self._idle.get_nowait().close()

    def drain_log(self) -> None:
        self.close_idle_connections()
        super().drain_log()


def _started_sign(description: Description) -> str:
    """Return the address, URL or log text that shows that a node has started: by default, a port that it uses."""
    if description.ready and isinstance(description.ready, str):
        return description.ready
    client, peer = map(description.first_port_for, ("clients", "peers"))
    is_used = f"{{{client}" in f"{description.command}{description.env}{description.files}"
    return f"{{{client if is_used else peer}}}"
