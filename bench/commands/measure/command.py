"""The `measure` command: benchmarks of live clusters."""

import itertools
import json
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path

import click
import msgspec
from rich.markup import escape
from rich.table import Column, Table

from bench import PROGRAM
from bench.commands.common.options import profile_option, refuse
from bench.commands.common.prerequisites import fetch_programs
from bench.commands.measure.benchmarks import LEADER_FAULTS, MEASUREMENTS, sample_interleaved
from bench.commands.measure.tables import Series, svg
from bench.report.console import console
from bench.runs.folders import runs_folder
from bench.runs.manifest import this_machine
from bench.systems.spec import DEFAULT_SYSTEM, SystemSpec
from faults.errors import UserError


@click.command("measure", epilog=f"Example: {PROGRAM} measure failover --system konsul --system etcd")
@click.argument("names", nargs=-1, type=click.Choice(list(MEASUREMENTS)))
@click.option(
    "--system",
    "system_names",
    multiple=True,
    default=[str(DEFAULT_SYSTEM)],
    help="The system to measure; repeat it to compare.",
)
@profile_option
@click.option(
    "--fault", type=click.Choice(list(LEADER_FAULTS)), default="kill", help="The fault to inject on the leader."
)
@click.option("--trials", type=click.IntRange(1), help="Samples per measurement and system.")
@click.option("--json", "as_json", is_flag=True, help="Print JSON with every sample.")
def measure_command(
    names: tuple[str, ...], system_names: tuple[str, ...], profile: str, fault: str, trials: int | None, as_json: bool
) -> None:
    """Measure failover, elections, start and write latency.

    Each sample comes from a live cluster of three nodes. Samples alternate between systems. Ctrl-C prints the
    results so far. docs/reference/performance.md defines the measurements.
    """
    if names and "failover" not in names and "election" not in names:
        refuse("is for failover and election; measure one of them, or leave the option out", "--fault")
    systems = [SystemSpec.parse(name).absolute() for name in dict.fromkeys(system_names)]
    for name, system in itertools.product(names, systems):
        if reason := MEASUREMENTS[name].why_unsupported(system):
            advice = "measure failover instead, or leave that system out"
            raise UserError(f"cannot measure {name} on {system}: {reason}; {advice}")
    picture = runs_folder().absolute() / f"measured-{datetime.now(UTC):%Y%m%dT%H%M%SZ}.svg"
    for system in systems:
        fetch_programs(system=system)
    results: list[Series] = []
    try:
        for name in names or MEASUREMENTS:
            measurement = MEASUREMENTS[name]
            count = trials or measurement.default_trials
            measurable = [system for system in systems if not measurement.why_unsupported(system)]
            for system in systems:
                if system not in measurable:
                    click.echo(f"skipped {name} on {system}: {measurement.why_unsupported(system)}", err=True)
            series = {system: Series(name, str(system), []) for system in measurable}
            results += series.values()
            samples = sample_interleaved(measurement, measurable, profile, LEADER_FAULTS[fault], count)
            with closing(samples), console(stderr=True).status(name) as progress:
                for number, (system, sample) in enumerate(samples, 1):
                    series[system].samples_ms.append(sample)
                    progress.update(f"{name}: {number} of {count * len(measurable)}")
    finally:
        _print(results, picture, as_json)
        picture.write_text(svg(results), encoding="utf-8")


def _print(results: list[Series], picture: Path, as_json: bool) -> None:
    if as_json:
        rows = [series._asdict() | series.summary() for series in results]
        machine = msgspec.to_builtins(this_machine())
        click.echo(json.dumps({"machine": machine, "picture": str(picture), "results": rows}))
        return
    numbers = (Column(heading, justify="right") for heading in ("n", "p50", "p99", "max"))
    table = Table("measurement", "system", *numbers, box=None, pad_edge=False)
    for series in results:
        figures = (f"{value:.1f} ms" for value in series.summary().values())
        table.add_row(series.measurement, escape(series.system), str(len(series.samples_ms)), *figures)
    console().print(table)
    click.echo(f"picture: {picture}")
