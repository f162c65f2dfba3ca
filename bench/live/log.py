"""The merged log of all nodes, with times relative to the start of the run."""

from __future__ import annotations

import logging
import time
from pathlib import Path

LAST_LINES = 5
LINE = "%(at_s)9.4f %(levelname)-7s %(name)s: %(message)s"


class _RunFormatter(logging.Formatter):
    """A formatter that shows seconds since the monotonic time `zero_s`."""

    def __init__(self, line: str, zero_s: float) -> None:
        super().__init__(line)
        # Records carry only wall-clock time. Runs are short, so one offset to the monotonic clock is enough.
        self._zero = time.time() - time.monotonic() + zero_s

    def format(self, record: logging.LogRecord) -> str:
        record.at_s = record.created - self._zero
        return super().format(record)


def formatter(zero_s: float) -> logging.Formatter:
    """Return the formatter for a single node's log."""
    return _RunFormatter(LINE, zero_s)


def merged_log_handler(file: Path, zero_s: float) -> logging.Handler:
    """Return the handler for the merged log. Its records need a `node` attribute."""
    stream = logging.FileHandler(file)
    stream.setFormatter(_RunFormatter(f"%(node)-4s {LINE}", zero_s))
    return stream


def last_lines(output: str) -> str:
    """Return the end of a program's output, which usually shows why it exited."""
    return "\n  ".join(output.splitlines()[-LAST_LINES:]) or "nothing"


def log_warning(stream: logging.Handler, message: str) -> None:
    """Write a warning from the bench to the merged log."""
    record = logging.LogRecord("bench", logging.WARNING, __file__, 0, message, None, None)
    record.node = "-"
    stream.handle(record)
