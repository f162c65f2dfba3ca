"""The `runs` and `show` commands: list stored runs, and show one."""

import webbrowser
from datetime import UTC, datetime, timedelta
from pathlib import Path

import click
from rich.filesize import decimal
from rich.markup import escape
from rich.table import Table

from bench import PROGRAM
from bench.commands.common.options import refuse
from bench.core.verdict import Verdict
from bench.report import generated_test, page, terminal
from bench.report.console import VERDICT_COLOURS, console, print_lines
from bench.report.export.assembly import ISSUE, SUSPECTS_OPTION, export
from bench.report.timeline import drawing
from bench.runs import store
from bench.runs.folders import runs_path
from bench.runs.outcomes import INTERRUPTED
from bench.runs.store import RunState, StoredRun
from faults.errors import UserError, printable
from faults.phrases import counted

UNIT_SECONDS = {"d": 86_400, "h": 3_600, "min": 60, "s": 1}
"""The units for the age of a run, the largest first."""


@click.command("runs", epilog=f"Example: {PROGRAM} runs --prune 20")
@click.option("--prune", "keep", type=click.IntRange(0), metavar="KEEP", help="Remove all but the KEEP newest runs.")
def runs_command(keep: int | None) -> None:
    """List the stored runs, newest first.

    "(shrunk)" marks a run with a smallest.json from `explore` or `shrink`. --prune skips runs in progress and folders
    that the bench did not create.
    """
    folder = runs_path()
    if keep is not None:
        _prune(folder, keep)
        return
    out = console()
    with out.status("reading"):
        listing = store.runs_in(folder)
        table = _table(listing.runs)
    if listing.runs:
        out.print(table)
    else:
        click.echo(f"no runs in {folder.absolute()}")
    if listing.unreadable:
        first, *others = listing.unreadable
        more = f" (and {len(others)} more)" if others else ""
        click.echo(printable(f"bench: not listed{more}: {first}"), err=True)


@click.command("show", epilog=f"Example: {PROGRAM} show last --open")
@click.argument("name", metavar="RUN")
@click.option("--open", "in_browser", is_flag=True, help="Open the run's report in a browser.")
@click.option("--svg", type=click.Path(path_type=Path, dir_okay=False), help="Write the report's picture to this file.")
@click.option(
    "--export",
    "folder",
    type=click.Path(path_type=Path, file_okay=False),
    help="Write a copy of the run without secrets into this folder, as a bug report.",
)
@click.option("--with-logs", is_flag=True, help="Add the nodes' whole logs to the export.")
@click.option(
    SUSPECTS_OPTION,
    "with_suspects",
    is_flag=True,
    help="Add the files that still have a secret's name beside a literal. Read them before you send the export.",
)
@click.option(
    "--as-test", is_flag=True, help="Print a case, or a run of `up`, `explore` or `doctor`, as a pytest test."
)
def show_command(
    name: str,
    in_browser: bool,
    svg: Path | None,
    folder: Path | None,
    with_logs: bool,
    with_suspects: bool,
    as_test: bool,
) -> None:
    """Show a run's check results, the log lines that explain them, and its timeline.

    RUN is an ID from `runs`, a run's folder, or `last`. --as-test also takes any case file.
    """
    out = console()
    if folder is None:
        refuse("needs --export FOLDER; add that, or leave it out", "--with-logs", SUSPECTS_OPTION)
    if as_test:
        refuse("conflicts with --as-test; use one of them", "--open", "--svg", "--export")
        _print_test(name)
        return
    run = store.find(runs_path(), name)
    if folder is not None:
        refuse("conflicts with --export; use one of them", "--open", "--svg")
        with out.status("exporting"):
            lines = export(run, folder, with_logs=with_logs, with_suspects=with_suspects)
        print_lines(out, "\n  ".join([f"written to {folder}", *lines]))
        unknown = "the bench cannot recognize every secret that it was not given"
        logs = f" and {folder / store.LOG}" if with_logs else ", which has every exported log line"
        print_lines(out, f"{unknown}; before you send the folder, read {folder / ISSUE}{logs}")
        return
    if not in_browser and svg is None:
        with out.status("reading"):
            text = terminal.explain(run, whole=True)
        print_lines(out, text)
        return
    with out.status("drawing"):
        view = page.write(run)
    if svg is not None:
        svg.write_text(drawing.svg(view.chart, page.styles()), encoding="utf-8")
    print_lines(out, f"written to\n  {(svg or run.report).absolute()}")
    if in_browser and not webbrowser.open(run.report.absolute().as_uri()):
        print_lines(out, "no browser was found; open that file in one")


def _print_test(name: str) -> None:
    run, file = generated_test.find_source(name, runs_path())
    with console(stderr=True).status("reading"):
        test = generated_test.as_test(run, file)
    click.echo(test.source, nl=False)
    for warning in test.warnings:
        click.echo(f"bench: warning: {printable(warning)}", err=True)
    if test.hint:
        click.echo(printable(test.hint), err=True)


def _prune(folder: Path, keep: int) -> None:
    count = 0
    freed_bytes = 0
    with console().status("removing"):
        for run, size_bytes in store.prune(folder, keep):
            click.echo(printable(f"removed {run.id}  {run.manifest.name}  {decimal(size_bytes)}"))
            count += 1
            freed_bytes += size_bytes
    click.echo(f"{counted(count, 'run')} removed, {decimal(freed_bytes)} freed" if count else "nothing to remove")


def _table(runs: tuple[StoredRun, ...]) -> Table:
    table = Table(box=None, pad_edge=False)
    for heading in ("run", "name", "backend", "verdict", "age", "size"):
        is_number = heading in ("age", "size")
        # On a narrow terminal, wrap the name and never the ID.
        table.add_column(heading, justify="right" if is_number else "left", no_wrap=heading != "name", overflow="fold")
    for run in runs:
        outcome = _outcome(run)
        if (run.folder / store.SMALLEST).exists():
            outcome += " (shrunk)"
        cells = (escape(printable(text)) for text in (run.id, run.manifest.name, run.manifest.backend))
        table.add_row(*cells, outcome, _age(run.manifest.began), decimal(run.size_bytes))
    return table


def _outcome(run: StoredRun) -> str:
    if _was_interrupted(run):
        return "[dim]interrupted[/]"
    if verdict := run.manifest.verdict:
        return f"[{VERDICT_COLOURS[verdict]}]{terminal.verdict_text(run, verdict)}[/]"
    state = run.state
    return "[dim]-[/]" if state is RunState.ENDED else f"[dim]{state}[/]"


def _was_interrupted(run: StoredRun) -> bool:
    """Return whether the run is an ERROR because Ctrl-C or the end of a search has stopped it."""
    try:
        results = run.results() if run.manifest.verdict is Verdict.ERROR else None
    except UserError:  # `show` reports a damaged file.
        return False
    return results is not None and any(result.rule == INTERRUPTED for result in results.online)


def _age(began: datetime) -> str:
    age = max(datetime.now(UTC) - began, timedelta(0)).total_seconds()
    unit = next((unit for unit, seconds in UNIT_SECONDS.items() if age >= 2 * seconds), "s")
    return f"{age // UNIT_SECONDS[unit]:.0f} {unit}"
