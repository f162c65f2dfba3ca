"""The merged log of all nodes, with times relative to the start of the run, and the search for errors in it."""

import logging
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

from bench.checkers.logs import MAX_SHOWN_CHARS, VOLATILE, LogPatterns, exception_pattern, positions_with
from bench.checkers.python_tracebacks import LoggedException, TracebackReader
from bench.core.evidence import LogLine
from bench.core.expected import Expected
from bench.core.timeline import Logged, Timeline
from bench.systems.log_format import RunFormatter
from faults.unpatched import time

MERGED_LINE = re.compile(r"(\S+) +(-?\d+\.\d{4}) \w+ +\S+: ?(.*)")
LAST_LINES = 5
"""The lines of a node's output that an error message quotes."""
EXIT_LINES = 20
"""The lines of output that an `Exited` record keeps. A crash is named after the innermost exception in them."""
REPEAT_S = 0.1
"""A message that repeats within this time is recorded once."""
MAX_MESSAGES = 10
"""The limit of distinct errors of one node and kind within `REPEAT_S`."""
MAX_MESSAGES_OF_CLASS = 3
"""The limit of distinct messages in a run for one node and class of exceptions that are no crash."""
RECEIVED_SNAPSHOT = re.compile(
    r"\b(installed|received) (a |the |remote |leader's )*snapshot\b"
    r"|\bsnapshot from (the )?leader\b"
    r"|\b(starts to restore|restored) snapshot \[?index\b"  # A plain "restored" may be about the node's own.
)
NOT_RECEIVED = re.compile(
    r"\b(no|not|cannot|\w+n't|unable|fail|failure|error|abort|timeout|timed out|ignore?|reject|discard|chunk"
    r"|wait|request|response|reply|status|ack|send|sent|skipp?|dropp?|refuse?|stale)(s|d|ed|ing)?\b"
)
"""Words that mark a failed snapshot transfer, the sending side, or an operator's snapshot request."""


class MergedLog(logging.FileHandler):
    """The log file shared by all nodes, with times since the monotonic `zero_s`. Records need a `node` field."""

    def __init__(self, file: Path, zero_s: float) -> None:
        super().__init__(file, delay=True)
        self.setFormatter(RunFormatter(zero_s, prefix="%(node)-4s "))

    def add_warning(self, message: str) -> None:
        record = logging.LogRecord("bench", logging.WARNING, __file__, 0, message, None, None)
        record.node = "-"
        record.created = time.time()
        self.handle(record)


class ErrorScanner:
    """A log scanner that records error lines, Python's exceptions and the lines listed in `expected`, in the timeline.

    `hide` removes secrets from a line, before it is shortened.
    """

    def __init__(
        self, patterns: LogPatterns, expected: Iterable[Expected], timeline: Timeline, hide: Callable[[str], str] = str
    ) -> None:
        self._hide = hide
        self._patterns = patterns
        self._timeline = timeline
        self._expected = [entry.log for entry in expected if entry.log]
        self._recent: dict[object, dict[str, float]] = {}
        """For each node and kind of line, the times of the messages that were just recorded."""
        self._tracebacks: dict[str, TracebackReader] = defaultdict(TracebackReader)
        self._survived: dict[tuple[str, str], set[str]] = defaultdict(set)
        """For each node and class of exception, the messages that were recorded although they are no crash."""

    def scan(self, node: str, lines: Sequence[str]) -> None:
        """Record the log lines that match an error pattern or an expected one. Repeats and floods are dropped."""
        for line in self._patterns.candidates(lines, self._expected):
            self._scan_line(node, line)
        for exception in self._tracebacks[node].read(lines):
            self._record_exception(node, exception)

    def settle(self, node: str) -> None:
        """Record a dead thread whose traceback further lines could have continued. Call this before a check."""
        for exception in self._tracebacks[node].settle():
            self._record_exception(node, exception)

    def begin_process(self, node: str) -> None:
        """Drop any traceback that the node's previous process left unfinished."""
        self._tracebacks.pop(node, None)

    def _scan_line(self, node: str, line: str) -> None:
        found = self._patterns.search(line, self._expected)
        if found and self._is_new((node, found.match.re, found.expected), found.message):
            shown = self._patterns.search(self._hide(line), self._expected) or found  # A secret may be in the match.
            panic = self._hide(shown.pattern) if found.is_panic else ""
            self._timeline.record(
                Logged(self._timeline.clock(), node, self._hide(shown.excerpt), panic, found.expected)
            )

    def _record_exception(self, node: str, exception: LoggedException) -> None:
        now_s = self._timeline.clock()
        shown = self._hide(exception.line)[:MAX_SHOWN_CHARS]
        place = self._hide(exception.place)[:MAX_SHOWN_CHARS]
        message = VOLATILE.sub("#", shown) + place
        if exception.thread:
            heading = f"Exception in thread {exception.thread}: "
            texts = (exception.line, heading + exception.line)
            matches = tuple(pattern for pattern in self._expected if any(re.search(pattern, text) for text in texts))
            if self._is_new((node, LoggedException, matches), message):
                line = self._hide(heading) + shown
                self._timeline.record(Logged(now_s, node, line, exception_pattern(shown), matches, place=place))
            return
        recorded = self._survived[node, shown.partition(":")[0]]
        if message not in recorded and len(recorded) < MAX_MESSAGES_OF_CLASS:
            recorded.add(message)
            self._timeline.record(Logged(now_s, node, shown, is_survived_exception=True, place=place))

    def _is_new(self, kind: object, message: str) -> bool:
        """Note a message, and return whether it is neither a repeat nor part of a flood of its kind."""
        now_s = self._timeline.clock()
        recent = {other: at_s for other, at_s in self._recent.get(kind, {}).items() if now_s - at_s < REPEAT_S}
        self._recent[kind] = recent
        if message in recent or len(recent) >= MAX_MESSAGES:
            return False
        recent[message] = now_s
        return True


def count_received_snapshots(lines: Sequence[str]) -> int:
    return sum(reports_received_snapshot(lines[position]) for position in positions_with(["snapshot"], lines))


def reports_received_snapshot(line: str) -> bool:
    """Return whether a log line says that its node has got a snapshot from a peer."""
    line = line.lower()
    return bool(RECEIVED_SNAPSHOT.search(line)) and not NOT_RECEIVED.search(line)


def parse_line(text: str) -> LogLine | None:
    """Parse a line of the merged log. Return None for one that continues an earlier line, as in a traceback."""
    found = MERGED_LINE.match(text)
    return LogLine(found[1], float(found[2]), found[3]) if found else None


def last_lines(output: str, count: int = LAST_LINES) -> str:
    """Return the last `count` lines of a program's output, indented for an error message, or "nothing"."""
    return "\n  ".join(output.splitlines()[-count:]) or "nothing"
