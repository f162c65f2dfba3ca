"""The command `python -m tools.fuzz_node`."""

import math
import shlex
import sys
import time
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

import click
from rich.console import Console

from bench import FUZZER, PROGRAM
from bench.commands.common.cases import print_run
from bench.commands.common.errors import reporting_errors
from bench.commands.common.options import GoDuration, refuse
from bench.core.case import Case
from bench.core.schedule import Schedule
from bench.core.verdict import Verdict, worst
from bench.replays import case_file
from bench.report.console import console, print_lines
from bench.report.progress import showing
from bench.report.terminal import repeat_command
from bench.runs.folders import runs_folder
from bench.scenarios.known_bugs import BUGS
from bench.search.seeds import select_seeds
from bench.systems.spec import SystemSpec
from faults.errors import UserError
from faults.host import host
from faults.phrases import counted
from tools.fuzz_node.cases import case_of
from tools.fuzz_node.shrink import Shrinking, shrink
from tools.fuzz_node.simulation import SimulateAll, Simulation, collect_garbage_rarely, record, simulate, workers

SHRINK_S = 60.0
"""The time limit for shrinking."""
MAX_UNKNOWN_SHARE = 0.25
"""A search is UNKNOWN if more of its cases have no verdict, for example because none of their faults has hit."""


@click.command(epilog=f"Example: {FUZZER} --nodes 3 --seeded-bug no_prev_check")
@click.argument("source", metavar="[CASE|BUG]", required=False)
@click.option("--seeds", default="1000", show_default=True, help="How many seeds (1000), or which (0-999 or 0,5,7-9).")
@click.option("--nodes", type=click.IntRange(2, 9), default=5, show_default=True, help="The cluster size.")
@click.option("--seeded-bug", type=click.Choice(list(BUGS)), metavar="BUG", help="Switch on this seeded bug.")
@click.option("--for", "limit_ms", type=GoDuration(), help="End the search after this time, such as 10m.")
@click.option("--jobs", type=click.IntRange(1, 256), help="The number of cases at a time; by default one per core.")
@click.option("--shrink/--no-shrink", "shrinks", default=None, help="By default a search shrinks, and a replay not.")
def main(
    source: str | None,
    seeds: str,
    nodes: int,
    seeded_bug: str | None,
    limit_ms: int | None,
    jobs: int | None,
    shrinks: bool | None,
) -> None:
    """Simulate the bundled node under random faults, and shrink and explain the first case that fails.

    With the file of a CASE or the name of a seeded BUG, replay that case instead.

    Exit status: 0 VALID; 1 INVALID; 2 ERROR, UNKNOWN or a failed command; 3 CRASH or OUTAGE; 130 Ctrl-C.
    """
    out = console()
    if shrinks is None:
        shrinks = source is None
    with reporting_errors(), workers(jobs or math.ceil(host.cores())) as simulate_all:
        runs = runs_folder()
        if source is None:
            cases = (case_of(seed, nodes, seeded_bug) for seed in select_seeds(seeds))
            result = _search(out, simulate_all(cases), math.inf if limit_ms is None else limit_ms / 1000)
        else:
            refuse("is for a search; leave it out to replay a case", "--seeds", "--nodes", "--seeded-bug", "--for")
            result = simulate(_load(source))
        if isinstance(result, Verdict):
            verdict = result
        else:
            case = _shrink(out, result, simulate_all) if shrinks and result.violation else result.case
            verdict = worst((result.result.verdict, _explain(out, case, runs)))
    sys.exit((Verdict.UNKNOWN if verdict is Verdict.SKIPPED else verdict).exit_status)


def _load(source: str) -> Case:
    """Return the case of a file or a seeded bug. Raises UserError and OSError."""
    case = case_file.load(BUGS[source].case_file if source in BUGS else Path(source))
    if not isinstance(case.body, Schedule) or SystemSpec.parse(case.system).why_not_simulated:
        problem = "the fuzzer takes only schedules for the bundled node"
        raise UserError(f"cannot replay {source}: {problem}; use: {PROGRAM} replay {shlex.quote(source)}")
    return case


def _search(out: Console, results: Iterable[Simulation], limit_s: float) -> Simulation | Verdict:
    """Return the first result that is a failure. Without one, print the totals and return their verdict."""
    cases = 0
    unknown = 0
    virtual_s = 0.0
    cpu_s = 0.0
    with showing(out, "searching", limit_s) as progress:
        for result in results:
            check_result = result.result
            if result.violation:
                print_lines(out, f"{check_result.verdict:8}found by seed {result.case.seed}")
                return result
            if check_result.verdict is not Verdict.VALID:
                print_lines(out, f"{check_result.verdict:8}seed {result.case.seed}: {check_result.reason}")
                unknown += 1
            if check_result.verdict is Verdict.ERROR:
                return result
            cases += 1
            virtual_s += result.virtual_s
            cpu_s += result.cpu_s
            progress.done = f"searching: {counted(cases, 'case')}"
            if time.monotonic() > progress.deadline_s:
                break
    verdict = Verdict.UNKNOWN if unknown > MAX_UNKNOWN_SHARE * cases else Verdict.VALID
    print_lines(out, f"{verdict:8}{counted(cases, 'case')} up to seed {result.case.seed}, {unknown} without a verdict")
    print_lines(out, f"{'':8}{virtual_s:.0f} s of virtual time, {virtual_s / cpu_s:.0f} times real time on each core")
    return verdict


def _shrink(out: Console, failed: Simulation, simulate_all: SimulateAll) -> Case:
    """Return the smallest failing case that is found before the time limit or Ctrl-C."""
    best = Shrinking(failed)
    with suppress(KeyboardInterrupt), showing(out, "shrinking", SHRINK_S) as progress:
        progress.detail = "Ctrl-C keeps the smallest case so far"
        for best in shrink(failed, simulate_all):
            progress.done = f"shrinking: {best.case.body.size} after {counted(best.attempts, 'attempt', 'attempts')}"
            if time.monotonic() > progress.deadline_s:
                break
    attempts = counted(best.attempts, "attempt", "attempts")
    end = "nothing more can be removed" if best.minimal else "a replay with --shrink may reduce it further"
    print_lines(out, f"shrunk to {best.case.body.size}, from {failed.case.body.size} in {attempts}; {end}")
    return best.case


def _explain(out: Console, case: Case, runs: Path) -> Verdict:
    """Store a run of the case, print its results with the events that led to them, and return its verdict."""
    run = record(case, runs)
    print_run(out, run, repeat_command(run.stored))
    return run.verdict


if __name__ == "__main__":
    collect_garbage_rarely()
    main(prog_name=FUZZER)
