"""The rules for a system config that the types of its keys cannot express, such as which fields a key may use."""

import re
import shlex
from collections.abc import Iterable, Iterator
from difflib import get_close_matches
from operator import attrgetter
from pathlib import Path

import jmespath
import msgspec

from bench.core.body import MAX_NODES
from bench.core.case import Settings
from bench.systems.config import schema
from bench.systems.config.schema import ACTIONS, GUARANTEES, LISTS, WITHOUT_LOCAL_READS, SystemConfig
from bench.systems.config.templates import fields_in, settings_fields
from bench.workloads import FUNCTIONS
from faults.errors import UserError
from faults.kinds.base import ANY, ROLES

FIELDS = ("node", "n", "ordinal", "role", "size", "data", "folder", "shared", "release", "python", "bootstrap")
"""A node's template fields, besides its addresses and the options. docs/reference/system-config.md has them."""
NAMED_LIST = re.compile(r"(?:peers|members)\.(\w+)(?:\.\.\.)?")
"""A field such as ``peers.http``. The group is the name of its list."""
PLACEHOLDER = "TODO: "
"""The beginning of a value that `init` leaves to the user. The rest says what to write."""
Problems = Iterator[tuple[str, str]]
"""The key at which each problem is, and its description."""


class ValidatedConfig(SystemConfig, frozen=True, kw_only=True):
    """A system config that raises UserError for its first problem when it is created, or copied with changes."""

    def __post_init__(self) -> None:
        self.first_port_for("clients")
        for location, problem in self._problems():
            raise UserError(f"at {location}: {problem}")

    def _problems(self) -> Problems:
        yield from self._placeholders()
        yield from self._template_problems()
        yield from self._command_problems()
        yield from self._path_problems()
        yield from self._request_problems()
        yield from self._role_problems()
        yield from self._name_problems()
        if self.tls is not None and self.tls.key and not self.tls.cert:
            yield "tls.key", "there is no certificate for this key; add tls.cert"
        if self.join_arguments is not None:
            yield from self._join_problems()

    def _node_fields(self) -> list[str]:
        public = [f"{name}.public" for name, use in self.all_ports.items() if "clients" in use]
        ports = dict.fromkeys((*self.all_ports, "client"))
        return [*FIELDS, *_addresses([*ports, "public", *public]), *self.options]

    def _fields_by_key(self) -> dict[str, list[str]]:
        """Return the ``{fields}`` that each config key may use, such as "key" and "value" for "put"."""
        own = self._node_fields()
        lists = self.list_fields
        keys_of_nodes = ("arguments", "config", "prepare", "join_arguments", "env", "files", "operations", *ACTIONS)
        return {
            **{key: [*own, *lists] for key in keys_of_nodes},
            **{key: [*own, *lists, "arguments..."] for key in ("command", "roles")},
            "helpers": ["shared", "release", "python", *self.options, *_addresses(self.helper_ports)],
            **{key: [*own, *lists, "key"] for key in ("leader", "transfer")},
            **dict.fromkeys(("each", "lists", "tls", "log.files"), own),
            "install": ["version", "release", "python", "conda", "go", "mvn"],
            **{key: ["release", "python", *self.options] for key in ("probe", "version")},
            **{key: list(self.options) for key in GUARANTEES},
            "get": ["key"],
            "put": ["key", "value"],
            "cas": ["key", "value", "expected"],
        }

    def _placeholders(self) -> Problems:
        texts = {"command": self.commands[0]}
        for name, table in (("put", self.put), ("get", self.get), ("members", self.members)):
            if table is not None:
                texts[f"{name}.path"] = table.path
        for location, text in texts.items():
            if text.startswith(PLACEHOLDER):
                yield location, f"this is still a TODO; replace it with {text.removeprefix(PLACEHOLDER)}"

    def _template_problems(self) -> Problems:
        for location, names in self._fields_by_key().items():
            templates = msgspec.to_builtins(attrgetter(location)(self))
            for field in sorted(fields_in(templates)):
                valid = list(names)
                if "node" in names:
                    valid.extend(settings_fields(Settings()))
                name, _, role = field.partition(":")
                if name in (*self.list_fields, "size") and role not in ("", *self.roles):
                    yield location, f"there is no role `{role}`; there are {', '.join(self.roles) or 'none'}"
                if name not in valid:
                    if "peers" in valid and (named := NAMED_LIST.fullmatch(name)):
                        yield location, self._unknown_list(field, named[1])
                    suggestions = get_close_matches(field, valid) or names
                    choices = ", ".join(f"{{{suggestion}}}" for suggestion in suggestions)
                    yield location, f"there is no field {{{field}}}; try {choices}, or double literal braces"
        all_fields = [*self._node_fields(), *LISTS]
        for table in ("options", "ports"):
            for name in getattr(self, table):
                if all_fields.count(name) > 1:
                    yield f"{table}.{name}", f"there is already a field {name}; choose another name"

    def _unknown_list(self, field: str, name: str) -> str:
        advice = f'add [lists.{name}] with each = "...", the text for one node'
        for similar in get_close_matches(name, self.lists, n=1):
            advice = f"try {{{field.replace(f'.{name}', f'.{similar}', 1)}}}"
        return f"there is no list for {{{field}}}; {advice}"

    def _command_problems(self) -> Problems:
        optional = {f"{name}.command": action.command for name, action in self.actions.items()}
        optional |= {key: getattr(self, key) for key in ("arguments", "install", "probe", "join_arguments")}
        each_role_has_one = self.roles and all(role.command for role in self.roles.values())
        if not self.command and not each_role_has_one:
            yield "roles" if self.roles else "command", "there is no `command`; set it to the command of one node"
        commands = [("command", command) for command in self.commands]
        commands += [(location, command) for location, command in optional.items() if command]
        commands += [("helpers", helper) for helper in self.helpers]
        for prepare in (self.prepare, *(role.prepare for role in self.roles.values())):
            commands += [("prepare", command) for command in schema.as_list(prepare)]
        for location, command in commands:
            try:
                if not shlex.split(command):
                    yield location, "the command is empty"
            except ValueError as error:
                yield location, str(error)

    def _path_problems(self) -> Problems:
        for name, table in (self.http_requests | self.actions).items():
            for path in table.paths.values():
                try:
                    jmespath.compile(schema.to_jmespath(path))
                except jmespath.exceptions.JMESPathError:
                    yield name, f'`{path}` is not a JMESPath expression; write a[0].b, and quote odd names: a."b-c"'
        roles = {f"roles.{name}": role.files for name, role in self.roles.items()}
        for key, paths in {"files": self.files, "data_files": self.data_files.values(), **roles}.items():
            for file in map(Path, paths):
                if file.is_absolute() or ".." in file.parts:
                    yield key, f"`{file}` is outside the node's folder; use a relative path"

    def _request_problems(self) -> Problems:
        if not self.client:  # A client file may have the other function.
            if self.put and not self.get:
                yield "put", "there is no [get], which the checks need; add it"
            if self.get and not self.put:
                yield "get", "there is no [put], which the checks need; add it"
        if self.cas and not self.get:
            yield "cas", "there is no [get], which the checks need; add it"
        if self.cas is not None and self.get is not None and not self.get.index:
            yield "get", "a [cas] needs the index of a key; set index to its JSON path"
        for name, action in self.actions.items():
            if action.sources > 1 or not (action.sources or self.client):
                yield name, "set one of path, command and client"
            if action.client and not self.client:
                yield name, 'there is no client file; add client = "client.py" at the top'

    def _role_problems(self) -> Problems:
        earlier = set[str]()
        total_count = sum(role.count for role in self.roles.values())
        for name, role in self.roles.items():
            if role.count < 1 or total_count > MAX_NODES:
                yield f"roles.{name}.count", f"give each role a node, and all roles at most {MAX_NODES} nodes"
            for awaited in sorted(set(role.awaited_roles) - earlier):
                yield f"roles.{name}.after", f"there is no role `{awaited}` above this one; list roles as they start"
            earlier.add(name)
        if self.roles and not any(role.clients for role in self.roles.values()):
            yield "roles", "clients connect to no role; remove one `clients = false`"
        if self.roles and self.nodes not in (1, len(self.node_roles)):
            yield "nodes", f"the roles have {len(self.node_roles)} nodes, not {self.nodes}; remove this key"

    def _name_problems(self) -> Problems:
        node_ports = self.all_ports.keys() - set(self.helper_ports)
        for name in self.fixed_ports.keys() - node_ports:
            yield "fixed_ports", f"no node has a port `{name}`; add it to [ports]"
        for name in sorted(self.choices.keys() - self.options.keys()):
            yield f"choices.{name}", f"there is no option `{name}`; there are {', '.join(self.options) or 'none'}"
        if isinstance(self.owner_only, tuple):
            for name in sorted(set(self.owner_only) - node_ports - self.roles.keys()):
                yield "owner_only", f"there is no port or role `{name}`; name one, or write true"
        for name in self.roles.keys() & {*ROLES, ANY}:
            yield f"roles.{name}", f"the name {name} is reserved; choose another name"
        for name in self.operations.keys() & {*ACTIONS, *FUNCTIONS, "connect", "close"}:
            yield f"operations.{name}", f"the name {name} is reserved; choose another name"
        nodes = self.node_roles or [f"n{number}" for number in range(1, MAX_NODES + 1)]
        for name in sorted(set(self.excluded_replicas) - {*nodes, *self.roles, *ROLES}):
            choices = ", ".join(("a node such as n3", *self.roles, *ROLES))
            yield "unsupported", f"`{WITHOUT_LOCAL_READS}{name}` names no node or role; name one of: {choices}"

    def _join_problems(self) -> Problems:
        if not (self.client or (self.join and self.leave)):
            yield "join_arguments", "this key needs [join] and [leave]; add them, or the functions join and leave"
        if self.removed_nodes not in ("", "may-exit"):
            yield "removed_nodes", "a node with join_arguments cannot run outside the cluster; remove one of the keys"


class InlineSystemConfig(ValidatedConfig, frozen=True, kw_only=True):
    """A system config given on the command line."""

    folder: str
    """The command's working directory."""


def _addresses(ports: Iterable[str]) -> list[str]:
    return [f"{name}{part}" for name in ports for part in ("", ".host", ".port")]
