"""Stack dumps of the nodes: while healthy, during an outage, when a shutdown hangs, and on request."""

import threading
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from itertools import chain

from bench.backends.live.node import LiveNode
from bench.backends.live.processes import LiveProcesses
from bench.backends.live.state import LiveState
from bench.checkers.outages.liveness import healthy_majority_is_available
from bench.checkers.outages.service import ACCESSES
from bench.cluster.backend.protocol import Stacks
from bench.core.operations import Access
from bench.core.timeline import DumpReason, StacksDumped, select
from bench.core.verdict import Verdict
from bench.systems.stacks.python import has_event_loop
from bench.systems.stacks.runtimes import Dump, dump_of
from bench.systems.stacks.threads import NoStacksError, as_text, counted_stacks, from_text
from faults import freezes
from faults.phrases import counted

POLL_S = 0.25
CHECK_SHARE = 0.1
"""The fraction of time spent on outage checks while requests fail, which can last long without a majority."""
MAX_OUTAGES = 5
MAX_APPLICATION_STACKS = 8
NO_TASKS = "a waiting asyncio task has no thread; to see tasks, add an action `stacks` to your config"


class LiveStacks(Stacks):
    """Writes thread stack dumps of `nodes` below the run's folder, and records summaries in the timeline."""

    def __init__(self, state: LiveState, processes: LiveProcesses, nodes: Mapping[str, LiveNode]) -> None:
        self._state = state
        self._processes = processes
        self._nodes = nodes
        self._outages_s: set[float | None] = set()
        """The start times of the outages that already have a dump."""

    def dump(self, dump_reason: DumpReason, nodes: Sequence[str] = ()) -> list[StacksDumped]:
        is_known = any(dumped.dump_reason is dump_reason for dumped in select(self._state.timeline, StacksDumped))
        if dump_reason is DumpReason.HEALTH and is_known:
            return []
        # A dump may stop a process for a moment, which must not end a pause or look like the user's signal.
        with self._processes.faults.lock, ThreadPoolExecutor(thread_name_prefix="stacks") as threads:
            running = [node for node in nodes or self._nodes if self._processes.is_running(node)]
            dumps = [threads.submit(copy_context().run, self.dump_node, dump_reason, node) for node in running]
            return [dump.result() for dump in dumps]

    def of_outage(self, found_s: float, /) -> list[StacksDumped]:
        with self._processes.faults.lock:  # Wait for a dump in progress.
            dumps = [dump for dump in select(self._state.timeline, StacksDumped) if dump.at_s >= found_s]
            return dumps or self.dump(DumpReason.OUTAGE)

    def dump_node(self, dump_reason: DumpReason, name: str) -> StacksDumped:
        """Dump a node's stacks to a file, record that in the timeline, and return the record.

        The caller, or a thread that waits for it, must hold `processes.faults.lock`.
        """
        node = self._nodes[name]
        at_s = self._state.now_s
        try:
            with self._processes.debuggers.ignoring(name):
                text = self._state.system.stacks(node.plan)
                may_stop = dump_reason is not DumpReason.HEALTH
                dump = dump_of(node.pids(), may_stop=may_stop) if text is None else Dump(from_text(text), [])
            threads, problems = dump
        except NoStacksError as error:
            dumped = StacksDumped(at_s, name, dump_reason, problem=str(error))
        else:
            file = node.plan.folder / f"stacks-{at_s:.1f}-{dump_reason}.txt"
            file.write_text(text or as_text(threads))
            problem = "; ".join([*problems, NO_TASKS] if has_event_loop(threads) else problems)
            path = str(file.relative_to(self._state.recording.folder))
            dumped = StacksDumped(at_s, name, dump_reason, counted_stacks(threads), path, problem)
        self._state.timeline.record(dumped)
        return dumped

    def of_application(self, name: str) -> list[str]:
        with self._processes.faults.lock:
            if not self._processes.is_running(name):
                return []
            try:
                with self._processes.debuggers.ignoring(name):
                    threads, problems = dump_of(self._processes.program(name).pids())
            except NoStacksError as error:
                return [f"no stacks of {name}: {error}"]
        lines = []
        for stack in counted_stacks(threads)[:MAX_APPLICATION_STACKS]:
            inside = f"{stack.inside} < " if stack.inside else ""
            lines.append(f"{counted(stack.count, 'thread')} of {name}: {inside}{' < '.join(stack.frames)}")
        if has_event_loop(threads):
            lines.append("a waiting asyncio task has no thread, and is not shown")
        return [*lines, *problems]

    def dump_at_outages(self, stopping: threading.Event) -> None:
        """Dump the nodes' thread stacks at each outage until `stopping`. Dumping sooner could itself cause one."""
        state = self._state
        pause_s = POLL_S
        while not stopping.wait(pause_s) and len(self._outages_s) < MAX_OUTAGES:
            if freezes.is_held():
                continue
            since_s = state.now_s
            results = healthy_majority_is_available(state.evidence()) if self._are_requests_failing() else []
            pause_s = max(POLL_S, (state.now_s - since_s) / CHECK_SHARE)
            for result in results:
                if result.verdict is Verdict.OUTAGE and result.since_s not in self._outages_s:
                    self._outages_s.add(result.since_s)
                    self.of_outage(result.at_s or 0.0)

    def _are_requests_failing(self) -> bool:
        """Cheaply check whether all writes, or all linearizable reads, have failed for almost `settings.deadline_s`."""
        state = self._state
        since_s = state.now_s - state.plan.settings.deadline_s + POLL_S
        waiting = [op for op in state.history.in_flight() if op.invoked_s < since_s]
        failing = set[Access]()
        served = set[Access]()
        for operation in chain(state.history.newest_since(since_s), waiting):
            (served if operation.is_final else failing).add(operation.request.access)
            if served.issuperset(ACCESSES):
                break
        return not (failing - served).isdisjoint(ACCESSES)
