"""The recorded data of a run, which is the input of the checkers."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from bench.core.case import Settings
from bench.core.operations import Operation

ERROR = "error"
"""Timeline event: the scenario raised an exception, which heals the faults of its open ``with`` blocks."""
SCENARIO_END = "scenario_end"
"""Timeline event: the scenario ended. Later events belong to the bench's own checks and cleanup."""
FAILURE = "bench_failure"
"""Timeline event: a component of the bench failed, as described in `detail`."""
STATUS = "status"
"""Timeline event: the `ReportedStatus` of a `node`, requested at `since_s`."""

UNKNOWN_ROLE = "Unknown"
"""Placeholder for a node that does not report its role."""

STATE_DIGEST = "state_digest"
"""Timeline event: the state `digest` of a `node` at log `index`, for systems that can hash a past state."""

PORT_TAKEN = "port_taken"
"""Timeline event: a `node` was started while another program (`detail`) listened on its port."""

STARVED = "starved"
"""Timeline event: since `since_s`, a `node` mostly waited for a core and hardly ran."""

NEEDS_OPERATOR = "needs_operator"
"""Timeline event: a `node` logged a `line` by which it announces that it may not recover by itself."""

LOG_ERROR = "log_error"
"""Timeline event: a `node` logged a `line` that means `verdict`. The pattern `ignore` would silence it."""

LAUNCHED = "launched"
"""Trace event that the bench writes when it starts a node that does not trace."""
STARTS = ("start", LAUNCHED)
"""Trace events that begin an incarnation."""


class ReportedStatus(NamedTuple):
    """The part of a node's status that the timeline records."""

    role: str
    term: int | None
    applied_index: int
    digest: str
    """Digest of the applied log; empty if not reported."""
    voters: tuple[str, ...]
    others: tuple[str, ...]
    """Learners."""


Record = Mapping[str, Any]
"""One line of a node's trace or of the bench's timeline: `at_s`, `event` and the event's own fields."""


@dataclass(frozen=True)
class Evidence:
    """The history, traces and timeline of a run. All times are seconds on one monotonic clock."""

    history: tuple[Operation, ...]
    """Client operations, with the retries of each write merged."""
    traces: Mapping[str, tuple[Record, ...]]
    """Each node's own trace, over all its incarnations, in the order written."""
    timeline: tuple[Record, ...]
    """The bench's actions and observations, such as kills, restarts and link faults."""
    settings: Settings = field(default_factory=Settings)
    leases: bool = True
    """Whether a leader steps down before another can be elected."""
