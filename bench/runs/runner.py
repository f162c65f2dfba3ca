"""The pipeline of one run, the same for scenarios and cases, live and simulated:

    start the cluster -> play the scenario -> recover -> stop the cluster -> collect evidence -> check -> store

`_run` implements these steps. A case is played as a scenario (`_as_scenario`). Errors, such as a node that does not
start, make the run UNKNOWN, so that later runs continue. Only Ctrl-C and a full disk raise exceptions.
"""

import math
import traceback
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from bench.by_hand.player import play_steps
from bench.checkers.circumstances import with_notes
from bench.checkers.fault_coverage import coverage_of, no_bench_failure, some_fault_hit
from bench.cluster import Cluster
from bench.cluster.nemesis import Nemesis
from bench.cluster.scenario import LIMIT_S, Scenario
from bench.core.case import Case, Rounds, Settings
from bench.core.coverage import Coverage
from bench.core.errors import DidNotStartError, NodeCrashedError, UnsupportedError, ViolationError, WaitTimeoutError
from bench.core.operations import Outcome
from bench.core.schedule import Admin, Schedule
from bench.core.steps import Steps, Wait
from bench.core.timeline import PortTaken, Record, Remark, ScenarioFailed, select
from bench.core.verdict import (
    Check,
    Finding,
    Fingerprint,
    Verdict,
    Visibility,
    cite,
    combined,
    first_violation,
    leading_violation,
)
from bench.core.workload import Workload
from bench.ending.ending import Ending
from bench.live.backend import LiveCluster
from bench.round_engine.runner import Budget, NeverServedError, RoundRunner
from bench.rounds import Round
from bench.runs import checking, store
from bench.runs.checking import OUTCOME
from bench.runs.manifest import Manifest, RunKind
from bench.runs.scenario_files import check_unsupported, known_rounds
from bench.runs.store import Findings, Recording, StoredRun
from bench.scenarios import SCENARIOS
from bench.simulated.backend import SimulatedCluster, observer_for
from bench.systems.protocol import SystemDefinition
from bench.systems.spec import DEFAULT_SYSTEM, SystemSpec
from bench.text import event_listing
from bench.user_code.timeouts import TimeLimitError, time_limit
from bench.user_code.tracebacks import error_details, headline, line_of, user_traceback
from bench.workloads import find_workload, needs_of
from bench.workloads.key_value.durability import acknowledged_writes_survive, count_verified
from faults.disk.data_loss import DiskModel
from faults.errors import DISK_FULL_ERRNOS, UserError
from faults.install.download import find_server
from faults.kinds import Fault
from faults.processes.signals import preserving_interrupt

START_STOP_LIMIT_S = 120.0
"""The time limit for starting a cluster, and again for stopping it."""
SCHEDULE_SLACK = 3
"""A case may take this many times the length of its schedule, because real processes can fall behind."""
ROUNDS_PER_LIMIT = 10
"""A case gets its time limit once more for this many rounds."""
MAX_PENDING_SHOWN = 5
"""The number of pending operations that the finding for a violated invariant cites."""
LEFT_OUT = "left out"
"""The `rule` of the finding for the faults of a case that the cluster cannot inject."""
TIME_LIMIT = "time limit"
"""The `rule` of an outcome whose scenario, start or stop exceeded its time limit."""
FAILED_WAIT = "wait"
"""The `rule` of an outcome whose scenario waited for a state in vain."""
NEVER_SERVED = "never served"
"""The `rule` of an outcome whose cluster never served the load of its rounds."""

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
        bench_failures = [finding for finding in candidates if finding.check == no_bench_failure.__name__]
        return (bench_failures or candidates)[0]

    @property
    def leading(self) -> Finding:
        """The finding with which reports begin: `decisive`, unless the test's own failure came before it."""
        return leading_violation(self.findings) or self.decisive

    @property
    def reason(self) -> str:
        """The reason of `leading`, followed by `decisive` if that is another finding."""
        leading = self.leading
        decisive = self.decisive
        if leading is decisive:
            return leading.reason
        return f"{leading.reason}; then {decisive.verdict}: {decisive.reason}"

    @property
    def fingerprint(self) -> Fingerprint | None:
        violation = first_violation(self.findings)
        return None if violation is None else violation.fingerprint

    def as_played(self, case: Case) -> Case:
        """Return the case with the rounds of this run, and the crash points that they chose."""
        played = tuple(ended.round for ended in self.coverage.rounds)
        return case.with_body(rounds=played, repeat=1) if played else case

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
        return _run(scenario, new_cluster(recording, scenario.needs), recording, skipped, on_failure)


