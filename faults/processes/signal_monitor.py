"""Detection of whether the user sent the signal that ended a program.

The kernel does not report the sender to a parent. But the interceptor sees the signals that the program sends, an
audit hook sees those of this process, and the kernel counts the victims of its OOM killer.
"""

import contextlib
import re
import signal
import sys
from collections.abc import Collection
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

import psutil

from faults.processes import proc
from faults.processes.signals import SIGNAL_EXIT_BASE
from faults.unpatched import time

ENDING_SIGNALS = (signal.SIGKILL, signal.SIGTERM, signal.SIGINT)
RECEIVED = r"(?im)^(?=.*\b(?:received|caught|got)\b)"
REPORTS = {
    signal.SIGTERM: re.compile(rf"{RECEIVED}(?:.*\bSIGTERM\b|(?=.*\bsignal\b).*\bterminated\b|.*\bsignal 15\b)"),
    signal.SIGINT: re.compile(rf"{RECEIVED}(?:.*\bSIGINT\b|(?=.*\bsignal\b).*\binterrupt\b)|^KeyboardInterrupt$"),
}
"""The lines by which programs report a signal that they have handled, such as "Received SIGTERM"."""
KILLED = re.compile(r"(?m)(?:^|\d )Killed\b")
"""The line by which a shell reports that its child got SIGKILL."""
SHELLS = re.compile(r"(ba|da|k|z)?sh|busybox")


class SentSignal(NamedTuple):
    at_s: float
    number: signal.Signals
    pid: int
    parent_is_shell: bool


_sent: dict[int, SentSignal] = {}
"""The last of the `ENDING_SIGNALS` that this process has sent to each pid, or to one of its descendants."""


class SignalMonitor:
    """A detector of whether a program was ended by the user's signal. It ignores signals from before its creation."""

    def __init__(self) -> None:
        _audit_kills()
        self._since_s = time.monotonic()
        self._oom_kills = proc.oom_kills()

    def sent_by_this_process(self, root: int) -> SentSignal | None:
        """Return the last terminating signal that this process has sent to the pid `root` or a descendant, if any."""
        sent = _sent.get(root)
        return sent if sent and sent.at_s > self._since_s else None

    def ignore_up_to(self, sent: SentSignal) -> None:
        """Ignore `sent`, which the program has survived, and all earlier signals, so that no exit is blamed on them."""
        self._since_s = sent.at_s

    def infer(
        self, exit_code: int, output: str, own_signals: Collection[int], to_descendants: Collection[int]
    ) -> signal.Signals | None:
        """Return the signal that ended the program, if its exit status and output prove that it came from outside.

        `own_signals` and `to_descendants` are those that the program has sent to itself and to its descendants.
        """
        relayed = exit_code - SIGNAL_EXIT_BASE
        if relayed in to_descendants:
            return None
        if exit_code == -signal.SIGKILL or (relayed == signal.SIGKILL and KILLED.search(output)):
            may_be_own = signal.SIGKILL in own_signals or proc.oom_kills() != self._oom_kills
            return None if may_be_own else signal.SIGKILL
        for number, report in REPORTS.items():
            has_died_of_it = number in (-exit_code, relayed)
            is_reported = report.search(output) is not None
            if has_died_of_it and is_reported:  # Many handlers clean up, and then raise their signal again.
                return number
            has_handled_it = is_reported and exit_code >= 0
            if (has_died_of_it or has_handled_it) and number not in own_signals:
                return number
        return None


@cache
def _audit_kills() -> None:
    def note(event: str, arguments: tuple[Any, ...]) -> None:
        if event in ("os.kill", "os.killpg") and arguments[1] in ENDING_SIGNALS:
            target, number = arguments
            _note_signal(abs(target), signal.Signals(number))

    sys.addaudithook(note)


def _note_signal(pid: int, number: signal.Signals) -> None:
    ancestors = []
    parent_program = ""
    with contextlib.suppress(psutil.Error):  # The receiver may be gone, or another user's.
        ancestors = psutil.Process(pid).parents()
        parent_program = Path(ancestors[0].exe()).name if ancestors else ""
    sent = SentSignal(time.monotonic(), number, pid, parent_is_shell=bool(SHELLS.fullmatch(parent_program)))
    for root in (pid, *(ancestor.pid for ancestor in ancestors)):
        _sent[root] = sent
