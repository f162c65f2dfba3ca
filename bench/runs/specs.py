"""The specification of a run, and its derivation from a test's requirements or from a case."""

import math
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal, NamedTuple, Protocol

import msgspec
from msgspec import Meta

from bench import PROGRAM
from bench.backends.live.capabilities import why_unsupported_here
from bench.checkers.fault_coverage import some_fault_hit
from bench.cluster.cluster import Cluster
from bench.cluster.nemesis import Nemesis
from bench.cluster.round_engine.modifiers import MODIFIERS
from bench.cluster.round_engine.runner import RoundRunner
from bench.cluster.round_engine.sweep import STOPS, CallSweep, Sweep
from bench.core.body import MAX_NODES, ClusterSize, NodeNames
from bench.core.case import Case, LoadSize, Plan, PlannedRound, Rounds, Settings, TimeoutScale
from bench.core.checker import AnyCheck, Reads
from bench.core.evidence import Evidence
from bench.core.schedule import Admin, Schedule
from bench.core.steps import Steps, Wait
from bench.core.verdict import Check, CheckResult, Remedy, Verdict, Visibility
from bench.core.violation import Precondition
from bench.core.workload import Workload
from bench.runs.manifest import Manifest, RunKind
from bench.runs.round_files import check_unsupported, known_rounds
from bench.runs.sources import digests
from bench.scenarios.rounds import MEASURING_ROUNDS, Round
from bench.scenarios.steps.calls import run_steps
from bench.systems.protocol import SystemDefinition
from bench.systems.spec import DEFAULT_SYSTEM, SystemSpec
from bench.verdicts.table import BUILT_IN, checks_of_run, is_user_check, name_of
from bench.workloads import check_needs, default_workload, find_workload, needs_of, supported_workloads
from faults.arguments import convert_fields
from faults.disk.data_loss import DiskModel
from faults.errors import UserError, require_known
from faults.kinds import Fault

if TYPE_CHECKING:
    from bench.backends.live.backend import LiveCluster
    from bench.backends.simulated.observer import Observer

DEFAULT_NODES = 3
LIMIT_S = 300.0
"""The time limit of a test at a timeout scale of 1, many times the duration of the longest built-in scenario."""
SCHEDULE_SLACK = 3
"""A case may take this many times the length of its schedule, because real processes can fall behind."""
STEPS_PER_SWEEP = 60
"""The steps for which the time limit allows, if a sweep runs whole."""
ROUNDS_PER_LIMIT = 10
"""The number of rounds that add `LIMIT_S` to the time limit of a case."""
LEFT_OUT = "left out"
"""The `rule` of the result for the faults of a case that the cluster cannot inject."""

Test = Callable[[Cluster], None]
Serving = Callable[["LiveCluster"], AbstractContextManager[object]]
Announce = Callable[[Path, Evidence, CheckResult], object]


@dataclass(frozen=True, kw_only=True)
class Requirements:
    """The cluster and checks that a test or command requires. Raises UserError for an invalid field.

    All fields but `name` are arguments of pytest's `cluster` marker, which docs/reference/pytest.md describes.
    """

    name: str
    nodes: ClusterSize | None = None
    spare: Annotated[int, Meta(ge=0, le=MAX_NODES)] = 0
    start: bool = True
    checks: Sequence[Check] | None = None
    needs: tuple[str, ...] = ()
    settings: Settings | None = None
    profile: str | None = "low-latency"
    timeout_scale: TimeoutScale | None = None
    seed: int = 0
    seeded_bug: str | None = None

    def __post_init__(self) -> None:
        convert_fields(self, "the cluster")
        check_needs(self.name, self.needs)


