"""Worker processes on this machine."""

import itertools
import multiprocessing
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import FIRST_COMPLETED, BrokenExecutor, Executor, Future, ProcessPoolExecutor, wait
from contextlib import contextmanager
from typing import Any, NamedTuple, TypeVar

from bench.core.case import Case
from faults.errors import UserError
from faults.processes.signals import postponed

T = TypeVar("T")

POLL_S = 1.0
"""The longest wait for a result, after which the progress, the time limit and the capacity are looked at again."""


class WorkerPool(NamedTuple):
    """An executor for cases, on this machine or on a Dask cluster."""

    executor: Executor
    capacity: Callable[[int], int]
    """Returns the number of tasks to keep in flight, given the number that are. It changes as workers come and go."""
    scratch: Callable[[], str] | None = None
    """For workers that may lack this machine's files: a function that returns their folder for temporary ones."""

    def map(self, run: Callable[[Case], T], cases: Iterable[Case], *, in_order: bool = False) -> Iterator[T]:
        """Run the cases, at most `capacity` ahead of the consumer. Yield each result when it is ready, or in order."""
        submitted = (self.executor.submit(run, case) for case in cases)
        running: list[Future[T]] = []
        while True:
            free = max(0, self.capacity(len(running)) - len(running))
            running += itertools.islice(submitted, free)
            if not running:
                return
            awaited = running[:1] if in_order else running
            for future in wait(awaited, POLL_S, FIRST_COMPLETED).done:
                running.remove(future)
                yield future.result()


class _InProcess(Executor):
    def submit(self, fn: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        future = Future[T]()
        future.set_result(fn(*args, **kwargs))
        return future


THIS_PROCESS = WorkerPool(_InProcess(), lambda _: 1)


@contextmanager
def processes(jobs: int, initializer: Callable[[], None], capacity: Callable[[int], int]) -> Iterator[WorkerPool]:
    """Start a process pool. Leaving the block terminates its workers. Raises UserError if one dies earlier."""
    earlier_children = set(multiprocessing.active_children())
    with ProcessPoolExecutor(jobs, multiprocessing.get_context("spawn"), initializer) as pool:
        try:
            yield WorkerPool(pool, capacity)
        except BrokenExecutor as error:
            advice = "if memory ran out, use fewer --jobs; if a client's C library aborted, give the client a `close`"
            raise UserError(f"a worker process died; {advice}") from error
        finally:
            # After a Ctrl-C during the shutdown, idle workers would never end, and the exit would wait for them.
            with postponed():
                for worker in set(multiprocessing.active_children()) - earlier_children:
                    worker.terminate()
                pool.shutdown()
