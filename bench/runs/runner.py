"""The lifecycle of a run, which is the same for cases, pytest, `up`, `doctor`, `measure` and the simulator.

`open_run` has all of its steps. `bench.runs.specs` specifies a run, and `bench.runs.outcomes` classifies its errors.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, nullcontext
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from bench.backends.live.backend import LiveBackend, LiveCluster
from bench.checkers.client_errors import unless_client_error
from bench.checkers.fault_coverage import coverage_of
from bench.checkers.notes import with_notes
from bench.checkers.outages.unproven_outages import failover_s
from bench.checkers.preconditions import why_unmet
from bench.cluster.backend.fail_fast import POLL_S
from bench.cluster.cluster import Cluster
from bench.cluster.earlier_keys import release_earlier_keys
from bench.cluster.other_workloads import recover_all_workloads
from bench.cluster.recovery.phase import RecoveryPhase
from bench.cluster.recovery.probes import lacks_leader
from bench.cluster.recovery.service_probes import ServiceProbes
from bench.core.case import Case
from bench.core.coverage import Coverage
from bench.core.errors import FailFastError, UnsupportedError, WaitTimeoutError
from bench.core.evidence import Evidence
from bench.core.text import event_listing
from bench.core.timeline import (
    DumpReason,
    FaultBegan,
    Record,
    RecoveryBegan,
    Remark,
    RoundsStopped,
    ScenarioFailed,
    StopCause,
    select,
)
from bench.core.user_code.timeouts import TimeLimitError, time_limit
from bench.core.user_code.tracebacks import is_raised_by_user
from bench.core.verdict import CheckResult, Remedy, Verdict, combined, count_waivers, first_violation
from bench.runs import checking, store
from bench.runs.checking import OUTCOME
from bench.runs.early_checks import EarlyChecks
from bench.runs.manifest import RunKind
from bench.runs.outcomes import FAILED_WAIT, NEVER_SERVED, STOPPED, TIME_LIMIT, Phase, classify, timeout_fails_test
from bench.runs.private_files import write_atomically
from bench.runs.result import Run
from bench.runs.specs import LIMIT_S, Announce, RunSpec, SearchHooks, Serving, Test, prepare_case
from bench.runs.store import CheckResults, Recording
from bench.verdicts.checklist import finished_recovery
from bench.workloads import default_workload
from bench.workloads.key_value.durability import acknowledged_writes_survive, count_verified
from faults.errors import DISK_FULL_ERRNOS, UserError
from faults.install.download import find_server
from faults.processes.signals import preserving_interrupt
from faults.unpatched import time

if TYPE_CHECKING:
    from bench.backends.simulated.backend import SimulatedCluster

LIMITS_S = {Phase.START: 120.0, Phase.RECOVERY: LIMIT_S, Phase.STOP: 120.0}
"""The time limit of each phase around the test, at a timeout scale of 1."""
QUICK_CHECK_BYTES = 16 << 20
"""The most evidence that is checked within a few seconds."""
HIT_WAIT_S = 1.0
"""Longer than the heartbeat interval of most systems."""
UNFINISHED_RECOVERY = CheckResult(OUTCOME, Verdict.ERROR, "the recovery phase did not finish; please report this bug")
UNCONFIRMED = CheckResult(
    OUTCOME,
    Verdict.ERROR,
    "recovery was cut short by a violation that the final checks did not confirm",
    remedies=(Remedy.DIAGNOSE,),
)
SKIPPED_RECOVERY = CheckResult(OUTCOME, Verdict.UNKNOWN, "recovery was not checked: the run hit an ignored failure")

OnFailure = Callable[[Cluster, CheckResult], None]


@contextmanager
def open_run(spec: RunSpec, runs: Path | None, on_failure: OnFailure | None = None) -> Iterator[Session]:
    """Start a cluster for the test in the block. Then end the run, check it, and store it under `runs`.

        with open_run(spec, runs) as session:
            session.execute(test)
        print(session.run.verdict)

    An error while the cluster starts, runs, ends or stops becomes a result, so that later runs continue. Ctrl-C, a
    full disk and the block's own exception are raised. Without `runs`, a simulated run stays in memory.

    With `on_failure`, the run stops as soon as it fails, and calls that function while its faults are still active.
    """
    with Recording(runs, spec.manifest, spec.case) if runs else nullcontext() as recording:
        session = Session(spec, recording, keeps_faults=on_failure is not None)
        try:
            with preserving_interrupt(), ExitStack() as running:
                running.callback(session.stop)
                session.start()
                yield session
                is_unreported = not session.has_ended
                session.recover()
                session.mark_end()
                if on_failure and is_unreported and (failure := session.failure_so_far()):
                    on_failure(session.started_cluster(), failure)
        except BaseException as error:
            if not (_is_disk_full(error) or isinstance(error, MemoryError)):
                session.abort(error)
                session.check_and_store()
            raise
        session.check_and_store()


def run_case(
    case: Case,
    *,
    runs: Path,
    backend: str,
    search: SearchHooks | None = None,
    on_failure: OnFailure | None = None,
    announce: Announce | None = None,
    serving: Serving | None = None,
    until: Callable[[Sequence[CheckResult]], object] | None = None,
    on_stored: Callable[[Run], object] | None = None,
    **options: Any,
) -> Run:
    """Run the case in the "live" or the "simulated" backend. `options` are passed to `prepare_case`.

    `announce` is called once a violation is certain, unless the case reports it to its `search`. `until` is
    called with the certain violations so far, and stops the run by returning a true value. In a `search`,
    the stored case lists only the rounds that ran. `on_stored` gets the run even if it is interrupted. For
    `on_failure`, see `open_run`, and for `serving`, `RunSpec`.
    """
    spec, test = prepare_case(case, backend=backend, search=search, **options)
    spec = replace(spec, announce=announce, serving=serving)
    if until and not spec.diagnose:
        spec = replace(spec, is_wanted=until)
    if search:
        spec = search.attach(spec)
    session = None
    try:
        with open_run(spec, runs, on_failure) as session:
            session.execute(test)
    finally:  # A user may press Ctrl-C as soon as a failure is explained, and then ask for its test.
        run: Run | None = getattr(session, "run", None)
        if search and spec.case and run and run.coverage.rounds:
            write_atomically(run.folder / store.CASE, run.executed_case(spec.case).to_json())
        if run and on_stored:
            on_stored(run)
    return session.run


class Session:
    """A run in progress: it starts a cluster, runs tests on it, and checks the evidence. `open_run` creates it."""

    run: Run
    """The result of a stored run, once the block of `open_run` has ended."""

    def __init__(self, spec: RunSpec, recording: Recording | None, *, keeps_faults: bool) -> None:
        self._spec = spec
        self._keeps_faults = keeps_faults
        self.results: tuple[CheckResult, ...] = ()
        """All results, once the block of `open_run` has ended."""
        self._outcomes: list[CheckResult] = []
        """The outcome of each test, and of each error in another phase. Tests can share a cluster."""
        self._checks = checking.RepeatedChecks(spec.checks)
        self._checked_outcomes = 0
        self._phases_s = defaultdict[Phase, float](float)
        self.checked_until_s = 0.0
        """The time at which the last test was checked, and so the next one began."""
        self.has_ended = False
        """Whether the run's end is recorded. Its cluster may still be running, but cannot take another test."""
        self._start_error: BaseException | None = None
        self._skipped: CheckResults | None = None
        """The result of a run whose cluster lacks a capability that it needs."""
        self._is_recovery_due = False
        self._running = ExitStack()
        self._recording = recording
        self._simulated: SimulatedCluster | None = None
        self._digest: str | None = None
        self._probes: ServiceProbes | None = None
        self._cluster = self._new_cluster()
        self._backend = self._cluster.backend
        self._backend.diagnoses = spec.diagnose and not keeps_faults
        if spec.manifest.kind is RunKind.TEST:
            self._cluster.injector.hit_wait_s = HIT_WAIT_S * self._cluster.plan.settings.wait_factor
            self._cluster.waits.stated_timeout_scale = max(1, spec.stated_timeout_scale)

    def _new_cluster(self) -> Cluster:
        spec = self._spec
        plan = spec.manifest.plan
        options: dict[str, Any] = {"needs": spec.needs, "left_out": spec.left_out, "on_error": self._keeps_faults_after}
        if spec.manifest.backend != "live":
            from bench.backends.simulated.backend import SimulatedCluster  # Slow to import.

            self._simulated = SimulatedCluster(plan, self._recording, observer=spec.observer, **options)
            return self._simulated
        assert self._recording is not None
        server = find_server(lambda _: None)
        is_interactive = spec.manifest.kind is RunKind.UP
        return LiveCluster(plan, self._recording, server=server, is_interactive=is_interactive, **options)

    @property
    def folder(self) -> Path:
        assert self._recording is not None
        return self._recording.folder

    @property
    def simulated_cluster(self) -> SimulatedCluster:
        """The cluster of a simulated run, even if it failed to start or has stopped."""
        assert self._simulated is not None
        return self._simulated

    @contextmanager
    def _phase(self, phase: Phase) -> Iterator[None]:
        """Run the block within the phase's time limit, and record an exception as a check result.

        Ctrl-C and a full disk are raised instead.
        """
        wait_factor = self._cluster.plan.settings.wait_factor
        limit_s = self._spec.limit_s if phase is Phase.TEST else LIMITS_S[phase] * wait_factor
        try:
            with self._timing(phase), time_limit(limit_s):
                yield
        except BaseException as error:
            is_out_of_memory = isinstance(error, MemoryError) and not is_raised_by_user(error)
            if isinstance(error, KeyboardInterrupt) or _is_disk_full(error) or is_out_of_memory:
                raise
            outcome = self._add_error(error, phase)
            if phase is Phase.START:
                self._start_error = UserError(outcome.reason) if isinstance(error, TimeLimitError) else error

    @contextmanager
    def _timing(self, phase: Phase) -> Iterator[None]:
        began_s = time.monotonic()
        try:
            yield
        finally:
            self._phases_s[phase] += time.monotonic() - began_s

    def _add_error(self, error: BaseException, phase: Phase) -> CheckResult:
        outcome = classify(error, phase, self._cluster, self._spec.manifest)
        self._outcomes.append(outcome)
        return outcome

    # The start

    def start(self) -> None:
        """Start the cluster, unless it lacks a capability that the run needs."""
        needs = (*self._spec.needs, "seeded_bugs") if self._cluster.plan.seeded_bug else self._spec.needs
        if unmet := {need: reason for need in needs if (reason := self._backend.why_unsupported(need))}:
            skipped = (CheckResult(need, Verdict.SKIPPED, why) for need, why in unmet.items())
            self._skipped = CheckResults(online=tuple(skipped))
            self._start_error = UnsupportedError("; ".join(unmet.values()))
            return
        self._cluster.timeline.listeners.append(self._report_slow_start)
        with self._phase(Phase.START):
            self._running.enter_context(self._cluster if self._spec.start == "ready" else self._backend.opened())
            if self._spec.start == "deferred":
                self._backend.deferred_start.begin()
            if self._spec.has_recovery_phase and self._spec.probes_service and self._backend.supports("workload"):
                workload = self._spec.workload or default_workload(self._backend)
                self._probes = ServiceProbes(
                    self._backend,
                    workload,
                    self._cluster.background_clients,
                    self._cluster.retried_calls,
                    self._spec.manifest.system_timeout_scale,
                )
                self._running.enter_context(self._backend.repeating(self._probes.poll_s, self._probes.poll))
            if self._keeps_faults:
                self._backend.stacks.dump(DumpReason.HEALTH)
            self._watch()
            is_read = self._spec.announce or self._spec.is_wanted or self._keeps_faults
            if self._spec.manifest.backend == "live" and is_read:
                self._running.enter_context(self._backend.repeating(POLL_S, self._backend.fail_fast.check_if_due))
            self._running.callback(self._backend.fail_fast.stop)
            if self._spec.serving and isinstance(self._backend, LiveBackend):
                self._running.enter_context(self._spec.serving(self.live_cluster()))

    def _watch(self) -> None:
        """Look for violations while the next test runs."""
        policy = EarlyChecks(self._spec, self._backend, self._recording, self.evidence_so_far, self._keeps_faults)
        self._backend.fail_fast.policy = policy

    def _report_slow_start(self, record: Record) -> None:
        is_starting = not (self._backend.state.lifecycle.has_been_ready or self._backend.state.is_forming)
        if self._spec.on_slow_start and isinstance(record, Remark) and is_starting:
            self._spec.on_slow_start(record.words)

    def started_cluster(self) -> Cluster:
        """Return the cluster. Raises the error that has prevented its start: UnsupportedError for a skipped run."""
        if self._start_error:
            raise self._start_error
        return self._cluster

    def live_cluster(self) -> LiveCluster:
        cluster = self.started_cluster()
        assert isinstance(cluster, LiveCluster)
        return cluster

    # The test

    def execute(self, test: Test) -> None:
        """Call `test` with the cluster, if that started, within the time limit. Record its outcome, even an error."""
        if self._start_error:
            return
        self._is_recovery_due = True
        with self._phase(Phase.TEST):
            test(self._cluster)
            self._confirm_success()

    def begin_test(self) -> None:
        """Prepare for a test that runs elsewhere, as under pytest, once its fixtures are set up."""
        if self._checked_outcomes:
            release_earlier_keys(self._cluster, self.checked_until_s)
        self._watch()

    def end_test(self, error: BaseException | None = None) -> CheckResult:
        """Record and return the outcome of a test run elsewhere, as by pytest. `error` is its exception, if any."""
        self._is_recovery_due = True
        if thread_error := self._backend.take_thread_error():  # The test's assertions lack that thread's requests.
            error = self._backend.state.violation or thread_error
        if error is not None:
            try:
                self._cluster.injector.check_blocks()
            except UserError as misuse:  # It may be the cause of the failure.
                error.add_note(str(misuse))
            return self._add_error(error, Phase.TEST)
        with self._phase(Phase.TEST):
            self._confirm_success()
        return self._outcomes[-1]

    def _confirm_success(self) -> None:
        """Record a passed test as VALID. Raise if an invariant broke, a client crashed or a fault never began."""
        if self._backend.state.violation:
            raise self._backend.state.violation
        self._backend.check_clients()
        self._cluster.injector.check_blocks()
        self._outcomes.append(CheckResult(OUTCOME, Verdict.VALID, "no step raised an error"))

    def _keeps_faults_after(self, error: BaseException) -> bool:
        """Return whether a fault's `with` block should skip healing when this error leaves the block.

        That is so only if the run stops. After a timed-out wait, first measure any outage that the heal would hide.
        """
        if self._keeps_faults or isinstance(error, FailFastError):
            return True
        if (
            isinstance(error, WaitTimeoutError)
            and timeout_fails_test(self._spec.manifest)
            and self._has_unproven_outage()
        ):
            RecoveryPhase(self._backend, self._cluster.injector, self._spec.workload).probe_majority()
        return False

    def _has_unproven_outage(self) -> bool:
        """Return whether the cluster lacks a leader or leaves requests unserved, although a failover should be over."""
        backend = self._backend
        fault_s = max((began.at_s for began in select(backend.timeline, FaultBegan)), default=0.0)
        if backend.now_s - fault_s <= failover_s(backend.plan.settings, self._spec.manifest.system_timeout_scale):
            return False
        return bool(self._probes and self._probes.is_probing) or lacks_leader(backend)

    # The end

    def recover(self) -> bool:
        """Heal the faults and run the recovery phase after a test, if possible. Return whether the phase finished."""
        self._cluster.injector.outside_changes.refuse()
        if not (self._is_recovery_due and self._spec.has_recovery_phase and self._can_run_recovery()):
            return False
        backend = self._backend
        outcome = self._outcomes[-1]
        with self._phase(Phase.RECOVERY):
            recovery = RecoveryPhase(backend, self._cluster.injector, self._spec.workload)
            if not recovery.is_done():
                # Just after a block's heal, a deposed primary could acknowledge a probe, and then lose it.
                has_healed = any(failed.at_s == outcome.at_s for failed in select(backend.timeline, ScenarioFailed))
                if outcome.rule == FAILED_WAIT and not has_healed:
                    recovery.probe_majority()
                elif self._probes and not outcome.verdict.exit_status:
                    self._cluster.injector.await_first_hit()
                    self._probes.wait_past_deadline()
                if not backend.diagnoses:  # A certain failure shortens the recovery phase.
                    backend.fail_fast.check()
                recover_all_workloads(backend, recovery)
            backend.check_clients()
        # A recovery phase that has raised an error is not tried again.
        self._is_recovery_due = self._outcomes[-1] is outcome
        return self._is_recovery_due

    def skip_recovery(self) -> None:
        """Let the failed test end without a recovery phase."""
        self._is_recovery_due = False

    def _can_run_recovery(self) -> bool:
        backend = self._backend
        outcome = self._outcomes[-1]
        was_cut_short = backend.state.violation is not None or outcome.rule in (TIME_LIMIT, NEVER_SERVED, STOPPED)
        if was_cut_short or _hit_ignored_failure(backend.timeline):
            return False
        if not outcome.verdict.exit_status:
            # The recovery phase completes the start of a cluster that is still forming.
            return backend.state.lifecycle.has_been_ready or backend.state.is_forming
        if self._keeps_faults:  # The user inspects the cluster as it has failed.
            return False
        return backend.state.lifecycle.has_been_ready and bool(backend.membership())

    def mark_end(self) -> None:
        """Record the run's end time, and how often each fault that is still active has taken effect."""
        if self.has_ended:
            return
        self.has_ended = True
        self._backend.fail_fast.stop()
        self._is_recovery_due = False
        if not self._start_error:
            with self._phase(Phase.STOP):
                self._cluster.injector.end_scenario()

    def evidence_so_far(self) -> Evidence:
        if self._recording and isinstance(self._cluster, LiveCluster):  # Its nodes write their traces to disk.
            now_s = self._cluster.now_s  # A file that is read later must not show an effect without its cause.
            return self._recording.evidence().until(now_s)
        return self._backend.evidence()

    def check_test(self) -> Run:
        """Run the recovery phase and the checks after `end_test`. Return the result of that test alone.

        The cluster keeps running. The run ends if the cluster has not recovered, or if a check has failed.
        """
        if not self.recover():
            self.mark_end()
        if self._keeps_faults:  # A FailFastError would make pytest skip the teardown of the remaining fixtures.
            self._backend.fail_fast.stop()
        with self._phase(Phase.STOP):
            self._backend.processes.reap()
            if isinstance(self._backend, LiveBackend):
                self._backend.flush_evidence()
        since_s = self.checked_until_s
        evidence = self.evidence_so_far()
        checked = self._checks.check(evidence, since_s)
        self.checked_until_s = self._cluster.now_s
        self._backend.kept_clients.end_test()
        if combined(checked).is_failure:
            self.mark_end()
        else:
            checked = tuple(result for result in checked if result.at_s is None or result.at_s >= since_s)
        results = self._with_outcomes(checked, self._outcomes[self._checked_outcomes :], evidence)
        self._checked_outcomes = len(self._outcomes)
        if self._recording:
            self._recording.store_secrets()  # A report hides them in the log of the unfinished run.
        if not self.has_ended:
            self._cluster.injector.outside_changes.allow()
        return Run(self.folder, results.all, evidence.end_s, None)

    def failure_so_far(self) -> CheckResult | None:
        """Run the checks now. Return the first violation, or else the first test failure or error, or None."""
        if self._start_error:
            return None
        violation = first_violation(checking.check_all(self._spec.checks, self.evidence_so_far()))
        return violation or next(iter(_failures(self._outcomes)), None)

    def stop_recording(self) -> None:
        """Leave all later events out of a run that has ended, since no recovery phase would read their data back."""
        assert self._recording is not None
        self._store_simulation(self._recording)
        self._recording.stop_recording()
        self._cluster.injector.outside_changes.allow()

    def _store_simulation(self, recording: Recording) -> None:
        if self._simulated and self._digest is None:
            self._digest = _store_simulation(self._simulated, recording)

    def end(self) -> None:
        """End a run without a recovery phase, and stop its cluster now, instead of at the end of `open_run`."""
        self._cluster.injector.outside_changes.refuse()
        self.mark_end()
        self.stop()

    def stop(self) -> None:
        # The outer block stops the cluster if a signal arrives while the time limit starts its thread.
        with self._running, self._phase(Phase.STOP):
            self._running.close()

    def abort(self, error: BaseException) -> None:
        """Record an exception that has cut the run short as the test's outcome. No recovery phase follows."""
        self._is_recovery_due = False
        if isinstance(error, KeyboardInterrupt):
            self.skip_long_check()
        if error is not self._start_error:
            self._add_error(error, Phase.TEST)

    def skip_long_check(self) -> None:
        """Store the run unchecked if it has more than `QUICK_CHECK_BYTES`, because a signal demands a prompt exit."""
        self._spec = replace(self._spec, max_checked_bytes=min(self._spec.max_checked_bytes, QUICK_CHECK_BYTES))

    # The result

    def check_and_store(self) -> None:
        """Check the evidence of the stopped cluster, and set `results`. For a run with a folder, also set `run`.

        The evidence of a stored run is read back from disk, so that the command `check` later reaches the same result.
        """
        recording = self._recording
        if recording is None:
            self.results = (self._skipped or self._check(self._backend.evidence())).all
            return
        recording.end_writes()
        self._store_simulation(recording)
        results = self._skipped or CheckResults()
        coverage = Coverage()
        missed = None
        if not self._skipped and recording.stored.evidence_bytes <= self._spec.max_checked_bytes:
            try:
                with self._timing(Phase.RECOVERY):
                    evidence = recording.evidence()
                    results = self._check(evidence)
            except KeyboardInterrupt:  # The evidence is whole, so the command `check` can add the results.
                recording.finish(results, self._digest)
                raise
            coverage = _coverage(self._spec, results, evidence)
            missed = why_unmet(self._spec.precondition, evidence) if self._spec.precondition else None
        recording.finish(results, self._digest)
        self.results = results.all
        seconds = recording.manifest.seconds or 0.0
        self.run = Run(recording.folder, results.all, seconds, self._digest, coverage, missed, self._phases_s)

    def _check(self, evidence: Evidence) -> CheckResults:
        if self._checked_outcomes:
            checked = self._checks.check(evidence)
        else:
            checked = checking.check_run(self._spec.manifest.kind, self._spec.checks, evidence)
        return self._with_outcomes(checked, self._outcomes, evidence)

    def _with_outcomes(
        self, checked: tuple[CheckResult, ...], outcomes: list[CheckResult], evidence: Evidence
    ) -> CheckResults:
        outcomes = [with_notes(outcome, evidence) for outcome in self._final_outcomes(outcomes, evidence)]
        outcomes = [unless_client_error(outcome, evidence) for outcome in outcomes]
        if any(began.is_short for began in evidence.records(RecoveryBegan)) and not first_violation(checked):
            outcomes.append(UNCONFIRMED)
        if combined(outcomes) is Verdict.SKIPPED and not first_violation(checked):
            checked = ()
        return CheckResults(online=(*self._spec.skipped, *outcomes), offline=checked)

    def _final_outcomes(self, outcomes: list[CheckResult], evidence: Evidence) -> list[CheckResult]:
        """Return the failed outcomes of the run's tests and phases, or a single overall outcome if none failed.

        That outcome is VALID only if a test and any required recovery phase have finished.
        """
        if failures := _failures(outcomes):
            return failures
        if not outcomes:
            return [checking.DID_NOT_END]
        outcome = min(outcomes, key=lambda outcome: outcome.verdict.rank)
        if outcome.verdict is Verdict.VALID and self._spec.has_recovery_phase and not finished_recovery(evidence):
            return [SKIPPED_RECOVERY if _hit_ignored_failure(evidence.timeline) else UNFINISHED_RECOVERY]
        return [outcome]


