"""Reads of /proc that are cheap enough for polling. `pathlib` and psutil take several times as long."""

import io
import os
import re

# The letters of `state`
RUNNABLE = "R"
SLEEPING = "S"
DISK_SLEEP = "D"
STOPPED = "T"
STOPPED_BY_TRACER = "t"
ZOMBIE = "Z"
GONE = "X"
DEAD = (ZOMBIE, GONE)
HALTED = (STOPPED, STOPPED_BY_TRACER, *DEAD)

FLAGS_FIELD = 6
"""The position of the kernel's flags in `stat`, counted from the state."""
PF_EXITING = 4


def read(name: str) -> bytes:
    """Return the content of /proc/`name`, or no bytes if the file is missing, as after its process has exited."""
    try:
        with io.FileIO(f"/proc/{name}") as file:
            return file.readall()
    except (FileNotFoundError, ProcessLookupError):
        return b""


def threads(pid: int) -> list[str]:
    """Return a path such as ``PID/task/TID``, relative to /proc, for each thread of a process. Empty if it exited."""
    try:
        return [f"{pid}/task/{thread}" for thread in os.listdir(f"/proc/{pid}/task")]  # noqa: PTH208
    except (FileNotFoundError, ProcessLookupError):
        return []


def state(process: int | str) -> str:
    """Return the state of a process or of one of its `threads`, as the letter that `ps` shows, or `GONE`."""
    _, _, after_name = read(f"{process}/stat").rpartition(b") ")
    return after_name[:1].decode() or GONE


def is_exiting(pid: int) -> bool:
    """Return whether all threads of a process have begun to exit. Its connections close only after that."""
    for thread in threads(pid):
        _, _, after_name = read(f"{thread}/stat").rpartition(b") ")
        if after_name and not int(after_name.split()[FLAGS_FIELD]) & PF_EXITING:
            return False
    return True


def oom_kills() -> int:
    """Return the number of processes that the kernel has killed for lack of memory, on the whole machine."""
    counter = re.search(rb"^oom_kill (\d+)", read("vmstat"), re.MULTILINE)
    return int(counter[1]) if counter else 0


def vdso(pid: int) -> range:
    """Return the address range of a process's vDSO. Raises ProcessLookupError if it has none, as after its exit."""
    for line in read(f"{pid}/maps").splitlines():
        if line.endswith(b"[vdso]"):
            start, end = line.split()[0].split(b"-")
            return range(int(start, 16), int(end, 16))
    raise ProcessLookupError(f"process {pid} has no vDSO")


def handles(pid: int, number: int) -> bool:
    """Return whether the process has a handler for this signal."""
    mask = re.search(rb"^SigCgt:\s*(\w+)", read(f"{pid}/status"), re.MULTILINE)
    return mask is not None and bool(int(mask[1], 16) >> (number - 1) & 1)


def tracer(pid: int) -> int:
    """Return the ID of the thread that traces a process, or 0."""
    found = re.search(rb"^TracerPid:\s*(\d+)", read(f"{pid}/status"), re.MULTILINE)
    return int(found[1]) if found else 0
