"""The `Cluster` interface, shared by live and simulated clusters.

A scenario is a function that takes a `Cluster`. It never touches a process, socket, thread or clock, so the same code
runs on real processes and in virtual time. `bench.core.nemesis` runs cases through the same interface.

* Methods that take a node also accept ``"leader"`` and ``"follower"``, resolved at the time of the call. Links take
  only node names.
* Every wait has a condition and a deadline. On timeout, `WaitTimeoutError` reports the condition and the last statuses.
* `Cluster.history` records each request before it is sent, and then its outcome: OK, FAILED or UNKNOWN.
* Faults can overlap and end independently. `Cluster.network` has the link faults and `Cluster.node_faults` the node
  faults, both as ``with`` blocks and as commands. `restart` undoes `kill`, and `resume` undoes `pause`.
* The capabilities in `NEEDS` are optional. `why_unsupported` tests for one; using a missing one raises
  `UnsupportedError`.
"""

from __future__ import annotations

import abc
import contextlib
import itertools
import math
import random
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any, Protocol, Self, TypeVar

from bench.core.case import Plan
from bench.core.evidence import ERROR, STATUS, UNKNOWN_ROLE, Record, ReportedStatus
from bench.core.history import History, HistoryRecord
from bench.core.operations import Join, Leave, Operation, Request, TakeSnapshot, Transfer
from bench.core.phrases import Blockers, describe_blockers, in_term, no_node_has_role
from bench.core.schedule import AnyFault
from bench.core.verdict import Finding, Verdict
from bench.core.workload import FULL_SPEED, OpGenerator, Rate
from bench.workloads import make_generator, needs_of
from bench.workloads.key_value.generators import distinct_writes
from bench.workloads.key_value.requests import Cas, Delete, DeleteAll, Freshness, Get, GetAll, Item, Put, SetAll
from faults.errors import UserError
from faults.keep_on_failure import KeepOnFailure
from faults.links import CLIENT, Address, Link
from faults.network import NetworkFaults
from faults.nodes import HEALTHY, NodeFaults, NodeKind, NodeState
from faults.power_loss import DataLoss

T = TypeVar("T")

ROLES = {"leader": "Leader", "follower": "Follower"}
"""Maps each role alias to its `NodeStatus.role`."""

NEEDS = {
    "slow_disk": "a node's fsyncs are delayed",
    "full_disk": "a node runs out of disk space",
    "failed_fsync": "a single fsync fails",
    "older_disk": "a node restarts with an older copy of its disk",
    "lost_files": "a node restarts without some of its files",
    "torn_writes": "a node is killed during an fsync, leaving a partial write",
    "power_loss": "a node loses power and its unsynced writes",
    "memory_limit": "a node runs out of memory",
    "clocks": "a node's clock runs fast or slow",
    "clock_jumps": "a node's wall clock jumps",
    "noise": "single messages are lost, duplicated or reordered",
    "bootstrap_faults": "faults begin while a new cluster is still forming",
    "moves": "a node moves to another address",
    "snapshot_files": "a node's snapshots are counted, and damaged",
    "flaws": "a node has a seeded bug",
    "upgrades": "a node restarts with another version",
    "join": "a node joins",
    "leave": "a node leaves",
    "transfer": "the leader transfers leadership",
    "snapshot": "a node takes a snapshot on request",
    "batches": "several keys are written at once",
    "deduplication": "a retried write takes effect once",
    "prometheus": "Prometheus monitors the nodes",
    "keys": "clients write and read keys",
    "cas": "clients use compare-and-set",
    "delete": "clients delete keys",
    "leader": "a node reports the leader",
    "terms": "a node reports its term",
    "progress": "a node reports its applied index",
    "traces": "a node traces its state transitions",
    "snapshot_index": "a node reports its snapshot index",
    "redirects": "a follower redirects clients to the leader",
    "candidates": "a node reports that it is a candidate",
    "lease": "a leader steps down before another can be elected",
}
"""Optional capabilities of a cluster; see `Cluster.why_unsupported`."""

NEEDS_INTERCEPTOR = ("slow_disk", "failed_fsync", "torn_writes", "power_loss")
"""Capabilities for which a live node needs the syscall interceptor (`faults.syscalls`)."""

UP_DEADLINE_S = 60.0
"""Databases can start slowly, especially on a busy machine."""
MINORITY_UP_S = 10.0
"""The wait for a restarted node that cannot reach a majority. Some systems open their client port only with one."""
MAX_REDIRECTS = 5
READERS_PER_NODE = 8

ENDED_BY_RESTART = (
    NodeKind.DOWN,
    NodeKind.PAUSE,
    NodeKind.FULL_DISK,
    NodeKind.FAILED_FSYNC,
    NodeKind.NO_MEMORY,
    NodeKind.FSYNC_KILL,
)


class WaitTimeoutError(UserError):
    """A named condition did not come true before its deadline."""


class DidNotStartError(WaitTimeoutError):
    """A node exited during startup. The message includes the end of its output."""


class ViolationError(Exception):
    """A violation detected during a run. `fields` are further fields of its `Finding`."""

    def __init__(self, check: str, reason: str, **fields: Any) -> None:
        super().__init__(check, reason)
        self.finding = Finding(**{"check": check, "verdict": Verdict.INVALID, "reason": reason, **fields})

    def __str__(self) -> str:
        return f"{self.finding.check}: {self.finding.reason}"