def prepare(
    scenario: Scenario,
    *,
    world: str,
    nodes: int | None = None,
    profile: str = "low-latency",
    seed: int = 0,
    system: str = str(DEFAULT_SYSTEM),
    flaw: str | None = None,
    limit_s: float | None = None,
    patience: float | None = None,
    disk: DiskModel | None = None,
) -> tuple[Scenario, Manifest, list[Finding]]:
    """Adapt the scenario to the system. Return it with its manifest, and a finding for each check that is skipped."""
    definition = SystemSpec.parse(system).definition
    check_unsupported(definition)
    if patience is None and scenario.settings.patience == 1:
        patience = definition.patience
    settings = scenario.settings.with_patience(patience).with_disk(disk)
    scenario = replace(scenario, settings=settings, checks=checking.applicable(scenario.checks, definition))

    why_no_traces = definition.why_unsupported("traces")
    visibility = Visibility.BLACK_BOX if why_no_traces else Visibility.WHITE_BOX
    workload = checking.workload_of(scenario.checks, definition)
    checks: Any = checking.checks_for_scenario(scenario.checks, visibility, workload)
    wanted = checking.checks_for_scenario(scenario.checks, Visibility.WHITE_BOX, workload)
    dropped = [checking.name_of(check) for check in wanted if check not in checks]
    skipped = [Finding(name, Verdict.SKIPPED, str(why_no_traces)) for name in dropped]

    size = nodes or len(definition.roles) or max(scenario.nodes, definition.nodes)
    manifest = Manifest(
        kind=RunKind.SCENARIO,
        name=scenario.name,
        file=str(scenario.file.absolute()) if scenario.file else None,
        world=world,
        plan=scenario.plan(size, profile=profile, seed=seed, system=system, flaw=flaw),
        profile=profile,
        nodes=nodes,
        limit_s=limit_s,
        checks=tuple(map(checking.name_of, checks)),
        visibility=visibility,
        **_system_fields(definition),
    )
    scenario = replace(scenario, checks=checks, limit_s=limit_s or _extended(scenario.limit_s, settings))
    return scenario, manifest, skipped


def _system_fields(definition: SystemDefinition) -> dict[str, Any]:
    """Return the fields of a manifest that describe the system."""
    return {
        "version": definition.find_version(),
        "leases": definition.why_unsupported("lease") is None,
        "guarantees": dict(definition.guarantees),
        "expected": definition.expected,
    }


def _extended(limit_s: float, settings: Settings) -> float:
    """Return the time limit multiplied by the patience. A patience below 1 does not shorten it."""
    return limit_s * settings.wait_factor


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
    body = case.body
    if isinstance(body, Rounds) and (unknown := {planned.name for planned in body.rounds} - known.keys()):
        raise UserError(f"there is no round {min(unknown)!r}; see `list --all`, or pass its file with --rounds")
    definition = SystemSpec.parse(case.system).definition
    check_unsupported(definition)
    workload = find_workload(case.workload, definition)
    if definition.why_unsupported("traces") is not None:
        visibility = Visibility.BLACK_BOX
    elif world == "live" and visibility is Visibility.WHITE_BOX:
        visibility = Visibility.TRACES
    checks: Any = checking.checks_for_scenario([some_fault_hit], visibility, workload)
    manifest = Manifest(
        kind=RunKind.CASE,
        name=name,
        file=str(round_file) if round_file else None,
        world=world,
        plan=case.plan,
        checks=tuple(map(checking.name_of, checks)),
        visibility=visibility,
        **_system_fields(definition),
    )
    with Recording(runs, manifest) as recording:
        skipped: list[Finding] = []
        if isinstance(body, Schedule):
            # This cluster only reports its capabilities, which decide what the one that runs will need.
            schedule, skipped = _without_unmet_needs(body, new_cluster(recording), world)
            case = msgspec.structs.replace(case, body=schedule)
        recording.store_case(case)
        scenario = _as_scenario(case, workload, name, checks, known, budget)
        left_out: set[str] = set()
        if isinstance(body, Rounds):
            # Intercepting every write is slow and needs a restart, so only a case that asks for it fills a disk.
            left_out = {*body.left_out, "full_disk"} - set(scenario.needs)
        cluster = new_cluster(recording, scenario.needs, left_out)
        if budget and budget.progress:
            progress = budget.progress / str(case.seed)
            cluster.timeline.listeners.append(partial(_show_slow_start, cluster, progress))
        run = _run(scenario, cluster, recording, skipped)
        if budget and run.coverage.rounds:
            recording.store_case(run.as_played(case))
        return run


