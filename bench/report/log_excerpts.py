"""The log lines relevant to a result: a panic with its stack, or what is new since the fault. Also new errors.

A line is new if its pattern is: its words, without numbers, IDs and paths. Access logs and heartbeats have the same
patterns before and after a fault, so they drop out however many they are.
"""

import math
import re
from collections import Counter, deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from itertools import chain, islice
from operator import itemgetter
from typing import NamedTuple

from bench.checkers.logs import CAUSE, COLOUR, LogPatterns, readable
from bench.checkers.notes import causes_since_s
from bench.checkers.waivers import LATE_LINES_S
from bench.core.analysis.errors import WORD, by_error, is_ordinary
from bench.core.analysis.periods import fault_periods
from bench.core.evidence import Evidence, LogLine
from bench.core.text.phrases import error, without_middle
from bench.core.timeline import Ready, Started
from bench.core.verdict import CheckResult, Verdict
from bench.runs.store import StoredRun

LINES = 18
"""The length of an excerpt without a panic."""
APPLICATION_LINES = 10
LATE_OUTPUT_S = 0.1
"""A line gets its time when the bench reads it, which can be this long after it was printed."""
STACK_LINES = 24
"""The length of an excerpt with a panic and its stack."""
LINES_BEFORE_PANIC = 3
PANIC_WINDOW_S = 5
"""A panic explains a crash only if it comes within this time of the process's last line."""
MAX_LINE_CHARS = 200
MAX_LOADED_BYTES = 4 << 20
"""The size up to which a log is held in memory, where it takes three times as much."""
BATCH_LINES = 1000
DIGITS_TO_ONE = bytes.maketrans(b"0123456789", b"1111111111")
LIVE_LINE = re.compile(r"(?P<node>\S+) +(?P<at_s>\d+\.\d{4}) (?=[A-Z]+ )(?:INFO +log: ?)?(?P<text>.*)")
SIMULATED_LINE = re.compile(r" *(?P<at_s>\d+\.\d{4})  (?P<node>\S+) +(?P<text>.*)")
FRAME = re.compile(r"\s+at ")
PYTHON_LIBRARY_FRAME = re.compile(r'  File ".*/lib/python3[.\d]*/(?!\w+-packages/)')
RUST_RUNTIME_FRAME = re.compile(r"\s*\d+: +(0x\w+ - )?(<?(std|core|alloc)::|_*rust(_begin|c\b)|<\S+ as core::)")
TIMESTAMP = re.compile(r"\[?(\d{4}[-/]\d\d[-/]\d\d[T ]|\d\d \w{3} \d{4} )\d\d:\d\d:\d\d[\d.,:+Z-]*\]?\s+")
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


class Excerpt(NamedTuple):
    sections: dict[str, list[str]]
    """The lines under their heading. Empty if there are none."""
    at_s: float | None = None
    """The time of the line that most likely names the cause."""
    lines: Sequence[LogLine] = ()
    """The quoted lines, as the log has them."""


def log_excerpts(run: StoredRun, evidence: Evidence, result: CheckResult | None) -> dict[str, list[str]]:
    """Return {heading: lines} from node and application logs, up to the time of `result` or the scenario's end."""
    log = read_log(run)
    of_nodes = error_excerpt(evidence, result) | node_excerpt(log, evidence, result).sections
    of_applications = application_excerpts(log, evidence, result)
    if result and result.verdict is Verdict.FAILED:  # The user's own assertion is about the user's own programs.
        return of_applications | of_nodes
    return of_nodes | of_applications


def _end_s(evidence: Evidence, result: CheckResult | None) -> float:
    return evidence.end_s if result is None or result.at_s is None else result.at_s


def application_excerpts(
    log: Iterable[LogLine], evidence: Evidence, result: CheckResult | None
) -> dict[str, list[str]]:
    """Return {heading: lines} with each application's last output before `result`. Similar lines are not merged."""
    until_s = _end_s(evidence, result)
    last: dict[str, deque[LogLine]] = {name: deque(maxlen=APPLICATION_LINES) for name in evidence.applications}
    for line in log if last else ():
        if line.node in last and line.at_s <= until_s + LATE_OUTPUT_S:
            last[line.node].append(line)
    return {f"the last lines of {name}": list(map(_format, lines)) for name, lines in last.items() if lines}


def error_excerpt(evidence: Evidence, result: CheckResult | None, limit: int = 0) -> dict[str, list[str]]:
    """Return {heading: lines} with the first response of each error text before `result`, even before any fault.

    With a `limit`, the latest texts are preferred, and the ordinary errors of a failover are left out.
    """
    until_s = _end_s(evidence, result)
    responded = (op for op in evidence.history if op.completed_s <= until_s and not op.response.redirect_to)
    groups = list(by_error(responded).values())
    unusual = [failed for failed in groups if not is_ordinary(failed[0].response)]
    ordinary = [failed for failed in groups if is_ordinary(failed[0].response) and failed[0].response.message]
    ranked = unusual if limit else [*ordinary, *unusual]
    kept = sorted(ranked[-(limit or LINES) :], key=lambda failed: failed[0].completed_s)
    lines = []
    for first, *others in kept:
        text = without_middle(" ".join(error(first.response).split()), MAX_LINE_CHARS)
        count = f" ({len(others) + 1} like this)" if others else ""
        lines.append(f"{first.completed_s:9.4f}  {first.node}: {text}{count}")
    heading = "errors in responses, each at its first time"
    if len(kept) < len(ranked):
        heading += f" ({len(kept)} of {len(ranked)})"
    return {heading: lines} if lines else {}


