"""The `explore` command: runs random cases until one fails."""

from __future__ import annotations

import json
import math
import os
import sys
import time
from collections.abc import Sequence
from itertools import takewhile

import click
from rich.console import Console

from bench import PROGRAM
from bench.commands.ci_output import as_json
from bench.commands.options import (
    Milliseconds,
    flaw_option,
    jobs_option,
    patience_option,
    require_simulatable,
    runs_folder,
    system_option,
    visibility_options,
    world_option,
)
from bench.commands.output import console, print_lines
from bench.commands.prerequisites import fetch_programs
from bench.commands.replay import follow
from bench.commands.shrink import DEFAULT_LIMIT_S, shrink_and_print
from bench.core.phrases import counted
from bench.core.seeds import parse_seeds
from bench.core.verdict import Verdict, Visibility
from bench.live.capabilities import unsupported_here, unsupported_live
from bench.runs import case_file
from bench.runs.runner import Run, run_case
from bench.runs.store import SMALLEST
from bench.search import kill_loops
from bench.search.cases import SearchSpace
from bench.search.explore import Exploration, combine, explore
from bench.search.live import live_pool
from bench.systems import BUILT_IN, find_system
from faults.errors import UserError

SAMPLE_SEEDS = 100

Summary = dict[str, object]
"""The JSON document. It is filled in along the way, so that an interrupted search still reports its progress."""


@click.command("explore", epilog=f"Example: {PROGRAM} explore --nodes 3 --flaw no_prev_check")
@world_option("simulated")
@click.option("--nodes", type=click.IntRange(2, 9), help="The cluster size; by default 5, or 3 for other systems.")
@click.option("--seeds", default="1000", show_default=True, help="How many seeds (1000), or which (0-999 or 0,5,7-9).")
@system_option
@patience_option
@flaw_option
@visibility_options
@click.option(
    "--length", type=click.IntRange(1, 3600), metavar="SECONDS", help="Schedule length; by default set by the seed."
)
@click.option("--clients", type=click.IntRange(1, 256), help="The most clients at once; 24 for third-party systems.")
@click.option("--for", "limit_ms", type=Milliseconds(), help="Stop exploring after this time, such as 10m.")
@jobs_option
@click.option("--shrink-for", "shrink_ms", type=Milliseconds(), help="Time for shrinking; by default 1m, or 5m live.")
@click.option("--no-shrink", is_flag=True, help="Report a failing case as it was found.")
@click.option("--json", "wants_json", is_flag=True, help="Print the result as JSON.")
def explore_command(
    world: str,
    nodes: int | None,
    seeds: str,
    system: str | None,
    patience: float | None,
    flaw: str | None,
    visibility: Visibility | None,
    length: int | None,
    clients: int | None,
    limit_ms: int | None,
    jobs: int | None,
    shrink_ms: int | None,
    no_shrink: bool,
    wants_json: bool,
) -> None:
    """Run random fault schedules until one fails.

    Each seed gives one schedule of crashes, pauses, cuts, slow links, slow disks and membership changes under client
    load. The first failing case is shrunk, explained, and written to its run's folder.
    """
    require_simulatable(world, system)
    system, visibility = system or BUILT_IN, visibility or Visibility.WHITE_BOX
    chosen = range(parse_seeds(seeds)[0]) if seeds.isdigit() else parse_seeds(seeds)
    if not chosen:
        raise UserError("--seeds 0 selects nothing; give a count such as 1000, or seeds such as 0-999 or 0,5,7-9")
    unsupported = unsupported_live(system) if visibility is Visibility.TRACES else frozenset()
    if world == "live":
        unsupported = unsupported_here(system)
    if flaw and "flaws" in unsupported:
        raise UserError(f"cannot seed a bug into {system}: --flaw works only with the bundled node")
    if system != BUILT_IN:
        nodes, clients, patience = nodes or 3, clients or kill_loops.CLIENTS, patience or find_system(system).patience
    search = SearchSpace(nodes or 5, flaw, length, visibility, unsupported, system, clients, patience or 1.0)
    shrink_s = 0 if no_shrink else DEFAULT_LIMIT_S[world] if shrink_ms is None else shrink_ms / 1000
    deadline_s = math.inf if limit_ms is None else time.monotonic() + limit_ms / 1000
    out = console(stderr=wants_json)
    summary: Summary = {"schedules": 0, "violation": None}
    runs_folder()  # Fail now if a result could not be stored.
    print_lines(console(stderr=True), _describe_cases(search, chosen))
    try:
        failed = (_explore_live if world == "live" else _explore_simulated)(
            out, search, chosen, deadline_s, jobs, summary
        )
        if failed is not None:
            case = case_file.load(failed.case_file)
            summary["violation"] = {"seed": case.seed, "file": str(failed.folder / SMALLEST), **as_json(failed)}
            shrink_and_print(out, failed, case, shrink_s, jobs)
    finally:
        if wants_json:
            click.echo(json.dumps(summary))
    sys.exit((Verdict.INVALID if failed else Verdict.VALID if summary["schedules"] else Verdict.UNKNOWN).exit_status)


