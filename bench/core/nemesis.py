"""Plays a case on a cluster in either world, by that world's clock, and then waits for all nodes to agree.

Every fault is a block, made by its entry in `BEGIN`. The block is entered when the fault begins and left when it is
over, so a fault ends as it does in a scenario. Actions are done one after another. Where one takes real time, as
killing a process does, the next ones are late; the timeline says when each was done.
"""

from __future__ import annotations

import heapq
import itertools
import math
import random
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import partial
from typing import Any

from bench.core.case import Case
from bench.core.cluster import Cluster, ViolationError, Workers, divergence, leader_among
from bench.core.operations import (
    Freshness,
    Get,
    GetAll,
    Join,
    Leave,
    Operation,
    Outcome,
    Put,
    Request,
    Transfer,
    WriteRequest,
    acknowledged_keys,
    with_changes,
)
from bench.core.phrases import describe_request, whom
from bench.core.schedule import (
    ROLES,
    AnyFault,
    Ask,
    Clients,
    Crash,
    Cut,
    Delay,
    Drift,
    Fault,
    FullDisk,
    JoinAtWrongAddress,
    Limit,
    Move,
    Noise,
    Pause,
    SlowDisk,
)
from bench.core.workload import FULL_SPEED, OpGenerator, Rate, script_of, until_done
from faults.nodes import NodeKind, NodeState

PAUSE_S = 0.25
"""Between a client's answer and its next question, if a case names no rate: about ten operations a second from three
clients."""
RETRY_S = 0.2
"""Between two requests for the same change."""
STARTING_AGAIN = 2
"""A node that was killed may take this many times as long to start as all did at the beginning."""
LOOK_S = 0.05
"""Between two checks whether all nodes agree."""
LOOK_AROUND_S = 0.1
"""Between two looks at what all nodes say of themselves."""
CORRECT_AGAIN_S = 1.0
"""Between two requests to correct one node's address."""
PATIENCE = 20
"""How many election timeouts after the last fault all nodes must agree and clients be served."""
AT_ONCE = 500
"""How many keys are read in one request."""
RECOVERY_CHECKS = ("nodes_converge", "service_recovers")
"""The promises that take time, and that interference by the bench may break."""
LAST_WISHES = (
    Put("end", "1", client_id="last wishes", sequence=1),
    Get("end", Freshness.LINEARIZABLE),
    Get("end", Freshness.LEASE),
)
"""What clients are owed when every fault is over."""
FIRM = Rate(RETRY_S)
"""Of who asks again until there is an answer."""
READERS = 8
"""So many clients read back keys one by one."""


