"""Compare the searches of two commits: `python -m tools.compare_search main HEAD --system etcd`.

Prints a table with the medians over the seeds. The commits take turns, so that both see the same machine. Run it on
idle cores. Uncommitted changes are not measured.

Rounds count if they met their precondition. The system's CPU time is that of the nodes and Toxiproxy.
"""

import contextlib
import json
import os
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import NamedTuple

import click
import psutil

from tools.compare_speed import export

SAMPLE_S = 0.5
SEEDS_PER_SEARCH = 1000
COLUMNS = ("system", "commit", "rounds", "kinds of round", "seconds", "CPU of the bench", "CPU of the system", "idle")


class Figures(NamedTuple):
    rounds: float
    kinds: float
    seconds: float
    bench_s: float
    system_s: float
    idle: float


def is_of_bench(process: psutil.Process) -> bool:
    """Return whether a descendant of the search is the bench's: a worker, a supervisor or the guard of a proxy.

    The bundled node is a fork of the bench too. Unlike those, it has threads and no children of the bench's kind.
    """
    command = " ".join(process.cmdline())
    if "multiprocessing.forkserver" in command:
        return process.num_threads() == 1 or bool(process.children())
    return "multiprocessing" in command


def search(folder: Path, system: str, first_seed: int, limit: str) -> Figures:
    """Run one search with the code in the folder."""
    seeds = f"{first_seed}-{first_seed + SEEDS_PER_SEARCH - 1}"
    options = ["--system", system, "--seeds", seeds, "--for", limit, "--no-shrink", "--keep-going", "--json"]
    bench_s: dict[psutil.Process, float] = {}
    before = psutil.cpu_times()
    with tempfile.TemporaryDirectory() as runs, tempfile.TemporaryFile() as output:
        environment = {**os.environ, "PYTHONPATH": str(folder), "BENCH_RUNS": runs}
        command = [sys.executable, "-P", "-m", "bench", "explore", *options]
        root = psutil.Popen(command, env=environment, stdout=output, stderr=subprocess.DEVNULL)
        while root.poll() is None:
            for process in root, *root.children(recursive=True):
                with contextlib.suppress(psutil.Error):
                    if process is root or is_of_bench(process):
                        bench_s[process] = sum(process.cpu_times()[:2])
                    elif process.cmdline():  # An exiting process has none.
                        bench_s.pop(process, None)  # A node is a fork of the bench until it has started.
            with contextlib.suppress(psutil.TimeoutExpired):
                root.wait(SAMPLE_S)
        after = psutil.cpu_times()
        output.seek(0)
        text = output.read()
    if not text:
        raise click.ClickException(f"the search has no result; try it yourself: {' '.join(command)}")
    summary = json.loads(text)["summary"]
    for violation in summary["violations"]:
        click.echo(f"  {violation['verdict']} after {violation['seconds']:.0f} s: {violation['name']}", err=True)
    busy_s = sum(getattr(after, name) - getattr(before, name) for name in ("user", "nice", "system", "irq", "softirq"))
    idle_s = after.idle + after.iowait - before.idle - before.iowait
    met = [row["preconditions_met"] for row in summary["rounds"]]
    own_s = sum(bench_s.values())
    return Figures(sum(met), sum(map(bool, met)), summary["seconds"], own_s, busy_s - own_s, idle_s / (busy_s + idle_s))


def row(system: str, commit: str, figures: Figures) -> str:
    rounds, kinds, *times_s, idle = figures
    cells = [
        Path(system).name,
        commit,
        f"{rounds:g}",
        f"{kinds:g}",
        *(f"{each:.0f} s" for each in times_s),
        f"{idle:.0%}",
    ]
    return f"| {' | '.join(cells)} |"


@click.command(help=__doc__)
@click.argument("commits", nargs=-1, required=True)
@click.option("--system", "systems", multiple=True, default=["konsul"], show_default=True, help="May be repeated.")
@click.option("--turns", type=click.IntRange(1), default=3, show_default=True, help="Searches of each commit.")
@click.option("--for", "limit", default="2m", show_default=True, help="The time of each search.")
def main(commits: tuple[str, ...], systems: tuple[str, ...], turns: int, limit: str) -> None:
    with contextlib.ExitStack() as exits:
        folders = {commit: Path(exits.enter_context(tempfile.TemporaryDirectory())) for commit in commits}
        for commit, folder in folders.items():
            export(commit, folder)
        click.echo(f"| {' | '.join(COLUMNS)} |\n|{'---|' * len(COLUMNS)}")
        for system in systems:
            results: dict[str, list[Figures]] = {commit: [] for commit in commits}
            for turn in range(turns):
                for commit, folder in folders.items():
                    results[commit].append(search(folder, system, turn * SEEDS_PER_SEARCH, limit))
                    click.echo(f"search {turn + 1}: {row(system, commit, results[commit][-1])}", err=True)
            for commit, searches in results.items():
                click.echo(row(system, commit, Figures(*map(statistics.median, zip(*searches, strict=True)))))


if __name__ == "__main__":
    main()
