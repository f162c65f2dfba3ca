"""The `bugs` command: lists the known bugs, and runs a seeded one."""

import sys

import click
import msgspec
from rich.table import Table

from bench import PROGRAM
from bench.commands.output import console, print_lines
from bench.report import terminal
from bench.report.brief import events
from bench.report.explain import explain_case
from bench.runs import case_file
from bench.scenarios.known_bugs import BUGS, THIRD_PARTY_BUGS
from bench.search.case_result import detect, simulate
from faults.errors import require_known


@click.command("bugs", epilog=f"Example: {PROGRAM} bugs forget_vote")
@click.argument("name", required=False)
def bugs_command(name: str | None) -> None:
    """List the known bugs, or run and explain a seeded one.

    With a NAME, the bug's case runs on nodes that have the bug, and then on correct nodes. The exit status is 1 unless
    the first run fails and the second passes.
    """
    if name is not None:
        reproduced = _reproduce(require_known("bug", name, BUGS))
        sys.exit(0 if reproduced else 1)
    console().print(_seeded_table(), "", _third_party_table())


def _seeded_table() -> Table:
    table = Table("bug", "topic", "symptom", box=None, pad_edge=False)
    for name, bug in BUGS.items():
        table.add_row(name, bug.topic, bug.symptom)
    return table


def _third_party_table() -> Table:
    table = Table("third-party bug, for `replay`", "system", "", box=None, pad_edge=False)
    for name, bug in THIRD_PARTY_BUGS.items():
        table.add_row(name, bug.affected, bug.summary)
    return table


def _reproduce(name: str) -> bool:
    """Run the bug's case and print the results. Return whether it fails with the bug and passes without it."""
    out = console()
    bug = BUGS[name]
    case = case_file.load(bug.case_file)
    print_lines(out, f"{name}, seen in {bug.source}\n  Raft, {bug.rule}\n{terminal.faults(case)}")
    detected = detect(case)
    if detected is None:
        print_lines(out, "VALID   the case no longer shows the bug")
        return False
    visibility, violation = detected
    print_lines(out, "\n".join(terminal.finding(violation.finding)))
    if explanation := explain_case(case, visibility):
        print_lines(out, "\n".join(events(explanation)))
    passes = simulate(msgspec.structs.replace(case, flaw=None)).violation is None
    verdict = "VALID" if passes else "INVALID"
    print_lines(out, f"{verdict:8}the correct node, under the same case")
    print_lines(out, f"for an HTML report, run\n  {terminal.replay_command(bug.case_file, visibility)}")
    return passes
