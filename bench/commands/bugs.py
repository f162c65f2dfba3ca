"""The `bugs` command: lists the known bugs."""

import click
from rich.table import Table

from bench import PROGRAM
from bench.commands.output import console
from bench.scenarios.known_bugs import BUGS, THIRD_PARTY_BUGS


@click.command("bugs", epilog=f"Example: {PROGRAM} bugs")
def bugs_command() -> None:
    """List the known bugs, which `replay NAME` runs and explains."""
    console().print(_seeded_table(), "", _third_party_table())


def _seeded_table() -> Table:
    table = Table("seeded bug", "topic", "symptom", box=None, pad_edge=False)
    for name, bug in BUGS.items():
        table.add_row(name, bug.topic, bug.symptom)
    return table


def _third_party_table() -> Table:
    table = Table("third-party bug", "system", "", box=None, pad_edge=False)
    for name, bug in THIRD_PARTY_BUGS.items():
        table.add_row(name, bug.affected, bug.summary)
    return table
