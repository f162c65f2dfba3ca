"""The ending of every run: heal; wait; wait longer; restart all nodes; read on every node.

The recovery only steers. It records which step helped, and `bench.checkers.liveness` turns that into a finding.
"""

import itertools
import random
from collections.abc import Callable, Sequence

from bench.checkers.majorities import majorities
from bench.cluster.final_reads import POLL_S, FinalReads, StallError, recovery_timeout_s
from bench.cluster.injector import Injector
from bench.core.backend import Backend
from bench.core.faults import Crash, DamagedFile
from bench.core.operations import Request
from bench.core.timeline import FaultBegan, RecoveryEnded, Remark, Remedy, Stall, Started, Stopped, select
from bench.core.verdict import Verdict
from bench.core.workload import OpGenerator, Rate, Workload
from bench.user_code.timeouts import TimeLimitError
from bench.workloads import default_workload

LONGER = 3
"""The second wait, as a multiple of the first."""
WRITE_RATE = Rate(0.05)


class Recovery:
    """The recovery of one cluster. `workload` supplies the requests; by default, it is the system's first."""

    def __init__(self, backend: Backend, injector: Injector, workload: Workload | None = None) -> None:
        self._backend, self._processes, self._injector = backend, backend.processes, injector
        self._workload = workload or default_workload(backend)

    def is_done(self) -> bool:
        """Return whether a recovery has ended, and no fault, start, exit or request has followed."""
        backend = self._backend
        self._processes.reap()
        changes = RecoveryEnded | FaultBegan | Started | Stopped
        last = next((it for it in reversed(backend.timeline) if isinstance(it, changes)), None)
        return isinstance(last, RecoveryEnded) and all(op.invoked_s < last.at_s for op in backend.history)

    def probe_majority(self) -> None:
        """Write under the present faults if a majority is healthy, so that the history shows whether it serves."""
        evidence = self._backend.evidence()
        if any(majority.until_s >= evidence.end_s for majority in majorities(evidence)):
            self._await_write()

    def run(self, more_reads: Callable[[], Sequence[Request]] = tuple) -> None:
        """Run the whole recovery, and record its result. Raises ViolationError for an invariant of the simulator."""
        backend = self._backend
        for workers in backend.all_workers:
            workers.stop()
        with self._processes.supervised():
            self._heal()
            since_s, stall = backend.now_s, self._attempt()
            try:
                remedy = self._escalate() if stall else None
            except TimeLimitError:
                if not backend.disks.damaged:  # A damaged node may stay out.
                    backend.timeline.record(RecoveryEnded(backend.now_s, since_s, stall, "no time"))
                raise
            if reads := more_reads():
                FinalReads(backend, self._workload).read_everywhere(reads)
            backend.timeline.record(RecoveryEnded(backend.now_s, since_s, stall, remedy))

    def _heal(self) -> None:
        backend, injector = self._backend, self._injector
        nodes = [node for node in backend.nodes if not self._processes.is_removed(node)]
        injector.heal([*nodes, *backend.links.faults.states], lambda fault: not isinstance(fault, DamagedFile))
        for node in self._processes.reap():
            if not self._processes.may_be_down(node):
                self._processes.start(node)
        # A damaged node may have lost entries, so it must not vote before the others have committed without it.
        if any(isinstance(it.fault, DamagedFile) for it in injector.active()) and self._await_write():
            injector.heal(nodes, lambda _: True)

    def _attempt(self, factor: int = 1) -> Stall | None:
        backend = self._backend
        delays_s = sum(began.fault.delay_s for began in select(backend.timeline, FaultBegan))
        try:
            FinalReads(backend, self._workload, factor * recovery_timeout_s(backend) + delays_s).run()
        except StallError as error:
            return error.stall
        return None

    def _escalate(self) -> Remedy:
        """Try each remedy for a stall, and return the one that helps."""
        backend, reads = self._backend, FinalReads(self._backend, self._workload)
        if damaged := sorted(filter(self._processes.is_running, backend.disks.damaged)):
            self._await_write()  # A damaged node may stay out, but the history must show if it blocks the others.
            reads.read_what_is_served()
            for node in damaged:
                self._injector.begin(Crash(node))
            if not self._attempt():
                return "without damaged nodes"
        if not backend.plan.settings.escalates:
            return "no restart"
        backend.timeline.record(Remark(since_s := backend.now_s, "waited longer, because the cluster had stalled"))
        if not self._attempt(LONGER):
            return "longer wait"
        checks = self._workload.final_checks if self._workload.drain else ()
        if any(check(backend.evidence()).verdict is Verdict.INVALID for check in checks):
            return "data is lost"
        serving = {op.node for op in backend.history if op.ok and op.invoked_s >= since_s}
        reads.read_what_is_served()  # A restart can erase the evidence.
        if {op.node for op in backend.history if op.ok and op.invoked_s >= since_s} - serving and not self._attempt():
            return "longer wait"  # A node has returned during those reads.
        if not backend.supports("restart"):
            return "no restart"
        backend.timeline.record(Remark(backend.now_s, "restarted all nodes, because waiting had not helped"))
        nodes = [it for it in backend.nodes if self._processes.exists(it) or not self._processes.may_be_down(it)]
        self._processes.halt(nodes)
        self._processes.restart(nodes)
        if not self._attempt():
            return "restart"
        reads.read_what_is_served()
        return "none"

    def _await_write(self) -> bool:
        """Keep a client on each node until one write is acknowledged, and return False at the deadline."""
        backend, workload = self._backend, self._workload

        def new_writer() -> OpGenerator:
            number = next(backend.client_numbers)
            if workload.write is None:
                yield from workload.generator(number, random.Random(number))
                return
            for attempt in itertools.count():
                if (yield workload.write(f"probe-{number}-{attempt}", "kept")).ok:
                    return

        if not all(map(backend.supports, workload.needs)):
            return False
        deadline_s = backend.deadline_s(recovery_timeout_s(backend))
        writers = [backend.workers([new_writer()], [node], WRITE_RATE) for node in backend.with_clients(backend.nodes)]
        for writer in writers:
            writer.start(at_once=True)
        while not (is_served := any(writer.acknowledged() for writer in writers)) and backend.now_s < deadline_s:
            backend.poll_statuses()
            backend.pass_time(backend.now_s + POLL_S)
        for writer in writers:
            writer.stop()
        return is_served
