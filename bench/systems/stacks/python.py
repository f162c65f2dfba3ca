"""Python stack dumps, from py-spy."""

import contextlib
import json
import re
import shutil
import sysconfig

from bench.systems.stacks.threads import Frame, NoStacksError, Thread, output_of
from faults.processes import tracing

STANDARD = re.compile(r"<frozen |.*/lib/python3[\d.]*t?/(?!.*-packages/)")
READ_ATTEMPTS = 3
"""Py-spy does not stop the process, so a read can fail when a thread exits."""


def py_spy() -> str:
    """Return the path of py-spy, which is installed with the bench. Raises NoStacksError if it is missing."""
    found = shutil.which("py-spy", path=sysconfig.get_path("scripts")) or shutil.which("py-spy")
    if found is None:
        raise NoStacksError("py-spy is missing; run: pip install py-spy")
    return found


def python_threads(pid: int) -> list[Thread]:
    """Return all threads. Raises NoStacksError if py-spy fails."""
    tracing.allow(pid)
    threads = _threads(pid)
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
