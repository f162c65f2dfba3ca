"""The `list` and `run` commands, for built-in and user scenarios."""

import gc
import itertools
import os
import sys
import threading
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext, redirect_stdout, suppress
from functools import partial
from pathlib import Path

import click
from rich.console import Console
from rich.markup import escape
from rich.status import Status
from rich.table import Table

from bench import PROGRAM
from bench.checkers.fault_coverage import REAL_PARTITIONS, faults_hit
from bench.cluster.scenario import Scenario
from bench.commands.ci_output import Report, junit_option, reasons, writing_report
from bench.commands.keep import Keeper, keep_option
from bench.commands.options import (
    GoDuration,
    disk_option,
    flaw_option,
    patience_option,
    profile_option,
    runs_folder,
    system_option,
    world_for,
    world_option,
)
from bench.commands.output import VERDICT_COLOURS, console, print_lines, write_report
from bench.commands.prerequisites import fetch_programs
from bench.core.coverage import never_reached
from bench.core.verdict import Verdict, worst
from bench.report import terminal
from bench.report.brief import ROWS, brief, notable
from bench.report.run_view import view_of
from bench.runs.runner import Run, run_scenario
from bench.runs.scenario_files import select_scenarios
from bench.search.seeds import format_ranges, ranges_of, select_seeds
from bench.systems.spec import DEFAULT_SYSTEM, SystemSpec
from faults.disk.data_loss import DiskModel
from faults.host import blames_host

MAX_LISTED = 20
"""The maximum number of runs or scenarios that the summary lists."""
SUMMARY_ROWS = 3
"""The rows that follow the explanation of a single run."""


@click.command("list", epilog=f"Example: {PROGRAM} list")
@click.argument("names", nargs=-1)
@click.option("--all", "every", is_flag=True, help="List each variant, such as half_dead[deaf], on a line of its own.")
def list_command(names: tuple[str, ...], every: bool) -> None:
    """List scenarios and rounds, with their descriptions.

    NAMES are scenarios, families, patterns or files, as for `run`. The default is all built-in ones.
    """
    table = Table("scenario", "nodes", "description", box=None, pad_edge=False)
    families: dict[tuple[Path | None, str], list[Scenario]] = {}
    for scenario in select_scenarios(names or ["all"]):
        name = scenario.name if every else scenario.family
        families.setdefault((scenario.file, name), []).append(scenario)
    for (_, name), members in families.items():
        sizes = ", ".join(map(str, sorted({member.nodes for member in members})))
        title = name if len(members) == 1 else f"{name} ({len(members)})"
        table.add_row(escape(title), sizes, escape(members[0].description))
    console().print(table)


