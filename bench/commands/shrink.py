"""The `shrink` command: reduces a failing case."""

import time
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path

import click
from rich.console import Console

from bench import FUZZER, PROGRAM
from bench.commands.options import CaseOptions, GoDuration, case_options, runs_path
from bench.commands.output import console, print_lines, write_report
from bench.commands.progress import showing
from bench.commands.replay import find_case, follow, prepare_runner, print_run, round_file_option
from bench.core.case import Case
from bench.core.expected import limits_outages
from bench.core.schedule import Schedule
from bench.core.verdict import Verdict
from bench.ending.ending import EndingMode
from bench.report import terminal
from bench.runs import store
from bench.runs.recurrence import find_in, with_rate
from bench.search.case_result import CaseResult
from bench.search.case_runner import CaseRunner
from bench.search.shrink import ShrinkProgress, fallbacks
from bench.systems.spec import SystemSpec
from faults.errors import UserError
from faults.phrases import counted, listed

SHRINK_S = 180.0
"""The default time limit for shrinking."""
RATE_TRIES = 6
"""The replays that measure how often a case fails."""
RELIABLE = 0.5
"""The share of its replays in which a smaller case must fail."""


@click.command("shrink", epilog=f"Example: {PROGRAM} shrink last --for 5m")
@click.argument("source", metavar="CASE|RUN")
@case_options
@round_file_option
@click.option("--for", "limit_ms", type=GoDuration(), help="Time limit, and again for the replays; by default 3m.")
def shrink_command(options: CaseOptions, source: str, round_file: str | None, limit_ms: int | None) -> None:
    """Reduce a failing case to the faults that cause the failure, on real processes.

    Rounds, steps, faults, nodes, clients and settings are removed while the case fails in the same way. A round becomes
    plain steps if those fail too. Each smaller case is saved at once, and Ctrl-C ends the search with the smallest so
    far. The case is then replayed, and stores how often it failed.

    CASE is a file; RUN is an ID from `runs`, a run's folder, or `last`.
    """
    out = console()
    smallest, replay = shrink_source(out, options, source, round_file, limit_ms)
    assert smallest.run is not None
    print_run(out, smallest.run, replay, smallest.finding)
    for line in terminal.as_test_lines(smallest.run.stored, smallest.case):
        print_lines(out, line)


def shrink_source(
    out: Console, options: CaseOptions, source: str, round_file: str | None = None, limit_ms: int | None = None
) -> tuple[CaseResult, str]:
    """Do what `shrink_and_save` does for a case's file or a run. Raises UserError if that does not fail."""
    case, name, options = find_case(source, options, round_file)
    if isinstance(case.body, Schedule):
        advice = f"remove faults from its file by hand, or for the bundled node use: {FUZZER} CASE --shrink"
        raise UserError(f"cannot shrink {source}: it has a schedule, and no rounds or steps; {advice}")
    runner = prepare_runner(options, name, round_file)
    failed = _stored_failure(source, case)
    if failed is None:
        *_, last = follow(out, runner.reproduce(case))
        kept = case.violation
        failed = last.find_repeat_of(kept)
        if failed is None:
            problem = f"{kept.situation} did not recur" if kept else f"the case is {last.finding.verdict}"
            raise UserError(f"nothing to shrink: {problem}; see: {PROGRAM} replay")
    return shrink_and_save(out, runner, failed, limit_ms)


def _stored_failure(source: str, case: Case) -> CaseResult | None:
    """Return the failure of a live run that has played exactly this case, which saves a replay."""
    folder = Path(source).parent if Path(source).is_file() else store.find(runs_path(), source).folder
    if not (folder / store.VERDICT).exists():
        return None
    stored = store.read(folder)
    if stored.manifest.world != "live" or stored.case() != case:
        return None
    return CaseResult.of_stored(case, stored).find_repeat_of(case.violation)


def shrink_and_save(
    out: Console, runner: CaseRunner, failed: CaseResult, limit_ms: int | None
) -> tuple[CaseResult, str]:
    """Shrink the case of a stored run for `limit_ms` or `SHRINK_S`, and save the smallest beside that run.

    Return the result of the smallest case with a stored run, and the command that replays it.
    """
    assert failed.run is not None
    stored = failed.run.stored
    file = stored.folder / store.SMALLEST
    if failed.finding != failed.run.decisive:  # A run can have several kinds of violation.
        file = file.with_stem(f"{file.stem}-{failed.run.findings.index(failed.finding)}")
    limit_s = SHRINK_S if limit_ms is None else limit_ms / 1000
    store.write_atomically(file, failed.case.to_json())
    smallest = failed
    if limit_s:
        runner = _with_ending_for(failed, runner)
        progress = _shrink(out, runner, failed, file, limit_s)
        smallest = _most_reliable(out, runner, progress, limit_s)
        smallest = replace(smallest, case=smallest.case.shrunk_from(failed.case))
        store.write_atomically(file, smallest.case.to_json())
    run = smallest.run
    assert run is not None
    if smallest.case.violation and run is not failed.run:  # So that the ID of that run stands for the smallest case.
        store.write_atomically(run.folder / store.CASE, smallest.case.to_json())
    write_report(run.folder)
    return smallest, terminal.replay_command_for(file, stored.manifest)


