"""A process pool for simulating cases."""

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
from faults.lifeline import die_with_parent

CaseRunner = Callable[[Iterable[Case]], Iterator[Violation | None]]
"""Runs cases and yields each one's violation or None, in order. It may run ahead of the consumer."""


GC_THRESHOLD = 100_000
"""Allocations between garbage collections; Python's default is 700."""


def processes(jobs: int) -> Pool:
    """Return a pool of `jobs` workers, for use as a context manager."""
    return multiprocessing.get_context("spawn").Pool(jobs, _start_worker)


def _start_worker() -> None:
    die_with_parent()
    tune_gc()


def tune_gc() -> None:
    """Tune the garbage collector for simulation.

    Freezing the existing objects saves 5% of the time, and collecting less often another 8%. Only the first call has an
    effect: freezing again would leak the garbage of earlier runs, 100 MB in a few hundred seeds.
    """
    if not gc.get_freeze_count():
        gc.freeze()
        gc.set_threshold(GC_THRESHOLD)


@contextmanager
def simulated_pool(visibility: Visibility, jobs: int, *, require_most_seeds: bool = False) -> Iterator[CaseRunner]:
    """Yield a function that simulates cases in `jobs` processes.

    With `require_most_seeds`, a violation counts only if most other seeds reproduce it
    (`bench.search.trial.fails_with_most_seeds`).
    """
    try_case = partial(_try_case, visibility=visibility, require_most_seeds=require_most_seeds)
    if jobs == 1:
        tune_gc()
        yield partial(map, try_case)
        return
    with processes(jobs) as pool:

        def try_cases(cases: Iterable[Case]) -> Iterator[Violation | None]:
            pending = deque[AsyncResult[Violation | None]]()
            for case in cases:
                pending.append(pool.apply_async(try_case, (case,)))
                if len(pending) > jobs:
                    yield pending.popleft().get()
            while pending:
                yield pending.popleft().get()

        yield try_cases


def _try_case(case: Case, visibility: Visibility, require_most_seeds: bool) -> Violation | None:
    violation = run_trial(case, visibility).violation
    return (
        None
        if violation is not None and require_most_seeds and not fails_with_most_seeds(violation, visibility)
        else violation
    )
