"""The pipeline of one run, the same for scenarios and cases, live and simulated:

    start the cluster -> play the scenario -> recover -> stop the cluster -> collect evidence -> check -> store

`_run` implements these steps. A scenario wraps the rounds or the schedule of a case. Errors, such as a node
that does not start, make the run UNKNOWN, so that later runs continue. Only Ctrl-C and a full disk raise exceptions.
"""

import math
import traceback
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from bench.by_hand.player import play_steps
from bench.checkers import SAFETY, no_bench_failure, some_fault_hit
from bench.checkers.circumstances import with_notes
from bench.checkers.fault_coverage import coverage_of
from bench.cluster import Cluster
from bench.cluster.nemesis import Nemesis
from bench.cluster.recovery import Recovery
from bench.core import event_listing
from bench.core.case import Case
from bench.core.coverage import Coverage
from bench.core.errors import DidNotStartError, NodeCrashedError, UnsupportedError, ViolationError, WaitTimeoutError
from bench.core.operations import Outcome
from bench.core.schedule import Admin
from bench.core.steps import Wait
from bench.core.timeline import PortTaken, Record, Remark, ScenarioFailed, select
from bench.core.user_code.timeouts import TimeLimitError, time_limit
from bench.core.user_code.tracebacks import error_details, headline, line_of, user_traceback
from bench.core.verdict import Check, Finding, Fingerprint, Verdict, Visibility, cite, combined, first_violation
from bench.core.workload import Workload
from bench.live.backend import LiveCluster
from bench.rounds import Round
from bench.rounds.runner import Budget, NeverServedError, RoundRunner
from bench.runs import checking, store
from bench.runs.checking import OUTCOME
from bench.runs.manifest import Manifest, RunKind
from bench.runs.scenario_files import check_unsupported, known_rounds
from bench.runs.store import Findings, Recording, StoredRun
from bench.scenarios import SCENARIOS
from bench.scenarios.registry import LIMIT_S, Scenario
from bench.simulated.backend import SimulatedCluster, observer_for
from bench.systems import BUILT_IN, find_system
from bench.workloads import find_workload, needs_of
from faults.disk.data_loss import DiskModel
from faults.errors import DISK_FULL_ERRNOS, UserError
from faults.install.download import find_server
from faults.kinds import Fault
from faults.processes.signals import preserving_interrupt

START_STOP_LIMIT_S = 120.0
"""The time limit for starting a cluster, and again for stopping it."""
MAX_PENDING_SHOWN = 5
LEFT_OUT = "left out"
"""The `rule` of the finding for the faults of a case that the cluster cannot inject."""
TIME_LIMIT, FAILED_WAIT = "time limit", "wait"
NEVER_SERVED = "never served"
"""Values of an outcome's `rule`."""

OnFailure = Callable[[Cluster, Finding], None]


@dataclass(frozen=True)
class Run:
    """The result of a run. The evidence is in `folder`."""

    name: str
    folder: Path
    findings: tuple[Finding, ...]
    seconds: float
    digest: str | None
    """A digest of all events, for simulated runs."""
    coverage: Coverage = field(default_factory=Coverage, compare=False)

    @property
    def verdict(self) -> Verdict:
        return combined(self.findings)

    @property
    def decisive(self) -> Finding:
        """The finding that best explains the verdict: the first violation, or a bench failure as the likely cause."""
        if violation := first_violation(self.findings):
            return violation
        candidates = [finding for finding in self.findings if finding.verdict is self.verdict]
        return next((finding for finding in candidates if finding.check == no_bench_failure.__name__), candidates[0])

    @property
    def fingerprint(self) -> Fingerprint | None:
        violation = first_violation(self.findings)
        return None if violation is None else violation.fingerprint

    def as_played(self, case: Case) -> Case:
        """Return the case with the rounds of this run, and the crash points that they chose."""
        played = tuple(ended.round for ended in self.coverage.rounds)
        return msgspec.structs.replace(case, rounds=played, repeat=1) if played else case

    @property
    def stored(self) -> StoredRun:
        """The run as it is on disk. Raises UserError if its folder was removed."""
        return store.read(self.folder)


