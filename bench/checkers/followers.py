"""Whether the followers of a system serve a kind of request. If they do, a member that refuses it is out of service."""

import itertools
import math
from collections import defaultdict
from collections.abc import Sequence

from bench.core.evidence import Evidence
from bench.core.operations import Access, Operation
from bench.core.timeline import FaultBegan, Started, Status, Stopped

SIDE_BY_SIDE_S = 0.25
"""Two nodes that serve one object within this time do so side by side. A failover takes longer."""


def followers_serve(refused: Operation, evidence: Evidence, healed_s: float) -> bool:
    """Return whether nodes like that of `refused` serve such requests without leading.

    The description's `served_by` decides. Without it, the history does, but only from before the first fault and from
    `healed_s` on. In between, a node may have led so briefly that no status shows it.
    """
    if served_by := evidence.guarantees.get("served_by"):
        return served_by == "all"
    roles = {start.node: start.role for start in evidence.records(Started)}
    kind = (refused.request.function, refused.request.access)
    if kind[1] is Access.STALE_READ and refused.request.objects:  # A read of the node's own copy.
        return True
    alike = (op for op in evidence.history if op.ok and roles.get(op.node) == roles.get(refused.node))
    served = [op for op in alike if (op.request.function, op.request.access) == kind]
    first_fault_s = min(_first_disturbance_s(evidence), healed_s)
    early = [op for op in served if op.completed_s < first_fault_s]
    late = [op for op in served if op.invoked_s >= healed_s]
    if leaders := leaders_between(evidence, healed_s, math.inf):
        first_leaders = leaders_between(evidence, 0.0, first_fault_s)
        served_early = bool(first_leaders) and any(op.node not in first_leaders for op in early)
        return served_early or any(op.node not in leaders for op in late)
    # The system reports no leader, although it may have one.
    if any(len(gaps_s) >= 2 * len(roles) for gaps_s in _changes_of_node(early)):
        return True
    # After the last fault, one slow change of the node can be a failover.
    return any(len(gaps_s) > 1 or gaps_s[0] < SIDE_BY_SIDE_S for gaps_s in _changes_of_node(late) if gaps_s)


def leaders_between(evidence: Evidence, since_s: float, until_s: float) -> set[str]:
    """Return the nodes that led at some time of the interval, according to their statuses."""
    leaders: set[str] = set()
    for record in evidence.timeline:
        if isinstance(record, Status) and record.role == "Leader" and record.since_s <= until_s:
            leaders.add(record.node)
        elif isinstance(record, Status | Stopped) and record.at_s < since_s:
            leaders.discard(record.node)
    return leaders


def _first_disturbance_s(evidence: Evidence) -> float:
    faults_s = (record.at_s for record in evidence.timeline if isinstance(record, FaultBegan | Stopped))
    requests_s = (op.invoked_s for op in evidence.history if op.request.access is Access.ADMIN)
    return min([*faults_s, *requests_s], default=math.inf)


def _changes_of_node(served: Sequence[Operation]) -> list[list[float]]:
    """Return for each object the seconds between its successive operations, wherever their nodes differ."""
    by_object: dict[tuple[str, ...], list[Operation]] = defaultdict(list)
    for op in sorted(served, key=lambda op: op.invoked_s):
        by_object[op.request.objects].append(op)
    return [
        [second.invoked_s - first.completed_s for first, second in itertools.pairwise(ops) if first.node != second.node]
        for ops in by_object.values()
    ]