class Nemesis:
    """Plays `case` on `cluster`, which is open and has no running node yet. `play` raises any promise that the world
    sees broken meanwhile."""

    def __init__(self, cluster: Cluster, case: Case) -> None:
        self.cluster = cluster
        self.case = case
        self._chances = self._random("player")
        self._due: list[tuple[float, int, Callable[[], None]]] = []
        """What is to be done, in seconds from the beginning."""
        self._order = itertools.count()
        self._clients = itertools.count()
        self._at_work: list[Workers] = []
        """All workers that were ever started."""
        self._began_s = 0.0
        """What the cluster's clock read when the story began."""
        self._starting_s = 0.0
        """How long the nodes took to start, which is no part of the story."""

    def play(self) -> None:
        """Found the cluster, let every fault begin and end, and wait until all nodes agree and clients are served.
        Raises ViolationError."""
        cluster, schedule = self.cluster, self.case.schedule
        self._began_s = cluster.now_s
        with ExitStack() as lasting:
            for fault in schedule.faults:
                self._at(fault.at_s, partial(self._begin, fault, lasting))
            # After the faults that are there from the beginning, which may keep a node down.
            self._at(0.0, self._start_all)
            self._at(LOOK_AROUND_S, partial(self._look_around, LOOK_AROUND_S))
            self._pass_time(schedule.length_s)
        self._settle()

    # Time

    def _at(self, at_s: float, action: Callable[[], None]) -> None:
        """Have this done so many seconds from the beginning."""
        heapq.heappush(self._due, (at_s, next(self._order), action))

    def _pass_time(self, until_s: float) -> None:
        """Do everything that is due by then, each at its time."""
        cluster, due = self.cluster, self._due
        while due and due[0][0] <= until_s:
            at_s, _, action = heapq.heappop(due)
            if self._began_s + at_s > cluster.now_s:
                cluster.pass_time(self._began_s + at_s)
            action()
        cluster.pass_time(self._began_s + until_s)

    def _look_around(self, at_s: float) -> None:
        """Have the nodes asked what they say of themselves, now and again."""
        self.cluster.look()
        again_s = max(at_s + LOOK_AROUND_S, self.cluster.now_s - self._began_s)
        self._at(again_s, partial(self._look_around, again_s))

    def _start_all(self) -> None:
        for node in dict.fromkeys((*self.cluster.plan.members, *self.cluster.nodes)):
            self.cluster.start(node)
        self._starting_s = self.cluster.await_started()
        self._began_s += self._starting_s

    # Faults

    def _begin(self, fault: AnyFault, lasting: ExitStack) -> None:
        self.cluster.note_fault(fault)
        block = lasting.enter_context(ExitStack())
        block.enter_context(BEGIN[type(fault)](self, fault))

        def end() -> None:
            self.cluster.note_fault(fault, over=True)
            block.close()

        self._at(fault.at_s + fault.for_s, end)

    def _meant(self, name: str) -> str:
        """The node that a name or a role means now, with a remark in the timeline; any node if none has the role."""
        if name not in ROLES:
            return name
        found, nodes = self.cluster.leader(), self.cluster.nodes
        leader = found.name if found else None
        others = [other for other in nodes if other != leader]
        meant = leader if leader is not None and name == "leader" else self._chances.choice(others or nodes)
        if leader is not None:
            self.cluster.remark(f"{whom(name)} is {meant}")
        else:
            self.cluster.remark(f"nobody is known to lead; {meant} is taken for {whom(name)}")
        return meant

    def crash(self, fault: Crash) -> AbstractContextManager[None]:
        node = self._meant(fault.node)
        if fault.torn:
            return self.cluster.torn(node)
        return self.cluster.node_faults.lasting(node, NodeKind.DOWN, NodeState(down=True))

    def on_node(self, fault: Pause | SlowDisk | FullDisk | Drift) -> AbstractContextManager[None]:
        kind, does = ON_NODES[type(fault)]
        return self.cluster.node_faults.lasting(self._meant(fault.node), kind, does(fault))

    def on_links(self, fault: Cut | Delay | Limit) -> AbstractContextManager[None]:
        network, links = self.cluster.network, fault.links(self.cluster.nodes, self._meant)
        match fault:
            case Cut(mode=mode):
                return network.cutting(links, mode)
            case Delay(latency_ms=latency_ms, jitter_ms=jitter_ms):
                return network.delayed(links, latency_ms, jitter_ms)
            case Limit(rate_kib_s=rate_kib_s):
                return network.limited(links, rate_kib_s)

    def noise(self, fault: Noise) -> AbstractContextManager[None]:
        return self.cluster.noise(loss=fault.loss, duplication=fault.duplication, reordering=fault.reordering)

    # What is asked

    def _workers(self, scripts: Sequence[OpGenerator], nodes: Sequence[str], pace: Rate) -> Workers:
        workers = self.cluster.workers(scripts, nodes, pace)
        self._at_work.append(workers)
        return workers

    def _look(self) -> None:
        """Let a little time pass. Raises the error that ended a client early, which is no mistake of a node's."""
        self.cluster.look()
        self.cluster.pass_time(self.cluster.now_s + LOOK_S)
        for workers in self._at_work:
            _ = workers.idle

    @contextmanager
    def clients(self, fault: Clients) -> Iterator[None]:
        case = self.case
        numbers = list(itertools.islice(self._clients, fault.number))
        scripts = [
            script_of(case.workload, number, self._random(f"client/{number}"), retries=case.retries)
            for number in numbers
        ]
        workers = self._workers(scripts, self.cluster.nodes, Rate(PAUSE_S, case.rate_per_s))
        # After all else that is due now: those of the beginning find nodes that have started.
        self._at(fault.at_s, workers.start)
        try:
            yield
        finally:
            workers.stop()

    def call(self, fault: Ask) -> AbstractContextManager[None]:
        # Another node may lead at the next try.
        whom = fault.node if fault.node == "leader" else self._meant(fault.node)
        return self._asking(whom, self._resolved(fault.what), self._end_of(fault))

    @contextmanager
    def join_at_wrong_address(self, fault: JoinAtWrongAddress) -> Iterator[None]:
        node = self._meant(fault.node)
        with (
            self.cluster.wrong_address(node) as address,
            self._asking("leader", Join(node, address), self._end_of(fault)),
        ):
            yield

    @contextmanager
    def move(self, fault: Move) -> Iterator[None]:
        node = self._meant(fault.node)
        with self.cluster.moved(node), self._asking("leader", Join(node), self._end_of(fault)):
            yield

    def _end_of(self, fault: Fault) -> float:
        return self._began_s + fault.at_s + fault.for_s

    @contextmanager
    def _asking(self, whom: str, asked: Request, until_s: float) -> Iterator[None]:
        """Ask at once, and again until it is done, the block ends, or the time comes near `until_s`."""
        script = until_done(asked, lambda: self.cluster.now_s + RETRY_S < until_s)
        workers = self._workers([script], [whom], FIRM)
        workers.start(at_once=True)
        try:
            yield
        finally:
            workers.stop()

    def _resolved(self, asked: Request) -> Request:
        """The question with nodes in the place of roles."""
        match asked:
            case Join(node=node) | Leave(node=node):
                return with_changes(asked, node=self._meant(node))
            case Transfer(to=to) if to:
                return with_changes(asked, to=self._meant(to))
            case _:
                return asked

    # The end

    def _settle(self) -> None:
        deadline_s = self._soon_s() + self._late_s()
        read_back = -1
        # A write that is still under way may be acknowledged meanwhile.
        while read_back != (acknowledged := self._acknowledged()):
            read_back = acknowledged
            self._wait_until_agreed(deadline_s)
            deadline_s = self._read_back(deadline_s)
        for wish in LAST_WISHES:
            deadline_s = self._wait_until_served([wish], deadline_s)
        self.cluster.check_final_state()

    def _soon_s(self) -> float:
        """By when something must have come about that is owed now."""
        return self.cluster.now_s + PATIENCE * self.case.settings.election_timeout_s

    def _late_s(self) -> float:
        """How late messages, saves and starts that began under faults may still be when the faults are over."""
        faults = self.case.schedule.faults
        saves_ms = sum(fault.latency_ms for fault in faults if isinstance(fault, SlowDisk))
        messages_ms = sum(fault.latency_ms + fault.jitter_ms for fault in faults if isinstance(fault, Delay))
        return (saves_ms + messages_ms) / 1000 + STARTING_AGAIN * self._starting_s

    def _wait_until_agreed(self, deadline_s: float) -> None:
        """Convergence: with every fault over, all members come to hold and to have applied the same log, whose
        configuration has their real addresses."""
        cluster = self.cluster
        with ExitStack() as asking:
            corrected_s: dict[str, float] = {}
            while self._elsewhere() or not cluster.converged():
                if cluster.now_s >= deadline_s:
                    # Why they do not agree, where no majority is left.
                    cluster.all_must_run()
                    statuses = cluster.statuses()
                    told = tuple(f"{node}: {status or 'silent'}" for node, status in statuses.items())
                    leader = leader_among(statuses.values())
                    nodes = tuple(statuses) if leader is None else (leader.name,)
                    reason = divergence(statuses.values())
                    raise ViolationError("nodes_converge", reason, details=told, nodes=nodes, since_s=0.0)
                for node in self._elsewhere():
                    # Again after a while: an earlier request may have arrived only after this one.
                    if cluster.now_s - corrected_s.get(node, -math.inf) >= CORRECT_AGAIN_S:
                        corrected_s[node] = cluster.now_s
                        asking.enter_context(self._asking("leader", Join(node), deadline_s))
                self._look()

    def _acknowledged(self) -> int:
        """How many writes are acknowledged."""
        history = self.cluster.history
        return sum(one.outcome is Outcome.OK and isinstance(one.request, WriteRequest) for one in history)

    def _read_back(self, deadline_s: float) -> float:
        """Have every member read all acknowledged keys, for the check that they are there. Where nobody knows what a
        member has, the newest value of each key has to do, from whoever serves it. Returns the next deadline."""
        keys = acknowledged_keys(self.cluster.history)
        if self.cluster.why_unsupported("progress") is not None:
            return self._wait_until_served(
                [Get(key, Freshness.LINEARIZABLE) for key in keys], deadline_s, pace=FULL_SPEED
            )
        status = self.cluster.leader()
        for node in status.members if status else ():
            for start in range(0, len(keys), AT_ONCE):
                deadline_s = self._wait_until_served([GetAll(tuple(keys[start : start + AT_ONCE]))], deadline_s, node)
        return deadline_s

    def _elsewhere(self) -> list[str]:
        """Members whose address is not the one in the leader's configuration."""
        status = self.cluster.leader()
        return [node for node, said in status.addresses.items() if said != self.cluster.address(node)] if status else []

    def _wait_until_served(
        self, asked: Sequence[Request], deadline_s: float, by: str = "leader", pace: Rate = FIRM
    ) -> float:
        """Liveness as clients see it: with every fault over, the leader takes writes and answers reads; or somebody
        does, where nobody knows who leads. Returns the next deadline: who is served is not kept waiting, however much
        there is to ask."""
        cluster, heard, served = self.cluster, list[Operation](), 0
        nodes = list(cluster.nodes) if by == "leader" and cluster.why_unsupported("leader") is not None else [by]
        questions = iter(asked)
        workers = self._workers([_until_heard(questions, heard) for _ in asked[:READERS]], nodes, pace)
        workers.start(at_once=True)
        while (done := sum(one.outcome is Outcome.OK for one in heard)) < len(asked):
            if done > served:
                served, deadline_s = done, max(deadline_s, self._soon_s())
            if cluster.now_s >= deadline_s:
                last, reason = (heard[-1].request, heard[-1].reason) if heard else (asked[0], "no answer")
                raise ViolationError("service_recovers", f"{describe_request(last)}: {reason}", since_s=0.0)
            self._look()
        workers.stop()
        return max(deadline_s, self._soon_s()) if asked else deadline_s

    def _random(self, name: str) -> random.Random:
        """One part's own random numbers, which stay the same when another part draws more or fewer."""
        return random.Random(f"{self.case.seed}/{name}")


