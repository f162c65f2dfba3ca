"""The schema of a system's TOML file.

Only `command` is required, at the top or in each role. JSON paths are plain, as in ``kvs.0.value``, or JMESPath
expressions.
"""

from __future__ import annotations

import itertools
import re
import shlex
from collections.abc import Callable, Iterable, Iterator
from difflib import get_close_matches
from inspect import get_annotations
from operator import attrgetter
from pathlib import Path
from typing import Annotated, Any, Literal, TypeVar

import jmespath
import msgspec
from msgspec import inspect

from bench.checkers.logs import LogPatterns
from bench.core import encodings
from bench.core.case import Count, Patience, Settings
from bench.core.expected import Expected
from bench.core.schedule import MAX_NODES
from bench.systems.described.templates import fields_in, settings_fields
from bench.workloads import FUNCTIONS
from bench.workloads.transactions.workload import RUN_LEVELS
from faults.disk.data_loss import DiskModel
from faults.errors import UserError
from faults.kinds.base import ANY, ROLES

D = TypeVar("D", bound="Description")

MAX_FILE_BYTES = 1024 * 1024
"""Far more than any description has. A larger file was named by mistake, and is not read to its end."""
FIELDS = ("node", "n", "role", "size", "data", "folder", "shared", "release", "python", "bootstrap")
"""A node's template fields, besides its addresses and the options. docs/guides/your-database.md explains them."""
LISTS = ("nodes", "peers", "members", "peers...", "members...")
"""The template fields that list several nodes."""
GUARANTEES = {
    "isolation": RUN_LEVELS,
    "delivery": ("at-least-once", "at-most-once", "exactly-once"),
    "served_by": ("all", "leader"),
    "consistency": ("linearizable", "eventual"),
    "deletes": ("idempotent", "strict"),
    "monotonic_reads": ("none", "stale", "all"),
}
"""The keys by which a description states what its system guarantees, with their values."""
ACTIONS = ("init", "started", "ready", "leader", "members", "status", "join", "leave", "transfer", "snapshot", "stop")
Word = Annotated[str, msgspec.Meta(pattern=r"^[A-Za-z]\w*\Z")]
JsonPath = str
Statuses = tuple[Annotated[int, msgspec.Meta(ge=100, le=599)], ...]


