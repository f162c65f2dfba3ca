"""The `museum` command: lists and plays the seeded bugs."""

from __future__ import annotations

import sys

import click
import msgspec
from rich.table import Table

from bench.commands.output import console, tell
from bench.corpus import BUGS
from bench.report import terminal
from bench.report.explain import story
from bench.runs import case_file
from bench.search.trial import convicted, try_out
from faults.errors import require_known


@click.command("museum", epilog="Example: python -m bench museum forget_vote")
@click.argument("name", required=False)
def museum_command(name: str | None) -> None:
    """List the seeded bugs, or play and explain one.

    With a NAME, the bug's case runs on nodes that have the bug, and then on correct nodes. The exit status is 1 unless
    the first run fails and the second passes.
    """
    if name is not None:
        sys.exit(0 if _play(require_known("bug", name, BUGS)) else 1)
    table = Table("bug", "topic", "seen in", box=None, pad_edge=False)
    for flaw, bug in BUGS.items():
        table.add_row(flaw, bug.topic, bug.source)
    console().print(table)


def _play(name: str) -> bool:
    out, bug = console(), BUGS[name]
    case = case_file.load(bug.case_file)
    tell(out, f"{name}, seen in {bug.source}\n  Raft, {bug.rule}\n{terminal.faults(case.schedule)}")
    if (detected := convicted(case)) is None:
        tell(out, "VALID   the case no longer shows the bug")
        return False
    sight, violation = detected
    tell(out, "\n".join(terminal.finding(violation.finding)))
    if explanation := story(case, sight):
        tell(out, terminal.explanation(explanation))
    passes = try_out(msgspec.structs.replace(case, flaw=None)).violation is None
    tell(out, f"{'VALID' if passes else 'INVALID':8}the correct node, under the same case")
    tell(out, f"with a report for the browser\n  {terminal.playing(bug.case_file, sight)}")
    return passes