def run_scenario(
    scenario: Scenario, *, runs: Path, world: str, on_failure: OnFailure | None = None, **options: Any
) -> Run:
    """Run the scenario on a new cluster in the "live" or the "simulated" world, and store the run under `runs`.

    If the scenario fails, `on_failure` is called while the cluster is still up and its faults are still active.
    `options` are those of `prepare`.
    """
    scenario, manifest, skipped = prepare(scenario, world=world, **options)
    with Recording(runs, manifest) as recording:
        return _run(scenario, new_cluster(recording), recording, skipped, on_failure)


def prepare(
    scenario: Scenario,
    *,
    world: str,
    nodes: int | None = None,
    profile: str = "low-latency",
    seed: int = 0,
    system: str = BUILT_IN,
    flaw: str | None = None,
    limit_s: float | None = None,
    patience: float | None = None,
    disk: DiskModel | None = None,
) -> tuple[Scenario, Manifest, list[Finding]]:
    """Adapt the scenario to the system. Return it with its manifest, and a finding for each check that is skipped."""
    check_unsupported(adapter := find_system(system))
    if patience is None and scenario.settings.patience == 1:
        patience = adapter.patience
    scenario = replace(scenario, settings=scenario.settings.with_patience(patience).with_disk(disk))
    scenario = replace(scenario, checks=checking.applicable(scenario.checks, adapter))
    why_no_traces = adapter.why_unsupported("traces")
    visibility = Visibility.BLACK_BOX if why_no_traces else Visibility.WHITE_BOX
    checks = checking.checks_for_scenario(scenario.checks, visibility, checking.workload_of(scenario.checks, adapter))
    manifest = Manifest(
        kind=RunKind.SCENARIO,
        name=scenario.name,
        file=str(scenario.file.absolute()) if scenario.file else None,
        world=world,
        plan=scenario.plan(
            nodes or len(adapter.roles) or max(scenario.nodes, adapter.nodes),
            profile=profile,
            seed=seed,
            system=system,
            flaw=flaw,
        ),
        profile=profile,
        nodes=nodes,
        limit_s=limit_s,
        checks=tuple(map(checking.name_of, checks)),
        visibility=visibility,
        version=adapter.find_version(),
        leases=adapter.why_unsupported("lease") is None,
        guarantees=dict(adapter.guarantees),
        expected=adapter.expected,
    )
    dropped = (check for check in dict.fromkeys((*SAFETY, *scenario.checks)) if check not in checks)
    skipped = [Finding(checking.name_of(check), Verdict.SKIPPED, str(why_no_traces)) for check in dropped]
    scenario = replace(
        scenario, checks=checks, limit_s=limit_s or scenario.limit_s * max(1, scenario.settings.patience)
    )
    return scenario, manifest, skipped


