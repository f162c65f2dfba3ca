"""`Cluster`, the interface of scenarios and pytest tests.

A scenario touches no process, socket, thread or clock, so the same code runs on real processes and in virtual time.

* A `node` argument is a name such as ``"n1"``, or ``"leader"`` or ``"follower"``, resolved at the time of the call.
  A name that matches nothing raises `NoSuchNodeError`.
* Every argument is converted to its type, or refused with a UserError (`faults.arguments`).
* Every wait has a condition and a deadline, which ``--patience`` multiplies. On timeout, `WaitTimeoutError` reports the
  condition and the last statuses.
* Faults are the classes of `faults.kinds`. They can overlap and end independently.
* Using a capability that the cluster lacks (`bench.core.capabilities`) raises `UnsupportedError`.
"""

import contextlib
import itertools
import random
import threading
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager
from datetime import timedelta
from functools import partial
from typing import Annotated, Any, Self, TypeVar

import msgspec

from bench.cluster.client import Client, Recorded, recording
from bench.cluster.final_requests import has_converged
from bench.cluster.injector import Injector
from bench.cluster.network import Network
from bench.cluster.recovery import Recovery
from bench.core.backend import UP_DEADLINE_S, Backend, Monitor, Workers
from bench.core.capabilities import CAPABILITIES
from bench.core.errors import DidNotStartError, NoSuchNodeError, WaitTimeoutError
from bench.core.operations import Access, Invoke, Operation, Request
from bench.core.phrases import describe_blockers
from bench.core.status import NodeStatus, elected_leader
from bench.core.timeline import FileDamaged, Remark, select
from bench.core.workload import FULL_SPEED, OpGenerator, Rate
from bench.workloads import FUNCTIONS, default_workload, find_workload, make_generator, needs_of
from faults.arguments import converts_method_arguments
from faults.errors import UserError, require_known
from faults.kinds import (
    AnyFault,
    ClockJump,
    Crash,
    DiskLoss,
    Fault,
    JoinAtWrongAddress,
    Move,
    NodeFault,
    Pause,
    PowerLoss,
    Shutdown,
    SlowDisk,
    Target,
    Trigger,
)
from faults.kinds.base import ROLES, Seconds
from faults.links import CLIENT, UP, Address, Link

T = TypeVar("T")

MINORITY_UP_S = 10.0
"""The wait for a restarted node that cannot reach a majority. Some systems open their client port only with one."""
MAX_REDIRECTS = 5
TRIGGER_WAIT_S = 20.0
CLOCK_UNITS = ("weeks", "days", "hours", "minutes", "seconds", "milliseconds", "microseconds")


