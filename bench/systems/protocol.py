"""The interfaces between the bench and a system under test.

A `SystemDefinition` holds the static facts about a system. `bench.backends.live` starts and queries nodes only through
a `System`. Each has two implementations: one for the bundled node, and one for system configs
(docs/guides/your-database.md).
"""

from __future__ import annotations

import abc
import logging
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple, Protocol

import msgspec

from bench.checkers.logs import LogPatterns
from bench.core.case import NodeSettings, Plan, Settings, changed_fields
from bench.core.expected import Expected
from bench.core.operations import Operation, Request, Response
from bench.core.status import DEFAULT_KEY, NodeStatus
from bench.core.workload import Workload
from bench.systems.direct_traffic import DirectTraffic
from faults.disk.data_loss import DiskModel
from faults.disk.power_loss import SyncTracker
from faults.install.go_build import ReportStep
from faults.links import Address, DatagramFilters
from faults.network.child_sockets import can_guard_accepts
from faults.processes.managed import ManagedProcess
from faults.syscalls.accepts import AcceptGuard
from faults.syscalls.breakpoints import FileWatcher
from faults.syscalls.full_disk import DiskSpace
from faults.syscalls.interceptor import SyscallInterceptor


@dataclass(frozen=True)
class NodePlan:
    """The addresses and paths of one node."""

    name: str
    listen: Address
    """The node's own client port. Only the bench connects here, bypassing the links."""
    proxy: Address
    """The address of the client link for the bench's own clients."""
    external: Address
    """The address that users see. It differs from `proxy` only under `up` (`bench.backends.live.external_clients`)."""
    peer: Address
    folder: Path
    trace: Path
    """The trace file, for systems that write one."""
    zero_s: float
    """The run's time origin on the monotonic clock."""
    dial: Mapping[Address, Address]
    """A map from each address of a peer, including other links' proxies, to this node's own proxy for that peer."""
    ports: Mapping[str, Address] = field(default_factory=dict)
    """The address of each port that the system names."""
    proxies: Mapping[str, Address] = field(default_factory=dict)
    externals: Mapping[str, Address] = field(default_factory=dict)
    """`proxy` and `external` for each client port, by port name."""
    helper_ports: Mapping[str, Address] = field(default_factory=dict)
    """The ports of the cluster's helper programs. They have no link, so faults do not affect them."""
    role: str = ""
    version: SystemDefinition | None = None
    """In a cluster of mixed versions, the version whose program the node runs."""
    synced: SyncTracker | None = None
    """The tracker of `data`, for the node's syscall interceptor."""
    watcher: FileWatcher | None = None
    datagram_filters: DatagramFilters | None = None
    disk_can_fill: bool = False
    """Whether to intercept the node's writes. Only a full disk needs that, and it slows the node down."""

    @property
    def data(self) -> Path:
        return self.folder / "data"

    @property
    def shared(self) -> Path:
        """The folder for files that all nodes and auxiliary programs of the cluster share."""
        return self.folder.parents[1] / "shared"

    def interceptor(
        self, dial: Mapping[Address, Address], log_files: Sequence[str] = (), guarded: Collection[Address] | None = ()
    ) -> SyscallInterceptor:
        """Return the syscall interceptor that routes a new node process's connections and applies its disk faults.

        `dial` maps destination addresses to proxies. `log_files` are wildcards for logs within the node's folder.
        The listeners at `guarded`, or all for None, refuse other users.
        """
        space = None
        if self.disk_can_fill:
            space = DiskSpace(self.data, [self.folder / pattern for pattern in log_files])
        ports = None if guarded is None else [address.port for address in guarded]
        guard = AcceptGuard(ports) if ports != [] and can_guard_accepts() else None
        return SyscallInterceptor(dial, self.synced, space, self.watcher, self.datagram_filters, guard)


class NodeLaunch(NamedTuple):
    """A node's programs, arguments and files, by which the bench checks that an upgrade has changed the node."""

    version: str
    release: Path
    """The folder of the version's programs."""
    programs: Sequence[Path]
    texts: Mapping[str, str]
    """The arguments, variables and files, by a name to display."""