class _Table(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    @property
    def paths(self) -> dict[str, str]:
        """The JSON paths of results that are set, by key."""
        paths = {}
        for kind in type(self).__mro__:
            for key, hint in get_annotations(kind).items():
                if hint == "JsonPath" and getattr(self, key):
                    paths[key] = getattr(self, key)
        return paths


class RequestSpec(_Table, frozen=True, kw_only=True):
    """The template of an HTTP request to {public}, and the rules for parsing its response."""

    path: str
    method: str = "GET"
    body: str | dict[str, Any] | None = None
    """A string is sent verbatim, a table as JSON."""
    headers: dict[str, str] = {}
    ok_statuses: Statuses = ()
    """Statuses that mean success. Default: 200 to 299."""
    failed_statuses: Statuses = ()
    """Statuses that mean definite failure. Default: redirects. All others mean UNKNOWN."""
    error: str = ""
    """The JSON path of an error. If it has a value, the outcome is UNKNOWN despite a successful status."""
    index: JsonPath = ""
    """The JSON path of the index or revision, which grows with each write to any key."""


class PutRequest(RequestSpec, frozen=True, kw_only=True):
    """A write of {value} to {key}."""

    method: str = "PUT"


class CasRequest(PutRequest, frozen=True, kw_only=True):
    """A write that requires the key's index to be {expected}. 0 means that the key must not exist."""

    mismatch: Statuses = (409, 412)
    """Statuses that mean the comparison failed."""
    succeeded: JsonPath = ""
    """Alternatively, the JSON path of a success flag."""


class GetRequest(RequestSpec, frozen=True, kw_only=True):
    """A linearizable read of {key}."""

    value: JsonPath = ""
    """The JSON path of the value. Default: the whole body."""
    base64: bool = False
    absent: Statuses = (404,)
    """Statuses that mean the key does not exist."""


class Action(_Table, frozen=True, kw_only=True):
    """A query or order for one node: an HTTP request, a command, or a function of the client file."""

    path: str = ""
    """A path at the client port, or a whole URL."""
    method: str = "GET"
    body: dict[str, Any] | None = None
    """Sent as JSON."""
    error: str = ""
    """The JSON path of an error in the response. If it has a value, the request failed despite its status."""
    command: str = ""
    client: str = ""
    """The function's name. Default: the table's name."""

    @property
    def sources(self) -> int:
        """How many of `path`, `command` and `client` are set."""
        return len([source for source in (self.path, self.command, self.client) if source])


class LeaderAction(Action, frozen=True, kw_only=True):
    """The query for a node's leader; in a sharded system, for the leader of {key}."""

    leader: JsonPath = msgspec.field(default="", name="name")
    """The leader's name, address or ID (see `own_id`), or whether this node leads."""
    own_id: JsonPath = ""
    """The node's own ID, if the system assigns IDs."""
    term: JsonPath = ""
    """Omit the term if a node can report a new term together with an old leader."""


class StatusAction(LeaderAction, frozen=True, kw_only=True):
    """The query for a node's whole status. See `NodeStatus` for the fields."""

    leader: JsonPath = msgspec.field(name="leader")
    role: JsonPath = ""
    members: JsonPath = ""
    learners: JsonPath = ""
    last_index: JsonPath = ""
    commit_index: JsonPath = ""
    applied_index: JsonPath = ""
    snapshot_index: JsonPath = ""


class TlsTable(_Table, frozen=True, kw_only=True):
    """The PEM files for HTTPS to a node. The table may be empty."""

    ca: str = ""
    """The authority that signed the node's certificate. Default: any certificate is accepted."""
    cert: str = ""
    """The client certificate."""
    key: str = ""
    """Its private key, unless `cert` has that too."""


Command = str | Annotated[list[str], msgspec.Meta(min_length=1)]
Ports = dict[Word, Literal["clients", "peers", "clients and peers", "peers over udp", "helpers"]]


class Role(_Table, frozen=True, kw_only=True):
    """Nodes that differ from the others. Its tables add to those of the description, and its texts replace them."""

    count: int
    clients: bool = True
    """Whether clients connect to these nodes. If not, `started` is the only action that runs on them."""
    after: str | tuple[str, ...] = ()
    """Earlier roles that must have started before a node of this one starts."""
    command: Command = ""
    prepare: Command = ""
    ports: Ports = {}
    env: dict[str, str] = {}
    files: dict[str, str] = {}
    each: str = ""
    ready: str = ""

    @property
    def awaited_roles(self) -> list[str]:
        return as_list(self.after)


class Description(_Table, frozen=True, kw_only=True):
    """The top-level table. Raises UserError if it is inconsistent."""

    command: Command = ""
    """Split by shell rules, but not run by a shell. The programs of a list form one node."""
    prepare: Command = ""
    """Runs to its end before each start without {data}: the first, and one after a wipe. A list runs in order."""
    nodes: Annotated[int, msgspec.Meta(ge=1, le=MAX_NODES)] = 1
    """The size of the smallest cluster."""
    join_arguments: str | None = None
    """Set if a node cannot run before it is a member: the arguments that such a node's (first) program also gets."""
    helpers: tuple[str, ...] = ()
    """Commands that run once per cluster, and that no fault hits. Their ports are marked "helpers"."""
    env: dict[str, str] = {}
    """Added to the environment of the bench."""
    ports: Ports = msgspec.field(default_factory=lambda: {"client": "clients", "peer": "peers"})
    fixed_ports: dict[Word, Annotated[int, msgspec.Meta(ge=1024, le=65535)]] = {}
    """The numbers of those `ports` that must be equal on all nodes. Each node then has its own loopback address."""
    roles: dict[Word, Role] = {}
    """The nodes get their names in this order. With roles, the cluster's size is fixed."""
    files: dict[str, str] = {}
    """Templates by their path in the node's folder. A file is written at a start if it is missing."""
    options: dict[Word, str] = {}
    """Further template fields and their defaults, which ``--system NAME@option=value`` overrides."""
    each: str = ""
    """The format of one node in {peers} and {members}, as in ``{node}=http://{peer}``. Default: its peer address."""
    separator: str = ","
    patience: Patience | None = None
    expected: tuple[Expected, ...] = ()
    disk: DiskModel = "ext4"
    isolation: str = ""
    delivery: str = ""
    served_by: str = ""
    deletes: str = ""
    monotonic_reads: str = ""
    consistency: str = ""
    """Each is one of its `GUARANTEES`, or an option such as "{level}"."""
    compacts_after: Count | str = ""
    """A number of writes, or an option such as "{entries}"."""
    data_files: dict[Word, str] = {}
    """Glob patterns in {data} by kind, such as ``log``, for restarts without some files."""
    snapshot_files: str = ""
    """The glob pattern of the snapshots in {data}. The numbers in their paths must grow."""
    checksummed_files: str = ""
    """A wildcard for the files in which the system claims to notice damage. By default, no others are damaged."""
    log: LogPatterns = LogPatterns()
    konsul_metrics: bool = False
    """Whether /metrics at the client port has the metrics that the bench's alerts need."""
    unsupported: tuple[str, ...] = ()
    """The faults, other capabilities and rounds that are left out. A system without a disk lists ``restart``."""
    requires: str = ""
    """Installation advice, shown if a program or library is missing."""
    probe: str = ""
    """A command that succeeds only if the system is installed, for a `command` that is a shell or an interpreter."""
    version: str = ""
    """A command that prints the version, such as ``etcd --version``, or the number itself."""
    install: str = ""
    """The command that installs {version} into the folder {release}."""
    go_package: str = ""
    """Alternatively, the Go package from which a version of the program is built."""

    client: str = ""
    """The Python file with the client's functions."""
    tls: TlsTable | None = None
    """Set if the client port speaks HTTPS."""
    put: PutRequest | None = None
    get: GetRequest | None = None
    cas: CasRequest | None = None

    init: Action | None = None
    started: Action | None = None
    """Repeated after every start until it succeeds; at the first start, only after `init`."""
    ready: Action | str = ""
    """Must succeed on every node before the first fault. A string is an address, a URL or log text."""
    leader: LeaderAction | None = None
    members: Action | None = None
    status: StatusAction | None = None
    join: Action | None = None
    leave: Action | None = None
    transfer: Action | None = None
    snapshot: Action | None = None
    stop: Action | None = None
    operations: dict[Word, Action] = {}
    """Operators' actions of the user's own, such as a compaction. None may change what clients can read."""

    @property
    def commands(self) -> list[str]:
        """The commands of a node or, if only the roles have any, of all roles."""
        given = [self.command] if self.command else [role.command for role in self.roles.values()]
        commands = []
        for command in given:
            commands += as_list(command)
        return commands or [""]

    @property
    def scheme(self) -> str:
        """The scheme of a URL at the client port."""
        return "http" if self.tls is None else "https"

    @property
    def node_roles(self) -> dict[str, str]:
        """The role of each node, or nothing without roles."""
        names = []
        for name, role in self.roles.items():
            names += [name] * role.count
        return {f"n{number}": name for number, name in enumerate(names, 1)}

    @property
    def without_clients(self) -> list[str]:
        return [node for node, role in self.node_roles.items() if not self.roles[role].clients]

    def for_node(self, node: str) -> Description:
        """Return the description with the keys of the node's role."""
        role = self.roles.get(self.node_roles.get(node, ""))
        if role is None:
            return self
        texts = {key: getattr(role, key) for key in ("command", "prepare", "each", "ready") if getattr(role, key)}
        ports = role.ports | self.ports | role.ports  # The role's come first.
        return msgspec.structs.replace(
            self, **texts, ports=ports, env=self.env | role.env, files=self.files | role.files
        )

    @property
    def program(self) -> str:
        return shlex.split(self.commands[0])[0]

    @property
    def actions(self) -> dict[str, Action]:
        values = {name: getattr(self, name) for name in ACTIONS}
        tables = {name: value for name, value in values.items() if isinstance(value, Action)}
        return tables | self.operations

    @property
    def all_ports(self) -> dict[str, str]:
        """The use of each port, including those of the roles."""
        ports: dict[str, str] = dict(self.ports)
        for role in self.roles.values():
            ports.update(role.ports)
        return ports

    @property
    def helper_ports(self) -> list[str]:
        return [name for name, use in self.ports.items() if use == "helpers"]

    @property
    def udp_ports(self) -> list[str]:
        return [name for name, use in self.all_ports.items() if "udp" in use]

    def first_port_for(self, users: str) -> str:
        """Return the name of the first port for "clients" or for "peers". Raises UserError."""
        for name, use in self.ports.items():
            if users in use:
                return name
        raise UserError(f'at ports: no port is for {users}; mark one as "{users}" or "clients and peers"')

    def __post_init__(self) -> None:
        self.first_port_for("clients")
        self.first_port_for("peers")
        problems = itertools.chain(
            self._template_problems(), self._command_problems(), self._path_problems(), self._other_problems()
        )
        if first := next(problems, None):
            location, problem = first
            raise UserError(f"at {location}: {problem}")

    @staticmethod
    def _addresses(ports: Iterable[str]) -> list[str]:
        return [f"{name}{part}" for name in ports for part in ("", ".host", ".port")]

    def _node_fields(self) -> list[str]:
        """Return the template fields that have a value for each node."""
        public = [f"{name}.public" for name, use in self.all_ports.items() if "clients" in use]
        return [*FIELDS, *self._addresses([*self.all_ports, "public", *public]), *self.options]

    def _fields_by_key(self) -> dict[str, list[str]]:
        """Return the fields that the templates under each key may use."""
        own = self._node_fields()
        keys_of_nodes = ("command", "prepare", "join_arguments", "env", "files", "roles", "operations", *ACTIONS)
        return {
            **{key: [*own, *LISTS] for key in keys_of_nodes},
            "helpers": ["shared", "release", "python", *self.options, *self._addresses(self.helper_ports)],
            "leader": [*own, *LISTS, "key"],
            "each": own,
            "tls": own,
            "log.files": own,
            "install": ["version", "release", "python"],
            **{key: ["release", "python", *self.options] for key in ("probe", "version")},
            **{key: list(self.options) for key in GUARANTEES},
            "get": ["key"],
            "put": ["key", "value"],
            "cas": ["key", "value", "expected"],
        }

    def _template_problems(self) -> Iterator[tuple[str, str]]:
        for location, names in self._fields_by_key().items():
            templates = msgspec.to_builtins(attrgetter(location)(self))
            for field in sorted(fields_in(templates)):
                valid = list(names)
                if "node" in names:
                    valid.extend(settings_fields(Settings()))
                name, _, role = field.partition(":")
                if name in (*LISTS, "size") and role not in ("", *self.roles):
                    yield location, f"there is no role `{role}`; there are {', '.join(self.roles) or 'none'}"
                if name not in valid:
                    suggestions = get_close_matches(field, valid) or names
                    choices = ", ".join(f"{{{suggestion}}}" for suggestion in suggestions)
                    yield location, f"there is no field {{{field}}}; try {choices}, or double the braces"
        all_fields = [*self._node_fields(), *LISTS]
        for table in ("options", "ports"):
            for name in getattr(self, table):
                if all_fields.count(name) > 1:
                    yield f"{table}.{name}", f"there is already a field {name}; choose another name"

    def _command_problems(self) -> Iterator[tuple[str, str]]:
        optional = {f"{name}.command": action.command for name, action in self.actions.items()}
        optional |= {"install": self.install, "probe": self.probe, "join_arguments": self.join_arguments or ""}
        each_role_has_one = self.roles and all(role.command for role in self.roles.values())
        if not self.command and not each_role_has_one:
            yield "roles" if self.roles else "command", "there is no `command`; set it to the command of one node"
        commands = [("command", command) for command in self.commands]
        commands += [(location, command) for location, command in optional.items() if command]
        commands += [("helpers", helper) for helper in self.helpers]
        for prepare in (self.prepare, *(role.prepare for role in self.roles.values())):
            commands += [("prepare", command) for command in as_list(prepare)]
        for location, command in commands:
            try:
                if not shlex.split(command):
                    yield location, "the command is empty"
            except ValueError as error:
                yield location, str(error)

    def _path_problems(self) -> Iterator[tuple[str, str]]:
        for name, table in {"put": self.put, "get": self.get, "cas": self.cas, **self.actions}.items():
            if table is None:
                continue
            for path in filter(None, (table.error, *table.paths.values())):
                try:
                    jmespath.compile(to_jmespath(path))
                except jmespath.exceptions.JMESPathError:
                    yield name, f'`{path}` is not a JMESPath expression; write a[0].b, and quote odd names: a."b-c"'
        roles = {f"roles.{name}": role.files for name, role in self.roles.items()}
        patterns = {"data_files": self.data_files.values(), "snapshot_files": [self.snapshot_files]}
        for key, paths in {"files": self.files, **patterns, **roles}.items():
            for file in map(Path, paths):
                if file.is_absolute() or ".." in file.parts:
                    yield key, f"`{file}` is outside the node's folder; use a relative path"

    def _other_problems(self) -> Iterator[tuple[str, str]]:
        for first, other in (("put", "get"), ("get", "put"), ("cas", "get")):
            if getattr(self, first) and not getattr(self, other) and (first == "cas" or not self.client):
                yield first, f"there is no [{other}], which the checks need; add it"
        if self.cas is not None and self.get is not None and not self.get.index:
            yield "get", "a [cas] needs the index of a key; set index to its JSON path"
        for name, action in self.actions.items():
            if action.sources > 1 or not (action.sources or self.client):
                yield name, "set one of path, command and client"
            if action.client and not self.client:
                yield name, 'there is no client file; add client = "client.py" at the top'
        total_count = sum(role.count for role in self.roles.values())
        for name, role in self.roles.items():
            if role.count < 1 or total_count > MAX_NODES:
                yield f"roles.{name}.count", f"give each role a node, and all roles at most {MAX_NODES} nodes"
            earlier = list(itertools.takewhile(name.__ne__, self.roles))
            for awaited in sorted(set(role.awaited_roles) - set(earlier)):
                yield f"roles.{name}.after", f"there is no role `{awaited}` above this one; list roles as they start"
        if self.tls is not None and self.tls.key and not self.tls.cert:
            yield "tls.key", "there is no certificate for this key; add tls.cert"
        if self.roles and not any(role.clients for role in self.roles.values()):
            yield "roles", "clients connect to no role; remove one `clients = false`"
        if self.roles and self.nodes not in (1, len(self.node_roles)):
            yield "nodes", f"the roles have {len(self.node_roles)} nodes, not {self.nodes}; remove this key"
        node_ports = self.all_ports.keys() - set(self.helper_ports)
        for name in self.fixed_ports.keys() - node_ports:
            yield "fixed_ports", f"no node has a port `{name}`; add it to [ports]"
        for name in self.roles.keys() & {*ROLES, ANY}:
            yield f"roles.{name}", f"the bench has its own meaning for {name}; choose another name"
        for name in self.operations.keys() & {*ACTIONS, *FUNCTIONS, "connect", "close"}:
            yield f"operations.{name}", f"the bench has its own {name}; choose another name"
        if self.join_arguments is not None and not (self.client or (self.join and self.leave)):
            yield "join_arguments", "such a node needs [join] and [leave]; add them, or such functions"


class InlineDescription(Description, frozen=True, kw_only=True):
    """A description given on the command line."""

    folder: str
    """The command's working directory."""


def as_list(value: str | Iterable[str]) -> list[str]:
    """Return the items of a key that takes one string or several."""
    if isinstance(value, str):
        return [value] if value else []
    return list(value)


def read(file: Path) -> Description:
    """Load a TOML description. Raises UserError."""
    if not file.is_file():
        problem = "not a file" if file.exists() else "not there"
        raise UserError(f"{file} is {problem}; use --system to select another file")
    try:
        with file.open("rb") as stream:
            content = stream.read(MAX_FILE_BYTES + 1)
        if len(content) > MAX_FILE_BYTES:
            raise UserError(f"more than {MAX_FILE_BYTES} bytes, too many for a description")
        return _decode(lambda: msgspec.toml.decode(encodings.decode(content), type=Description), "TOML")
    except OSError as error:
        raise UserError(f"{file} cannot be read: {error.strerror}") from error
    except UserError as error:
        # The parser's own message has the line of a syntax error.
        position = file if "invalid TOML" in str(error) else locate(file, str(error))
        raise UserError(f"{position}: {error}") from error


def locate(file: Path, problem: str) -> str:
    """Return "file:line" for a problem such as ``at put.path: ... {kee}``, or only the file if no line matches.

    TOML parsers keep no positions, so this searches for each key in turn, and then for the quoted name.
    """
    with file.open("rb") as stream:
        text = encodings.decode(stream.read(MAX_FILE_BYTES))
    position = None
    for pattern in _patterns_of(problem):
        if match := re.compile(pattern).search(text, position or 0):
            position = match.start()
    if position is None:
        return str(file)
    line = len(text[: position + 1].splitlines())
    return f"{file}:{line}"


def _patterns_of(problem: str) -> list[str]:
    """Return a regular expression for each key of the problem's location, and one for the name that it quotes."""
    patterns = []
    if location := re.match(r"at ([\w.]+)", problem):
        for key in location[1].split("."):
            at_start_of_line = rf"^[ \t]*\[*(\w+\.)*{key} *[]=.]"
            in_inline_table = rf"[{{,] *{key} *="
            patterns.append(f"(?m){at_start_of_line}|{in_inline_table}")
    quoted = re.search(r"\{[\w.:-]+\}|(?<=[`'])[^`' ]+(?=[`'])", problem)
    if quoted and "Expected" not in problem:  # Such a message quotes a type, which is not in the file.
        outside_comments = rf"(?m)^[^#\n]*(?<!\w){re.escape(quoted[0])}"
        as_key = r" *[]=]" if "unknown field" in problem else ""
        patterns.append(outside_comments + as_key)
    return patterns


def decode_inline(text: str) -> InlineDescription:
    """Decode a command-line description from JSON. Raises UserError."""
    return _decode(lambda: msgspec.json.decode(text, type=InlineDescription), "JSON")


def _decode(decode: Callable[[], D], form: str) -> D:
    try:
        return decode()
    except msgspec.ValidationError as error:
        problem, _, location = str(error).partition(" - at `$.")
        location = location.rstrip("`")
        problem += _choices(location, problem)
        raise UserError(f"at {location}: {problem}" if location else problem) from None
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise UserError(f"invalid {form}: {error}") from None


def _choices(location: str, problem: str) -> str:
    """Return the valid keys or values at a location such as ``ports[...]``, as the end of a message, or ""."""
    if "unknown field `expected`" in problem:
        return "; list the exits, log lines and outages that are by design in expected, above the first [table]"
    if re.fullmatch(r"expected.*\.(exit|outage)", location):
        return '; give a number without quotes, or exit = "hang", or outage = "any"'
    kind = _type_at(location)
    if isinstance(kind, inspect.LiteralType):
        return f"; the values are {', '.join(map(repr, kind.values))}"
    if isinstance(kind, inspect.StructType) and problem.startswith(("Object contains", "Expected")):
        return f"; the keys are {', '.join(field.encode_name for field in kind.fields)}"
    return ""


def _type_at(location: str) -> inspect.Type:
    """Return the type that the schema has at a location. Of a union, return the table if it has one."""
    kind = inspect.type_info(Description)
    for key in re.findall(r"\[\d*|\w+", location):
        if isinstance(kind, inspect.StructType):
            kind = next((field.type for field in kind.fields if field.encode_name == key), inspect.AnyType())
        elif isinstance(kind, inspect.DictType):
            kind = kind.value_type
        elif isinstance(kind, inspect.VarTupleType):
            kind = kind.item_type
        if isinstance(kind, inspect.UnionType):
            kind = next((option for option in kind.types if isinstance(option, inspect.StructType)), kind)
    return kind


def to_jmespath(path: str) -> str:
    """Convert a plain path such as ``kvs.0.mod-revision`` to JMESPath. Any other path is JMESPath already."""
    if not re.fullmatch(r"[\w-]+(\.[\w-]+)*", path):
        return path
    return "".join(f"[{part}]" if part.isdigit() else f'."{part}"' for part in path.split(".")).removeprefix(".")