def _describe_cases(search: SearchSpace, seeds: Sequence[int]) -> str:
    """Describe the length and load of the cases, from a sample of the seeds."""
    schedules = [search.case_of(seed).schedule for seed in seeds[:SAMPLE_SEEDS]]
    lengths = " or ".join(f"{length_s:g}" for length_s in sorted({schedule.length_s for schedule in schedules}))
    clients = counted(max(schedule.peak_clients for schedule in schedules), "client")
    return f"cases last {lengths} s (--length) and have up to {clients} at once (--clients)"


def _explore_simulated(
    out: Console, search: SearchSpace, seeds: Sequence[int], deadline_s: float, jobs: int | None, summary: Summary
) -> Run | None:
    total = Exploration()
    try:
        with out.status("exploring") as progress:
            for batch in explore(seeds, search, jobs or os.cpu_count() or 1):
                total = combine(total, batch)
                progress.update(f"exploring: {total.seeds} of {len(seeds)} seeds")
                if time.monotonic() > deadline_s:
                    break
    finally:
        if total.seeds:
            speed = round(total.virtual_s / total.cpu_s)
            summary.update(schedules=total.seeds, virtual_s=round(total.virtual_s, 3), times_real_time=speed)
            verdict = f"INVALID at seed {total.violation.case.seed}," if total.violation else "VALID  "
            print_lines(out, f"{verdict} {counted(total.seeds, 'schedule')} of {search.nodes} nodes")
            print_lines(out, f"        {total.virtual_s:.0f} s of virtual time, {speed} times real time on each core")
    if total.violation is None:
        return None
    name = total.violation.finding.check
    return run_case(
        total.violation.case, runs=runs_folder(), world="simulated", name=name, visibility=search.visibility
    )


def _explore_live(
    out: Console, search: SearchSpace, seeds: Sequence[int], deadline_s: float, jobs: int | None, summary: Summary
) -> Run | None:
    if (reason := find_system(search.system).why_unsupported("keys")) is not None:
        raise UserError(f"there is nothing to check: {reason}")
    fetch_programs(system=search.system)
    seeds_until_deadline = takewhile(lambda _: time.monotonic() < deadline_s, seeds)
    done: list[Run] = []
    try:
        with live_pool(runs_folder().absolute(), "explore", search.visibility, jobs) as run_cases:
            follow(out, run_cases(map(search.case_of, seeds_until_deadline)), done, until_invalid=True)
    finally:
        checked = sum(run.verdict in (Verdict.VALID, Verdict.INVALID) for run in done)
        summary.update(schedules=checked, not_checked=len(done) - checked)
    return next((run for run in done if run.verdict is Verdict.INVALID), None)
