"""The `explore` command: runs random cases until one fails."""

import json
import math
import sys
import time
from collections.abc import Iterator
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

import click
from rich.console import Console

from bench import PROGRAM
from bench.commands.common.cases import case_options, ignore_option, json_option, prepare_runner
from bench.commands.common.errors import print_error
from bench.commands.common.options import GoDuration, refuse, seeded_bug_option
from bench.commands.explore.junit import JunitCase, writing_junit
from bench.commands.explore.known import KnownReport
from bench.commands.explore.summary import SearchReport
from bench.core.case import Settings
from bench.core.verdict import Verdict, Visibility
from bench.replays.build import project_of
from bench.replays.known import read_known
from bench.report import terminal
from bench.report.console import console, print_lines
from bench.report.progress import showing
from bench.runs.round_files import known_rounds
from bench.search.case_options import CaseOptions
from bench.search.cases import SearchSpace
from bench.search.explore import Search
from bench.search.replay import print_case_result, write_report_if_kept
from bench.search.seeds import count, format_ranges, parse_seeds
from bench.search.selection import faults_left_out
from bench.search.shrinker import SHRINK_S, as_test_hint, shrink_failures
from bench.systems.spec import DEFAULT_SYSTEM
from faults.errors import UserError
from faults.phrases import counted


class ExploreOptions(NamedTuple):
    nodes: int | None
    seeds: str | None
    seeded_bug: str | None
    faults: str
    rounds: str
    limit_ms: int | None
    shrink_ms: int | None
    keep_going: bool
    ignored: tuple[str, ...]
    known: Path | None
    resume: bool
    dask: str | None
    no_shrink: bool
    keep_all: bool
    verbose: bool
    wants_json: bool
    junit: Path | None


@click.command("explore", epilog=f"Example: {PROGRAM} explore --seeded-bug ack_on_append")
@case_options
@click.option("--nodes", type=click.IntRange(2, 9), help="The cluster size; by default 3 to 5.")
@click.option("--seeds", help="How many seeds (1000), or which (0-999 or 0,5,7-9); by default 1000 new ones.")
@seeded_bug_option
@click.option(
    "--faults",
    default="",
    metavar="NAMES",
    help="Inject only these faults, as in cut,pause. A minus excludes one: -kill.",
)
@click.option(
    "--rounds",
    default="",
    metavar="NAMES",
    help="Run only these rounds. A minus excludes one, or a modifier. FILE.py adds your own.",
)
@click.option("--for", "limit_ms", type=GoDuration(), help="The time for searching, such as 10m. Shrinking follows.")
@click.option("--shrink-for", "shrink_ms", type=GoDuration(), help="The time to shrink all findings; by default 4m.")
@click.option("--keep-going", is_flag=True, help="Continue past INVALID. --dask implies this.")
@ignore_option
@click.option(
    "--known",
    type=click.Path(path_type=Path),
    metavar="FOLDER",
    help="Fail only for new findings. The command `known` adds a finding to the folder.",
)
@click.option("--resume", is_flag=True, help="Continue where the same command stopped, instead of starting anew.")
@click.option("--dask", metavar="local|ADDRESS", help="Run the seeds on a Dask cluster.")
@click.option("--no-shrink", is_flag=True, help="Report a failing case as it was found.")
@click.option("--keep-all", is_flag=True, help="Also keep the runs that pass.")
@click.option("--verbose", "-v", is_flag=True, help="Print every case, round and event, and all that was skipped.")
@json_option
@click.option("--junit", type=click.Path(path_type=Path), metavar="FILE", help="Also write JUnit XML.")
def explore_command(shared: CaseOptions, **values: Any) -> None:
    """Inject faults until a case is INVALID, and say what was tested.

    Each seed gives one case: many rounds on one cluster of real processes under load. The search records each kind of
    CRASH and OUTAGE, and goes on. At its end it shrinks one case of each kind of violation, and gives the next commands
    for it. The result fits on one screen, and suggests how to increase coverage. An HTML page has the details.

    A search stores its result as it goes. After an interruption or --for, the same command with --resume continues it.
    A new search begins with the rounds that have waited longest since earlier searches in the same folder of runs.
    """
    options = ExploreOptions(**values)
    if options.dask not in (None, "local"):
        refuse("is for this machine; a Dask cluster has its own workers", "--jobs")
    search = _prepare(shared, options)
    if options.resume:
        _print_progress(_describe_resumption(search))
    if options.seeds is None:
        _print_progress(f"searching with the seeds {format_ranges(search.result.seeds)}")
    try:
        with writing_junit(options.junit, lambda: _junit_cases(search, options)):
            _run(search, options)
    except UserError as error:
        if not search.result.signatures:
            raise
        print_error(str(error))  # Keep the violation's exit status, because CI may retry after an error.
    sys.exit(search.result.verdict.exit_status)