def run_case(
    case: Case,
    *,
    runs: Path,
    world: str,
    name: str = "case",
    visibility: Visibility = Visibility.WHITE_BOX,
    round_file: Path | None = None,
    budget: Budget | None = None,
) -> Run:
    """Run the case on a new cluster in the "live" or the "simulated" world, and store the run under `runs`.

    Faults that the cluster cannot inject are left out, and SKIPPED findings list them. If that leaves none, the run is
    UNKNOWN. Clients retry only if the system deduplicates writes. `round_file` has the user's own rounds. Under the
    `budget` of a search, the run stores only the rounds that it has played. Raises UserError for an unknown round.
    """
    known = known_rounds(round_file)
    for unknown in sorted({turn.name for turn in case.rounds} - known.keys()):
        raise UserError(f"there is no round {unknown!r}; see `list --all`, or pass its file with --rounds")
    check_unsupported(adapter := find_system(case.system))
    workload = find_workload(case.workload, adapter)
    if adapter.why_unsupported("traces") is not None:
        visibility = Visibility.BLACK_BOX
    elif world == "live" and visibility is Visibility.WHITE_BOX:
        visibility = Visibility.TRACES
    checks = checking.checks_for_scenario([some_fault_hit], visibility, workload)
    manifest = Manifest(
        kind=RunKind.CASE,
        name=name,
        file=str(round_file) if round_file else None,
        world=world,
        plan=case.plan,
        checks=tuple(map(checking.name_of, checks)),
        visibility=visibility,
        version=adapter.find_version(),
        leases=adapter.why_unsupported("lease") is None,
        guarantees=dict(adapter.guarantees),
        expected=adapter.expected,
    )
    with Recording(runs, manifest) as recording:
        cluster = new_cluster(recording)
        case, skipped = _without_unmet_needs(case, cluster, world)
        recording.store_case(case)
        scenario = _as_scenario(case, workload, name, checks)
        if case.steps:
            scenario = _with_steps(scenario, case)
        if case.rounds:
            scenario = _with_rounds(scenario, case, known, budget)
            # Intercepting every write is slow and needs a restart, so only a case that asks for it fills a disk.
            cluster.backend.left_out = {*case.left_out, "full_disk"} - {*scenario.needs}
        if budget and budget.progress:
            cluster.timeline.listeners.append(partial(_show_slow_start, cluster, budget.progress / str(case.seed)))
        run = _run(scenario, cluster, recording, skipped)
        if budget and run.coverage.rounds:
            recording.store_case(run.as_played(case))
        return run


def _show_slow_start(cluster: Cluster, progress: Path, record: Record) -> None:
    """Put the reason for a slow start into the progress of a search, in place of a round's name."""
    if isinstance(record, Remark) and not cluster.backend.has_been_ready:
        with suppress(FileNotFoundError):  # The search may just have ended.
            progress.write_text(f"no round ({record.words})")


def _without_unmet_needs(case: Case, cluster: Cluster, world: str) -> tuple[Case, list[Finding]]:
    unmet = unmet_needs(cluster, case.needs)
    skipped = [_skipped_faults(case, need, reason) for need, reason in unmet.items()]
    retries = case.retries and cluster.backend.supports("deduplication")
    case = msgspec.structs.replace(case.without(frozenset(unmet)), retries=retries)
    if unmet and not any(isinstance(action, Fault | Admin) for action in case.schedule.faults):
        advice = "add --world live" if world != "live" else "see the SKIPPED findings"
        skipped.append(Finding(some_fault_hit.__name__, Verdict.UNKNOWN, f"every fault was left out; {advice}"))
    return case, skipped


def _with_steps(scenario: Scenario, case: Case) -> Scenario:
    waits_s = sum(step.seconds for step in case.steps if isinstance(step, Wait))
    return replace(
        scenario,
        description="all steps were played",
        play=partial(play_steps, all_steps=case.steps),
        needs=case.needs,
        starts_nodes=True,
        limit_s=scenario.limit_s + waits_s,
    )


def _with_rounds(scenario: Scenario, case: Case, known: Mapping[str, Round], budget: Budget | None) -> Scenario:
    def play_rounds(cluster: Cluster) -> None:
        def check() -> Finding | None:
            return first_violation(checking.check_all(checks, cluster.backend.evidence(), lambda it, seen: it(seen)))

        runner = RoundRunner(cluster, find_workload(case.workload, cluster.backend), case.load)
        runner.play_case(case, {name: it.steer for name, it in known.items()}, check, budget)

    checks = [check for check in scenario.checks if check not in checking.TRACE_CHECKS]
    needs = (*scenario.needs, *(need for turn in case.rounds for need in known[turn.name].needs))
    limit_s = scenario.limit_s * (1 + len(case.rounds) * case.repeat / 10)
    scenario = replace(scenario, description="the rounds were played", starts_nodes=True)
    return replace(scenario, play=play_rounds, needs=tuple(dict.fromkeys(needs)), limit_s=limit_s)


