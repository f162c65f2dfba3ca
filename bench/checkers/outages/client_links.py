"""When a fault on a client's link excuses an outage: while the node behind that link could lead the majority.

Clients that cannot reach a working leader get nothing from its followers, which is no failure of the system. But the
majority must serve without a node that is down, paused or cut off from it, and without a follower of a known leader.

One working link to the majority keeps the excuse, because a leader may hold its lease through a single coordinator.
So do a cut of only one port, a hung disk, and TCP's backoff on the node's peer links, which can end at any moment.
"""

import itertools
import math
from collections.abc import Iterator, Sequence

from bench.checkers.majorities import Majority, unreachable_peers
from bench.checkers.traces.leaderships import leaderships
from bench.core.analysis.periods import Period, cluster_fault_periods, down_periods
from bench.core.evidence import Evidence
from bench.core.timeline import ShardsFound, Status, Stopped
from faults.kinds import Cut, Pause
from faults.links import CLIENT


def while_node_could_lead(fault: Period, majority: Majority, evidence: Evidence) -> Iterator[Period]:
    """Yield the parts of a fault on a client's link, within the majority's interval, in which its node could lead.

    The parts include the time after the heal in which a delayed message may still be on its way.
    """
    (node,) = set(fault.nodes) - {CLIENT}
    since_s = max(fault.since_s, majority.since_s)
    until_s = min(fault.until_s + fault.lingers_s, majority.until_s)
    if since_s > until_s:
        return
    faults = [period for period in evidence.derive(_faults_and_downtimes) if period.overlaps(since_s, until_s)]
    claims = [period for period in evidence.derive(_claims_to_lead) if period.overlaps(since_s, until_s)]
    edges_s = {at_s for period in (*faults, *claims) for at_s in (period.since_s, period.until_s)}
    changes_s = sorted(at_s for at_s in edges_s if since_s < at_s < until_s)
    for began_s, ended_s in itertools.pairwise([since_s, *changes_s, until_s]):
        active = [period for period in faults if period.overlaps(began_s, began_s)]
        claimants = {str(claim.target) for claim in claims if claim.overlaps(began_s, began_s)}
        if not (_is_out(node, majority, active, evidence) or _is_follower(node, majority, active, claimants)):
            yield fault._replace(since_s=began_s, until_s=ended_s)


def _is_out(node: str, majority: Majority, active: Sequence[Period], evidence: Evidence) -> bool:
    """Return whether the node is down, paused, or cut off from each node of the majority in at least one direction."""
    if any(period.target == node and (period.fault is None or isinstance(period.fault, Pause)) for period in active):
        return True
    on_all_ports = (period for period in active if not (isinstance(period.fault, Cut) and period.fault.port))
    return majority.nodes <= unreachable_peers(node, on_all_ports, evidence.settings)


def _is_follower(node: str, majority: Majority, active: Sequence[Period], claimants: set[str]) -> bool:
    """Return whether the node does not claim to lead, while a node of the majority that clients reach does.

    The bench does not poll a node whose client link has a fault, so its last status alone may be out of date.
    """
    unpolled = {end for period in active if CLIENT in period.nodes for end in period.nodes}
    return node not in claimants and not majority.nodes.isdisjoint(claimants - unpolled)


def _faults_and_downtimes(evidence: Evidence) -> list[Period]:
    return [*cluster_fault_periods(evidence), *down_periods(evidence)]


def _claims_to_lead(evidence: Evidence) -> list[Period]:
    """Return the periods in which a node reported itself as the only leader. There are none with shards."""
    if any(evidence.records(ShardsFound)):
        return []
    claims = [Period(led.since_s, led.until_s, led.node) for led in leaderships(evidence)]
    since_s: dict[str, float] = {}
    for record in evidence.timeline:
        if isinstance(record, Status) and record.role == "Leader":
            since_s.setdefault(record.node, record.since_s)
        elif isinstance(record, Status | Stopped) and record.node in since_s:
            claims.append(Period(since_s.pop(record.node), record.at_s, record.node))
    return [*claims, *(Period(began_s, math.inf, node) for node, began_s in since_s.items())]