@click.command(
    "run",
    epilog=f"Example: {PROGRAM} run kill_leader 'split_*' --world simulated --seeds 0-99",
)
@click.argument("scenarios", nargs=-1, required=True)
@world_option("live")
@click.option("--seeds", help="Simulated only: how many seeds (100), or which (0-99, 7-7 or 0,5,9); by default 0-0.")
@click.option("--nodes", type=click.IntRange(1, 9), help="Override the scenario's cluster size.")
@profile_option("low-latency")
@system_option
@patience_option
@disk_option
@flaw_option
@click.option("--limit", type=GoDuration(), help="Time limit per scenario, such as 90s; by default its own, or 5m.")
@keep_option
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document; progress goes to stderr.")
@junit_option
def run_command(
    scenarios: tuple[str, ...],
    world: str,
    seeds: str | None,
    nodes: int | None,
    profile: str,
    system: SystemSpec | None,
    patience: float | None,
    disk: DiskModel | None,
    flaw: str | None,
    limit: int | None,
    keep: bool,
    as_json: bool,
    junit: Path | None,
) -> None:
    """Run and check SCENARIOS or rounds, each on a new cluster.

    SCENARIOS are names, families, `all`, or patterns such as 'split_*', in which brackets are literal. FILE.py selects
    all scenarios in your own file, and FILE.py::NAME one of them.

    Exit status, for the worst result: 1 INVALID or FAILED; 3 CRASH or OUTAGE; 2 UNKNOWN or an error; otherwise 0.
    """
    _reject_conflicting_options(world, seeds, limit, keep, as_json)
    system = system or DEFAULT_SYSTEM
    world = world_for(world, system)
    if nodes is not None:
        system.definition.check_size(nodes)
    chosen_seeds = [0] if seeds is None else select_seeds(seeds)
    json_to = sys.stdout if as_json else None
    with redirect_stdout(sys.stderr) if as_json else nullcontext():  # A scenario may print.
        chosen = select_scenarios(scenarios)
        for scenario in chosen:
            if nodes is not None and nodes < scenario.minimum:
                raise click.UsageError(f"{scenario.name} needs at least {scenario.minimum} nodes")
        folder = runs_folder().absolute()
        out = console(stderr=as_json)
        report = Report(world, profile, flaw, folder, waiting=chosen)
        with writing_report(report, json_to, junit), out.status("starting") as progress:
            if world == "live":
                progress.stop()
                fetch_programs(system)
                progress.start()
            runner = partial(
                partial(Keeper(partial(_without, progress)).run, run_scenario) if keep else run_scenario,
                world=world,
                runs=folder,
                nodes=nodes,
                profile=profile,
                system=system,
                flaw=flaw,
                limit_s=limit / 1000 if limit else None,
                patience=patience,
                disk=disk,
            )
            _run_scenarios(chosen_seeds, runner, report, out, progress.update)
    _exit(out, _exit_status(report.runs))


def _exit_status(runs: Sequence[Run]) -> int:
    """Return the status of the worst verdict. If the platform has let nothing run, that is no success."""
    skips = [reasons(run) for run in runs if run.verdict is Verdict.SKIPPED]
    if len(skips) == len(runs) and blames_host(skips):
        return Verdict.UNKNOWN.exit_status
    return worst(run.verdict for run in runs).exit_status


@contextmanager
def _without(progress: Status) -> Iterator[None]:
    progress.stop()
    try:
        yield
    finally:
        with suppress(OSError):  # After SIGHUP there is no terminal.
            progress.start()


def _run_scenarios(
    seeds: Sequence[int], runner: Callable[..., Run], report: Report, out: Console, show: Callable[[str], None]
) -> None:
    """Run each of the report's waiting scenarios with each seed, and print the summary even after Ctrl-C.

    Only a scenario's first failure is explained in full. A scenario that is skipped gets no further seed.
    """
    scenarios = report.waiting
    try:
        for number, scenario in enumerate(scenarios, 1):
            report.waiting = scenarios[number:]
            runs: dict[int, Run] = {}
            for seed in seeds:
                show(escape(f"{number} of {len(scenarios)}: {scenario.name}, run {len(runs) + 1}"))
                run = report.record(scenario, seed, partial(runner, scenario, seed=seed))
                write_report(run.folder)
                if run.verdict.exit_status and not any(earlier.verdict.exit_status for earlier in runs.values()):
                    print_lines(out, explain_on_screen(run))
                runs[seed] = run
                if run.verdict is Verdict.SKIPPED:
                    break
            _print_scenario(out, scenario, runs)
    finally:
        if report.runs:
            print_lines(out, "\n".join(_summary(report)))


def _print_scenario(out: Console, scenario: Scenario, runs: Mapping[int, Run]) -> None:
    """Print the worst verdict of the scenario's runs, which are given by seed, and what they have not tested."""
    verdict = worst(run.verdict for run in runs.values())
    seconds = sum(run.seconds for run in runs.values())
    label = f"[{VERDICT_COLOURS[verdict]}]{verdict:8}[/] {seconds:5.1f} s  "
    # A pass of a power loss holds only for its disk model and for the files that it reached.
    *_, last = runs.values()
    losses = [line for finding in last.findings if finding.check == faults_hit.__name__ for line in finding.details]
    lines = [_describe(scenario.name, runs), *losses[:MAX_LISTED]]
    if verdict is Verdict.VALID:
        results = [result for played in runs.values() for result in played.coverage.results]
        lines += [f"not tested: {reason}" for reason in never_reached(results).values()]
    print_lines(out, "\n".join(lines), beside=label)


