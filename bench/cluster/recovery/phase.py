"""The recovery phase of every run: heal all faults, and complete the recovery checks.

If a violation is already proven, the phase only reads the data back.

The recovery phase gives no verdict. If the cluster makes no progress, it records whether a longer wait or a restart
helped, and `bench.checkers.outages.liveness` turns that into a result.
"""

from collections.abc import Sequence

from bench.checkers.majorities import majorities
from bench.checkers.notes import has_expected_log_line
from bench.checkers.outages.liveness import recovery_deadline_s
from bench.cluster.backend.injector import Injector
from bench.cluster.backend.protocol import Backend
from bench.cluster.recovery.attempt import POLL_S, RecoveryAttempt, RecoveryError, new_recovery
from bench.cluster.recovery.probes import new_writer, probe_targets
from bench.core.checker import Final
from bench.core.errors import FailFastError
from bench.core.timeline import (
    ApplicationStarted,
    DumpReason,
    FaultBegan,
    Probed,
    RecoveryFailure,
    RecoveryFinished,
    RecoveryOutcome,
    Remark,
    StacksDumped,
    Started,
    Stopped,
    select,
)
from bench.core.user_code.timeouts import TimeLimitError
from bench.core.verdict import Verdict, combined
from bench.core.workload import Rate, Workload
from bench.verdicts.checklist import RESTART_OF_ALL
from bench.workloads import default_workload
from faults.kinds import DamagedFile, Kill, LinkFault
from faults.phrases import listed

SECOND_WAIT_FACTOR = 3
"""The second wait, as a multiple of the first. It distinguishes a slow recovery from a permanent outage."""
WRITE_RATE = Rate(0.05)
"""A refused write is repeated soon, so that the history shows when the service returned."""


