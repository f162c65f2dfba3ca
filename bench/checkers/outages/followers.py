"""Whether the followers of a system serve a kind of request. If they do, a member that refuses it is out of service."""

import itertools
import math
from collections.abc import Sequence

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

    peers = _nodes_of_same_role(refused.node, evidence)
    served = []
    for op in evidence.history:
        if op.ok and op.node in peers and (op.request.function, op.request.access) == kind:
            served.append(op)
    # Before the first disturbance there was one leader, so the other nodes have served as followers.
    disturbed_s = evidence.derive(_first_disturbance_s)
    if peers == {op.node for op in served if op.completed_s < disturbed_s}:
        return True
    return _have_served_concurrently(served, healed_s, evidence)


def _nodes_of_same_role(node: str, evidence: Evidence) -> set[str]:
    """Return `node` and the initial members with its role in the system config. A spare is compared with them all."""
    roles = {start.node: start.role for start in evidence.records(Started) if start.node not in evidence.spares}
    if node not in roles:
        return {node, *roles}
    return {other for other, role in roles.items() if role == roles[node]}


def _have_served_concurrently(served: Sequence[Operation], healed_s: float, evidence: Evidence) -> bool:
    """Return whether two nodes of the healed cluster served at about the same time, so that one was a follower."""
    # Once the recovery phase pauses nodes, an old and a new leader can respond in quick succession.
    pauses_s = [bare.since_s for bare in evidence.records(BareMajority) if bare.since_s >= healed_s]
    paused_s = min(pauses_s, default=math.inf)
    undisturbed = [op for op in served if healed_s <= op.invoked_s < paused_s]
    for one, other in itertools.pairwise(undisturbed):
        if one.node != other.node and other.completed_s - one.completed_s < CONCURRENT_S:
            return True
    return False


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
