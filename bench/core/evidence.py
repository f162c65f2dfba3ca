"""The recorded data of a run, which is the input of the checkers."""

import itertools
import math
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Any, NamedTuple, Self, TypeVar, cast

import msgspec

from bench.core.case import Settings
from bench.core.expected import Expected
from bench.core.operations import NO_RESPONSE, Operation
from bench.core.timeline import ApplicationStarted, R, Ready, Record, ScenarioEnded, select
from faults.errors import UserError

T = TypeVar("T")
TraceRecord = Mapping[str, Any]
"""One line of the trace that a node writes itself: `at_s`, `event` and the event's own fields."""


class LogLine(NamedTuple):
    """A line of a run's merged log. Reports show these, but no check reads them."""

    node: str
    at_s: float
    message: str


@dataclass(frozen=True)
class Evidence:
    """Everything that a run has recorded: its history, its timeline and the nodes' traces.

    A check is a pure function from the evidence to a `CheckResult`, so it can run again on a stored run. All times are
    seconds since the start of the run, on one monotonic clock.

    Example::

        def some_write_succeeds(evidence: Evidence) -> CheckResult:
            writes = [op for op in evidence.history if op.ok and op.request.access is Access.WRITE]
            verdict = Verdict.VALID if writes else Verdict.UNKNOWN
            return CheckResult("some_write_succeeds", verdict, f"{len(writes)} writes were acknowledged")
    """

    history: tuple[Operation, ...]
    """Client operations in order of completion, then those still in flight. The retries of each write are merged."""
    traces: Mapping[str, tuple[TraceRecord, ...]]
    """Each node's own trace, over all its incarnations, in the order written. Most systems write none."""
    timeline: tuple[Record, ...]
    """The bench's actions and observations, such as faults, kills and status reports."""
    settings: Settings = field(default_factory=Settings)
    guarantees: Mapping[str, str] = field(default_factory=dict)
    """The system's claims, such as ``{"isolation": "serializable"}``. docs/reference/contract.md has all claims."""
    expected: tuple[Expected, ...] = ()
    """The exits, log lines and outages that are by design."""
    spares: tuple[str, ...] = ()
    """The nodes that were not members at the start."""
    system_timeout_scale: float = 1.0
    """The timeout scale of the system config, which the run may override in `settings`."""

    def records(self, kind: type[R]) -> Iterator[R]:
        """Yield the timeline's records that are instances of `kind`, such as `FaultBegan` or `Status`, in order.

        Raises UserError unless `kind` is a subclass of `Record`.
        """
        if kind not in self._derived:
            if not (isinstance(kind, type) and issubclass(kind, Record)):
                advice = "pass one class of the timeline, such as FaultBegan or Status"
                raise UserError(f"cannot select records by {getattr(kind, '__name__', repr(kind))}: {advice}")
            self._derived[kind] = list(select(self.timeline, kind))
        return iter(self._derived[kind])

    def derive(self, function: Callable[[Self], T]) -> T:
        """Return ``function(self)``, cached for this evidence."""
        if function not in self._derived:
            self._derived[function] = function(self)
        return cast(T, self._derived[function])

    @cached_property
    def _derived(self) -> dict[object, Any]:
        return {}

    def until(self, at_s: float) -> Self:
        """Return a copy of the evidence, truncated as if the run had ended at `at_s`.

        Later records are left out. A request that was in flight at `at_s` has the outcome UNKNOWN.
        """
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
    def applications(self) -> tuple[str, ...]:
        """The names of the programs from `Cluster.spawn`, in the order of their first starts."""
        return tuple(dict.fromkeys(start.node for start in self.records(ApplicationStarted)))

    @cached_property
    def restart_s(self) -> float:
        """The seconds that a restarted node may take to come up, before its silence counts towards an outage."""
        return max((ready.restart_s for ready in self.records(Ready)), default=0.0)

    @cached_property
    def end_s(self) -> float:
        """The time at which the scenario ended, or else the time of the last evidence."""
        end = next(self.records(ScenarioEnded), None)
        if end is not None:
            return end.at_s
        recorded = (record.at_s for record in self.timeline)
        traced = (trace[-1]["at_s"] for trace in self.traces.values() if trace)
        completed = (operation.completed_s for operation in self.history if math.isfinite(operation.completed_s))
        return max(itertools.chain(recorded, traced, completed), default=0.0)
