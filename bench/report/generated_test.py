"""Generates a pytest file from an interactive run, or from a failure that a search found (docs/guides/fixing.md)."""

from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from bench.checkers.fault_coverage import coverage_of
from bench.cluster.round_engine.modifiers import MODIFIERS
from bench.core.case import PROFILES, Case, Rounds, Settings
from bench.core.steps import Administer, Inject, Restart, Send, Spawn, Step, Steps
from bench.core.timeline import UnrecordedRequest
from bench.core.verdict import CheckResult, Verdict, first_violation
from bench.core.violation import StoredViolation
from bench.report.terminal import relative_path, system_of
from bench.runs import case_file, checking, interactive, store
from bench.runs.manifest import Manifest, RunKind
from bench.runs.reproduction import stored_violation
from bench.runs.store import StoredRun
from bench.scenarios.rounds import ROUNDS
from bench.scenarios.steps.codegen import write_rounds, write_steps, write_test
from bench.systems.spec import DEFAULT_SYSTEM
from bench.workloads.custom import OWN
from bench.workloads.key_value.linearizability import linearizable
from faults.errors import UserError
from faults.phrases import counted

BUNDLED = "the bundled node"
CHECKED = "When the test ends, the cluster is healed and its whole history is checked."
INCOMPLETE = "Another client, such as curl, also sent requests. Those that the bench did not record are missing here."
MAY_FAIL = (
    "The test allows that, because a correct system may refuse a request. If one must succeed, assert its `ok`, "
    "or wait for it with `cluster.put(key, value, among=nodes)`."
)
WITH_APPLICATIONS = (
    "An application gets the environment of pytest; pass what else it needs as `env`. "
    "Requests of clients that `spawn` did not start may be missing here."
)
NEEDS_NO_FAULT = "The bug needs no fault, so the recovery phase's requests, to keys such as end-1, may trigger it."
RUNS_ROUNDS = "This test runs rounds of the search:"
NO_RATE = "The failure was seen once, and no replay has repeated it yet, so this test may pass with the bug."
SHRUNK = (
    "The shrunk case may cover only a part of the bug, so an incomplete fix may pass this test. "
    "To confirm a fix, also run `replay` on the case, which includes the original case from before shrinking."
)
UNMEASURED_ATTEMPTS = 3
"""The attempts that a generated test makes if its case was never replayed."""
RARE_ATTEMPTS = 10
"""The attempts that a generated test makes if no replay reproduced the failure."""


class GeneratedTest(NamedTuple):
    """A pytest file that repeats the steps of a run."""

    source: str
    warnings: tuple[str, ...]
    """Why the test may pass although the user saw something wrong. Its docstring has them too."""


def find_source(name: str, runs: Path) -> tuple[StoredRun, Path]:
    """Return the run and the case file for a test. Raises UserError if there is no such run.

    `name` is a run, or a file in its folder. "last" selects the newest run that can become a test.
    """
    if Path(name).is_file():
        return store.find(runs, str(Path(name).absolute().parent)), Path(name)
    run = store.find(runs, name)
    if name == "last":  # A shrinking attempt, or the test of an earlier attempt, may have left a newer run.
        run = _last_with_test(store.runs_in(runs).runs) or run
    return run, _best_file(run)


def _best_file(run: StoredRun) -> Path:
    """Return the file to generate a test from: the run's shrunk case, or else its original one, which may not exist."""
    smallest = run.folder / store.SMALLEST
    return smallest if smallest.exists() else run.folder / store.CASE


def _last_with_test(runs: Sequence[StoredRun]) -> StoredRun | None:
    """Return the most recently saved run that can become a test: an interactive run, or one with a failing case."""

    def saved_at(run: StoredRun) -> float:
        file = _best_file(run)
        return file.stat().st_mtime if file.exists() else run.manifest.began.timestamp()

    def can_become_test(run: StoredRun) -> bool:
        file = _best_file(run)
        return run.manifest.kind is RunKind.UP or (file.exists() and case_file.read(file).violation is not None)

    return next(filter(can_become_test, sorted(runs, key=saved_at, reverse=True)), None)