@dataclass(frozen=True, kw_only=True)
class RunSpec:
    """Everything that `bench.runs.runner.open_run` needs to start, end and check a run."""

    manifest: Manifest
    checks: tuple[AnyCheck, ...]
    workload: Workload | None
    """The source of the recovery phase's requests. None stands for the system's first workload."""
    case: Case | None = None
    precondition: Precondition | None = None
    """The precondition of the failure that the run tries to reproduce."""
    needs: tuple[str, ...] = ()
    """The capabilities without which the run is SKIPPED."""
    left_out: Collection[str] = ()
    """The capabilities that the run must not use. A fault that it also `needs` does nothing."""
    skipped: tuple[CheckResult, ...] = ()
    """A result for each check and fault that this run omits."""
    limit_s: float = LIMIT_S
    """The time limit of the test, in real seconds."""
    stated_timeout_scale: float = 1.0
    """The timeout scale that the user has chosen for this run, as opposed to that of the system config."""
    start: Literal["ready", "deferred", "manual"] = "ready"
    """Who starts the nodes: the bench ("ready"), or the test ("deferred"). With "manual", it also sets them up."""
    has_recovery_phase: bool = True
    diagnose: bool = False
    """Whether a recovery phase that fails waits longer and restarts all nodes, to find out what ends the outage."""
    probes_service: bool = True
    """Whether the bench sends extra requests to detect outages. Needless if the test's load tries every node.

    A run without a recovery phase never sends them.
    """
    max_checked_bytes: float = math.inf
    """A run with more evidence is stored without a verdict, which the command `check` adds on request."""
    on_slow_start: Callable[[str], None] | None = None
    """Called with each reason why the cluster is not ready yet."""
    announce: Announce | None = None
    """Called from any thread once a violation is certain, with the run's folder, the evidence and the violation."""
    serving: Serving | None = None
    """Returns a context manager that lets commands reach a live cluster. It is entered once the cluster has started."""
    is_wanted: Callable[[Sequence[CheckResult]], object] | None = None
    """Given the violations that are already certain, returns whether to stop the run without a recovery phase."""
    ignored: Collection[str] = ()
    """The failure signatures that do not shorten the recovery phase."""
    observer: "Observer | None" = None
    """The observer of a simulated cluster, such as the fuzzer's invariants."""


def spec_of(
    required: Requirements,
    kind: RunKind,
    *,
    backend: str = "live",
    system: SystemSpec = DEFAULT_SYSTEM,
    nodes: int | None = None,
    disk: DiskModel | None = None,
    command: str | None = None,
) -> RunSpec:
    """Return the `RunSpec` of a test or command on `system`. Raises UserError for an invalid config or setting.

    `nodes` overrides even the system config's size. `command` is the pytest call that repeats the run.
    """
    definition = system.definition
    settings = definition.effective_settings(
        required.settings or Settings(), profile=required.profile, timeout_scale=required.timeout_scale, disk=disk
    )
    wanted = required.nodes or (1 if definition.is_one_server else DEFAULT_NODES)
    if wanted == 1 and not nodes and definition.nodes > 1:  # Unlike a few more nodes, a cluster is another experiment.
        raise UserError(f"{system} cannot run alone: it needs {definition.nodes} nodes; leave out `nodes`, or use more")
    names = NodeNames.numbered(nodes or len(definition.roles) or max(wanted, definition.nodes), required.spare)
    plan = Plan(
        nodes=names.nodes,
        members=names.members,
        settings=settings,
        seed=required.seed,
        system=str(system),
        seeded_bug=required.seeded_bug,
    )
    manifest = Manifest(
        kind=kind,
        name=required.name,
        command=command,
        backend=backend,
        plan=plan,
        profile=required.profile,
        timeout_scale=required.timeout_scale,
    )
    own_checks = required.checks or ()
    has_only_own_checks = any(map(is_user_check, own_checks)) and not supported_workloads(definition)
    workload = None if has_only_own_checks else default_workload(definition)
    spec = _new_spec(manifest, definition, own_checks, workload)
    dropped = [name for name, each in BUILT_IN.items() if each.reads is Reads.TRACES and each.check not in spec.checks]
    skipped = tuple(CheckResult(name, Verdict.SKIPPED, str(definition.why_unsupported("traces"))) for name in dropped)
    spec = replace(spec, start="ready" if required.start else "deferred")
    stated_scale = required.timeout_scale or (required.settings or Settings()).timeout_scale
    return replace(spec, needs=required.needs, skipped=skipped, stated_timeout_scale=stated_scale)


