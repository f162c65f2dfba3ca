"""The merged log of all nodes, with times relative to the start of the run, and the search for errors in it."""

from __future__ import annotations

import logging
import re
from collections.abc import Callable
from pathlib import Path

from bench.checkers.logs import MEMORY_BUGS, LogPatterns
from bench.core.evidence import LOG_ERROR
from bench.core.verdict import Verdict
from bench.systems.log_format import RunFormatter
from faults.unpatched import time

LAST_LINES = 5


class ErrorScanner:
    """Finds errors in the nodes' log lines, and passes them to `note` as timeline events.

    A message that means UNKNOWN is routine if its node logs it before the first fault, such as a warning at each start.
    With `suggests`, events have the pattern that would silence the line.
    """

    def __init__(
        self, patterns: LogPatterns, note: Callable[..., None], has_had_fault: Callable[[], bool], *, suggests: bool
    ) -> None:
        self._patterns, self._note, self._has_had_fault, self._suggests = patterns, note, has_had_fault, suggests
        self._routine: set[tuple[str, str]] = set()
        self._noted: dict[str, set[tuple[Verdict, bool]]] = {}

    def scan(self, node: str, line: str) -> None:
        """Note the line if it is the node's first error of its kind since `reset`."""
        found = self._patterns.search(line)
        if found is None:
            return
        kind = found.verdict, re.search(MEMORY_BUGS, found.excerpt) is not None
        noted = self._noted.setdefault(node, set())
        if kind in noted or (found.verdict is Verdict.UNKNOWN and self._is_routine(node, found.message)):
            return
        noted.add(kind)
        ignore = found.ignore if self._suggests else ""
        self._note(LOG_ERROR, node=node, line=found.excerpt, verdict=found.verdict, ignore=ignore)

    def reset(self, node: str) -> None:
        """Note the node's next errors again, because the excuse for its earlier ones may have ended."""
        self._noted.pop(node, None)

    def _is_routine(self, node: str, message: str) -> bool:
        if (node, message) not in self._routine and not self._has_had_fault():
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
