"""What happened lately, in one order: what nodes log, and what the bench does to them."""

from __future__ import annotations

import itertools
import os
import re
import threading
from collections import deque
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from bench.core.events import actions
from bench.core.evidence import Record

LINE = re.compile(r"(\S+) +(\d+\.\d+) ([A-Z]+) +\S+: (.*)")
"""The first line of a record in the log (`bench.live.log`): who, when, how grave, what."""
USUAL = "INFO"
MOST = 300
"""So many are remembered."""
TAIL_BYTES = 64 * 1024
"""No more is read of a log, however much it has grown."""


class Numbered(NamedTuple):
    number: int
    """From 1, in the order in which it was heard of."""
    at_s: float
    who: str
    what: str


class EventFeed:
    """The last of them. `done` is the bench's own timeline, to which it appends. Any thread may ask; nothing is read
    until somebody does, and then only what is new."""

    def __init__(self, log: Path, done: Sequence[Record]) -> None:
        self._log = log
        self._read_bytes = 0
        self._done = done
        self._read_done = 0
        self._heard: deque[Numbered] = deque(maxlen=MOST)
        self._numbers = itertools.count(1)
        self._lock = threading.Lock()

    def after(self, number: int) -> list[Numbered]:
        """Those that came after the one of this number."""
        with self._lock:
            new = sorted([*self._by_the_bench(), *self._by_nodes()])
            self._heard.extend(Numbered(next(self._numbers), *happening) for happening in new)
            return [one for one in self._heard if one.number > number]

    def _by_the_bench(self) -> Iterator[tuple[float, str, str]]:
        first, self._read_done = self._read_done, len(self._done)
        for event in actions(self._done[max(first, self._read_done - MOST) : self._read_done]):
            yield event.at_s, event.who[0], event.did

    def _by_nodes(self) -> Iterator[tuple[float, str, str]]:
        with self._log.open("rb") as log:
            log.seek(max(self._read_bytes, log.seek(0, os.SEEK_END) - TAIL_BYTES))
            new = log.read()
            # A line that is being written is read when it is whole.
            whole = new[: new.rfind(b"\n") + 1]
            self._read_bytes = log.tell() - len(new) + len(whole)
        for found in filter(None, map(LINE.fullmatch, whole.decode(errors="replace").splitlines())):
            who, at_s, level, what = found.groups()
            yield float(at_s), who, what if level == USUAL else f"{level}: {what}"
