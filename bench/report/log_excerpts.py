"""The lines of a run's log that bear on a finding: a panic with its stack, or what was logged last."""

import math
import re
from collections import deque
from collections.abc import Iterable, Iterator

from bench.checkers.logs import CAUSE, LogPatterns, readable
from bench.checkers.symptoms import LATE_LINES_S
from bench.core.evidence import Evidence, LogLine
from bench.core.timeline import Started
from bench.core.verdict import Finding, Verdict
from bench.runs.store import StoredRun

LINES = 18
"""The length of an excerpt without a panic. Several nodes share it."""
MIN_LINES_PER_NODE = 4
APPLICATION_LINES = 10
MAX_NODES = 3
"""Only the first nodes of a finding get an excerpt."""
LATE_OUTPUT_S = 0.1
"""A line gets its time when the bench reads it, which can be this long after it was printed."""
STACK_LINES = 24
"""The length of an excerpt with a panic and its stack."""
LINES_BEFORE_PANIC = 3
PANIC_WINDOW_S = 5
"""A panic explains a crash only if it comes within this time of the process's last line."""
MAX_CHARS = 200
"""The length to which a line is cut."""
MAX_COMPARED = 5000
"""Only this many of a node's last lines are grouped by their message, because a log can be huge."""
LIVE_LINE = re.compile(r"(?P<node>\S+) +(?P<at_s>\d+\.\d{4}) (?=[A-Z]+ )(?:INFO +log: ?)?(?P<text>.*)")
SIMULATED_LINE = re.compile(r" *(?P<at_s>\d+\.\d{4})  (?P<node>\S+) +(?P<text>.*)")
FRAME = re.compile(r"\s+at ")
FRAME_OR_RULE = re.compile(r"\s*at \S+\(.*\)|\W*")
NUMBER = re.compile(r"\b[\da-f]{8}[\da-f-]*\b|\d+")


def log_excerpts(
    run: StoredRun, evidence: Evidence, finding: Finding | None, *, with_applications: bool = True
) -> dict[str, list[str]]:
    """Return lines by their heading. They end at the finding, or else before the bench stops the nodes."""
    of_nodes = node_excerpts(run, evidence, finding)
    of_applications = application_excerpts(run, evidence, finding) if with_applications else {}
    if finding and finding.verdict is Verdict.FAILED:  # The user's own assertion is about the user's own programs.
        return of_applications | of_nodes
    return of_nodes | of_applications


def _end_s(evidence: Evidence, finding: Finding | None) -> float:
    return evidence.end_s if finding is None or finding.at_s is None else finding.at_s


def application_excerpts(run: StoredRun, evidence: Evidence, finding: Finding | None) -> dict[str, list[str]]:
    """Return each application's last lines as it printed them. Unlike a node's, they may differ only in a number."""
    log = list(read_log(run)) if evidence.applications else []
    until_s = _end_s(evidence, finding)
    excerpts = {}
    for name in evidence.applications:
        if lines := [line for line in log if line.node == name and line.at_s <= until_s + LATE_OUTPUT_S]:
            excerpts[f"the last lines of {name}"] = list(map(_shown, lines[-APPLICATION_LINES:]))
    return excerpts


def node_excerpts(
    run: StoredRun, evidence: Evidence, finding: Finding | None, lines_each: int | None = None
) -> dict[str, list[str]]:
    """Return the excerpts for the finding's nodes, or else for all. `lines_each` makes them shorter than usual."""
    log = list(read_log(run))
    until_s = _end_s(evidence, finding)
    named = [node for node in finding.nodes if node not in evidence.applications] if finding else []
    nodes = named[:MAX_NODES] or run.manifest.plan.nodes
    if finding and finding.verdict is Verdict.CRASH:
        own = _lines_of_process(log, nodes[0], until_s, evidence)
        return {f"the log of {nodes[0]} at its crash": _around_panic(own, lines_each or STACK_LINES)} if own else {}
    count = lines_each or max(MIN_LINES_PER_NODE, LINES // len(nodes))
    excerpts = {}
    for node in nodes:
        if lines := _distinct(line for line in log if line.node == node and line.at_s <= until_s):
            excerpts[f"the last distinct lines of {node}'s log"] = lines[-count:]
    return excerpts


def _lines_of_process(log: Iterable[LogLine], node: str, crashed_s: float, evidence: Evidence) -> list[LogLine]:
    """Return the lines of the node's process that crashed at this time, including those that arrived late."""
    starts_s = [start.at_s for start in evidence.records(Started) if start.node == node]
    since_s = max((at_s for at_s in starts_s if at_s <= crashed_s), default=0.0)
    next_start_s = min((at_s for at_s in starts_s if at_s > crashed_s), default=math.inf)
    until_s = min(next_start_s, crashed_s + LATE_LINES_S)
    return [line for line in log if line.node == node and since_s <= line.at_s < until_s]


def read_log(run: StoredRun) -> Iterator[LogLine]:
    """Yield the lines of a stored run. One without a prefix, as in a traceback, continues the previous one."""
    line = LogLine("", 0, "")
    for text in run.log_lines():
        found = SIMULATED_LINE.match(text) or LIVE_LINE.match(text)
        line = LogLine(found["node"], float(found["at_s"]), found["text"]) if found else line._replace(message=text)
        if line.message.strip():
            yield line


def _shown(line: LogLine) -> str:
    return f"{line.at_s:9.4f}  {line.message[:MAX_CHARS]}"


def _around_panic(lines: list[LogLine], count: int) -> list[str]:
    """Return `count` lines: the first panic with its stack, or else the last ones."""
    panic = _position_of_panic(lines)
    if panic is None:
        return _readable_lines(lines[-LINES:])[-count:]
    before = LINES_BEFORE_PANIC if count >= STACK_LINES else 0
    return _readable_lines(lines[max(0, panic - before) : panic + count])[:count]


def _position_of_panic(lines: list[LogLine]) -> int | None:
    for position, line in enumerate(lines):
        if line.at_s > lines[-1].at_s - PANIC_WINDOW_S:
            match = LogPatterns().search(line.message)
            if match and match.is_panic:
                return position
    # The JVM and Node.js print an exception and then its stack, whose end is only the runtime's.
    for position in reversed(range(max(0, len(lines) - STACK_LINES), len(lines) - 1)):
        if CAUSE.match(lines[position].message) and FRAME.match(lines[position + 1].message):
            return position
    return None


def _readable_lines(lines: Iterable[LogLine]) -> list[str]:
    """Format the lines. A line of JSON with a stack trace becomes several."""
    formatted = []
    for line in lines:
        for part in readable(line.message).expandtabs(4).splitlines():
            formatted.append(_shown(line._replace(message=part)))
    return formatted


def _distinct(lines: Iterable[LogLine]) -> list[str]:
    """Return the last line of each kind with the number of such lines. Their messages differ only in numbers."""
    messages = (line for line in lines if not FRAME_OR_RULE.fullmatch(line.message))
    last: dict[str, tuple[LogLine, int]] = {}
    for line in deque(messages, maxlen=MAX_COMPARED):
        text = readable(line.message).partition("\n")[0]
        message = text.partition(" [")[0] if line.message.startswith("{") else text  # Without the other fields of JSON.
        kind = NUMBER.sub("", message)
        _, count = last.pop(kind, (line, 0))  # Inserting it anew keeps the kinds in the order of their last lines.
        last[kind] = line._replace(message=text), count + 1
    return [f"{_shown(line)} ({count} like this)" if count > 1 else _shown(line) for line, count in last.values()]
