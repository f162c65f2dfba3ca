"""The merged log of a stored run, parsed into lines."""

import re
from collections.abc import Iterable, Iterator
from itertools import islice
from operator import itemgetter

from bench.core.evidence import LogLine
from bench.runs.store import StoredRun

MAX_LOADED_BYTES = 4 << 20
"""The size up to which a log is held in memory, where it takes three times as much."""
BATCH_LINES = 1000
LIVE_LINE = re.compile(r"(?P<node>\S+) +(?P<at_s>\d+\.\d{4}) (?=[A-Z]+ )(?:INFO +log: ?)?(?P<text>.*)")
SIMULATED_LINE = re.compile(r" *(?P<at_s>\d+\.\d{4})  (?P<node>\S+) +(?P<text>.*)")


def read_log(run: StoredRun) -> Iterable[LogLine]:
    """Return a stored run's log lines for a report, without the secrets that the bench was given.

    The result can be iterated repeatedly. A large log is read from its file each time.
    """
    log = _StoredLog(run)
    return list(log) if run.log_bytes <= MAX_LOADED_BYTES else log


class _StoredLog:
    def __init__(self, run: StoredRun) -> None:
        self._run = run
        self._secrets = run.secrets()

    def __iter__(self) -> Iterator[LogLine]:
        lines = map(itemgetter(1), headed_lines(self._run))
        return self._without_secrets(lines) if any(self._secrets) else lines

    def _without_secrets(self, lines: Iterator[LogLine]) -> Iterator[LogLine]:
        while batch := list(islice(lines, BATCH_LINES)):
            if self._secrets.within("\n".join(line.message for line in batch).encode()):
                batch = [line._replace(message=self._secrets.hide(line.message)) for line in batch]
            yield from batch


def headed_lines(run: StoredRun) -> Iterator[tuple[str, LogLine]]:
    """Yield a stored run's log lines, each with the text that precedes its message in a log file.

    A line without a node and time, as in a traceback, inherits the last ones.
    """
    head = ""
    line = LogLine("", 0, "")
    is_output = False
    for text in run.log_lines():
        if is_output and text.startswith(head):  # Lines that the bench has read together.
            line = LogLine(line.node, line.at_s, text[len(head) :])
        elif found := SIMULATED_LINE.match(text) or LIVE_LINE.match(text):
            line = LogLine(found["node"], float(found["at_s"]), found["text"])
            head = text[: found.start("text")]
            is_output = head.endswith("log: ")
        else:
            line = line._replace(message=text)
            if head.endswith(f"{line.at_s:.4f} "):  # The last message began with its own level.
                head += "INFO    log: "
        if line.message.strip():
            yield head, line
