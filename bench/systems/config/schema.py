"""The keys of a system's TOML file.

Only `command` is required, at the top or in each role. The docstring of each key is written for users, in Markdown:
editors show it (`json_schema`), and docs/reference/system-config.md is generated from it.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable
from functools import cache
from inspect import get_annotations
from typing import Annotated, Any, Literal, Self, TypeVar

import msgspec

from bench.checkers.logs import LogPatterns
from bench.core.body import MAX_NODES
from bench.core.case import Count, PositiveSeconds, TimeoutScale
from bench.core.expected import Expected
from bench.systems.config.templates import fields_in
from bench.workloads.transactions.workload import RUN_LEVELS
from faults.errors import UserError

T = TypeVar("T", bound="SystemConfig | Role")

MIN_VALUE_BYTES = 32
"""The smallest limit on values. It leaves room for the numbers that make each value unique."""
ARGUMENTS = "{arguments...}"
"""The placeholder for extra arguments in a command. By default they are appended."""
SHELL_SCRIPT = re.compile(r"\s*\S*sh +-\w*c ")
LISTS = ("nodes", "peers", "members", "peers...", "members...")
"""The template fields that list several nodes."""
GUARANTEES = {
    "isolation": RUN_LEVELS,
    "delivery": ("at-least-once", "at-most-once", "exactly-once"),
    "served_by": ("all", "leader", "own-copy"),
    "member_lists": ("all", "leader"),
    "consistency": ("linearizable", "linearizable-writes", "eventual"),
    "deletes": ("idempotent", "strict"),
    "monotonic_reads": ("none", "stale", "all"),
    "leaders": ("one-per-term", "one-at-a-time"),
    "role_and_term": ("separate", "atomic"),
    "persisted_terms": ("led", "all"),
    "removed_nodes": ("may-exit", "keep-running"),
    "synchronous_replication": ("true", "false"),
    "by_design": ("undecided", "nothing-else"),
}
"""The keys by which a system config states its claims, with their values. A key may also name an option: "{level}"."""
WITHOUT_LOCAL_READS = "local_reads:"
"""The beginning of an entry of `unsupported` that excludes one node or role from the comparison of copies."""
ACTIONS = (
    *("init", "started", "ready", "leader", "advertised_leader", "members", "status"),
    *("join", "leave", "transfer", "snapshot", "stop", "stacks"),
)
QUERIES = ("leader", "members", "status")
"""The actions that make up a status, in the order in which they run."""
NUMBERS = ("term", "last_index", "commit_index", "applied_index", "snapshot_index")
"""The fields of `NodeStatus` that are integers."""
Word = Annotated[str, msgspec.Meta(pattern=r"^[A-Za-z]\w*\Z")]
JsonPath = str
Statuses = tuple[Annotated[int, msgspec.Meta(ge=100, le=599)], ...]


class _Table(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    @property
    def paths(self) -> dict[str, str]:
        """The JSON paths that this table sets for extracting values from a response, by config key."""
        return {key: path for key in _path_keys(type(self)) if (path := getattr(self, key))}


@cache
def _path_keys(table: type) -> list[str]:
    return [key for kind in table.__mro__ for key, hint in get_annotations(kind).items() if hint == "JsonPath"]


class RequestSpec(_Table, frozen=True, kw_only=True):
    """An HTTP request that clients send to a node, and the rules for reading its response."""

    path: str
    """The path and the query, as in `"/kv/{key}"`."""
    method: str = "GET"
    """The HTTP method."""
    body: str | dict[str, Any] | None = None
    """The request's body. A string is sent as it is, and a table as JSON, as in `{ value = "{value}" }`."""
    headers: dict[str, str] = {}
    """Additional HTTP headers."""
    ok_statuses: Statuses = ()
    """The HTTP statuses that mean success. Without this key, they are 200 to 299. If the system reports errors only
    in the body, write a function in the client file instead of this table."""
    failed_statuses: Statuses = ()
    """The HTTP statuses that prove that the request had no effect. Without this key, they are 300 to 399. After any
    other error, the bench assumes that a write may have happened."""
    index: JsonPath = ""
    """The JSON path of the key's version in the response. Versions must grow with each write to any key, like etcd's
    revision. `[cas]` needs it."""