def _failures(outcomes: Iterable[CheckResult]) -> list[CheckResult]:
    return [outcome for outcome in outcomes if outcome.verdict.exit_status]


def _hit_ignored_failure(timeline: Iterable[Record]) -> bool:
    return any(stopped.cause is StopCause.IGNORED for stopped in select(timeline, RoundsStopped))


def _is_disk_full(error: BaseException) -> bool:
    """Return whether this is a disk-full error raised by the bench itself, and not by the user's test."""
    return isinstance(error, OSError) and error.errno in DISK_FULL_ERRNOS and not is_raised_by_user(error)


def _store_simulation(cluster: SimulatedCluster, recording: Recording) -> str:
    """Write a simulated cluster's traces and log to the run's folder, and return the digest of its events."""
    evidence = cluster.backend.evidence()
    for node, trace in evidence.traces.items():
        recording.trace(node, trace)
    lines = event_listing.log(evidence, cluster.backend.simulator.log)
    recording.log.write_text("".join(f"{line}\n" for line in lines))
    return cluster.backend.simulator.run_digest.hexdigest()


def _coverage(spec: RunSpec, results: CheckResults, evidence: Evidence) -> Coverage:
    coverage = replace(coverage_of(evidence, results.all), waived=count_waivers(results.offline))
    if coverage.rounds and acknowledged_writes_survive in spec.checks:
        verified, writes = count_verified(evidence)
        coverage = replace(coverage, writes=writes, verified_writes=verified)
    return coverage