def _show_slow_start(cluster: Cluster, progress: Path, record: Record) -> None:
    """Put the reason for a slow start into the progress of a search, in place of a round's name."""
    if isinstance(record, Remark) and not cluster.backend.has_been_ready:
        with suppress(FileNotFoundError):  # The search may just have ended.
            progress.write_text(f"no round ({record.words})")


def _without_unmet_needs(schedule: Schedule, cluster: Cluster, world: str) -> tuple[Schedule, list[Finding]]:
    """Return the schedule without the faults that the cluster cannot inject, and the findings that list them."""
    unmet = unmet_needs(cluster, schedule.needs)
    skipped = [_skipped_faults(schedule, need, reason) for need, reason in unmet.items()]
    retries = schedule.retries and cluster.backend.supports("deduplication")
    schedule = msgspec.structs.replace(schedule.without(unmet), retries=retries)
    if unmet and not any(isinstance(action, Fault | Admin) for action in schedule.faults):
        advice = "add --world live" if world != "live" else "see the SKIPPED findings"
        skipped.append(Finding(some_fault_hit.__name__, Verdict.UNKNOWN, f"every fault was left out; {advice}"))
    return schedule, skipped


def _skipped_faults(schedule: Schedule, need: str, reason: str) -> Finding:
    faults = [f"left out: {fault}" for fault in schedule.faults if need in fault.all_needs]
    return Finding(f"without {need}", Verdict.SKIPPED, reason, details=tuple(faults), rule=LEFT_OUT)


def _as_scenario(
    case: Case,
    workload: Workload,
    name: str,
    checks: tuple[Check, ...],
    known: Mapping[str, Round],
    budget: Budget | None,
) -> Scenario:
    """Return the scenario that plays the case's rounds, its steps or its schedule."""
    needs = case.body.needs
    limit_s = _extended(LIMIT_S, case.settings)
    match case.body:
        case Rounds() as body:
            description = "the rounds were played"
            play_body = partial(_play_rounds, body=body, workload=workload, checks=checks, known=known, budget=budget)
            needs += needs_of(workload, retries=False)
            for planned in body.rounds:
                needs += known[planned.name].needs
            limit_s *= 1 + len(body.rounds) * body.repeat / ROUNDS_PER_LIMIT
        case Steps(steps=steps):
            description = "all steps were played"
            play_body = partial(play_steps, all_steps=steps)
            limit_s += sum(step.seconds for step in steps if isinstance(step, Wait))
        case Schedule() as schedule:
            description = "the whole schedule was played"
            play_body = partial(_play_schedule, case=case)
            needs = (*needs_of(workload, retries=schedule.retries), *needs)
            limit_s += SCHEDULE_SLACK * schedule.length_s
    return Scenario(
        name=name,
        family=name,
        description=description,
        play=play_body,
        nodes=len(case.plan.members),
        checks=checks,
        needs=tuple(dict.fromkeys(needs)),
        starts_nodes=not isinstance(case.body, Schedule),
        limit_s=limit_s,
    )


def _play_rounds(
    cluster: Cluster,
    body: Rounds,
    workload: Workload,
    checks: Sequence[Check],
    known: Mapping[str, Round],
    budget: Budget | None,
) -> None:
    between_rounds = [check for check in checks if not checking.needs_traces(check)]

    def find_violation() -> Finding | None:
        evidence = cluster.backend.evidence()
        return first_violation(checking.check_all(between_rounds, evidence, checking.run_unguarded))

    runner = RoundRunner(cluster, workload, body.load)
    bodies = {name: known_round.function for name, known_round in known.items()}
    runner.play_case(body, bodies, find_violation, budget)