def _prepare(shared: CaseOptions, options: ExploreOptions) -> Search:
    seeds = None if options.seeds is None else parse_seeds(options.seeds)
    faults = _names(options.faults)
    system = shared.system or DEFAULT_SYSTEM
    settings = system.definition.effective_settings(Settings(), timeout_scale=shared.timeout_scale)
    space = SearchSpace(
        seeded_bug=options.seeded_bug,
        visibility=shared.visibility or Visibility.TRACES,
        system=system,
        timeout_scale=settings.timeout_scale,
        disk=shared.disk,
        left_out=faults_left_out(faults),
    )
    round_file, names = _file_and_names(options.rounds)
    runner = replace(prepare_runner(shared, "explore", round_file), keep_all=options.keep_all)
    runner = runner.on_build(project_of(space.system), space.system)
    space = space.with_selection(names, known_rounds(runner.round_file), faults, options.nodes)
    keep_going = options.keep_going or options.dask is not None
    known = read_known(options.known, space.system) if options.known else ()
    return Search(
        space, runner, seeds, keep_going=keep_going, resume=options.resume, ignored=options.ignored, known=known
    )


def _names(option: str) -> list[str]:
    return [name.strip() for name in option.split(",") if name.strip()]


def _print_progress(text: str) -> None:
    print_lines(console(stderr=True), text)


def _describe_resumption(search: Search) -> str:
    if not (search.done_earlier or search.result.failures or search.result.violated):
        return "nothing to resume: no stored search matches this system, rounds, options and bench; starting a new one"
    done = f"{count(search.done_earlier)} of {counted(count(search.result.seeds), 'seed')} done earlier"
    rest = "it ended at an INVALID; --keep-going continues" if search.has_stopped else f"{count(search.to_run)} to run"
    return f"resuming search {search.result.id} with {done}: {rest}"


def _run(search: Search, options: ExploreOptions) -> None:
    """Run the search, shrink its failures, and print the result even after Ctrl-C."""
    out = console(stderr=options.wants_json)
    began_s = time.monotonic()
    ended_s = None
    limit_s = math.inf if options.limit_ms is None else options.limit_ms / 1000
    try:
        _explore(out, search, options, limit_s)
        ended_s = time.monotonic()
        shrink_s = SHRINK_S if options.shrink_ms is None else options.shrink_ms / 1000
        if shrink_s and not options.no_shrink:
            shrink_failures(out, search, shrink_s)
    finally:
        report = SearchReport(search, (ended_s or time.monotonic()) - began_s, options.known)
        page = report.write_page()
        print_lines(out, report.text(page, verbose=options.verbose))
        if options.verbose:
            print_lines(out, report.overview_text())
        if options.wants_json:
            click.echo(json.dumps(report.as_json(page)))
        if ended_s is None and search.result.done:
            with suppress(OSError):  # After SIGHUP there may be no terminal to write to.
                _print_progress("to continue this search, run the same command with --resume")
    if search.to_run and not (search.result.done or search.unknown or search.result.signatures):
        raise UserError("no case finished within --for; allow more time")