class NoSuchNodeError(UserError):
    """The name matches no node, no node currently has the role, or the node is down."""


class UnsupportedError(UserError):
    """The cluster lacks a required capability."""


class ClusterStoppedError(UnsupportedError):
    """The cluster has been stopped and accepts no more requests."""


@dataclass(frozen=True, repr=False)
class NodeStatus:
    """A node's self-reported state, fetched on a path that bypasses faults. Unreported fields keep their defaults."""

    name: str
    role: str = UNKNOWN_ROLE
    """``Follower``, ``Candidate``, ``Leader``, a system-specific role, or `UNKNOWN_ROLE`."""
    term: int = 0
    """0 if unknown; term 0 never has a leader."""
    leader: str | None = None
    last_index: int = 0
    commit_index: int = 0
    applied_index: int = 0
    log_digest: str = ""
    """Hash chain over the applied entries. Correct nodes have the same digest at the same ``applied_index``."""
    addresses: Mapping[str, str] = field(default_factory=dict)
    learners: tuple[str, ...] = ()
    snapshot_index: int = 0
    """The last index in the newest snapshot, taken or installed; 0 if there is none."""
    inferred: tuple[str, ...] = ()
    """The fields that the adapter filled in without a report from the node. They are never shown."""

    def __post_init__(self) -> None:
        """Normalize the nulls and empty strings that a user's adapter may pass on."""
        object.__setattr__(self, "role", self.role or UNKNOWN_ROLE)
        object.__setattr__(self, "term", max(self.term or 0, 0))

    @property
    def members(self) -> tuple[str, ...]:
        return tuple(self.addresses)

    @property
    def voters(self) -> tuple[str, ...]:
        return tuple(node for node in self.addresses if node not in self.learners)

    def __repr__(self) -> str:
        return f"<{self.name}: {self}>"

    def __str__(self) -> str:
        if self.role == UNKNOWN_ROLE:
            return "responding, role unknown"
        led_by = "" if self.role == "Leader" or "leader" in self.inferred else f", led by {self.leader or 'nobody'}"
        indices = f"committed {self.commit_index} and applied {self.applied_index} of {self.last_index}"
        return f"{self.role}{in_term(self.term)}{led_by}{f', has {indices}' if self.last_index else ''}"


def to_reported_status(status: NodeStatus, *, always_has_term: bool) -> ReportedStatus:
    """Convert a status for the timeline.

    Term 0 becomes None (unknown). With `always_has_term` it stays 0, so that checks can detect a lost term.
    """
    term = status.term if status.term or always_has_term else None
    return ReportedStatus(status.role, term, status.applied_index, status.log_digest, status.voters, status.learners)


def leader_among(statuses: Iterable[NodeStatus | None]) -> NodeStatus | None:
    """Return the leader's status, or None if no node reports itself leader.

    A partitioned leader may still report itself leader alongside its successor. The highest term wins, and any term
    beats an unknown one. Ties go to the node that most nodes name as their leader.
    """
    responding = [status for status in statuses if status is not None]
    leaders = [status for status in responding if status.role == "Leader"]
    if len(leaders) < 2:
        return leaders[0] if leaders else None
    return max(leaders, key=lambda leader: (leader.term, sum(status.leader == leader.name for status in responding)))


def have_converged(statuses: Mapping[str, NodeStatus | None]) -> bool:
    """Return whether there is a leader, and all members in `statuses` follow it and have applied its whole log.

    Equal commit indexes are not enough: after an election, an acknowledged write may lie beyond all of them.
    """
    leader = leader_among(statuses.values())
    if leader is None or leader.applied_index < leader.last_index:
        return False
    members = [status for name, status in statuses.items() if name in leader.members]
    views = {(s.leader, s.last_index, s.commit_index, s.applied_index, s.log_digest) if s else None for s in members}
    return None not in views and len(views) == 1


def divergence(statuses: Iterable[NodeStatus | None]) -> str:
    """Explain in one sentence why the nodes have not converged."""
    responding = [status for status in statuses if status is not None]
    digests: dict[int, set[str]] = defaultdict(set)
    for status in responding:
        digests[status.applied_index].add(status.log_digest)
    diverged_at = min((index for index, distinct in digests.items() if len(distinct) > 1), default=None)
    if diverged_at is not None:
        return f"different logs are applied up to index {diverged_at}"
    leader = leader_among(responding)
    if leader is None:
        return "there is no leader after all faults were healed"
    return f"a member is not at its configured address, or has not applied the whole log of leader {leader.name}"


def members_of(statuses: Iterable[NodeStatus | None]) -> dict[str, str]:
    """Map each member to ``voter`` or ``learner`` (non-voter).

    Uses the leader's configuration or, without a leader, that of the node with the highest term and longest log.
    """
    configured = [status for status in statuses if status is not None and status.members]
    if not configured:
        return {}
    newest = leader_among(configured) or max(configured, key=lambda status: (status.term, status.last_index))
    return {node: "learner" if node in newest.learners else "voter" for node in newest.members}