class PutRequest(RequestSpec, frozen=True, kw_only=True):
    """The request that sets `{key}` to `{value}`."""

    method: str = "PUT"


class CasRequest(PutRequest, frozen=True, kw_only=True):
    """A compare-and-set: the request that sets `{key}` to `{value}` only if the key's version is `{expected}`.

    A missing key has the version 0.
    """

    mismatch: Statuses = (409, 412)
    """The HTTP statuses that mean that the key had another version."""
    succeeded: JsonPath = ""
    """The JSON path of a flag that is true if the write happened, for a system that reports a mismatch in the body."""


class GetRequest(RequestSpec, frozen=True, kw_only=True):
    """The request that reads `{key}`. It must return the newest value or fail, on any node."""

    local_path: str = ""
    """The path of a read from the node's own copy, which may be stale, as in `"/kv/{key}?stale"`. The rest of the
    request is the same. Without this key, the bench cannot see wrong data on a follower that forwards its reads."""
    value: JsonPath = ""
    """The JSON path of the value in the response. Without this key, the whole body is the value."""
    base64: bool = False
    """Whether the response has the value in Base64."""
    absent: Statuses = (404,)
    """The HTTP statuses that mean that the key does not exist. A response that has nothing at `value` means that
    too."""


class NodeAction(_Table, frozen=True, kw_only=True):
    """An action on one node: an HTTP request, a command, or a function of the client file.

    Set one of `path`, `command` and `client`. An empty table calls the function that has the table's name.
    """

    path: str = ""
    """The path of an HTTP request to the node's client port, or a full URL."""
    method: str = "GET"
    """The HTTP method."""
    body: dict[str, Any] | None = None
    """The request's body, which is sent as JSON."""
    command: str = ""
    """A command to run. Its output is the result, and an exit status other than 0 is a failure."""
    client: str = ""
    """The name of a function in the client file."""

    @property
    def sources(self) -> int:
        """The number of fields that are set among `path`, `command` and `client`. More than one is an error."""
        return len([source for source in (self.path, self.command, self.client) if source])


class LeaderAction(NodeAction, frozen=True, kw_only=True):
    """The query by which a node reports its leader. In a sharded system, it reports the leader of `{key}`, and
    then the replicas of that shard."""

    leader: JsonPath = msgspec.field(default="", name="name")
    """The JSON path of the leader's name, address or ID, or of a flag that is true if this node leads."""
    own_id: JsonPath = ""
    """The JSON path of the node's own ID. Set it if the system assigns IDs, and reports its leader by one."""
    term: JsonPath = ""
    """The JSON path of the term. The bench then checks that no term has two leaders, and that no term goes back. Omit
    it if a node can report a new term together with an old leader."""


class StatusAction(LeaderAction, frozen=True, kw_only=True):
    """One query for everything that a node reports. It replaces `[leader]` and `[members]`."""

    leader: JsonPath = msgspec.field(name="leader")
    role: JsonPath = ""
    """The JSON path of the node's role: `Follower`, `Candidate` or `Leader`."""
    members: JsonPath = ""
    """The JSON path of the members' names, addresses or IDs, as in `"peers[].id"`."""
    learners: JsonPath = ""
    """The JSON path of the members that do not vote."""
    last_index: JsonPath = ""
    """The JSON path of the index of the last entry in the node's log."""
    commit_index: JsonPath = ""
    """The JSON path of the index up to which the log is committed."""
    applied_index: JsonPath = ""
    """The JSON path of the index up to which the node has applied its log."""
    snapshot_index: JsonPath = ""
    """The JSON path of the last index in the node's newest snapshot."""


class TlsTable(_Table, frozen=True, kw_only=True):
    """The PEM files for HTTPS to a node. Relative paths begin at the system config's folder."""

    ca: str = ""
    """The CA that signed the node's certificate. Without this key, the bench accepts any certificate."""
    cert: str = ""
    """The client certificate, if the node requires one."""
    key: str = ""
    """The private key of the client certificate, unless `cert` has that too."""


