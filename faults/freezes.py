"""The clock of all deadlines, which stands still while this process is frozen and while a debugger holds something.

A freeze is a period in which the bench's threads do not run: after Ctrl-Z, in a paused virtual machine, or without CPU
time. The monotonic clock runs on, so every deadline on it would pass, although nothing was tried meanwhile.

While the process is `watched`, a thread reads the clock at every tick, and a long gap between two readings is a freeze.
Any reading ends the gap, so a wait that wakes up before that thread already has the right time.

A call of C code that keeps the GIL, such as a driver's, leaves the same gap. Such a *stall* stops the interceptor, and
with it the nodes, so the deadlines that the bench sets for the system leave it out like any freeze (`awake_s`). But the
user's code has spent that time, so it counts towards the limits on that code (`running_s`). A heartbeat that needs no
GIL shows for how much of a gap the process ran.

A `Hold` is a period in which a debugger has stopped a node or a test. This process runs on, and the user may send it
requests, which must end. So the clock keeps running inside a `user_request`.
"""

import contextlib
import math
import threading
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from dataclasses import dataclass
from typing import NamedTuple, TypeVar

from faults import locks
from faults.background import background_thread
from faults.host import host
from faults.keep_on_failure import handled_errors
from faults.unpatched import time

T = TypeVar("T")

POLL_S = 0.01
TICK_S = 0.05
"""The interval between two readings of the clock. This much of each freeze still counts towards deadlines."""
MIN_FREEZE_S = 1.0
"""The shortest gap that counts as a freeze. Shorter ones are common on a busy machine, and deadlines allow for them."""


class Freeze(NamedTuple):
    """A period in which the clock of deadlines stood still. Times are on the monotonic clock."""

    since_s: float
    until_s: float
    lasted_s: float
    """Its real length, which includes the time for which the machine was suspended."""
    held: tuple[str, ...] = ()
    """The names of the holds in this period. Empty if this process did not run, as after Ctrl-Z."""


class Reading(NamedTuple):
    now_s: float
    """The monotonic time."""
    frozen_s: float
    """The total seconds of freezes, including stalls."""
    held_s: float
    """The total seconds of holds."""
    stalled_s: float
    """The part of `frozen_s` in which a call held the GIL."""

    @property
    def awake_s(self) -> float:
        return self.now_s - self.frozen_s - self.held_s

    @property
    def running_s(self) -> float:
        return self.awake_s + self.stalled_s


@dataclass(eq=False)
class Hold:
    """A debugger's hold on a node or a test. It stops the clock from `Clock.begin` to `Clock.end`."""

    name: str
    is_abandoned: bool = False
    """Whether the user has asked the bench to stop, so that it does not wait for the debugger."""


@dataclass
class _UserRequest:
    held_s: float
    """The total seconds of holds at its start."""
    has_ended: bool = False


_request: ContextVar[_UserRequest | None] = ContextVar("user_request", default=None)


class Clock:
    """A monotonic clock that keeps account of freezes and holds. Thread-safe."""

    def __init__(self) -> None:
        self.periods: list[Freeze] = []
        self.holds: list[Hold] = []
        self.current_hold: Freeze | None = None
        """The period of the present holds, up to the last reading."""
        self.hold_listeners: list[Callable[[float], None]] = []
        """Functions that postpone other timers. They get the seconds held since their last call, from any thread."""
        self._frozen_s = 0.0
        self._stalled_s = 0.0
        self._held_s = 0.0
        self._reported_s = 0.0
        self._watchers = 0
        self._heartbeat = host.Heartbeat(TICK_S)
        self._last_s = (0.0, 0.0, 0.0)
        """The last readings of the monotonic clock, of `host.BOOT_CLOCK` and of the heartbeat."""
        self._lock = locks.RLock()  # A signal handler may read the clock.

    def read(self) -> Reading:
        """Return the time, which is the same for all threads."""
        with self._lock:
            last_s, last_boot_s, last_beat_s = self._last_s
            beat_s = self._heartbeat.read_s()
            now_s = time.monotonic()
            boot_s = time.clock_gettime(host.BOOT_CLOCK)
            self._last_s = (now_s, boot_s, beat_s)
            lasted_s = max(now_s - last_s, boot_s - last_boot_s)
            if self.current_hold:
                self._held_s += now_s - last_s
            elif self._watchers and lasted_s > MIN_FREEZE_S:
                since_s = min(last_s + TICK_S, now_s)
                self._frozen_s += now_s - since_s
                ran_s = beat_s - last_beat_s - 2 * TICK_S  # A stopped process can get a beat at each end of the gap.
                self._stalled_s += min(max(0.0, ran_s), now_s - since_s)
                self.periods.append(Freeze(since_s, now_s, lasted_s))
            if self.holds or self.current_hold:
                self._track_holds(now_s)
            return Reading(now_s, self._frozen_s, self._held_s, self._stalled_s)

    def _track_holds(self, now_s: float) -> None:
        names = [hold.name for hold in self.holds.copy() if not hold.is_abandoned]
        earlier = self.current_hold or Freeze(now_s, now_s, 0.0)
        held = tuple(dict.fromkeys([*earlier.held, *names]))
        period = Freeze(earlier.since_s, now_s, now_s - earlier.since_s, held)
        self.current_hold = period if names else None
        if not names and period.lasted_s > TICK_S:  # A script can step through pdb a thousand times a second.
            self.periods.append(period)
        unreported_s = self._held_s - self._reported_s
        if unreported_s > TICK_S:
            self._reported_s = self._held_s
            for listener in self.hold_listeners:
                listener(unreported_s)

    def begin(self, hold: Hold) -> None:
        self.holds.append(hold)
        self.try_read()

    def end(self, hold: Hold) -> None:
        self.holds.remove(hold)
        self.try_read()

    def try_read(self) -> float:
        """Return the total seconds of holds, without blocking: debugpy may have suspended a thread inside `read`."""
        if self._lock.acquire(timeout=TICK_S):
            try:
                self.read()
            finally:
                self._lock.release()
        return self._held_s

    @contextlib.contextmanager
    def ticking(self) -> Iterator[None]:
        """During the block, treat a long gap between `read` calls as a suspension. The block must `read` regularly."""
        with self._lock:
            self._heartbeat.start()
            self.read()
            self._watchers += 1
        try:
            yield
        finally:
            with self._lock:
                self._watchers -= 1
                if not self._watchers:
                    self._heartbeat.stop()