class RecoveryPhase:
    """The last phase of a run: heal all faults, wait for convergence, and read back the acknowledged writes.

    `workload` supplies the requests. The default is the system's first workload.
    """

    def __init__(self, backend: Backend, injector: Injector, workload: Workload | None = None) -> None:
        self._backend = backend
        self._processes = backend.processes
        self._injector = injector
        self._workload = workload or default_workload(backend)
        self._served_s: float | None = None
        """The time at which the last attempt passed all recovery checks, or None if it failed."""

    def is_done(self) -> bool:
        """Return whether a recovery phase has finished, and no fault, start, exit or request has followed."""
        backend = self._backend
        self._processes.reap()
        changes = RecoveryFinished | FaultBegan | Started | Stopped | ApplicationStarted
        last = next((record for record in reversed(backend.timeline) if isinstance(record, changes)), None)
        return isinstance(last, RecoveryFinished) and all(op.invoked_s < last.at_s for op in backend.history)

    def probe_majority(self) -> None:
        """If a majority is free of faults, try to write before healing, so that the history can prove an outage."""
        backend = self._backend
        evidence = backend.evidence()
        is_healthy = any(majority.until_s >= evidence.end_s for majority in majorities(evidence))
        if is_healthy and (nodes := probe_targets(backend, backend.nodes)):
            first_client = next(backend.client_numbers)
            self._await_write(nodes)
            writers = {op.client: op.node for op in backend.history if op.client > first_client}
            for client, node in writers.items():
                backend.timeline.record(Probed(backend.now_s, node, client))

    def run(self, *, precedes_restart: bool = False) -> bool:
        """Run the whole recovery phase, record its result, and return whether the cluster is back in service.

        With `precedes_restart`, the caller restarts all nodes next.
        Raises FailFastError if a violation stops the run, and ViolationError if an invariant of the fuzzer breaks.
        """
        backend = self._backend
        for group in backend.client_groups:
            group.stop()
        self._injector.finish_applications()
        with self._processes.supervised():
            self._heal()
            backend.deferred_start.finish()
            self._began = new_recovery(backend, self._workload, precedes_restart=precedes_restart)
            backend.timeline.record(self._began)
            failure = self._run_checks()
            try:
                outcome = self._escalate(failure) if failure else None
            except TimeLimitError:
                # The time limit makes the run an ERROR. A damaged node may stay out.
                if not (backend.membership().damaged or self._began.is_short):
                    finished = RecoveryFinished(backend.now_s, self._began.at_s, failure, RecoveryOutcome.TIME_LIMIT)
                    backend.timeline.record(finished)
                raise
            ended_s = backend.now_s if self._served_s is None else self._served_s
            backend.timeline.record(RecoveryFinished(ended_s, self._began.at_s, failure, outcome))
        if self._served_s is not None and any(select(backend.timeline, StacksDumped)):
            backend.stacks.dump(DumpReason.HEALTH)  # For comparison. A short test takes none at its start.
        return self._served_s is not None

    def _heal(self) -> None:
        backend = self._backend
        injector = self._injector
        nodes = injector.nodes_to_heal()
        injector.heal([*nodes, *backend.links.faults.states], lambda fault: not isinstance(fault, DamagedFile))
        # A damaged node may have lost entries, so it must not vote before the others have committed without it.
        if not any(isinstance(injection.fault, DamagedFile) for injection in injector.active()):
            return
        has_committed = self._await_write()
        if has_committed:
            injector.heal(nodes, lambda _: True)

    def _run_checks(self, factor: int = 1) -> RecoveryFailure | None:
        """Run the recovery checks. Return None if they pass, or a failure after `factor` timeouts without progress."""
        backend = self._backend
        faults = (began.fault for began in select(backend.timeline, FaultBegan))
        delays_s = sum(fault.delay_s for fault in faults if isinstance(fault, LinkFault))
        # Without reads of single keys, data counts as lost only once it has been missing for a while.
        is_short = self._began.is_short and self._workload.read is not None
        settings = backend.plan.settings
        deadline_s = settings.deadline_s if is_short else recovery_deadline_s(settings)
        timeout_s = factor * deadline_s + delays_s
        self._last_attempt = RecoveryAttempt(backend, self._workload, self._began, timeout_s)
        self._served_s = None
        earlier_holds = self._count_holds()
        try:
            self._served_s = self._last_attempt.run()
        except RecoveryError as error:
            # The hold may have cost the cluster its leader, so what was left of the deadline proves nothing.
            return self._run_checks(factor) if self._count_holds() > earlier_holds else error.failure
        return None

    def _count_holds(self) -> int:
        return sum(began.by_debugger for began in select(self._backend.timeline, FaultBegan))

    def _retry_checks(self, factor: int = 1) -> RecoveryFailure | None:
        """Rerun the recovery checks, and return any failure. After one, read the data before a restart repairs it."""
        failure = self._run_checks(factor)
        if failure:
            self._last_attempt.read_best_effort()
        return failure

    def _escalate(self, failure: RecoveryFailure) -> RecoveryOutcome:
        """Handle a failed recovery: read the data back, maybe wait longer or restart nodes, and return the outcome."""
        backend = self._backend
        if backend.membership().lacks_majority():
            self._last_attempt.read_best_effort()
            return RecoveryOutcome.NO_MAJORITY
        if self._began.is_short:
            self._last_attempt.read_best_effort()
            return RecoveryOutcome.CUT_SHORT
        backend.stacks.dump(DumpReason.OUTAGE)
        if damaged := sorted(filter(self._processes.is_running, backend.membership().damaged)):
            self._last_attempt.read_best_effort()
            self._await_write()  # A damaged node may stay out, but the history must show if it blocks the others.
            for node in damaged:
                self._injector.begin(Kill(node))
            if not self._retry_checks():
                return RecoveryOutcome.SERVED_WITHOUT_DAMAGED_NODES
        if self._has_lost_data():  # That is not yet certain: the data may only be late.
            self._last_attempt.read_best_effort()
            return self._diagnose()
        given_up = RecoveryFinished(backend.now_s, self._began.at_s, failure, RecoveryOutcome.GAVE_UP_WITHOUT_RESTART)
        try:
            backend.fail_fast.check(given_up)  # Before the reads, which may wait long for a stuck node.
        except FailFastError:
            backend.timeline.record(given_up)
            raise
        may_be_expected = any(entry.outage for entry in backend.expected) and not backend.fail_fast.has_failed
        self._last_attempt.read_best_effort()
        return self._diagnose() if backend.diagnoses or may_be_expected else RecoveryOutcome.GAVE_UP_WITHOUT_RESTART

    def _has_lost_data(self) -> bool:
        """Return whether the workload's final checks, such as for lost messages, already report INVALID.

        Always false for a workload with single-key reads, which complete whatever value they return.
        """
        checkers = () if self._workload.read else self._workload.checkers
        final = (checker for checker in checkers if checker.final is not Final.ALL)
        return any(combined(checker.results(self._backend.evidence())) is Verdict.INVALID for checker in final)

    def _diagnose(self) -> RecoveryOutcome:
        """Wait longer or restart nodes, so that the cluster may recover. Return which step helped, if any."""
        backend = self._backend
        if waiting := self._nodes_awaiting_restart():
            backend.timeline.record(Remark(backend.now_s, f"restarted {listed(waiting)}, as `expected` requires"))
            self._processes.halt(waiting)
            self._processes.restart(waiting)
            if not self._retry_checks():
                return RecoveryOutcome.SERVED_AFTER_RESTART
        since_s = backend.now_s
        backend.timeline.record(Remark(since_s, "waited longer, because the cluster had not recovered"))
        failure = self._retry_checks(SECOND_WAIT_FACTOR)
        if not failure:
            return RecoveryOutcome.SERVED_AFTER_LONGER_WAIT
        if self._has_lost_data():
            return RecoveryOutcome.DATA_IS_LOST
        served = [op for op in backend.history if op.ok and op.invoked_s >= since_s]
        returned = {op.node for op in served} - {op.node for op in served if op.invoked_s < failure.at_s}
        if returned and not self._retry_checks():
            return RecoveryOutcome.SERVED_AFTER_LONGER_WAIT  # A node has returned during the last reads.
        if not all(map(backend.supports, RESTART_OF_ALL)):
            return RecoveryOutcome.GAVE_UP_WITHOUT_RESTART
        backend.timeline.record(Remark(backend.now_s, "restarted all nodes, because waiting had not helped"))
        members = backend.membership().members
        nodes = [node for node in backend.nodes if self._processes.exists(node) or node in members]
        self._processes.halt(nodes)
        self._processes.restart(nodes)
        failure = self._retry_checks()
        return RecoveryOutcome.RESTART_DID_NOT_HELP if failure else RecoveryOutcome.SERVED_AFTER_RESTART

    def _nodes_awaiting_restart(self) -> list[str]:
        """Return the nodes that have announced an outage which the system config declares to last until a restart.

        A longer wait would not help them, and some systems do not survive a restart of all nodes while one is out.
        """
        backend = self._backend
        if not all(map(backend.supports, RESTART_OF_ALL)):
            return []
        entries = [entry for entry in backend.expected if entry.outage and entry.log and entry.until == "restart"]
        evidence = backend.evidence()
        now_s = backend.now_s
        return [
            node
            for node in filter(self._processes.exists, backend.nodes)
            if any(has_expected_log_line(entry, evidence, [node], now_s, now_s) for entry in entries)
        ]

    def _await_write(self, nodes: Sequence[str] = ()) -> bool:
        """Write on `nodes` (default: all), and return whether any acknowledges a write before the recovery deadline."""
        backend = self._backend
        workload = self._workload
        if not all(map(backend.supports, workload.needs)):
            return False
        deadline_s = backend.deadline_s(recovery_deadline_s(backend.plan.settings))
        targets = backend.state.with_clients(nodes or backend.nodes)
        writers = [backend.client_group([new_writer(backend, workload)], [node], WRITE_RATE) for node in targets]
        for writer in writers:
            writer.start(at_once=True)

        def is_served() -> bool:
            return any(writer.acknowledged() for writer in writers)

        while not is_served() and backend.clock.awake_s < deadline_s:
            backend.poll_statuses()
            backend.pass_time(backend.now_s + POLL_S)
        for writer in writers:
            writer.stop()
        return is_served()
