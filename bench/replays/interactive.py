"""The run of a cluster that `up` started: its result and its case (docs/tutorials/interactive.md)."""

import math
from collections.abc import Iterable

from bench.core.case import Case
from bench.core.coverage import Coverage
from bench.core.steps import Steps
from bench.core.verdict import UNDECIDED, Verdict, first_violation, worst
from bench.replays.violations import stored_violation
from bench.runs import checking, store
from bench.runs.manifest import RunKind
from bench.runs.private_files import write_atomically
from bench.runs.store import StoredRun
from bench.scenarios.steps.derivation import derive_steps
from faults.errors import UserError


def exit_status(runs: Iterable[StoredRun]) -> int:
    """Return the exit status of the worst violation in these stopped runs, or else 2 if one is not fully checked.

    Other UNKNOWNs and ERRORs give 0: a fault that hit nothing, for example, is usual in an interactive run. So does a
    kept cluster, whose verdict is the exit status of pytest or `replay`.
    """
    own = [run for run in runs if run.manifest.kind is RunKind.UP]
    verdict = worst(filter(None, (run.manifest.verdict for run in own)))
    if verdict.is_violation:
        return verdict.exit_status
    return 0 if all(map(_is_fully_checked, own)) else Verdict.UNKNOWN.exit_status


def _is_fully_checked(run: StoredRun) -> bool:
    results = run.results()
    if results is None or run.manifest.verdict is None:
        return False
    return not any(result.rule in (UNDECIDED, checking.CRASHED) for result in results.offline)


def store_case(run: StoredRun) -> None:
    """Save the commands of a finished, checked interactive run as a replayable case file, if there were any."""
    results = run.results()
    case = _derive_case(run, results) if results else None
    if case:
        write_atomically(run.folder / store.CASE, case.to_json())


def case_of(run: StoredRun) -> Case:
    """Return the commands of an `up` session, or of its replay, as a case. Raises UserError if there are none."""
    case = run.case()
    if case is None and run.manifest.kind is RunKind.UP:
        case = _derive_case(run, checking.recheck(run))
        if case is None:
            raise UserError(f"{run.id} has no steps: no command changed or read its cluster; try `isolate` and `put`")
    if case is None or not isinstance(case.body, Steps):
        advice = f"copy its {store.CASE} into your tests as NAME.case.json" if case else "choose a run of `up`"
        raise UserError(f"{run.id} has no steps: it is not an interactive run; {advice}")
    return case


def _derive_case(run: StoredRun, results: store.CheckResults) -> Case | None:
    manifest = run.manifest
    plan = manifest.plan
    violation = first_violation(results.all)
    violation_s = violation.at_s if violation and violation.at_s else math.inf
    steps = derive_steps(run.evidence(), plan, violation_s)
    if not steps:
        return None
    return Case(
        system=plan.system,
        seeded_bug=plan.seeded_bug,
        settings=plan.settings,
        workload=manifest.workload,
        body=Steps(nodes=len(plan.members), spare=len(plan.spares), steps=steps),
        violation=stored_violation(violation, Coverage()) if violation else None,
    )
