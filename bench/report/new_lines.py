"""The log lines whose pattern first appears after a fault, ranked by how likely they name a cause. Pure.

A line's pattern is its words, without numbers, IDs and paths. Access logs and heartbeats have the same patterns before
and after a fault, so they drop out however many they are.
"""

import re
from collections import defaultdict
from collections.abc import Iterable
from typing import NamedTuple

from bench.checkers.logs import COLOUR, LogPatterns
from bench.checkers.notes import causes_since_s
from bench.core.analysis.periods import fault_periods
from bench.core.evidence import Evidence, LogLine
from bench.core.timeline import RecoveryBegan, RoundEnded
from bench.core.verdict import CheckResult

MAX_COMPARED_CHARS = 500
WORD = re.compile(r"(?<![\w/-])[^\W\d]++(?:-[^\W\d]++)*+(?![\w/-])")
JSON_MESSAGE = re.compile(r'"@?(?:level|msg|message|err|error)": ?"([^"\\]*(?:\\.[^"\\]*)*)')
STACK_FRAME = re.compile(r"\t|\s\s+[a-zF]|Traceback |goroutine \d+ |created by |\S+\((\W*0x.*|\.\.\.)?\)$")
"""The lines of a stack trace in Java, Node.js, Python or Go, except for its error."""
ERROR = re.compile(r"(?i)fatal|erro|\berr\b|exception")
WARNING = re.compile(
    r"(?i)warn|fail(?!over)|cannot|can t|could ?n|unable|invalid|unexpected|mismatch|missing|reject|giving up"
    r"|truncat|discard|roll(ing )?back"
)
UNREACHABLE = re.compile(r"(?i)connect|dial|socket|stream|broken pipe|brokenpipe|time(d )?out|deadline|unreachable")
"""A correct node logs these errors at every cut or kill."""


class NewLine(NamedTuple):
    line: LogLine
    """The first line of its pattern since the fault."""
    nodes: list[str]
    """The node of each line with that pattern."""
    is_repeat: bool
    """Whether the pattern has also followed a fault of an earlier round."""
    severity: int


def suspected_fault_s(evidence: Evidence, result: CheckResult | None, until_s: float) -> float | None:
    """Return the start of the earliest fault that may have caused `result`, or None if no fault began by `until_s`.

    In a run with rounds, the faults of rounds before the failing one are ignored, unless there are no others.
    """
    periods = [period for period in fault_periods(evidence.timeline) if period.since_s <= until_s]
    rounds = list(evidence.records(RoundEnded))
    if result and rounds:
        since_s = causes_since_s(result, evidence)
        is_in_unfinished_round = any(rounds[-1].at_s <= period.since_s <= (result.since_s or 0) for period in periods)
        if is_in_unfinished_round and not any(evidence.records(RecoveryBegan)):
            since_s = rounds[-1].at_s
        periods = [period for period in periods if period.until_s >= since_s] or periods
    return periods[0].since_s if periods else None


def new_lines(log: Iterable[LogLine], evidence: Evidence, fault_s: float | None) -> list[NewLine]:
    """Return one log line for each message pattern first seen after `fault_s`, by severity and then by time.

    An error that has followed an earlier fault counts too, because a round may do harm only at its second attempt.
    Without a fault, every pattern counts, and the latest comes first.
    """
    by_pattern: dict[str, list[LogLine]] = defaultdict(list)
    for line in log:
        if not STACK_FRAME.match(line.message):
            by_pattern[_pattern(line.message)].append(line)
    by_pattern.pop("", None)
    since_s = fault_s or 0.0
    healthy_until_s = min([since_s, *(period.since_s for period in fault_periods(evidence.timeline))])
    found = []
    for pattern, lines in by_pattern.items():
        later = [line for line in lines if line.at_s >= since_s]
        if not later or lines[0].at_s < healthy_until_s:
            continue
        is_repeat = len(later) < len(lines)
        severity = _severity(later[0].message, pattern) - 2 * is_repeat
        if severity >= 0:
            found.append(NewLine(later[0], [line.node for line in later], is_repeat, severity))
    found.sort(key=lambda new: new.line.at_s, reverse=fault_s is None)
    return sorted(found, key=lambda new: -new.severity)


def _pattern(message: str) -> str:
    """Reduce a log message to its words, without numbers, IDs and paths, so that similar lines compare equal.

    For a JSON line, only the level, message and error fields are used.
    """
    text = COLOUR.sub("", message[:MAX_COMPARED_CHARS])
    if text.startswith("{") and ('msg"' in text or 'message"' in text):
        text = " ".join(JSON_MESSAGE.findall(text))
    return " ".join(WORD.findall(text))


def _severity(message: str, pattern: str) -> int:
    """Return 4 for a panic or a disk error, 3 for an error, 2 for a warning, 1 for a network error, and else 0."""
    if LogPatterns().search(message):
        return 4
    if not ERROR.search(pattern) and not WARNING.search(pattern):
        return 0
    if UNREACHABLE.search(pattern):
        return 1
    return 3 if ERROR.search(pattern) else 2
