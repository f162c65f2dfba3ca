"""The active faults of a cluster. The faults of schedules, scenarios and commands all begin and end here."""

import contextlib
import itertools
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from functools import partial
from typing import TypeVar, cast

import msgspec

from bench.cluster.backend.outside_changes import OutsideChanges
from bench.cluster.backend.protocol import Backend, Watch, with_same_role
from bench.core.analysis.membership import MemberState
from bench.core.errors import NoSuchNodeError, UnsupportedError, WaitTimeoutError
from bench.core.status import members_of
from bench.core.timeline import FaultArmed, FaultBegan, FaultEnded, ScenarioEnded, ScenarioFailed, select
from faults import locks
from faults.disk.file_syscalls import FileSyscall
from faults.errors import UserError
from faults.keep_on_failure import KeepOnFailure
from faults.kinds import (
    KINDS,
    AnyFault,
    ClockJump,
    Cut,
    DamagedFile,
    Fault,
    Kill,
    LinkFault,
    Pause,
    Shutdown,
    Stop,
    Target,
    Trigger,
)
from faults.kinds.base import ANY, NODE, ROLES, Handle, combined_hits
from faults.kinds.mechanisms import Hits, Launch
from faults.links import CLIENT, Link, peer_links
from faults.phrases import counted, listed

HIT_POLL_S = 0.01
MAX_CALLS_SHOWN = 12
"""The maximum number of file syscall patterns in the message of a missed trigger. More would not fit a line."""

T = TypeVar("T")
F = TypeVar("F", bound=Fault)
Resolve = Callable[[str], str]
OnError = Callable[[BaseException], bool]
"""Returns whether to leave faults active when this exception exits a `with` block."""


@dataclass(eq=False)
class Injection:
    """An injected fault, which is active or waits for its trigger. `number` identifies it in the timeline."""

    number: int
    fault: Fault
    targets: tuple[Target, ...]
    """The nodes or links on which the fault has not ended yet."""
    handle: Handle
    by_command: bool = False
    """Whether the fault lasts until `heal`, instead of until the end of a ``with`` block."""


