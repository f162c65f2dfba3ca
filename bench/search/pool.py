"""A process pool for simulating cases."""

from __future__ import annotations

import gc
import multiprocessing
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import BrokenExecutor, Executor, Future, ProcessPoolExecutor
from contextlib import contextmanager
from functools import partial
from typing import Any, NamedTuple, TypeVar

from bench.core.case import Case
from bench.core.verdict import Visibility
from bench.search.trial import Violation, fails_with_most_seeds, run_trial
from faults.errors import UserError
from faults.lifeline import die_with_parent

T = TypeVar("T")

CaseRunner = Callable[[Iterable[Case]], Iterator[Violation | None]]
"""Runs cases and yields each one's violation or None, in order. It may run ahead of the consumer."""

TASKS_PER_WORKER = 3
"""Tasks in flight per worker, so that none waits for its next task."""
GC_THRESHOLD = 100_000
"""Allocations between garbage collections; Python's default is 700."""


class Workers(NamedTuple):
    executor: Executor
    capacity: Callable[[], int]
    """Returns the number of tasks to keep in flight. It changes as workers come and go."""


class _InProcess(Executor):
    def submit(self, fn: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        future = Future[T]()
        future.set_result(fn(*args, **kwargs))
        return future


@contextmanager
def local_workers(jobs: int) -> Iterator[Workers]:
    """Start `jobs` processes, or use this process for one job. Raises UserError if a process dies."""
    if jobs == 1:
        yield Workers(_InProcess(), lambda: 1)
        return
    with processes(jobs, die_with_parent) as pool:
        yield Workers(pool, lambda: jobs * TASKS_PER_WORKER)


@contextmanager
def processes(jobs: int, initializer: Callable[[], None]) -> Iterator[Executor]:
    """Start a process pool. Leaving the block terminates its workers. Raises UserError if one dies earlier."""
    earlier_children = set(multiprocessing.active_children())
    with ProcessPoolExecutor(jobs, multiprocessing.get_context("spawn"), initializer) as pool:
        try:
            yield pool
        except BrokenExecutor as error:
            raise UserError("a worker process died; if memory ran out, try again with fewer --jobs") from error
        finally:
            for worker in set(multiprocessing.active_children()) - earlier_children:
                worker.terminate()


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
        yield partial(map, try_case)
        return
    with processes(jobs, die_with_parent) as pool:

        def try_cases(cases: Iterable[Case]) -> Iterator[Violation | None]:
            pending = deque[Future[Violation | None]]()
            for case in cases:
                pending.append(pool.submit(try_case, case))
                if len(pending) > jobs:
                    yield pending.popleft().result()
            while pending:
                yield pending.popleft().result()

        yield try_cases


def _try_case(case: Case, visibility: Visibility, require_most_seeds: bool) -> Violation | None:
    tune_gc()
    violation = run_trial(case, visibility).violation
    return (
        None
        if violation is not None and require_most_seeds and not fails_with_most_seeds(violation, visibility)
        else violation
    )
