"""The lines of a run's log that bear on a finding: a panic with its stack, or what its nodes logged last."""

import re
from collections import deque
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from bench.checkers.logs import LogPatterns, readable
from bench.core.evidence import Evidence
from bench.core.timeline import Started
from bench.core.verdict import Finding, Verdict
from bench.runs.store import StoredRun

LINES, STACK_LINES, MAX_CHARS = 18, 24, 200
MAX_COMPARED = 5000
LIVE_LINE = re.compile(r"(?P<node>\S+) +(?P<at_s>\d+\.\d+) (?:INFO +log: ?)?(?P<text>.*)")
SIMULATED_LINE = re.compile(r" *(?P<at_s>\d+\.\d+) +(?P<node>\S+) +(?P<text>.*)")
FRAME_OR_RULE = re.compile(r"\s*at \S+\(.*\)|\W*")
NUMBER = re.compile(r"\b[\da-f]{8}[\da-f-]*\b|\d+")


class Line(NamedTuple):
    node: str
    at_s: float
    text: str

    def __str__(self) -> str:
        return f"{self.at_s:9.4f}  {self.text[:MAX_CHARS]}"


def log_excerpts(run: StoredRun, evidence: Evidence, finding: Finding | None) -> dict[str, list[str]]:
    """Return lines by their heading. They end at the finding, or else before the bench stops the nodes."""
    until_s = evidence.end_s if finding is None or finding.at_s is None else finding.at_s
    nodes, log = finding.nodes[:3] if finding and finding.nodes else run.manifest.plan.nodes, list(_parse(run))
    if finding and finding.verdict is Verdict.CRASH:
        starts_s = [0, *(it.at_s for it in evidence.records(Started) if it.node == nodes[0]), until_s + 1]
        since_s, next_s = max(it for it in starts_s if it <= until_s), min(it for it in starts_s if it > until_s)
        own = [it for it in log if it.node == nodes[0] and since_s <= it.at_s < next_s]
        return {f"the log of {nodes[0]} at its crash": _around_panic(own)} if own else {}
    each = {node: _distinct(it for it in log if it.node == node and it.at_s <= until_s) for node in nodes}
    count = max(4, LINES // len(nodes))
    return {f"the last distinct lines of {node}'s log": lines[-count:] for node, lines in each.items() if lines}


def _parse(run: StoredRun) -> Iterator[Line]:
    """Yield the lines. One without a prefix, as in a traceback, continues the previous one."""
    line = Line("", 0, "")
    for text in run.log_lines():
        found = SIMULATED_LINE.match(text) or LIVE_LINE.match(text)
        line = Line(found["node"], float(found["at_s"]), found["text"]) if found else line._replace(text=text)
        if line.text.strip():
            yield line


def _around_panic(lines: list[Line]) -> list[str]:
    """Return the first panic with a few lines before it and its stack, or else the last lines."""
    recent = (number for number, it in enumerate(lines) if it.at_s > lines[-1].at_s - 5)
    panics = (number for number in recent if (found := LogPatterns().search(lines[number].text)) and found.is_panic)
    first = next(panics, None)
    shown = lines[-LINES:] if first is None else lines[max(0, first - 3) : first + STACK_LINES]
    parts = [str(it._replace(text=part)) for it in shown for part in readable(it.text).expandtabs(4).splitlines()]
    return parts[-STACK_LINES:] if first is None else parts[:STACK_LINES]


def _distinct(lines: Iterable[Line]) -> list[str]:
    """Return the last line of each kind with the number of such lines. Their messages differ only in numbers."""
    last: dict[str, tuple[Line, int]] = {}
    for line in deque((it for it in lines if not FRAME_OR_RULE.fullmatch(it.text)), MAX_COMPARED):
        text = readable(line.text).partition("\n")[0]
        message = text.partition(" [")[0] if line.text.startswith("{") else text
        _, count = last.pop(kind := NUMBER.sub("", message), (line, 0))
        last[kind] = line._replace(text=text), count + 1
    return [f"{line}{f' ({count} like this)' * (count > 1)}" for line, count in last.values()]
