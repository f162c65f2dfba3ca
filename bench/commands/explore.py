"""The `explore` command: runs random cases until one fails."""

import json
import math
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing
from dataclasses import replace
from functools import partial
from pathlib import Path

import click
import msgspec
from rich.console import Console
from rich.markup import escape

from bench import PROGRAM
from bench.commands.campaign import campaign_as_json, print_campaign, replay_command
from bench.commands.ci_output import JunitCase, as_json, junit_option, writing_junit
from bench.commands.options import (
    Milliseconds,
    case_options,
    disk_option,
    flaw_option,
    json_option,
    patience_option,
    refuse,
    world_for,
)
from bench.commands.output import console, print_lines
from bench.commands.replay import follow, prepare_world, print_trial
from bench.commands.shrink import shrink_and_print
from bench.commands.summary import summary_text, write_summary_page
from bench.core.phrases import counted
from bench.core.verdict import Fingerprint, Verdict, Visibility
from bench.live.capabilities import unsupported_live
from bench.report import terminal
from bench.runs.scenario_files import known_rounds
from bench.runs.store import CASE, SMALLEST
from bench.search.cases import SearchSpace
from bench.search.explore import Search
from bench.search.seeds import count, format_ranges, ranges_of, select_seeds, shard_of
from bench.search.selection import CHECKSUM_ROUNDS, faults_left_out, select_rounds
from bench.search.summary import summarise
from bench.systems import BUILT_IN, find_system
from faults.disk.data_loss import DiskModel
from faults.errors import UserError
from faults.processes.signals import preserving_interrupt

PIPED_PROGRESS_EVERY_S = 30.0


@click.command("explore", epilog=f"Example: {PROGRAM} explore --nodes 3 --flaw no_prev_check")
@case_options
@click.option("--nodes", type=click.IntRange(2, 9), help="The cluster size; by default 5 simulated, and 3 to 5 live.")
@click.option("--seeds", default="1000", show_default=True, help="How many seeds (1000), or which (0-999 or 0,5,7-9).")
@patience_option
@disk_option
@flaw_option
@click.option("--length", type=click.IntRange(1, 3600), metavar="SECONDS", help="Simulated only: the schedule length.")
@click.option("--faults", default="", metavar="NAMES", help="Only these faults (cut,pause), or all but those (-crash).")
@click.option("--rounds", default="", metavar="NAMES", help="Live only: the same for rounds. FILE.py adds your own.")
@click.option("--for", "limit_ms", type=Milliseconds(), help="Begin no case or round after this time, such as 10m.")
@click.option("--keep-going", is_flag=True, help="Continue past INVALID, and then shrink one case of each kind.")
@click.option("--shard", metavar="K/N", help="Run the Kth of N parts of the seeds as a campaign; see `runs merge`.")
@click.option("--dask", metavar="local|ADDRESS", help="Run the seeds as a campaign on a Dask cluster.")
@click.option("--shrink-for", "shrink_ms", type=Milliseconds(), help="Time for shrinking; by default 1m, or 5m live.")
@click.option("--no-shrink", is_flag=True, help="Report a failing case as it was found.")
@click.option("--keep-all", is_flag=True, help="Live only: also keep the runs that pass.")
@json_option
@junit_option
def explore_command(
    world: str | None,
    nodes: int | None,
    seeds: str,
    system: str | None,
    patience: float | None,
    disk: DiskModel | None,
    flaw: str | None,
    visibility: Visibility | None,
    length: int | None,
    faults: str,
    rounds: str,
    limit_ms: int | None,
    jobs: int | None,
    keep_going: bool,
    shard: str | None,
    dask: str | None,
    shrink_ms: int | None,
    no_shrink: bool,
    keep_all: bool,
    wants_json: bool,
    junit: Path | None,
) -> None:
    """Inject faults until a case is INVALID, and say what was tested.

    Each seed gives one case: in the simulator a random schedule of faults, and on real processes one cluster that lives
    through many rounds under load. The search records each kind of CRASH and OUTAGE, and goes on. At its end the worst
    case is shrunk, explained, and written to its run's folder.

    --keep-going, --shard or --dask starts a campaign, which continues past INVALID and keeps the smallest case of
    each. The same command resumes it after an interruption.
    """
    chosen = select_seeds(seeds)
    own_seeds = chosen if shard is None else shard_of(chosen, shard)
    system, visibility = system or BUILT_IN, visibility or Visibility.WHITE_BOX
    length_s = None if length is None else float(length)  # 1 and 1.0 would give different campaign IDs.
    world = world_for(world, system)
    if no_shrink:
        refuse("conflicts with --no-shrink; use one of them", "--shrink-for")
    if dask not in (None, "local"):
        refuse("is for this machine; a Dask cluster has its own workers", "--jobs")
    if rounds and world != "live":
        raise UserError("--rounds is for real processes; add --world live")
    without = unsupported_live(system) if visibility is Visibility.TRACES else frozenset()
    patience, left_out = patience or find_system(system).patience or 1.0, faults_left_out(_names(faults))
    space = SearchSpace(nodes or 5, flaw, length_s, visibility, without, system, patience, disk, left_out)
    round_file = next((name for name in _names(rounds) if name.endswith(".py")), None)
    prepared = replace(prepare_world(world, system, "explore", visibility, jobs, round_file), keep_all=keep_all)
    if world == "live":
        names = [name for name in _names(rounds) if name != round_file]
        promised = _names(faults) + (CHECKSUM_ROUNDS if find_system(system).checksummed_files else [])
        space = space.with_rounds(select_rounds(names, known_rounds(prepared.round_file), promised), nodes)
    keep_going = keep_going or shard is not None or dask is not None
    search = Search(space, prepared, ranges_of(chosen), shard=ranges_of(own_seeds), keep_going=keep_going)
    with writing_junit(junit, "explore", lambda: _junit_cases(search)):
        _run(search, dask, limit_ms, 0 if no_shrink else shrink_ms, wants_json=wants_json)
    sys.exit(search.verdict.exit_status)