def _play_schedule(cluster: Cluster, case: Case) -> None:
    # The nemesis waits only for the first start, and asserts nothing about the nodes.
    try:
        Nemesis(cluster, case).play()
    except WaitTimeoutError as error:
        raise UserError(str(error)) from error
    except AssertionError as error:
        raise RuntimeError("an assertion of the bench failed; please report this bug") from error


def _run(
    scenario: Scenario,
    cluster: Cluster,
    recording: Recording,
    skipped: Sequence[Finding],
    on_failure: OnFailure | None = None,
) -> Run:
    """Run the pipeline. `skipped` lists the checks and faults that this run omits."""
    needs = list(scenario.needs)
    if cluster.plan.flaw:
        needs.append("flaws")
    if unmet := unmet_needs(cluster, needs):
        reasons = tuple(Finding(need, Verdict.SKIPPED, reason) for need, reason in unmet.items())
        return _store(recording, Findings(online=reasons))

    interruption = None
    try:
        with preserving_interrupt():
            outcome = _start_play_stop(scenario, cluster, recording, on_failure)
    except KeyboardInterrupt as error:
        outcome = Finding(OUTCOME, Verdict.UNKNOWN, "interrupted")
        interruption = error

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

    # The waits of a case only lead the cluster into a state. Only the user's own rounds can assert a property.
    manifest = recording.manifest
    is_users_assertion = manifest.file is not None and outcome.rule != FAILED_WAIT
    if outcome.verdict is Verdict.FAILED and manifest.kind is RunKind.CASE and not is_users_assertion:
        outcome = replace(outcome, verdict=Verdict.UNKNOWN, reason=f"did not reach its state: {outcome.reason}")
    checked = checking.check_all(scenario.checks, evidence)
    if outcome.verdict is Verdict.SKIPPED and not first_violation(checked):
        checked = ()
    findings = Findings(online=(*skipped, with_notes(outcome, evidence)), offline=checked)
    run = _store(recording, findings, digest)

    expected = Counter(rule for finding in checked for rule in finding.expected)
    coverage = replace(coverage_of(evidence), expected=expected)
    if coverage.rounds and acknowledged_writes_survive in scenario.checks:
        verified, writes = count_verified(evidence)
        coverage = replace(coverage, writes=writes, verified_writes=verified)
    return replace(run, coverage=coverage)


def violation_so_far(scenario: Scenario, cluster: Cluster, recording: Recording) -> Finding | None:
    """Check a cluster that is still running, and return its first violation, if any."""
    evidence = cluster.backend.evidence() if isinstance(cluster, SimulatedCluster) else recording.evidence()
    return first_violation(checking.check_all(scenario.checks, evidence))


def new_cluster(recording: Recording, needs: Collection[str] = (), left_out: Collection[str] = ()) -> Cluster:
    """Return an unopened cluster for a run that will use the capabilities `needs`, and none of `left_out`."""
    plan = recording.manifest.plan
    if recording.manifest.world == "live":
        server = find_server(lambda _: None)
        return LiveCluster(plan, recording, server=server, needs=needs, left_out=left_out)
    observer = observer_for(recording.manifest.visibility)
    return SimulatedCluster(plan, recording, needs=needs, left_out=left_out, observer=observer)


