"""Which writes a read must reflect.

A linearizable read reflects all writes that were acknowledged before it. A local read does so only up to a time at
which its node is known to have been up to date. There are two proofs of that: the bench has seen the node converge,
or the node has shown a later write for the settling time.
"""

import bisect
import itertools
import math
from collections import defaultdict
from functools import cached_property
from typing import NamedTuple

from bench.checkers.outages.liveness import settling_s
from bench.checkers.outages.service import Interval, gaps_between
from bench.checkers.traces.clocks import drift_bounded_until_s
from bench.core.analysis.backoff import backoff_periods
from bench.core.analysis.membership import Membership
from bench.core.analysis.other_clients import unrecorded_writes
from bench.core.analysis.periods import after_awake, cluster_fault_periods, down_periods
from bench.core.evidence import Evidence
from bench.core.operations import Access, Operation
from bench.core.timeline import BenchFroze, Converged, Ready, RecoveryBegan, ServiceMeasured, Started, Stopped
from bench.workloads.key_value.histories import key_histories
from bench.workloads.key_value.requests import Freshness, Get, split_by_key


class ShownWrite(NamedTuple):
    """A write whose value a local read has returned. From `settled_s` on, the node must reflect all earlier writes."""

    write: Operation
    read: Operation
    settled_s: float


class Replicas:
    """The restarts, convergence and clock drift of a run's nodes, which decide how stale each read may be."""

    def __init__(self, evidence: Evidence) -> None:
        self._evidence = evidence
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

        Return -infinity if the node had not converged before the read, has restarted since, or is an excluded replica.
        """
        if self.is_excluded(read):
            return -math.inf
        shown = self.shown_write(read)
        return shown.write.invoked_s if shown else self._seen_converged_s(read)

    def _seen_converged_s(self, read: Operation) -> float:
        earlier = [converged for converged in self._converged[read.node] if converged.at_s <= read.invoked_s]
        if not earlier:
            return -math.inf
        last = earlier[-1]
        has_restarted = any(last.at_s <= at_s <= read.completed_s for at_s in self._restarts_s[read.node])
        return -math.inf if has_restarted else last.since_s

    def is_excluded(self, read: Operation) -> bool:
        """Return whether the own copy of the read's node was allowed to differ, by declaration."""
        return read.invoked_s < self._excluded_until_s.get(read.node, -math.inf)

    @cached_property
    def _excluded_until_s(self) -> dict[str, float]:
        return Membership.of(self._evidence).excluded_until_s

    def shown_write(self, read: Operation) -> ShownWrite | None:
        """Return the newest write that binds the local `read`, or None if none proves more than a seen convergence."""
        if not self._is_in_calm_period(read):
            return None
        shown = self._shown_writes.get((self.incarnation(read), _function_of(read, self._evidence)), ())
        count = bisect.bisect_right(shown, read.invoked_s, key=lambda write: write.settled_s)
        if count and shown[count - 1].write.invoked_s > self._seen_converged_s(read):
            return shown[count - 1]
        return None

    def _is_in_calm_period(self, read: Operation) -> bool:
        count = bisect.bisect_right(self._calm_periods, (read.invoked_s, math.inf))
        return count > 0 and read.completed_s <= self._calm_periods[count - 1][1]

    @cached_property
    def _calm_periods(self) -> list[Interval]:
        """The times at which the cluster has had no fault, restart or admin request for the settling time.

        Empty unless each node should have a copy of all keys.
        """
        evidence = self._evidence
        if not _has_full_copies(evidence):
            return []
        periods = [*cluster_fault_periods(evidence), *down_periods(evidence), *backoff_periods(evidence.timeline)]
        disturbed = [(period.since_s, period.until_s + period.lingers_s) for period in periods]
        disturbed += [(start.at_s, start.at_s) for start in evidence.records(Started)]
        admin = (op for op in evidence.history if op.request.access is Access.ADMIN)
        disturbed += [(op.invoked_s, op.completed_s) for op in admin]
        return list(gaps_between(((since_s, self._settled_s(until_s)) for since_s, until_s in disturbed), 0.0))

    def _settled_s(self, since_s: float) -> float:
        return after_awake(self._evidence.records(BenchFroze), since_s, settling_s(self._evidence.settings))

    @cached_property
    def _shown_writes(self) -> dict[tuple[object, str], list[ShownWrite]]:
        """The ever newer writes that local reads have returned, by incarnation and client function.

        The functions are kept apart, because one of them may forward its reads to the leader. A value that was written
        twice counts from its earliest write. A value proves nothing if one of its writes has an unknown outcome: a
        deposed leader may show such a write, and later discard it.
        """
        evidence = self._evidence
        histories = key_histories(evidence)
        is_shared = unrecorded_writes(evidence).shared_patterns
        local_reads = (op for op in evidence.history if op.ok and op.request.access is Access.STALE_READ)
        found: dict[tuple[object, str], list[ShownWrite]] = defaultdict(list)
        for op in local_reads:
            incarnation = self.incarnation(op)
            for read in split_by_key(op) if incarnation else ():
                (key,) = read.request.objects
                effects = histories[key].effects.get(read.value, ())
                if read.value is None or not effects or is_shared(key):
                    continue
                if not all(effect.acknowledged for effect in effects):
                    continue
                write = min((effect.write for effect in effects), key=lambda write: write.invoked_s)
                shown = found[incarnation, op.request.function]
                is_newer = not shown or write.invoked_s > shown[-1].write.invoked_s
                if is_newer and write.invoked_s <= read.completed_s:
                    shown.append(ShownWrite(write, read, self._settled_s(read.completed_s)))
        return found


def _function_of(read: Operation, evidence: Evidence) -> str:
    """Return the client function that made the read, even if `read` is only one key's part of a batch read."""
    return evidence.derive(_functions).get((read.client, read.invoked_s), read.request.function)


def _functions(evidence: Evidence) -> dict[tuple[int, float], str]:
    local_reads = (op for op in evidence.history if op.request.access is Access.STALE_READ)
    return {(op.client, op.invoked_s): op.request.function for op in local_reads}


def _has_full_copies(evidence: Evidence) -> bool:
    """Return whether local reads should show all keys: the system has such reads, and one node orders all writes.

    A system with shards has no local reads. In one without a leader, a correct node may miss a write for good.
    """
    has_local_reads = any(
        itertools.chain(
            (ready.has_local_reads for ready in evidence.records(Ready)),
            ("local_reads" not in began.lacks for began in evidence.records(RecoveryBegan)),
        )
    )
    measured = (record for record in evidence.records(ServiceMeasured) if record.access == Access.WRITE)
    has_one_writer = evidence.guarantees.get("served_by") == "leader" or any(
        not record.followers_serve for record in measured
    )
    return has_local_reads and (has_one_writer or Membership.of(evidence).leader is not None)
