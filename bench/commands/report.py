"""report: what happened in a run, on one axis of time, as a page for a browser."""

from __future__ import annotations

import webbrowser
from collections.abc import Callable
from pathlib import Path

import click

from bench import store
from bench.commands.helping import examples
from bench.commands.options import kept_runs
from bench.commands.showing import console, tell
from bench.report import image
from bench.report.drawing import svg
from bench.report.leaving import write
from bench.report.overview import overview
from bench.report.page import styles
from bench.store import REPORT, StoredRun, write_whole
from faults.errors import UserError


def _file(suffix: str) -> Callable[[Callable[..., None]], Callable[..., None]]:
    return click.option(
        f"--{suffix}",
        suffix,
        type=click.Path(path_type=Path, dir_okay=False),
        metavar="FILE",
        help=f"Write the picture alone there too, as {suffix.upper()}.",
    )


@click.command("report", epilog=examples("report last --open", "report last --png bug.png", "report"))
@click.argument("run", required=False, metavar="[RUN]")
@click.option("--open", "opens", is_flag=True, help="Show it in a browser.")
@_file("svg")
@_file("png")
def report_command(run: str | None, opens: bool, **pictures: Path | None) -> None:
    """Write a page of RUN, or of all runs.

    The page of a run has everything on one axis of time: who led, which links were cut, what clients asked, and where a
    promise was broken. It is one file, which needs no network. Every run leaves one in its folder; this command makes
    it anew. Without RUN it is a table of all scenarios, with their runs by verdict and time.

    RUN is an id as `runs` prints it, the run's folder, or `last`.
    """
    asked = {suffix: file for suffix, file in pictures.items() if file is not None}
    if run is None and asked:
        raise click.UsageError(f"--{next(iter(asked))} is the picture of one run; name a RUN")
    for file in asked.values():
        if not file.absolute().parent.is_dir():
            raise click.UsageError(f"there is no folder {file.absolute().parent} to write to")
    written = _all() if run is None else _one(store.find(kept_runs(), run), asked)
    out = console()
    tell(out, "\n".join(["written to", *(f"  {file.absolute()}" for file in written)]))
    if opens and not webbrowser.open(written[0].absolute().as_uri()):
        tell(out, "no browser was found here; open that file in one")


def _all() -> list[Path]:
    runs = kept_runs()
    found = store.runs_in(runs).runs
    if not found:
        raise UserError(f"there are no runs in {runs.absolute()}")
    return [_written(runs / REPORT, overview(runs, found).encode())]


def _one(run: StoredRun, pictures: dict[str, Path]) -> list[Path]:
    with console().status("drawing"):
        known = write(run)
        written = [run.report]
        for suffix, file in pictures.items():
            drawn = svg(known.axis, styles())
            written.append(_written(file, image.png(drawn) if suffix == "png" else drawn.encode()))
    return written


def _written(file: Path, content: bytes) -> Path:
    write_whole(file, content)
    return file
