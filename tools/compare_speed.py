"""Compare how fast two commits simulate: `python -m tools.compare_speed main HEAD`.

The commits alternate, so that both see the same load on the machine. Exits with 1 if the second is more than 10%
slower than the first. Uncommitted changes are not measured.
"""

import os
import re
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

import click

REPOSITORY = Path(__file__).resolve().parents[1]
LOWEST_RATIO = 0.9


def export(commit: str, folder: Path) -> None:
    """Write the commit's files into the folder."""
    archive = subprocess.run(["git", "archive", commit], cwd=REPOSITORY, capture_output=True, check=False)
    if archive.returncode:
        raise click.ClickException(f"cannot export {commit!r}: {archive.stderr.decode().strip()}")
    subprocess.run(["tar", "-x"], cwd=folder, input=archive.stdout, check=True)


def speed(folder: Path, seeds: int) -> int:
    """Run the fuzzer with the code in the folder, and return virtual seconds per CPU second."""
    command = [sys.executable, "-m", "tools.fuzz_node", "--nodes", "5", "--seeds", str(seeds), "--jobs", "1"]
    environment = {**os.environ, "PYTHONPATH": str(folder), "BENCH_RUNS": str(folder / "runs")}
    result = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    figure = re.search(r"(\d+) times real time", result.stdout)
    if result.returncode or figure is None:
        raise click.ClickException(f"the fuzzer failed or reported no speed:\n{result.stdout}{result.stderr}")
    return int(figure[1])


@click.command(help=__doc__)
@click.argument("old")
@click.argument("new", default="HEAD")
@click.option("--turns", type=click.IntRange(1), default=3, show_default=True, help="Runs of each commit.")
@click.option("--seeds", type=click.IntRange(1), default=60, show_default=True, help="Seeds per run.")
def main(old: str, new: str, turns: int, seeds: int) -> None:
    ratios = []
    with tempfile.TemporaryDirectory() as old_folder, tempfile.TemporaryDirectory() as new_folder:
        export(old, Path(old_folder))
        export(new, Path(new_folder))
        for _ in range(turns):
            before = speed(Path(old_folder), seeds)
            after = speed(Path(new_folder), seeds)
            click.echo(f"{old}: {before}, {new}: {after} virtual seconds per CPU second")
            ratios.append(after / before)
    ratio = statistics.median(ratios)
    click.echo(f"{new} is {ratio:.2f} times as fast as {old} (median)")
    if ratio < LOWEST_RATIO:
        sys.exit(1)


if __name__ == "__main__":
    main()