def _run(
    scenario: Scenario,
    cluster: Cluster,
    recording: Recording,
    skipped: Sequence[Finding],
    on_failure: OnFailure | None = None,
) -> Run:
    """Run the pipeline. `skipped` lists the checks and faults that this run omits."""
    if unmet := unmet_needs(cluster, [*scenario.needs, *(["flaws"] if cluster.plan.flaw else [])]):
        reasons = tuple(Finding(need, Verdict.SKIPPED, reason) for need, reason in unmet.items())
        return _store(recording, Findings(online=reasons))

    cluster.backend.needs = scenario.needs
    interruption = None
    try:
        with preserving_interrupt():
            outcome = _start_play_stop(scenario, cluster, recording, on_failure)
    except KeyboardInterrupt as error:
        outcome, interruption = Finding(OUTCOME, Verdict.UNKNOWN, "interrupted"), error

    run = conclude(scenario, cluster, recording, skipped, outcome)
    if interruption is not None:
        raise interruption
    return run


def conclude(
    scenario: Scenario, cluster: Cluster, recording: Recording, skipped: Sequence[Finding], outcome: Finding
) -> Run:
    """Collect the evidence of a stopped cluster, check it, and store the findings."""
    digest = _collect(cluster, recording)
    evidence = recording.evidence()

    if outcome.verdict is Verdict.FAILED and recording.manifest.kind is RunKind.CASE:  # A case only steers.
        outcome = replace(outcome, verdict=Verdict.UNKNOWN, reason=f"did not reach its state: {outcome.reason}")
    checked = checking.check_all(scenario.checks, evidence)
    if outcome.verdict is Verdict.SKIPPED and not first_violation(checked):
        checked = ()
    findings = Findings(online=(*skipped, with_notes(outcome, evidence)), offline=checked)
    expected = Counter(rule for finding in checked for rule in finding.expected)
    return replace(_store(recording, findings, digest), coverage=replace(coverage_of(evidence), expected=expected))


def violation_so_far(scenario: Scenario, cluster: Cluster, recording: Recording) -> Finding | None:
    """Check a cluster that is still running, and return its first violation, if any."""
    evidence = (cluster.backend if isinstance(cluster, SimulatedCluster) else recording).evidence()
    return first_violation(checking.check_all(scenario.checks, evidence))


def new_cluster(recording: Recording) -> Cluster:
    plan = recording.manifest.plan
    if recording.manifest.world == "live":
        return LiveCluster(plan, recording, system=find_system(plan.system), server=find_server(lambda _: None))
    return SimulatedCluster(plan, recording, observer=observer_for(recording.manifest.visibility))


def _start_play_stop(
    scenario: Scenario, cluster: Cluster, recording: Recording, on_failure: OnFailure | None
) -> Finding:
    """Return the scenario's outcome. Each phase has a time limit, and no process is left running."""
    outcome: Finding | None = None
    limit_s = START_STOP_LIMIT_S * max(1, cluster.plan.settings.patience)
    # The faults of a built-in scenario outlast a failed wait, so that `recover` can see whether a majority serves.
    cluster.injector.keep_on_failure.enabled = on_failure is not None or scenario.name in SCENARIOS
    try:
        with ExitStack() as stop_limit, ExitStack() as running:
            with time_limit(limit_s):
                running.enter_context(cluster if scenario.starts_nodes else cluster.opened())
            # This callback starts the time limit just before the cluster stops; `stop_limit` cancels it afterwards.
            running.callback(lambda: stop_limit.enter_context(time_limit(limit_s)))
            outcome = play(scenario, cluster)
            if not (on_failure and outcome.verdict.exit_status):
                outcome = recover(scenario, cluster, outcome)
            cluster.injector.end_scenario()
            if on_failure and (found := violation_so_far(scenario, cluster, recording) or outcome).verdict.exit_status:
                on_failure(cluster, found)
            return outcome
    except ViolationError as error:
        return _violation(cluster, error)
    except TimeLimitError as error:
        reason = f"the cluster did not {'start' if outcome is None else 'end'} within {limit_s:g} s"
        failure = _timed_out(cluster, error, reason)
    except BaseException as error:
        if _ends_all_runs(error):
            raise
        failure = _crashed(cluster, error)
    return outcome if outcome is not None and outcome.verdict.is_violation else failure


