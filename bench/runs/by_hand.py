"""The run of a cluster that `up` started: its result, its case and its test (docs/tutorials/by-hand.md)."""

import math
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from bench.by_hand.as_test import write_test
from bench.by_hand.derivation import derive_steps
from bench.core.case import PROFILES, Case, Settings
from bench.core.steps import Administer, Send, Spawn, Step, Steps
from bench.core.timeline import UnrecordedRequest
from bench.core.verdict import Finding, Verdict, first_violation
from bench.runs import checking, store
from bench.runs.manifest import Manifest, RunKind
from bench.runs.store import StoredRun
from bench.systems.spec import DEFAULT_SYSTEM
from bench.workloads.key_value.linearizability import linearizable
from faults.errors import UserError
from faults.phrases import counted

CHECKED = "When the test ends, the cluster is healed and its whole history is checked."
INCOMPLETE = (
    "Another client, such as curl, also sent requests. The bench did not record them, so they are missing here."
)
NO_VIOLATION = (
    "No check found a violation in that run, so this test cannot notice what you saw, unless its ending does. "
    "Add an assertion for what you expected."
)
MAY_FAIL = (
    "The test allows that, because a correct system may refuse a request. If one must succeed, assert its `ok`, "
    "or wait for it with `cluster.put(key, value, among=nodes)`."
)
WITH_APPLICATIONS = (
    "An application gets the environment of pytest; pass what else it needs as `env`. "
    "Requests of other clients, such as curl, are missing here."
)


def store_case(run: StoredRun) -> None:
    """Store the case of a run that has ended and was checked, if it has any steps."""
    findings = run.findings()
    case = _derive_case(run, findings) if findings else None
    if case:
        store.write_atomically(run.folder / store.CASE, case.to_json())


def case_of(run: StoredRun) -> Case:
    """Return the steps of a run by hand, or of its replay, even if it has not ended. Raises UserError."""
    case = run.case()
    if case is None and run.manifest.kind is RunKind.UP:
        case = _derive_case(run, checking.recheck(run).findings)
        if case is None:
            raise UserError(f"{run.id} has no steps: no command changed or read its cluster; try `isolate` and `put`")
    if case is None or not isinstance(case.body, Steps):
        advice = f"copy its {store.CASE} into your tests as NAME.case.json" if case else "choose a run of `up`"
        raise UserError(f"{run.id} has no steps: it was not made by hand; {advice}")
    return case


def _derive_case(run: StoredRun, findings: store.Findings) -> Case | None:
    manifest = run.manifest
    plan = manifest.plan
    violation = first_violation(findings.all)
    shown_s = violation.at_s if violation and violation.at_s else math.inf
    steps = derive_steps(run.evidence(), plan, shown_s)
    if not steps:
        return None
    return Case(
        system=plan.system,
        flaw=plan.flaw,
        settings=plan.settings,
        workload=manifest.workload,
        body=Steps(nodes=len(plan.members), spare=len(plan.spares), steps=steps),
    )


class KeptTest(NamedTuple):
    """A pytest file that repeats the steps of a run."""

    source: str
    warnings: tuple[str, ...]
    """Why the test may pass although the user saw something wrong. Its docstring has them too."""


def as_test(run: StoredRun) -> KeptTest:
    """Return the test of a run by hand. Raises UserError."""
    case = case_of(run)
    assert isinstance(case.body, Steps)
    manifest = run.manifest
    findings = run.findings() if manifest.verdict else checking.recheck(run).findings
    found = findings.all if findings else ()
    violation = first_violation(found)
    system = manifest.system_title if manifest.system.is_third_party else "the bundled node"
    about = [f"Recorded by hand on {system}, on {manifest.began:%Y-%m-%d}."]
    if violation:
        about.append(f"That run's result was {violation.verdict}: {violation.reason}.")
    warnings = [] if violation else _why_it_may_pass(case.body.steps, found)
    if case.applications:
        about.append(WITH_APPLICATIONS)
    elif any(run.evidence().records(UnrecordedRequest)):
        warnings.append(INCOMPLETE)
    source = write_test(
        list(map(_from_working_folder, case.body.steps)),
        name=_test_name(violation),
        about=[*about, *warnings, CHECKED],
        marker=_marker(case, manifest),
        nodes=len(case.plan.nodes),
        asserts=checking.name_of(linearizable) in manifest.checks,
    )
    return KeptTest(source, tuple(warnings))


def _why_it_may_pass(steps: Sequence[Step], findings: Sequence[Finding]) -> list[str]:
    """Return what the test of a run without a violation cannot notice."""
    warnings = [NO_VIOLATION]
    if doubt := next((finding for finding in findings if finding.is_amiss), None):
        warnings.append(f"The test may not repeat this, because its cause is unknown: {doubt.reason}.")
    unserved = [step for step in steps if isinstance(step, Send | Administer) and not step.was_served]
    if unserved:
        warnings.append(f"{counted(len(unserved), 'request')} failed by hand. {MAY_FAIL}")
    return warnings


def _from_working_folder(step: Step) -> Step:
    """Return the step with an application's folder as a relative path, if that is within the working folder."""
    if isinstance(step, Spawn) and Path(step.folder).is_relative_to(Path.cwd()):
        return replace(step, folder=str(Path(step.folder).relative_to(Path.cwd())))
    return step


def _test_name(violation: Finding | None) -> str:
    if violation is None:
        return "recorded steps"
    if violation.verdict is not Verdict.INVALID:
        return f"no {violation.verdict}"
    if violation.anomaly:
        return f"no {violation.anomaly.name.lower()}"
    if violation.check == linearizable.__name__:
        return "history is linearizable"
    return violation.rule or violation.check


def _marker(case: Case, manifest: Manifest) -> dict[str, object]:
    """Return the arguments of the `cluster` marker. None stands for the default."""
    settings = Settings().with_patience(manifest.patience).with_disk(case.settings.disk)
    return {
        "nodes": len(case.plan.members),
        "spare": len(case.plan.spares) or None,
        "system": None if manifest.system == DEFAULT_SYSTEM else case.system.replace(f"{Path.cwd()}/", "./"),
        "flaw": case.flaw,
        "profile": next((name for name, timings in PROFILES.items() if timings == case.settings.node.timings), None),
        "needs": ["full_disk"] if "full_disk" in case.body.needs else None,
        "settings": None if settings == Settings() else settings,
    }
