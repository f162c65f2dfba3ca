"""The `explore` command: runs random cases until one fails."""

from __future__ import annotations

import json
import math
import os
import sys
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial
from itertools import takewhile
from pathlib import Path

import click
import msgspec
from rich.console import Console

from bench import PROGRAM
from bench.commands.campaign import campaign_as_json, print_campaign, saving, shard_of, verdict_of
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
from bench.core.seeds import Ranges, count, difference, ranges_of, select_seeds
from bench.core.verdict import Verdict, Visibility
from bench.live.capabilities import unsupported_here, unsupported_live
from bench.runs import case_file
from bench.runs.manifest import code_digest
from bench.runs.runner import Run, run_case
from bench.runs.store import CASE, SMALLEST
from bench.search import kill_loops
from bench.search.campaign import Campaign
from bench.search.cases import SearchSpace
from bench.search.dask_cluster import dask_workers
from bench.search.explore import Exploration, Failure, explore
from bench.search.live import live_pool
from bench.search.pool import local_workers
from bench.search.trial import Violation
from bench.systems import BUILT_IN, find_system
from faults.errors import UserError
from faults.signals import preserving_interrupt

SAMPLE_SEEDS = 100
MAX_UNKNOWN_AT_START = 10
PIPED_PROGRESS_EVERY_S = 30.0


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
@click.option("--keep-going", is_flag=True, help="Continue past violations, and then shrink one case of each kind.")
@click.option("--shard", metavar="K/N", help="Run the Kth of N parts of the seeds as a campaign; see `runs merge`.")
@click.option("--dask", metavar="local|ADDRESS", help="Run the seeds as a campaign on a Dask cluster.")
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
    keep_going: bool,
    shard: str | None,
    dask: str | None,
    shrink_ms: int | None,
    no_shrink: bool,
    wants_json: bool,
) -> None:
    """Run random fault schedules until one fails.

    Each seed gives one schedule of crashes, pauses, cuts, slow links, slow disks and membership changes under client
    load. The first failing case is shrunk, explained, and written to its run's folder.

    In the simulator, --keep-going, --shard or --dask starts a campaign, which continues past violations and keeps the
    smallest case of each. The same command resumes it after an interruption.
    """
    is_campaign = shard is not None or dask is not None
    if is_campaign and world == "live":
        raise UserError("--shard and --dask work only in the simulator; give each live search its own range of --seeds")
    require_simulatable(world, system)
    system, visibility = system or BUILT_IN, visibility or Visibility.WHITE_BOX
    chosen = select_seeds(seeds)
    unsupported = unsupported_live(system) if visibility is Visibility.TRACES else frozenset()
    if world == "live":
        unsupported = unsupported_here(system)
    if flaw and "flaws" in unsupported:
        raise UserError(f"cannot seed a bug into {system}: --flaw works only with the bundled node")
    if system != BUILT_IN:
        adapter = find_system(system)
        nodes, patience = nodes or max(3, adapter.nodes), patience or adapter.patience
        clients = clients or kill_loops.CLIENTS
    length_s = None if length is None else float(length)  # 1 and 1.0 would give different campaign IDs.
    search = SearchSpace(nodes or 5, flaw, length_s, visibility, unsupported, system, clients, patience or 1.0)
    shrink_s = 0 if no_shrink else DEFAULT_LIMIT_S[world] if shrink_ms is None else shrink_ms / 1000
    deadline_s = math.inf if limit_ms is None else time.monotonic() + limit_ms / 1000
    own_seeds = chosen if shard is None else shard_of(chosen, shard)
    explorer = _Explorer(console(stderr=wants_json), search, runs_folder(), deadline_s, shrink_s, jobs)
    print_lines(console(stderr=True), _describe_cases(search, own_seeds))
    try:
        if world == "live":
            verdict = explorer.run_live(chosen, keep_going)
        elif is_campaign or keep_going:
            verdict = explorer.run_campaign(ranges_of(chosen), ranges_of(own_seeds), dask)
        else:
            verdict = explorer.run_simulated(chosen)
    finally:
        if wants_json:
            click.echo(json.dumps(explorer.summary))
    sys.exit(verdict.exit_status)


def _describe_cases(search: SearchSpace, seeds: Sequence[int]) -> str:
    """Describe the length and load of the cases, from a sample of the seeds."""
    schedules = [search.case_of(seed).schedule for seed in seeds[:SAMPLE_SEEDS]]
    lengths = " or ".join(f"{length_s:g}" for length_s in sorted({schedule.length_s for schedule in schedules}))
    clients = counted(max(schedule.peak_clients for schedule in schedules), "client")
    return f"cases last {lengths} s (--length) and have up to {clients} at once (--clients)"


def _stop_if_all_unknown(runs: Iterable[Run]) -> Iterator[Run]:
    """Yield the runs. Raises UserError if the first `MAX_UNKNOWN_AT_START` are all UNKNOWN."""
    all_unknown = True
    for number, run in enumerate(runs, 1):
        yield run
        all_unknown = all_unknown and run.verdict is Verdict.UNKNOWN
        if all_unknown and number == MAX_UNKNOWN_AT_START:
            raise UserError(f"giving up: the first {number} cases were all UNKNOWN; remove the cause shown above")


