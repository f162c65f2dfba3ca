"""Evidence from /proc that a debugger such as gdb or dlv holds a process.

A stop by a tracer is not enough: strace, py-spy and crash handlers stop threads too, and a debugger does so for a
moment at each signal and each new thread.
"""

import re
from typing import NamedTuple

from faults.processes import proc

DEBUGGERS = re.compile(r"gdb|lldb|dlv")
"""A part of the debugger's name, which also matches gdbserver, lldb-server and dlv-dap."""
SWITCHES = re.compile(rb"^voluntary_ctxt_switches:\s*(\d+)", re.MULTILINE)


class ThreadStop(NamedTuple):
    """One stop of a thread by its tracer. If two samples are equal, the thread has not run in between."""

    thread: str
    switches: int


def debugger_of(pid: int) -> str:
    """Return the name of the debugger that is attached to a process, or ""."""
    tracer = proc.tracer(pid)
    if not tracer:
        return ""
    command, _, _ = proc.read(f"{tracer}/cmdline").decode(errors="replace").partition("\0")
    _, _, name = command.rpartition("/")
    return name if DEBUGGERS.search(name) else ""


def thread_stops(pid: int) -> set[ThreadStop]:
    """Return a stop for each thread of a process that its tracer has stopped right now."""
    stops = set()
    for thread in proc.threads(pid):
        if proc.state(thread) == proc.STOPPED_BY_TRACER and (
            switches := SWITCHES.search(proc.read(f"{thread}/status"))
        ):
            stops.add(ThreadStop(thread, int(switches[1])))
    return stops
