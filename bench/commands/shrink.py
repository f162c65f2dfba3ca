"""The `shrink` command: reduces a failing case."""

import time
from collections.abc import Callable, Generator
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path

import click
from rich.console import Console

from bench import FUZZER, PROGRAM
from bench.commands.common.options import CaseOptions, GoDuration, case_options
from bench.commands.replay import find_case, folder_of, follow, prepare_runner, print_run, round_file_option
from bench.core.case import Case
from bench.core.schedule import Schedule
from bench.report import terminal
from bench.report.console import console, print_lines, write_report
from bench.report.progress import showing
from bench.runs import store
from bench.runs.recurrence import find_in, with_rate
from bench.search.case_result import CaseResult
from bench.search.case_runner import CaseRunner
from bench.search.pool import TimeUpError
from bench.search.shrink import ShrinkProgress, fallbacks, has_several_rounds
from faults.errors import UserError
from faults.phrases import counted, listed

SHRINK_S = 240.0
"""The default time limit. At most half of a limit is for reducing a case, and the rest for measuring its rate."""
QUICK_S = 50.0
"""The default time for reducing a case that is down to one round, or to steps."""
RATE_TRIES = 6
"""The replays that measure how often a case fails."""
CERTAIN_TRIES = 4
"""If this many replays all fail, the remaining ones would not shorten the test."""
RELIABLE = 0.5
"""The share of its replays in which a smaller case must fail."""

Save = Callable[[CaseResult], None]


@click.command("shrink", epilog=f"Example: {PROGRAM} shrink last --for 5m")
@click.argument("source", metavar="CASE|RUN")
@case_options
@round_file_option
@click.option("--for", "limit_ms", type=GoDuration(), help="Time limit, with the replays; by default 1m to 4m.")
def shrink_command(options: CaseOptions, source: str, round_file: str | None, limit_ms: int | None) -> None:
    """Reduce a failing case to the faults that cause the failure, on real processes.

    Rounds, steps, faults, nodes, clients and settings are removed while the case fails in the same way. A round becomes
    plain steps if those fail too. The case is then replayed, and stores how often it failed. Ctrl-C keeps the smallest
    case so far, and exits.

    CASE is a file; RUN is an ID from `runs`, a run's folder, or `last`.
    """
    out = console()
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
    limit_s = SHRINK_S if limit_ms is None else limit_ms / 1000
    smallest, replay = shrink_and_save(out, runner, failed, limit_s, is_quick=limit_ms is None)
    assert smallest.run is not None
    print_run(out, smallest.run, replay, smallest.finding)
    print_lines(out, offer_test(smallest))


def offer_test(failed: CaseResult) -> str:
    """Return the line with the command for a failure's test. Save its case if the run's ID stands for another one."""
    assert failed.run is not None
    stored = failed.run.stored
    if failed.finding == failed.run.decisive:
        return terminal.as_test_line(stored.id)
    file = _file_of(failed)
    store.write_atomically(file, failed.case.to_json())
    return terminal.as_test_line(str(terminal.relative_path(file)))


def _file_of(failed: CaseResult) -> Path:
    """Return the path for the smallest case of a failure. A run can have several kinds of violation."""
    run = failed.run
    assert run is not None
    file = run.folder / store.SMALLEST
    return (
        file if failed.finding == run.decisive else file.with_stem(f"{file.stem}-{run.findings.index(failed.finding)}")
    )


def _stored_failure(source: str, case: Case) -> CaseResult | None:
    """Return the failure of a live run that has played exactly this case, which saves a replay."""
    folder = folder_of(source)
    if not (folder / store.VERDICT).exists():
        return None
    stored = store.read(folder)
    if stored.manifest.world != "live" or stored.case() != case:
        return None
    return CaseResult.of_stored(case, stored).find_repeat_of(case.violation)


def shrink_and_save(
    out: Console, runner: CaseRunner, failed: CaseResult, limit_s: float, *, is_quick: bool = True
) -> tuple[CaseResult, str]:
    """Shrink the case of a stored run until `limit_s` or Ctrl-C, and save each better case beside that run.

    Return the result of the best case with a stored run, and the command that replays it.
    """
    assert failed.run is not None
    stored = failed.run.stored
    file = _file_of(failed)
    smallest = failed

    def save(better: CaseResult) -> None:
        nonlocal smallest
        smallest = replace(better, case=better.case.shrunk_from(failed.case))
        store.write_atomically(file, smallest.case.to_json())

    save(failed)
    if limit_s > 0:
        deadline_s = time.monotonic() + limit_s
        with suppress(KeyboardInterrupt):
            progress = _reduce(out, runner, failed, save, limit_s / 2, is_quick=is_quick)
            _save_most_reliable(out, runner, fallbacks(progress), save, deadline_s)
    run = smallest.run
    assert run is not None
    if smallest.case.violation and run is not failed.run:  # So that the ID of that run stands for the smallest case.
        store.write_atomically(run.folder / store.CASE, smallest.case.to_json())
    write_report(run.folder)
    return smallest, terminal.replay_command_for(file, stored.manifest)


