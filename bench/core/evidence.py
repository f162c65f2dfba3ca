"""What a run leaves behind for the checkers: values only, whether taken from the run or read back from the store."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, NamedTuple

from bench.core.case import Settings
from bench.core.operations import Operation, key_by_key

ERROR = "error"
"""The event of the timeline that an error in the story ends the blocks of faults, which are in force until then."""
SCENARIO_END = "scenario_end"
"""The event of the timeline that ends the story; what the bench does later is no part of it."""
FAILURE = "bench_failure"
"""The event of the timeline that something has failed which the bench provides: the `detail` says what."""
STATUS = "said"
"""The event of the timeline that has what a `node` said of itself (`ReportedStatus`), having been asked at
`since_s`."""

UNKNOWN_ROLE = "Unknown"
"""The role of a node that does not report any."""

STATE_DIGEST = "held"
"""The event of the timeline that has the `digest` of what a `node` held when it had applied all up to `index`; noted
where nodes can tell it of a state that is past."""

PORT_TAKEN = "port_taken"
"""The event of the timeline that a `node` was started while another program (`detail`) listened on its port."""

LAUNCHED = "launched"
"""The event of a trace that the bench writes for a node that has none of its own, when it starts the node."""
STARTS = ("start", LAUNCHED)
"""The events of a trace with which a life of the node begins."""


class ReportedStatus(NamedTuple):
    """What a node says of itself, as far as it is noted."""

    role: str
    term: int | None
    """None if it is unknown."""
    applied_index: int
    """Up to there it has applied the log."""
    digest: str
    """Of what it has applied; empty if it does not say."""
    voters: tuple[str, ...]
    """In its configuration."""
    others: tuple[str, ...]
    """Members that do not vote yet."""


Record = Mapping[str, Any]
"""One line of a node's trace or of the bench's timeline: `at_s`, `event` and the event's own fields."""


@dataclass(frozen=True)
class Evidence:
    """Everything on one monotonic clock, in seconds."""

    history: tuple[Operation, ...]
    """What clients asked and were told, the tries of a write as one (`bench.core.history`)."""
    traces: Mapping[str, tuple[Record, ...]]
    """Each node's own trace, over all its incarnations, in the order written."""
    timeline: tuple[Record, ...]
    """What the bench did: kill, pause, resume, restart (with `node`), faults begun and healed."""
    settings: Settings = field(default_factory=Settings)
    """What the nodes were told before they started."""
    leases: bool = True
    """Whether a leader of theirs ceases to lead before another one may."""

    @cached_property
    def parts(self) -> tuple[Operation, ...]:
        """The history key by key. Several checks take it so, and to take it apart costs as much as most of them."""
        return tuple(part for operation in self.history for part in key_by_key(operation))
