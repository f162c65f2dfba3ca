"""Replay of a live case: its attempts, their stack hooks, and the exit status."""

import os
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager, nullcontext

from rich.console import Console

from bench.core.case import Case
from bench.core.verdict import Verdict, worst
from bench.report.console import console, print_lines, write_report
from bench.report.progress import showing
from bench.runs import case_file
from bench.runs.folders import runs_path
from bench.runs.reproduction import SKIP, Reproduction
from bench.runs.runner import Run
from bench.search.case_result import CaseResult
from bench.search.case_runner import CaseRunner
from bench.systems.spec import SystemSpec
from bench.systems.stacks import hook_files
from faults.unpatched import environment


def earlier_violation(case: Case, source: str) -> Verdict | None:
    """Return the verdict of the violation stored in the case, or else found by the live run `source`, or None."""
    if case.violation:
        return Verdict(case.violation.verdict)
    run = case_file.live_run_of(source, runs_path())
    verdict = run.manifest.verdict if run else None
    return verdict if verdict and verdict.is_violation else None


@contextmanager
def stack_hooks(out: Console, case: Case, earlier: Verdict | None) -> Iterator[bool]:
    """Enable stack dump hooks in third-party nodes if the case's `earlier` verdict was OUTAGE.

    The user's environment variable takes precedence. Yields whether this function enabled the hooks.
    """
    is_third_party = SystemSpec.parse(case.system).is_third_party
    is_added = earlier is Verdict.OUTAGE and is_third_party and hook_files.SWITCH not in os.environ
    with environment(**{hook_files.SWITCH: "1"}) if is_added else nullcontext():
        if hook_files.hooks_requested() and is_third_party:
            print_lines(out, hook_files.NOTE)
        yield is_added


def decide(
    out: Console, runner: CaseRunner, case: Case, reproduction: Reproduction, attempts: int | None
) -> Iterator[Run]:
    """Yield replay attempts until the outcome is reproduced, fixed or inconclusive.

    Stack hooks change the timing and so cannot confirm a fix. Only an extra first attempt uses them.
    """

    def run_once(tried: Case) -> Run:
        with showing(out, "replaying"):
            result = runner.run(tried)
        print_case_result(console(stderr=True), result)
        keep_report(result)
        assert result.run is not None
        return result.run

    assert case.violation is not None
    with stack_hooks(out, case, None if attempts else Verdict(case.violation.verdict)) as is_added:
        if is_added:
            yield reproduction.add(run_once(case))
    if attempts:
        yield from map(reproduction.add, attempt_case(out, runner, case, attempts))
        yield from reproduction.confirm(run_once)
    else:
        yield from reproduction.settle(run_once)


def exit_status(runs: Iterable[Run], reproduction: Reproduction | None, *, is_known_to_fail: bool) -> int:
    if reproduction:
        return reproduction.exit_status
    verdict = worst(run.verdict for run in runs)
    if is_known_to_fail and not verdict.is_failure:
        return SKIP
    # A skipped run says nothing about the bug, and `git bisect` must not take it for a pass.
    return (Verdict.UNKNOWN if verdict is Verdict.SKIPPED else verdict).exit_status


def attempt_case(out: Console, runner: CaseRunner, case: Case, attempts: int) -> Iterator[Run]:
    if attempts == 1:
        with showing(out, "replaying"):
            run = runner.record(case)
        write_report(run.folder)
        yield run
    else:
        with closing(runner.run_all([case] * attempts)) as results:
            yield from (result.run for result in follow(out, results) if result.run)


def follow(out: Console, results: Iterable[CaseResult]) -> Iterator[CaseResult]:
    """Print and yield each result as its case ends."""
    with showing(out, "replaying"):
        for result in results:
            print_case_result(out, result)
            keep_report(result)
            yield result


def print_case_result(out: Console, result: CaseResult) -> None:
    """Print a line for the result's run."""
    run = result.run
    assert run is not None
    executed = run.as_run(result.case).body.size
    if result.violation:
        executed += f": {result.kind}"
    elif run.verdict is not Verdict.VALID:
        executed += f": {result.result.reason}"
    print_lines(out, f"{run.verdict:8}{run.seconds:5.1f} s  {run.folder.name}  {executed}")


def keep_report(result: CaseResult) -> None:
    """Write the HTML report of the result's run, unless the run's folder was deleted."""
    if result.run and result.run.folder.exists():
        write_report(result.run.folder)
