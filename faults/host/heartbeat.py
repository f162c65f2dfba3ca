"""A measure of the time in which this process runs, even while a thread holds the GIL (Linux).

No Python thread can measure that, because it needs the GIL. CPU time misses a call that sleeps. So a POSIX timer makes
the C library call `sem_post` in a thread of its own at each beat, and the semaphore counts the beats. The kernel queues
at most one expiry of a timer, so a stopped process or a paused machine gets only one beat for the whole period.
"""

import ctypes

from faults.host import portable
from faults.unpatched import time

SIGEV_THREAD = 2
SEMAPHORE_WORDS = 16
"""Room for the `sem_t` of glibc or musl."""

# Unlike CDLL, PyDLL keeps the GIL. Before glibc 2.34, librt has the timers.
_LIBC = ctypes.PyDLL(None)
if not hasattr(_LIBC, "timer_create"):
    _LIBC = ctypes.PyDLL("librt.so.1")


class _SignalEvent(ctypes.Structure):
    """A `struct sigevent`."""

    _fields_ = (
        ("argument", ctypes.c_void_p),
        ("signal", ctypes.c_int),
        ("notify", ctypes.c_int),
        ("function", ctypes.c_void_p),
        ("rest", ctypes.c_byte * 64),
    )


class Heartbeat(portable.Heartbeat):
    """A count of beats, `interval_s` apart. If the kernel refuses a timer, it measures CPU time instead."""

    def __init__(self, interval_s: float) -> None:
        super().__init__(interval_s)
        self._timer: ctypes.c_void_p | None = None
        # Never freed, because a beat can still arrive after `stop`.
        allocate = ctypes.PYFUNCTYPE(ctypes.c_void_p, ctypes.c_size_t)(("malloc", _LIBC))
        self._semaphore = ctypes.c_void_p(allocate(SEMAPHORE_WORDS * ctypes.sizeof(ctypes.c_long)))
        _LIBC.sem_init(self._semaphore, 0, 0)

    def start(self) -> None:
        if self._timer is not None:
            return
        post = ctypes.cast(_LIBC.sem_post, ctypes.c_void_p)
        event = _SignalEvent(argument=self._semaphore, notify=SIGEV_THREAD, function=post)
        timer = ctypes.c_void_p()
        if _LIBC.timer_create(time.CLOCK_MONOTONIC, ctypes.byref(event), ctypes.byref(timer)) == 0:
            self._timer = timer
            interval = divmod(round(self.interval_s * 1e9), 10**9)
            _LIBC.timer_settime(timer, 0, (ctypes.c_long * 4)(*interval, *interval), None)

    def stop(self) -> None:
        timer, self._timer = self._timer, None
        if timer is not None:
            _LIBC.timer_delete(timer)

    def read_s(self) -> float:
        if self._timer is None:
            return super().read_s()
        beats = ctypes.c_int()
        _LIBC.sem_getvalue(self._semaphore, ctypes.byref(beats))
        return beats.value * self.interval_s
