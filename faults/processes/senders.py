"""The evidence that a program's user has sent the signal that ended it.

The kernel does not report the sender to a parent. But the interceptor sees the signals that the program sends, an
audit hook sees those of this process, and the kernel counts the victims of its OOM killer.
"""

import re
import signal
import sys
from collections.abc import Collection
from functools import cache
from typing import Any

from faults.processes import proc
from faults.unpatched import time

ENDING_SIGNALS = (signal.SIGKILL, signal.SIGTERM, signal.SIGINT)
SHELL_OFFSET = 128
"""A shell reports a signal as this plus the signal's number, and so does a JVM."""
RECEIVED = r"(?im)^(?=.*\b(?:received|caught|got)\b)"
REPORTS = {
    signal.SIGTERM: re.compile(rf"{RECEIVED}(?:.*\bSIGTERM\b|(?=.*\bsignal\b).*\bterminated\b|.*\bsignal 15\b)"),
    signal.SIGINT: re.compile(rf"{RECEIVED}(?:.*\bSIGINT\b|(?=.*\bsignal\b).*\binterrupt\b)|^KeyboardInterrupt$"),
}
"""The lines by which programs report a signal that they have handled, such as "Received SIGTERM"."""
_sent: dict[int, tuple[float, signal.Signals]] = {}
"""The time and number of the last of the `ENDING_SIGNALS` that this process has sent to each process or group."""


class Senders:
    """The observer of one process's signals, from the creation of this object on."""

    def __init__(self) -> None:
        _audit_kills()
        self._since_s = time.monotonic()
        self._oom_kills = proc.oom_kills()

    def sent_from_here(self, pids: Collection[int]) -> signal.Signals | None:
        """Return the last of the `ENDING_SIGNALS` that this process, such as a test, has sent to one of `pids`."""
        sent = [_sent[pid] for pid in pids if pid in _sent]
        at_s, number = max(sent, default=(0.0, None))
        return number if at_s >= self._since_s else None

    def infer(self, exit_code: int, output: str, own_signals: Collection[int]) -> signal.Signals | None:
        """Return the signal that only another program can have sent, by the process's exit status and its output."""
        if exit_code == -signal.SIGKILL:
            may_be_own = signal.SIGKILL in own_signals or proc.oom_kills() != self._oom_kills
            return None if may_be_own else signal.SIGKILL
        for number, report in REPORTS.items():
            has_died_of_it = exit_code == -number
            is_reported = report.search(output) is not None
            if has_died_of_it and is_reported:  # Many handlers clean up, and then raise their signal again.
                return number
            has_handled_it = exit_code == SHELL_OFFSET + number or (is_reported and exit_code >= 0)
            if (has_died_of_it or has_handled_it) and number not in own_signals:
                return number
        return None


@cache
def _audit_kills() -> None:
    def note(event: str, arguments: tuple[Any, ...]) -> None:
        if event in ("os.kill", "os.killpg") and arguments[1] in ENDING_SIGNALS:
            target, number = arguments
            _sent[abs(target)] = (time.monotonic(), signal.Signals(number))

    sys.addaudithook(note)
