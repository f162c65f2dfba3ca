"""Whether the followers of a system serve a kind of request. If they do, a member that refuses it is out of service."""

import itertools
import math

from bench.core.evidence import Evidence
from bench.core.operations import Access, Operation
from bench.core.timeline import BareMajority, FaultBegan, ServiceMeasured, Started, Status, Stopped

CONCURRENT_S = 0.25
"""Two nodes that respond within this time serve concurrently. A failover takes longer."""


def followers_serve(refused: Operation, evidence: Evidence, healed_s: float) -> bool:
    """Return whether followers normally serve requests like `refused`, in which case the refusal is not by design.

    The system config's `served_by` decides, or else the measurement on the new cluster. That omits the requests that a
    test would notice, such as an append to a log. Followers serve those if every node of the role did so before the
    first fault, or two did so concurrently after `healed_s`.
    """
    if served_by := evidence.guarantees.get("served_by"):
        return served_by != "leader"
    request = refused.request
    is_local_read = request.access is Access.STALE_READ and bool(request.objects)
    # A store with linearizable writes and stale reads often serves those only from its leader's copy.
    if is_local_read and evidence.guarantees.get("consistency") != "linearizable-writes":
        return True
    kind = (request.function, request.access)
    for measured in evidence.records(ServiceMeasured):
        if (measured.function, measured.access) == kind and refused.node in measured.nodes:
            return measured.followers_serve
    roles = {start.node: start.role for start in evidence.records(Started) if start.node not in evidence.spares}
    nodes = {refused.node, *(node for node in roles if roles[node] == roles.get(refused.node, roles[node]))}
    alike = (op for op in evidence.history if (op.request.function, op.request.access) == kind)
    served = [op for op in alike if op.ok and op.node in nodes]
    if nodes == {op.node for op in served if op.completed_s < evidence.derive(_first_disturbance_s)}:
        return True
    pauses_s = (bare.since_s for bare in evidence.records(BareMajority) if bare.since_s >= healed_s)
    paused_s = min(pauses_s, default=math.inf)
    pairs = itertools.pairwise(op for op in served if healed_s <= op.invoked_s < paused_s)
    return any(one.node != other.node and other.completed_s - one.completed_s < CONCURRENT_S for one, other in pairs)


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