class NodeList(_Table, frozen=True, kw_only=True):
    """A further list of the nodes, for a program that needs their addresses in several formats."""

    each: str
    """How one node appears in this list, as in `"{node}={client}"`. The list leaves out a node whose role lacks one of
    these ports."""
    separator: str = ","
    """The text between two nodes in this list."""


CommandLine = str | Annotated[list[str], msgspec.Meta(min_length=1)]
PortUses = dict[Word, Literal["clients", "peers", "clients and peers", "peers over udp", "helpers"]]


class Role(_Table, frozen=True, kw_only=True):
    """A group of nodes that differ from the others, such as the Sentinels of Redis."""

    count: int
    """The number of nodes with this role."""
    clients: bool = True
    """Whether clients connect to these nodes. If not, only `started` and `advertised_leader` run on them."""
    after: str | tuple[str, ...] = ()
    """A role above this one, or a list of them, whose nodes must have started before these nodes start."""
    command: CommandLine = ""
    """Replaces the top-level `command` for these nodes."""
    prepare: CommandLine = ""
    """Replaces the top-level `prepare` for these nodes."""
    ports: PortUses = {}
    """Additional ports of these nodes. They come before the top-level ones."""
    env: dict[str, str] = {}
    """Additional environment variables of these nodes."""
    files: dict[str, str] = {}
    """Additional files of these nodes."""
    each: str = ""
    """Replaces the top-level `each` for these nodes."""
    ready: str = ""
    """Replaces the top-level `ready` for these nodes. It must be a string."""

    @property
    def awaited_roles(self) -> list[str]:
        return as_list(self.after)


