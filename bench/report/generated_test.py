"""Generates a pytest file from an interactive run or a case (docs/guides/fixing.md)."""

from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from bench.checkers.fault_coverage import coverage_of, faults_that_missed, some_fault_hit
from bench.cluster.round_engine.modifiers import MODIFIERS
from bench.core.case import PROFILES, Case, Rounds, Settings
from bench.core.schedule import Schedule
from bench.core.steps import Administer, Inject, Restart, Send, Spawn, Step, Steps
from bench.core.timeline import UnrecordedRequest
from bench.core.verdict import CheckResult, Verdict, Visibility, first_violation
from bench.core.violation import StoredViolation
from bench.replays import case_file, interactive
from bench.replays.violations import stored_violation
from bench.report.terminal import relative_path, replay_command, shrink_line, system_of
from bench.runs import checking, store
from bench.runs.manifest import Manifest, RunKind
from bench.runs.store import StoredRun
from bench.scenarios.rounds import MEASURING_ROUNDS, ROUNDS, SWEEPS
from bench.scenarios.steps.codegen import write_attempts, write_rounds, write_schedule, write_steps, write_test
from bench.systems.spec import DEFAULT_SYSTEM, SystemSpec
from bench.workloads.custom import OWN
from bench.workloads.key_value.linearizability import linearizable
from faults.phrases import counted

BUNDLED = "the bundled node"
CHECKED = "When the test ends, the cluster is healed and its whole history is checked."
INCOMPLETE = "Another client, such as curl, also sent requests. Those that the bench did not record are missing here."
MAY_FAIL = (
    "The test allows that, because a correct system may refuse a request. If one must succeed, assert its `ok`, "
    "or wait for it with `cluster.put(key, value, among=nodes)`."
)
NO_EFFECT = (
    "A fault that has no effect makes the test inconclusive, so pytest skips it. "
    "Delete that fault from the test, or keep it active until traffic meets it."
)
WITH_APPLICATIONS = (
    "An application gets the environment of pytest; pass what else it needs as `env`. "
    "Requests of clients that `spawn` did not start may be missing here."
)
NEEDS_NO_FAULT = "The bug needs no fault, so the recovery phase's requests, to keys such as end-1, may trigger it."
RUNS_ROUNDS = "This test runs rounds of the search:"
NO_RATE = (
    "No replay has reproduced the failure yet, so this test may miss the bug, and cannot confirm a fix. "
    "Unless an attempt fails, it is skipped as inconclusive."
)
COUNT_YOURSELF = (
    "Run it a few times with the bug, and add your counts to the violation, as in `reproduced=3, attempts=4`."
)
NO_VIOLATION = "The case stores no violation, so this test makes one attempt, and may pass with a bug."
SHRUNK = (
    "The shrunk case may cover only a part of the bug, so an incomplete fix may pass this test. "
    "To confirm a fix, run `replay` on the case, which includes the original case from before shrinking."
)
OWN_ROUNDS = Path("rounds.py")
"""The assumed file of any rounds that are not built in, if no run names it."""


class GeneratedTest(NamedTuple):
    """A pytest file that repeats the steps of a run."""

    source: str
    warnings: tuple[str, ...]
    """Why the test may pass or be skipped although the user saw something wrong. Its docstring has them too."""
    hint: str = ""
    """The next command, if the test alone cannot confirm a fix."""


def find_source(name: str, runs: Path) -> tuple[StoredRun | None, Path]:
    """Return the run and the case file for a test. Raises UserError if there is no such run.

    `name` is a run, or a case file, which may have no run. "last" selects the newest run that can become a test.
    """
    if Path(name).is_file():
        folder = Path(name).absolute().parent
        return store.read(folder) if (folder / store.HISTORY).exists() else None, Path(name)
    run = store.find(runs, name)
    if name == "last":  # A shrinking attempt, or the test of an earlier attempt, may have left a newer run.
        run = _last_with_test(store.runs_in(runs).runs) or run
        store.require_readable_since(runs, _saved_at(run))
    return run, _best_file(run)


def _best_file(run: StoredRun) -> Path:
    """Return the file to generate a test from: the run's shrunk case, or else its original one, which may not exist."""
    smallest = run.folder / store.SMALLEST
    return smallest if smallest.exists() else run.folder / store.CASE


