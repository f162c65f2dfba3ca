"""The history of a run by key, which the checks of durability and sessions share."""

import bisect
import math
from collections import defaultdict
from collections.abc import Mapping
from typing import NamedTuple

from bench.checkers.fault_coverage import duplicated_writes
from bench.checkers.traces.clocks import drift_bounded_until_s
from bench.core.evidence import Evidence
from bench.core.operations import Operation, Outcome
from bench.core.timeline import Converged, Started, Stopped
from bench.workloads.key_value.log_order import inversions
from bench.workloads.key_value.requests import Freshness, Get, WriteRequest, split_by_key


class Effect(NamedTuple):
    """A change of one key that a write has made, or may have made."""

    write: Operation
    value: str | None
    """None for a deletion."""
    acknowledged: bool
    log_index: int | None = None


class KeyHistory:
    """The single-key operations on one key, in order of completion."""

    def __init__(self, key: str) -> None:
        self.key = key
        self.reads: list[Operation] = []
        """The successful reads."""
        self.writes: list[tuple[Operation, str | None]] = []
        """Every write with its value, even if it failed."""
        self.acknowledged: list[Effect] = []
        self.effects: dict[str | None, list[Effect]] = {}
        """The certain and possible effects, by value."""

    def add_write(self, write: Operation, value: str | None, *, duplicated: bool) -> None:
        self.writes.append((write, value))
        if write.ok:
            effect = Effect(write, value, acknowledged=True, log_index=write.modify_index)
            self.acknowledged.append(effect)
            self.effects.setdefault(value, []).append(effect)
        if write.outcome is Outcome.UNKNOWN or duplicated:
            self.effects.setdefault(value, []).append(Effect(write, value, acknowledged=False))

    def has_growing_indexes(self) -> bool:
        """Return whether later acknowledged writes have higher log indexes. A data loss can cause their reuse."""
        writes = [effect.write for effect in self.acknowledged if effect.log_index is not None]
        writes.sort(key=lambda write: (write.modify_index, -write.invoked_s))
        return not any(inversions(writes))


def key_histories(evidence: Evidence) -> Mapping[str, KeyHistory]:
    """Return each key's history. Cached on the evidence, because splitting costs as much as most checks."""
    return evidence.derive(_split_history)


def _split_history(evidence: Evidence) -> dict[str, KeyHistory]:
    duplicated = duplicated_writes(evidence)
    histories: dict[str, KeyHistory] = {}
    for operation in evidence.history:
        for part in split_by_key(operation):
            (key,) = part.request.objects
            if key not in histories:
                histories[key] = KeyHistory(key)
            if isinstance(part.request, WriteRequest):
                histories[key].add_write(part, part.request.items[0].value, duplicated=duplicated(part))
            elif part.ok:
                histories[key].reads.append(part)
    return histories


class Replicas:
    """The restarts, convergence and clock drift of a run's nodes, which decide how stale each read may be."""

    def __init__(self, evidence: Evidence) -> None:
        self._leases_until_s = drift_bounded_until_s(evidence)
        self._restarts_s: dict[str, list[float]] = defaultdict(list)
        self._converged: dict[str, list[Converged]] = defaultdict(list)
        for record in evidence.timeline:
            if isinstance(record, Started | Stopped):
                self._restarts_s[record.node].append(record.at_s)
            elif isinstance(record, Converged):
                for node in record.nodes:
                    self._converged[node].append(record)
        for times in self._restarts_s.values():
            times.sort()

    def incarnation(self, operation: Operation) -> tuple[str, int] | None:
        """Return (node, number) for the process that served the operation, or None if it restarted meanwhile."""
        restarts_s = self._restarts_s[operation.node]
        before = bisect.bisect_right(restarts_s, operation.invoked_s)
        after = bisect.bisect_right(restarts_s, operation.completed_s)
        return (operation.node, before) if before == after else None

    def is_linearizable(self, op: Operation) -> bool:
        """Return whether `op` is a linearizable read, or a lease read that completed while clock drift was bounded."""
        if not isinstance(op.request, Get) or op.request.freshness is Freshness.STALE:
            return False
        return op.request.freshness is Freshness.LINEARIZABLE or op.completed_s < self._leases_until_s

    def fresh_s(self, read: Operation) -> float:
        """Return the time up to which the read must reflect all acknowledged writes, or -infinity if it need not."""
        return read.invoked_s if self.is_linearizable(read) else self.converged_since(read)

    def converged_since(self, read: Operation) -> float:
        """Return the time up to which the read's node is known to have all acknowledged writes.

        Return -infinity if the node had not converged before the read, or has restarted since.
        """
        earlier = [converged for converged in self._converged[read.node] if converged.at_s <= read.invoked_s]
        if not earlier:
            return -math.inf
        last = earlier[-1]
        has_restarted = any(last.at_s <= at_s <= read.completed_s for at_s in self._restarts_s[read.node])
        return -math.inf if has_restarted else last.since_s