class SystemConfig(_Table, frozen=True, kw_only=True):
    """How to start the nodes of a system, and how to talk to them."""

    # Starting a node

    extends: str = ""
    """A shipped system config, as in `"redis"`, whose keys this one inherits. Tables are merged key by key, and any
    other value here replaces the shipped one. Only `expected` adds to the shipped entries, unless it is empty."""
    command: CommandLine = ""
    """The command that runs one node in the foreground. It is split into arguments as a shell would, but no shell runs
    it. A list starts several programs, which form one node."""
    working_folder: Literal["", "{data}", "{folder}"] = ""
    """The folder in which `command` runs. The default is the system config's folder. A program such as `./mydb`
    is always found from the system config's folder."""
    arguments: str = ""
    """Extra arguments for the first `command` of each node that has clients. They go to its end, or replace the field
    `{arguments...}`. `--node-arguments` adds more."""
    config: str = ""
    """Extra lines for the first of the `files` of each node that has clients. `--node-config` adds more."""
    prepare: CommandLine = ""
    """A command that runs to completion before a node's first start, and again after its data was wiped. A list runs
    several in order."""
    env: dict[str, str] = {}
    """Additional environment variables of a node, as in `{ MYDB_DATA = "{data}" }`."""
    unset_env: tuple[str, ...] = ()
    """Wildcards for the variables of your shell that nodes, commands and helpers do not inherit, as in `["MYDB_*"]`.
    `env` can still set them."""
    ports: PortUses = msgspec.field(default_factory=lambda: {"client": "clients", "peer": "peers"})
    """The name of each port of a node, and its use. The bench chooses the numbers, and each name becomes a field.
    A system without a port for peers has one node by default."""
    files: dict[str, str] = {}
    """The text of each file that a node needs, by its path in `{folder}`. The bench writes a file before a start only
    if it is missing, so a program may rewrite its configuration."""
    each: str = ""
    """How one node appears in `{peers}` and `{members}`, as in `"{node}=http://{peer}"`. Without this key, it appears
    as the address of its first port for peers."""
    separator: str = ","
    """The text between two nodes in `{peers}` and `{members}`."""
    lists: dict[Word, NodeList] = {}
    """Further lists of the nodes, each with its own format. The table `[lists.http]` gives the fields `{peers.http}`
    and `{members.http}`."""
    timeout_scale: TimeoutScale | None = None
    """The multiplier for all deadlines and waits, for a slow system. It does not extend the timeout of a request.
    `--timeout-scale` overrides it."""

    # The shape of the cluster

    nodes: Annotated[int, msgspec.Meta(ge=1, le=MAX_NODES)] = 1
    """The size of the smallest cluster. Scenarios and searches start at least this many nodes."""
    roles: dict[Word, Role] = {}
    """Groups of nodes that differ, as tables `[roles.NAME]`. The nodes are numbered in this order, and the cluster has
    exactly these nodes."""
    helpers: tuple[str, ...] = ()
    """Commands that run once for the whole cluster, and that no fault hits. Mark their ports as `"helpers"`."""
    fixed_ports: dict[Word, Annotated[int, msgspec.Meta(ge=1024, le=65535)]] = {}
    """The ports that must have the same number on every node, as in `{ peer = 7946 }`. Each node then gets its own
    loopback address."""
    forgets_after: PositiveSeconds | None = None
    """The seconds after which a node permanently drops an unreachable peer. Some rounds keep a partition for this long.
    Without this key, they keep it until the nodes have dropped each other from their lists."""
    join_arguments: str | None = None
    """Set this if a node cannot run before it is a member. A node that joins then gets these arguments after its
    `command`, as in `"--initial-cluster-state existing"`."""

    # Clients

    put: PutRequest | None = None
    """The HTTP request that writes a key."""
    get: GetRequest | None = None
    """The HTTP request that reads a key. It must return the newest value or fail, on any node."""
    cas: CasRequest | None = None
    """The HTTP request that writes a key only if the key has a given version (compare-and-set)."""
    client: str = ""
    """The client file: a Python file with a function for each request or action that has no table."""
    max_value_bytes: Annotated[int, msgspec.Meta(ge=MIN_VALUE_BYTES)] | None = None
    """The size of the largest value that the system accepts. The bench shortens its own values to that. Without this
    key, they have up to 10 KB, and up to 64 KiB in the round `large_snapshot`."""
    tls: TlsTable | None = None
    """Set this if the client port speaks HTTPS. An empty table is enough for a self-signed certificate."""

    # Actions

    init: NodeAction | None = None
    """Forms the cluster, or creates a table. It runs on the first node once all nodes listen, and is repeated until it
    succeeds."""
    started: NodeAction | None = None
    """Runs after every start of a node until it succeeds, for example to unseal the node. At the first start it runs
    after `init`."""
    ready: NodeAction | str = ""
    """The sign that a node has started. A string is an address, a URL or a text in its log. A table is an action that
    must succeed on every member before the first fault. By default, the sign is an open port for clients."""
    leader: LeaderAction | None = None
    """Returns the leader according to one node, within one second. That can be a name, an address, or the number that
    the node got from `{n}` or `{ordinal}`. Many scenarios and rounds need it."""
    advertised_leader: NodeAction | None = None
    """Returns the leader to which a node directs clients, as a Redis Sentinel does. The bench checks that it converges
    with `leader`. It runs on the nodes of all roles, and a function returns `None` on those that direct no clients."""
    members: NodeAction | None = None
    """Returns any text or list that has the names or addresses of the members according to one node. The bench checks
    that these lists converge. `join` and `leave` need it."""
    status: StatusAction | None = None
    """Returns everything that a node reports in one query, in place of `leader` and `members`. A function `status`
    needs this table too, for the JSON paths in its result."""
    join: NodeAction | None = None
    """Adds a node to the cluster. Fields such as `{peer:target}` belong to that node."""
    leave: NodeAction | None = None
    """Removes a node from the cluster. Fields such as `{peer:target}` belong to that node."""
    transfer: NodeAction | None = None
    """Makes another node the leader. Fields such as `{peer:target}` belong to that node. In a sharded system,
    `{key}` selects the shard."""
    snapshot: NodeAction | None = None
    """Makes a node take a snapshot."""
    stop: NodeAction | None = None
    """Shuts a node down gracefully. Without it, or if it fails and the node keeps its ports open, the bench sends
    SIGTERM. A connection that the node closes instead of responding is no failure."""
    stacks: NodeAction | None = None
    """Returns the stacks of a node as text, with a paragraph for each thread. The node must keep running. Go, the JVM
    and Python do not need it, and neither do native programs where gdb is installed."""
    operations: dict[Word, NodeAction] = {}
    """Additional admin operations, such as a compaction, by name. They must not change what clients can read."""

    # Claims

    consistency: str = ""
    """Set this to `"linearizable-writes"` if writes are linearizable but reads may be stale, or to `"eventual"` if the
    replicas only converge eventually. Without this key, reads and writes of keys must be linearizable."""
    synchronous_replication: str = ""
    """Set this to `"false"` if a primary acknowledges writes before its replicas have them. A lost write or a stale
    read is still INVALID, but its report says that this is known behaviour."""
    deletes: str = ""
    """Set this to `"strict"` if the system refuses to delete a missing key. Without this key, it may also acknowledge
    such a request."""
    monotonic_reads: str = ""
    """The reads on one node that never show an older state than an earlier read did: `"stale"` for those that need
    not be linearizable, or `"all"`. Without this key, the system makes no such claim."""
    isolation: str = ""
    """The isolation level that the system claims for its transactions."""
    delivery: str = ""
    """How often a queue may deliver a message. Without this key, it may deliver one several times."""
    served_by: str = ""
    """Set this to `"all"` if every member must serve clients, or to `"leader"` if followers may refuse. Without this
    key, the bench measures that before the first fault. `"own-copy"` adds to `"all"` that no node forwards a read, so
    the recovery phase need not pause nodes to test replication."""
    member_lists: str = ""
    """Set this to `"leader"` if only the leader's list of the members counts. Without this key, every member must list
    every other member once the faults are healed, and none may keep a removed node that another has dropped."""
    leaders: str = ""
    """Set this to `"one-at-a-time"` if a leader steps down before another can be elected, as with a lease. Without this
    key, the leaders of different terms may overlap."""
    role_and_term: str = ""
    """Set this to `"atomic"` if every status has the role and the term of one instant. Without this key, a deposed
    leader may report its successor's term, and term 0 counts as unknown."""
    persisted_terms: str = ""
    """Set this to `"all"` if a node persists each term before it reports it. Without this key, a restart must keep only
    the terms in which the node has led."""
    removed_nodes: str = ""
    """Set this to `"keep-running"` if a removed node runs on, and can restart and join again with its data. Without
    this key, it may exit."""
    expected: tuple[Expected, ...] = ()
    """The exits, log lines and outages that are by design, and so do not fail a run."""
    by_design: str = ""
    """Set this to `"nothing-else"` if `expected` is complete. Without this key, a CRASH or an OUTAGE suggests the entry
    that would declare it expected."""
    unsupported: tuple[str, ...] = ()
    """The faults, capabilities and rounds to leave out, as in `["clock_jump", "figure_8"]`. A system without a disk
    lists `"restart"`. `"local_reads:n3"` declares that the own copy of n3 is delayed, filtered or unreadable on
    purpose, so that it is not compared. A role, `leader` or `follower` can take the place of the node."""

    # Files and logs

    compacts_after: Count | str = ""
    """The number of writes after which the system compacts its log, or an option such as `"{entries}"`. Rounds that
    need a snapshot write that much."""
    keeps_entries: Annotated[int, msgspec.Meta(ge=0)] | dict[str, Count] = 0
    """The log entries that a node keeps behind its snapshot, if no setting can make them few. A lagging node then
    misses that many more writes. A table gives the number by version, as in `{ "3.4" = 5000 }`."""
    data_files: dict[Word, str] = {}
    """A wildcard in `{data}` for each kind of file, as in `{ log = "wal/*" }`. `restart --without log` then deletes
    those files."""
    checksummed_files: str = ""
    """A wildcard for the files in which the system claims to notice damage, as in `"*.wal"`. A search then damages
    these files. Without this key, it damages files only on request."""
    log: LogPatterns = LogPatterns()
    """Additional log files of a node, and additional log lines that count as a panic."""
    konsul_metrics: bool = False
    """Whether `/metrics` at the client port has the bundled node's metrics, which the bench's alerts need."""

    # Installation and versions

    requires: str = ""
    """The advice to show if a program or library is missing, as in `"run: apt install mydb"`."""
    probe: str = ""
    """A command that succeeds only if the system is installed, as in `"{python} -c 'import mydb'"`. It helps if
    `command` begins with a shell or an interpreter."""
    version: str = ""
    """The version for reports: a command that prints it, as in `"mydb --version"`, or the number itself."""
    oldest_version: Annotated[str, msgspec.Meta(pattern=r"^([0-9]+(\.[0-9]+)*)?$")] = ""
    """The oldest version that has run with this system config, as in `"3.4.16"`. `doctor` refuses a `version` of an
    earlier series, such as 3.3."""
    tested_version: Annotated[str, msgspec.Meta(pattern=r"^([0-9]+(\.[0-9]+)*)?$")] = ""
    """The version that commands install if the programs are not on `PATH`. pytest uses it only if it is cached."""
    owner_only: bool | tuple[Word, ...] = False
    """Whether the nodes and their links accept connections only from your user and root, or a list of the ports and
    roles that do. Set it if a client can make a node run a program or write a file. They then also drop a connection
    whose client has closed it without waiting for a response. `helpers` stay open."""
    refuses_root: bool = False
    """Whether the system does not work as root. `doctor` checks that too."""
    install: str = ""
    """The command that installs `{version}` into the empty folder `{release}`. It runs once for each version that you
    name, as in `--system mydb.toml@1.2.0`. It can use `{python}`, `{go}`, `{mvn}` and `{conda}`, which is micromamba,
    mamba or conda. Programs belong in `{release}` or `{release}/bin`."""
    go_package: str = ""
    """The Go package from which the bench builds a version of the program, if `install` is absent or fails."""
    options: dict[Word, str] = {}
    """Fields of your own, with their defaults. With `{ sync = "never" }`, `--system mydb.toml@sync=always` sets the
    field `{sync}`."""
    choices: dict[Word, tuple[str, ...]] = {}
    """The values that each of the `options` may have, as in `{ sync = ["never", "always"] }`. The bench refuses any
    other. An option without a list, or with an empty one, takes any value."""

    @property
    def commands(self) -> list[str]:
        """The command lines that start nodes: the top-level `command` if set, otherwise those of all `roles`."""
        given = [self.command] if self.command else [role.command for role in self.roles.values()]
        return [line for command in given for line in as_list(command)] or [""]

    @property
    def list_fields(self) -> list[str]:
        """The template fields that list several nodes, including those of `lists`."""
        named = [f"{group}.{name}" for name in self.lists for group in ("peers", "members")]
        return [*LISTS, *named, *(f"{field}..." for field in named)]

    @property
    def scheme(self) -> str:
        return "http" if self.tls is None else "https"

    @property
    def node_roles(self) -> dict[str, str]:
        """The role of each node, such as {"n1": "sentinel"}. Empty if the config has no roles."""
        names = []
        for name, role in self.roles.items():
            names += [name] * role.count
        return {f"n{number}": name for number, name in enumerate(names, 1)}

    @property
    def without_clients(self) -> list[str]:
        return [node for node, role in self.node_roles.items() if not self.roles[role].clients]

    @property
    def excluded_replicas(self) -> list[str]:
        """The nodes and roles that `unsupported` names, as in "local_reads:n3"."""
        entries = (entry for entry in self.unsupported if entry.startswith(WITHOUT_LOCAL_READS))
        return [entry.removeprefix(WITHOUT_LOCAL_READS) for entry in entries]

    def for_node(self, node: str) -> SystemConfig:
        """Return a copy of the config with the overrides of the node's role applied."""
        role = self.roles.get(self.node_roles.get(node, ""))
        if role is None:
            return self
        texts = {key: getattr(role, key) for key in ("command", "prepare", "each", "ready") if getattr(role, key)}
        ports = role.ports | self.ports | role.ports  # The role's come first.
        return msgspec.structs.replace(
            self, **texts, ports=ports, env=self.env | role.env, files=self.files | role.files
        )

    def with_additions(self, arguments: Iterable[str], lines: Iterable[str]) -> Self:
        """Return a copy with `arguments` added to the node command, and `lines` to the node's first config file.

        The config's own `arguments` and `config` keys are added first. Raises UserError if there is no file for the
        lines, or if the command is a shell script that would ignore the arguments.
        """
        words = " ".join(filter(None, (self.arguments, *arguments)))
        text = "\n".join(filter(None, (self.config, *lines)))
        roles = {
            name: _with_additions(role, words, text) if role.clients else role for name, role in self.roles.items()
        }
        need_top_file = not self.roles or any(role.clients and not role.files for role in self.roles.values())
        if text and need_top_file and not self.files:
            raise UserError("at config: the system config has no [files] to add lines to; add arguments instead")
        top = _with_additions(self, words, text if need_top_file else "")
        return msgspec.structs.replace(top, roles=roles, arguments="", config="")

    @property
    def program(self) -> str:
        return shlex.split(self.commands[0])[0]

    @property
    def http_requests(self) -> dict[str, RequestSpec]:
        """The tables `[put]`, `[get]` and `[cas]` by name, without those that the config omits."""
        tables = {"put": self.put, "get": self.get, "cas": self.cas}
        return {name: table for name, table in tables.items() if table}

    @property
    def actions(self) -> dict[str, NodeAction]:
        values = {name: getattr(self, name) for name in ACTIONS}
        tables = {name: value for name, value in values.items() if isinstance(value, NodeAction)}
        return tables | self.operations

    @property
    def all_ports(self) -> dict[str, str]:
        """A map from port name to its users (such as "clients" or "peers"), including the ports of roles."""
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

    @property
    def peer_ports(self) -> list[str]:
        return [name for name, use in self.all_ports.items() if "peers" in use]

    @property
    def is_one_server(self) -> bool:
        """Whether the config has no port for peers, or uses none and has no requests or queries either."""
        if self.roles or self.nodes > 1:
            return False
        if not self.peer_ports:
            return True
        if self.client or self.put or self.actions.keys() & QUERIES:
            return False
        fields = fields_in(msgspec.to_builtins(self))
        return not any(":" in field or field.split(".")[0] in (*LISTS, *self.peer_ports) for field in fields)

    def first_port_for(self, users: str) -> str:
        """Return the name of the first port for `users`, "clients" or "peers". Raises UserError if there is none.

        The client port stands in for a missing port for peers.
        """
        for name, use in self.ports.items():
            if users in use:
                return name
        if users == "peers":
            return self.first_port_for("clients")
        raise UserError(f'at ports: no port is for {users}; mark one as "{users}" or "clients and peers"')