class MissingCapability(NamedTuple):
    reason: str
    change: str = ""
    """The change to the system config that adds the capability, or "" if the system's design rules it out."""


class RunningNode(Protocol):
    """One incarnation of a node: its process from one start to the exit, with its log."""

    process: ManagedProcess

    def printed(self) -> str:
        """Return this process's stdout and stderr, or their end if they are long."""

    def drain_log(self) -> None:
        """Collect the rest of the log once the process is dead."""


class Connection(Protocol):
    """One client's connection to one node, for one thread at a time."""

    def call(self, request: Request) -> Response:
        """Send a request. Node and network failures never raise; an uncertain outcome is UNKNOWN."""

    def close(self) -> None: ...


class SystemDefinition(abc.ABC):
    """One version of a system under test: its roles, ports, guarantees, capabilities and programs.

    All clusters in a process share one instance.
    """

    roles: Mapping[str, str] = {}
    """The role of each node, if nodes differ. The cluster then has exactly these nodes."""
    without_clients: Collection[str] = ()
    """The nodes to which no client connects."""
    excluded_replicas: Sequence[str] = ()
    """The nodes and roles whose own copies are delayed, filtered or unreadable on purpose."""
    secrets: Collection[str] = ()
    """The passwords and tokens in the system's config and options."""
    helper_ports: Sequence[str] = ()
    operations: Sequence[str] = ()
    """The names that `Perform` accepts."""
    udp_ports: Sequence[str] = ()
    """The names of the ports whose datagrams the link faults can drop."""
    fixed_ports: Mapping[str, int] = {}
    """The ports that have the same number on every node. If there are any, each node has its own loopback address."""
    timeout_scale: float | None = None
    """The default for --timeout-scale."""
    nodes = 1
    """The size of the smallest cluster."""
    guarantees: Mapping[str, str] = {}
    """The system's claims, such as ``{"isolation": "serializable"}``. docs/reference/contract.md has all claims."""
    checksummed_files = "*"
    log_patterns = LogPatterns()
    expected: tuple[Expected, ...] = ()
    """The exits, log lines and outages that are by design."""
    max_value_bytes: int | None = None
    forgets_after_s: float | None = None
    """The time after which a node drops an unreachable peer, if the system config states it."""
    http_scheme = ""
    """The scheme of the URL that is shown for a node, or "" unless clients use HTTP."""
    parse_request: Callable[[str, str, bytes], Request | None] | None = None
    """Turns the method, target and body of a user's HTTP request under `up` into the bench's own request, or None."""
    both_ways = True
    """Whether a node may also send on connections that its peer opened."""
    is_one_server = False
    """Whether the system is a plain server without peers, which runs as one node by default."""
    joins_before_start = False
    """Whether a node cannot run before it is a member, and needs an empty disk each time that it becomes one."""

    def __init__(self, name: str) -> None:
        self.name = name
        """The system's name as a user types it, such as "etcd@3.5.2"."""

    def has_changed(self) -> bool:
        """Return whether any source file has changed since it was loaded."""
        return False

    def files(self) -> Iterable[Path]:
        """Return the system's config, client and program files, or () for the bundled node. Raises OSError."""
        return ()

    def uses_setting(self, setting: str) -> bool:
        """Return whether this field of `NodeSettings` reaches the nodes. If one Raft timeout does, all three count."""
        return True

    def effective_settings(
        self,
        settings: Settings,
        *,
        profile: str | None = None,
        timeout_scale: float | None = None,
        disk: DiskModel | None = None,
    ) -> Settings:
        """Return the settings with which this system runs, given those of a test or a case and the user's options.

        `timeout_scale` and `disk` override the `settings`. The `profile` and the system's own timeout scale only
        replace defaults. Node settings that the system does not follow are dropped.
        """
        followed = {name: value for name, value in changed_fields(settings.node).items() if self.uses_setting(name)}
        settings = msgspec.structs.replace(settings, node=NodeSettings(**followed))
        has_own_timeouts = settings.node.timings != NodeSettings().timings
        # A profile must not change the deadlines of a system that does not follow it.
        if profile and self.uses_setting("heartbeat_timeout_s") and not has_own_timeouts:
            settings = settings.with_profile(profile)
        if settings.timeout_scale == 1:
            settings = settings.with_timeout_scale(self.timeout_scale)
        return settings.with_timeout_scale(timeout_scale).with_disk(disk)

    def check_unsupported(self, known: Collection[str]) -> None:  # noqa: B027
        """Raise UserError for a typo in the config's `unsupported` list. `known` has the valid names."""

    @abc.abstractmethod
    def missing_capability(self, need: str) -> MissingCapability | None:
        """Return why live nodes lack `need` (see `bench.core.capabilities`), or None if they support it."""

    def why_unsupported(self, need: str) -> str | None:
        missing = self.missing_capability(need)
        return missing.reason if missing else None

    def config_advice(self, change: str) -> str:
        """Return the advice to make `change` to the system config. A shipped config is extended, and never edited."""
        return change

    def why_nothing_to_check(self) -> str | None:
        """Return an error message if the system has no workload, leader or member list to check, or else None."""
        if all(map(self.why_unsupported, ("workload", "members", "leader"))):
            return f"{self.why_unsupported('workload')}; for a cluster without data, add [members] or [leader]"
        return None

    @property
    def possible_workloads(self) -> Mapping[str, Workload]:
        """The built-in workloads from which the user can pick, by name."""
        return {}

    @property
    def chosen_workload(self) -> Workload | None:
        """The workload that the user has picked or written, or None. Raises UserError if the system cannot serve it."""
        return None

    def fetch(self, progress: ReportStep, *, or_tested: bool = False) -> None:  # noqa: B027
        """Install the version in the system's name, and raise UserError if the node's programs are still missing.

        With `or_tested`, a name without a version installs the tested one, unless the programs are on PATH.
        """

    def installation(self, progress: ReportStep) -> tuple[str, bool]:
        """Install the system if necessary. Raises UserError if it cannot run here.

        Returns its description for `doctor`, and whether the bench could check its programs and their version.
        """
        return "built in", True

    def find_version(self) -> str:
        """Return the version of the nodes' program, or "" if it is unknown."""
        return ""

    def check_size(self, size: int) -> None:  # noqa: B027
        """Raise UserError if the system cannot have this many nodes."""

    def ports_of(self, node: str) -> tuple[str, Sequence[str]]:
        """Return the name of the node's main client port, and the names of its peer ports, the main one first."""
        return "client", ("peer",)

    def guarded_ports(self, node: NodePlan) -> Collection[Address] | None:
        """Return the node's addresses that refuse other users, or None if all its listeners do."""
        return ()

    def is_guarded(self, node: NodePlan, address: Address) -> bool:
        guarded = self.guarded_ports(node)
        return guarded is None or address in guarded

    def client_ports(self, node: str) -> Sequence[str]:
        """Return the names of the node's ports for clients. Each gets a proxy that injects faults."""
        first, _ = self.ports_of(node)
        return [first]

    def kept_entries(self) -> int:
        """Return the number of log entries that a node keeps behind its snapshot, or 0 if they are few or unknown."""
        return 0

    def compacts_after(self, cluster: Plan) -> int | None:
        """Return the number of writes between two compactions of the log, or None to have it measured."""
        return cluster.settings.node.snapshot_threshold


