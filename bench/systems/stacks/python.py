"""Python stack dumps: threads from py-spy, and asyncio tasks from `hooks/sitecustomize.py`."""

import contextlib
import json
import os
import re
import shutil
import signal
import sysconfig

from bench.systems.stacks.hook_files import request_dump
from bench.systems.stacks.threads import Frame, NoStacksError, Thread, output_of
from faults.processes import proc, tracing

SIGNAL_OFFSET = 9
"""The signal that the hook handles, as an offset from SIGRTMIN."""
STANDARD = re.compile(r"<frozen |.*/lib/python3[\d.]*t?/(?!.*-packages/)")
READ_ATTEMPTS = 3
"""Py-spy does not stop the process, so a read can fail when a thread exits."""


def py_spy() -> str:
    """Return the path of py-spy, which is installed with the bench. Raises NoStacksError if it is missing."""
    found = shutil.which("py-spy", path=sysconfig.get_path("scripts")) or shutil.which("py-spy")
    if found is None:
        raise NoStacksError("py-spy is missing; run: pip install py-spy")
    return found


def threads_and_tasks(pid: int) -> list[Thread]:
    """Return all threads, and the asyncio tasks if the hook is loaded. Raises NoStacksError if py-spy fails."""
    tracing.allow(pid)
    threads = _threads(pid)
    number = signal.SIGRTMIN + SIGNAL_OFFSET
    if has_event_loop(threads) and proc.handles(pid, number):
        with contextlib.suppress(NoStacksError):  # The main thread is blocked, which its own stack shows.
            threads += request_dump(pid, lambda _: os.kill(pid, number))
    return [Thread(name, [_with_origin(frame) for frame in frames]) for name, frames in threads]


def has_event_loop(threads: list[Thread]) -> bool:
    return any("/asyncio/" in frame.file for thread in threads for frame in thread.frames)


def _threads(pid: int) -> list[Thread]:
    argv = [py_spy(), "dump", "--json", "--nonblocking", "--full-filenames", "--pid", str(pid)]
    for _ in range(READ_ATTEMPTS - 1):
        with contextlib.suppress(NoStacksError):
            return _parse(output_of(argv))
    return _parse(output_of(argv))


def _parse(output: str) -> list[Thread]:
    threads = []
    for thread in json.loads(output):
        frames = [Frame(frame["name"], frame["filename"], frame["line"]) for frame in thread["frames"]]
        threads.append(Thread(thread["thread_name"] or "thread", frames))
    return threads


def _with_origin(frame: Frame) -> Frame:
    return frame._replace(is_own=not STANDARD.match(frame.file))
