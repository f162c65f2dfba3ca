"""The `list` command: lists the rounds or the known bugs."""

from collections.abc import Iterable
from pathlib import Path

import click
from rich.markup import escape
from rich.table import Table

from bench import PROGRAM
from bench.report.console import console
from bench.runs import round_files
from bench.scenarios.known_bugs import BUGS, THIRD_PARTY_BUGS
from bench.scenarios.rounds import ROUNDS, Round
from bench.search.selection import find_rounds


@click.command("list", epilog=f"Example: {PROGRAM} list 'late_*'")
@click.argument("names", nargs=-1)
@click.option(
    "--all", "every", is_flag=True, help="List each variant, such as slow_disk[leader], on a line of its own."
)
@click.option("--bugs", is_flag=True, help="List the known bugs instead, which `replay NAME` runs and explains.")
def list_command(names: tuple[str, ...], every: bool, bugs: bool) -> None:
    """List the rounds of a search, or the known bugs.

    NAMES are rounds, families, patterns such as 'late_*', or a FILE.py with your own rounds. The default is all
    built-in rounds.
    """
    if bugs and (names or every):
        raise click.UsageError("--bugs lists no rounds; leave out the other arguments")
    if bugs:
        _print_bugs()
    else:
        console().print(_round_table(_select(names or ["*"]), lists_variants=every))


def _select(names: Iterable[str]) -> Iterable[Round]:
    selected: dict[str, Round] = {}
    for name in names:
        if name.endswith(".py"):
            selected |= round_files.load(Path(name).absolute())
        else:
            selected |= {round_.name: round_ for round_ in find_rounds(name, ROUNDS)}
    return selected.values()


def _round_table(rounds: Iterable[Round], *, lists_variants: bool) -> Table:
    rows: dict[str, list[Round]] = {}
    for round_ in rounds:
        rows.setdefault(round_.name if lists_variants else round_.family, []).append(round_)
    table = Table("round", "nodes", "description", box=None, pad_edge=False)
    for name, variants in rows.items():
        title = name if len(variants) == 1 else f"{name} ({len(variants)})"
        table.add_row(escape(title), f"{variants[0].minimum}+", escape(variants[0].description))
    return table


def _print_bugs() -> None:
    seeded = Table("seeded bug", "topic", "symptom", box=None, pad_edge=False)
    for name, bug in BUGS.items():
        seeded.add_row(name, bug.topic, bug.symptom)
    third_party = Table("third-party bug", "system", "", box=None, pad_edge=False)
    for name, finding in THIRD_PARTY_BUGS.items():
        third_party.add_row(name, finding.affected, finding.summary)
    console().print(seeded, "", third_party)
