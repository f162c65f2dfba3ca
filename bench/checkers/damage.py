"""Find the writes that a correct cluster may lose after damage to one node's file.

A node cannot tell damage at the end of its log from a write that a crash interrupted, so it may silently drop entries
that it had acknowledged. If it then votes, it can elect a leader that lacks them. That leader must have been behind
when the damage happened, and must still be behind when the node returns. Nothing else about the damage is excused.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterator, Mapping

import msgspec

from bench.core.evidence import Evidence
from bench.core.operations import Access, Operation, Outcome
from bench.core.periods import disturbances
from bench.core.timeline import FileDamaged, Started

LAG_S = 1.0
"""The time, times the patience, by which a healthy follower may be behind."""
CATCH_UP_S = 5.0
"""The time, times the patience, for which a follower may stay behind after a fault."""


def objects_at_risk(evidence: Evidence, damage: FileDamaged) -> set[str]:
    """Return the objects, such as keys, with a write that may have been on no majority without the damaged node.

    There are none if the other nodes committed a write before that node returned, because they then had all earlier
    ones. There are also none once a read has returned a value that no client wrote, which no lost entry explains.
    """
    starts_s = (it.at_s for it in evidence.records(Started) if it.node == damage.node and it.at_s >= damage.at_s)
    returned_s = min(starts_s, default=math.inf)
    writes = [op for op in evidence.history if op.request.access is Access.WRITE]
    if math.isinf(returned_s) or any(
        op.ok and damage.at_s <= op.invoked_s and op.completed_s <= returned_s for op in writes
    ):
        return set()
    written = {None, *(text for write in writes for text in _texts(write.request.arguments))}
    last_read: dict[str, dict[str, str | None]] = defaultdict(dict)
    """The last value read, indexed by object and then by undamaged node."""
    for read in (
        op for op in evidence.history if op.ok and op.request.access in (Access.FRESH_READ, Access.STALE_READ)
    ):
        for name, value in _values(read).items():
            if value not in written:
                return set()
            if read.invoked_s >= returned_s and read.node != damage.node:
                last_read[name][read.node] = value

    def has_survived(write: Operation, name: str) -> bool:
        return bool(last_read[name]) and {*last_read[name].values()} <= {*_texts(write.request.arguments)}

    since_s = _behind_since_s(evidence, damage)
    recent = (op for op in writes if op.invoked_s <= returned_s and _may_commit_after(op, since_s))
    return {name for write in recent for name in write.request.objects or [""] if not has_survived(write, name)}


def _may_commit_after(write: Operation, since_s: float) -> bool:
    return write.outcome is Outcome.UNKNOWN or (write.ok and write.completed_s >= since_s)


def _behind_since_s(evidence: Evidence, damage: FileDamaged) -> float:
    """Return the time from which another node may have missed writes, and not caught up before the damage."""
    patience = evidence.settings.patience
    own_s = [it.since_s for it in disturbances(evidence) if it.target == damage.node and it.fault is None]
    since_s = max((at_s for at_s in own_s if at_s <= damage.at_s), default=damage.at_s)
    for period in sorted(disturbances(evidence), key=lambda period: -period.until_s):
        if period.target != damage.node and period.until_s + CATCH_UP_S * patience >= since_s:
            since_s = min(since_s, period.since_s)
    return since_s - LAG_S * patience


def _values(read: Operation) -> Mapping[str, str | None]:
    """Return the text that the read found in each of its objects, or None."""
    values = {
        name: read.values.get(name) if isinstance(read.value, Mapping) else read.value for name in read.request.objects
    }
    return {name: value if isinstance(value, str) else None for name, value in values.items()}


def _texts(value: object) -> Iterator[str]:
    """Yield all strings within a request's arguments."""
    if isinstance(value, str):
        yield value
    elif isinstance(value, tuple | list | msgspec.Struct):
        for part in msgspec.structs.astuple(value) if isinstance(value, msgspec.Struct) else value:
            yield from _texts(part)
