"""The format of the nodes' log lines."""

import logging
from collections.abc import Sequence

from faults.unpatched import time


class OutputRecord(logging.LogRecord):
    """Consecutive lines of a program's output. One record for each line would cost more than all their checks.

    `text` has the lines as the log shows them, and `printed` as the program printed them.
    """

    def __init__(self, text: str, printed: Sequence[str]) -> None:
        super().__init__("log", logging.INFO, __file__, 0, text, None, None)
        self.printed = printed


class RunFormatter(logging.Formatter):
    """A formatter that shows seconds since the monotonic time `zero_s`."""

    def __init__(self, zero_s: float, prefix: str = "") -> None:
        super().__init__(f"{prefix}%(at_s)9.4f %(levelname)-7s %(name)s: %(message)s")
        # Records carry only wall-clock time. Runs are short, so one offset to the monotonic clock is enough.
        self._zero = time.time() - time.monotonic() + zero_s

    def format(self, record: logging.LogRecord) -> str:
        record.at_s = record.created - self._zero
        text = super().format(record)
        if not isinstance(record, OutputRecord):
            return text
        head = text.removesuffix(record.message)
        return text.replace("\n", f"\n{head}")
