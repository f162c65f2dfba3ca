"""``Cluster``: what scenarios and cases may say, in either world.

A scenario is a plain function of one argument, a `Cluster`. It names nodes, asks who leads, breaks things, waits for
conditions and writes through clients; it never mentions a process, a socket, a thread or a clock, so the same lines
run on real processes (`bench.live`) and in virtual time. `bench.core.nemesis` plays a case in the same words. The
rules:

* Roles resolve when asked: every method of a cluster that takes a node takes ``"leader"`` and ``"follower"`` too, and
  means a node that has the role at that instant. Links are between nodes by name.
* A wait names its condition and has a deadline. After that it raises `WaitTimeoutError`, whose text says what was
  awaited and what was seen last. Nothing sleeps.
* `Cluster.history` has every question, from before it is sent, and its outcome: OK, FAILED or UNKNOWN, never a guess.
* Faults overlap, and each ends independently of the others. Faults on links are ``with`` blocks and commands of
  `Cluster.network`, those on nodes of `Cluster.node_faults`. `kill` and its like are commands, undone by `restart` and
  `resume`.
* Not every world or system can do everything. `can` takes a name from `NEEDS` and says why not; asking for it all the
  same raises `UnsupportedError`.
"""

from __future__ import annotations

import abc
import contextlib
import itertools
import random
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from typing import Any, Protocol, Self, TypeVar

from bench.core.case import Plan
from bench.core.evidence import ERROR, STATUS, UNKNOWN_ROLE, Record, ReportedStatus
from bench.core.history import Event, History
from bench.core.operations import (
    Cas,
    Delete,
    DeleteAll,
    Freshness,
    Get,
    GetAll,
    Item,
    Join,
    Leave,
    Operation,
    Put,
    Request,
    SetAll,
    TakeSnapshot,
    Transfer,
)
from bench.core.phrases import Blockers, describe_blockers, in_term, nobody
from bench.core.schedule import AnyFault
from bench.core.verdict import Finding, Verdict
from bench.core.workload import FULL_SPEED, OpGenerator, Rate, distinct_writes, needs_of, script_of
from faults.errors import UserError
from faults.keep_on_failure import KeepOnFailure
from faults.links import CLIENT, Link
from faults.network import NetworkFaults
from faults.nodes import NodeFaults, NodeKind, NodeState

T = TypeVar("T")

ROLES = {"leader": "Leader", "follower": "Follower"}
"""The names that stand for a node with that role, and what a status calls the role."""

NEEDS = {
    "slow_disk": "a node's saves take longer",
    "full_disk": "a node can save nothing more",
    "failed_fsync": "one save of a node fails, and those after it succeed",
    "older_disk": "a node comes back with an older copy of its disk",
    "lost_files": "a node comes back without some of its files",
    "torn_writes": "a node dies in the middle of a save, and part of it stays",
    "power_loss": "a node dies and has lost what it had written and not made sure of",
    "memory_limit": "a node gets no more memory",
    "clocks": "a node's clock runs fast or slow",
    "noise": "single messages are lost, duplicated or reordered",
    "moves": "a node lives at another address",
    "snapshot_files": "a node's snapshots are counted, and damaged",
    "flaws": "a node breaks a rule on purpose",
    "join": "a node joins",
    "leave": "a node leaves",
    "transfer": "the leader hands over",
    "snapshot": "a node takes a snapshot when asked",
    "batches": "several keys are written at once",
    "identity": "a write that is asked for again takes effect once",
    "prometheus": "a Prometheus watches the nodes",
    "keys": "clients write and read keys",
    "cas": "a key is written only if nobody else has written it",
    "leader": "a node says who leads",
    "terms": "a node says in which term it is",
    "progress": "a node says how much it has applied",
    "traces": "a node writes down each of its steps",
    "snapshot_index": "a node says up to where its newest snapshot goes",
    "redirects": "a node that does not lead sends clients to who does",
    "candidates": "a node says that it stands for election",
    "lease": "a leader ceases to lead before another one may",
}
"""What some world or system cannot do, by the name that `Cluster.why_unsupported` is asked."""

NEEDS_INTERCEPTOR = ("slow_disk", "failed_fsync", "torn_writes", "power_loss")
"""Which of these a real process needs a door for (`faults.syscalls`)."""

UP_DEADLINE_S = 60.0
"""A database may be long at its start, and a busy machine makes that longer."""
MOST_REDIRECTS = 5
"""How many a client follows for one question."""

OVER_BY_RESTART = (
    NodeKind.DOWN,
    NodeKind.PAUSE,
    NodeKind.FULL_DISK,
    NodeKind.FAILED_FSYNC,
    NodeKind.NO_MEMORY,
    NodeKind.STRIKE,
)
"""Faults that end with the process they were done to."""


