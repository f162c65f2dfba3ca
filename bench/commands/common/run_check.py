"""The check of a stored run or a running cluster, for the commands `check`, `up` and `down`."""

import re
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager
from pathlib import Path

from rich.filesize import decimal

from bench.control import registry
from bench.control.client import find, request_status
from bench.control.registry import DEFAULT_NAME
from bench.core.verdict import CheckResult, Verdict, combined, distinct_violations, signature
from bench.replays import interactive
from bench.report import terminal
from bench.report.console import VERDICT_COLOURS, console, describe_split_brain, print_lines
from bench.report.progress import showing
from bench.runs import runner, store
from bench.runs.checking import recheck
from bench.runs.folders import runs_path
from bench.runs.manifest import RunKind, code_digest
from bench.runs.store import RunState, StoredRun
from bench.systems.spec import SystemSpec
from bench.workloads import default_workload
from faults.errors import UserError


def default_run(name: str) -> str:
    """Return the folder of the running cluster of this name, or else of the last run."""
    if name != DEFAULT_NAME or name in registry.starting():
        return find(name).folder
    running = registry.look_up(name)
    if running:
        return running.folder
    latest = store.find(runs_path(), "last")
    notice = f"no cluster is running; checking the last run, {latest.manifest.name} {latest.id}"
    print_lines(console(stderr=True), notice)
    return str(latest.folder)


def find_run(run: str) -> StoredRun:
    return store.find(runs_path(), run)


def showing_check(run: StoredRun) -> AbstractContextManager[object]:
    """Show that the run is being checked during the block. For a large run, say so at once in a pipe too."""
    out = console()
    size_bytes = run.evidence_bytes
    doing = f"checking {decimal(size_bytes)} of evidence"
    if size_bytes > runner.QUICK_CHECK_BYTES and not out.is_terminal:
        print_lines(console(stderr=True), doing)
    return showing(out, doing)


def check_run(run: StoredRun, system: SystemSpec | None) -> Verdict:
    """Check the run again, print the results beside the stored ones, and return the verdict."""
    state = run.state
    if state is RunState.RUNNING and run.manifest.kind is not RunKind.UP:
        raise UserError(f"{run.id} is {terminal.outcome(run)}; check it when it has ended")
    own_checks = default_workload(system.definition).checks if system else ()
    out = console()
    with showing_check(run):
        rechecked = recheck(run, own_checks)
    stored = run.results()
    results = rechecked.all
    verdict = combined(results)
    distinct = distinct_violations(results)
    shown = [found for found in results if not found.is_secondary or found in distinct]
    if distinct:
        evidence = run.evidence()
        shown = [terminal.with_events(found, evidence) if found in distinct else found for found in shown]
    lines = [*terminal.results(shown), *terminal.advice(shown)]
    if run.manifest.kind is RunKind.UP:
        lines = [re.sub(f"^{Verdict.VALID} ", "passed", line) for line in lines]
        if not distinct:
            lines += terminal.service_warnings(run.evidence())
    if stored:
        lines += _original_results(stored.all, results)
    print_lines(out, "\n".join(f"  {line}" for line in lines))
    if run.manifest.machine.code != code_digest():
        print_lines(out, "the run was recorded by another version of the bench")
    comparison = ", same as the stored results" if rechecked == stored else f", originally: {terminal.outcome(run)}"
    if state is RunState.RUNNING:
        print_lines(out, _leaders_note(run))
        comparison = " so far; the cluster is still running"
    elif state is RunState.ENDED and run.manifest.verdict is None:
        comparison = ", checked for the first time"
        if run.manifest.kind is RunKind.UP:
            interactive.store_case(store.with_results(run, rechecked))
    print_lines(out, comparison, beside=f"[{VERDICT_COLOURS[verdict]}]{terminal.verdict_text(run, verdict)}[/]")
    return verdict


def _original_results(stored: Sequence[CheckResult], results: Sequence[CheckResult]) -> Iterator[str]:
    """Yield a line for each stored result whose verdict has changed, and for each violation that has another name."""
    verdicts = {(found.check, found.verdict) for found in results}
    names = {str(signature(found)) for found in results}
    for found in stored:
        if (found.check, found.verdict) not in verdicts:
            yield f"originally {found.verdict} {found.check}: {found.reason}"
        elif found in distinct_violations(stored) and str(signature(found)) not in names:
            yield f'originally {found.verdict} {found.check} under the name "{signature(found)}"'


def _leaders_note(run: StoredRun) -> str:
    """Return a note if the run's cluster has several leaders now, or does not report its status. Else return ""."""
    clusters = registry.running()
    name = next((name for name in clusters if Path(clusters[name].folder).resolve() == run.folder.resolve()), None)
    if name is None:
        return ""
    try:
        split_brain = describe_split_brain(request_status(name))
    except UserError as error:
        return f"note: cannot tell which nodes lead now: {error}"
    if not split_brain:
        return ""
    return (
        f"note: {split_brain}; to see whether data was lost, run `heal`, wait until one leader is left, "
        "read back with `get KEY --consistency consistent`, and `check` again"
    )