@dataclass
class _Explorer:
    """One invocation of `explore`."""

    out: Console
    search: SearchSpace
    runs: Path
    deadline_s: float
    shrink_s: float
    jobs: int | None
    summary: dict[str, object] = field(default_factory=lambda: {"schedules": 0, "violation": None})
    """The JSON document. It is filled in along the way, so that an interrupted search still reports its progress."""

    def run_simulated(self, seeds: Sequence[int]) -> Verdict:
        with local_workers(self.jobs or os.cpu_count() or 1) as workers:
            total = self._follow(explore(ranges_of(seeds), self.search, workers), len(seeds))
        for failure in total.failures:
            self._shrink(self._replay(failure))
        return verdict_of(total)

    def run_campaign(self, seeds: Ranges, shard: Ranges, dask: str | None) -> Verdict:
        campaign = Campaign(code_digest(), self.search, seeds).save(self.runs)
        remaining = difference(shard, campaign.result.seeds)
        report, jobs = partial(print_lines, console(stderr=True)), self.jobs or os.cpu_count() or 1
        report(
            f"{counted(count(remaining), 'seed')} to run; the same command resumes from {campaign.folder(self.runs)}"
        )
        try:
            with local_workers(jobs) if dask is None or not remaining else dask_workers(dask, jobs, report) as workers:
                totals = explore(remaining, self.search, workers, keep_going=True)
                with closing(saving(self.out, campaign, totals)) as saved:
                    self._follow(saved, count(remaining))
            if self.shrink_s:
                self._shrink_each(campaign.save(self.runs))
        finally:
            campaign = campaign.save(self.runs)
            if has_run := difference(shard, campaign.result.seeds) != shard:
                campaign = msgspec.structs.replace(campaign, reported=shard).save(self.runs)
            print_campaign(self.out, campaign)
            del self.summary["violation"]  # The campaign lists all of them.
            self.summary["campaign"] = campaign_as_json(campaign)
        if not campaign.result.failures and not has_run:
            raise UserError("none of the seeds was run before --for was over; allow more time, and check the workers")
        return verdict_of(campaign.result)

    def _shrink_each(self, campaign: Campaign) -> None:
        for failure in (failure for failure in campaign.result.failures if not failure.is_shrunk):
            run = self._replay(failure)
            if run.fingerprint != failure.finding.fingerprint:
                print_lines(
                    self.out, f"not shrinking {failure.finding.fingerprint}: its replay differs; see {run.folder}"
                )
                continue
            with preserving_interrupt():  # Ctrl-C saves the smallest case so far, and then ends the loop.
                smallest = self._shrink(run)
                shrunk = Failure(failure.seeds, smallest.case, smallest.finding, is_shrunk=True)
                campaign.save(self.runs, Exploration(failures=(shrunk,)))

    def run_live(self, seeds: Sequence[int], keep_going: bool) -> Verdict:
        if (reason := find_system(self.search.system).why_unsupported("keys")) is not None:
            raise UserError(f"there is nothing to check: {reason}")
        fetch_programs(system=self.search.system)
        cases = map(self.search.case_of, takewhile(lambda _: time.monotonic() < self.deadline_s, seeds))
        done: list[Run] = []
        try:
            with live_pool(self.runs.absolute(), "explore", self.search.visibility, self.jobs) as run_cases:
                follow(self.out, _stop_if_all_unknown(run_cases(cases)), done, until_invalid=not keep_going)
        finally:
            failed = [run for run in done if run.verdict is Verdict.INVALID]
            checked = sum(run.verdict in (Verdict.VALID, Verdict.INVALID) for run in done)
            self.summary.update(schedules=checked, not_checked=len(done) - checked, failed=list(map(as_json, failed)))
            if failed:
                self._summarize(failed[0], failed[0].folder / CASE)
        for run in {run.fingerprint: run for run in failed}.values():
            # Ctrl-C ends the shrinking of this case, and must not start that of the next.
            with preserving_interrupt():
                self._shrink(run)
        return Verdict.INVALID if failed else Verdict.VALID if checked else Verdict.UNKNOWN

    def _follow(self, totals: Iterable[Exploration], seeds: int) -> Exploration:
        """Show progress until the deadline, and return the last total. Prints it even after Ctrl-C."""
        total, printed_s = Exploration(), time.monotonic()
        try:
            with self.out.status("exploring") as status:
                for total in totals:
                    status.update(progress := f"exploring: {count(total.seeds)} of {seeds} seeds")
                    if not self.out.is_terminal and time.monotonic() > printed_s + PIPED_PROGRESS_EVERY_S:
                        click.echo(progress, err=True)
                        printed_s = time.monotonic()
                    if time.monotonic() > self.deadline_s:
                        break
        finally:
            if total.seeds:
                self._print_total(total)
        return total

    def _print_total(self, total: Exploration) -> None:
        speed, schedules = round(total.virtual_s / total.cpu_s), count(total.seeds)
        self.summary.update(schedules=schedules, virtual_s=round(total.virtual_s, 3), times_real_time=speed)
        first = min((failure.seeds[0][0] for failure in total.failures), default=None)
        verdict = "VALID  " if first is None else f"INVALID at seed {first},"
        print_lines(self.out, f"{verdict} {counted(schedules, 'schedule')} of {self.search.nodes} nodes")
        print_lines(self.out, f"        {total.virtual_s:.0f} s of virtual time, {speed} times real time on each core")

    def _replay(self, failure: Failure) -> Run:
        name, visibility = failure.finding.check, self.search.visibility
        return run_case(failure.case, runs=self.runs, world="simulated", name=name, visibility=visibility)

    def _shrink(self, failed: Run) -> Violation:
        self._summarize(failed, failed.folder / SMALLEST)
        case = case_file.load(failed.folder / CASE, self.search.system)
        return shrink_and_print(self.out, failed, case, self.shrink_s, self.jobs)

    def _summarize(self, failed: Run, file: Path) -> None:
        seed = case_file.read(failed.folder / CASE).seed
        self.summary["violation"] = {"seed": seed, "file": str(file), **as_json(failed)}
