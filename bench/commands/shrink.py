"""The `shrink` command: reduces a failing case."""

from pathlib import Path

import click

from bench import FUZZER, PROGRAM
from bench.commands.common.cases import case_options, prepare_runner, print_run, round_file_option
from bench.commands.common.options import GoDuration
from bench.core.schedule import Schedule
from bench.replays.build import project_of
from bench.report.console import console, print_lines
from bench.report.terminal import relative_path
from bench.runs import store
from bench.runs.folders import runs_path
from bench.search.case_options import CaseOptions, find_case
from bench.search.shrinker import (
    SHRINK_S,
    OtherViolations,
    Shrinker,
    advice_if_rare,
    as_test_hint,
    earlier_smallest,
    failure_to_shrink,
    lacks_only_rate,
)
from bench.systems.spec import SystemSpec
from faults.errors import UserError


@click.command("shrink", epilog=f"Example: {PROGRAM} shrink last --for 5m")
@click.argument("source", metavar="CASE|RUN")
@case_options
@round_file_option
@click.option("--for", "limit_ms", type=GoDuration(), help="Time limit, including replays; by default 1m to 4m.")
def shrink_command(options: CaseOptions, source: str, round_file: str | None, limit_ms: int | None) -> None:
    """Reduce a failing case to the faults that cause the failure, on real processes.

    Rounds, steps, faults, nodes, clients and settings are removed while the case fails in the same way. A round becomes
    plain steps if those fail too. The case is then replayed, and stores how often it failed. Ctrl-C keeps the smallest
    case so far, and exits. Any other violation that an attempt proves is listed with its run.

    CASE is a file; RUN is an ID from `runs`, a run's folder, or `last`. If the run has a smallest case already,
    shrinking goes on from that one, and saves the result beside a new run.
    """
    out = console()
    given = options
    case, name, options = find_case(source, given, round_file)
    if isinstance(case.body, Schedule):
        file = source if Path(source).is_file() else store.find(runs_path(), source).folder / store.CASE
        advice = f"delete faults from the file, or for the bundled node run: {FUZZER} {file} --shrink"
        raise UserError(f"cannot shrink {name}: this command does not reduce faults at fixed times; {advice}")
    if earlier := earlier_smallest(case, source):
        source = str(relative_path(earlier))
        print_lines(out, f"going on from {source}; to begin with the whole case instead, delete that file")
        case, name, options = find_case(source, given, round_file)
    system = SystemSpec.parse(case.system)
    runner = prepare_runner(options, name, round_file).on_build(project_of(system, case.build), system)
    others = OtherViolations(out, [case.violation] if case.violation else [])
    failed = failure_to_shrink(out, runner, case, source, others)
    limit_s = SHRINK_S if limit_ms is None else limit_ms / 1000
    reduces = not lacks_only_rate(case)
    if not reduces:
        print_lines(out, "measuring only the failure rate of this reduced case; another `shrink` may reduce it further")
    smallest, replay = Shrinker(out, runner, failed, others).shrink(limit_s, is_quick=limit_ms is None, reduces=reduces)
    print_run(out, smallest.finished_run, replay, smallest.result)
    print_lines(out, as_test_hint(smallest))
    if advice := advice_if_rare(smallest.case, smallest.finished_run.stored.manifest.system):
        print_lines(out, advice)
