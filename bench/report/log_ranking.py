"""The kinds of log lines that are new since a fault, the most severe first.

A line is new if its pattern is: its words, without numbers, IDs and paths. Access logs and heartbeats have the same
patterns before and after a fault, so they drop out however many they are.
"""

import re
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from typing import NamedTuple

from bench.checkers.logs import COLOUR, LogPatterns
from bench.checkers.notes import causes_since_s
from bench.core.analysis.errors import WORD
from bench.core.analysis.periods import fault_periods
from bench.core.evidence import Evidence, LogLine
from bench.core.timeline import Ready
from bench.core.verdict import CheckResult

DIGITS_TO_ONE = bytes.maketrans(b"0123456789", b"1111111111")
MAX_COMPARED_CHARS = 500
JSON_MESSAGE = re.compile(r'"@?(?:level|msg|message|err|error)": ?"([^"\\]*(?:\\.[^"\\]*)*)')
STACK_FRAME = re.compile(r"\t|\s\s+[a-zF]|Traceback |goroutine \d+ |created by |\S+\((\W*0x.*|\.\.\.)?\)$")
"""The lines of a stack trace in Java, Node.js, Python or Go, except for its error."""
ERROR = re.compile(r"(?i)fatal|erro|\berr\b|exception")
WARNING = re.compile(
    r"(?i)warn|fail(?!over)|cannot|can t|could ?n|unable|invalid|unexpected|mismatch|missing|reject|giving up"
    r"|truncat|discard|roll(ing )?back"
)
UNREACHABLE = re.compile(
    r"(?i)connect|dial|socket|stream|broken ?pipe|time(d )?out|deadline|unreachable|handshake|\b(tls|ssl)\b"
)
"""A correct node logs these errors at every cut or kill."""


class NewLine(NamedTuple):
    line: LogLine
    """The first line of its pattern since the fault."""
    nodes: Counter[str]
    """The number of lines with that pattern, by node."""
    is_repeat: bool
    """Whether the pattern has also followed a fault of an earlier round or test."""
    severity: int


@dataclass(slots=True)
class _Occurrences:
    """The lines of one pattern."""

    first_s: float
    precedes_fault: bool = False
    since_fault: LogLine | None = None
    """The first line since the fault."""
    nodes: Counter[str] = field(default_factory=Counter)
    """The number of lines since the fault, by node."""


def _by_pattern(log: Iterable[LogLine], fault_s: float) -> dict[str, _Occurrences]:
    by_pattern: dict[str, _Occurrences] = {}
    for line in log:
        pattern = _cached_pattern(line.message)
        if not pattern:
            continue
        seen = by_pattern.get(pattern) or by_pattern.setdefault(pattern, _Occurrences(line.at_s))
        if line.at_s < fault_s:
            seen.precedes_fault = True
        else:
            seen.since_fault = seen.since_fault or line
            seen.nodes[line.node] += 1
    return by_pattern


def with_node_first(ranked: Sequence[NewLine], node: str, count: int) -> list[NewLine]:
    """Move up to `count` lines of the node that should have served to the front. The others' errors keep some room."""
    own = [new for new in ranked if node in new.nodes][:count]
    return [*own, *(new for new in ranked if new not in own)]


def suspected_fault_s(evidence: Evidence, result: CheckResult | None, until_s: float) -> float | None:
    """Return the start of the earliest fault that may have caused `result`, or None if no fault began by `until_s`.

    The faults of earlier rounds and tests are ignored, unless there are no others.
    """
    periods = [period for period in fault_periods(evidence.timeline) if period.since_s <= until_s]
    if result:
        since_s = causes_since_s(result, evidence)
        periods = [period for period in periods if period.until_s >= since_s] or periods
    return periods[0].since_s if periods else None


def new_lines(log: Iterable[LogLine], evidence: Evidence, fault_s: float | None) -> list[NewLine]:
    """Return one example of each kind of log message that is new since the fault at `fault_s`, most severe first.

    A warning or error that first followed an earlier fault counts too, because a fault may do harm only when repeated.
    If `fault_s` is None, every kind counts, and later lines come first within a severity.
    """
    since_s = fault_s or 0.0
    healthy_until_s = min([since_s, *(period.since_s for period in fault_periods(evidence.timeline))])
    ready_s = next((ready.at_s for ready in evidence.records(Ready) if not ready.is_forming), 0.0)
    found = []
    for pattern, seen in _by_pattern(log, since_s).items():
        if seen.since_fault is None or seen.first_s < healthy_until_s:
            continue
        severity = _severity(seen.since_fault.message, pattern)
        if seen.precedes_fault:
            severity -= 2
        if seen.first_s < ready_s:  # The cluster started despite this line.
            severity = min(severity, 0)
        if severity >= 0:
            found.append(NewLine(seen.since_fault, seen.nodes, seen.precedes_fault, severity))
    found.sort(key=lambda new: new.line.at_s, reverse=fault_s is None)
    return sorted(found, key=lambda new: -new.severity)


def _pattern(message: str) -> str:
    """Reduce a log message to its words, without numbers, IDs and paths, so that similar lines compare equal.

    For a JSON line, only the level, message and error fields are used. A stack frame has the pattern "".
    """
    if STACK_FRAME.match(message):
        return ""
    text = COLOUR.sub("", message[:MAX_COMPARED_CHARS])
    if text.startswith("{") and ('msg"' in text or 'message"' in text):
        text = " ".join(JSON_MESSAGE.findall(text))
    return " ".join(WORD.findall(text))


def _cached_pattern(message: str) -> str:
    """Return the `_pattern`, which is computed once for messages that differ only in their digits."""
    if "0x" in message or "\\" in message:  # In an address or an escaped colour, the digits matter.
        return _pattern(message)
    return _pattern_of_bytes(message.encode(errors="replace").translate(DIGITS_TO_ONE))


@lru_cache(maxsize=4096)
def _pattern_of_bytes(message: bytes) -> str:
    return _pattern(message.decode())


def _severity(message: str, pattern: str) -> int:
    """Return 4 for a panic or corruption, 3 for an error, 2 for a warning, 1 for a network error, and else 0."""
    if LogPatterns().search(message):
        return 4
    if not ERROR.search(pattern) and not WARNING.search(pattern):
        return 0
    if UNREACHABLE.search(pattern):
        return 1
    return 3 if ERROR.search(pattern) else 2
