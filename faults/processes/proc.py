"""Reads of /proc that are cheap enough for polling. `pathlib` and psutil take several times as long."""

import os

STOPPED, DISK_SLEEP, RUNNABLE = "T", "D", "R"
DEAD = ("Z", "X")
HALTED = (STOPPED, "t", *DEAD)


def read(name: str) -> bytes:
    """Return the content of a file below /proc, or nothing if its process has exited."""
    try:
        file = os.open(f"/proc/{name}", os.O_RDONLY)
        try:
            return b"".join(iter(lambda: os.read(file, 4096), b""))
        finally:
            os.close(file)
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
    return read(f"{process}/stat").rpartition(b") ")[2][:1].decode() or "X"
