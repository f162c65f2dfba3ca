"""The recorded data of a run, which is the input of the checkers."""

import itertools
import math
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Any, Self

import msgspec

from bench.core.case import Settings
from bench.core.expected import Expected
from bench.core.operations import NO_RESPONSE, Operation
from bench.core.timeline import R, Ready, Record, ScenarioEnded, select

TraceRecord = Mapping[str, Any]
"""One line of the trace that a node writes itself: `at_s`, `event` and the event's own fields."""
BUNDLED_GUARANTEES: Mapping[str, str] = {"deletes": "strict", "monotonic_reads": "all"}
"""The claims of the bundled node. docs/contract.md explains them."""


@dataclass(frozen=True)
class Evidence:
    """The history, traces and timeline of a run. All times are seconds on one monotonic clock."""

    history: tuple[Operation, ...]
    """Client operations, with the retries of each write merged."""
    traces: Mapping[str, tuple[TraceRecord, ...]]
    """Each node's own trace, over all its incarnations, in the order written. Third-party nodes have none."""
    timeline: tuple[Record, ...]
    """The bench's actions and observations, such as faults, kills and status reports."""
    settings: Settings = field(default_factory=Settings)
    leases: bool = True
    """Whether a leader steps down before another can be elected."""
    guarantees: Mapping[str, str] = field(default_factory=lambda: BUNDLED_GUARANTEES)
    """What the system claims, such as ``{"isolation": "serializable"}``."""
    expected: tuple[Expected, ...] | None = None
    """The events that are by design. None for the bundled node, which has no description."""
    spares: tuple[str, ...] = ()
    """The nodes that were no members at the start."""

    def records(self, kind: type[R]) -> Iterator[R]:
        """Yield the timeline's records of one class of `bench.core.timeline`."""
        return select(self.timeline, kind)

    def until(self, at_s: float) -> Self:
        """Return the evidence as it was at this time, with the requests that were then in flight as such."""
        history = []
        for op in self.history:
            if op.completed_s <= at_s:
                history.append(op)
            elif op.invoked_s <= at_s:
                history.append(msgspec.structs.replace(op, response=NO_RESPONSE, completed_s=math.inf))
        traces = {
            node: tuple(itertools.takewhile(lambda record: record["at_s"] <= at_s, trace))
            for node, trace in self.traces.items()
        }
        timeline = [record for record in self.timeline if record.at_s <= at_s]
        return replace(self, history=tuple(history), traces=traces, timeline=(*timeline, ScenarioEnded(at_s)))

    @cached_property
    def restart_s(self) -> float:
        """The seconds that a restarted node gets before any deadline applies."""
        return next((ready.restart_s for ready in self.records(Ready)), 0.0)

    @cached_property
    def end_s(self) -> float:
        """The time at which the scenario ended, or else the time of the last evidence."""
        for end in self.records(ScenarioEnded):
            return end.at_s
        traced = (trace[-1]["at_s"] for trace in self.traces.values() if trace)
        completed = (operation.completed_s for operation in self.history if math.isfinite(operation.completed_s))
        return max(itertools.chain((record.at_s for record in self.timeline), traced, completed), default=0.0)
