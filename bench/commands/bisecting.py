"""bisect: the commit at which a case began to fail, or the release that mended it."""

from __future__ import annotations

import sys
from contextlib import closing
from functools import partial
from pathlib import Path

import click

from bench import findings
from bench.commands.getting import get_toxiproxy
from bench.commands.helping import examples
from bench.commands.options import Count, kept_runs, runs_folder, sight_options, world_option
from bench.commands.showing import console, tell
from bench.findings import Known
from bench.search.bisect import Bisection, Tried
from bench.search.releases import mended_by, releases_of
from bench.search.replay import Tally, live_tries, rehearsed
from bench.systems import WHICH
from bench.telling import SIGHTS
from bench.verdict import Sight
from bench.words import counted
from faults.errors import UserError


@click.command("bisect", epilog=examples("bisect case.json HEAD~20 HEAD", "bisect case.json --versions 3.5.1..3.5.5"))
@click.argument("case", metavar="CASE")
@click.argument("good", required=False)
@click.argument("bad", required=False)
@click.option(
    "--versions", metavar="FIRST..LAST", help="In place of commits: the releases of the case's system to look among."
)
@click.option(
    "--tries", type=Count(1), default=5, show_default=True, help="With --versions: how often a sound release passes."
)
@click.option(
    "--repository",
    type=click.Path(path_type=Path, file_okay=False, exists=True),
    default=Path(),
    help="A checkout with the node's commits; without it, the folder that you are in.",
)
@world_option("simulated")
@sight_options("Judge as real processes are judged, by traces and clients: nothing reads the nodes' core.")
def bisect_command(
    case: str,
    good: str | None,
    bad: str | None,
    versions: str | None,
    tries: int,
    repository: Path,
    world: str,
    sight: Sight | None,
) -> None:
    """Find the commit that broke CASE, or the release that mended it.

    CASE is the file of a case, or a run that played one: its id, its folder, or `last`. It passes at the commit GOOD
    and fails at BAD. Of the commits between them that change the node, `git bisect` chooses which to try, and the bench
    of today plays and judges each. Nothing in the repository is touched.

    With --versions each release is played on real processes. It counts as sound when it has passed so many tries, and
    the first such release after one that fails is the answer.

    Exit status: 0 one commit or release was found; 2 several commits are left that cannot be played, or it was not
    possible as asked.
    """
    known, out = findings.known(kept_runs(), case), console()
    if versions is not None:
        mended = mended_by(releases_of(versions), partial(_fails, known, tries))
        tell(out, f"it was mended by\n  {mended}")
        return
    if good is None or bad is None:
        raise click.UsageError("name two commits, one where the case passes and one where it fails, or --versions")

    def told(tried: Tried) -> None:
        tell(out, f"{tried.verdict:8}{tried.commit}{f': {tried.words}' if tried.words else ''}")

    options = ["--world", world, *SIGHTS[known.judged_by(sight)], *(["--leave-out"] if world == "live" else [])]
    with out.status("playing the case at one commit after the other"):
        suspects = Bisection(repository.absolute(), known.file, options, told).between(good, bad)
    tell(out, "it fails since" if len(suspects) == 1 else "it fails since one of these; the others cannot be judged")
    for commit in suspects:
        tell(out, f"  {commit}")
    sys.exit(0 if len(suspects) == 1 else 2)


def _fails(known: Known, tries: int, release: str) -> bool:
    """Whether this release breaks a promise in one of so many tries."""
    out, system = console(), WHICH.join([known.case.system.partition(WHICH)[0], release])
    to_play = rehearsed(known.case.on(system), known.judged_by(None), rounds=1)
    runs = live_tries(to_play, server=get_toxiproxy(system=system), runs=runs_folder(), name=release, tries=tries)
    tally = Tally()
    with closing(runs), out.status(f"playing it with {release}"):
        for run in runs:
            tally.add(run)
            if tally.broken:
                break
    if not tally.judged:
        raise UserError(f"{release} could not be judged: {'; '.join(tally.untold)}")
    tell(out, f"{tally.verdict:8}{release}, in {counted(tally.judged, 'try', 'tries')}")
    return bool(tally.broken)
