"""The `shrink` command: reduces a failing case."""

from __future__ import annotations

import os
import time
from collections.abc import Generator
from contextlib import closing, suppress

import click
from rich.console import Console

from bench import PROGRAM
from bench.commands.options import (
    Milliseconds,
    jobs_option,
    require_simulatable,
    runs_folder,
    system_option,
    visibility_options,
    world_option,
)
from bench.commands.output import console, print_lines, write_report
from bench.commands.prerequisites import fetch_programs
from bench.commands.replay import find_case, follow, print_run
from bench.core.case import Case
from bench.core.phrases import counted
from bench.core.verdict import Visibility, first_violation
from bench.report import terminal
from bench.runs import store
from bench.runs.manifest import Manifest
from bench.runs.runner import Run, run_case
from bench.search.live import live_pool, repeated, rounds_of, shrink_live
from bench.search.pool import simulated_pool
from bench.search.reductions import size
from bench.search.shrink import ShrinkProgress, shrink
from bench.search.trial import Violation, fails_with_most_seeds
from faults.errors import UserError

DEFAULT_LIMIT_S = {"simulated": 60.0, "live": 300.0}
LIVE_REPRODUCTION_TRIES = 10


@click.command("shrink", epilog=f"Example: {PROGRAM} shrink last --for 5m")
@click.argument("source", metavar="CASE|RUN")
@world_option("simulated")
@system_option
@visibility_options
@click.option("--for", "limit_ms", type=Milliseconds(), help="The time limit; by default 1m simulated, 5m live.")
@jobs_option
def shrink_command(
    source: str, world: str, system: str | None, visibility: Visibility | None, limit_ms: int | None, jobs: int | None
) -> None:
    """Reduce a failing case to the faults that cause the failure.

    Faults, nodes, clients and settings are removed for as long as the case fails in the same way. Each smaller case is
    saved at once, and Ctrl-C ends the search with the smallest so far.

    CASE is a file; RUN is an ID from `runs`, a run's folder, or `last`.
    """
    case, name, stored_visibility = find_case(source, system)
    visibility = visibility or stored_visibility
    require_simulatable(world, case.system)
    out, runs = console(), runs_folder().absolute()
    if world == "live":
        fetch_programs(system=case.system)
        with live_pool(runs, name, visibility, jobs) as run_cases:
            tries = run_cases([repeated(case, rounds_of(case))] * LIVE_REPRODUCTION_TRIES)
            done: list[Run] = []
            follow(out, tries, done, until_invalid=True)
        run = done[-1]
    else:
        run = run_case(case, runs=runs, world=world, name=name, visibility=visibility)
    shrink_and_print(out, run, case, DEFAULT_LIMIT_S[world] if limit_ms is None else limit_ms / 1000, jobs)


def shrink_and_print(out: Console, run: Run, case: Case, limit_s: float, jobs: int | None) -> Violation:
    """Shrink the case of a failed run for about `limit_s`, and save, print and return the smallest."""
    finding = first_violation(run.findings)
    if finding is None:
        raise UserError(f"nothing to shrink: the case is {run.verdict}; see: {PROGRAM} replay")
    manifest, file = store.read(run.folder).manifest, run.folder / store.SMALLEST
    best = ShrinkProgress(Violation(case, finding, run_folder=run.folder))
    store.write_atomically(file, case.to_json())
    write_report(run.folder)
    if limit_s:
        print_lines(
            out, f"{next(terminal.finding(finding))}\nthe case as found\n  {terminal.repeat_command(run.stored)}"
        )
        deadline_s = time.monotonic() + limit_s
        print_lines(
            out, f"shrinking {_describe_size(case)} for up to {limit_s:g} s; Ctrl-C keeps the smallest case so far"
        )
        steps = _shrink_steps(best.violation, manifest, jobs)
        with suppress(KeyboardInterrupt), closing(steps), out.status("shrinking") as progress:
            for step in steps:
                if step.case is not best.case:
                    store.write_atomically(file, step.case.to_json())
                best = step
                progress.update(f"shrinking: {_describe_size(best.case)} after {best.tries} tries")
                if time.monotonic() > deadline_s:
                    break
        end = "nothing more can be removed" if best.minimal else "`shrink` may reduce it further"
        print_lines(out, f"shrunk to {_describe_size(best.case)} in {counted(best.tries, 'try', 'tries')}; {end}")
    folder = best.violation.run_folder
    if folder is None:
        folder = run_case(
            best.case, runs=runs_folder(), world="simulated", name=run.name, visibility=manifest.visibility
        ).folder
    print_run(out, folder, best.case)
    rounds = ["--rounds", str(rounds_of(best.case))] if manifest.world == "live" else []
    print_lines(out, f"the smallest case, to edit or to keep as a test\n  {terminal.relative_path(file)}")
    print_lines(out, f"to reproduce the smallest case\n  {terminal.replay_command_for(file, manifest, *rounds)}")
    return best.violation


def _shrink_steps(violation: Violation, manifest: Manifest, jobs: int | None) -> Generator[ShrinkProgress, None, None]:
    if manifest.world == "live":
        with live_pool(runs_folder().absolute(), manifest.name, manifest.visibility, jobs) as run_cases:
            yield from shrink_live(violation, run_cases)
    else:
        # A case found with --live-faults is meant for live replay, so it should keep failing with most seeds.
        reliable = manifest.visibility is Visibility.TRACES and fails_with_most_seeds(violation, manifest.visibility)
        with simulated_pool(manifest.visibility, jobs or os.cpu_count() or 1, require_most_seeds=reliable) as runner:
            yield from shrink(violation, runner)


def _describe_size(case: Case) -> str:
    faults, nodes, clients, *_ = size(case)
    cluster = f"{counted(nodes, 'node')} and {counted(clients, 'client')}"
    return f"{counted(faults, 'fault')} in {case.schedule.length_s:g} s on {cluster}"
