"""shrink: a case that breaks a promise, made small."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Generator
from contextlib import closing
from dataclasses import replace
from functools import partial
from itertools import repeat
from pathlib import Path
from typing import NamedTuple

import click
from rich.progress import Progress, SpinnerColumn, TextColumn, TimeElapsedColumn

from bench import cases, findings, store, telling
from bench.case import Case
from bench.commands.getting import get_toxiproxy
from bench.commands.helping import examples
from bench.commands.options import (
    Amount,
    Count,
    kept_runs,
    refuse_others,
    runs_folder,
    sight_options,
    system_options,
    world_option,
)
from bench.commands.showing import console, tell, tell_story
from bench.findings import Kept, Known
from bench.limits import LimitReachedError, time_limit
from bench.manifest import RunKind
from bench.runner import Run, run_case
from bench.search.account import story, story_left_by
from bench.search.live import LiveViolation, ahead, hurry_ahead, shown_by, shrink_live
from bench.search.processes import in_virtual_time
from bench.search.reductions import size
from bench.search.replay import playing, rehearsed, stage
from bench.search.shrink import Shrunk, broken_again, shrink
from bench.search.trial import Violation, is_steady
from bench.systems import OURS
from bench.verdict import Sight, first_broken
from bench.words import counted
from faults.errors import UserError

LIMITS_S = {"simulated": 120.0, "live": 600.0}
"""If nobody says how long."""
SEARCHING = 0.7
"""Real processes look for smaller cases for so much of their time, and then count how surely the last one fails."""


@click.command("shrink", epilog=examples("shrink last", "shrink case.json --to small.json", "shrink last --world live"))
@click.argument("asked", metavar="RUN|CASE")
@world_option("simulated")
@click.option(
    "--to",
    type=click.Path(path_type=Path, dir_okay=False),
    metavar="FILE",
    help="Write the small case there too; it is always kept in the folder of findings.",
)
@click.option(
    "--limit",
    type=Amount(0),
    metavar="SECONDS",
    help="Stop after so long, with the smallest case so far; 120 in virtual time, 600 on real processes.",
)
@click.option(
    "--jobs", type=Count(1, 256), help="How many tries go on at once; by default one for each core, or for two if live."
)
@system_options
@sight_options("Judge a case in a file as real processes are judged, by traces and clients.")
def shrink_command(
    asked: str,
    world: str,
    to: Path | None,
    limit: float | None,
    jobs: int | None,
    system: str | None,
    sight: Sight | None,
) -> None:
    """Make a case that breaks a promise small.

    Faults, nodes, clients and settings are left out, and times made shorter, as long as the same promise is broken in
    the same way. At the end no single fault, node or client can be left out.

    With --world live real processes have the last word. For our own node virtual time goes ahead, and they say how far
    they follow. How surely the case fails is counted first, and each smaller one is tried so often that one as sure
    would be missed in one of 20 cases at most.

    RUN is an id as `runs` prints it, the run's folder, or `last`; CASE is a file. Each smaller case is kept at once:
    Ctrl-C ends this with the smallest so far, and who kills it loses nothing.

    Exit status: 0 the small case is kept; 2 the case breaks no promise, or another than it did, or it was not possible
    as asked.
    """
    known, runs = findings.known(kept_runs(), asked).on(system), runs_folder().absolute()
    refuse_others(world, known.case.system)
    limit_s, judged_by = LIMITS_S[world] if limit is None else limit, known.judged_by(sight)
    if world == "live":
        small = make_small_live(known, judged_by, runs, limit_s=limit_s, jobs=jobs)
    else:
        with console().status("playing it as it is"):
            found = broken_again(known.case, judged_by, known.said)
        small = make_small(found, judged_by, runs, limit_s=limit_s, jobs=jobs)
    if to is not None:
        with findings.writing(to):
            store.write_whole(to, small.kept.case.to_json())
    tell_found(small)


class Found(NamedTuple):
    """What a search ends with."""

    kept: Kept
    case: Case
    """That is told of. Real processes may have broken a smaller one before, and its run is gone."""
    run: Run
    """Of that case."""
    file: Path
    """Of the case to go on with."""
    how_far: str = ""
    """How far it was made small, in a sentence."""


def tell_found(found: Found) -> None:
    """On a screen. If the case fails in virtual time too, the story is from there, where every message is seen."""
    out, run, broken = console(), store.read(found.run.folder), first_broken(found.run.findings)
    assert broken is not None
    case, sight = found.case, run.manifest.sight
    told, heading = story(case, sight) if case.system == OURS else None, "how it came to that"
    if told is None or told.finding.fingerprint != broken.fingerprint:
        told = story_left_by(run.evidence(), run.manifest, broken)
    elif run.manifest.world == "live":
        heading = "how the same comes about in virtual time"
    tell(out, found.how_far)
    # The story says what the details do.
    tell(out, "\n".join([*telling.finding(replace(broken, details=())), telling.faults(case.schedule)]))
    tell_story(out, told, heading)
    tell(out, telling.leads(run, found.file))


def as_it_is(found: Violation, sight: Sight, runs: Path) -> Found:
    """Keep what was found, and do not shrink it. Raises UserError."""
    kept, run = findings.keep(runs, found, sight, again=True), _stored(found.finding.check, found.case, sight, runs)
    return Found(kept, found.case, run, run.case_file)


def make_small(
    found: Violation, sight: Sight, runs: Path, *, limit_s: float, jobs: int | None = None, quiet: bool = False
) -> Found:
    """Shrink what was found, with progress, for so long or until Ctrl-C. Each smaller case is kept at once. What is
    told of in the end is the smallest that is kept, whoever found it. Raises UserError."""

    def steps() -> Generator[Shrunk, None, None]:
        yield Shrunk(found)
        # Real processes are to play it.
        steady = sight is Sight.TRACES and is_steady(found, sight)
        with in_virtual_time(sight, jobs or os.cpu_count() or 1, steady=steady) as tries:
            yield from shrink(found, tries)

    kept, _, how_far = _followed(steps(), partial(findings.keep, runs, sight=sight), found.case, limit_s, quiet)
    run = _stored(found.finding.check, kept.case, kept.seen.sight, runs)
    return Found(kept, kept.case, run, kept.file, how_far)


def make_small_live(
    known: Known, sight: Sight, runs: Path, *, limit_s: float, jobs: int | None = None, quiet: bool = False
) -> Found:
    """The same with real processes. Raises UserError if they have not broken the promise by
    then that the case broke."""
    case, said = known.case, known.said
    if sight is Sight.CORE:  # Nobody reads the core of a real process.
        sight, said = Sight.TRACES, None
    server = get_toxiproxy(system=case.system)

    def steps() -> Generator[Shrunk, None, None]:
        until_s = time.monotonic() + SEARCHING * limit_s
        # A try may go on for longer than the limit has patience, and a stage that is left in a hurry never ends.
        with stage(jobs) as played, time_limit(limit_s):

            def play(case: Case, tries: int) -> Generator[Run, None, None]:
                to_play = playing(rehearsed(case, sight), server=server, runs=runs, name="shrink")
                return played(repeat(to_play, tries))

            way = ahead(case, said, sight, known.run)
            if case.system != OURS:
                way = yield from hurry_ahead(way, play, until_s, shown_by(way.cases[0], known.run))
            yield from (replace(step, tries=way.tries + step.tries) for step in shrink_live(way, play, until_s))

    keep = partial(findings.keep, runs, sight=sight, world="live")
    kept, small, how_far = _followed(steps(), keep, case, limit_s, quiet)
    assert isinstance(small, LiveViolation)
    return Found(kept, small.case, small.run, kept.file, f"{how_far}\n{small.sure}")


def live_as_it_is(run: Run, sight: Sight, runs: Path) -> Found:
    """Keep the case of this run of real processes, and do not shrink it. Raises UserError."""
    broken = first_broken(run.findings)
    assert broken is not None
    violation = Violation(cases.load(run.case_file), broken, "")
    kept = findings.keep(runs, violation, sight, world="live", again=True)
    return Found(kept, violation.case, run, run.case_file)


def small_if_it_fails_again(
    run: Run, sight: Sight, runs: Path, *, limit_s: float, jobs: int | None = None, quiet: bool = False
) -> Found:
    """Shrink the case of this run of real processes, or keep it as it is if it does not fail again."""
    known = findings.known(runs, str(run.folder))
    try:
        return make_small_live(known, sight, runs, limit_s=limit_s, jobs=jobs, quiet=quiet)
    except UserError as error:
        return live_as_it_is(run, sight, runs)._replace(how_far=f"it was not made small: {error}")


def _followed(
    steps: Generator[Shrunk, None, None], keep: Callable[..., Kept], case: Case, limit_s: float, quiet: bool
) -> tuple[Kept, Violation, str]:
    """The smallest case that is kept when the time is up, at Ctrl-C or at the end, what this search has found, and how
    far it was made small."""
    began_s = time.monotonic()
    so_far: Shrunk | None = None
    if not quiet and not (out := console()).is_terminal:
        tell(out, f"shrinking {_extent(case)}, for {limit_s:.0f} s at the most; Ctrl-C keeps what is small by then")
    try:
        with _progress(quiet) as progress, closing(steps):
            task = progress.add_task("shrinking", words=_extent(case))
            for step in steps:
                before, so_far = so_far, step
                if before is None or step.violation is not before.violation:
                    keep(step.violation, again=before is None)
                progress.update(task, words=_words(so_far))
                if so_far.tries and time.monotonic() - began_s > limit_s:
                    break
    except (KeyboardInterrupt, LimitReachedError):
        pass  # Enough: what is small by now is kept.
    if so_far is None:
        raise UserError(f"it did not fail again in {time.monotonic() - began_s:.0f} s; allow more time")
    kept = keep(so_far.violation)  # Once more, because the last time may have been interrupted.
    ended = "no single fault, node or client can be left out" if so_far.minimal else "not all was tried"
    ended += (
        f"; a smaller one was found before: {telling.near(kept.file)}" if size(kept.case) < size(so_far.case) else ""
    )
    way = f"shrunk from {_extent(case)} to" if size(so_far.case) < size(case) else "it stays at"
    how_far = f"{way} {_words(so_far)}, {time.monotonic() - began_s:.0f} s: {ended}"
    return kept, so_far.violation, how_far


def _stored(name: str, case: Case, sight: Sight, runs: Path) -> Run:
    """Play the case as a run like any other, with everything written down."""
    return run_case(case, runs=runs, name=name, kind=RunKind.EXPLORE, world="simulated", sight=sight)


def _progress(quiet: bool) -> Progress:
    out = console()
    columns = (SpinnerColumn(), TextColumn("shrinking: {task.fields[words]}"), TimeElapsedColumn())
    return Progress(*columns, console=out, disable=quiet or not out.is_terminal, transient=True)


def _words(so_far: Shrunk) -> str:
    return f"{_extent(so_far.case)} in {counted(so_far.tries, 'try', 'tries')}"


def _extent(case: Case) -> str:
    faults, nodes, clients, *_ = size(case)
    of = f"{counted(nodes, 'node')} and {counted(clients, 'client')}"
    return f"{counted(faults, 'fault')} in {case.schedule.length_s:g} s of {of}"