def _run(search: Search, dask: str | None, limit_ms: int | None, shrink_ms: int | None, *, wants_json: bool) -> None:
    """Explore, shrink, and print the result even after Ctrl-C."""
    out, began_s, ended_s = console(stderr=wants_json), time.monotonic(), None
    try:
        _explore(out, search, dask, math.inf if limit_ms is None else limit_ms / 1000)
        ended_s = time.monotonic()
        if shrink_ms != 0 or not search.campaign:
            _shrink_each(out, search, shrink_ms)
    finally:
        summary = _print_summary(out, search, (ended_s or time.monotonic()) - began_s) if search.space.rounds else {}
        if search.campaign:
            print_campaign(out, search.campaign)
        if wants_json:
            click.echo(json.dumps(_as_json(search) | summary))
    if search.verdict is Verdict.UNKNOWN and not (search.total.unknown or search.total.seeds):
        raise UserError("none of the seeds was run to its end before --for was over; allow more time")


def _junit_cases(search: Search) -> Iterator[JunitCase]:
    """Yield a case for each kind of violation, or else one for the whole search."""
    runs = {kind: trial.run for kind, trial in search.smallest_trials().items()}
    for it in (failure.finding for failure in search.result.failures):
        yield JunitCase("explore", str(it.fingerprint), it.verdict, runs.get(it.fingerprint), it.reason)
    if not search.result.failures:
        yield JunitCase("explore", "search", search.verdict, message=search.result.why_too_little(search.space))


def _names(option: str) -> list[str]:
    return [name.strip() for name in option.split(",") if name.strip()]


def _progress(text: str) -> None:
    print_lines(console(stderr=True), text)


def _print_summary(out: Console, search: Search, seconds: float) -> dict[str, object]:
    """Print the summary of a live search and write its page. Return both for the JSON output."""
    summary = summarise(search, seconds)
    page = write_summary_page(summary, search.world.runs / search.world.name)
    print_lines(out, f"{summary_text(summary)}\nthis summary as a page\n  {page}")
    return {"summary": msgspec.to_builtins(summary), "page": str(page)}