def _saved_at(run: StoredRun) -> float:
    file = _best_file(run)
    return file.stat().st_mtime if file.exists() else run.manifest.began.timestamp()


def _last_with_test(runs: Sequence[StoredRun]) -> StoredRun | None:
    """Return the most recently saved run that can become a test: an interactive run, or one with a failing case."""

    def can_become_test(run: StoredRun) -> bool:
        file = _best_file(run)
        return run.manifest.kind is RunKind.UP or (file.exists() and case_file.read(file).violation is not None)

    return next(filter(can_become_test, sorted(runs, key=_saved_at, reverse=True)), None)


def as_test(run: StoredRun | None, file: Path) -> GeneratedTest:
    """Generate a pytest file from the case in `file` or, if that does not exist, from the run's recorded steps.

    Raises UserError if there is neither.
    """
    if run is None:
        return _test_of_case(case_file.read(file), file, None)
    manifest = run.manifest
    case = run.located(case_file.read(file)) if file.exists() else interactive.case_of(run)
    is_incomplete = (
        manifest.kind is RunKind.UP and not case.applications and any(run.evidence().records(UnrecordedRequest))
    )
    warnings = [INCOMPLETE] if is_incomplete else []
    found: Sequence[CheckResult] = ()
    if not (case.violation or isinstance(case.body, Schedule)):
        results = run.results() if manifest.verdict else checking.recheck(run)
        found = results.all if results else ()
    if violation := first_violation(found):
        case = case.with_violation(stored_violation(violation, coverage_of(run.evidence())))
    warnings += _why_it_may_be_skipped(case, run)
    if case.violation or not isinstance(case.body, Steps):
        return _test_of_case(case, file, manifest, *warnings)
    about = [f"Recorded interactively on {system_of(manifest) or BUNDLED}, on {manifest.began:%Y-%m-%d}."]
    if case.applications:
        about.append(WITH_APPLICATIONS)
    warnings += _why_it_may_pass(case.body.steps, found)
    source = write_test(
        _statements(case.body, manifest),
        name="recorded steps",
        about=[*about, *warnings, CHECKED],
        marker=_marker(case, manifest),
    )
    return GeneratedTest(source, tuple(warnings))


def _test_of_case(case: Case, file: Path, manifest: Manifest | None, *warnings: str) -> GeneratedTest:
    body = case.body
    violation = case.violation
    about = _describe_violation(violation, manifest) if violation else [f"Runs the case {file.name}."]
    round_file = _round_file(case, manifest)
    fixture = "run_steps"
    if isinstance(body, Rounds):
        fixture = "run_rounds"
        about += _describe_rounds(body)
        statements = write_rounds(body, violation, str(round_file) if round_file else None)
    elif isinstance(body, Schedule):
        statements = write_schedule(body, violation)
    else:
        about.append(CHECKED)
        if case.applications:
            about.append(WITH_APPLICATIONS)
        elif violation and not any(isinstance(step, Inject | Restart | Administer) for step in body.steps):
            about.append(NEEDS_NO_FAULT)
        statements = write_attempts(_statements(body, manifest), violation)
    caveats, hint = _caveats(case, file if file.exists() else file.parent, manifest)
    source = write_test(
        statements,
        name=f"against {violation.signature}" if violation else file.stem,
        about=[*about, *warnings, *caveats],
        marker=_marker(case, manifest) | {"workload": None if case.workload == OWN else case.workload},
        fixture=fixture,
    )
    return GeneratedTest(source, (*warnings, *caveats), hint)


def _describe_violation(violation: StoredViolation, manifest: Manifest | None) -> list[str]:
    subject = f"On {manifest.began:%Y-%m-%d}, {system_of(manifest) or BUNDLED}" if manifest else "The case"
    about = [f"{subject} was {violation.verdict}: {violation.reason or violation.signature}."]
    if needed := violation.attempts_needed:
        failed = f"{violation.reproduced} of {counted(violation.attempts, 'attempt')} failed"
        about.append(f"With that bug, {failed}, so {needed} must pass.")
    return about


def _describe_rounds(body: Rounds) -> list[str]:
    points = dict.fromkeys((planned.name, planned.point if planned.name in SWEEPS else "") for planned in body.rounds)
    executed = [f"{name}: {ROUNDS[name].describe(point)}" if name in ROUNDS else name for name, point in points]
    if any(point for _, point in points):
        executed.append("If those attempts pass, the whole sweep runs once, because a change can move a step.")
    modifiers = dict.fromkeys(planned.modifier for planned in body.rounds)
    executed += [f"{name}: {MODIFIERS[name].description}" for name in modifiers if name in MODIFIERS]
    return [RUNS_ROUNDS, *executed]