def _until_heard(asked: Iterator[Request], heard: list[Operation]) -> OpGenerator:
    """Asks each until the answer is OK; `heard` gets what came of each try."""
    for each in asked:
        told = yield each
        heard.append(told)
        while told.outcome is not Outcome.OK:
            told = yield each
            heard.append(told)


Begin = Callable[[Nemesis, Any], AbstractContextManager[None]]

BEGIN: dict[type[Fault], Begin] = {
    Crash: Nemesis.crash,
    Pause: Nemesis.on_node,
    Drift: Nemesis.on_node,
    SlowDisk: Nemesis.on_node,
    FullDisk: Nemesis.on_node,
    Cut: Nemesis.on_links,
    Delay: Nemesis.on_links,
    Limit: Nemesis.on_links,
    Noise: Nemesis.noise,
    Clients: Nemesis.clients,
    Ask: Nemesis.call,
    JoinAtWrongAddress: Nemesis.join_at_wrong_address,
    Move: Nemesis.move,
}
"""Each fault as a block; the fault is over when the block ends."""

ON_NODES: dict[type[Fault], tuple[NodeKind, Callable[[Any], NodeState]]] = {
    Pause: (NodeKind.PAUSE, lambda _: NodeState(paused=True)),
    Drift: (NodeKind.CLOCK, lambda fault: NodeState(clock_rate=fault.rate)),
    SlowDisk: (NodeKind.SLOW_DISK, lambda fault: NodeState(disk_latency_ms=fault.latency_ms)),
    FullDisk: (NodeKind.FULL_DISK, lambda _: NodeState(disk_full=True)),
}