def explain_on_screen(run: Run) -> str:
    """Return the findings of a run that did not pass, with their evidence."""
    view = view_of(run.stored)
    heading = f"{run.name}: {terminal.outcome(view.run)}"
    return "\n".join([heading, *brief(view, notable(view), terminal.repeat_command(view.run), ROWS - SUMMARY_ROWS)])


def _reject_conflicting_options(world: str, seeds: str | None, limit: int | None, keep: bool, as_json: bool) -> None:
    contradictions = {
        "real processes have no seed; add --world simulated": world == "live" and seeds is not None,
        "--keep is for real processes; repeat a simulated run with --seeds": world == "simulated" and keep,
        "--keep is interactive and conflicts with --json; use one of them": keep and as_json,
        "--limit must be positive; use a duration such as 90s or 10m": limit == 0,
    }
    for message, applies in contradictions.items():
        if applies:
            raise click.UsageError(message)


def _describe(name: str, runs: Mapping[int, Run]) -> str:
    """Summarise the runs of one scenario, given by seed."""
    *earlier, last = runs.values()
    if last.verdict is Verdict.SKIPPED:
        return f"{name}; {reasons(last)}"
    if not earlier:
        return name
    failures = []
    for verdict in Verdict:
        seeds = [seed for seed, run in runs.items() if run.verdict is verdict]
        if seeds and verdict.exit_status:
            failures.append(f"{len(seeds)} of {len(runs)} seeds were {verdict}: {format_ranges(ranges_of(seeds))}")
    return f"{name}: {'; '.join(failures)}" if failures else f"{name} ({len(runs)} seeds)"


def _summary(report: Report) -> Iterator[str]:
    """Yield the totals, the folders of failed runs, and the scenarios that were not run."""
    verdicts = Counter(run.verdict for run in report.runs)
    skipped = f", {verdicts[Verdict.SKIPPED]} SKIPPED" if verdicts[Verdict.SKIPPED] else ""
    yield f"{verdicts[Verdict.VALID]} of {verdicts.total()} VALID{skipped}; evidence in\n  {report.evidence}"
    yield from terminal.expected(sum((run.coverage.expected for run in report.runs), Counter[str]()))
    fallbacks = {finding.reason for run in report.runs for finding in run.findings if finding.check == REAL_PARTITIONS}
    yield from (f"note: {reason}" for reason in fallbacks)
    failed = [run for run in report.runs if run.verdict.exit_status]
    if len(report.runs) == 1:  # Its explanation is still on the screen.
        failed = []
    for title, group in itertools.groupby(failed[:MAX_LISTED], _headline):
        yield title
        yield from (f"  {run.folder}" for run in group)
    if len(failed) > MAX_LISTED:
        yield f"and {len(failed) - MAX_LISTED} more"
    if report.waiting:
        names = ", ".join(scenario.name for scenario in report.waiting[:MAX_LISTED])
        more = len(report.waiting) - MAX_LISTED
        yield f"not run: {names} and {more} more" if more > 0 else f"not run: {names}"


def _headline(run: Run) -> str:
    return f"{run.verdict:8} {run.name}: {run.decisive.reason}"


def _exit(out: Console, status: int) -> None:
    """Exit with this status, even if a scenario left a non-daemon thread running."""
    leaked = [
        thread.name for thread in threading.enumerate() if not thread.daemon and thread is not threading.main_thread()
    ]
    if not leaked:
        sys.exit(status)
    print_lines(out, f"a scenario left threads running: {', '.join(leaked)}")
    sys.stdout.flush()
    # `os._exit` runs no finalizers, so run those of unreachable objects first.
    gc.collect()
    os._exit(status)
