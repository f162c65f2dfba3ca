"""The `shrink` command: reduces a failing case."""

import time
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path

import click
from rich.console import Console

from bench import PROGRAM
from bench.checkers.liveness import OUTAGES_OF_STALLS, RECOVERY
from bench.commands.options import CaseOptions, GoDuration, case_options
from bench.commands.output import console, print_lines, write_report
from bench.commands.progress import showing
from bench.commands.replay import find_case, follow, prepare_world, print_run, round_file_option
from bench.core.case import Case
from bench.core.schedule import Schedule
from bench.core.steps import Steps
from bench.core.timeline import StallOutcome
from bench.core.verdict import Verdict
from bench.ending.ending import EndingMode
from bench.report import terminal
from bench.runs import store
from bench.search.case_result import CaseResult
from bench.search.reductions import size
from bench.search.shrink import ShrinkProgress
from bench.search.worlds import REPRODUCTION_TRIES, Live, World
from faults.errors import UserError
from faults.phrases import counted

REPLAY_SHARE = 0.5
"""The time for counting how often the smallest live case fails, as a share of the time for shrinking."""


@click.command("shrink", epilog=f"Example: {PROGRAM} shrink last --for 5m")
@click.argument("source", metavar="CASE|RUN")
@case_options
@round_file_option
@click.option("--for", "limit_ms", type=GoDuration(), help="Time limit; by default 1m, or 5m live.")
def shrink_command(options: CaseOptions, source: str, round_file: str | None, limit_ms: int | None) -> None:
    """Reduce a failing case to the faults that cause the failure.

    Rounds, faults, nodes, clients and settings are removed while the case fails in the same way. Each smaller case is
    saved at once, and Ctrl-C ends the search with the smallest so far.

    CASE is a file; RUN is an ID from `runs`, a run's folder, or `last`.
    """
    case, name, options = find_case(source, options, round_file)
    if isinstance(case.body, Steps):
        raise UserError(f"cannot shrink {source}: it was made by hand; delete lines from the test of `show --as-test`")
    out = console()
    world = prepare_world(options, name, round_file)
    *_, last = follow(out, world.reproduce(case))
    if not last.violation:
        raise UserError(f"nothing to shrink: the case is {last.finding.verdict}; see: {PROGRAM} replay")
    smallest, replay = shrink_and_save(out, world, last, limit_ms)
    assert smallest.run is not None
    print_run(out, smallest.run, replay)


def shrink_and_save(out: Console, world: World, failed: CaseResult, limit_ms: int | None) -> tuple[CaseResult, str]:
    """Shrink the case of a stored run for `limit_ms` or the world's default, and save the smallest beside that run.

    Return the result of the smallest case with a stored run, and the command that replays it.
    """
    assert failed.run is not None
    stored = failed.run.stored
    file = stored.folder / store.SMALLEST
    limit_s = world.SHRINK_S if limit_ms is None else limit_ms / 1000
    store.write_atomically(file, failed.case.to_json())
    smallest = failed
    if limit_s:
        smallest = _shrink(out, world, failed, file, limit_s)
        store.write_atomically(file, smallest.case.to_json())
    run = smallest.run or world.record(smallest.case)
    if not run.stored.report.exists():
        write_report(run.folder)
    return replace(smallest, run=run), terminal.replay_command_for(file, stored.manifest)


def _shrink(out: Console, world: World, failed: CaseResult, file: Path, limit_s: float) -> CaseResult:
    if not (isinstance(world, Live) and failed.finding.verdict is Verdict.OUTAGE):
        return _shrink_with_progress(out, world, failed, file, limit_s)
    quick = replace(world, ending=EndingMode.QUICK)  # Four fifths of a stalled ending only find out what ends it.
    wanted = failed
    if failed.finding.check == RECOVERY:
        rule, _ = OUTAGES_OF_STALLS[StallOutcome.GAVE_UP_WITHOUT_RESTART]
        wanted = replace(failed, finding=replace(failed.finding, rule=rule))
    smallest = _shrink_with_progress(out, quick, wanted, file, limit_s)
    if smallest.case is failed.case:
        return failed
    return _confirm_outage(out, world, smallest.case, failed) or failed


def _shrink_with_progress(out: Console, world: World, failed: CaseResult, file: Path, limit_s: float) -> CaseResult:
    """Shrink until the time limit or Ctrl-C, and write each smaller case to the file."""
    found = _describe_size(failed.case)
    best = ShrinkProgress(failed)
    with (
        suppress(KeyboardInterrupt),
        closing(world.shrink(failed)) as steps,
        showing(out, f"shrinking: {found}", limit_s) as progress,
    ):
        progress.detail = "Ctrl-C keeps the smallest case so far"
        for step in steps:
            if step.case is not best.case:
                store.write_atomically(file, step.case.to_json())
            best = step
            progress.done = f"shrinking: {_describe_size(best.case)} after {counted(best.tries, 'try', 'tries')}"
            if time.monotonic() > progress.deadline_s:
                break
    end = "nothing more can be removed" if best.minimal else "`shrink` may reduce it further"
    tries = counted(best.tries, "try", "tries")
    print_lines(out, f"shrunk to {_describe_size(best.case)}, from {failed.case.body.size} in {tries}; {end}")
    if isinstance(world, Live):
        _print_replay_rate(out, world, best.smallest, REPLAY_SHARE * limit_s)
    return best.smallest


def _confirm_outage(out: Console, world: World, case: Case, failed: CaseResult) -> CaseResult | None:
    with suppress(KeyboardInterrupt), showing(out, "confirming the outage with the whole ending"):
        *_, last = world.reproduce(case)
        if outage := last.find_repeat_of(failed):
            return outage
    print_lines(out, "the whole ending did not confirm that outage; keeping the case as found")
    return None


def _print_replay_rate(out: Console, world: Live, smallest: CaseResult, limit_s: float) -> None:
    recurred: list[bool] = []
    with (
        suppress(KeyboardInterrupt),
        closing(world.replays(smallest.case)) as results,
        showing(out, "replaying the smallest case", limit_s) as progress,
    ):
        for result in results:
            recurred.append(result.find_repeat_of(smallest) is not None)
            progress.done = f"replaying the smallest case: {sum(recurred)} of {len(recurred)} failed"
            progress.share = len(recurred) / REPRODUCTION_TRIES
            if time.monotonic() > progress.deadline_s:
                break
    print_lines(out, f"the smallest case failed again in {sum(recurred)} of {counted(len(recurred), 'replay')}")


def _describe_size(case: Case) -> str:
    body = case.body
    nodes = counted(len(body.names.nodes), "node")
    if isinstance(body, Schedule):
        return f"{body.size} in {body.length_s:g} s on {nodes} and {counted(size(case).clients, 'client')}"
    return f"{body.size} on {nodes}"