class WaitTimeoutError(UserError):
    """A named condition did not come true before its deadline."""


class DidNotStartError(WaitTimeoutError):
    """A node ended instead of answering; the text has the end of its output."""


class ViolationError(Exception):
    """A violation detected during a run. `fields` are further fields of its `Finding`."""

    def __init__(self, check: str, reason: str, **fields: Any) -> None:
        super().__init__(check, reason)
        self.finding = Finding(**{"check": check, "verdict": Verdict.INVALID, "reason": reason, **fields})

    def __str__(self) -> str:
        return f"{self.finding.check}: {self.finding.reason}"


class NoSuchNodeError(UserError):
    """A name that is neither a node of this cluster nor a role that some node has now."""


class UnsupportedError(UserError):
    """This cluster cannot do what was asked of it; the text says why."""


@dataclass(frozen=True, repr=False)
class NodeStatus:
    """What a node says of itself, asked on a path that faults do not touch. Some only answer, and say nothing of it."""

    name: str
    role: str = UNKNOWN_ROLE
    """``Follower``, ``Candidate``, ``Leader``, or any other word of the system's; `UNKNOWN_ROLE` where nobody knows."""
    term: int = 0
    """0 if it is unknown: nobody leads in term 0."""
    leader: str | None = None
    last_index: int = 0
    commit_index: int = 0
    applied_index: int = 0
    log_digest: str = ""
    """Hash chain over every applied entry: equal at an equal ``applied_index`` on nodes that agree."""
    addresses: Mapping[str, str] = field(default_factory=dict)
    """Each member's address."""
    learners: tuple[str, ...] = ()
    """Members that do not vote yet."""
    snapshot_index: int = 0
    """The last entry that its newest snapshot includes, taken or installed; 0 if it has none."""

    def __post_init__(self) -> None:
        """A user's class may pass on a null or an empty text that its system returned."""
        object.__setattr__(self, "role", self.role or UNKNOWN_ROLE)
        object.__setattr__(self, "term", max(self.term or 0, 0))

    @property
    def members(self) -> tuple[str, ...]:
        return tuple(self.addresses)

    @property
    def voters(self) -> tuple[str, ...]:
        return tuple(node for node in self.addresses if node not in self.learners)

    def __repr__(self) -> str:
        """In a line, as a failed assertion shows it."""
        return f"<{self.name}: {self}>"

    def __str__(self) -> str:
        if self.role == UNKNOWN_ROLE:
            return "answers, and nobody knows who leads"
        led = "" if self.role == "Leader" else f", led by {self.leader or 'nobody'}"
        indices = f"committed {self.commit_index} and applied {self.applied_index} of {self.last_index}"
        return f"{self.role}{in_term(self.term)}{led}, has {indices}"


def as_said(status: NodeStatus, *, always_has_term: bool) -> ReportedStatus:
    """Return what is noted of a status. Its term is unknown if it is 0, unless the node always reports one: then it has
    lost a former one."""
    term = status.term if status.term or always_has_term else None
    return ReportedStatus(status.role, term, status.applied_index, status.log_digest, status.voters, status.learners)


def leader_among(statuses: Iterable[NodeStatus | None]) -> NodeStatus | None:
    """Return the status of the leader; None if no node reports itself leader.

    A leader that was cut off may still report itself leader beside the next one. The latest term wins, and any term
    wins over an unknown one. Where terms are equal or unknown, the node wins that most nodes name as their leader.
    """
    said = [status for status in statuses if status is not None]
    leaders = [status for status in said if status.role == "Leader"]
    if len(leaders) < 2:
        return leaders[0] if leaders else None
    return max(leaders, key=lambda leader: (leader.term, sum(status.leader == leader.name for status in said)))


def have_converged(statuses: Mapping[str, NodeStatus | None]) -> bool:
    """Whether one of these running nodes leads, and all the members among them follow it and have applied its whole
    log.

    The whole log: a new leader and its followers may all hold an acknowledged write and not yet know that it is
    committed.
    """
    leader = leader_among(statuses.values())
    if leader is None or leader.applied_index < leader.last_index:
        return False
    members = [status for name, status in statuses.items() if name in leader.members]
    told = {(s.leader, s.last_index, s.commit_index, s.applied_index, s.log_digest) if s else None for s in members}
    return None not in told and len(told) == 1