def _new_spec(
    manifest: Manifest, definition: SystemDefinition, own_checks: Sequence[Check], workload: Workload | None
) -> RunSpec:
    """Return a `RunSpec` with the checks that the system supports, and the system's details added to the manifest."""
    check_unsupported(definition)
    visibility = manifest.visibility
    if definition.why_unsupported("traces") is not None:
        visibility = Visibility.BLACK_BOX
    checks = checks_of_run(own_checks, visibility, workload, is_test=manifest.kind is RunKind.TEST)
    manifest = msgspec.structs.replace(
        manifest,
        workload=(workload or default_workload(definition)).name,
        checks=tuple(map(name_of, checks)),
        visibility=visibility,
        version=definition.find_version(),
        guarantees=dict(definition.guarantees),
        expected=definition.expected,
        sources=digests(manifest),
        system_timeout_scale=definition.timeout_scale or 1.0,
    )
    limit_s = LIMIT_S * manifest.plan.settings.wait_factor
    return RunSpec(manifest=manifest, checks=checks, workload=workload, limit_s=limit_s)


# Cases


class SearchHooks(Protocol):
    """The callbacks by which a search (`explore`) picks the rounds of a running case, and learns of its failures."""

    def attach(self, spec: RunSpec) -> RunSpec: ...
    def round_runner(self, cluster: Cluster, workload: Workload, size: LoadSize) -> RoundRunner: ...


class WrittenSteps(NamedTuple):
    """The steps of a case as Python code, which is their form in a generated test."""

    function: Test
    needs: tuple[str, ...]
    command: str | None
    """The pytest call that repeats the run, since no case file can."""


def prepare_case(
    case: Case,
    *,
    backend: str,
    name: str = "case",
    visibility: Visibility = Visibility.TRACES,
    round_file: Path | None = None,
    search: SearchHooks | None = None,
    diagnose: bool = False,
    written: WrittenSteps | None = None,
) -> tuple[RunSpec, Test]:
    """Return the specification of the case's run, and the function that runs the case.

    Faults that the cluster cannot inject are left out and reported as SKIPPED. If none remains, the run is UNKNOWN.
    Clients retry only if the system deduplicates writes. `round_file` has the user's own rounds, and `search` lets
    `explore` pick the rounds to run. `written` replaces the case's steps. Raises UserError for an unknown round.
    """
    known = MEASURING_ROUNDS | known_rounds(round_file)
    system = SystemSpec.parse(case.system)
    definition = system.definition
    # A case keeps the timeout scale with which it was found, even if that is 1.
    timeout_scale = case.settings.timeout_scale
    settings = definition.effective_settings(case.settings, timeout_scale=timeout_scale)
    case = msgspec.structs.replace(case, settings=settings)
    skipped: list[CheckResult] = []
    if isinstance(case.body, Schedule):
        case, skipped = _without_unmet_needs(case, system, backend)
    workload = find_workload(case.workload, definition)
    file = str(round_file) if round_file else None
    manifest = Manifest(
        kind=RunKind.CASE,
        name=name,
        file=file,
        command=written.command if written else None,
        backend=backend,
        plan=case.plan,
        visibility=visibility,
        timeout_scale=None if timeout_scale == (definition.timeout_scale or 1) else timeout_scale,
    )
    spec = _new_spec(manifest, definition, [some_fault_hit], workload)
    spec = replace(spec, case=case, skipped=tuple(skipped), diagnose=diagnose)
    spec = replace(spec, precondition=case.violation.precondition if case.violation else None)
    if written:
        return replace(spec, case=None, needs=written.needs), written.function
    match case.body:
        case Rounds() as body:
            has_data = not definition.why_unsupported("workload")
            spec = _for_rounds(spec, body, workload.needs if has_data else (), known)
            make_runner = search.round_runner if search else RoundRunner
            return spec, lambda cluster: make_runner(cluster, workload, body.load).run_case(body, known)
        case Steps(steps=steps, needs=needs):
            limit_s = spec.limit_s + sum(step.seconds for step in steps if isinstance(step, Wait))
            return replace(spec, needs=needs, limit_s=limit_s), partial(run_steps, all_steps=steps)
        case Schedule() as schedule:
            return _for_schedule(spec, schedule, workload), lambda cluster: Nemesis(cluster, case).run()


