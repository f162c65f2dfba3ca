"""The rules for a system config that the types of its keys cannot express, such as which fields a key may use."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator
from difflib import get_close_matches
from operator import attrgetter
from pathlib import Path
from typing import TYPE_CHECKING

import jmespath
import msgspec

from bench.core.body import MAX_NODES
from bench.core.case import Settings
from bench.systems.config.templates import fields_in, settings_fields
from bench.systems.config.vocabulary import ACTIONS, GUARANTEES, LISTS, WITHOUT_LOCAL_READS, as_list, to_jmespath
from bench.workloads import FUNCTIONS
from faults.errors import UserError
from faults.kinds.base import ANY, ROLES

if TYPE_CHECKING:
    from bench.systems.config.schema import SystemConfig

FIELDS = ("node", "n", "ordinal", "role", "size", "data", "folder", "shared", "release", "python", "bootstrap")
"""A node's template fields, besides its addresses and the options. docs/reference/system-config.md has them."""
PLACEHOLDER = "TODO: "
"""The beginning of a value that `init` leaves to the user. The rest says what to write."""
Problems = Iterator[tuple[str, str]]
"""The key at which each problem is, and its description."""


def validate(config: SystemConfig) -> None:
    """Raise UserError for the first problem of the config."""
    config.first_port_for("clients")
    for location, problem in _problems(config):
        raise UserError(f"at {location}: {problem}")


def _problems(config: SystemConfig) -> Problems:
    yield from _placeholders(config)
    yield from _template_problems(config)
    yield from _command_problems(config)
    yield from _path_problems(config)
    yield from _request_problems(config)
    yield from _role_problems(config)
    yield from _name_problems(config)
    if config.tls is not None and config.tls.key and not config.tls.cert:
        yield "tls.key", "there is no certificate for this key; add tls.cert"
    if config.join_arguments is not None:
        yield from _join_problems(config)


def _addresses(ports: Iterable[str]) -> list[str]:
    return [f"{name}{part}" for name in ports for part in ("", ".host", ".port")]


def _node_fields(config: SystemConfig) -> list[str]:
    public = [f"{name}.public" for name, use in config.all_ports.items() if "clients" in use]
    ports = dict.fromkeys((*config.all_ports, "client"))
    return [*FIELDS, *_addresses([*ports, "public", *public]), *config.options]


def _fields_by_key(config: SystemConfig) -> dict[str, list[str]]:
    """Return the ``{fields}`` that each config key may use, such as "key" and "value" for "put"."""
    own = _node_fields(config)
    keys_of_nodes = ("arguments", "config", "prepare", "join_arguments", "env", "files", "operations", *ACTIONS)
    return {
        **{key: [*own, *LISTS] for key in keys_of_nodes},
        **{key: [*own, *LISTS, "arguments..."] for key in ("command", "roles")},
        "helpers": ["shared", "release", "python", *config.options, *_addresses(config.helper_ports)],
        **{key: [*own, *LISTS, "key"] for key in ("leader", "transfer")},
        **dict.fromkeys(("each", "tls", "log.files"), own),
        "install": ["version", "release", "python", "conda", "go", "mvn"],
        **{key: ["release", "python", *config.options] for key in ("probe", "version")},
        **{key: list(config.options) for key in GUARANTEES},
        "get": ["key"],
        "put": ["key", "value"],
        "cas": ["key", "value", "expected"],
    }


def _placeholders(config: SystemConfig) -> Problems:
    texts = {"command": config.commands[0]}
    for name, table in (("put", config.put), ("get", config.get), ("members", config.members)):
        if table is not None:
            texts[f"{name}.path"] = table.path
    for location, text in texts.items():
        if text.startswith(PLACEHOLDER):
            yield location, f"this is still a TODO; replace it with {text.removeprefix(PLACEHOLDER)}"


def _template_problems(config: SystemConfig) -> Problems:
    for location, names in _fields_by_key(config).items():
        templates = msgspec.to_builtins(attrgetter(location)(config))
        for field in sorted(fields_in(templates)):
            valid = list(names)
            if "node" in names:
                valid.extend(settings_fields(Settings()))
            name, _, role = field.partition(":")
            if name in (*LISTS, "size") and role not in ("", *config.roles):
                yield location, f"there is no role `{role}`; there are {', '.join(config.roles) or 'none'}"
            if name not in valid:
                suggestions = get_close_matches(field, valid) or names
                choices = ", ".join(f"{{{suggestion}}}" for suggestion in suggestions)
                yield location, f"there is no field {{{field}}}; try {choices}, or double literal braces"
    all_fields = [*_node_fields(config), *LISTS]
    for table in ("options", "ports"):
        for name in getattr(config, table):
            if all_fields.count(name) > 1:
                yield f"{table}.{name}", f"there is already a field {name}; choose another name"


