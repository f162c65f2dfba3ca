"""Worker processes on this machine."""

import faulthandler
import itertools
import multiprocessing
import signal
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import FIRST_COMPLETED, BrokenExecutor, Executor, Future, ProcessPoolExecutor, wait
from contextlib import contextmanager
from dataclasses import dataclass, field
from multiprocessing import resource_tracker
from multiprocessing.context import SpawnContext, SpawnProcess
from multiprocessing.managers import SyncManager
from typing import Any, TypeVar, cast

from bench.core.case import Case
from bench.search.context import CaseEvent
from faults.errors import UserError
from faults.processes.lifeline import die_with_parent
from faults.processes.signals import postponed

T = TypeVar("T")

POLL_S = 1.0
"""The interval for checking the progress, the time limit and the capacity while waiting for results."""
EXIT_S = 15.0
"""The time that a worker gets to exit after its last case."""


class TimeUpError(Exception):
    """The time limit expired before all cases returned a result."""

    def __init__(self, overtaken: int = 0) -> None:
        self.overtaken = overtaken
        """The unfinished cases that began before one of the results which the time limit has released."""


@dataclass(frozen=True)
class WorkerPool:
    """An executor for cases, on this machine or on a Dask cluster."""

    executor: Executor
    capacity: Callable[[int], int]
    """Returns the number of tasks to keep in flight, given the current number. It changes as workers come and go."""
    events: list[CaseEvent] = field(default_factory=list)
    """The events that running cases have sent. The list only grows, because the search and the cases all read it."""
    dask_topic: str | None = None
    """The topic under which Dask's workers publish `events`, or None for local workers."""
    idle: set[int] = field(default_factory=set)
    """The seeds of the running cases that only wait. The search updates the set, and `capacity` may read it."""
    loaded: set[int] = field(default_factory=set)
    """The seeds of the running cases that have begun their rounds, as for `idle`."""
    submitted: list[Future[Any]] = field(default_factory=list)
    """The tasks of `map`, including those whose results it did not get to yield."""

    def map(
        self,
        run: Callable[[Case], T],
        cases: Iterable[Case],
        *,
        in_order: bool = False,
        is_time_up: Callable[[], bool] | None = None,
    ) -> Iterator[T]:
        """Call `run` on each case in the workers. Yield results as they finish, or in case order with `in_order`.

        At most `capacity` cases run at once. Once `is_time_up()`, yields all finished results and raises TimeUpError.
        """
        waiting = iter(cases)
        unyielded: list[Future[T]] = []
        while True:
            if is_time_up and is_time_up():
                finished = [future for future in unyielded if future.done()]
                yield from (future.result() for future in finished)
                begun = unyielded.index(finished[-1]) + 1 if finished else 0
                raise TimeUpError(overtaken=begun - len(finished))
            running = [future for future in unyielded if not future.done()]
            if ready := [future for future in (unyielded[:1] if in_order else unyielded) if future not in running]:
                unyielded.remove(ready[0])
                yield ready[0].result()
                continue
            free = max(0, self.capacity(len(running)) - len(running))
            started = [self.executor.submit(run, case) for case in itertools.islice(waiting, free)]
            self.submitted.extend(started)
            unyielded += started
            if not unyielded:
                return
            wait(running + started, POLL_S, FIRST_COMPLETED)


class _Worker(SpawnProcess):
    """A worker process that starts with SIGINT blocked, because Ctrl-C during its imports would print a traceback."""

    def start(self) -> None:
        resource_tracker.ensure_running()  # Its start unblocks the signal.
        previous = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT})
        try:
            super().start()
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, previous)

    def run(self) -> None:
        """Run cases until the pool shuts down. If the exit then hangs, print the threads' stacks and force it.

        A signal can interrupt the step of a cluster's cleanup that stops a thread. The command would wait for ever.
        """
        super().run()
        faulthandler.dump_traceback_later(EXIT_S, exit=True)


class _WorkerContext(SpawnContext):
    Process = _Worker


@contextmanager
def shared_events() -> Iterator[list[CaseEvent]]:
    """Yield a queue of events that this process and its workers share."""
    manager = SyncManager(ctx=_WorkerContext())
    with postponed():  # A manager that is interrupted at its start would never be shut down.
        manager.start(die_with_parent)
    with manager:
        yield cast("list[CaseEvent]", manager.list())


@contextmanager
def processes(jobs: int, initializer: Callable[[], None], capacity: Callable[[int], int]) -> Iterator[WorkerPool]:
    """Yield a pool of up to `jobs` processes, which the block's end terminates. Raises UserError if one dies."""
    earlier_children = set(multiprocessing.active_children())
    with ProcessPoolExecutor(jobs, _WorkerContext(), initializer) as pool:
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
