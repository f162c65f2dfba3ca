"""Reads of /proc that are cheap enough for polling. `pathlib` and psutil take several times as long."""

import io
import os

# The letters of `state`
RUNNABLE = "R"
DISK_SLEEP = "D"
STOPPED = "T"
STOPPED_BY_TRACER = "t"
ZOMBIE = "Z"
GONE = "X"
DEAD = (ZOMBIE, GONE)
HALTED = (STOPPED, STOPPED_BY_TRACER, *DEAD)


def read(name: str) -> bytes:
    """Return the content of a file below /proc, or nothing if its process has exited."""
    try:
        with io.FileIO(f"/proc/{name}") as file:
            return file.readall()
    except (FileNotFoundError, ProcessLookupError):
        return b""


def threads(pid: int) -> list[str]:
    """Return the folders of a process's threads below /proc, or nothing if it has exited."""
    try:
        return [f"{pid}/task/{thread}" for thread in os.listdir(f"/proc/{pid}/task")]  # noqa: PTH208
    except (FileNotFoundError, ProcessLookupError):
        return []


def state(process: int | str) -> str:
    """Return the state of a process or of one of its `threads`, as the letter that `ps` shows."""
    _, _, after_name = read(f"{process}/stat").rpartition(b") ")
    return after_name[:1].decode() or GONE