class Client:
    """A synchronous client. Every request is recorded in the history."""

    def __init__(self, send: Callable[[Request], Operation]) -> None:
        self.call = send
        """Sends any request and returns the completed operation."""

    def put(self, key: str, value: str) -> Operation:
        return self.call(Put(key, value))

    def get(self, key: str, *, consistent: bool = False) -> Operation:
        return self.call(Get(key, Freshness.LINEARIZABLE if consistent else Freshness.STALE))

    def delete(self, key: str) -> Operation:
        return self.call(Delete(key))

    def cas(self, key: str, value: str, expected_index: int) -> Operation:
        return self.call(Cas(key, value, expected_index))

    # Atomic batches

    def set_all(self, values: Mapping[str, str], expected: Mapping[str, int] | None = None) -> Operation:
        """Write all keys atomically. `expected` has each key's required modify_index, 0 for an absent key."""
        return self.call(SetAll(tuple(Item(key, value, (expected or {}).get(key)) for key, value in values.items())))

    def delete_all(self, keys: Sequence[str], expected: Mapping[str, int] | None = None) -> Operation:
        return self.call(DeleteAll(tuple(Item(key, None, (expected or {}).get(key)) for key in keys)))

    def get_all(self, keys: Sequence[str]) -> Operation:
        """Read the keys atomically; the result may be stale. Its `values` omit missing keys."""
        return self.call(GetAll(tuple(keys)))

    # Admin requests

    def join(self, node: str) -> Operation:
        """Add a node to the cluster. Succeeds once it is a voter."""
        return self.call(Join(node))

    def leave(self, node: str) -> Operation:
        """Remove a node from the cluster. Succeeds once it is no longer a member."""
        return self.call(Leave(node))

    def transfer(self, to: str = "") -> Operation:
        """Transfer leadership to `to`, or to any node. Succeeds once there is a new leader."""
        return self.call(Transfer(to))

    def snapshot(self) -> Operation:
        """Make the client's node take a snapshot."""
        return self.call(TakeSnapshot())


class Workers(Protocol):
    """Background clients, one per operation generator; see `Cluster.workers`."""

    @property
    def idle(self) -> bool:
        """Whether the last requests have completed, after `stop`."""
        ...

    def acknowledged(self) -> int:
        """Return the number of acknowledged writes and admin requests. Re-raises the exception that ended a client."""
        ...

    def start(self, *, at_once: bool = False) -> None:
        """Start sending requests, after an initial pause unless `at_once` is set."""
        ...

    def stop(self) -> None:
        """Stop sending requests, without blocking. Requests in flight still complete."""
        ...


class Monitor(Protocol):
    """A Prometheus server that evaluates the rules in `bench/monitoring`; see `Cluster.monitor`."""

    def fires(self, name: str) -> bool:
        """Return whether the named alert is firing for any node."""
        ...


class Recorder(Protocol):
    """A thread-safe sink for the history and the timeline."""

    def add_to_history(self, event: HistoryRecord) -> None: ...

    def add_to_timeline(self, record: Record) -> None: ...


