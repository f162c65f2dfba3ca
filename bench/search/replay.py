"""Does a known failure come again? In virtual time to the byte; on real processes in so many of so many tries.

What is left to chance is drawn anew there: who is elected, and which of two messages comes first. So each try may play
the faults several times in a row (`Schedule.repeated`). And the story goes by its turns (`bench.landmarks`), which are
taken from virtual time.

Several tries may go on at once. Each has a process of its own, because only the main thread of a process can be
interrupted (`bench.limits`).
"""

from __future__ import annotations

import multiprocessing
import os
import signal
import time
from collections import Counter
from collections.abc import Callable, Generator, Iterable, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, ProcessPoolExecutor, wait
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from itertools import repeat
from pathlib import Path
from typing import NamedTuple

import msgspec

from bench import store
from bench.case import Case
from bench.judging import OUTCOME
from bench.landmarks import Turn
from bench.limits import LimitReachedError, is_handling
from bench.live.possible import CANNOT
from bench.measure.statistics import wilson
from bench.runner import Run, run_case
from bench.search.trial import try_out
from bench.systems import OURS
from bench.systems.early import preload
from bench.verdict import Fingerprint, Sight, Verdict
from bench.words import times
from faults.lifeline import join_parent
from faults.processes import launch
from faults.signals import interrupting

ROUNDS = 3
"""How often a try plays the faults of our own node in a row."""
FILLED_S = 15.0
"""Those of any other system it plays as often as fits into so many seconds, and at least once. A short case would
otherwise be over before it is likely that a client asks the right thing, and starting the nodes takes as long."""


@dataclass
class Tally:
    """What came of several tries."""

    judged: int = 0
    """How many tell something of the nodes."""
    broken: Counter[Fingerprint] = field(default_factory=Counter)
    """Which promise those broke first that broke one."""
    untold: Counter[str] = field(default_factory=Counter)
    """Why the others tell nothing."""

    def add(self, run: Run) -> None:
        if run.verdict in (Verdict.UNKNOWN, Verdict.SKIPPED):
            self.untold[next(finding.reason for finding in run.findings if finding.verdict is run.verdict)] += 1
            return
        self.judged += 1
        if run.fingerprint is not None:
            self.broken[run.fingerprint] += 1

    @property
    def verdict(self) -> Verdict:
        if not self.judged:
            return Verdict.UNKNOWN
        return Verdict.INVALID if self.broken else Verdict.VALID

    def __str__(self) -> str:
        told = [f"{rate(self.broken.total(), self.judged)} broke a promise"] if self.judged else ["no try was judged"]
        told += [f"  {times(count)} {found}" for found, count in self.broken.items()]
        return "\n".join([*told, *self.not_judged()])

    def not_judged(self) -> list[str]:
        return [f"  {times(count)} not judged: {why}" for why, count in self.untold.items()]


def rate(hits: int, tries: int) -> str:
    """How many of the tries, and of all that there could be."""
    low, high = wilson(hits, tries)
    return f"{hits} of {tries} tries (with 95% certainty {low:.0%} to {high:.0%} of all)"


class Rehearsed(NamedTuple):
    """A case as real processes are to play it."""

    case: Case
    turns: tuple[Turn, ...]
    """By which they follow its story."""
    sight: Sight
    broke: Fingerprint | None
    """What it broke in virtual time."""


def rounds_of(case: Case, filled_s: float = FILLED_S) -> int:
    """How often its faults are played in a row, if nobody says so."""
    return ROUNDS if case.system == OURS else max(1, int(filled_s / max(1.0, case.schedule.length_s)))


def rehearsed(case: Case, sight: Sight, rounds: int | None = None) -> Rehearsed:
    """Play in virtual time what real processes can play of the case, so often in a row, because what is left to chance
    differs. Another system than ours goes by the clock alone. Raises LookupError for an unknown flaw."""
    rounds = rounds or rounds_of(case)
    sight = Sight.TRACES if sight is Sight.CORE else sight
    in_rounds = msgspec.structs.replace(case, schedule=case.schedule.repeated(rounds))
    if case.system != OURS:
        return Rehearsed(in_rounds, (), sight, None)
    simulated = try_out(in_rounds.without(frozenset(CANNOT)), sight)
    broke = simulated.violation.fingerprint if simulated.violation is not None else None
    return Rehearsed(in_rounds, simulated.turns, sight, broke)


Play = Callable[[], Run]
"""Plays one case once."""
Stage = Callable[[Iterable[Play]], Generator[Run, None, None]]
"""Plays these on real processes, and hands out each run as it ends. Only those are kept that broke a promise or
could not be played. When the caller stops, those under way end first; they are interrupted if a signal or a time limit
stops the caller."""


def live_tries(
    rehearsed: Rehearsed, *, server: Path, runs: Path, name: str, tries: int, jobs: int | None = None
) -> Generator[Run, None, None]:
    """Play the case so often on a stage of its own."""
    with stage(jobs) as played:
        yield from played(repeat(playing(rehearsed, server=server, runs=runs, name=name), tries))


def playing(rehearsed: Rehearsed, *, server: Path, runs: Path, name: str) -> Play:
    """`server` is the Toxiproxy server."""
    case, turns, sight, _ = rehearsed
    world = "live"
    return partial(run_case, case, runs=runs, world=world, name=name, leave_out=True, sight=sight, turns=turns)


@contextmanager
def stage(jobs: int | None = None) -> Iterator[Stage]:
    """For so many clusters at once; by default one for two cores."""
    at_once = jobs or max(1, (os.cpu_count() or 1) // 2)
    with ProcessPoolExecutor(at_once, multiprocessing.get_context("spawn"), _ready) as pool:

        def played(plays: Iterable[Play]) -> Generator[Run, None, None]:
            under_way: set[Future[Run]] = set()
            try:
                for play in plays:
                    under_way.add(pool.submit(_kept_if_broken, play))
                    if len(under_way) == at_once:
                        ended, under_way = wait(under_way, return_when=FIRST_COMPLETED)
                        yield from (one.result() for one in ended)
                while under_way:
                    ended, under_way = wait(under_way, return_when=FIRST_COMPLETED)
                    yield from (one.result() for one in ended)
            finally:
                if is_handling(KeyboardInterrupt, LimitReachedError):
                    for process in multiprocessing.active_children():
                        process.terminate()
                wait(under_way)

        yield played


_ended: list[int] = []
"""In each process that plays: the signals that told it to end."""


def _ready() -> None:
    """In each process that plays."""
    join_parent()
    # It is not killed while it waits for work: it would keep the queue's lock, and the others would wait for ever.
    signal.signal(signal.SIGTERM, lambda number, _: _ended.append(number))
    preload()
    # On a busy machine the forkserver is long at its imports; Toxiproxy would be given up meanwhile.
    launch(time.sleep, (0,), name="first").join()


def _kept_if_broken(play: Play) -> Run:
    with interrupting():
        if _ended:
            raise KeyboardInterrupt
        run = play()
    # Why a case could not be played is in its folder.
    if run.verdict is not Verdict.INVALID and not any(
        one.check == OUTCOME and one.verdict is Verdict.UNKNOWN for one in run.findings
    ):
        store.remove(run.folder)
    return run