def divergence(statuses: Iterable[NodeStatus | None]) -> str:
    """Why these nodes do not agree, in a sentence."""
    said = [status for status in statuses if status is not None]
    digests: dict[int, set[str]] = defaultdict(set)
    for status in said:
        digests[status.applied_index].add(status.log_digest)
    parted = min((index for index, found in digests.items() if len(found) > 1), default=None)
    if parted is not None:
        return f"different logs are applied up to index {parted}"
    leader = leader_among(said)
    if leader is None:
        return "nobody leads, although every fault is over"
    return f"not all members are where {leader.name}, which leads, takes them to be, and have applied its whole log"


def members_of(statuses: Iterable[NodeStatus | None]) -> dict[str, str]:
    """Each member as ``voter`` or ``staged``, as the newest leader sees it; where nobody leads, as who has the highest
    term and the longest log does."""
    knowing = [status for status in statuses if status is not None and status.members]
    if not knowing:
        return {}
    newest = leader_among(knowing) or max(knowing, key=lambda status: (status.term, status.last_index))
    return {node: "staged" if node in newest.learners else "voter" for node in newest.members}


class Client:
    """One client of one node. Each call is one recorded operation, and none follows a redirect."""

    def __init__(self, ask: Callable[[Request], Operation]) -> None:
        self.call = ask
        """Asks any question, and returns what came of it."""

    def put(self, key: str, value: str) -> Operation:
        return self.call(Put(key, value))

    def get(self, key: str, *, consistent: bool = False) -> Operation:
        return self.call(Get(key, Freshness.LINEARIZABLE if consistent else Freshness.STALE))

    def delete(self, key: str) -> Operation:
        return self.call(Delete(key))

    def cas(self, key: str, value: str, expected_index: int) -> Operation:
        return self.call(Cas(key, value, expected_index))

    # Batches: all or nothing

    def set_all(self, values: Mapping[str, str], expected: Mapping[str, int] | None = None) -> Operation:
        """With `expected`, only if each key has that modify_index; 0 means that the key is absent."""
        return self.call(SetAll(tuple(Item(key, value, (expected or {}).get(key)) for key, value in values.items())))

    def delete_all(self, keys: Sequence[str], expected: Mapping[str, int] | None = None) -> Operation:
        return self.call(DeleteAll(tuple(Item(key, None, (expected or {}).get(key)) for key in keys)))

    def get_all(self, keys: Sequence[str]) -> Operation:
        """A stale read of all keys at one instant; its `values` are those that exist."""
        return self.call(GetAll(tuple(keys)))

    # What an operator asks

    def join(self, node: str) -> Operation:
        """Done when the node votes."""
        return self.call(Join(node))

    def leave(self, node: str) -> Operation:
        """Done when the node is no member any more."""
        return self.call(Leave(node))

    def transfer(self, to: str = "") -> Operation:
        """Done when another node leads; `to` says which, if it matters."""
        return self.call(Transfer(to))

    def snapshot(self) -> Operation:
        """Have this node take one."""
        return self.call(TakeSnapshot())


class Workers(Protocol):
    """Clients in the background, one for each script; see `Cluster.workers`."""

    @property
    def idle(self) -> bool:
        """Whether nothing is being asked any more."""
        ...

    def acknowledged(self) -> int:
        """How many of their writes and operators' requests have been acknowledged so far."""
        ...

    def start(self, *, at_once: bool = False) -> None:
        """Begin to ask: after a pause, or `at_once`."""
        ...

    def stop(self) -> None:
        """Ask nothing more; questions under way still get their answers. Returns at once."""
        ...


class Monitor(Protocol):
    """A Prometheus that watches the nodes by the rules of `bench/monitoring`; see `Cluster.monitor`."""

    def fires(self, name: str) -> bool:
        """Whether the alert of this name does, for whatever node."""
        ...


class Recorder(Protocol):
    """Writes down what happens, as it happens, from any thread."""

    def event(self, event: Event) -> None:
        """Write an event of the history."""
        ...

    def note(self, record: Record) -> None:
        """Write a record of the timeline."""
        ...