def node_excerpt(log: Iterable[LogLine], evidence: Evidence, result: CheckResult | None, limit: int = 0) -> Excerpt:
    """Return a crashed node's panic, or else the kinds of log lines that first appeared after the suspected fault.

    `limit` is the maximum number of lines; 0 selects the default. `log` may be read twice.
    """
    until_s = _end_s(evidence, result)
    nodes = {start.node for start in evidence.records(Started)}
    if result and result.verdict is Verdict.CRASH and nodes.intersection(result.nodes[:1]):
        own = _lines_of_process(log, result.nodes[0], until_s, evidence)
        last = list(deque(own, STACK_LINES + LINES_BEFORE_PANIC))
        if not last:
            return Excerpt({})
        heading = f"the log of {result.nodes[0]} at its crash"
        if last[-1].at_s < until_s - PANIC_WINDOW_S:
            heading = f"the log of {result.nodes[0]}, which ends {until_s - last[-1].at_s:.0f} s before its crash"
        own = _lines_of_process(log, result.nodes[0], until_s, evidence)
        rows = _around_panic(own, last, limit or STACK_LINES)
        formatted = [_format(line._replace(message=row)) for line, row in rows]
        return Excerpt({heading: formatted}, lines=[line for line, _ in rows])
    fault_s = _suspected_fault_s(evidence, result, until_s)
    read_until_s = until_s + LATE_OUTPUT_S if until_s < evidence.end_s else until_s
    ranked = _new_lines((line for line in log if line.node in nodes and line.at_s <= read_until_s), evidence, fault_s)
    if not ranked:
        return Excerpt({})
    most_severe = ranked[0].line
    if result and result.verdict is Verdict.OUTAGE and result.nodes:
        ranked = _with_node_first(ranked, result.nodes[0], (limit or LINES) * 2 // 3)
    shown = sorted(ranked[: limit or LINES], key=lambda new: new.line.at_s)
    heading = "distinct log lines" if fault_s is None else f"new log lines since the fault at {fault_s:.4f}"
    if len(shown) < len(ranked):
        heading += f" ({len(shown)} of {len(ranked)}, preferring errors)"
    return Excerpt({heading: list(map(_with_count, shown))}, most_severe.at_s, [new.line for new in shown])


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


def _with_node_first(ranked: Sequence[NewLine], node: str, count: int) -> list[NewLine]:
    """Move up to `count` lines of the node that should have served to the front. The others' errors keep some room."""
    own = [new for new in ranked if node in new.nodes][:count]
    return [*own, *(new for new in ranked if new not in own)]


def _suspected_fault_s(evidence: Evidence, result: CheckResult | None, until_s: float) -> float | None:
    """Return the start of the earliest fault that may have caused `result`, or None if no fault began by `until_s`.

    The faults of earlier rounds and tests are ignored, unless there are no others.
    """
    periods = [period for period in fault_periods(evidence.timeline) if period.since_s <= until_s]
    if result:
        since_s = causes_since_s(result, evidence)
        periods = [period for period in periods if period.until_s >= since_s] or periods
    return periods[0].since_s if periods else None


def _new_lines(log: Iterable[LogLine], evidence: Evidence, fault_s: float | None) -> list[NewLine]:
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


def _with_count(new: NewLine) -> str:
    message = TIMESTAMP.sub("", readable(new.line.message).partition("\n")[0], count=1)
    message = without_middle(" ".join(message.split()), MAX_LINE_CHARS)
    text = f"{new.line.at_s:9.4f}  {', '.join(new.nodes)}: {message}"
    if new.nodes.total() > 1:
        text += f" ({new.nodes.total()} like this)"
    return f"{text} (also after an earlier fault)" if new.is_repeat else text


def _lines_of_process(log: Iterable[LogLine], node: str, crashed_s: float, evidence: Evidence) -> Iterator[LogLine]:
    """Yield the lines of the node's process that crashed at this time, including those that arrived late."""
    starts_s = [start.at_s for start in evidence.records(Started) if start.node == node]
    since_s = max((at_s for at_s in starts_s if at_s <= crashed_s), default=0.0)
    next_start_s = min((at_s for at_s in starts_s if at_s > crashed_s), default=math.inf)
    until_s = min(next_start_s, crashed_s + LATE_LINES_S)
    return (line for line in log if line.node == node and since_s <= line.at_s < until_s)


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


def _format(line: LogLine) -> str:
    return f"{line.at_s:9.4f}  {line.message[:MAX_LINE_CHARS]}"


def _around_panic(lines: Iterator[LogLine], last: list[LogLine], count: int) -> list[tuple[LogLine, str]]:
    """Return up to `count` rows: the panic near the end of `lines` with its stack, or else some of the `last` lines."""
    before = LINES_BEFORE_PANIC if count >= STACK_LINES else 0
    shown = _from_panic(lines, last[-1].at_s - PANIC_WINDOW_S, before) or _from_exception(last, before)
    if shown is None:
        return list(_rows(_without_library_frames(last[-LINES:])))[-count:]
    return list(islice(_rows(_without_rust_runtime(shown)), count))


def _without_rust_runtime(lines: Iterable[LogLine]) -> Iterator[LogLine]:
    """Drop the frames with which every Rust backtrace begins, and the same panic in further threads."""
    panics = set()
    is_dropped = False
    is_message_next = False
    for line in lines:
        _, is_panic, place = line.message.partition("panicked at ")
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


def _from_panic(lines: Iterator[LogLine], since_s: float, before: int) -> Iterable[LogLine] | None:
    """Return the lines from `before` lines ahead of the first panic after `since_s`, or None if there is no panic."""
    patterns = LogPatterns()
    earlier: deque[LogLine] = deque(maxlen=before)
    for line in lines:
        match = patterns.search(line.message) if line.at_s > since_s else None
        if match and match.is_panic:
            return chain(earlier, [line], lines)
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