class Cluster(abc.ABC):
    """Base class of live and simulated clusters.

    Entering a cluster starts every node and waits until each has the configuration, so that an early partition cannot
    leave a node without one. Use `opened` instead to start the nodes yourself. Either way, an error stops everything.
    """

    network: NetworkFaults
    violation: ViolationError | None = None
    """The first violation raised, kept in case the scenario catches it."""

    def __init__(self, plan: Plan, recorder: Recorder | None) -> None:
        self.plan = plan
        self.history = History(recorder.add_to_history if recorder is not None else None)
        self.failed_s: float | None = None
        """The last time that an exception ended a fault's ``with`` block."""
        self.timeline: list[Record] = []
        """The bench's actions and observations, in order."""
        self.keep_on_failure = KeepOnFailure(self._note_error)
        """Controls whether a fault stays active when an exception ends its block."""
        self.node_faults = NodeFaults(plan.nodes, self._enforce, self.keep_on_failure)
        self._recorder = recorder
        self._exits = contextlib.ExitStack()
        self._last_reported: dict[str, ReportedStatus] = {}
        self._wiped: set[str] = set()
        self._may_be_down: set[str] = set()
        """Nodes whose exit is no violation until their next start: they lacked a port, or exited while removed."""
        self._copied: set[str] = set()
        self._all_workers: list[Workers] = []
        self._series = itertools.count()
        self._client_numbers = itertools.count()

    def __repr__(self) -> str:
        return f"<cluster of {', '.join(self.plan.nodes)}>"

    # Lifecycle

    @abc.abstractmethod
    def opened(self) -> AbstractContextManager[Self]:
        """Set up the cluster without starting any node, and stop everything when the block ends."""

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as exits:
            exits.enter_context(self.opened())
            self.start_all()
            self._exits = exits.pop_all()
        return self

    def __exit__(self, *failure: Any) -> None:
        self._exits.__exit__(*failure)

    def stop(self) -> None:
        """Stop everything. Idempotent."""
        self._exits.close()

    def start_all(self) -> None:
        """Start every node and wait until each has the configuration."""
        for node in self.nodes:
            self.start(node)
        self._form_cluster()
        what = "every node has the cluster configuration"
        self.wait_until(lambda: all(map(self._is_up, self.nodes)), what, UP_DEADLINE_S)

    def _form_cluster(self) -> None:  # noqa: B027
        """Wait until a system that needs initialisation is ready for faults. Raises WaitTimeoutError."""

    def start(self, node: str) -> None:
        """Start the node, unless it is already running or a fault keeps it down."""
        with self.node_faults.lock:
            if self.node_faults.state(node).may_start and not self._has_process(node):
                self._start(node, bootstrap=node in self.plan.members and node not in self._wiped)

    def await_started(self) -> float:
        """Wait for a case's nodes to start, and return the seconds by which to postpone its schedule.

        In simulation, startup time is part of the schedule, so this returns 0. Raises WaitTimeoutError.
        """
        return 0.0

    def check_final_state(self) -> None:
        """Run the checks that need a converged cluster, at the end of a case. Raises ViolationError."""
        self.check_all_running()

    def check_all_running(self) -> None:
        """Raise ViolationError if a node has exited unexpectedly. Call this after all faults are healed."""
        for node in self.nodes:
            if not self.is_running(node) and node not in self._may_be_down | self._removed:
                raise ViolationError("no_node_crashes", f"{node} exited unexpectedly", nodes=(node,))

    @property
    def _removed(self) -> set[str]:
        """Third-party nodes that may not be members any more. Many systems make such a node exit."""
        return set()

    def check_clients(self) -> None:
        """Re-raise the exception that ended a background client, if any did."""
        for workers in self._all_workers:
            workers.acknowledged()

    def _is_up(self, node: str) -> bool:
        if not self._responds(node):
            return False
        status = self.status(node)
        if status is None:
            return False
        return bool(status.members) or status.role == UNKNOWN_ROLE or node not in self.plan.members

    def _responds(self, node: str) -> bool:
        """Return whether the node responds. Raises DidNotStartError if it never will."""
        return self.status(node) is not None

    # Implemented by live and simulated clusters

    @property
    @abc.abstractmethod
    def now_s(self) -> float:
        """Seconds since the start of the run."""

    @abc.abstractmethod
    def pass_time(self, until_s: float) -> None:
        """Let the cluster run until `until_s`. For the nemesis; scenarios wait for conditions instead."""

    @abc.abstractmethod
    def why_unsupported(self, need: str) -> str | None:
        """Return why the cluster lacks the capability `need` (see `NEEDS`), or None if it has it."""

    @abc.abstractmethod
    def status(self, node: str) -> NodeStatus | None:
        """Return the node's status, or None if it does not respond."""

    @abc.abstractmethod
    def is_running(self, node: str) -> bool:
        """Return whether the node is neither down nor paused."""

    @abc.abstractmethod
    def address(self, node: str) -> str:
        """Return the address that the node advertises to its peers."""

    @abc.abstractmethod
    def call(self, client: int, node: str, request: Request) -> Operation:
        """Send a request as `client` and wait for the outcome."""

    @abc.abstractmethod
    def workers(self, generators: Sequence[OpGenerator], nodes: Sequence[str], rate: Rate = FULL_SPEED) -> Workers:
        """Create one background client per generator. Each runs until it is stopped or its generator ends.

        Unless an operation `is_final`, the client moves to the next of `nodes`. It repeats the request
        only if the generator is `bench.core.workload.retrying`. Roles are resolved for each request.
        """

    @abc.abstractmethod
    def wait_until(self, condition: Callable[[], T | None], what: str, timeout_s: float = 20.0) -> T:
        """Return the condition's first truthy value. Raises `WaitTimeoutError` with `what` and the last statuses."""

    @abc.abstractmethod
    def _has_process(self, node: str) -> bool:
        """Return whether the node has a process or is about to get one."""

    @abc.abstractmethod
    def _start(self, node: str, *, bootstrap: bool) -> None:
        """Start the node's process. With `bootstrap`, a node without data takes part in bootstrapping the cluster."""

    @abc.abstractmethod
    def _wipe(self, node: str) -> None:
        """Delete the data of a node that is down."""

    def _copy_disk(self, node: str) -> None:
        """Keep a copy of the data of a node that is down."""
        raise UnsupportedError(self.why_unsupported("older_disk"))

    def _restore_disk(self, node: str) -> None:
        """Replace the node's data with the copy."""
        raise UnsupportedError(self.why_unsupported("older_disk"))

    def _kinds_of_files(self, node: str) -> Collection[str]:
        raise UnsupportedError(self.why_unsupported("lost_files"))

    def _lose_files(self, node: str, kind: str) -> None:
        """Delete one kind of files from a node that is down."""
        raise UnsupportedError(self.why_unsupported("lost_files"))

    @abc.abstractmethod
    def _stop_gracefully(self, node: str) -> None:
        """Shut the node down gracefully and wait for it to exit."""

    @abc.abstractmethod
    def _enforce(self, node: str, former: NodeState, state: NodeState) -> None:
        """Apply a change in the node's active faults."""

    # Node faults

    def kill(self, node: str) -> str:
        """Kill the node with SIGKILL, wait until it is reaped, and return its name."""
        node = self.resolve(node)
        self.node_faults.command(node, NodeKind.DOWN, NodeState(down=True))
        return node

    def halt(self, nodes: Collection[str], *, spare_helpers: bool = False) -> None:  # noqa: B027
        """Freeze nodes that are about to be killed, so that they die at one instant although each kill takes time.

        With `spare_helpers`, processes that were just forked run on until the kill, as they would after `kill -9 PID`.
        """

    def discard_unsynced(self, node: str) -> DataLoss:
        """Discard the unsynced writes of a node that is down. A simulated kill has done so already."""
        return DataLoss({}, [])

    def power_off(self, nodes: Iterable[str]) -> None:
        """Cut the power to all these nodes at once, discarding unsynced writes. Every simulated kill does this."""
        self._require("power_loss")
        for node in list(map(self.resolve, nodes)):
            self.kill(node)

    def restart(self, node: str, *, wipe: bool = False, older: bool = False, without: str = "") -> str:
        """Kill the node if it is running, start it on the same data, and wait until it responds.

        `wipe` deletes its data, `older` restores the copy from `copy_disk`, and `without` deletes one kind of files
        (`log` or `snapshots` for the bundled node). After any of these, the checkers report no violation of properties
        that rely on stable storage (Raft, Figure 2). Raises DidNotStartError, or ValueError for a missing copy or
        unknown kind. A node that cannot reach a majority need not respond.
        """
        node = self.resolve(node)
        self._validate_disk_options(node, wipe=wipe, older=older, without=without)
        self.kill(node)
        self._change_disk(node, wipe=wipe, older=older, without=without)
        self.node_faults.heal(node, ENDED_BY_RESTART)
        self.note("restart", node=node, wipe=wipe, older=older, without=without)
        self._await_restarted([node], f"{node} responds after it was started")
        return node

    def restart_killed(self) -> None:
        """Start all killed nodes, and then wait until they respond. Some systems respond only once a majority runs."""
        self._restart_together([node for node in self.nodes if self.node_faults.state(node).down])

    def _restart_together(self, nodes: Sequence[str]) -> None:
        for node in nodes:
            self.kill(node)
            self.node_faults.heal(node, ENDED_BY_RESTART)
            self.note("restart", node=node, wipe=False, older=False, without="")
        self._await_restarted(nodes, "the restarted nodes respond")

    def _await_restarted(self, nodes: Sequence[str], what: str) -> None:
        """Wait until the nodes respond. A node that cannot reach a majority may stay silent."""
        started = [node for node in nodes if self.node_faults.state(node).may_start]
        may_be_silent = not all(map(self._reaches_majority, started))
        try:
            timeout_s = MINORITY_UP_S if may_be_silent else UP_DEADLINE_S
            self.wait_until(lambda: all(map(self._responds, started)), what, timeout_s)
        except WaitTimeoutError as error:
            if isinstance(error, DidNotStartError) or not may_be_silent:
                raise
            self.remark(f"no majority is reachable, so the run continues before {what}")

    def _reaches_majority(self, node: str) -> bool:
        cut, members = self.blockers().cut, self.plan.members
        running = filter(self.is_running, members)
        return 2 * sum(Link(node, peer) not in cut and Link(peer, node) not in cut for peer in running) > len(members)

    def set_version(self, node: str, system: str | None = None) -> None:
        """Make the node run this version from its next start on; by default, the last one that --system names."""
        raise UnsupportedError(self.why_unsupported("upgrades"))

    def copy_disk(self, node: str) -> str:
        """Copy the data of a node that is down, for ``restart(older=True)``. Replaces any earlier copy."""
        self._require("older_disk")
        node = self.resolve(node)
        if self._has_process(node):
            raise ValueError(f"{node} is running and may be writing; kill it before copying its disk")
        self._copy_disk(node)
        self._copied.add(node)
        return node

    def _validate_disk_options(self, node: str, *, wipe: bool, older: bool, without: str) -> None:
        """Raise ValueError or UnsupportedError if `restart` cannot use these options."""
        if wipe + older + bool(without) > 1:
            raise ValueError("wipe, older and without are mutually exclusive; choose one")
        if older:
            self._require("older_disk")
            if node not in self._copied:
                raise ValueError(f"there is no copy of the disk of {node}; kill {node} and copy its disk first")
        if without:
            self._require("lost_files")
            kinds = self._kinds_of_files(node)
            if without not in kinds:
                raise ValueError(f"{node} has no files called {without}; there are {', '.join(kinds)}")

    def _change_disk(self, node: str, *, wipe: bool, older: bool, without: str) -> None:
        if wipe:
            self._wipe(node)
            self._wiped.add(node)
        elif older:
            self._restore_disk(node)
        elif without:
            self._lose_files(node, without)

    def fail_fsync(self, node: str) -> str:
        """Make only the node's next fsync fail, and wait for the node to exit; kill it after a timeout."""
        self._require("failed_fsync")
        return self._inject_fatal_fault(node, NodeKind.FAILED_FSYNC, NodeState(fsync_fails=True), "an fsync failed")

    def shut_down(self, node: str) -> str:
        """Shut the node down gracefully and wait for it to exit. A leader transfers leadership first."""
        node = self._resolve_alive(node)
        self._stop_gracefully(node)
        return self.kill(node)

    @contextlib.contextmanager
    def stopped(self, node: str) -> Iterator[None]:
        """Shut the node down gracefully, and start it when the block ends. A paused node is killed instead."""
        node = self.resolve(node)
        if self.is_running(node):
            self._stop_gracefully(node)
        with self.node_faults.injected(node, NodeKind.DOWN, NodeState(down=True)):
            yield

    def pause(self, node: str) -> str:
        node = self._resolve_alive(node)
        self.node_faults.command(node, NodeKind.PAUSE, NodeState(paused=True))
        return node

    def resume(self, node: str) -> str:
        node = self._resolve_alive(node)
        self.node_faults.heal(node, [NodeKind.PAUSE])
        return node

    def fill_disk(self, node: str) -> str:
        """Make the node's disk writes fail until its restart, and wait for it to exit.

        The node exits only if it has something to write. If it is still running after a timeout, it is killed.
        """
        self._require("full_disk")
        return self._inject_fatal_fault(node, NodeKind.FULL_DISK, NodeState(disk_full=True), "its disk is full")

    def exhaust_memory(self, node: str) -> str:
        """Make the node's allocations fail until its restart, and wait for it to exit; kill it after a timeout."""
        self._require("memory_limit")
        return self._inject_fatal_fault(node, NodeKind.NO_MEMORY, NodeState(memory_full=True), "its memory is used up")

    def slow_disk(self, node: str, latency_ms: float) -> str:
        """Delay each of the node's fsyncs by `latency_ms`; 0 heals the fault."""
        self._require("slow_disk")
        node = self.resolve(node)
        self.node_faults.command(node, NodeKind.SLOW_DISK, NodeState(disk_latency_ms=latency_ms))
        self.note("slow_disk", node=node, latency_ms=latency_ms)
        return node

    def set_clock_rate(self, node: str, rate: float) -> str:
        """Run the node's clock at `rate` times real time, replacing any earlier rate; 0 stops it."""
        self._require("clocks")
        node = self.resolve(node)
        self.node_faults.command(node, NodeKind.CLOCK, NodeState(clock_rate=rate))
        return node

    def clock_offset(self, node: str, **offset: float) -> AbstractContextManager[None]:
        """Move the node's wall clock until the block ends, even across restarts.

        `offset` has the arguments of `timedelta`, such as ``hours=-1``, and is rounded to seconds.
        """
        self._require("clock_jumps")
        state = NodeState(clock_offset_s=round(timedelta(**offset).total_seconds()))
        return self.node_faults.injected(self.resolve(node), NodeKind.CLOCK_OFFSET, state)

    def noise(
        self, *, loss: float = 0.0, duplication: float = 0.0, reordering: float = 0.0
    ) -> AbstractContextManager[None]:
        """Drop, duplicate and reorder messages between nodes with these probabilities until the block ends.

        Client requests are duplicated too. Raises ValueError for an invalid probability.
        """
        self._require("noise")
        return self.network.noisy(loss=loss, duplication=duplication, reordering=reordering)

    def killed_during_fsync(self, node: str) -> AbstractContextManager[None]:
        """Kill the node during its next fsync, leaving a torn write, and keep it down until the block ends.

        Has no effect if the node does not fsync within the block.
        """
        raise UnsupportedError(self.why_unsupported("torn_writes"))

    def moved(self, node: str) -> AbstractContextManager[None]:
        """Restart the node at a new address. The old one is unreachable until the block ends."""
        raise UnsupportedError(self.why_unsupported("moves"))

    def wrong_address(self, node: str) -> AbstractContextManager[str]:
        """Yield an address that is unreachable until the block ends, and then leads to the node."""
        raise UnsupportedError(self.why_unsupported("moves"))

    def snapshots(self, node: str) -> int:
        """Count the node's snapshot files, except those known to be damaged."""
        raise UnsupportedError(self.why_unsupported("snapshot_files"))

    def damage_snapshot(self, node: str) -> str:
        """Flip a bit in the newest snapshot of a node that is down."""
        raise UnsupportedError(self.why_unsupported("snapshot_files"))

    def monitor(self, speedup: int = 1) -> Monitor:
        """Run Prometheus until the cluster stops, with the durations in its rules divided by `speedup`."""
        raise UnsupportedError(self.why_unsupported("prometheus"))

    def heal_all(self) -> None:
        """End all faults, restart the nodes that they stopped, and stop background clients."""
        for workers in self._all_workers:
            workers.stop()
        self.network.heal()
        for node in self.nodes:
            if self.node_faults.state(node).disk_latency_ms:
                self.slow_disk(node, 0)
            self.node_faults.heal(node, {*NodeKind} - {*ENDED_BY_RESTART} | {NodeKind.PAUSE})
        faulty = [node for node in self.nodes if self.node_faults.state(node) != HEALTHY]
        self._restart_together([node for node in faulty if node not in self._removed])
        self.wait_until(lambda: all(workers.idle for workers in self._all_workers), "all clients have stopped")

    def _inject_fatal_fault(self, node: str, kind: NodeKind, state: NodeState, reason: str) -> str:
        node = self._resolve_alive(node)
        self.note(kind.value.replace(" ", "_"), node=node)  # First, because the node may panic at once.
        self.node_faults.command(node, kind, state)
        try:
            self.wait_until(lambda: not self._has_process(node), f"{node} stops because {reason}")
        except WaitTimeoutError:
            # Not a violation: a correct node may keep serving reads and reject writes.
            self.remark(f"{node} kept running although {reason}, and was killed")
        return self.kill(node)

    def _require(self, need: str) -> None:
        reason = self.why_unsupported(need)
        if reason is not None:
            raise UnsupportedError(reason)

    def _resolve_alive(self, node: str) -> str:
        """Resolve a name or role. Raises NoSuchNodeError if the node is down."""
        node = self.resolve(node)
        if not self._has_process(node):
            raise NoSuchNodeError(f"{node} is down; start it with: restart {node}")
        return node

    # Cluster state

    @property
    def nodes(self) -> tuple[str, ...]:
        """All nodes, members or not."""
        return self.plan.nodes

    def resolve(self, name: str) -> str:
        """Return the node that a name or role currently refers to. Raises `NoSuchNodeError`."""
        if name in self.nodes:
            return name
        if name in ROLES and (reason := self.why_unsupported("leader")) is not None:
            raise NoSuchNodeError(f"{reason}; or name one of {', '.join(self.nodes)}")
        if name not in ROLES:
            raise NoSuchNodeError(f"there is no node {name}; there are {', '.join(self.nodes)}, leader and follower")
        if name == "leader":
            leader = self.leader()
            resolved = leader.name if leader is not None else None
        else:
            resolved = next((node for node in self.nodes if self.role(node) == ROLES[name]), None)
        if resolved is not None:
            return resolved
        raise NoSuchNodeError(no_node_has_role(name, self.nodes, self.blockers()))

    def blockers(self) -> Blockers:
        """Return the faults that may prevent an election."""
        wanted = self.network.wanted()
        return Blockers(
            paused=tuple(node for node in self.nodes if self.node_faults.state(node).paused),
            down=tuple(node for node in self.nodes if not self._has_process(node)),
            cut=tuple(link for link, state in wanted.items() if state.cut and CLIENT not in (link.source, link.target)),
        )

    def statuses(self) -> dict[str, NodeStatus | None]:
        return {node: self.status(node) for node in self.nodes}

    def leader(self) -> NodeStatus | None:
        """Return the leader's status, or None; see `leader_among`."""
        return leader_among(self.statuses().values())

    def compacts_after(self) -> int | None:
        """Return the number of writes between two compactions of the log, if it is known."""
        return self.plan.settings.snapshot_threshold

    def data_bytes(self, node: str) -> int:
        """Return the size of the node's data folder."""
        raise UnsupportedError("simulated nodes have no data folder")

    def leads(self, node: str) -> bool:
        """Return whether the node currently reports itself leader."""
        return self.role(node) == "Leader"

    def role(self, node: str) -> str | None:
        """Return the node's `NodeStatus.role`, or None if the node does not respond."""
        status = self.status(node)
        return status.role if status else None

    def term(self, node: str) -> int | None:
        """Return the node's term, or None if it does not respond or reports no term."""
        status = self.status(node)
        return status.term or None if status else None

    def caught_up(self, node: str) -> bool:
        """Return whether the node has applied the log up to the leader's commit index."""
        leader, status = self.leader(), self.status(node)
        return bool(leader and status and status.applied_index >= leader.commit_index)

    # Clients

    def client(self, node: str) -> Client:
        """Return a client that uses only this node's client link and does not follow redirects."""
        number, name = self.new_client(), self.resolve(node)
        return Client(lambda request: self.call(number, name, request))

    def redirecting_client(self, node: str) -> Client:
        """Return a client that starts at this node and follows redirects. Each hop is a separate operation."""
        number, first = self.new_client(), self.resolve(node)

        def send(request: Request) -> Operation:
            operation = self.call(number, first, request)
            for _ in range(MAX_REDIRECTS):
                if operation.response.redirect_to not in self.nodes:
                    break
                operation = self.call(number, operation.response.redirect_to, request)
            return operation

        return Client(send)

    def client_address(self, node: str) -> Address:
        """Return the host and port of the node's client link, for your own client. Its requests are not recorded."""
        raise UnsupportedError("simulated nodes have no ports")

    def new_client(self) -> int:
        return next(self._client_numbers)

    @contextlib.contextmanager
    def working(
        self, generators: Sequence[OpGenerator], nodes: Collection[str] | None = None, rate: Rate = FULL_SPEED
    ) -> Iterator[Workers]:
        """Run `workers` until the block ends, then wait for their requests in flight."""
        workers = self.workers(generators, list(nodes or self.nodes), rate)
        workers.start()
        try:
            yield workers
        finally:
            workers.stop()
            self.wait_until(
                lambda: workers.idle, "the workers' last responses", self.plan.settings.client_timeout_s + 20
            )

    def writing(self, clients: int = 3, nodes: Collection[str] | None = None) -> AbstractContextManager[Workers]:
        """Run clients that write unique keys to the current leader until the block ends."""
        series = next(self._series)
        return self.working([distinct_writes(series, turn) for turn in range(clients)], nodes)

    def workload(
        self,
        name: str,
        clients: int = 3,
        nodes: Collection[str] | None = None,
        *,
        retries: bool = True,
        rate: Rate = FULL_SPEED,
    ) -> AbstractContextManager[Workers]:
        """Run a workload from `bench.core.workload.WORKLOADS` until the block ends.

        With `retries`, clients retry each request until it is decided, and writes are idempotent. Raises LookupError
        for an unknown name.
        """
        return self.working(self.generators(name, clients, retries=retries), nodes, rate)

    def generators(self, workload: str, clients: int, *, retries: bool = True) -> list[OpGenerator]:
        """Return an independently seeded operation generator for each client.

        Disables retries if the system does not deduplicate writes. Raises UnsupportedError for an unsupported workload.
        """
        retries = retries and self.why_unsupported("deduplication") is None
        for need in needs_of(workload, retries=retries):
            self._require(need)
        numbers = [next(self._series) for _ in range(clients)]
        rngs = {number: random.Random(f"{self.plan.seed}/workload/{number}") for number in numbers}
        return [make_generator(workload, number, rng, retries=retries) for number, rng in rngs.items()]

    def read_everywhere(self, keys: Sequence[str]) -> list[str]:
        """Read the keys linearizably on every running node that serves such reads. Return those that none has read."""
        unread = dict.fromkeys(keys)

        def read_until_refused(share: Sequence[str]) -> OpGenerator:
            for key in share:
                if not (yield Get(key, Freshness.LINEARIZABLE)).ok:
                    return
                unread.pop(key, None)

        nodes = [node for node in self.nodes if self.is_running(node) and node not in self._removed]
        shares = [keys[first::READERS_PER_NODE] for first in range(READERS_PER_NODE)]
        with self.working([read_until_refused(share) for share in shares for _ in nodes], nodes, Rate(0)) as readers:
            # Every read has the client's timeout, so this ends.
            self.wait_until(lambda: readers.idle, "the keys are read back", math.inf)
        return list(unread)

    # Waiting

    def wait_for_leader(
        self, *, other_than: str | None = None, among: Sequence[str] | None = None, timeout_s: float = 20.0
    ) -> str:
        """Wait for a leader that a majority follows, and return its name.

        Only followers that have the configuration count. Raises UnsupportedError if nodes do not report a leader.
        """
        self._require("leader")

        def elected() -> str | None:
            statuses = [status for status in self.statuses().values() if status]
            leader = leader_among(statuses)
            if leader is None or leader.name == other_than or leader.name not in (among or self.nodes):
                return None
            # A follower with an empty log has no configuration. If the bootstrap node were killed before a majority
            # had one, the remaining nodes could never elect a leader.
            followers = [status for status in statuses if status.leader == leader.name and status.members]
            same_term = [status for status in followers if leader.term in (0, status.term) or not status.term]
            return leader.name if len(same_term) * 2 > len(leader.members) else None

        try:
            return self.wait_until(elected, "a leader that a majority follows", timeout_s)
        except WaitTimeoutError as error:
            blockers = describe_blockers(self.blockers())
            raise WaitTimeoutError(f"{error}\n  {blockers}" if blockers else str(error)) from None

    def wait_until_converged(self, timeout_s: float = 20.0) -> None:
        """Wait until all running members report the same leader and the same applied log; see `converged`."""
        self.wait_until(self.converged, "all running members have applied one log and follow one leader", timeout_s)

    wait_until_agreed = wait_until_converged
    """The former name, which users' scenario files still use."""

    def wait_until_faults_hit(self, links: Collection[Link] | None = None, timeout_s: float = 20.0) -> None:
        """Wait until a fault has affected a message on one of `links` (default: all links between nodes).

        A fault that affects no message tests nothing, and a short cut can fall between two elections. Raises ValueError
        if none of the links is faulty.
        """
        faulty = self.network.affected_counts(links)
        if not faulty:
            raise ValueError("no link between nodes is faulty; inject a fault before waiting for it to hit")
        what = f"a message hits a faulty link: {', '.join(map(str, faulty))}"
        self.wait_until(lambda: any(self.network.affected_counts(links).values()), what, timeout_s)

    def converged(self) -> bool:
        """Return whether all running members follow one leader and have applied its whole log.

        If so, they have every write acknowledged before the call; the timeline records this for checking later reads.
        Nodes that report no applied index only need to respond and agree on the leader, and nothing is recorded.
        """
        since_s = self.now_s
        statuses = {node: self.status(node) for node in self.nodes if self.is_running(node)}
        if self.why_unsupported("leader") is not None:
            return None not in statuses.values()
        converged, leader = have_converged(statuses), leader_among(statuses.values())
        if converged and leader is not None and self.why_unsupported("progress") is None:
            self.note("agreed", since_s=since_s, nodes=[node for node in leader.members if node in statuses])
        return converged

    def poll_statuses(self) -> None:
        """Poll every node, and record its status in the timeline if it changed or the node is a leader.

        Does nothing if nodes do not report terms, because successive leaders would appear to conflict.
        """
        for node in self.nodes if self.why_unsupported("terms") is None else ():
            since_s, status = self.now_s, self._reported_status(node)
            if status is not None and (status.role == "Leader" or self._last_reported.get(node) != status):
                self._last_reported[node] = status
                self.note(STATUS, node=node, since_s=since_s, **status._asdict())

    def _reported_status(self, node: str) -> ReportedStatus | None:
        status = self.status(node)
        # A node that traces its steps always reports its term.
        return (
            None
            if status is None
            else to_reported_status(status, always_has_term=self.why_unsupported("traces") is None)
        )

    # Timeline

    def _note_error(self) -> None:
        self.failed_s = self.now_s
        self.note(ERROR, at_s=self.failed_s)

    def note(self, event: str, **fields: object) -> None:
        """Append an event to the timeline at the current time."""
        record = {"at_s": self.now_s, "event": event, **fields}
        self.timeline.append(record)
        if self._recorder is not None:
            self._recorder.add_to_timeline(record)

    def note_fault(self, fault: AnyFault, *, over: bool = False) -> None:
        """Record the start or end of a scheduled fault."""
        self.note("over" if over else "begins", fault=fault)

    def remark(self, words: str) -> None:
        self.note("remark", words=words)