def _for_rounds(spec: RunSpec, body: Rounds, of_load: Sequence[str], known: Mapping[str, Round]) -> RunSpec:
    needs = dict.fromkeys(of_load)
    for number, planned in enumerate(body.rounds):
        if planned.name not in known:
            advice = f"see `{PROGRAM} list --all`, or pass its file with `replay --rounds` or `run_rounds(file=...)`"
            if variants := [name for name, round_ in known.items() if round_.family == planned.name]:
                advice = f"name one of its variants: {', '.join(variants)}"
            raise UserError(f"there is no round {planned.name!r}; {advice}")
        if known[planned.name].place == "start" and (number or planned.modifier):
            raise UserError(f"cannot run {planned.pair}: it starts the nodes; put it first, without a modifier")
        _check_step(planned, known[planned.name])
        needs |= dict.fromkeys(known[planned.name].needs)
        if planned.modifier:
            require_known("modifier", planned.modifier, MODIFIERS)
            needs |= dict.fromkeys(MODIFIERS[planned.modifier].needs)
    whole_sweeps = sum(isinstance(known[planned.name], Sweep) and not planned.point for planned in body.rounds)
    executions = len(body.rounds) + STEPS_PER_SWEEP * whole_sweeps
    return replace(
        spec,
        needs=tuple(needs),
        start="deferred" if known[body.rounds[0].name].place == "start" else "ready",
        probes_service=False,
        precondition=spec.precondition and _without_step_faults(spec.precondition, body, known),
        # Intercepting every write is slow and needs a restart, so only a case that asks for it fills a disk.
        left_out={"full_disk"}.difference(needs).union(body.left_out),
        limit_s=spec.limit_s * (1 + executions * body.repeat / ROUNDS_PER_LIMIT),
    )


def _without_step_faults(precondition: Precondition, body: Rounds, known: Mapping[str, Round]) -> Precondition:
    """Return the precondition without the disk faults of the case's sweeps, whose steps a fix may have removed."""
    sweeps = (known[planned.name] for planned in body.rounds)
    of_steps = {sweep.fault for sweep in sweeps if isinstance(sweep, CallSweep) and sweep.fault not in STOPS}
    faults = tuple(kind for kind in precondition.faults if kind not in of_steps)
    during = tuple(kind for kind in precondition.during if kind not in of_steps)
    return msgspec.structs.replace(precondition, faults=faults, during=during)


def _check_step(planned: PlannedRound, round_: Round) -> None:
    """Raise UserError if a sweep is planned with a modifier, or at a point that cannot be one of its steps."""
    if not isinstance(round_, Sweep):
        return
    if planned.modifier:
        raise UserError(f"cannot run {planned.pair}: a sweep needs an idle cluster; leave the modifier out")
    if planned.point and not round_.is_step(planned.point):
        advice = "copy one from a run of this sweep, or leave the point out to run all"
        raise UserError(f"cannot run {planned}: that is no step; {advice}")


def _for_schedule(spec: RunSpec, schedule: Schedule, workload: Workload) -> RunSpec:
    return replace(
        spec,
        needs=(*needs_of(workload, retries=schedule.retries), *schedule.needs),
        limit_s=spec.limit_s + SCHEDULE_SLACK * schedule.length_s,
        start="manual",
        diagnose=spec.diagnose or spec.manifest.backend != "live",  # Virtual time costs little.
        probes_service=False,
    )


def _without_unmet_needs(case: Case, system: SystemSpec, backend: str) -> tuple[Case, list[CheckResult]]:
    """Return the case without the faults that its cluster cannot inject, and check results that report them skipped."""

    def why_unsupported(need: str) -> str | None:
        if backend != "live":
            from bench.backends.simulated.backend import why_not_simulated  # Slow to import.

            return why_not_simulated(need)
        return why_unsupported_here(need, system) or system.definition.why_unsupported(need)

    schedule = case.schedule
    unmet = {need: reason for need in schedule.needs if (reason := why_unsupported(need))}
    skipped = [_skipped_faults(schedule, need, reason) for need, reason in unmet.items()]
    retries = schedule.retries and not why_unsupported("deduplication")
    case = case.with_body(faults=schedule.without(unmet).faults, retries=retries)
    if unmet and not any(isinstance(action, Fault | Admin) for action in case.schedule.faults):
        reason = "every fault was left out; see the SKIPPED checks"
        remedies = () if backend == "live" else (Remedy.BACKEND,)
        skipped.append(CheckResult(some_fault_hit.__name__, Verdict.UNKNOWN, reason, remedies=remedies))
    return case, skipped


def _skipped_faults(schedule: Schedule, need: str, reason: str) -> CheckResult:
    faults = [f"left out: {fault}" for fault in schedule.faults if need in fault.all_needs]
    return CheckResult(f"without {need}", Verdict.SKIPPED, reason, details=tuple(faults), rule=LEFT_OUT)
