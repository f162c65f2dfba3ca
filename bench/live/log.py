"""The merged log of all nodes, with times relative to the start of the run, and the search for errors in it."""

from __future__ import annotations

import logging
import re
from pathlib import Path

from bench.checkers.logs import MEMORY_BUGS, LogPatterns
from bench.core.backend import Backend
from bench.core.timeline import FaultBegan, LoggedError, select
from bench.core.verdict import Verdict
from bench.systems.log_format import RunFormatter
from faults.unpatched import time

LAST_LINES = 5
REPEAT_S = 0.1
MAX_MESSAGES = 10
"""The limit of distinct errors of one node and kind within `REPEAT_S`. Further ones would get the same verdict."""


class ErrorScanner:
    """Finds errors in the nodes' log lines, and records them in the backend's timeline.

    A message that means UNKNOWN is routine if its node logs it before the first fault, such as a warning at each start.
    With `suggests`, records have the pattern that would silence the line.
    """

    def __init__(self, patterns: LogPatterns, backend: Backend, *, suggests: bool) -> None:
        self._patterns, self._backend, self._suggests = patterns, backend, suggests
        self._routine: set[tuple[str, str]] = set()
        self._recent: dict[tuple[str, bool, bool], dict[str, float]] = {}
        """For each node and kind of error, the times of the messages that were just recorded."""

    def scan(self, node: str, line: str) -> None:
        """Record the line if it reports an error, unless it is a repetition or part of a flood."""
        found = self._patterns.search(line)
        if found is None or (found.verdict is Verdict.UNKNOWN and self._is_routine(node, found.message)):
            return
        now_s, is_violation = self._backend.now_s, found.verdict is Verdict.INVALID
        is_memory_bug = re.search(MEMORY_BUGS, found.excerpt) is not None
        kind = node, is_violation, is_memory_bug
        recent = {message: at_s for message, at_s in self._recent.get(kind, {}).items() if now_s - at_s < REPEAT_S}
        self._recent[kind] = recent
        if found.message not in recent and len(recent) < MAX_MESSAGES:
            recent[found.message] = now_s
            ignore = found.ignore if self._suggests else ""
            self._backend.record(LoggedError(now_s, node, found.excerpt, is_violation, is_memory_bug, ignore))

    def _is_routine(self, node: str, message: str) -> bool:
        if (node, message) not in self._routine and not any(select(self._backend.timeline, FaultBegan)):
            self._routine.add((node, message))
        return (node, message) in self._routine


def merged_log_handler(file: Path, zero_s: float) -> logging.Handler:
    """Return the handler for the merged log. Its records need a `node` attribute."""
    stream = logging.FileHandler(file)
    stream.setFormatter(RunFormatter(zero_s, prefix="%(node)-4s "))
    return stream


def last_lines(output: str) -> str:
    """Return the end of a program's output, which usually shows why it exited."""
    return "\n  ".join(output.splitlines()[-LAST_LINES:]) or "nothing"


def log_warning(stream: logging.Handler, message: str) -> None:
    """Write a warning from the bench to the merged log."""
    record = logging.LogRecord("bench", logging.WARNING, __file__, 0, message, None, None)
    record.node, record.created = "-", time.time()
    stream.handle(record)
