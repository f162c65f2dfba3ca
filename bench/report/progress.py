"""The progress line of a long command, with the time left. It is redrawn on a terminal, and repeated in a pipe."""

import math
import threading
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import dataclass, field

from rich.console import Console
from rich.text import Text

from bench.report.console import console, print_lines
from faults.background import background_thread
from faults.unpatched import time

REDRAW_EVERY_S = 0.5
PIPED_EVERY_S = 30.0
"""A log cannot redraw a line of progress, so it gets a new one this often."""


@dataclass
class Progress:
    """The content of a progress line, which a long command updates as it works. Times are from `time.monotonic`."""

    done: str
    """The progress so far, as in "exploring: 12 rounds, 1 finding"."""
    deadline_s: float = math.inf
    share: float = 0.0
    """The share of the work that is done, or 0 if that is unknown."""
    detail: str = ""
    began_s: float = field(default_factory=time.monotonic)

    def line(self, now_s: float) -> str:
        line = f"{self.done}, {self._describe_time(now_s)}"
        return f"{line}; {self.detail}" if self.detail else line

    def _describe_time(self, now_s: float) -> str:
        spent_s = now_s - self.began_s
        left_s = self.deadline_s - now_s
        if left_s <= 0:
            return "time is up, finishing"
        estimate_s = spent_s / self.share - spent_s if self.share else math.inf
        if estimate_s < left_s:
            return f"about {duration(estimate_s)} left"
        if math.isinf(left_s):
            return f"{duration(spent_s)} so far"
        return f"{duration(left_s)} left"


def duration(seconds: float) -> str:
    minutes, rest_s = divmod(round(seconds), 60)
    if minutes >= 60:
        return f"{minutes // 60} h {minutes % 60} min"
    return f"{minutes} min {rest_s} s" if minutes else f"{rest_s} s"


@contextmanager
def showing(out: Console, done: str, limit_s: float = math.inf) -> Iterator[Progress]:
    """Yield a `Progress` to update, and show it during the block: redrawn on a terminal, or else as lines on stderr.

    `done` is its first text. `limit_s` is the work's time limit, which is only displayed.
    """
    progress = Progress(done, time.monotonic() + limit_s)
    errors = console(stderr=True)
    status = out.status(Text(done))

    def repeat(has_ended: threading.Event) -> None:
        with suppress(OSError):  # After SIGHUP there may be no terminal to write to.
            while not has_ended.wait(REDRAW_EVERY_S if out.is_terminal else PIPED_EVERY_S):
                line = progress.line(time.monotonic())
                if out.is_terminal:
                    status.update(Text(line))
                else:
                    print_lines(errors, line)

    # A thread shows the line, because one step of the work can take minutes.
    with status if out.is_terminal else nullcontext(), background_thread("progress", repeat):
        yield progress
