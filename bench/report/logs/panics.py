"""The lines of a crashed node's log that show its panic and the program's own stack frames."""

import math
import re
from collections import deque
from collections.abc import Iterable, Iterator
from itertools import chain, islice

from bench.checkers.logs import CAUSE, LogPatterns, readable
from bench.checkers.python_tracebacks import STANDARD_LIBRARY, TracebackReader
from bench.checkers.waivers import LATE_LINES_S
from bench.core.evidence import Evidence, LogLine
from bench.core.timeline import Started

LINES_WITHOUT_PANIC = 18
STACK_LINES = 24
"""The length of an excerpt with a panic and its stack."""
LINES_BEFORE_PANIC = 3
PANIC_WINDOW_S = 5
"""A panic explains a crash only if it comes within this time of the process's last line."""
FRAME = re.compile(r"\s+at ")
PYTHON_LIBRARY_FRAME = re.compile(f'  File "(?:{STANDARD_LIBRARY.pattern})')
RUST_PLACE = "panicked at "
RUST_RUNTIME_FRAME = re.compile(r"\s*\d+: +(0x\w+ - )?(<?(std|core|alloc)::|_*rust(_begin|c\b)|<\S+ as core::)")


def lines_of_process(log: Iterable[LogLine], node: str, crashed_s: float, evidence: Evidence) -> Iterator[LogLine]:
    """Yield the lines of the node's process that crashed at this time, including those that arrived late."""
    starts_s = [start.at_s for start in evidence.records(Started) if start.node == node]
    since_s = max((at_s for at_s in starts_s if at_s <= crashed_s), default=0.0)
    next_start_s = min((at_s for at_s in starts_s if at_s > crashed_s), default=math.inf)
    until_s = min(next_start_s, crashed_s + LATE_LINES_S)
    return (line for line in log if line.node == node and since_s <= line.at_s < until_s)


def last_lines(lines: Iterable[LogLine]) -> list[LogLine]:
    """Return as many of the last lines as `around_panic` needs."""
    return list(deque(lines, STACK_LINES + LINES_BEFORE_PANIC))


def around_panic(lines: Iterator[LogLine], last: list[LogLine], count: int) -> list[tuple[LogLine, str]]:
    """Return up to `count` rows: the panic near the end of `lines` with its stack, or else some of the `last` lines."""
    before = LINES_BEFORE_PANIC if count >= STACK_LINES else 0
    shown = _from_panic(lines, last[-1].at_s - PANIC_WINDOW_S, before, count) or _from_exception(last, before)
    if shown is None:
        rows = list(_rows(_without_library_frames(last[-LINES_WITHOUT_PANIC:])))
        of_last_line = [row for row in rows if row[0] is last[-1]]
        return of_last_line[:count] if len(of_last_line) > count else rows[-count:]  # A message precedes its stack.
    return list(islice(_rows(_without_rust_runtime(shown)), count))


def _without_rust_runtime(lines: Iterable[LogLine]) -> Iterator[LogLine]:
    """Drop the frames with which every Rust backtrace begins, and the same panic in further threads."""
    panics = set()
    is_dropped = False
    is_message_next = False
    for line in lines:
        _, is_panic, place = line.message.partition(RUST_PLACE)
        if is_panic:
            is_dropped = place in panics
            panics.add(place)
        elif not (is_message_next or FRAME.match(line.message)):  # Those lines continue the previous one.
            is_dropped = bool(RUST_RUNTIME_FRAME.match(line.message))
        is_message_next = place.endswith(":")
        if not is_dropped:
            yield line


def _without_library_frames(lines: Iterable[LogLine]) -> Iterator[LogLine]:
    """Drop carets and standard library frames from Python tracebacks, so that a few lines reach the user's code."""
    is_in_library = False
    for line in lines:
        if not line.message.startswith("    "):  # A frame's source lines have this indent.
            is_in_library = bool(PYTHON_LIBRARY_FRAME.match(line.message))
        if not is_in_library and line.message.strip(" ^~"):
            yield line


def _from_panic(lines: Iterator[LogLine], since_s: float, before: int, count: int) -> Iterable[LogLine] | None:
    """Return the lines from `before` lines ahead of the first panic after `since_s`, or None if there is no panic.

    Python prints the stack above the exception, so for a dead thread, return the `count` lines that end with it.
    """
    patterns = LogPatterns()
    tracebacks = TracebackReader()
    earlier: deque[LogLine] = deque(maxlen=STACK_LINES)
    for line in lines:
        if line.at_s > since_s:
            match = patterns.search(line.message)
            if match and match.is_panic:
                return chain(deque(earlier, before), [line], lines)
            if [exception for exception in tracebacks.read([line.message]) if exception.thread]:
                return deque(_without_library_frames([*earlier, line]), count)
        earlier.append(line)
    return None


def _from_exception(lines: list[LogLine], before: int) -> Iterable[LogLine] | None:
    """Return the lines from `before` lines ahead of the last exception with a stack, or None if there is none.

    The JVM and Node.js print an exception and then its stack, whose end is only the runtime's.
    """
    for position in reversed(range(max(0, len(lines) - STACK_LINES), len(lines) - 1)):
        if CAUSE.match(lines[position].message) and FRAME.match(lines[position + 1].message):
            return lines[max(0, position - before) :]
    return None


def _rows(lines: Iterable[LogLine]) -> Iterator[tuple[LogLine, str]]:
    """Yield each line with its readable text. A line of JSON with a stack trace has several rows."""
    return ((line, row) for line in lines for row in readable(line.message).expandtabs(4).splitlines())
