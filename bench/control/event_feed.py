"""Recent node log lines and bench actions, merged into one feed."""

import itertools
import os
import re
from collections import deque
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from bench.checkers.logs import readable
from bench.core.text.events import of_timeline
from bench.core.timeline import FaultBegan, Record, Timeline
from faults import locks

LINE = re.compile(r"(\S+) +(\d+\.\d+) ([A-Z]+) +\S+: (.*)")
"""The first line of a `bench.backends.live.log` record: node, time, level, message."""
DEFAULT_LEVEL = "INFO"
"""The level that an event's message leaves out."""
MAX_EVENTS = 300
TAIL_BYTES = 64 * 1024
"""Maximum number of bytes read from the end of the log at once."""


class FeedEvent(NamedTuple):
    number: int
    """Position in the feed, starting at 1."""
    at_s: float
    source: str
    message: str


class EventFeed:
    """The most recent events of `log` and the growing `timeline`, read incrementally on demand. Thread-safe."""

    def __init__(self, log: Path, timeline: Timeline) -> None:
        self._log = log
        self._read_bytes = 0
        self._unread: deque[Record] = deque(maxlen=MAX_EVENTS)
        self._faults: dict[int, FaultBegan] = {}
        self._events: deque[FeedEvent] = deque(maxlen=MAX_EVENTS)
        self._numbers = itertools.count(1)
        self._lock = locks.Lock()
        timeline.listeners.append(self._on_record)  # First, because a test may begin a fault meanwhile.
        for record in timeline:
            self._on_record(record)

    def _on_record(self, record: Record) -> None:
        if isinstance(record, FaultBegan):
            self._faults[record.number] = record
        self._unread.append(record)

    def after(self, number: int) -> list[FeedEvent]:
        with self._lock:
            new = sorted([*self._read_timeline(), *self._read_log()])
            self._events.extend(FeedEvent(next(self._numbers), *fields) for fields in new)
            return [event for event in self._events if event.number > number]

    def _read_timeline(self) -> Iterator[tuple[float, str, str]]:
        records = [self._unread.popleft() for _ in range(len(self._unread))]
        for event in of_timeline(records, self._faults.copy()):
            yield event.at_s, ",".join(event.who), event.predicate

    def _read_log(self) -> Iterator[tuple[float, str, str]]:
        with self._log.open("rb") as log:
            size = log.seek(0, os.SEEK_END)
            log.seek(max(self._read_bytes, size - TAIL_BYTES))
            new = log.read()
            # Leave an incomplete last line for the next read.
            complete = new[: new.rfind(b"\n") + 1]
            self._read_bytes = log.tell() - len(new) + len(complete)
        for line in complete.decode(errors="replace").splitlines():
            if match := LINE.fullmatch(line):
                node, at_s, level, raw = match.groups()
                message = readable(raw).partition("\n")[0] or raw
                yield float(at_s), node, message if level == DEFAULT_LEVEL else f"{level}: {message}"
