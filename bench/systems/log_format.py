"""The format of the nodes' log lines."""

import logging

from faults.unpatched import time


class RunFormatter(logging.Formatter):
    """A formatter that shows seconds since the monotonic time `zero_s`."""

    def __init__(self, zero_s: float, prefix: str = "") -> None:
        super().__init__(f"{prefix}%(at_s)9.4f %(levelname)-7s %(name)s: %(message)s")
        # Records carry only wall-clock time. Runs are short, so one offset to the monotonic clock is enough.
        self._zero = time.time() - time.monotonic() + zero_s

    def format(self, record: logging.LogRecord) -> str:
        record.at_s = record.created - self._zero
        return super().format(record)
