"""A comparison of what programs see under the bench's faults and under those of a real kernel."""

import multiprocessing
import os
import re
import sys
from collections.abc import Mapping, Sequence
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from fnmatch import fnmatch
from pathlib import Path

import click

from faults.install.download import find_server
from tools.network.cluster_backend import PATHS, ClusterBackend
from tools.network.kernel_backend import TUN, KernelBackend
from tools.network.observations import OBSERVATIONS, SKIPPED, observe

TABLE = Path(__file__).with_name("kernel_results.txt")
SEPARATOR = " => "
JOBS = 6
"""The number of backends at a time. They mostly wait."""


def without_figures(result: str) -> str:
    """Return the part of a result that must agree: ``EOF (1.3 s)`` becomes ``EOF``."""
    return re.sub(r" \(.*?\)", "", result)


def read_table() -> dict[str, str]:
    return dict(line.split(SEPARATOR) for line in TABLE.read_text().splitlines())


def write_table(results: Mapping[str, str]) -> None:
    lines = [f"{name}{SEPARATOR}{without_figures(results[name])}\n" for name in OBSERVATIONS if name in results]
    TABLE.write_text("".join(lines))


def observe_bench(names: Sequence[str], toxiproxy: Path, path: str) -> dict[str, str]:
    with ThreadPoolExecutor(JOBS) as pool:
        results = pool.map(observe, names, [ClusterBackend(toxiproxy, path) for _ in names])
        return dict(zip(names, results, strict=True))


def observe_kernel(names: Sequence[str]) -> dict[str, str]:
    """Run each observation in a process of its own. Skips delays if this user cannot create them."""
    if not os.access(TUN, os.R_OK | os.W_OK):
        print(f"cannot open {TUN}: the kernel's results for delays are the recorded ones", file=sys.stderr)
        names = [name for name in names if not name.startswith("delay")]
    with ProcessPoolExecutor(JOBS, multiprocessing.get_context("spawn"), max_tasks_per_child=1) as pool:
        results = pool.map(observe, names, [KernelBackend() for _ in names])
        return dict(zip(names, results, strict=True))


def report(kernel: Mapping[str, str], bench: Mapping[str, str], path: str) -> bool:
    """Print a table in Markdown, and return whether all differences are known."""
    compared = [name for name in bench if without_figures(bench[name]) != SKIPPED]
    differing = [name for name in compared if without_figures(bench[name]) != without_figures(kernel[name])]
    notes = {name: OBSERVATIONS[name].known_difference(path) or "**unexpected**" for name in differing}
    print(f"| observation | kernel | {path} | difference |\n|---|---|---|---|")
    for name in bench:
        print(f"| {name} | {kernel[name]} | {bench[name]} | {notes.get(name, '')} |")
    print(f"\n{len(compared) - len(differing)} of {len(compared)} rows agree on the path {path}\n")
    return all(OBSERVATIONS[name].known_difference(path) for name in differing)


@click.command()
@click.argument("wildcard", default="*")
@click.option("--kernel", is_flag=True, help="Observe this machine's kernel instead of reading the recorded table.")
@click.option("--record", is_flag=True, help="Like --kernel, and also rewrite the table.")
@click.option(
    "--path", "paths", multiple=True, type=click.Choice(list(PATHS)), help="The kind of client. Default: all."
)
def main(wildcard: str, paths: Sequence[str], kernel: bool, record: bool) -> None:
    """Compare the bench's links with a real kernel, and exit with status 1 on a difference that is not known.

    Example: python -m tools.network.compare --kernel 'power-loss*'
    """
    names = [name for name in OBSERVATIONS if fnmatch(name, wildcard)]
    if not names:
        raise click.UsageError(f"no row matches {wildcard!r}; see {TABLE}")
    expected = read_table()
    if kernel or record:
        expected |= observe_kernel(names)
    if record:
        write_table(expected)
    if missing := [name for name in names if name not in expected]:
        raise click.UsageError(f"the table lacks {missing[0]!r}; use --record")
    toxiproxy = find_server(print)
    agreements = [report(expected, observe_bench(names, toxiproxy, path), path) for path in paths or PATHS]
    if not all(agreements):
        sys.exit(1)


if __name__ == "__main__":
    main()