def _command_problems(config: SystemConfig) -> Problems:
    optional = {f"{name}.command": action.command for name, action in config.actions.items()}
    optional |= {key: getattr(config, key) for key in ("arguments", "install", "probe", "join_arguments")}
    each_role_has_one = config.roles and all(role.command for role in config.roles.values())
    if not config.command and not each_role_has_one:
        yield "roles" if config.roles else "command", "there is no `command`; set it to the command of one node"
    commands = [("command", command) for command in config.commands]
    commands += [(location, command) for location, command in optional.items() if command]
    commands += [("helpers", helper) for helper in config.helpers]
    for prepare in (config.prepare, *(role.prepare for role in config.roles.values())):
        commands += [("prepare", command) for command in as_list(prepare)]
    for location, command in commands:
        try:
            if not shlex.split(command):
                yield location, "the command is empty"
        except ValueError as error:
            yield location, str(error)


def _path_problems(config: SystemConfig) -> Problems:
    for name, table in (config.http_requests | config.actions).items():
        for path in table.paths.values():
            try:
                jmespath.compile(to_jmespath(path))
            except jmespath.exceptions.JMESPathError:
                yield name, f'`{path}` is not a JMESPath expression; write a[0].b, and quote odd names: a."b-c"'
    roles = {f"roles.{name}": role.files for name, role in config.roles.items()}
    for key, paths in {"files": config.files, "data_files": config.data_files.values(), **roles}.items():
        for file in map(Path, paths):
            if file.is_absolute() or ".." in file.parts:
                yield key, f"`{file}` is outside the node's folder; use a relative path"


def _request_problems(config: SystemConfig) -> Problems:
    if not config.client:  # A client file may have the other function.
        if config.put and not config.get:
            yield "put", "there is no [get], which the checks need; add it"
        if config.get and not config.put:
            yield "get", "there is no [put], which the checks need; add it"
    if config.cas and not config.get:
        yield "cas", "there is no [get], which the checks need; add it"
    if config.cas is not None and config.get is not None and not config.get.index:
        yield "get", "a [cas] needs the index of a key; set index to its JSON path"
    for name, action in config.actions.items():
        if action.sources > 1 or not (action.sources or config.client):
            yield name, "set one of path, command and client"
        if action.client and not config.client:
            yield name, 'there is no client file; add client = "client.py" at the top'


def _role_problems(config: SystemConfig) -> Problems:
    earlier = set[str]()
    total_count = sum(role.count for role in config.roles.values())
    for name, role in config.roles.items():
        if role.count < 1 or total_count > MAX_NODES:
            yield f"roles.{name}.count", f"give each role a node, and all roles at most {MAX_NODES} nodes"
        for awaited in sorted(set(role.awaited_roles) - earlier):
            yield f"roles.{name}.after", f"there is no role `{awaited}` above this one; list roles as they start"
        earlier.add(name)
    if config.roles and not any(role.clients for role in config.roles.values()):
        yield "roles", "clients connect to no role; remove one `clients = false`"
    if config.roles and config.nodes not in (1, len(config.node_roles)):
        yield "nodes", f"the roles have {len(config.node_roles)} nodes, not {config.nodes}; remove this key"


def _name_problems(config: SystemConfig) -> Problems:
    node_ports = config.all_ports.keys() - set(config.helper_ports)
    for name in config.fixed_ports.keys() - node_ports:
        yield "fixed_ports", f"no node has a port `{name}`; add it to [ports]"
    if isinstance(config.owner_only, tuple):
        for name in sorted(set(config.owner_only) - node_ports - config.roles.keys()):
            yield "owner_only", f"there is no port or role `{name}`; name one, or write true"
    for name in config.roles.keys() & {*ROLES, ANY}:
        yield f"roles.{name}", f"the name {name} is reserved; choose another name"
    for name in config.operations.keys() & {*ACTIONS, *FUNCTIONS, "connect", "close"}:
        yield f"operations.{name}", f"the name {name} is reserved; choose another name"
    nodes = config.node_roles or [f"n{number}" for number in range(1, MAX_NODES + 1)]
    for name in sorted(set(config.excluded_replicas) - {*nodes, *config.roles, *ROLES}):
        choices = ", ".join(("a node such as n3", *config.roles, *ROLES))
        yield "unsupported", f"`{WITHOUT_LOCAL_READS}{name}` names no node or role; name one of: {choices}"


def _join_problems(config: SystemConfig) -> Problems:
    if not (config.client or (config.join and config.leave)):
        yield "join_arguments", "this key needs [join] and [leave]; add them, or the functions join and leave"
    if config.removed_nodes not in ("", "may-exit"):
        yield "removed_nodes", "a node with join_arguments cannot run outside the cluster; remove one of the keys"
