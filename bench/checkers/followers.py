"""Whether the followers of a system serve a kind of request. If they do, a member that refuses it is out of service."""

import itertools
import math
from collections import defaultdict
from collections.abc import Iterator, Sequence

from bench.core.evidence import Evidence
from bench.core.operations import Access, Operation
from bench.core.timeline import FaultBegan, RecoveryFinished, Started, Status, Stopped

CONCURRENT_S = 0.25
"""Two nodes that serve one object within this time count as serving concurrently. A failover takes longer."""
STARTUP_CHANGES_PER_NODE = 2
"""In a new cluster, followers count as serving only if the serving node changed this many times per node.

Fewer changes may be elections, because a new cluster can change its leader more than once.
"""


def followers_serve(refused: Operation, evidence: Evidence, healed_s: float) -> bool:
    """Return whether followers normally serve requests like `refused`, in which case the refusal is not by design.

    The system config's `served_by` decides. Without it, the history of nodes with the same configured role does, but
    only before the first fault and in the recovery phases, of which the last began at `healed_s`. In between, a node
    may have led without a status showing it.
    """
    if served_by := evidence.guarantees.get("served_by"):
        return served_by == "all"
    request = refused.request
    is_local_read = request.access is Access.STALE_READ and bool(request.objects)
    # A store with linearizable writes and stale reads often serves those only from its leader's copy.
    if is_local_read and evidence.guarantees.get("consistency") != "linearizable-writes":
        return True
    roles = {start.node: start.role for start in evidence.records(Started)}
    same_role = (op for op in evidence.history if op.ok and roles.get(op.node) == roles.get(refused.node))
    served = [op for op in same_role if op.request.function == request.function and op.request.access == request.access]
    for since_s, until_s in _fault_free_intervals(evidence, healed_s):
        within = [op for op in served if since_s <= op.invoked_s and op.completed_s <= until_s]
        if leaders := leaders_between(evidence, since_s, until_s):
            if any(op.node not in leaders for op in within):
                return True
        elif _served_concurrently(within, len(roles), is_new_cluster=since_s == 0):
            return True
    return False


def _fault_free_intervals(evidence: Evidence, healed_s: float) -> Iterator[tuple[float, float]]:
    """Yield the fault-free intervals: before any fault, each successful recovery phase, and from `healed_s` on."""
    yield 0.0, min(evidence.derive(_first_disturbance_s), healed_s)
    for ended in evidence.records(RecoveryFinished):
        if not ended.stall:
            yield ended.since_s, ended.at_s
    yield healed_s, math.inf


def _served_concurrently(served: Sequence[Operation], node_count: int, *, is_new_cluster: bool) -> bool:
    """Return whether followers serve too: the serving node changed more often or faster than failovers explain.

    This is the only evidence in a system that reports no leader.
    """
    changes = _node_switch_gaps_s(served)
    if is_new_cluster:
        return any(len(gaps_s) >= STARTUP_CHANGES_PER_NODE * node_count for gaps_s in changes)
    return any(len(gaps_s) > 1 or gaps_s[0] < CONCURRENT_S for gaps_s in changes if gaps_s)


def leaders_between(evidence: Evidence, since_s: float, until_s: float) -> set[str]:
    """Return the nodes that led at some time of the interval, according to their statuses."""
    leaders: set[str] = set()
    for record in evidence.timeline:
        if isinstance(record, Status) and record.role == "Leader" and record.since_s <= until_s:
            leaders.add(record.node)
        elif isinstance(record, (Status, Stopped)) and record.at_s < since_s:
            leaders.discard(record.node)
    return leaders


def _first_disturbance_s(evidence: Evidence) -> float:
    faults_s = (record.at_s for record in evidence.timeline if isinstance(record, (FaultBegan, Stopped)))
    requests_s = (op.invoked_s for op in evidence.history if op.request.access is Access.ADMIN)
    return min([*faults_s, *requests_s], default=math.inf)


def _node_switch_gaps_s(served: Sequence[Operation]) -> list[list[float]]:
    """Return, for each key, the seconds between successive operations that different nodes served.

    A gap too short for a failover shows that followers serve. All writes share one list, as retries use new keys.
    """
    groups: dict[tuple[str, ...], list[Operation]] = defaultdict(list)
    for op in sorted(served, key=lambda op: op.invoked_s):
        objects = () if op.request.access is Access.WRITE else op.request.objects
        groups[objects].append(op)
    changes = []
    for ops in groups.values():
        pairs = itertools.pairwise(ops)
        changes.append([second.invoked_s - first.completed_s for first, second in pairs if first.node != second.node])
    return changes