CLOCK = Clock()


def _current_request() -> _UserRequest | None:
    request = _request.get()
    return request if request and not request.has_ended else None


@contextlib.contextmanager
def user_request() -> Iterator[None]:
    """During the block, let this thread's clock run despite holds. That extends to copies of its `contextvars`."""
    request = _UserRequest(CLOCK.try_read())
    token = _request.set(_current_request() or request)
    try:
        yield
    finally:
        request.has_ended = True
        _request.reset(token)


def read() -> Reading:
    """Return the time for this thread. In a `user_request`, only the holds before its start count as such."""
    reading = CLOCK.read()
    request = _current_request()
    return reading._replace(held_s=request.held_s) if request else reading


def awake_s() -> float:
    """Return the monotonic time minus all freezes and holds. Use this clock for deadlines."""
    return read().awake_s


def running_s() -> float:
    """Return `awake_s` plus all stalls. Use this clock for a limit that the user states, or one on the user's code."""
    return read().running_s


def has_overrun(began: Reading, timeout_s: float) -> bool:
    """Return whether a call since `began` has exceeded its timeout, which a held GIL can hide from a waiting thread.

    False after a hold, or a freeze without a stall, because `retry_after_freeze` then allows more time.
    """
    now = read()
    was_stopped = now.frozen_s > began.frozen_s and now.stalled_s == began.stalled_s
    return now.running_s - began.running_s > timeout_s and now.held_s == began.held_s and not was_stopped


def is_held() -> bool:
    """Return whether a hold stops this thread's clock. Call this before any work that should rest meanwhile."""
    if not CLOCK.holds or _current_request():
        return False
    if any(isinstance(error, KeyboardInterrupt) for error in handled_errors()):
        abandon_holds()
    return not all(hold.is_abandoned for hold in CLOCK.holds.copy())


def wait_for_release() -> None:
    """Wait for as long as a hold stops this thread's clock."""
    while is_held():
        time.sleep(POLL_S)


def abandon_holds() -> None:
    """Let the clock run despite the present holds, because the user has asked the bench to stop."""
    for hold in CLOCK.holds.copy():
        hold.is_abandoned = True


def periods() -> list[Freeze]:
    """Return the freezes and the periods of holds that have ended, oldest first."""
    CLOCK.read()
    return list(CLOCK.periods)


def wait(event: threading.Event, timeout_s: float) -> bool:
    """Return whether the event is set within `timeout_s`, not counting freezes and holds."""
    with CLOCK.ticking():
        deadline_s = awake_s() + timeout_s
        while (left_s := deadline_s - awake_s()) > 0:
            if event.wait(min(left_s, TICK_S)):
                return True
        return event.is_set()


def poll(condition: Callable[[], T], timeout_s: float, pause_s: float = POLL_S) -> T:
    """Poll `condition` until it is truthy, for up to `timeout_s` on this clock. Return its last result."""
    deadline_s = awake_s() + timeout_s
    while not (result := condition()) and awake_s() < deadline_s:
        time.sleep(pause_s)
    return result


@contextlib.contextmanager
def watched() -> Iterator[None]:
    """During the block, detect periods in which this process does not run, so that deadlines can exclude them."""
    with CLOCK.ticking(), background_thread("freezes", lambda ended: wait(ended, math.inf)):
        yield


def retry_after_freeze(call: Callable[[], T]) -> T:
    """Run a blocking call such as `recv`. If it times out, retry after each hold, and once after a freeze."""
    has_frozen = False
    while True:
        before = read()
        try:
            return call()
        except TimeoutError:
            after = read()
            if after.held_s > before.held_s:
                continue
            if has_frozen or after.frozen_s == before.frozen_s:
                raise
            has_frozen = True
