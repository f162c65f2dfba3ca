"""The excerpts that a result shows: of the nodes' logs, of the applications' output, and of errors in responses."""

import re
from collections import deque
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from bench.checkers.logs import readable
from bench.core.analysis.errors import by_error, is_ordinary
from bench.core.evidence import Evidence, LogLine
from bench.core.text.phrases import error, without_middle
from bench.core.timeline import Started
from bench.core.verdict import CheckResult, Verdict
from bench.report.logs.panics import PANIC_WINDOW_S, STACK_LINES, around_panic, last_lines, lines_of_process
from bench.report.logs.ranking import NewLine, new_lines, roles_at, select, suspected_fault_s
from bench.report.logs.stored import read_log
from bench.runs.store import StoredRun

LINES = 18
"""The length of an excerpt without a panic."""
APPLICATION_LINES = 10
LATE_OUTPUT_S = 0.1
"""A line gets its time when the bench reads it, which can be this long after it was printed."""
MAX_LINE_CHARS = 200
LONG_ID = re.compile(r"\b([\da-f]{8})[\da-f]{12,}\b")
LONG_PATH = re.compile(r"(?<![\w/:])(?:/[^\s/]+){3,}((?:/[^\s/]+){2})")
TIMESTAMP = re.compile(r"\[?(\d{4}[-/]\d\d[-/]\d\d[T ]|\d\d \w{3} \d{4} )\d\d:\d\d:\d\d[\d.,:+Z-]*\]?\s+")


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
    """Return {heading: lines} with each application's last output before `result`.

    A repeated line appears once. Lines that are only similar are not merged, because their numbers may be the evidence.
    """
    until_s = _end_s(evidence, result)
    last = {name: deque[tuple[LogLine, int]](maxlen=APPLICATION_LINES) for name in evidence.applications}
    for line in log if last else ():
        if line.node in last and line.at_s <= until_s + LATE_OUTPUT_S:
            lines = last[line.node]
            first, count = lines.pop() if lines and lines[-1][0].message == line.message else (line, 0)
            lines.append((first, count + 1))
    return {
        f"the last lines of {name}": [
            _format(line) + (f" ({count} times)" if count > 1 else "") for line, count in lines
        ]
        for name, lines in last.items()
        if lines
    }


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
        return _crash_excerpt(log, evidence, result.nodes[0], until_s, limit)
    fault_s = suspected_fault_s(evidence, result, until_s)
    read_until_s = until_s + LATE_OUTPUT_S if until_s < evidence.end_s else until_s
    of_nodes = (line for line in log if line.node in nodes and line.at_s <= read_until_s)
    is_wrong_result = result is not None and result.verdict is Verdict.INVALID
    ranked = new_lines(of_nodes, evidence, fault_s, None if is_wrong_result else until_s)
    if not ranked:
        return Excerpt({})
    selected = select(ranked, roles_at(until_s, evidence, result), limit or LINES)
    shown = sorted(selected, key=lambda new: new.line.at_s)
    heading = "distinct log lines" if fault_s is None else f"new log lines since the fault at {fault_s:.4f}"
    if len(shown) < len(ranked):
        heading += f" ({len(shown)} of {len(ranked)}, the likeliest causes)"
    return Excerpt({heading: list(map(_with_count, shown))}, ranked[0].line.at_s, [new.line for new in shown])


def _crash_excerpt(log: Iterable[LogLine], evidence: Evidence, node: str, crashed_s: float, limit: int) -> Excerpt:
    last = last_lines(lines_of_process(log, node, crashed_s, evidence))
    if not last:
        return Excerpt({})
    heading = f"the log of {node} at its crash"
    if last[-1].at_s < crashed_s - PANIC_WINDOW_S:
        heading = f"the log of {node}, which ends {crashed_s - last[-1].at_s:.0f} s before its crash"
    rows = around_panic(lines_of_process(log, node, crashed_s, evidence), last, limit or STACK_LINES)
    formatted = [_format(line._replace(message=row)) for line, row in rows]
    return Excerpt({heading: formatted}, lines=[line for line, _ in rows])


def _with_count(new: NewLine) -> str:
    message = TIMESTAMP.sub("", readable(new.line.message).partition("\n")[0], count=1)
    message = _shortened(" ".join(message.split()))
    text = f"{new.line.at_s:9.4f}  {', '.join(new.nodes)}: {message}"
    if new.nodes.total() > 1:
        text += f" ({new.nodes.total()} like this)"
    return f"{text} (also after an earlier fault)" if new.is_repeat else text


def _shortened(message: str) -> str:
    """Fit `message` into `MAX_LINE_CHARS`. IDs and paths give way before words do."""
    if len(message) > MAX_LINE_CHARS:
        message = LONG_PATH.sub(r"...\1", LONG_ID.sub(r"\1...", message))
    return without_middle(message, MAX_LINE_CHARS)


def _format(line: LogLine) -> str:
    return f"{line.at_s:9.4f}  {line.message[:MAX_LINE_CHARS]}"