def _file_and_names(rounds: str) -> tuple[str | None, list[str]]:
    """Split --rounds into (FILE.py or None, names); ``FILE.py::NAME`` gives both. Two files raise UserError."""
    words = _names(rounds.replace("::", ","))
    files = list(dict.fromkeys(word for word in words if word.endswith(".py")))
    if len(files) > 1:
        raise UserError(f"--rounds takes one file, not {' and '.join(files)}; put your rounds into one")
    return next(iter(files), None), [word for word in words if word not in files]


def _explore(out: Console, search: Search, options: ExploreOptions, limit_s: float) -> None:
    print_lines(out, "each case starts a cluster and runs rounds on it: short fault scenarios, which `list` describes")
    announced = set(search.result.signatures)
    reported = set(announced)
    with (
        search.workers(options.dask, _print_progress) as workers,
        showing(out, _describe_progress(search), limit_s) as progress,
        closing(search.run(workers, limit_s)) as batches,
    ):
        for results in batches:
            for result in results:
                write_report_if_kept(result)
                # The first case without a verdict is always shown, because it may mean a bad setup.
                if options.verbose or (not result.is_decided and result.run is search.totals.runs(decided=False)[0]):
                    print_case_result(out, result)
            for signature in sorted(search.found - announced):
                announced.add(signature)
                print_lines(out, _announcement(search, signature, time.monotonic() - progress.began_s))
            for explanation in search.take_explanations():
                print_lines(out, explanation)
            for signature in sorted(set(search.result.signatures) - reported):
                reported.add(signature)
                if not search.has_stopped:  # The search may continue for a long time.
                    print_lines(out, _report_hint(search, signature))
            progress.done = _describe_progress(search)
            running = ", ".join(dict.fromkeys(search.activities.describe()))
            progress.detail = f"running {running}" if running else ""
            progress.share = (count(search.done) + count(search.unknown)) / count(search.to_run)


def _describe_progress(search: Search) -> str:
    findings = counted(len(search.found), "new finding" if search.known else "finding")
    begun = search.activities.count_begun([spec.name for spec in search.space.rounds])
    return f"exploring: {counted(begun, 'round')}, {findings}"


def _announcement(search: Search, signature: str, after_s: float) -> str:
    """Return the progress line that announces a new kind of failure, found `after_s` seconds into the search."""
    if failure := search.result.failures.get(signature):
        verdict = failure.result.verdict
        seed = failure.case.seed
    else:
        verdict = Verdict(search.proven[signature].verdict)
        seed = search.proven[signature].seed
    line = f"{verdict:8}found after {after_s:.0f} s by seed {seed}: {signature}"
    return line if verdict is Verdict.INVALID and not search.keep_going else f"{line}; continuing"


def _report_hint(search: Search, signature: str) -> str:
    run = search.result.failures[signature].finished_run
    label = f"report of {signature}" if search.proven else "report"
    return f"{label}: {terminal.relative_path(run.stored.report)}\n{as_test_hint(search.result.failures[signature])}"


def _junit_cases(search: Search, options: ExploreOptions) -> Iterator[JunitCase]:
    """Yield a JUnit test case for each failure signature or, if there is none, one for the whole search.

    Each known finding is a skipped test case, as pytest writes an expected failure. A last case has their tally.
    """
    result = search.result
    for signature in sorted(result.signatures):
        failure = result.failures[signature]
        yield JunitCase(signature, failure.result.verdict, failure.run, failure.result.reason)
    if not result.signatures:
        yield JunitCase("search", result.verdict, message=result.reason)
    if options.known:
        known = KnownReport(search)
        for row in known.rows:
            yield JunitCase(row.finding.name, Verdict.SKIPPED, message=row.text)
        yield JunitCase("findings", Verdict.SKIPPED, message=known.tally)