class Cluster(abc.ABC):
    """What differs between worlds is abstract; what follows from that is here, once for all worlds.

    Entering a cluster starts every node, and returns when each has been told of the others: a node cut off before that
    would know of no cluster. `opened` starts no node, for callers that decide when each starts. Whatever goes wrong on
    the way in or out, nothing stays behind.
    """

    network: NetworkFaults
    violation: ViolationError | None = None
    """The first broken promise that was raised, in case a story swallows it."""

    def __init__(self, plan: Plan, recorder: Recorder | None) -> None:
        self.plan = plan
        self.history = History(recorder.event if recorder is not None else None)
        self.failed_s: float | None = None
        """When an error last ended a fault's block."""
        self.timeline: list[Record] = []
        """What was done to the cluster, in order."""
        self.keep_on_failure = KeepOnFailure(self._note_error)
        """Whether faults outlast the blocks that an error ends."""
        self.node_faults = NodeFaults(plan.nodes, self._enforce, self.keep_on_failure)
        self._recorder = recorder
        self._exits = contextlib.ExitStack()
        self._said: dict[str, ReportedStatus] = {}
        """What each node said of itself when it was looked at last."""
        self._wiped: set[str] = set()
        self._without_port: set[str] = set()
        """Nodes that were started while another program listened on one of their ports. They may stop by themselves."""
        self._copied: set[str] = set()
        """The nodes of whose disk there is a copy."""
        self._series = itertools.count()
        self._client_numbers = itertools.count()

    def __repr__(self) -> str:
        """Short, as a failed assertion shows it."""
        return f"<cluster of {', '.join(self.plan.nodes)}>"

    # From beginning to end

    @abc.abstractmethod
    def opened(self) -> AbstractContextManager[Self]:
        """Everything is there except running nodes; at the end, everything that was started is stopped."""

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as exits:
            exits.enter_context(self.opened())
            self.start_all()
            self._exits = exits.pop_all()
        return self

    def __exit__(self, *failure: Any) -> None:
        self._exits.__exit__(*failure)

    def stop(self) -> None:
        """Stop everything; harmless when done before."""
        self._exits.close()

    def start_all(self) -> None:
        """Start every node, and wait until each has been told of the others."""
        for node in self.nodes:
            self.start(node)
        what = "every node has been told of the others"
        self.wait_until(lambda: all(map(self._is_up, self.nodes)), what, UP_DEADLINE_S)

    def start(self, node: str) -> None:
        """Start the node, unless it runs or a fault keeps it from running."""
        with self.node_faults.lock:
            if self.node_faults.state(node).may_start and not self._has_process(node):
                self._start(node, founds=node in self.plan.members and node not in self._wiped)

    def await_started(self) -> float:
        """Called when a case has started its nodes. Waits for them, and returns for how many seconds the story stood
        still meanwhile. In virtual time a start takes what the settings say, and is part of the story. Raises
        WaitTimeoutError."""
        return 0.0

    def check_final_state(self) -> None:
        """Called at the end of a case, once all nodes agree: checks what can only be checked then. Raises
        ViolationError."""
        self.all_must_run()

    def all_must_run(self) -> None:
        """To be called when every fault is over. Raises ViolationError for a node that has stopped by itself."""
        for node in self.nodes:
            if not self.is_running(node) and node not in self._without_port:
                raise ViolationError("no_node_crashes", f"{node} has stopped by itself", nodes=(node,))

    def _is_up(self, node: str) -> bool:
        if not self._answers(node):
            return False
        status = self.status(node)
        if status is None:
            return False
        return bool(status.members) or status.role == UNKNOWN_ROLE or node not in self.plan.members

    def _answers(self, node: str) -> bool:
        """Whether the node answers by now. Raises DidNotStartError if it never will."""
        return self.status(node) is not None

    # What each world has of its own

    @property
    @abc.abstractmethod
    def now_s(self) -> float:
        """The time, on the clock of the whole run."""

    @abc.abstractmethod
    def pass_time(self, until_s: float) -> None:
        """Let things happen until then. For players of cases; a scenario waits for conditions."""

    @abc.abstractmethod
    def why_unsupported(self, need: str) -> str | None:
        """None if the cluster can do what `need`, one of `NEEDS`, stands for; otherwise the reason why not."""

    @abc.abstractmethod
    def status(self, node: str) -> NodeStatus | None:
        """What the node says of itself; None if it does not answer."""

    @abc.abstractmethod
    def is_running(self, node: str) -> bool:
        """Neither killed nor paused."""

    @abc.abstractmethod
    def address(self, node: str) -> str:
        """Where its peers reach it, as the node itself says."""

    @abc.abstractmethod
    def call(self, client: int, node: str, asked: Request) -> Operation:
        """Have this client ask, and wait for the outcome."""

    @abc.abstractmethod
    def workers(self, scripts: Sequence[OpGenerator], nodes: Sequence[str], pace: Rate = FULL_SPEED) -> Workers:
        """One client for each script. Each asks its script's questions in turn, at this pace, until it is stopped or
        its script ends.

        A client that is not served goes to the next of `nodes` and asks its script's next question there: the same
        write again if the script is `bench.core.workload.retrying`. A role means the node that has it when asked.
        """

    @abc.abstractmethod
    def wait_until(self, condition: Callable[[], T | None], what: str, timeout_s: float = 20.0) -> T:
        """The condition's first true value. Raises `WaitTimeoutError` naming `what` and the statuses seen last."""

    @abc.abstractmethod
    def _has_process(self, node: str) -> bool:
        """Whether the node has a process, or is about to have one."""

    @abc.abstractmethod
    def _start(self, node: str, *, founds: bool) -> None:
        """Start its process; with `founds`, it is one of those who found the cluster, unless it has data."""

    @abc.abstractmethod
    def _wipe(self, node: str) -> None:
        """Delete the data of a node that is down."""

    def _copy_disk(self, node: str) -> None:
        """Keep a copy of the data of a node that is down."""
        raise UnsupportedError(self.why_unsupported("older_disk"))

    def _bring_back_disk(self, node: str) -> None:
        """Put that copy in the place of its data."""
        raise UnsupportedError(self.why_unsupported("older_disk"))

    def _kinds_of_files(self, node: str) -> Collection[str]:
        """Which kinds of files its data have."""
        raise UnsupportedError(self.why_unsupported("lost_files"))

    def _lose_files(self, node: str, kind: str) -> None:
        """Delete the files of this kind of a node that is down."""
        raise UnsupportedError(self.why_unsupported("lost_files"))

    @abc.abstractmethod
    def _ask_to_stop(self, node: str) -> None:
        """Have it end by itself; returns once it has."""

    @abc.abstractmethod
    def _enforce(self, node: str, former: NodeState, state: NodeState) -> None:
        """Bring into force what now lasts on the node."""

    # What is done to nodes

    def kill(self, node: str) -> str:
        """kill -9; returns the node's name once it is dead and reaped."""
        node = self.resolve(node)
        self.node_faults.command(node, NodeKind.DOWN, NodeState(down=True))
        return node

    def power_off(self, nodes: Iterable[str]) -> None:
        """Take the power from all of these at once: they die, and lose what they have not synced. In virtual time every
        death is like that."""
        self._must_can("power_loss")
        for node in list(map(self.resolve, nodes)):
            self.kill(node)

    def restart(self, node: str, *, wipe: bool = False, older: bool = False, without: str = "") -> str:
        """Kill the node if it runs, start it on the same data, and wait until it answers.

        With `wipe` its data are gone; with `older` they are as they were at `copy_disk`; `without` names a kind of
        files that is gone (`log` or `snapshots` of our node). No promise that rests on stable storage (Raft, Figure 2)
        is judged to be broken after that. Raises DidNotStartError, and ValueError if there is no copy or no such kind.
        """
        node = self.resolve(node)
        self._check_disk(node, wipe=wipe, older=older, without=without)
        self.kill(node)
        self._change_disk(node, wipe=wipe, older=older, without=without)
        self.node_faults.heal(node, OVER_BY_RESTART)
        self.note("restart", node=node, wipe=wipe, older=older, without=without)
        if self.node_faults.state(node).may_start:
            self.wait_until(lambda: self._answers(node), f"{node} answers after it was started", UP_DEADLINE_S)
        return node

    def copy_disk(self, node: str) -> str:
        """Keep a copy of the data of a node that is down, in place of any former copy, for `restart` with `older`."""
        self._must_can("older_disk")
        node = self.resolve(node)
        if self._has_process(node):
            raise ValueError(f"{node} runs, and may be writing; kill it before its disk is copied")
        self._copy_disk(node)
        self._copied.add(node)
        return node

    def _check_disk(self, node: str, *, wipe: bool, older: bool, without: str) -> None:
        """Before anything is done to the node. Raises ValueError and UnsupportedError."""
        if wipe + older + bool(without) > 1:
            raise ValueError("wipe, older and without exclude one another; nothing was done")
        if older:
            self._must_can("older_disk")
            if node not in self._copied:
                raise ValueError(f"there is no copy of the disk of {node}; kill {node} and copy its disk first")
        if without:
            self._must_can("lost_files")
            kinds = self._kinds_of_files(node)
            if without not in kinds:
                raise ValueError(f"{node} has no files called {without}; there are {', '.join(kinds)}")

    def _change_disk(self, node: str, *, wipe: bool, older: bool, without: str) -> None:
        if wipe:
            self._wipe(node)
            self._wiped.add(node)
        elif older:
            self._bring_back_disk(node)
        elif without:
            self._lose_files(node, without)

    def fail_fsync(self, node: str) -> str:
        """The node's next save fails, and those after it succeed. Returns as `fill_disk` does."""
        self._must_can("failed_fsync")
        return self._starve(node, NodeKind.FAILED_FSYNC, NodeState(fsync_fails=True), "a save has failed")

    def shut_down(self, node: str) -> str:
        """Have the node stop by itself, as an operator would; a leader hands over first. Returns once it has ended."""
        node = self._running(node)
        self._ask_to_stop(node)
        return self.kill(node)

    def pause(self, node: str) -> str:
        node = self._running(node)
        self.node_faults.command(node, NodeKind.PAUSE, NodeState(paused=True))
        return node

    def resume(self, node: str) -> str:
        node = self._running(node)
        self.node_faults.heal(node, [NodeKind.PAUSE])
        return node

    def fill_disk(self, node: str) -> str:
        """From now on the node can write nothing more, until it is started again. Returns once it has stopped because
        of that, which takes something to write; a node that goes on all the same is killed in the end."""
        self._must_can("full_disk")
        return self._starve(node, NodeKind.FULL_DISK, NodeState(disk_full=True), "its disk is full")

    def exhaust_memory(self, node: str) -> str:
        """From now on the node gets no more memory, until it is started again. Returns as `fill_disk` does."""
        self._must_can("memory_limit")
        return self._starve(node, NodeKind.NO_MEMORY, NodeState(memory_full=True), "its memory is used up")

    def slow_disk(self, node: str, latency_ms: float) -> str:
        """From now on each of its saves takes this much longer; 0 ends that."""
        self._must_can("slow_disk")
        node = self.resolve(node)
        self.node_faults.command(node, NodeKind.SLOW_DISK, NodeState(disk_latency_ms=latency_ms))
        self.note("slow_disk", node=node, latency_ms=latency_ms)
        return node

    def set_clock_rate(self, node: str, rate: float) -> str:
        """From now on its clock runs at `rate` seconds a second, in place of any earlier rate; at 0 it stands still."""
        self._must_can("clocks")
        node = self.resolve(node)
        self.node_faults.command(node, NodeKind.CLOCK, NodeState(clock_rate=rate))
        return node

    def noise(
        self, *, loss: float = 0.0, duplication: float = 0.0, reordering: float = 0.0
    ) -> AbstractContextManager[None]:
        """Until the block ends, each message between nodes is lost, duplicated or reordered with these probabilities,
        and each client request duplicated too. Raises ValueError for what is not a probability."""
        self._must_can("noise")
        return self.network.noisy(loss=loss, duplication=duplication, reordering=reordering)

    def torn(self, node: str) -> AbstractContextManager[None]:
        """Kills the node in the middle of its next save, part of which stays, and keeps it down until the block ends.
        If it saves nothing by then, nothing happens."""
        raise UnsupportedError(self.why_unsupported("torn_writes"))

    def moved(self, node: str) -> AbstractContextManager[None]:
        """Stops the node and brings it back at another address. The former one leads nowhere until the block ends."""
        raise UnsupportedError(self.why_unsupported("moves"))

    def wrong_address(self, node: str) -> AbstractContextManager[str]:
        """An address that leads nowhere until the block ends, and then to the node."""
        raise UnsupportedError(self.why_unsupported("moves"))

    def snapshots(self, node: str) -> int:
        """How many snapshots its data folder holds that are not known to be damaged."""
        raise UnsupportedError(self.why_unsupported("snapshot_files"))

    def damage_snapshot(self, node: str) -> str:
        """Flip a bit in the newest snapshot of a node that is down."""
        raise UnsupportedError(self.why_unsupported("snapshot_files"))

    def monitor(self, times_faster: int = 1) -> Monitor:
        """Have a Prometheus watch the nodes until the cluster ends. All times of its rules are divided by
        `times_faster`, so that nobody has to wait for minutes."""
        raise UnsupportedError(self.why_unsupported("prometheus"))

    def _starve(self, node: str, kind: NodeKind, does: NodeState, reason: str) -> str:
        node = self._running(node)
        self.node_faults.command(node, kind, does)
        self.note(kind.value.replace(" ", "_"), node=node)
        try:
            self.wait_until(lambda: not self._has_process(node), f"{node} stops because {reason}")
        except WaitTimeoutError:
            # It may serve reads, or refuse what it cannot keep, and do no wrong.
            self.remark(f"{node} goes on although {reason}, and is killed")
        return self.kill(node)

    def _must_can(self, need: str) -> None:
        reason = self.why_unsupported(need)
        if reason is not None:
            raise UnsupportedError(reason)

    def _running(self, node: str) -> str:
        """Its name. Raises NoSuchNodeError if it is down."""
        node = self.resolve(node)
        if not self._has_process(node):
            raise NoSuchNodeError(f"{node} is down; start it with: restart {node}")
        return node

    # What can be seen

    @property
    def nodes(self) -> tuple[str, ...]:
        """All nodes, members or not."""
        return self.plan.nodes

    def resolve(self, name: str) -> str:
        """The node a name or role means now. Raises `NoSuchNodeError`."""
        if name in self.nodes:
            return name
        if name in ROLES and (reason := self.why_unsupported("leader")) is not None:
            raise NoSuchNodeError(f"{reason}; or name one of {', '.join(self.nodes)}")
        if name not in ROLES:
            raise NoSuchNodeError(f"there is no node {name}; there are {', '.join(self.nodes)}, leader and follower")
        if name == "leader":
            leader = self.leader()
            found = leader.name if leader is not None else None
        else:
            found = next((node for node in self.nodes if self.role(node) == ROLES[name]), None)
        if found is not None:
            return found
        raise NoSuchNodeError(nobody(name, self.nodes, self.blockers()))

    def blockers(self) -> Blockers:
        """What keeps nodes from leading and from following: who does not run, and between whom a link is cut."""
        wanted = self.network.wanted()
        return Blockers(
            paused=tuple(node for node in self.nodes if self.node_faults.state(node).paused),
            down=tuple(node for node in self.nodes if not self._has_process(node)),
            cut=tuple(link for link, state in wanted.items() if state.cut and CLIENT not in (link.source, link.target)),
        )

    def statuses(self) -> dict[str, NodeStatus | None]:
        return {node: self.status(node) for node in self.nodes}

    def leader(self) -> NodeStatus | None:
        """The leader's status, if a node reports itself leader; see `leader_among`."""
        return leader_among(self.statuses().values())

    def leads(self, node: str) -> bool:
        """Whether the node reports itself leader at this instant."""
        return self.role(node) == "Leader"

    def role(self, node: str) -> str | None:
        """``Follower``, ``Candidate`` or ``Leader``; None when it does not answer."""
        status = self.status(node)
        return status.role if status else None

    def term(self, node: str) -> int | None:
        """None when the node does not answer, or does not report it."""
        status = self.status(node)
        return status.term or None if status else None

    def caught_up(self, node: str) -> bool:
        """Whether the node has applied everything that the leader had committed when this was asked."""
        leader, status = self.leader(), self.status(node)
        return bool(leader and status and status.applied_index >= leader.commit_index)

    # Clients

    def client(self, node: str) -> Client:
        """A client that talks to this node alone, through its client link."""
        number, name = self.new_client(), self.resolve(node)
        return Client(lambda asked: self.call(number, name, asked))

    def redirecting_client(self, node: str) -> Client:
        """A client that asks this node first, and then follows redirects. Each question on the way is an operation of
        its own in the history, with the node that the client was sent to."""
        number, first = self.new_client(), self.resolve(node)

        def ask(asked: Request) -> Operation:
            told = self.call(number, first, asked)
            for _ in range(MOST_REDIRECTS):
                if told.response.redirect_to not in self.nodes:
                    break
                told = self.call(number, told.response.redirect_to, asked)
            return told

        return Client(ask)

    def new_client(self) -> int:
        """A client number that has not been used before."""
        return next(self._client_numbers)

    @contextlib.contextmanager
    def working(
        self, scripts: Sequence[OpGenerator], nodes: Collection[str] | None = None, pace: Rate = FULL_SPEED
    ) -> Iterator[Workers]:
        """`workers` at work until the block ends, and then until each has its last answer."""
        workers = self.workers(scripts, list(nodes or self.nodes), pace)
        workers.start()
        try:
            yield workers
        finally:
            workers.stop()
            self.wait_until(lambda: workers.idle, "the workers' last answers", self.plan.settings.client_timeout_s + 20)

    def writing(self, clients: int = 3, nodes: Collection[str] | None = None) -> AbstractContextManager[Workers]:
        """Clients that each write distinct keys, one after another, to whichever node leads, until the block ends."""
        series = next(self._series)
        return self.working([distinct_writes(series, turn) for turn in range(clients)], nodes)

    def workload(
        self,
        name: str,
        clients: int = 3,
        nodes: Collection[str] | None = None,
        *,
        retries: bool = True,
        pace: Rate = FULL_SPEED,
    ) -> AbstractContextManager[Workers]:
        """Clients at work as a workload says (`bench.core.workload.WORKLOADS`), until the block ends. With `retries`
        each question is asked until it is decided, and each write takes effect once. Raises LookupError for a name that
        there is none of."""
        return self.working(self.scripts(name, clients, retries=retries), nodes, pace)

    def scripts(self, workload: str, clients: int, *, retries: bool = True) -> list[OpGenerator]:
        """What each client of such a workload does; no two ask alike. Where a write that is asked for again may take
        effect twice, nobody retries. Raises UnsupportedError for what clients cannot ask here."""
        retries = retries and self.why_unsupported("identity") is None
        for need in needs_of(workload, retries=retries):
            self._must_can(need)
        numbers = [next(self._series) for _ in range(clients)]
        random_of = {number: random.Random(f"{self.plan.seed}/workload/{number}") for number in numbers}
        return [script_of(workload, number, rng, retries=retries) for number, rng in random_of.items()]

    # Waiting

    def wait_for_leader(
        self, *, other_than: str | None = None, among: Sequence[str] | None = None, timeout_s: float = 20.0
    ) -> str:
        """The node that reports itself leader and that a majority of the members follow, each of them knowing the
        members. Raises UnsupportedError where nobody knows who leads."""
        self._must_can("leader")

        def elected() -> str | None:
            statuses = [status for status in self.statuses().values() if status]
            leader = leader_among(statuses)
            if leader is None or leader.name == other_than or leader.name not in (among or self.nodes):
                return None
            # A follower without a log knows no members. If the founder were killed before a majority knew them, no
            # node left could tell what a majority is, and none would ever stand for election.
            followers = [status for status in statuses if status.leader == leader.name and status.members]
            same_term = [status for status in followers if leader.term in (0, status.term) or not status.term]
            return leader.name if len(same_term) * 2 > len(leader.members) else None

        try:
            return self.wait_until(elected, "a leader that a majority follows", timeout_s)
        except WaitTimeoutError as error:
            why = describe_blockers(self.blockers())
            raise WaitTimeoutError(f"{error}\n  {why}" if why else str(error)) from None

    def wait_until_converged(self, timeout_s: float = 20.0) -> None:
        """Until every running member has applied the same log to the same index, and all name one leader; as far as
        they say so."""
        self.wait_until(self.converged, "all running members have applied one log and follow one leader", timeout_s)

    def wait_until_faults_hit(self, links: Collection[Link] | None = None, timeout_s: float = 20.0) -> None:
        """Until a message has gone the way of one of these links between nodes, or of all, since it became faulty: a
        fault that meets nothing proves nothing, and a cut of half a second may fall between two elections. Raises
        ValueError if none of them is faulty."""
        faulty = self.network.met(links)
        if not faulty:
            raise ValueError("no link between nodes is faulty, so there is nothing that a message could meet")
        what = f"a message goes the way of a faulty link: {', '.join(map(str, faulty))}"
        self.wait_until(lambda: any(self.network.met(links).values()), what, timeout_s)

    def converged(self) -> bool:
        """Whether that is so now. If so, all of them have everything that was acknowledged before the call, and the
        timeline says so for the check of later reads. Where nodes do not say how much they have applied, it is enough
        that all answer, and name one leader if they name any; then nothing is known of what they have."""
        since_s = self.now_s
        statuses = {node: self.status(node) for node in self.nodes if self.is_running(node)}
        if self.why_unsupported("leader") is not None:
            return None not in statuses.values()
        found, leader = have_converged(statuses), leader_among(statuses.values())
        if found and leader is not None and self.why_unsupported("progress") is None:
            self.note("agreed", since_s=since_s, nodes=[node for node in leader.members if node in statuses])
        return found

    def look(self) -> None:
        """Ask each node what it says of itself, and note in the timeline what is new, and who says that it leads. Where
        nodes do not tell their terms, that would contradict itself, and nothing is noted."""
        for node in self.nodes if self.why_unsupported("terms") is None else ():
            since_s, said = self.now_s, self._says(node)
            if said is not None and (said.role == "Leader" or self._said.get(node) != said):
                self._said[node] = said
                self.note(STATUS, node=node, since_s=since_s, **said._asdict())

    def _says(self, node: str) -> ReportedStatus | None:
        """What the node says of itself; None if it does not answer."""
        status = self.status(node)
        # A node that traces its steps always reports its term.
        return None if status is None else as_said(status, always_has_term=self.why_unsupported("traces") is None)

    # What was done

    def _note_error(self) -> None:
        self.failed_s = self.now_s
        self.note(ERROR, at_s=self.failed_s)

    def note(self, event: str, **fields: object) -> None:
        """Write this in the timeline, now."""
        record = {"at_s": self.now_s, "event": event, **fields}
        self.timeline.append(record)
        if self._recorder is not None:
            self._recorder.note(record)

    def note_fault(self, fault: AnyFault, *, over: bool = False) -> None:
        """A fault of a case begins, or is over."""
        self.note("over" if over else "begins", fault=fault)

    def remark(self, words: str) -> None:
        """A sentence for the reader of the timeline."""
        self.note("remark", words=words)
