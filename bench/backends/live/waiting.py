"""Polling for a condition in real time."""

from collections.abc import Callable
from typing import TypeVar

from bench.core.errors import WaitTimeoutError
from faults import freezes
from faults.unpatched import time

T = TypeVar("T")

FIRST_PAUSE_S = 0.001
"""The first pause between polls. It doubles after each, so that short waits end promptly and long ones cost little."""
MAX_PAUSE_S = 0.02
SLOW_POLL_FACTOR = 4
"""The minimum pause as a multiple of the poll's duration, so that slow polls do not starve the nodes of CPU.

The shorter of the last two polls counts. A single slow one has usually waited for progress, such as an election.
"""
MAX_SLOW_PAUSE_S = 0.1


def wait_until(
    condition: Callable[[], T | None],
    what: str,
    timeout_s: float = 30.0,
    *,
    describe: Callable[[], str] | None = None,
    spent_s: float = 0.0,
    restarts_after_hold: bool = False,
    counts_stalls: bool = False,
) -> T:
    """Poll `condition` and return its first truthy value. `spent_s` seconds of `timeout_s` have already passed.

    Raises WaitTimeoutError. For its message, `what` describes the condition and `describe` returns the current state.
    With `restarts_after_hold`, the whole `timeout_s` remains after a debugger has let go. With `counts_stalls`, the
    time in which a call holds the GIL counts.
    """
    clock = freezes.running_s if counts_stalls else freezes.awake_s
    polled_s = clock()
    deadline_s = polled_s + timeout_s - spent_s
    pause_s = FIRST_PAUSE_S
    previous_poll_s = 0.0
    held_s = freezes.read().held_s
    while not (result := condition()):
        now = freezes.read()
        if restarts_after_hold and now.held_s > held_s:
            held_s = now.held_s
            deadline_s = clock() + timeout_s
        if clock() > deadline_s:
            last_status = describe() if describe is not None else ""
            raise WaitTimeoutError(f"timed out after {timeout_s:g} s waiting until: {what}", last_status)
        poll_s = clock() - polled_s
        slow_pause_s = min(SLOW_POLL_FACTOR * min(poll_s, previous_poll_s), MAX_SLOW_PAUSE_S)
        previous_poll_s = poll_s
        time.sleep(max(pause_s, slow_pause_s))
        polled_s = clock()
        pause_s = min(2 * pause_s, MAX_PAUSE_S)
    return result