def _with_ending_for(failed: CaseResult, runner: CaseRunner) -> CaseRunner:
    """Skip the steps that only find out what ends a stall, unless an outage's length decides whether it is expected."""
    if failed.finding.verdict not in (Verdict.OUTAGE, Verdict.CRASH):
        return runner
    expected = SystemSpec.parse(failed.case.system).definition.expected
    return runner if limits_outages(expected) else replace(runner, ending=EndingMode.QUICK)


def _shrink(out: Console, runner: CaseRunner, failed: CaseResult, file: Path, limit_s: float) -> ShrinkProgress:
    """Shrink until the time limit or Ctrl-C, and write each smaller case to the file."""
    found = _describe_size(failed.case)
    best = ShrinkProgress(failed)
    with (
        suppress(KeyboardInterrupt),
        closing(runner.shrink(failed)) as steps,
        showing(out, f"shrinking: {found}", limit_s) as progress,
    ):
        progress.detail = "Ctrl-C keeps the smallest case so far"
        for step in steps:
            if step.case is not best.case:
                store.write_atomically(file, step.case.shrunk_from(failed.case).to_json())
            best = step
            progress.done = f"shrinking: {_describe_size(best.case)} after {counted(best.tries, 'try', 'tries')}"
            if time.monotonic() > progress.deadline_s:
                break
    end = "nothing more can be removed" if best.minimal else "`shrink` may reduce it further"
    tries = counted(best.tries, "try", "tries")
    print_lines(out, f"shrunk to {_describe_size(best.case)}, from {failed.case.body.size} in {tries}; {end}")
    return best


def _most_reliable(out: Console, runner: CaseRunner, progress: ShrinkProgress, limit_s: float) -> CaseResult:
    """Return the smallest case that fails in half of its replays, or else the one that fails most, with its rate."""
    measured: list[CaseResult] = []
    with suppress(KeyboardInterrupt):
        candidates = fallbacks(progress)
        for candidate in candidates:
            is_last = candidate is candidates[-1]
            measured.append(_measured(out, runner, candidate, limit_s, may_give_up=not is_last))
            if is_last or _rate(measured[-1]) >= RELIABLE:
                break
            print_lines(out, f"the case of {_describe_rate(measured[-1])}; going back to a larger one")
    if not measured:
        return progress.smallest
    best = max(reversed(measured), key=_rate)
    faults = best.wanted.situation.faults
    needs = f"; its faults: {listed(faults)}" if faults else ""
    print_lines(out, f"the smallest case, of {_describe_rate(best)}{needs}")
    return best


def _rate(measured: CaseResult) -> float:
    violation = measured.case.violation
    assert violation is not None
    return violation.shown / violation.tries


def _describe_rate(measured: CaseResult) -> str:
    violation = measured.case.violation
    assert violation is not None
    return f"{measured.case.body.size}, failed again in {violation.shown} of {counted(violation.tries, 'replay')}"


def _measured(out: Console, runner: CaseRunner, failed: CaseResult, limit_s: float, *, may_give_up: bool) -> CaseResult:
    """Replay a case for up to about `limit_s`, and return one of its failures with the rate in its case."""
    wanted = failed.wanted
    case = failed.case.kept_for(wanted)
    runs = []
    shown = 0
    with (
        closing(runner.run_all([case] * RATE_TRIES)) as results,
        showing(out, "replaying the smallest case", limit_s) as progress,
    ):
        for result in results:
            assert result.run is not None
            runs.append(result.run)
            if finding := find_in(result.run, wanted):
                failed = replace(result, finding=finding, other_violations=())
                shown += 1
            progress.done = f"replaying the smallest case: {shown} of {len(runs)} failed"
            progress.share = len(runs) / RATE_TRIES
            is_hopeless = may_give_up and len(runs) - shown > (1 - RELIABLE) * RATE_TRIES
            if is_hopeless or time.monotonic() > progress.deadline_s:
                break
    return replace(failed, case=with_rate(case, runs))


def _describe_size(case: Case) -> str:
    return f"{case.body.size} on {counted(len(case.body.names.nodes), 'node')}"