def _with_additions(table: T, arguments: str, lines: str) -> T:
    """Return a copy of a config or role with extra command-line `arguments`, and extra `lines` in its first file."""
    commands = as_list(table.command)
    if any(ARGUMENTS in command for command in commands):
        commands = [command.replace(ARGUMENTS, arguments) for command in commands]
    elif commands and arguments:
        if SHELL_SCRIPT.match(commands[0]) and "$@" not in commands[0]:
            raise UserError(f"at command: its shell script would ignore further arguments; put {ARGUMENTS} into it")
        commands[0] += f" {arguments}"
    files = dict(table.files)
    if files and lines:
        first = next(iter(files))
        files[first] = f"{files[first].rstrip()}\n{lines}\n"
    return msgspec.structs.replace(table, command=commands or "", files=files)


def as_list(value: str | Iterable[str]) -> list[str]:
    """Return the items of a key that takes one string or several."""
    if isinstance(value, str):
        return [value] if value else []
    return list(value)


def to_jmespath(path: str) -> str:
    """Convert a plain path such as ``kvs.0.mod-revision`` to JMESPath. Any other path is JMESPath already."""
    if not re.fullmatch(r"[\w-]+(\.[\w-]+)*", path):
        return path
    return "".join(f"[{part}]" if part.isdigit() else f'."{part}"' for part in path.split(".")).removeprefix(".")
