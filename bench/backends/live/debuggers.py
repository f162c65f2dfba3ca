"""Detection of the debuggers that hold a live cluster's nodes and applications.

A hold stops the clock of all deadlines (`faults.freezes`), and is one pause in the timeline.
"""

import contextlib
import re
import sys
import threading
from collections.abc import Callable, Iterable, Iterator
from typing import TextIO

from bench.systems.stacks.python import python_threads
from bench.systems.stacks.runtimes import program_pids
from bench.systems.stacks.threads import NoStacksError
from faults import freezes, python_debuggers
from faults.background import background_thread
from faults.processes import proc
from faults.processes.debuggers import ThreadStop, debugger_of, thread_stops
from faults.processes.managed import ManagedProcess
from faults.unpatched import time

POLL_S = 0.1
"""The interval between samples. A thread counts as held if it has not run between two of them."""
STEP_S = 1.0
"""How long a program must run under its debugger to end a hold. A shorter run is a step."""
DEBUGPY_POLL_S = 0.5
"""The interval at which py-spy looks into a program that runs under debugpy."""
DEBUGPY = re.compile(rb"[\0/]debugpy(/adapter)?\0")
"""Matches ``python -m debugpy``, and the adapter process that `debugpy.listen` starts."""
DEBUGPY_PROMPT = "do_wait_suspend"

Programs = Callable[[], Iterable[tuple[str, ManagedProcess]]]
RecordHold = Callable[[str, float], Callable[[], None]]

_streams: list[TextIO] = []


@contextlib.contextmanager
def announcing_on(stream: TextIO) -> Iterator[None]:
    """During the block, announce holds on this stream instead of `sys.stderr`."""
    _streams.append(stream)
    try:
        yield
    finally:
        _streams.remove(stream)


class _Probe:
    """The evidence that a debugger holds one program."""

    def __init__(self, process: ManagedProcess) -> None:
        self._process = process
        self._stops: set[ThreadStop] = set()
        self._debugpy_due_s = time.monotonic() + DEBUGPY_POLL_S
        self._has_debugpy = False
        self._is_held_by_debugpy = False
        self.debugger = ""
        """The name of the attached debugger, if any."""

    def is_held(self) -> bool:
        """Take a sample, and return whether the debugger has kept a thread stopped since the last one."""
        pids = self._process.recent_pids()
        debuggers = {pid: name for pid in pids if (name := debugger_of(pid))}
        earlier = self._stops
        self._stops = {stop for pid in debuggers for stop in thread_stops(pid)}
        if time.monotonic() >= self._debugpy_due_s:
            self._sample_debugpy(pids)
        self.debugger = next(iter(debuggers.values()), "debugpy" if self._has_debugpy else "")
        return self._is_held_by_debugpy or not earlier.isdisjoint(self._stops)

    def _sample_debugpy(self, pids: list[int]) -> None:
        commands = {pid: proc.read(f"{pid}/cmdline") for pid in pids}
        self._has_debugpy = any(map(DEBUGPY.search, commands.values()))
        programs = program_pids(pid for pid in pids if self._has_debugpy and b"debugpy/adapter" not in commands[pid])
        self._is_held_by_debugpy = any(map(_is_at_debugpy_prompt, programs))
        self._debugpy_due_s = time.monotonic() + DEBUGPY_POLL_S


def _is_at_debugpy_prompt(pid: int) -> bool:
    try:
        threads = python_threads(pid)
    except (NoStacksError, OSError):
        return False
    return any(frame.function.endswith(DEBUGPY_PROMPT) for thread in threads for frame in thread.frames)


class Debuggers:
    """A watcher of `programs` by name. `clock` is the run's, and `record_hold` is `Injector.record_hold`."""

    record_hold: RecordHold

    def __init__(self, programs: Programs, clock: Callable[[], float]) -> None:
        self._programs = programs
        self._clock = clock
        self._probes: dict[ManagedProcess, _Probe] = {}
        self._record_ends: dict[ManagedProcess, Callable[[], None]] = {}
        self._held_s: dict[ManagedProcess, float] = {}
        """The time at which each held program was last seen stopped."""
        self._ignored: list[str] = []
        self._polls = 0

    @contextlib.contextmanager
    def watching(self) -> Iterator[None]:
        """Detect holds during the block, also those of this process's own debugger."""
        try:
            with python_debuggers.watched(), background_thread("debuggers", self._watch):
                yield
        finally:
            for process in list(self._held_s):
                self._release(process)

    @contextlib.contextmanager
    def ignoring(self, name: str) -> Iterator[None]:
        """During the block, let the bench's own gdb stop this program."""
        self._ignored.append(name)
        try:
            yield
        finally:
            self._ignored.remove(name)

    def wait(self) -> None:
        """Wait for as long as a hold stops this thread's clock, including one that has only just begun."""
        freezes.wait_for_release()
        if any(debugger_of(pid) for _, process in self._programs() for pid in process.recent_pids()):
            polls = self._polls + 3  # The first may have begun already.
            freezes.poll(lambda: self._polls >= polls, STEP_S)
            freezes.wait_for_release()

    def _watch(self, stopping: threading.Event) -> None:
        while not stopping.wait(POLL_S):
            python_debuggers.maintain()
            with contextlib.suppress(OSError):  # The watchdog reports a lack of descriptors.
                self._poll()
            self._polls += 1

    def _poll(self) -> None:
        names = {process: name for name, process in self._programs() if process.alive}
        self._probes = {process: self._probes.get(process) or _Probe(process) for process in names}
        for process, probe in self._probes.items():
            name = names[process]
            if name in self._ignored or not probe.is_held():
                continue
            if not process.hold:
                self._begin(name, process, probe.debugger)
            self._held_s[process] = self._clock()
        for process, held_s in list(self._held_s.items()):
            is_attached = process in self._probes and self._probes[process].debugger
            if not is_attached or self._clock() > held_s + STEP_S:
                self._release(process)

    def _begin(self, name: str, process: ManagedProcess, debugger: str) -> None:
        process.hold = freezes.Hold(name)
        freezes.CLOCK.begin(process.hold)
        unnoticed_s = DEBUGPY_POLL_S + POLL_S if debugger == "debugpy" else 2 * POLL_S
        self._record_ends[process] = self.record_hold(name, max(0.0, self._clock() - unnoticed_s))
        line = f"{name} is held by a debugger ({debugger}); the bench waits until it continues, or until Ctrl-C"
        with contextlib.suppress(OSError):  # The terminal may be gone.
            print(f"\n{line}" if _streams else line, file=_streams[-1] if _streams else sys.stderr, flush=True)

    def _release(self, process: ManagedProcess) -> None:
        del self._held_s[process]
        hold = process.hold
        assert hold is not None
        try:
            self._record_ends.pop(process)()  # First, so that the threads that have waited find the record.
        finally:
            process.hold = None
            freezes.CLOCK.end(hold)
