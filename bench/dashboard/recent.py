"""The last minute of a cluster that runs, as evidence and as a picture."""

from __future__ import annotations

import contextlib
import mmap
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

import msgspec

from bench.core.cluster import Cluster
from bench.core.evidence import Evidence, Record
from bench.core.history import joined

LONG_S = 60.0
TAIL_BYTES = 4 * 1024 * 1024
"""No more is read of a trace at once, however long nobody has read it."""
LASTING = ("start", "term", "role", "stop")
"""What a minute is not understood without, however long ago it was."""
UNSEEN = ("lease", "applied")
"""Most of what a trace has, and in no picture."""

_record: Any = msgspec.json.Decoder(dict[str, Any]).decode


class Recent:
    """What `cluster` and the `traces` of its nodes have of the last minute. For one reader at a time."""

    def __init__(self, cluster: Cluster, traces: Mapping[str, Path]) -> None:
        self._cluster = cluster
        self._traces = {node: _Trace(file) for node, file in traces.items()}

    def picture(self) -> str:
        """It, on one axis of time."""
        # Only now: a cluster is up sooner without these imports.
        from bench.report.axis import axis_of
        from bench.report.drawing import svg

        now_s = self._cluster.now_s
        axis = axis_of(self.evidence(), self._cluster.nodes, from_s=max(0.0, now_s - LONG_S), now_s=now_s)
        return svg(axis)

    def evidence(self) -> Evidence:
        cluster = self._cluster
        since_s = cluster.now_s - LONG_S
        history = cluster.history
        return Evidence(
            history=tuple(joined([*history.completed_since(since_s), *history.under_way()])),
            traces={node: trace.since(since_s) for node, trace in self._traces.items()},
            timeline=tuple(cluster.timeline),
            settings=cluster.plan.settings,
        )


class _Trace:
    """A node's trace, of which each line is read once."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self._read_bytes = 0
        self._records: list[Record] = []

    def since(self, at_s: float) -> tuple[Record, ...]:
        """What it says from then on, and what has lasted since before."""
        self._records += [record for record in _records(self._new_lines()) if record["event"] not in UNSEEN]
        self._records = [record for record in self._records if record["at_s"] >= at_s or record["event"] in LASTING]
        return tuple(self._records)

    def _new_lines(self) -> list[bytes]:
        """Those that were added and are whole. Of too many the last, and before them the last of what lasts."""
        if not self._file.exists() or self._file.stat().st_size == self._read_bytes:
            return []
        with self._file.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as trace:
            former, self._read_bytes = self._read_bytes, trace.rfind(b"\n") + 1
            first = max(former, trace.rfind(b"\n", 0, max(0, self._read_bytes - TAIL_BYTES)) + 1)
            skipped = sorted(trace.rfind(f'"event":"{event}"'.encode(), former, first) for event in LASTING)
            lines = [trace[trace.rfind(b"\n", 0, at) + 1 : trace.find(b"\n", at)] for at in skipped if at >= 0]
            return lines + trace[first : self._read_bytes].splitlines()


def _records(lines: Iterable[bytes]) -> Iterator[Record]:
    """Without what a node did not finish writing because it was killed."""
    for line in lines:
        with contextlib.suppress(msgspec.MsgspecError):
            yield _record(line)