@converts_method_arguments
class Cluster:
    """A live or simulated cluster.

    Entering it starts every node and waits until each has the configuration. Leaving it stops everything.
    """

    def __init__(self, backend: Backend) -> None:
        self.backend = backend
        self.plan = backend.plan
        self.nodes = backend.nodes
        """All nodes, members or not."""
        self.history = backend.history
        """Each request, recorded before it is sent, and its outcome: OK, FAILED or UNKNOWN."""
        self.timeline = backend.timeline
        """The bench's actions and observations, in order."""
        self.injector = Injector(backend)
        self.network = Network(backend, self.injector)
        self._exits = contextlib.ExitStack()
        self._recorders: dict[int, int] = {}
        self._series = itertools.count()

    def __repr__(self) -> str:
        return f"<cluster of {', '.join(self.nodes)}>"

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as exits:
            exits.enter_context(self.opened())
            self.backend.start_all()
            self._exits = exits.pop_all()
        return self

    def __exit__(self, *failure: Any) -> None:
        self._exits.__exit__(*failure)

    def opened(self) -> AbstractContextManager[object]:
        """Set up the cluster without starting any node, and stop everything when the block ends."""
        return self.backend.opened()

    def stop(self) -> None:
        """Stop a cluster that was entered, before its block ends. Idempotent."""
        self._exits.close()

    # State

    @property
    def now_s(self) -> float:
        """Seconds since the start of the run."""
        return self.backend.now_s

    def why_unsupported(self, need: str) -> str | None:
        """Return why the cluster lacks the capability `need`, such as ``"slow_disk"``, or None if it has it."""
        return self.backend.why_unsupported(require_known("capability", need, (*CAPABILITIES, *FUNCTIONS)))

    def resolve(self, node: str) -> str:
        """Return the name of `node`, which may be a role."""
        return self.backend.resolve(node)

    def others(self, *nodes: str) -> list[str]:
        """Return all nodes except `nodes`, in the order of their names."""
        excluded = set(map(self.resolve, nodes))
        return [node for node in self.nodes if node not in excluded]

    def status(self, node: str) -> NodeStatus | None:
        """Return the status of `node`, or None if it does not respond. The request bypasses link faults."""
        return self.backend.status(self.resolve(node))

    def statuses(self) -> dict[str, NodeStatus | None]:
        """Return the `status` of every node."""
        return self.backend.statuses()

    def leader(self) -> NodeStatus | None:
        """Return the leader's status, or None. Of several leaders, the one with the highest term counts."""
        return self.backend.leader()

    def role(self, node: str) -> str | None:
        """Return the role that `node` reports, such as ``"Follower"``, or None if it does not respond."""
        return status.role if (status := self.status(node)) else None

    def leads(self, node: str) -> bool:
        """Return whether `node` currently reports itself leader."""
        return self.role(node) == "Leader"

    def caught_up(self, node: str) -> bool:
        """Return whether `node` follows the leader, and has applied the log up to its commit index."""
        leader = self.leader()
        status = self.status(node)
        if leader is None or status is None:
            return False
        return not status.has_log or (status.leader == leader.name and status.applied_index >= leader.commit_index)

    def is_running(self, node: str) -> bool:
        """Return whether `node` is neither down nor paused."""
        return self.backend.processes.is_running(self.resolve(node))

    def snapshots(self, node: str) -> int:
        """Count the snapshot files of `node`, except those that it has found damaged."""
        self.backend.require("snapshot_files")
        return len(self.backend.disks.snapshots(self.resolve(node)))

    def monitor(self, speedup: int = 1) -> Monitor:
        """Run Prometheus until the cluster stops, with the durations in its rules divided by `speedup`."""
        self.backend.require("prometheus")
        return self.backend.monitor(speedup)

    def annotate(self, words: str) -> None:
        """Add `words` to the timeline, for the readers of the report."""
        self.backend.timeline.record(Remark(self.now_s, words))

    # Faults

    def inject(self, fault: AnyFault) -> AbstractContextManager[tuple[Target, ...]]:
        """Inject `fault` until the block ends, as in ``with cluster.inject(Pause("leader")) as (node,):``.

        A fault with a `Trigger` begins at that event, and the end of the block waits up to 20 s for it.
        """
        _refuse_schedule(fault)
        return self.injector.block(fault, wait_s=TRIGGER_WAIT_S)

    def crash_at(
        self, call: str, path: str = "*", *, node: str = "any", after: bool = True
    ) -> AbstractContextManager[object]:
        """Kill `node` at its next `call` on a file that matches `path`, and start it when the block ends.

        The call runs first if `after` is set. If it never comes, the run is UNKNOWN. See `Trigger`.
        """
        return self.inject(Crash(node, on=Trigger(call, path, after)))

    def begin(self, fault: AnyFault) -> tuple[Target, ...]:
        """Inject `fault` until `heal` or `restart` ends it, and return its nodes or links.

        It replaces a fault of the same class that an earlier `begin` has put there.
        """
        _refuse_schedule(fault)
        return self.injector.begin(fault)

    def heal(self, node: str | None = None, only: type[Fault] = Fault) -> None:
        """End the faults of `node` and its links, or else all faults. Wait until the nodes that were down respond.

        `only` selects one class of faults. Without `node`, a node that was removed from the cluster stays down.
        """
        processes = self.backend.processes
        links = list(self.network.state())
        if node is None:
            nodes = self.injector.nodes_to_heal()
        else:
            nodes = [self.resolve(node)]
            links = [link for link in links if nodes[0] in link]
        down = [name for name in nodes if self.injector.active(name) and not processes.exists(name)]
        self.injector.heal([*nodes, *links], lambda fault: isinstance(fault, only))
        self._await_restarted(down)

    def kill(self, node: str) -> str:
        """Kill `node` with SIGKILL, wait until it is gone, and return its name."""
        return str(*self.begin(Crash(node)))

    def shut_down(self, node: str) -> str:
        """Stop `node` gracefully, wait until it is gone, and return its name."""
        return str(*self.begin(Shutdown(self._resolve_alive(node))))

    def power_off(self, nodes: Iterable[str]) -> None:
        """Kill all `nodes` at once, and discard their unsynced writes."""
        self.begin(PowerLoss(tuple(map(self._resolve_alive, nodes))))

    def restart(self, node: str, *, wipe: bool = False, older: bool = False, without: str = "") -> str:
        """Kill `node` if it is running, start it on the same data, wait until it responds, and return its name.

        This ends the node's faults, except those of its disk's speed and its clock. `wipe` deletes its data; for
        `older` and `without`, see `DiskLoss`. Raises DidNotStartError, or ValueError for a missing copy or unknown
        files. A node that cannot reach a majority, or has a damaged file, need not respond.
        """
        if wipe + older + bool(without) > 1:
            raise ValueError("wipe, older and without are mutually exclusive; choose one")
        self.backend.require("restart")
        node = self.resolve(node)
        if wipe or older or without:
            self.begin(DiskLoss(node, older, without))
        elif self.backend.processes.exists(node):
            self.begin(Crash(node))
        self._restart([node])
        return node

    def restart_killed(self) -> None:
        """Start all killed nodes, and then wait until they respond. Some systems respond only once a majority runs."""
        self.backend.require("restart")
        self._restart([node for node, state in self.backend.processes.faults.states.items() if state.down])

    def pause(self, node: str) -> str:
        """Freeze `node` with SIGSTOP, and return its name."""
        return str(*self.begin(Pause(self._resolve_alive(node))))

    def resume(self, node: str) -> str:
        """End the pause of `node`, and return its name."""
        self.heal(node := self._resolve_alive(node), Pause)
        return node

    def slow_disk(self, node: str, latency_ms: int) -> str:
        """Delay each fsync of `node` by `latency_ms`, and return its name. 0 heals the fault."""
        node = self.resolve(node)
        if latency_ms:
            self.begin(SlowDisk(node, latency_ms))
        else:
            self.heal(node, SlowDisk)
        return node

    def clock_offset(self, node: str, **offset: float) -> AbstractContextManager[object]:
        """Move the wall clock of `node` until the block ends. `offset` has the arguments of a `timedelta`."""
        for unit in offset:
            require_known("unit", unit, CLOCK_UNITS)
        offset_s = round(timedelta(**offset).total_seconds())
        if not offset_s:
            raise UserError(f"cannot move the clock of {node}: it moves by whole seconds; give one, as in seconds=1")
        return self.inject(ClockJump(node, offset_s))

    def copy_disk(self, node: str) -> None:
        """Copy the data of `node`, for ``restart(older=True)``. Raises ValueError unless the node is down."""
        self.backend.require("older_disk")
        if self.backend.processes.exists(node := self.resolve(node)):
            raise ValueError(f"{node} is running and may be writing; kill it before copying its disk")
        self.backend.disks.copy(node)

    def set_version(self, node: str, system: str | None = None) -> None:
        """Make `node` run the version `system` from its next start on; by default, the last one that --system names."""
        if system is None:
            self.backend.require("upgrades")
        self.backend.processes.set_version(self.resolve(node), system)

    def recover(self) -> None:
        """Stop background clients, heal all faults, wait for convergence, and read back every acknowledged write.

        Every run ends like this, so only a test that continues afterwards needs the call. If the cluster stalls, this
        waits longer and then restarts all nodes, and the run is an OUTAGE.
        """
        Recovery(self.backend, self.injector).run()

    def _resolve_alive(self, node: str) -> str:
        node = self.resolve(node)
        if not self.backend.processes.exists(node):
            raise NoSuchNodeError(f"{node} is down; start it with: restart {node}")
        return node

    def _restart(self, nodes: Sequence[str]) -> None:
        self.injector.heal(nodes, lambda it: isinstance(it, NodeFault) and not (it.OUTLASTS_RESTART or it.on))
        for node in nodes:  # It may have exited without a fault.
            self.backend.processes.start(node)
        self._await_restarted(nodes)

    def _await_restarted(self, nodes: Sequence[str]) -> None:
        """Wait until the nodes respond. A node that cannot reach a majority may stay silent."""
        started = [node for node in nodes if self.backend.processes.faults.states[node].may_start]
        with_damaged_file = {damage.node for damage in select(self.timeline, FileDamaged)}
        for node in sorted(with_damaged_file.intersection(started)):
            started.remove(node)
            try:
                self.wait_until(partial(self.backend.processes.responds, node), f"{node} responds", MINORITY_UP_S)
            except WaitTimeoutError:
                self.annotate(f"{node} did not start with its damaged file, and the run continues without it")
        if not started:
            return
        may_be_silent = not all(map(self._reaches_majority, started))
        what = f"{', '.join(started)} responds after it was started"
        try:
            timeout_s = MINORITY_UP_S if may_be_silent else UP_DEADLINE_S
            self.wait_until(lambda: all(map(self._responds_if_it_may, started)), what, timeout_s)
        except WaitTimeoutError as error:
            if isinstance(error, DidNotStartError) or not may_be_silent:
                raise
            self.annotate(f"no majority is reachable, so the run continues before {what}")

    def _responds_if_it_may(self, node: str) -> bool:
        """A trigger may begin another fault while the node starts."""
        faults = self.backend.processes.faults
        try:
            return not faults.states[node].may_start or self.backend.processes.responds(node)
        except DidNotStartError:
            if faults.states[node].may_start:
                raise
            return True

    def _reaches_majority(self, node: str) -> bool:
        """Return whether the node reaches a majority of each role."""
        backend, members, cut = self.backend, self.plan.members, self.backend.blockers().cut
        running = filter(self.is_running, set(members) - backend.roster().damaged)
        reached = [peer for peer in running if Link(node, peer) not in cut and Link(peer, node) not in cut]
        return all(2 * len(backend.alike(it, reached)) > len(backend.alike(it, members)) for it in members)

    # Clients

    def client(self, node: str, *, follow_redirects: bool = False) -> Client:
        """Return a client of `node`, behind its client link. With `follow_redirects`, each hop is an operation."""
        number, first = next(self.backend.client_numbers), self.resolve(node)

        def send(request: Request) -> Operation:
            self.injector.keep_on_failure.run_deferred()
            request = request.renamed(self.resolve)
            operation = self.backend.call(number, first, request)
            for _ in range(MAX_REDIRECTS if follow_redirects else 0):
                if operation.response.redirect_to not in self.nodes:
                    break
                operation = self.backend.call(number, operation.response.redirect_to, request)
            return operation

        return Client(send)

    def record(
        self, function: str, *arguments: Any, node: str, access: Access = Access.WRITE
    ) -> AbstractContextManager[Recorded]:
        """Record the block as one operation of your own client on `node`: `function` with JSON `arguments`.

        Set the `result` of the block's value, or call its `fail`. An exception leaves the outcome unknown. `access`
        states whether the operation writes or reads. Each thread counts as one client.
        """
        if (client := self._recorders.get(thread := threading.get_ident())) is None:
            client = self._recorders[thread] = next(self.backend.client_numbers)
        return recording(self.backend, client, self.resolve(node), Invoke(function, arguments, access))

    def client_address(self, node: str, *, recorded: bool = False) -> Address:
        """Return the host and port of the client link of `node`, for your own client.

        Whatever that client sends outside `record` may be a write, so a violation that it could explain is UNKNOWN.
        With `recorded`, you vouch that every write is inside `record`, and handshakes or heartbeats raise no doubt.
        """
        _, address = self.backend.links.client_route(self.resolve(node), recorded=recorded)
        return address

    def start_clients(
        self,
        workload: str | Sequence[OpGenerator] | None = None,
        *,
        clients: Annotated[int, msgspec.Meta(ge=1)] = 3,
        nodes: Collection[str] | None = None,
        retries: bool = True,
        rate: Rate = FULL_SPEED,
    ) -> Workers:
        """Start background clients that send requests to `nodes` (default: all) at `rate`, until they are stopped.

        `workload` is the name of a workload for `clients` clients, or one operation generator per client. By default
        they run the system's first workload without retries, which for a store writes unique keys.

        With `retries`, a named workload repeats each request until its outcome is final, if the system deduplicates
        writes. Raises UserError for an unknown name.
        """
        if workload is None:
            workload, retries = default_workload(self.backend).name, False
        if isinstance(workload, str):
            found = find_workload(workload, self.backend)
            retries = retries and self.backend.supports("deduplication")
            self.backend.require(*needs_of(found, retries=retries))
            numbers = itertools.islice(self._series, clients)
            rngs = {number: random.Random(f"{self.plan.seed}/workload/{number}") for number in numbers}
            workload = [make_generator(found, number, rng, retries=retries) for number, rng in rngs.items()]
        assert not isinstance(workload, str)
        # The workers resolve "leader" and "follower" for each request.
        targets = [node if node in ROLES else self.resolve(node) for node in nodes or self.nodes]
        workers = self.backend.workers(workload, targets, rate)
        workers.start()
        return workers

    @contextlib.contextmanager
    def run_clients(self, workload: str | Sequence[OpGenerator] | None = None, **options: Any) -> Iterator[Workers]:
        """Run `start_clients` with `workload` and `options` until the block ends, then wait for the last responses."""
        workers = self.start_clients(workload, **options)
        try:
            yield workers
        finally:
            workers.stop()
            timeout_s = self.plan.settings.client_timeout_s + 20
            self.wait_until(lambda: workers.idle, "the workers' last responses", timeout_s)

    # Waiting

    def wait(self, seconds: Seconds) -> None:
        """Let the cluster run for `seconds`, which are virtual in the simulator. Prefer a wait for a state."""
        self.injector.keep_on_failure.run_deferred()
        self.backend.pass_time(self.now_s + seconds)

    def wait_until(self, condition: Callable[[], T | None], what: str, timeout_s: float = 20.0) -> T:
        """Return the first truthy value of `condition`. After `timeout_s`, raise a WaitTimeoutError with `what`.

        The time counts from when restarted nodes should be up. A node's crash ends the wait with NodeCrashedError.
        """
        self.injector.keep_on_failure.run_deferred()
        return self.backend.wait_until(condition, what, timeout_s)

    def wait_for_leader(
        self,
        *,
        other_than: str | None = None,
        among: Sequence[str] | None = None,
        key: str = "",
        timeout_s: float = 20.0,
    ) -> str:
        """Wait up to `timeout_s` for a leader that a majority follows, and return its name.

        The leader must be `other_than` one node, and one of `among`, if these are given. In a sharded system,
        "the leader" is from now on that of `key`.
        """
        self.backend.require("leader")
        if key:
            self.backend.aim_at(key)
        if other_than is not None:
            other_than = self.resolve(other_than)
        among = [self.resolve(node) for node in among or ()]

        def elected() -> str | None:
            leader = elected_leader(self.statuses().values())
            return leader if leader != other_than and leader in (among or self.nodes) else None

        try:
            which = f", among {', '.join(among)}" if among else f", other than {other_than}" * bool(other_than)
            return self.wait_until(elected, f"a leader that a majority follows{which}", timeout_s)
        except WaitTimeoutError as error:
            if blockers := describe_blockers(self.backend.blockers()):
                error.args = (f"{error}\n  {blockers}",)
            raise

    def wait_until_converged(self, timeout_s: float = 20.0) -> None:
        """Wait up to `timeout_s` until all running members follow one leader and have applied its whole log."""
        what = "all running members have applied one log and follow one leader"
        self.wait_until(lambda: has_converged(self.backend), what, timeout_s)

    def wait_until_faults_hit(self, links: Collection[Link] | None = None, timeout_s: float = 20.0) -> None:
        """Wait up to `timeout_s` until a fault has affected a message on one of `links` (default: all between nodes).

        A fault that affects no message tests nothing, and a short cut can fall between two elections. Raises ValueError
        if none of the links is faulty, and UserError on timeout: a fault that misses is no violation.
        """
        states = self.network.state()
        faulty = sorted(link for link in links or states if states.get(link, UP) != UP and CLIENT not in link)
        if not faulty:
            raise ValueError("no link between nodes is faulty; inject a fault before waiting for it to hit")
        what = f"a message hits a faulty link: {', '.join(map(str, faulty))}"
        try:
            self.wait_until(lambda: self.injector.hits(faulty), what, timeout_s)
        except WaitTimeoutError as error:
            raise UserError(f"{error.problem}; write meanwhile, or cut both directions") from error


def _refuse_schedule(fault: AnyFault) -> None:
    """Raise UserError for times that only a schedule would follow. A change of address retries for `for_s`."""
    if fault.at_s or (fault.for_s and not isinstance(fault, Move | JoinAtWrongAddress)):
        advice = "leave them out and end the fault yourself, or pass it to play_faults"
        raise UserError(f"invalid {type(fault).__name__}: at_s and for_s apply only in a schedule; {advice}")