def as_test(run: StoredRun, file: Path | None = None) -> GeneratedTest:
    """Generate a pytest file from the run's failing case, or else from its recorded steps.

    `file` is the case file, by default the run's smallest. Raises UserError if there are no steps and no failed rounds.
    """
    manifest = run.manifest
    file = file or _best_file(run)
    case = case_file.read(file) if file.exists() else None
    if case and case.violation and (case.violation.attempts or manifest.kind is not RunKind.UP):
        return _test_of_finding(case, case.violation, manifest)
    results = run.results() if manifest.verdict else checking.recheck(run)
    found = results.all if results else ()
    violation = first_violation(found)
    if case and violation and isinstance(case.body, Rounds):
        stored = stored_violation(violation, coverage_of(run.evidence()))
        return _test_of_finding(case.with_violation(stored), stored, manifest)
    case = interactive.case_of(run)
    about = [f"Recorded interactively on {system_of(manifest) or BUNDLED}, on {manifest.began:%Y-%m-%d}."]
    if violation:
        about.append(f"That run's result was {violation.verdict}: {violation.reason}.")
    assert isinstance(case.body, Steps)
    warnings = [] if violation else _why_it_may_pass(case.body.steps, found)
    if case.applications:
        about.append(WITH_APPLICATIONS)
    elif any(run.evidence().records(UnrecordedRequest)):
        warnings.append(INCOMPLETE)
    settings = Settings().with_timeout_scale(manifest.timeout_scale).with_disk(case.settings.disk)
    source = write_test(
        _statements(case.body, manifest),
        name=_test_name(violation),
        about=[*about, *warnings, CHECKED],
        marker=_marker(case, manifest, settings if manifest.kind is RunKind.UP and manifest.profile else case.settings),
    )
    return GeneratedTest(source, tuple(warnings))


def _test_of_finding(case: Case, violation: StoredViolation, manifest: Manifest) -> GeneratedTest:
    body = case.body
    attempts = violation.attempts_needed or (RARE_ATTEMPTS if violation.attempts else UNMEASURED_ATTEMPTS)
    found = (
        f"On {manifest.began:%Y-%m-%d}, {system_of(manifest) or BUNDLED} was {violation.verdict}: {violation.reason}."
    )
    rate = f"The test makes {attempts} attempts."
    if violation.attempts:
        failed = f"{violation.reproduced} of {violation.attempts} attempts failed"
        rate = f"With that bug, {failed}, so the test makes {attempts}."
    warnings: tuple[str, ...] = () if violation.reproduced else (NO_RATE,)
    if case.found:
        warnings += (SHRUNK,)
    name = f"against {violation.signature}"
    marker = _marker(case, manifest, case.settings)
    if isinstance(body, Steps):
        about = [found, f"{rate} {CHECKED}", *warnings]
        if not any(isinstance(step, Inject | Restart | Administer) for step in body.steps):
            about.append(NEEDS_NO_FAULT)
        marker["skip_inconclusive"] = True
        source = write_test(_statements(body, manifest), name=name, about=about, marker=marker, attempts=attempts)
        return GeneratedTest(source, warnings)
    if not isinstance(body, Rounds):
        raise UserError(f"a schedule has no steps; copy {store.SMALLEST} into your tests as NAME.case.json")
    names = dict.fromkeys(planned.name for planned in body.rounds)
    executed = [f"{name}: {ROUNDS[name].description}" if name in ROUNDS else name for name in names]
    modifiers = dict.fromkeys(planned.modifier for planned in body.rounds)
    executed += [f"{name}: {MODIFIERS[name].description}" for name in modifiers if name in MODIFIERS]
    statements = write_rounds(body, violation, attempts, manifest.file and str(relative_path(Path(manifest.file))))
    marker["workload"] = None if case.workload == OWN else case.workload
    about = [found, RUNS_ROUNDS, *executed, rate, *warnings]
    return GeneratedTest(write_test(statements, name=name, about=about, marker=marker, fixture="run_rounds"), warnings)


def _statements(body: Steps, manifest: Manifest) -> list[str]:
    asserts = checking.name_of(linearizable) in manifest.checks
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


def _from_working_folder(step: Step) -> Step:
    return replace(step, folder=str(relative_path(Path(step.folder)))) if isinstance(step, Spawn) else step


def _test_name(violation: CheckResult | None) -> str:
    if violation is None:
        return "recorded steps"
    if violation.verdict is not Verdict.INVALID:
        return f"no {violation.verdict}"
    if violation.anomaly:
        return f"no {violation.anomaly.name.lower()}"
    if violation.check == linearizable.__name__:
        return "history is linearizable"
    return violation.rule or violation.check


def _marker(case: Case, manifest: Manifest, settings: Settings) -> dict[str, object]:
    """Return the arguments of `@pytest.mark.cluster` that recreate the run's cluster. None stands for the default."""
    # In `settings`, a timeout scale of 1 stands for the system's own, so the marker must have an explicit 1.
    timeout_scale = 1 if manifest.timeout_scale == 1 else None
    return {
        "nodes": len(case.plan.members),
        "spare": len(case.plan.spares) or None,
        "system": None if manifest.system == DEFAULT_SYSTEM else case.system.replace(f"{Path.cwd()}/", "./"),
        "seeded_bug": case.seeded_bug,
        "seed": case.seed or None,  # It decides, for example, whether a power loss tears a write.
        "profile": next((name for name, timings in PROFILES.items() if timings == case.settings.node.timings), None),
        "timeout_scale": timeout_scale,
        "needs": ["full_disk"] if "full_disk" in case.body.needs else None,
        "settings": None if settings == Settings() else settings,
        "precondition": case.violation and case.violation.precondition,
    }
