"""The stack and instruction pointers of a process's threads, which Linux shows only while they are stopped."""

import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import psutil

from faults import freezes
from faults.processes import proc

STOP_DEADLINE_S = 1.0
STOP_POLL_S = 0.001


class Registers(NamedTuple):
    sp: int
    pc: int


@contextlib.contextmanager
def stopped(process: psutil.Process) -> Iterator[list[Registers]]:
    """Stop the process during the block. Yield each thread's registers, or an empty list if one keeps running."""
    if proc.tracer(process.pid):  # It would intercept the signal, and a debugger would wait for its user.
        yield []
        return
    was_paused = process.status() == psutil.STATUS_STOPPED
    process.suspend()
    try:
        yield freezes.poll(lambda: of_stopped(process), STOP_DEADLINE_S, STOP_POLL_S)
    finally:
        if not was_paused:
            process.resume()


def of_stopped(process: psutil.Process) -> list[Registers]:
    """Return each thread's registers if a signal or a debugger has stopped them all, or else an empty list."""
    if process.status() not in (psutil.STATUS_STOPPED, psutil.STATUS_TRACING_STOP):
        return []
    lines = [file.read_text().split() for file in Path(f"/proc/{process.pid}/task").glob("*/syscall")]
    return [] if ["running"] in lines else [Registers(int(words[-2], 16), int(words[-1], 16)) for words in lines]
