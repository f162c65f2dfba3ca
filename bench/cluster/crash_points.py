"""The search for crash points: a fault at each kind of call by which a node changes its files.

Random kills almost never fall between two steps of a compaction. This search works in rounds:

1. Only a bare majority runs, so each running node has every acknowledged write.
2. The first node to reach a point that has not been tried gets the fault. Then all nodes are killed.
3. That node starts again with those that were down. It alone has the newest writes, so one crash can show a loss.
4. Clients read the newest writes and some older ones, and then write until the next new point.

The nodes that were down are behind, so elections, log truncation and snapshot transfers happen by themselves.

A point is a call in one of three phases, such as ``serving: rename snap/*.tmp snap/*.snap``. A node is `starting` until
the cluster serves again. One that was down in the last round is `behind` from its first response until then: it may
receive a snapshot, often under the same names as its own.
"""

from __future__ import annotations

import contextlib
import itertools
import math
import random
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from fnmatch import fnmatchcase

from bench.cluster.cluster import Cluster
from bench.cluster.compaction import Texts
from bench.cluster.final_reads import recovery_timeout_s
from bench.cluster.recovery import has_lost_a_write
from bench.core.backend import Watch, Workers
from bench.core.faults import AnyFault, Crash, FullDisk, PowerLoss, Trigger
from bench.core.operations import Access, Request
from bench.core.schedule import CrashPoints
from bench.core.timeline import PointsSearched
from bench.core.workload import OpGenerator, Rate, Workload
from faults.disk.file_calls import FileCall
from faults.nodes import DOWN

QUIET_ROUNDS = 3
"""The search ends after this many successive rounds without a new point."""
MAX_PER_SHAPE = 3
"""The most points of one phase and kind of call whose paths have the same length."""
COMPACTIONS_PER_ROUND, GUESSED_INTERVAL = 2.5, 200
CLIENTS, MANY_CLIENTS, LONG_INTERVAL = 6, 48, 1000
"""A system that compacts less often than every `LONG_INTERVAL` writes gets many clients."""
OVERTIME = 3
"""The factor on the time limit for such a system, until the clients have written enough for one round."""
FIRST_WRITES = 24
"""No fault comes before these. Faults at the many calls of a start could otherwise prevent every write."""
NEWEST_READS, OLDER_READS = 30, 18
REUSED_NAMES, NEW_NAME_SHARE = 128, 0.05
"""Most writes reuse a few names, which keeps the final reads short."""
PADDING = "." * 100
FULL_DISK_S = 0.5
POLL_S = 0.02
RATE = Rate(0.002)