def _reduce(
    out: Console, runner: CaseRunner, failed: CaseResult, save: Save, limit_s: float, *, is_quick: bool
) -> ShrinkProgress:
    """Save ever smaller cases until the time limit."""
    best = ShrinkProgress(failed)
    began_s = time.monotonic()

    def is_time_up() -> bool:
        spent_s = time.monotonic() - began_s
        return spent_s > limit_s or (is_quick and spent_s > QUICK_S and not has_several_rounds(best.case))

    try:
        with (
            suppress(TimeUpError),
            closing(runner.shrink(failed, is_time_up)) as steps,
            showing(out, f"shrinking: {_describe_size(failed.case)}", limit_s) as progress,
        ):
            progress.detail = "Ctrl-C keeps the smallest case so far"
            for best in steps:
                save(best.smallest)
                progress.done = f"shrinking: {_describe_size(best.case)} after {counted(best.tries, 'try', 'tries')}"
    finally:
        end = "nothing more can be removed" if best.minimal else "`shrink --for 10m` may reduce it further"
        tries = counted(best.tries, "try", "tries")
        print_lines(out, f"shrunk to {_describe_size(best.case)}, from {failed.case.body.size} in {tries}; {end}")
    return best


def _save_most_reliable(
    out: Console, runner: CaseRunner, candidates: list[CaseResult], save: Save, deadline_s: float
) -> None:
    """Save the first case that fails in half of its replays, or else the one that fails most, with its rate."""
    measured: dict[Case, CaseResult] = {}
    best = None
    with suppress(TimeUpError):
        for candidate in candidates:
            is_last = candidate is candidates[-1]
            with closing(_measure(out, runner, candidate, deadline_s, may_give_up=not is_last)) as results:
                for result in results:
                    measured[candidate.case] = result
                    best = max(reversed(measured.values()), key=_rate)
                    save(best)
            if is_last or _rate(result) >= RELIABLE:
                break
            print_lines(out, f"the case of {_describe_rate(result)}; going back to a larger one")
    if best is None:
        print_lines(out, "no replay ended in time, so the case has no rate; `shrink --for 10m` measures it")
        return
    faults = best.wanted.situation.faults
    needs = f"; its faults: {listed(faults)}" if faults else ""
    print_lines(out, f"the smallest case, of {_describe_rate(best)}{needs}")


def _rate(measured: CaseResult) -> float:
    violation = measured.case.violation
    assert violation is not None
    return violation.shown / violation.tries


def _describe_rate(measured: CaseResult) -> str:
    violation = measured.case.violation
    assert violation is not None
    return f"{measured.case.body.size}, failed again in {violation.shown} of {counted(violation.tries, 'replay')}"


def _measure(
    out: Console, runner: CaseRunner, failed: CaseResult, deadline_s: float, *, may_give_up: bool
) -> Generator[CaseResult, None, None]:
    """Replay a case. After each replay, yield one of its failures with the rate so far. Raises TimeUpError."""
    wanted = failed.wanted
    case = failed.case.kept_for(wanted)
    runs = []
    shown = 0
    # In order, because a replay that fails ends sooner, so the first results would overstate the rate.
    results = runner.run_all([case] * RATE_TRIES, in_order=True, is_time_up=lambda: time.monotonic() > deadline_s)
    with closing(results), showing(out, "replaying the smallest case", deadline_s - time.monotonic()) as progress:
        for result in results:
            assert result.run is not None
            runs.append(result.run)
            if finding := find_in(result.run, wanted):
                failed = replace(result, finding=finding, other_violations=())
                shown += 1
            progress.done = f"replaying the smallest case: {shown} of {len(runs)} failed"
            progress.share = len(runs) / RATE_TRIES
            yield replace(failed, case=with_rate(case, runs))
            is_hopeless = may_give_up and len(runs) - shown > (1 - RELIABLE) * RATE_TRIES
            if is_hopeless or shown == len(runs) == CERTAIN_TRIES:
                return


def _describe_size(case: Case) -> str:
    return f"{case.body.size} on {counted(len(case.body.names.nodes), 'node')}"