class System(abc.ABC):
    """The adapter for the nodes of one cluster. Optional methods default to "unknown" or "unsupported"."""

    def __init__(self, definition: SystemDefinition, *, marks_actions: bool = False) -> None:
        self.definition = definition
        self.traffic = DirectTraffic(marks_actions=marks_actions)
        """The connections that bypass the client links."""
        self.readiness_operations: list[Operation] = []
        """The client requests of `form_cluster`, which are not in the history. Their times are `time.monotonic`."""

    # Processes

    @abc.abstractmethod
    def start(
        self, node: NodePlan, cluster: Plan, *, peers: Mapping[str, NodePlan], bootstrap: bool, stream: logging.Handler
    ) -> RunningNode:
        """Start the node, and copy its log to `stream`.

        `bootstrap` matters only if the node has no data. If true, the node forms a new cluster with the other initial
        members. If false, the node has lost its data or has yet to join.
        """

    def launch_settings(self, node: NodePlan) -> NodeLaunch | None:
        """Return a started node's programs, arguments and files, to verify an upgrade. None if it has no versions."""
        return None

    def running_helpers(self, node: NodePlan) -> AbstractContextManager[Callable[[], Iterable[str]]]:
        """Run the cluster's auxiliary programs during the block. Yield a function that describes those that exited."""
        return nullcontext(lambda: ())

    def is_ready(self, node: NodePlan) -> bool:
        """Return whether the node has started, with or without a quorum."""
        return self.status(node) is not None

    def why_not_ready(self, node: NodePlan) -> str | None:
        """Return why a running node is not ready, or None if unknown."""
        return None

    def why_status_unreadable(self, node: str) -> str | None:
        """Return the error if the user's client code, not the node, made the last status query fail, or else None."""
        return None

    def why_exited_early(self, node: NodePlan) -> str | None:
        """Return a likely reason why a node has just exited during the cluster's first start, or None."""
        return None

    def why_misconfigured(self, *, has_timed_out: bool = False) -> str | None:
        """Return a mistake in the setup that keeps the cluster from starting, or None. Poll this at its first start.

        With `has_timed_out`, it also reports a symptom that has not persisted.
        """
        return None

    def form_cluster(self) -> Iterator[str]:
        """Initialise a new cluster whose nodes have all started. Yield the reason each time it is not ready yet.

        No fault begins before the iterator ends. Not called for a system that accepts faults while it is still forming.
        """
        return iter(())

    def initialise(self) -> Iterator[str]:
        """Set up a new cluster that may have faults, without awaiting a leader or a write. Yield why each try fails."""
        return self.form_cluster()

    def stop(self, node: NodePlan) -> bool:
        """Run the system's own shutdown action and return True. Return False if it has none, and needs SIGTERM."""
        return False

    # Client requests

    @abc.abstractmethod
    def connect(self, node: NodePlan, peers: Mapping[str, NodePlan], timeout_s: float) -> Connection:
        """Connect as a client, through the proxy that injects faults. `peers` has all nodes, for join requests."""

    def close(self) -> None:  # noqa: B027
        """Close the remaining connections, once all nodes have stopped."""

    def close_idle_connections(self, node: str) -> None:  # noqa: B027
        """Close idle status connections to `node`. Their heartbeats would look like a client that bypasses a fault."""

    @abc.abstractmethod
    def examples(self, node: NodePlan) -> Sequence[str]:
        """Return example shell commands for trying the node."""

    # Node status. These queries bypass the links.

    @abc.abstractmethod
    def status(self, node: NodePlan, key: str = DEFAULT_KEY) -> NodeStatus | None:
        """Return the node's status, or None if it does not respond within about a second. Thread-safe.

        In a sharded system, it has the node's role for `key`.
        """

    def digest(self, node: NodePlan, index: int) -> str | None:
        """Return a digest of the node's state at this index, for comparison between nodes, or None if it has none.

        Raises NoDigestError if the query fails.
        """
        return None

    @property
    def has_own_stacks(self) -> bool:
        """Whether `stacks` returns a dump."""
        return False

    def stacks(self, node: NodePlan) -> str | None:
        """Return a stack dump from the config's `stacks` action, or None if it has none. Raises NoStacksError."""
        return None

    # Data files

    @abc.abstractmethod
    def data_files(self, node: NodePlan) -> Mapping[str, list[Path]]:
        """Return the data files by kind, such as ``log`` and ``snapshots``."""