def _start_play_stop(
    scenario: Scenario, cluster: Cluster, recording: Recording, on_failure: OnFailure | None
) -> Finding:
    """Return the scenario's outcome. Each phase has a time limit, and no process is left running."""
    outcome: Finding | None = None
    limit_s = _extended(START_STOP_LIMIT_S, cluster.plan.settings)
    # The faults of a built-in scenario outlast a failed wait, so that `play_ending` can see whether a majority serves.
    cluster.injector.keep_on_failure.enabled = on_failure is not None or scenario.name in SCENARIOS
    try:
        with ExitStack() as stop_limit, ExitStack() as running:
            with time_limit(limit_s):
                running.enter_context(cluster if scenario.starts_nodes else cluster.backend.opened())
            # This callback starts the time limit just before the cluster stops; `stop_limit` cancels it afterwards.
            running.callback(lambda: stop_limit.enter_context(time_limit(limit_s)))
            outcome = play(scenario, cluster)
            keeps_faults = on_failure is not None and outcome.verdict.exit_status != 0
            if not keeps_faults:
                outcome = recover(scenario, cluster, outcome)
            cluster.injector.end_scenario()
            if on_failure is not None:
                found = violation_so_far(scenario, cluster, recording) or outcome
                if found.verdict.exit_status:
                    on_failure(cluster, found)
            return outcome
    except ViolationError as error:
        return _violation(cluster, error)
    except TimeLimitError as error:
        phase = "start" if outcome is None else "end"
        failure = _timed_out(cluster, error, f"the cluster did not {phase} within {limit_s:g} s")
    except BaseException as error:
        if _ends_all_runs(error):
            raise
        failure = _crashed(cluster, error)
    if outcome is not None and outcome.verdict.is_violation:
        return outcome
    return failure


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
        return _failed(cluster, error)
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
        recovery = Ending(backend, cluster.injector, checking.workload_of(scenario.checks, backend))
        if outcome.rule == FAILED_WAIT:
            recovery.probe_majority()
        if not recovery.is_done():
            recovery.run()

    ending = replace(scenario, play=end, limit_s=_extended(LIMIT_S, cluster.plan.settings))
    ended = play(ending, cluster)
    is_worse = combined([outcome, ended]) is not outcome.verdict
    return ended if ended.verdict.exit_status and is_worse else outcome


def _collect(cluster: Cluster, recording: Recording) -> str | None:
    """Complete the evidence on disk, and return the digest of a simulated run. Live nodes write their own files."""
    recording.end_writes()
    if not isinstance(cluster, SimulatedCluster):
        return None
    evidence = cluster.backend.evidence()
    for node, trace in evidence.traces.items():
        recording.trace(node, trace)
    lines = event_listing.log(evidence, cluster.backend.world.log)
    recording.log.write_text("".join(f"{line}\n" for line in lines))
    return cluster.backend.world.run_digest.digest()


def _store(recording: Recording, findings: Findings, digest: str | None = None) -> Run:
    recording.finish(findings, digest)
    return Run(recording.manifest.name, recording.folder, findings.all, recording.manifest.seconds or 0.0, digest)


def unmet_needs(cluster: Cluster, needs: Iterable[str]) -> dict[str, str]:
    """Return each capability among `needs` that the cluster lacks, with the reason."""
    reasons = {need: cluster.backend.why_unsupported(need) for need in needs}
    return {need: reason for need, reason in reasons.items() if reason is not None}


# From exceptions to findings


def _ends_all_runs(error: BaseException) -> bool:
    return isinstance(error, KeyboardInterrupt) or (isinstance(error, OSError) and error.errno in DISK_FULL_ERRNOS)


def _failed(cluster: Cluster, error: Exception) -> Finding:
    # Report when the failure happened, not when the enclosing `with` blocks finished healing.
    at_s = cluster.now_s
    if cluster.injector.keep_on_failure.last is error:
        at_s = max(failure.at_s for failure in select(cluster.timeline, ScenarioFailed))
    finding = Finding(OUTCOME, Verdict.FAILED, headline(error), at_s, error_details(error))
    if isinstance(error, WaitTimeoutError):
        return replace(finding, rule=FAILED_WAIT, nodes=(error.application,) if error.application else ())
    return finding


def _timed_out(cluster: Cluster, error: TimeLimitError, reason: str) -> Finding:
    reason = f"{line_of(error)} {reason}".strip()
    return Finding(OUTCOME, Verdict.UNKNOWN, reason, cluster.now_s, error_details(error), rule=TIME_LIMIT)


def _crashed(cluster: Cluster, error: BaseException) -> Finding:
    if type(error).__module__.startswith(("bench.", "faults.")):
        return Finding(OUTCOME, Verdict.UNKNOWN, headline(error), cluster.now_s, error_details(error))
    location = line_of(error)
    # A bug in the bench keeps its whole traceback.
    text = user_traceback(error) if location else "".join(traceback.format_exception(error))
    *frames, last = text.splitlines()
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