class Injector:
    """The active faults of one cluster. Thread-safe.

    `on_error` gets each exception that exits a fault's ``with`` block, and returns whether to leave the faults active.
    """

    def __init__(self, backend: Backend, on_error: OnError | None = None) -> None:
        self._on_error = on_error
        self._backend = backend
        self._injections: list[Injection] = []
        self._unentered: dict[object, str] = {}
        self._numbers = itertools.count()
        self._lock = locks.Lock()
        self.hit_wait_s = 0.0
        """The limit of `await_first_hit`. Rounds have none, because their timing matters."""
        self.why_refusing: Callable[[], str] = str
        """Returns why no further fault may begin, or "". A new fault then raises UnsupportedError with that text."""
        self.keep_on_failure = KeepOnFailure(self._note_error)
        self.outside_changes = OutsideChanges()

    def _note_error(self, error: BaseException) -> bool:
        self._backend.timeline.record(ScenarioFailed(self._backend.now_s))
        return self._on_error is not None and self._on_error(error)

    def resolve(self, name: str) -> str:
        """Return the node that a name like "leader" means, or `name` itself for "client" or a spawned program."""
        is_outside = name == CLIENT or name in self._backend.processes.applications
        return name if is_outside else self._backend.resolve(name)

    def resolve_all(self, names: Collection[str]) -> list[str]:
        """Return what each of `names` means, with a different node for each "follower"."""
        return list(map(self.resolve, self.name_followers(names)))

    def name_followers(self, names: Collection[str], key: str = "") -> tuple[str, ...]:
        """Return `names` with each "follower" replaced by a different follower of the shard of `key`.

        A single "follower" stays unresolved if `names` has no node's name. Raises NoSuchNodeError if too few are left.
        """
        wanted = list(names).count("follower")
        named = set(names).intersection(self._backend.nodes)
        if not wanted or (wanted == 1 and not named):
            return tuple(names)
        statuses = filter(None, self._backend.statuses(key).values())
        followers = [status.name for status in statuses if status.role == "Follower" and status.name not in named]
        if len(followers) < wanted:
            found = ", ".join(followers) or "none"
            raise NoSuchNodeError(
                f"cannot choose {counted(wanted, 'follower')}: too few are left ({found}); name the nodes"
            )
        return tuple(followers.pop(0) if name == "follower" else name for name in names)

    def with_named_followers(self, fault: F) -> F:
        """Return a copy of the fault in which the "follower" entries of each node list mean different nodes."""
        for field in fault.NAMES:
            names = getattr(fault, field)
            if isinstance(names, tuple):
                fault = msgspec.structs.replace(fault, **{field: self.name_followers(names)})
        return fault

    def active(self, target: Target | None = None) -> list[Injection]:
        """Return the faults that are active on a node or link, or anywhere, oldest first."""
        with self._lock:
            begun = (injection for injection in self._injections if not injection.fault.on)
            return [injection for injection in begun if target is None or target in injection.targets]

    def waiting(self) -> list[Fault]:
        armed = (injection for injection in self._injections if injection.fault.on)
        return [injection.fault for injection in armed if not _has_triggered(injection)]

    def hits(self, targets: Collection[Target], kind: type[Fault] = Fault) -> Counter[str]:
        """Count what the active faults of class `kind` have affected on `targets`, by unit, such as bytes."""
        amounts = Counter[str]()
        for injection in self.active():
            if not isinstance(injection.fault, kind):
                continue
            own = [target for target in injection.targets if target in targets]
            hits = injection.handle.hits(own)
            if hits and not (hits.missed and hits.unit == NODE):
                amounts[hits.unit] += hits.amount
        return +amounts

    def block(self, fault: AnyFault, wait_s: float = 0.0) -> AbstractContextManager[tuple[Target, ...]]:
        """Return a context manager that injects the fault, and on exit waits up to `wait_s` for its trigger, if any."""
        return self.must_enter(self.during(fault, wait_s=wait_s), f"a fault never began ({fault.phrase})")

    def must_enter(self, manager: AbstractContextManager[T], problem: str) -> AbstractContextManager[T]:
        """Wrap a context manager of the public API, so that `check_blocks` reports `problem` unless it is entered."""

        @contextlib.contextmanager
        def enter() -> Iterator[T]:
            self._unentered.pop(manager, None)
            with manager as value:
                yield value

        self._unentered[manager] = problem
        return enter()

    def await_first_hit(self) -> None:
        """If the only fault is on links between nodes, and has met no traffic despite a request, wait for a packet.

        A majority can acknowledge a write before anything is sent to the node that is cut off.
        """
        backend = self._backend
        active = self.active()
        if not self.hit_wait_s or len(active) != 1:
            return
        (injection,) = active
        if not set(peer_links(backend.nodes)).issuperset(injection.targets):
            return
        began = next(began for began in select(backend.timeline, FaultBegan) if began.number == injection.number)
        if all(op.invoked_s < began.at_s for op in backend.history.completed_since(began.at_s)):
            return
        deadline_s = backend.clock.awake_s + self.hit_wait_s
        while not _has_triggered(injection) and backend.clock.awake_s < deadline_s:
            backend.pass_time(backend.now_s + HIT_POLL_S)

    def check_blocks(self) -> None:
        """Raise UserError if the test called a method such as `Cluster.inject` without a ``with`` statement."""
        if problems := list(self._unentered.values()):
            self._unentered.clear()
            raise UserError(f"{problems[0]}: the call returns a context manager; use it in a `with` statement")

    @contextlib.contextmanager
    def during(
        self, fault: AnyFault, resolve: Resolve | None = None, wait_s: float = 0.0
    ) -> Iterator[tuple[Target, ...]]:
        """Inject a fault until the block ends, and yield its nodes or links. `resolve` maps "leader" to a node.

        The end of the block waits up to `wait_s` for the fault's trigger.
        """
        self._require_permission()
        injection = self._begin(fault, resolve or self.resolve)
        with self.keep_on_failure.guard_block(lambda: self._end(injection, None)):
            yield injection.targets
            self.await_first_hit()
            if fault.on and wait_s:
                with contextlib.suppress(WaitTimeoutError):  # The fault has then missed.
                    self._backend.wait_until(partial(_has_triggered, injection), f"{fault.phrase} {fault.on}", wait_s)

    def begin(self, fault: AnyFault, *, must_hit: bool = True) -> tuple[Target, ...]:
        """Inject a fault until `heal`, and return the affected nodes or links.

        On those targets, it replaces a fault of the same class from an earlier `begin`. If `must_hit` is false, the
        fault is not reported as missed when it affects nothing.
        """
        self._require_permission()
        injection = self._begin(fault, self.resolve)
        if not must_hit:
            injection.handle = Handle(injection.handle.end, lambda _: None)
        for earlier in self.active():
            if earlier.by_command and not fault.on and fault.replaces(earlier.fault):
                self._end(earlier, injection.targets)
        injection.by_command = True
        return injection.targets

    def adopt(self, fault: Kill | Shutdown | Pause, since_s: float) -> None:
        """Record a signal that the user sent at `since_s`, as with `kill -STOP`, as a fault that `heal` can end."""
        number = next(self._numbers)
        nodes = tuple(fault.named())
        faults = self._backend.processes.faults
        self._backend.timeline.record(FaultBegan(since_s, number, fault, nodes))
        faults.add(nodes, fault.effect)
        handle = Handle(partial(faults.remove, effect=fault.effect), lambda _: None)
        self._add(Injection(number, fault, nodes, handle, by_command=True))

    def record_hold(self, node: str, since_s: float) -> Callable[[], None]:
        """Record that a debugger has paused a node, and return a function that records the end. No heal ends it."""
        backend = self._backend
        number = next(self._numbers)
        backend.timeline.record(FaultBegan(since_s, number, Pause(node), (node,), by_debugger=True))
        return lambda: backend.timeline.record(FaultEnded(backend.now_s, number, (node,)))

    def heal(self, targets: Collection[Target], selects: Callable[[Fault], bool]) -> None:
        """End the faults on `targets` for which `selects` is true, even those of open ``with`` blocks."""
        self.keep_on_failure.run_deferred()
        self._require_links(targets)
        # Restart stopped nodes last, after all other faults have ended.
        for injection in sorted(self._injections, key=lambda injection: isinstance(injection.fault, Stop)):
            if selects(injection.fault):
                self._end(injection, targets)

    def nodes_to_heal(self) -> list[str]:
        """Return the nodes to heal: all but removed members, unless the system guarantees that those keep running."""
        backend = self._backend
        if backend.guarantees.get("removed_nodes") == "keep-running":
            return list(backend.nodes)
        membership = backend.membership()
        return [node for node in backend.nodes if membership.get(node) is not MemberState.REMOVED]

    def spawn(self, name: str, launch: Launch) -> None:
        """Start a user's program as the application `name`, replacing any earlier one of that name.

        A new name inherits the active link cuts of `CLIENT`. A reused name keeps its link faults and clock offset.
        """
        processes = self._backend.processes
        is_new = name not in processes.applications
        if not is_new:
            processes.applications[name].check()
            processes.finish_application(name)
            self.heal([name], lambda fault: not isinstance(fault, ClockJump))
        processes.add_application(name, launch)
        if is_new:
            for injection in self.active():
                self._extend_client_cut(injection, name)
        processes.start(name)

    def _extend_client_cut(self, injection: Injection, application: str) -> None:
        """If `injection` cuts the test's clients off from nodes, cut the newly spawned `application` off as well."""
        backend = self._backend
        fault = injection.fault
        if not isinstance(fault, Cut):
            return
        added = []
        for node in backend.nodes:
            if Link(CLIENT, node) in injection.targets:
                added.append(Link(application, node))
            if Link(node, CLIENT) in injection.targets:
                added.append(Link(node, application))
        if not added:
            return
        backend.timeline.record(FaultBegan(backend.now_s, injection.number, fault, tuple(added), {}))
        old = injection.handle
        new = fault.begin(backend, added)
        # Either handle removes the cut from any link, but each counts only the hits on its own.
        injection.handle = Handle(old.end, lambda links: combined_hits((old.hits(links), new.hits(links))))
        injection.targets += tuple(added)

    def finish_applications(self) -> None:
        """Kill for good all programs that the test has spawned, and end the faults on their processes."""
        for name in self._backend.processes.applications:
            self._backend.processes.finish_application(name)
            self.heal([name], lambda _: True)

    def end_scenario(self) -> None:
        """Record the scenario's end, and how much traffic or how many syscalls each remaining fault has affected."""
        backend = self._backend
        backend.processes.reap()
        for injection in list(self._injections):
            if hits := injection.handle.hits(injection.targets):
                backend.timeline.record(FaultEnded(backend.now_s, injection.number, (), hits))
        backend.timeline.record(ScenarioEnded(backend.now_s))

    def _begin(self, fault: Fault, resolve: Resolve) -> Injection:
        backend = self._backend
        roles: dict[str, str] = {}

        def resolve_and_remember(name: str) -> str:
            node = resolve(name)
            if name in ROLES:
                roles[name] = node
            return node

        self.keep_on_failure.run_deferred()
        backend.state.require(*fault.all_needs)
        if fault.kind in backend.left_out:  # Shrinking runs a round without a fault that it needs.
            return Injection(next(self._numbers), fault, (), Handle(lambda _: None, lambda _: None))
        if not isinstance(fault, LinkFault):
            backend.wait_for_debuggers()
        if resolve == self.resolve:  # A schedule chooses its followers by itself.
            fault = self.with_named_followers(fault)
        if fault.on:
            return self._arm(fault, fault.on, resolve)
        number = next(self._numbers)
        targets = tuple(fault.find_targets(backend.nodes, resolve_and_remember))
        self._require_links(targets)
        self._check_endpoints(fault, targets)
        if not targets and resolve == self.resolve:  # In a schedule, two roles may mean one node by chance.
            raise UserError(f"cannot inject {type(fault).__name__}: there are no such links; name other nodes")
        fault.check(backend, targets)
        backend.timeline.record(FaultBegan(backend.now_s, number, cast("AnyFault", fault), targets, roles))
        try:
            if isinstance(fault, DamagedFile):
                self._require_minority(str(*targets))
            handle = fault.begin(backend, targets)
        except BaseException:
            backend.timeline.record(FaultEnded(backend.now_s, number, targets, Hits(0, "target")))
            raise
        if fault.IS_INSTANT:
            backend.timeline.record(FaultEnded(backend.now_s, number, targets, handle.hits(targets)))
            return Injection(number, fault, targets, handle)
        return self._add(Injection(number, fault, targets, handle))

    def _add(self, injection: Injection) -> Injection:
        with self._lock:
            self._injections = [*self._injections, injection]
        return injection

    def _arm(self, fault: Fault, trigger: Trigger, resolve: Resolve) -> Injection:
        """Make the fault begin when `trigger` first fires. Names such as "leader" are resolved now."""
        backend = self._backend
        begun: list[Injection] = []
        seen_calls: dict[str, None] = {}
        waiting = contextlib.ExitStack()
        nodes = {name: resolve(name) for name in (*fault.named(), trigger.node or ANY) if name != ANY}
        named = [trigger.node] if trigger.node else list(fault.named())
        watched = set(backend.nodes if ANY in named or not named else map(nodes.__getitem__, named))

        if isinstance(fault, LinkFault) and not watched.isdisjoint(backend.nodes):
            watched.intersection_update(backend.nodes)  # The other end of a link may be an application.
        if outside := sorted(watched.difference(backend.nodes)):
            raise UserError(f"cannot wait for an event of {outside[0]}: only nodes have triggers; use wait_for_line")
        if isinstance(fault, Cut):  # A misspelt port must not wait for the trigger.
            links = list(backend.links.faults.states)
            fault.check(backend, links)

        def accepts(node: str, event: FileSyscall | str) -> bool:
            if isinstance(event, FileSyscall) and len(seen_calls) < MAX_CALLS_SHOWN:
                seen_calls[event.pattern] = None
            return node in watched and trigger.matches(event) and not self.why_refusing()

        def fire(node: str) -> None:
            untriggered = msgspec.structs.replace(fault, on=None)
            begun.append(self._begin(untriggered, lambda name: nodes.get(name, node)))

        def hits(_: Sequence[str]) -> Hits:
            hint = f"; the nodes' file syscalls were: {', '.join(seen_calls)}" if seen_calls else ""
            missed = f"{fault.phrase} {trigger}, but that event never came{hint}"
            return Hits(len(begun), "trigger", "" if begun else missed, by_chance=True)

        def end(ending: Sequence[str]) -> None:
            watched.difference_update(ending)
            if not watched:
                waiting.close()
                for injection in begun:
                    self._end(injection, None)

        number = next(self._numbers)
        targets = tuple(sorted(watched))
        backend.timeline.record(FaultArmed(backend.now_s, number, cast("AnyFault", fault)))
        watch = Watch(trigger, accepts, fire, holds=not isinstance(fault, LinkFault))
        waiting.enter_context(backend.watching(watch, fault.all_needs))
        return self._add(Injection(number, fault, targets, Handle(end, hits)))

    def _end(self, injection: Injection, targets: Collection[Target] | None) -> None:
        self.keep_on_failure.run_deferred()
        self._backend.fail_fast.check_before_heal()
        with self._lock:
            is_active = injection in self._injections
            ending = tuple(target for target in injection.targets if targets is None or target in targets)
            injection.targets = tuple(target for target in injection.targets if target not in ending)
            self._injections = [other for other in self._injections if other.targets]
        if ending and is_active:
            hits = injection.handle.hits(ending)  # First, so that nothing after the fault counts.
            since_s = self._backend.now_s
            try:
                injection.handle.end(ending)
            finally:
                now_s = self._backend.now_s
                self._backend.timeline.record(FaultEnded(now_s, injection.number, ending, hits, now_s - since_s))

    def _require_permission(self) -> None:
        if reason := self.why_refusing():
            raise UnsupportedError(reason)

    def _require_minority(self, node: str) -> None:
        backend = self._backend
        damaged = with_same_role(backend, node, sorted(backend.membership().damaged | {node}))
        nodes = backend.roles or members_of(backend.statuses().values()) or backend.plan.members
        members = with_same_role(backend, node, nodes)
        if 2 * len(damaged) >= len(members):
            problem = f"{listed(damaged)} would not be a minority of {counted(len(members), 'member')}"
            raise UserError(f"cannot damage a file of {node}: {problem}; damage fewer nodes, or use more")

    def _require_links(self, targets: Collection[Target]) -> None:
        for link in targets:
            if isinstance(link, Link) and link not in self._backend.links.faults.states:
                endpoints = ", ".join((*self._backend.nodes, *self._backend.processes.applications, CLIENT))
                raise UserError(f"there is no link {link}; a link leads from one of {endpoints} to another")

    def _check_endpoints(self, fault: Fault, targets: Collection[Target]) -> None:
        """Raise UserError if the fault targets `CLIENT`, which has no process, or does not work on an application."""
        for target in targets:
            if target == CLIENT:
                problem = "it has links, but no process of its own; start the program with cluster.spawn"
            elif target in self._backend.processes.applications and not KINDS[fault.kind].on_applications:
                possible = [name for name, kind in KINDS.items() if kind.on_applications]
                problem = f"an application supports only the faults {listed(possible)}"
            else:
                continue
            raise UserError(f"cannot inject {type(fault).__name__} on {target}: {problem}")


def _has_triggered(injection: Injection) -> bool:
    hits = injection.handle.hits(injection.targets)
    return bool(hits and hits.amount) or not injection.targets
