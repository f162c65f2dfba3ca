"""When a node outside the majority may have been a working leader that the test's clients did not use.

A majority omits each node that has a fault at any time of its interval, even long before or after the failed requests.
Clients that use only that node's followers get nothing from a correct system. The node need not serve, but the time in
which it did, or may have, is no outage.
"""

from collections.abc import Sequence

from bench.checkers.majorities import Majority, healthy_periods
from bench.checkers.outages.service import nodes_with_clients, unserved_attempts
from bench.core.evidence import Evidence
from bench.core.operations import Operation
from bench.core.timeline import Probed


def after_untried_nodes(unserved: Majority, requests: Sequence[Operation], evidence: Evidence) -> float:
    """Return until when in the `unserved` interval a node outside its majority may have served, or else its start.

    `requests` are all those of the unserved kind, including the bench's probes.
    """
    meanwhile = [op for op in requests if op.invoked_s < unserved.until_s and unserved.since_s < op.completed_s]
    unserved = unserved._replace(since_s=_after_served_probes(unserved, meanwhile, evidence))
    return _after_healthy_periods(unserved, meanwhile, evidence)


def _after_served_probes(unserved: Majority, requests: Sequence[Operation], evidence: Evidence) -> float:
    """Return the time of the last probe that an outside node served, unless that node was failing the test's requests.

    Only a failure between the deadline and that probe counts. Earlier, the node may have been a follower, and later it
    may have been down.
    """
    probes = {probed.client for probed in evidence.records(Probed)}
    due_s = unserved.since_s + evidence.settings.deadline_s
    served = (op for op in requests if op.is_final and op.completed_s < unserved.until_s)
    last_s = {op.node: op.completed_s for op in sorted(served, key=lambda op: op.completed_s)}
    failing = set()
    for attempt in unserved_attempts((op for op in requests if op.client not in probes), evidence.settings):
        if due_s <= attempt.operation.completed_s and attempt.at_s < last_s.get(attempt.node, 0.0):
            failing.add(attempt.node)
    return max((last_s[node] for node in last_s.keys() - unserved.nodes - failing), default=unserved.since_s)


def _after_healthy_periods(unserved: Majority, requests: Sequence[Operation], evidence: Evidence) -> float:
    """Return the end of the periods in which an outside node was healthy at the deadline, and left no request unserved.

    A period shorter than the deadline does not count, so a node that is up for a moment hides no outage. Nor does a
    request that ended in the first half of the wait, when the node may not have been elected yet.
    """
    deadline_s = evidence.settings.deadline_s
    attempts = list(unserved_attempts(requests, evidence.settings))
    since_s = unserved.since_s
    for healthy in evidence.derive(healthy_periods):
        is_outside = bool(nodes_with_clients(healthy, evidence) - unserved.nodes)
        if not (is_outside and healthy.lasted_s > deadline_s):
            continue
        late = (attempt for attempt in attempts if attempt.operation.completed_s >= since_s + deadline_s / 2)
        tried = {attempt.node for attempt in late if healthy.since_s <= attempt.at_s < healthy.until_s}
        if healthy.since_s <= since_s + deadline_s < healthy.until_s and tried.isdisjoint(healthy.nodes):
            since_s = min(healthy.until_s, unserved.until_s)
    return since_s
