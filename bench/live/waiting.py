"""Polling for a condition in real time."""

from collections.abc import Callable
from typing import TypeVar

from bench.core.errors import WaitTimeoutError
from faults.unpatched import time

T = TypeVar("T")

FIRST_PAUSE_S, MAX_PAUSE_S = 0.001, 0.02
MAX_SLOW_PAUSE_S = 0.1


def wait_until(
    condition: Callable[[], T | None], what: str, timeout_s: float = 30.0, *, seen: Callable[[], str] | None = None
) -> T:
    """Poll `condition` and return its first truthy value.

    Raises WaitTimeoutError. For its message, `what` describes the condition and `seen` returns the current state.
    """
    polled_s = time.monotonic()
    deadline = polled_s + timeout_s
    pause_s = FIRST_PAUSE_S
    while not (result := condition()):
        if time.monotonic() > deadline:
            last_status = seen() if seen is not None else ""
            raise WaitTimeoutError(f"timed out after {timeout_s:g} s waiting until: {what}", last_status)
        # Sleep longer after a slow poll, so that polling does not starve the nodes of CPU.
        time.sleep(max(pause_s, min(4 * (time.monotonic() - polled_s), MAX_SLOW_PAUSE_S)))
        polled_s = time.monotonic()
        pause_s = min(2 * pause_s, MAX_PAUSE_S)
    return result