def play(scenario: Scenario, cluster: Cluster) -> Finding:
    """Play the scenario on a running cluster, and turn its result or exception into a finding.

    A violated invariant is INVALID, and a failed assertion or wait is FAILED. A missing capability is SKIPPED. Any
    other exception, or exceeding the time limit, is UNKNOWN.
    """
    try:
        with time_limit(scenario.limit_s):
            scenario.play(cluster)
            cluster.backend.check_clients()
            cluster.injector.check_blocks()
    except ViolationError as error:
        return _violation(cluster, error)
    except (AssertionError, WaitTimeoutError, NodeCrashedError) as error:
        if isinstance(error, DidNotStartError) and any(select(cluster.timeline, PortTaken)):
            return _crashed(cluster, error)
        # Report when the failure happened, not when the enclosing `with` blocks finished healing.
        at_s = cluster.now_s
        if cluster.injector.keep_on_failure.last is error:
            at_s = max(failure.at_s for failure in select(cluster.timeline, ScenarioFailed))
        rule = FAILED_WAIT if isinstance(error, WaitTimeoutError) else ""
        return Finding(OUTCOME, Verdict.FAILED, headline(error), at_s, error_details(error), rule=rule)
    except UnsupportedError as error:
        return Finding(OUTCOME, Verdict.SKIPPED, str(error))
    except TimeLimitError as error:
        return _timed_out(cluster, error, f"it did not end within {scenario.limit_s:.4g} s")
    except NeverServedError as error:
        return Finding(OUTCOME, Verdict.UNKNOWN, str(error), cluster.now_s, rule=NEVER_SERVED)
    except BaseException as error:
        if _ends_all_runs(error):
            raise
        return _crashed(cluster, error)
    if cluster.backend.violation is not None:  # The scenario caught the violation.
        return _violation(cluster, cluster.backend.violation)
    return Finding(OUTCOME, Verdict.VALID, scenario.description)


def recover(scenario: Scenario, cluster: Cluster, outcome: Finding) -> Finding:
    """End a scenario with the recovery, whatever its outcome. Return that outcome, or a worse one of the recovery.

    Nothing is left to recover if the cluster never started, or if an invariant or the time limit broke into a step.
    """
    backend = cluster.backend
    if not backend.has_been_ready or backend.violation or outcome.rule in (TIME_LIMIT, NEVER_SERVED):
        return outcome
    if outcome.verdict is Verdict.UNKNOWN and not backend.roster():  # The error came before any node's start.
        return outcome

    def end(_: Cluster) -> None:
        recovery = Recovery(backend, cluster.injector, checking.workload_of(scenario.checks, backend))
        if outcome.rule == FAILED_WAIT:
            recovery.probe_majority()
        if not recovery.is_done():
            recovery.run()

    limit_s = LIMIT_S * max(1, cluster.plan.settings.patience)
    ended = play(replace(scenario, play=end, limit_s=limit_s), cluster)
    return ended if ended.verdict.exit_status and combined([outcome, ended]) is not outcome.verdict else outcome