def _round_file(case: Case, manifest: Manifest | None) -> Path | None:
    if manifest and manifest.file:
        return relative_path(Path(manifest.file))
    names = {planned.name for planned in case.body.rounds} if isinstance(case.body, Rounds) else set()
    return OWN_ROUNDS if names.difference(ROUNDS, MEASURING_ROUNDS) else None


def _caveats(case: Case, source: Path, manifest: Manifest | None) -> tuple[list[str], str]:
    """Return why the test alone cannot confirm a fix, and a hint with the command that helps, if there is one."""
    system = SystemSpec.parse(case.system)
    visibility = manifest.visibility if manifest else Visibility.TRACES
    round_file = _round_file(case, manifest)
    if case.violation is None:
        return [NO_VIOLATION], ""
    if not case.violation.reproduced:
        if case.applications or isinstance(case.body, Schedule):  # `shrink` refuses both.
            return [NO_RATE, COUNT_YOURSELF], ""
        return [NO_RATE], shrink_line(source, system, visibility, round_file)
    if case.found:
        return [SHRUNK], f"to confirm a fix: {replay_command(source, 'live', system, visibility, round_file)}"
    return [], ""


def _statements(body: Steps, manifest: Manifest | None) -> list[str]:
    asserts = manifest is not None and linearizable.__name__ in manifest.checks
    return write_steps(list(map(_from_working_folder, body.steps)), len(body.names.nodes), asserts=asserts)


def _why_it_may_pass(steps: Sequence[Step], results: Sequence[CheckResult]) -> list[str]:
    """Return warnings about problems in the recorded run, such as failed requests, that its test would not catch."""
    warnings = []
    if error := next((result for result in results if result.verdict is Verdict.ERROR), None):
        warnings.append(f"The test may not repeat this, because its cause is unknown: {error.reason}.")
    unserved = [step for step in steps if isinstance(step, Send | Administer) and not step.was_served]
    if unserved:
        warnings.append(f"{counted(len(unserved), 'request')} failed during the recording. {MAY_FAIL}")
    return warnings


def _why_it_may_be_skipped(case: Case, run: StoredRun) -> list[str]:
    """Return a warning that names the recorded faults without an effect, if those would make the test inconclusive."""
    if case.found or not isinstance(case.body, Steps):
        return []
    evidence = run.evidence()
    missed = dict.fromkeys(fault.phrase for fault in faults_that_missed(evidence))
    is_tolerated = case.violation and some_fault_hit(evidence).verdict is Verdict.VALID  # The check of `run_steps`.
    if not missed or is_tolerated:
        return []
    return [f"This had no effect during the recording: {'; '.join(missed)}. {NO_EFFECT}"]


def _from_working_folder(step: Step) -> Step:
    return replace(step, folder=str(relative_path(Path(step.folder)))) if isinstance(step, Spawn) else step


def _marker(case: Case, manifest: Manifest | None) -> dict[str, object]:
    """Return the arguments of `@pytest.mark.cluster` that recreate the run's cluster. None stands for the default."""
    settings = case.settings
    if manifest and manifest.kind is RunKind.UP and manifest.profile and not case.found:
        settings = Settings().with_timeout_scale(manifest.timeout_scale).with_disk(settings.disk)
    # In `settings`, a timeout scale of 1 stands for the system's own, so the marker must have an explicit 1.
    timeout_scale = 1 if (manifest or settings).timeout_scale == 1 else None
    return {
        "nodes": len(case.plan.members),
        "spare": len(case.plan.spares) or None,
        "system": None if case.system == str(DEFAULT_SYSTEM) else case.system.replace(f"{Path.cwd()}/", "./"),
        "seeded_bug": case.seeded_bug,
        "seed": case.seed or None,  # It decides, for example, whether a power loss tears a write.
        "profile": next((name for name, timings in PROFILES.items() if timings == case.settings.node.timings), None),
        "timeout_scale": timeout_scale,
        "needs": ["full_disk"] if "full_disk" in case.body.needs else None,
        "settings": None if settings == Settings() else settings,
    }
