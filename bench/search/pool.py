"""Processes that play cases in virtual time, one for each core."""

from __future__ import annotations

import gc
import multiprocessing
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from multiprocessing.pool import AsyncResult, Pool

from bench.core.case import Case
from bench.core.verdict import Visibility
from bench.search.trial import Violation, fails_with_most_seeds, run_trial
from faults.lifeline import join_parent

Tries = Callable[[Iterable[Case]], Iterator[Violation | None]]
"""Tries each of these cases in turn, and says which promise it breaks. Cases may be tried before they are asked for,
but what comes of them does not depend on that."""


ALLOCATED = 100_000
"""The garbage collector searches after so many new objects; by itself, after 700."""


def processes(jobs: int) -> Pool:
    """So many, which end with the block."""
    return multiprocessing.get_context("spawn").Pool(jobs, _ready)


def _ready() -> None:
    join_parent()
    freeze()


def freeze() -> None:
    """Keep the garbage collector from searching again and again what was there before: that belongs to no world, and is
    5% of the time. Once only: a second freeze would keep for ever what is left of earlier worlds, 100 MB in a few
    hundred seeds. And let it search for cycles less often: a world leaves few, and that is 8% more."""
    if not gc.get_freeze_count():
        gc.freeze()
        gc.set_threshold(ALLOCATED)


@contextmanager
def simulated_pool(visibility: Visibility, jobs: int, *, steady: bool = False) -> Iterator[Tries]:
    """Tries cases with so many processes. If they are to be `steady`, one that fails by luck counts as one that does
    not (`bench.search.trial.fails_with_most_seeds`)."""
    trying = partial(_tried, visibility=visibility, steady=steady)
    if jobs == 1:
        freeze()
        yield partial(map, trying)
        return
    with processes(jobs) as pool:

        def tries(cases: Iterable[Case]) -> Iterator[Violation | None]:
            waiting = deque[AsyncResult[Violation | None]]()
            for case in cases:
                waiting.append(pool.apply_async(trying, (case,)))
                if len(waiting) > jobs:
                    yield waiting.popleft().get()
            while waiting:
                yield waiting.popleft().get()

        yield tries


def _tried(case: Case, visibility: Visibility, steady: bool) -> Violation | None:
    found = run_trial(case, visibility).violation
    return None if found is not None and steady and not fails_with_most_seeds(found, visibility) else found