def _collect(cluster: Cluster, recording: Recording) -> str | None:
    """Complete the evidence on disk, and return the digest of a simulated run. Live nodes write their own files."""
    recording.end_writes()
    if not isinstance(cluster, SimulatedCluster):
        return None
    evidence = cluster.backend.evidence()
    for node, trace in evidence.traces.items():
        recording.trace(node, trace)
    recording.log.write_text("".join(f"{line}\n" for line in event_listing.log(evidence, cluster.backend.world.log)))
    return cluster.backend.world.run_digest.digest()


def _store(recording: Recording, findings: Findings, digest: str | None = None) -> Run:
    recording.finish(findings, digest)
    return Run(recording.manifest.name, recording.folder, findings.all, recording.manifest.seconds or 0.0, digest)


def _as_scenario(case: Case, workload: Workload, name: str, checks: tuple[Check, ...]) -> Scenario:
    def play_case(cluster: Cluster) -> None:
        # The nemesis waits only for the first start, and asserts nothing about the nodes.
        try:
            Nemesis(cluster, case).play()
        except WaitTimeoutError as error:
            raise UserError(str(error)) from error
        except AssertionError as error:
            raise RuntimeError("an assertion of the bench failed; please report this bug") from error

    return Scenario(
        name=name,
        family=name,
        description="the whole schedule was played",
        play=play_case,
        nodes=len(case.plan.members),
        checks=checks,
        needs=(*needs_of(workload, retries=case.retries), *case.needs),
        starts_nodes=False,
        # Real processes can fall behind the schedule.
        limit_s=LIMIT_S * max(1, case.settings.patience) + 3 * case.schedule.length_s,
    )


def unmet_needs(cluster: Cluster, needs: Iterable[str]) -> dict[str, str]:
    return {need: reason for need in needs if (reason := cluster.why_unsupported(need)) is not None}


def _skipped_faults(case: Case, need: str, reason: str) -> Finding:
    faults = [f"left out: {fault}" for fault in case.schedule.faults if need in fault.all_needs]
    return Finding(f"without {need}", Verdict.SKIPPED, reason, details=tuple(faults), rule=LEFT_OUT)


# From exceptions to findings


def _ends_all_runs(error: BaseException) -> bool:
    return isinstance(error, KeyboardInterrupt) or (isinstance(error, OSError) and error.errno in DISK_FULL_ERRNOS)


def _timed_out(cluster: Cluster, error: TimeLimitError, reason: str) -> Finding:
    reason = f"{line_of(error)} {reason}".strip()
    return Finding(OUTCOME, Verdict.UNKNOWN, reason, cluster.now_s, error_details(error), rule=TIME_LIMIT)


def _crashed(cluster: Cluster, error: BaseException) -> Finding:
    if type(error).__module__.startswith(("bench.", "faults.")):
        return Finding(OUTCOME, Verdict.UNKNOWN, headline(error), cluster.now_s, error_details(error))
    location = line_of(error)
    # A bug in the bench keeps its whole traceback.
    *frames, last = (user_traceback(error) if location else "".join(traceback.format_exception(error))).splitlines()
    return Finding(OUTCOME, Verdict.UNKNOWN, f"{location} {last}".strip(), cluster.now_s, tuple(frames))


def _violation(cluster: Cluster, error: ViolationError) -> Finding:
    """Return a finding for the first violation, citing related operations. Later violations usually follow from it."""
    first = cluster.backend.violation or error
    finding = checking.finding_of(first, cluster.now_s)
    acknowledged = [op for op in cluster.history if op.outcome is Outcome.OK and op.modify_index in finding.indexes]
    pending = [op for op in cluster.history if math.isinf(op.completed_s)][-MAX_PENDING_SHOWN:]
    details = (
        *finding.details,
        *(f"acknowledged: {event_listing.line(op).strip()}" for op in acknowledged),
        *(f"under way: {event_listing.line(op).strip()}" for op in pending),
    )
    return replace(finding, details=details, operations=cite([*acknowledged, *pending]))
