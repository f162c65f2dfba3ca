"""The `known` command: adds a finding to a team's folder of known findings."""

import shlex
from pathlib import Path

import click

from bench import PROGRAM
from bench.report.console import console, print_lines
from bench.report.export.marked_case import add_known
from bench.report.generated_test import find_source
from bench.runs.folders import runs_path


@click.command("known", epilog=f"Example: {PROGRAM} known last ci/known 'ticket 123'")
@click.argument("source", metavar="CASE|RUN")
@click.argument("folder", type=click.Path(path_type=Path, file_okay=False))
@click.argument("note")
def known_command(source: str, folder: Path, note: str) -> None:
    """Copy a finding's smallest case into FOLDER without its secrets, marked as known.

    `explore --known FOLDER` then lists that finding, and fails only for new ones. Under pytest, the case is an expected
    failure. NOTE is any text, such as a ticket's address.

    CASE is a file; RUN is an ID from `runs`, a run's folder, an export, or `last`.
    """
    run, file = find_source(source, runs_path())
    copy = add_known(file, run, folder, note)
    search = shlex.join(["explore", "--known", str(folder)])
    print_lines(console(), f"written to {copy}; read it, commit it, and search with: {search}")