def _explore(out: Console, search: Search, dask: str | None, limit_s: float) -> None:
    """Run the search and show its progress. Prints the totals even after Ctrl-C."""
    campaign, printed_s, reported = search.campaign, time.monotonic(), set[Fingerprint]()
    if campaign:
        folder = campaign.folder(search.world.runs)
        _progress(f"{counted(count(search.seeds), 'seed')} to run; the same command resumes from {folder}")
    with ExitStack() as stack:
        stack.callback(_print_total, out, search)
        workers = stack.enter_context(search.workers(dask, _progress))
        status = stack.enter_context(out.status("exploring"))
        for trials in stack.enter_context(closing(search.run(workers, limit_s))):
            for trial in trials:
                print_trial(out, trial)
            for failure in search.total.failures:
                goes_on = campaign or failure.finding.verdict is not Verdict.INVALID
                if goes_on and failure.finding.fingerprint not in reported:
                    reported.add(failure.finding.fingerprint)
                    where = replay_command(campaign, failure) if campaign else f"at seed {failure.case.seed}; going on"
                    is_shown = trials and trials[-1].run and trials[-1].finding == failure.finding
                    print_lines(out, f"{next(terminal.finding(failure.finding))}\n" * (not is_shown) + f"  {where}")
            playing = f"; playing {', '.join(search.playing)}" * bool(search.playing)
            progress = f"exploring: {count(search.total.seeds)} of {count(search.seeds)} seeds{playing}"
            status.update(escape(progress))
            if not out.is_terminal and time.monotonic() > printed_s + PIPED_PROGRESS_EVERY_S:
                _progress(progress)
                printed_s = time.monotonic()


def _print_total(out: Console, search: Search) -> None:
    total = search.total
    if (total.seeds or total.unknown) and (total.failures or search.world.IS_DETERMINISTIC):
        first = min((it.seeds[0][0] for it in total.failures if it.finding.verdict is total.verdict), default=None)
        verdict = f"{search.verdict:7}" if first is None else f"{total.verdict} at seed {first},"
        unknown = f"; no verdict for seeds {format_ranges(total.unknown)}" if total.unknown else ""
        cases = f"{counted(count(total.seeds), 'schedule')} of {search.space.nodes} nodes"
        cases = f"after {counted(count(total.seeds) + count(total.unknown), 'case')}" if search.space.rounds else cases
        print_lines(out, f"{verdict} {cases}{unknown}")
    if total.cpu_s:
        print_lines(out, f"        {total.virtual_s:.0f} s of virtual time, {total.speed} times real time on each core")


def _shrink_each(out: Console, search: Search, limit_ms: int | None) -> None:
    """Shrink a case of each kind of violation in a campaign, and otherwise of the worst kind."""
    failures = sorted(search.result.failures, key=lambda it: it.finding.verdict.rank)
    for failure in (failure for failure in failures[: None if search.campaign else 1] if not failure.is_shrunk):
        if (failed := search.stored_trial(failure, partial(follow, out))) is None:
            print_lines(out, f"not shrinking {failure.finding.fingerprint}: it did not recur in a replay")
            continue
        with preserving_interrupt():  # Ctrl-C saves the smallest case so far, and then ends the loop.
            search.add_shrunk(failed, shrink_and_print(out, search.world, failed, limit_ms))


def _as_json(search: Search) -> dict[str, object]:
    stored = sorted(search.stored, key=lambda trial: trial.finding.verdict.rank)
    total, failed = search.total, list({trial.run.folder: trial.run for trial in stored if trial.run}.values())
    summary = {
        "schedules": count(total.seeds),
        "not_checked": count(total.unknown),
        "failed": list(map(as_json, failed)),
    }
    if total.cpu_s:
        summary |= {"virtual_s": round(total.virtual_s, 3), "times_real_time": total.speed}
    if search.campaign:
        return {**summary, "campaign": campaign_as_json(search.campaign)}
    if not failed:
        return {**summary, "violation": None}
    file = next(file for name in (SMALLEST, CASE) if (file := failed[0].folder / name).exists())
    return {**summary, "violation": {"seed": stored[0].case.seed, "file": str(file), **as_json(failed[0])}}
