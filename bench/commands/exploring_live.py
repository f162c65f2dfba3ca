"""explore --world live: random cases on real processes."""

from __future__ import annotations

import math
import time
from collections.abc import Iterable, Iterator
from contextlib import closing
from functools import partial
from pathlib import Path

from rich.progress import track

from bench.commands.getting import get_toxiproxy
from bench.commands.showing import console, tell
from bench.manifest import RunKind
from bench.runner import Run, run_case
from bench.search.explore import Search
from bench.search.replay import Play, Tally, stage
from bench.seeds import Seeds
from bench.systems import find_system
from bench.verdict import Verdict
from bench.words import counted
from faults.errors import UserError


def explore_live(
    seeds: Seeds, search: Search, runs: Path, limit_s: float | None, jobs: int | None, *, quiet: bool
) -> tuple[Tally, Run | None]:
    """Play and tell until a promise is broken, the time is up or there are no more seeds. Returns what came of all, and
    the run that broke a promise. Raises UserError for one whose clients can ask nothing."""
    if (reason := find_system(search.system).can("keys")) is not None:
        raise UserError(f"there is nothing to judge: {reason}")
    out, tally = console(), Tally()
    until_s = math.inf if limit_s is None else time.monotonic() + limit_s
    get_toxiproxy(system=search.system)
    plays = _plays(seeds, search, runs)
    try:
        with stage(jobs) as played, closing(played(plays)) as done:
            for run in track(done, "exploring", len(seeds), console=out, transient=True, disable=not out.is_terminal):
                tally.add(run)
                if not quiet:
                    tell(out, f"{run.verdict:8}{run.seconds:5.1f} s  {run.name}")
                if run.verdict is Verdict.INVALID:
                    return tally, run
                if time.monotonic() > until_s:
                    break
    finally:
        if not quiet:
            tell(out, "\n".join([f"{counted(tally.judged, 'case')} played on real processes", *tally.not_judged()]))
    return tally, None


def _plays(seeds: Iterable[int], search: Search, runs: Path) -> Iterator[Play]:
    for seed in seeds:
        case, name = search.case_of(seed), f"seed-{seed}"
        yield partial(run_case, case, runs=runs, name=name, kind=RunKind.EXPLORE, world="live", sight=search.sight)
