"""measure: how fast it is, here and now, and how fast others are."""

from __future__ import annotations

import json
import sys
from collections.abc import Callable, Iterable
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, TypeVar

import click
from rich.table import Table

from bench.case import PROFILES
from bench.commands.figures import Measured
from bench.commands.getting import get_toxiproxy
from bench.commands.helping import Listing, Name, examples
from bench.commands.options import Amount, Count, runs_folder
from bench.commands.showing import console, tell
from bench.measure.registry import find, measurements
from bench.measure.setting import Setting
from bench.measure.strikes import STRIKES
from bench.measure.turns import by_turns, planned
from bench.systems import OURS, SYSTEMS, find_system
from faults.errors import UserError

T = TypeVar("T")
F = TypeVar("F", bound=Callable[..., Any])

USUAL = ("start", "writes", "reads", "throughput", "failover", "heal")
"""What is measured when nothing is named."""


class TrialCount(Count):
    """How many trials there are; refused in words of its own."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        try:
            return int(super().convert(value, param, ctx))
        except click.BadParameter:
            self.fail(f"{value} is no number of trials; write 1 or more", param, ctx)


class Failures:
    """What cannot be done is told at once, in a sentence, and the rest goes on."""

    def __init__(self) -> None:
        self.count = 0

    def tell(self, words: object) -> None:
        self.count += 1
        tell(console(stderr=True), f"bench: {words}")

    def found(self, names: Iterable[str], find: Callable[[str], T]) -> list[T]:
        """What `find` has for each of these names, each once. It raises LookupError where there is nothing."""
        kept = []
        for name in dict.fromkeys(names):
            try:
                kept.append(find(name))
            except (LookupError, UserError) as error:
                self.tell(error)
        return kept


def _several(option: str, names: Callable[[], Iterable[str]], about: str) -> Callable[[F], F]:
    found = Name("name", lambda _: names())
    return click.option(f"--{option}", f"{option}s", multiple=True, type=found, help=f"{about} May be given again.")


@click.command(
    "measure",
    cls=Listing,
    lists={"Measurements": measurements, "The usual ones": lambda: USUAL},
    epilog=examples(
        "measure writes throughput",
        "measure failover --system konsul --system etcd",
        "measure election --fault kill --profile tight",
    ),
)
@click.argument("names", nargs=-1, type=Name("name", lambda _: measurements()))
@click.option("--list", "listing", is_flag=True, help="List the measurements instead.")
@_several(
    "system",
    lambda: SYSTEMS,
    f"What the nodes are: {', '.join(SYSTEMS)}, one release or binary of it, as etcd@3.6.14 or konsul-go@/its/path, or "
    "a database of your own by a file, as mydb.toml.",
)
@_several(
    "profile",
    lambda: PROFILES,
    f"How patient the nodes are: {', '.join(f'{name} {PROFILES[name]}' for name in PROFILES)}.",
)
@_several("fault", lambda: STRIKES, f"What is done to a node, instead of all that is usual: {', '.join(STRIKES)}.")
@click.option("--trials", type=TrialCount(1), help="How many for each row, instead of the measurement's own number.")
@click.option(
    "--seconds",
    type=Amount(0.1),
    default=Setting.seconds,
    show_default=True,
    metavar="SECONDS",
    help="How long a follower is cut off before it is healed.",
)
@click.option("--json", "as_json", is_flag=True, help="Print JSON. Progress goes to stderr either way.")
@click.option(
    "--picture",
    type=click.Path(path_type=Path, dir_okay=False),
    metavar="FILE",
    help="Where the page with the pictures is written, instead of the folder of runs.",
)
def measure_command(
    names: tuple[str, ...],
    listing: bool,
    systems: tuple[str, ...],
    profiles: tuple[str, ...],
    faults: tuple[str, ...],
    trials: int | None,
    seconds: float,
    as_json: bool,
    picture: Path | None,
) -> None:
    """Measure how fast live clusters of three are.

    Without NAMES it is the usual measurements. All systems, profiles and faults have their turns again and again, so
    that whatever else the machine does hits all alike. Ctrl-C prints what there is by then.

    What has an aim is said to have met or missed it. That does not change the exit status, since a busy machine misses
    too: it is 0 if everything could be measured, and 2 otherwise.
    """
    if listing:
        listed = {name: measurement.about for name, measurement in measurements().items()}
        click.echo(json.dumps(listed)) if as_json else console().print(_list_table(listed))
        return
    failures = Failures()
    chosen = failures.found(names or USUAL, find)
    striking = failures.found(faults, _known("fault", STRIKES))
    if faults and not striking:
        # Where none is named, all have their turns, and nobody has asked for that.
        chosen = [one for one in chosen if one.experiment.faults == ("",)]
    wanted = planned(
        chosen,
        Setting(get_toxiproxy() if any(one.experiment.on_links for one in chosen) else Path(), seconds=seconds),
        systems=failures.found(systems or (OURS,), _ready) if any(one.experiment.on_systems for one in chosen) else [],
        profiles=failures.found(profiles or ("default",), _known("profile", PROFILES)),
        faults=striking,
        trials=trials,
    )
    file = picture or runs_folder() / f"measured-{datetime.now(UTC):%Y%m%dT%H%M%SZ}.html"
    turns = by_turns(wanted, lambda one, error: failures.tell(f"{one}: {error}"))
    with Measured(wanted, file, as_json=as_json) as measured, closing(turns):
        for one in turns:
            measured.goes_on(one)
    sys.exit(2 if failures.count else 0)


def _ready(system: str) -> str:
    """Its name, once it is here. Raises UserError."""
    name = find_system(system).name
    get_toxiproxy(None, name)
    return name


def _known(what: str, names: Iterable[str]) -> Callable[[str], str]:
    def find(name: str) -> str:
        if name not in names:
            raise LookupError(f"there is no {what} {name}; there are {', '.join(names)}")
        return name

    return find


def _list_table(listed: dict[str, str]) -> Table:
    table = Table(box=None, pad_edge=False)
    for heading in ("measurement", "what"):
        table.add_column(heading)
    for row in listed.items():
        table.add_row(*row)
    return table
