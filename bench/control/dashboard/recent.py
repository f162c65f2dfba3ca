"""The dashboard's timeline of the last minute, drawn from a running cluster's history and node traces."""

import contextlib
import mmap
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Any

import msgspec

from bench.cluster.cluster import Cluster
from bench.core.evidence import Evidence, TraceRecord
from bench.core.history import merge_retries
from bench.core.timeline import Record, ScenarioEnded

WINDOW_S = 60.0
TAIL_BYTES = 4 * 1024 * 1024
"""Maximum number of bytes parsed from the end of a trace at once."""
STATE_EVENTS = ("start", "term", "role", "stop")
"""Events that determine a node's state at the start of the window. The latest of each is kept, however old."""
IGNORED_EVENTS = ("lease", "applied")
"""Frequent events that the timeline does not show."""

_decode: Any = msgspec.json.Decoder(dict[str, Any]).decode


class RecentActivity:
    """The last minute of a cluster's history and node traces. Not thread-safe.

    `timeline` returns the records to draw, by default those of the cluster.
    """

    def __init__(
        self, cluster: Cluster, traces: Mapping[str, Path], timeline: Callable[[], Iterable[Record]] | None = None
    ) -> None:
        self._cluster = cluster
        self._timeline = timeline or cluster.timeline.copy
        self._traces = {node: _Trace(file) for node, file in traces.items()}

    def picture(self) -> str:
        """Return the timeline as SVG."""
        # Imported late so that clusters start faster.
        from bench.report.timeline.chart import chart_of
        from bench.report.timeline.drawing import svg

        now_s = self._cluster.now_s
        chart = chart_of(self.evidence(), self._cluster.nodes, from_s=max(0.0, now_s - WINDOW_S), now_s=now_s)
        return svg(chart)

    def evidence(self) -> Evidence:
        cluster = self._cluster
        since_s = cluster.now_s - WINDOW_S
        history = cluster.history
        return Evidence(
            history=tuple(merge_retries([*history.completed_since(since_s), *history.in_flight()])),
            traces={node: trace.since(since_s) for node, trace in self._traces.items()},
            # Without an end, an outage would seem to stop at the last response.
            timeline=(*self._timeline(), ScenarioEnded(cluster.now_s)),
            settings=cluster.plan.settings,
        )


class _Trace:
    def __init__(self, file: Path) -> None:
        self._file = file
        self._read_bytes = 0
        self._records: list[TraceRecord] = []

    def since(self, at_s: float) -> tuple[TraceRecord, ...]:
        """Return the records since `at_s`, preceded by the latest older record of each type in `STATE_EVENTS`."""
        for line in self._new_lines():
            with contextlib.suppress(msgspec.MsgspecError):  # A kill can truncate a line.
                record = _decode(line)
                if record["event"] not in IGNORED_EVENTS:
                    self._records.append(record)
        earlier = (record for record in self._records if record["at_s"] < at_s and record["event"] in STATE_EVENTS)
        last = {record["event"]: record for record in earlier}
        self._records = [
            record for record in self._records if record["at_s"] >= at_s or record is last.get(record["event"])
        ]
        return tuple(self._records)

    def _new_lines(self) -> list[bytes]:
        """Return the new complete lines. Of a long backlog, keep the end and the last earlier start/term/role/stop."""
        if not self._file.exists() or self._file.stat().st_size == self._read_bytes:
            return []
        with self._file.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as trace:
            start = self._read_bytes
            end = _start_of_line(trace, len(trace))
            self._read_bytes = end
            tail = max(start, _start_of_line(trace, max(0, end - TAIL_BYTES)))
            return _latest_state_lines(trace, start, tail) + trace[tail:end].splitlines()


def _latest_state_lines(trace: mmap.mmap, start: int, end: int) -> list[bytes]:
    offsets = [trace.rfind(f'"event":"{event}"'.encode(), start, end) for event in STATE_EVENTS]
    found = sorted(offset for offset in offsets if offset >= 0)
    return [trace[_start_of_line(trace, offset) : trace.find(b"\n", offset)] for offset in found]


def _start_of_line(trace: mmap.mmap, offset: int) -> int:
    return trace.rfind(b"\n", 0, offset) + 1