class PointSearch:
    """One `CrashPoints` step. `writer` creates a client."""

    def __init__(
        self, cluster: Cluster, step: CrashPoints, workload: Workload, writer: Callable[[Texts], OpGenerator]
    ) -> None:
        self._cluster, self._backend, self._step = cluster, cluster.backend, step
        self._workload, self._writer = workload, writer
        self._rng = random.Random(f"{cluster.plan.seed}/crash points")
        self._interval = self._backend.disks.compacts_after() or GUESSED_INTERVAL
        self._began_s = cluster.now_s
        self._numbers, self._written = itertools.count(), 0
        self._seen: set[str] = set()
        self._tries = Counter[str]()
        self._tried_s: dict[str, float] = {}
        self._down: set[str] = set()
        self._phases: dict[str, str] = {}
        """The phase of each node that is watched."""
        self._behind: Collection[str] = ()
        self._point = self._shape = self._victim = ""

    def play(self) -> None:
        """Play rounds until none finds a new point, or the time is up."""
        members = list(self._cluster.plan.members)
        up, behind, quiet = self._bare_majority(members), list[str](), 0
        try:
            while quiet < QUIET_ROUNDS and self._should_continue():
                served = self._round(up, behind)
                # Workloads without a read of one name can decide only at the end of the run.
                if self._workload.read and has_lost_a_write(self._backend, self._workload):
                    return
                quiet = 0 if self._victim else quiet + 1
                if served:  # Otherwise the same nodes start again, because another would hide what the victim has lost.
                    behind = [node for node in members if node not in up]
                    up = self._bare_majority([self._victim or up[-1], *behind, *up]) if behind else up
                elif not self._victim:
                    self._cluster.annotate(f"{', '.join(up)} did not serve; starting all nodes")
                    if len(up) == len(members):
                        return  # The recovery shows whether they ever do.
                    up = members
            self._set_down(set(members) - set(up))
            self._victim = ""
            self._read_back(up)
        finally:
            seen = tuple(sorted(self._seen))
            named = tuple(point for point in self._step.points if point.rpartition(": ")[2] != "*")
            self._backend.timeline.record(
                PointsSearched(self._cluster.now_s, self._step.kind, seen, self._tried_s, named)
            )
            self._set_down(())

    def _bare_majority(self, preferred: Sequence[str]) -> list[str]:
        """Return the first of these nodes that are a majority of each role. Only all nodes are one of each shard."""
        nodes = list(dict.fromkeys(preferred))
        if not self._backend.supports("one_leader"):
            return nodes
        return [node for node in nodes if 2 * (alike := self._backend.alike(node, nodes)).index(node) <= len(alike)]

    def _should_continue(self) -> bool:
        factor = OVERTIME if self._interval > max(LONG_INTERVAL, self._written / COMPACTIONS_PER_ROUND) else 1
        return self._cluster.now_s < self._began_s + factor * self._step.limit_s

    def _round(self, up: Sequence[str], behind: Collection[str]) -> bool:
        """Start the nodes, read, write, and kill them. Return whether they served before a fault."""
        backend, self._victim = self._backend, ""
        self._phases, self._behind = dict.fromkeys(up if self._written else (), "starting"), behind
        after = self._step.kind != "power" and backend.supports("after_file_calls")
        with contextlib.ExitStack() as faults:

            def fire(node: str) -> None:
                self._tries.update((self._point, self._shape))
                self._tried_s.setdefault(self._point, backend.now_s)
                faults.enter_context(self._cluster.injector.during(self._fault(node)))
                self._victim = node

            with backend.watching(Watch(Trigger("*", after=after), self._is_new, fire), self._step.needs):
                self._set_down(set(self._cluster.plan.members) - set(up))
                served = self._read_back(up) and self._write(up)
            backend.processes.halt(up)
            self._set_down(self._cluster.plan.members)
        return served

    def _fault(self, node: str) -> AnyFault:
        faults: dict[str, AnyFault] = {"kill": Crash(node), "power": PowerLoss((node,)), "full": FullDisk(node)}
        return faults[self._step.kind]

    def _is_new(self, node: str, call: FileCall | str) -> bool:
        step = self._step
        # A kill leaves the same files before and after a sync.
        if node not in self._phases or isinstance(call, str) or (step.kind == "kill" and call.kind == "sync"):
            return False
        self._seen.add(point := f"{self._phases[node]}: {call.pattern}")
        if self._tries[point] >= step.tries or not any(it == point or fnmatchcase(point, it) for it in step.points):
            return False
        # Random names that no pattern recognises would all be new, and take the whole search.
        self._point, self._shape = point, f"{self._phases[node]} {call.kind} {[len(path) for path in call.paths]}"
        if self._tries[self._shape] >= MAX_PER_SHAPE * step.tries:
            return False
        return step.share == 1 or random.Random(f"{self._cluster.plan.seed}/{point}").random() < step.share

    def _set_down(self, nodes: Collection[str]) -> None:
        """Kill these nodes, and start the others that this search has killed."""
        previous, self._down = self._down, set(nodes)
        self._backend.processes.faults.add(sorted(self._down - previous), DOWN)
        self._backend.processes.faults.remove(sorted(previous - self._down), DOWN)

    # Clients

    def _read_back(self, up: Sequence[str]) -> bool:
        """Read the newest writes and some older ones. Return whether all reads were served before a fault."""
        writes = [op for op in self._backend.history if op.ok and op.request.access is Access.WRITE]
        older = self._rng.sample(writes, min(OLDER_READS, len(writes)))
        remaining = iter(self._workload.final_reads([*writes[-NEWEST_READS:], *older]))
        with self._clients([_until_served(remaining) for _ in range(CLIENTS)], up) as readers:
            return self._wait(lambda: readers.idle)

    def _write(self, up: Sequence[str]) -> bool:
        """Write until a fault, or for some compactions. Return False if the nodes stop serving without a fault."""
        number = MANY_CLIENTS if self._interval > LONG_INTERVAL else CLIENTS
        goal, progresses = math.inf, True
        with self._clients([self._writer(self._texts()) for _ in range(number)], up) as load:
            while progresses and (count := load.acknowledged()) < goal and self._should_continue():
                if count >= number and self._written + count >= FIRST_WRITES:  # Now the victim has something to lose.
                    self._phases = dict.fromkeys(up, "serving")
                    goal = min(goal, count + COMPACTIONS_PER_ROUND * self._interval)
                progresses = self._wait(lambda: load.acknowledged() > count)
            if self._victim and self._step.kind == "full":
                self._backend.pass_time(self._cluster.now_s + FULL_DISK_S)
            self._written += load.acknowledged()
        return progresses or bool(self._victim)

    def _texts(self) -> Texts:
        while True:
            is_new = self._rng.random() < NEW_NAME_SHARE
            name = f"once-{next(self._numbers)}" if is_new else f"point-{self._rng.randrange(REUSED_NAMES)}"
            yield name, lambda: f"{next(self._numbers)}{PADDING}"

    @contextlib.contextmanager
    def _clients(self, generators: Sequence[OpGenerator], up: Sequence[str]) -> Iterator[Workers]:
        """Run clients until the block ends, and do not wait for the responses of nodes that are about to be killed."""
        workers = self._backend.workers(generators, up, RATE)
        workers.start(at_once=True)
        try:
            yield workers
        finally:
            workers.stop()

    def _wait(self, condition: Callable[[], bool]) -> bool:
        """Wait for the condition, and return False at a fault, at the deadline, or if a node keeps crashing."""
        backend, deadline_s = self._backend, self._backend.deadline_s(recovery_timeout_s(self._backend))
        while not self._victim and backend.now_s < deadline_s:
            if condition():
                return True
            for node in self._behind:
                if self._phases.get(node) == "starting" and backend.status(node):
                    self._phases[node] = "behind"
            backend.pass_time(backend.now_s + POLL_S)
            if any(
                backend.processes.faults.states[node].may_start and not backend.processes.may_be_down(node)
                for node in backend.processes.reap()
            ):
                break
        return False


def _until_served(reads: Iterator[Request]) -> OpGenerator:
    for read in reads:
        while not (yield read).ok:
            pass
