"""The intervals in which a majority was healthy, and liveness is therefore required.

A node is healthy while it is up and has no active fault or damaged file. Two nodes are connected while their links
have no fault. A small latency does not count as a fault.
An interval starts only after the delays from earlier faults, and TCP's backoff after them, have passed.

The members are the nodes that the bench has configured, and only a request removes one. During such a change, any
node's configuration may be the committed one, so the healthy nodes must be a majority of each. An interval lasts while
a subset of its nodes remains such a majority. A membership change starts a new interval.

A removed node may exit, or lose contact, before it receives the configuration without itself. Its own configuration
therefore stops counting once its removal has succeeded, and another node has reported the newer one.
"""

import itertools
import math
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from bench.core.analysis.backoff import backoff_periods
from bench.core.analysis.membership import Membership
from bench.core.analysis.periods import DECIMALS, Period, after_awake, disturbances, fault_periods
from bench.core.case import Settings
from bench.core.evidence import Evidence
from bench.core.timeline import Exited, FileDamaged, Ready, ShutDown, Started, Status
from faults.kinds import Cut, LinkFault, Move, Target, Toxic
from faults.links import Link

Nodes = frozenset[str]
DYING_S = 5.0
"""How long before its exit an unresponsive node counts as down. Multiplied by the timeout scale."""
ROUND_TRIPS = 20
"""A generous number of round trips for an election, or for a request and those that are queued before it."""
HEARTBEAT_TIMEOUT_DIVISOR = 10
"""A small latency is at most a tenth of the heartbeat timeout, which is too little to cause an election."""


class Majority(NamedTuple):
    since_s: float
    until_s: float
    nodes: Nodes
    """The nodes that were healthy throughout."""

    @property
    def lasted_s(self) -> float:
        return self.until_s - self.since_s


class Members(NamedTuple):
    """The configuration that a node holds from `at_s` on."""

    at_s: float
    node: str
    voters: Nodes
    others: Nodes


class AbsenceChange(NamedTuple):
    """The start or end of one of a node's `absences`, during which its own configuration does not count."""

    at_s: float
    node: str
    begins: bool


class HealthChange(NamedTuple):
    """The start or end of a period in which a node or link is not healthy."""

    at_s: float
    target: Target
    begins: bool
    delay_s: float = 0.0
    """The delay that the fault adds to messages."""


Event = HealthChange | Members | AbsenceChange


def majorities(evidence: Evidence) -> Iterator[Majority]:
    """Yield, in time order, the intervals in which a majority of the nodes was up, connected and free of faults."""
    return iter(evidence.derive(_all_majorities))


def _all_majorities(evidence: Evidence) -> list[Majority]:
    found = []
    cluster = _ClusterState(evidence)
    current: Majority | None = None
    for at_s, simultaneous in _events_by_time(evidence):
        members_changed = False
        for event in simultaneous:
            members_changed |= cluster.apply(event)
        if current is not None:
            # A node that is killed and restarts at the same instant still counts as disturbed.
            disturbed = {event.target for event in simultaneous if isinstance(event, HealthChange) and event.begins}
            remaining = Nodes() if members_changed else cluster.majority_of(current.nodes - disturbed)
            if remaining:
                current = current._replace(nodes=remaining)
                continue
            found.append(current._replace(until_s=at_s))
        nodes = cluster.majority_of(cluster.names)
        current = Majority(cluster.settled_s(nodes, at_s), evidence.end_s, nodes) if nodes else None
    if current is not None:
        found.append(current)
    return found


def healthy_periods(evidence: Evidence) -> list[Majority]:
    """Return each interval in which one node, its only `nodes`, belonged to a healthy majority, ordered by start."""
    found = []
    cluster = _ClusterState(evidence)
    since_s: dict[str, float] = {}
    for at_s, simultaneous in _events_by_time(evidence):
        for event in simultaneous:
            cluster.apply(event)
        nodes = cluster.majority_of(cluster.names)
        found += [Majority(since_s[node], at_s, Nodes({node})) for node in since_s.keys() - nodes]
        since_s = {node: since_s.get(node, at_s) for node in nodes}
    found += [Majority(began_s, evidence.end_s, Nodes({node})) for node, began_s in since_s.items()]
    return sorted(found, key=lambda period: (period.since_s, period.until_s))


def _events_by_time(evidence: Evidence) -> Iterator[tuple[float, list[Event]]]:
    events: list[Event] = [*_health_changes(evidence), *evidence.derive(_configurations), *_absence_changes(evidence)]
    events.sort(key=lambda event: event.at_s)
    for at_s, simultaneous in itertools.groupby(events, key=lambda event: event.at_s):
        if at_s <= evidence.end_s:
            yield at_s, list(simultaneous)


def small_latencies(evidence: Evidence) -> dict[Period, float]:
    """Map each period of link or disk latency too small to cause an election or a client timeout to its latency.

    The latency is in seconds, and includes that of the faults that overlap the period on its target.
    """
    settings = evidence.settings
    without_election_s = settings.node.heartbeat_timeout_s / HEARTBEAT_TIMEOUT_DIVISOR
    without_timeout_s = settings.client_timeout_s / (2 * ROUND_TRIPS)
    limit_s = min(without_election_s, without_timeout_s)
    slowed = [period for period in fault_periods(evidence.timeline) if _is_latency(period)]
    small = {}
    for period in slowed:
        on_target = (other for other in slowed if other.target == period.target)
        total_s = sum(other.delay_s for other in on_target if other.overlaps(period.since_s, period.until_s))
        if total_s <= limit_s:
            small[period] = total_s
    return small


def hung_after_s(settings: Settings) -> float:
    """Return the latency from which a disk or a link counts as down: two fsyncs or messages take the whole deadline."""
    return settings.deadline_s / 2


def is_hung(period: Period, settings: Settings) -> bool:
    if isinstance(period.fault, Toxic):
        return period.fault.blocks_for(hung_after_s(settings))
    if not period.facts.is_latency:
        return False
    shortest_s = period.delay_s
    if isinstance(period.fault, LinkFault):
        shortest_s = (period.fault.effect.latency_ms - period.fault.effect.jitter_ms) / 1000
    return shortest_s >= hung_after_s(settings)


def unreachable_peers(node: str, active: Iterable[Period], settings: Settings) -> set[str]:
    """Return the endpoints from which the `active` faults cut the node off, be it by a toxic or a huge latency."""
    on_links = (period for period in active if isinstance(period.target, Link) and node in period.target)
    blocked = (period for period in on_links if isinstance(period.fault, Cut) or is_hung(period, settings))
    return {peer for period in blocked for peer in period.nodes if peer != node}


def _is_latency(period: Period) -> bool:
    fault = period.fault
    return fault.only_delays if isinstance(fault, Toxic) else period.facts.is_latency


def _health_changes(evidence: Evidence) -> Iterator[HealthChange]:
    small = small_latencies(evidence)
    faults = [period for period in disturbances(evidence) if period not in small]
    damages = [Period(damage.at_s, math.inf, damage.node) for damage in evidence.records(FileDamaged)]
    for period in (*faults, *backoff_periods(evidence.timeline), *damages, *_startups(evidence), *_exits(evidence)):
        yield HealthChange(period.since_s, period.target, begins=True, delay_s=period.lingers_s)
        if not isinstance(period.fault, Move):  # No record shows when a moved node is reachable again.
            yield HealthChange(period.until_s, period.target, begins=False)


def _configurations(evidence: Evidence) -> list[Members]:
    """Return the nodes' configurations from the best source: traces, statuses, or else the nodes that were started."""
    traced = [
        Members(record["at_s"], node, Nodes(record["voters"]), Nodes(record["others"]))
        for node, trace in evidence.traces.items()
        for record in trace
        if record["event"] == "membership"
    ]
    if traced:
        return traced
    initial_voters = Nodes(start.node for start in evidence.records(Started)).difference(evidence.spares)
    polled = list(_polled_configurations(evidence, initial_voters))
    return polled or [Members(0.0, node, initial_voters, Nodes()) for node in initial_voters]


def _polled_configurations(evidence: Evidence, initial_voters: Nodes) -> Iterator[Members]:
    """Yield the membership in each polled status, adding back the omitted voters that nobody asked to leave.

    A node that lists only the peers that it reaches would otherwise decide by itself that no majority exists.
    """
    membership = Membership.of(evidence)
    last: dict[str, Members] = {}
    for status in evidence.records(Status):
        if not status.voters:
            continue
        known = last[status.node].voters if status.node in last else initial_voters
        dropped = known.difference(status.voters, status.learners)
        kept = {node for node in dropped if not membership.was_asked_to_leave(node, status.at_s)}
        last[status.node] = Members(status.at_s, status.node, Nodes(status.voters) | kept, Nodes(status.learners))
        yield last[status.node]


def absences(node: str, evidence: Evidence) -> Iterator[tuple[float, float]]:
    """Yield the intervals in which the node is removed, and another node has reported a configuration without it.

    The response to the request is not enough: some systems acknowledge it and stop the node, but keep it as a voter.

    Nor does a failed join prove that the node is still absent. A join can have several steps, such as adding a learner
    and promoting it, and can fail after the first. So a failed join ends the interval if a node that had dropped this
    one lists it again afterwards. A node that still lists it only lags behind.
    """
    membership = Membership.of(evidence)
    for since_s, until_s in membership.removals(node):
        others = (members for members in evidence.derive(_configurations) if members.node != node)
        reports = [members for members in others if since_s <= members.at_s < until_s]
        dropped_s: dict[str, float] = {}
        ended_s = until_s
        for report in sorted(reports, key=lambda report: report.at_s):
            if node not in report.voters | report.others:
                dropped_s.setdefault(report.node, report.at_s)
            elif report.node in dropped_s and (join_s := membership.last_join_s(node, report.at_s)) >= since_s:
                ended_s = join_s
                break
        began_s = min(dropped_s.values(), default=math.inf)
        if began_s < ended_s:
            yield began_s, ended_s


def _absence_changes(evidence: Evidence) -> Iterator[AbsenceChange]:
    for node in Membership.of(evidence):
        for since_s, until_s in absences(node, evidence):
            yield AbsenceChange(since_s, node, begins=True)
            yield AbsenceChange(until_s, node, begins=False)


def _startups(evidence: Evidence) -> Iterator[Period]:
    """Yield the time before each node's first start, and from each start until it is ready. A JVM can take 10 s.

    A node is ready once it has traced its start or, without traces, once it has had its time to start.
    """
    first_s: dict[str, float] = {}
    all_ready_s = 0.0
    for ready in evidence.records(Ready):
        all_ready_s = math.inf if ready.is_forming else ready.at_s  # A new cluster may need more than a majority.
    traced_s = {
        node: [record["at_s"] for record in trace if record["event"] == "start"]
        for node, trace in evidence.traces.items()
    }
    for start in evidence.records(Started):
        first_s.setdefault(start.node, start.at_s)
        if traced_s.get(start.node):
            later_s = (at_s for at_s in traced_s[start.node] if round(at_s - start.at_s, DECIMALS) >= 0)
            ready_s = max(start.at_s, next(later_s, math.inf))
        elif start.at_s <= all_ready_s:
            ready_s = all_ready_s
        else:
            ready_s = after_awake(evidence.timeline, start.at_s, evidence.restart_s)
        yield Period(start.at_s, ready_s, start.node)
    yield from (Period(0.0, at_s, node) for node, at_s in first_s.items())


def _exits(evidence: Evidence) -> Iterator[Period]:
    """Yield the time from a node's SIGTERM, or its last sign of life, until the bench noticed its exit."""
    for shutdown in evidence.records(ShutDown):
        if shutdown.since_s:
            yield Period(shutdown.since_s, shutdown.at_s, shutdown.node)
    for exited in evidence.records(Exited):
        signs_of_life = (record for record in evidence.timeline if isinstance(record, Started | Status))
        alive_s = [record.at_s for record in signs_of_life if record.node == exited.node]
        alive_s += [record["at_s"] for record in evidence.traces.get(exited.node, ())]
        alive_s += [op.invoked_s for op in evidence.history if op.ok and op.node == exited.node]
        own = (period for period in fault_periods(evidence.timeline) if period.target == exited.node)
        disk_errors = (period for period in own if period.facts.halts and period.facts.needs_interceptor)
        alive_s += [period.since_s for period in disk_errors if not period.has_missed]  # They hit only a live process.
        alive_s += [0.0, exited.at_s - DYING_S * evidence.settings.wait_factor]
        yield Period(max(at_s for at_s in alive_s if at_s <= exited.at_s), exited.at_s, exited.node)


class _ClusterState:
    """The state of nodes, links and membership at one instant."""

    def __init__(self, evidence: Evidence) -> None:
        roles = {start.node: start.role for start in evidence.records(Started)}
        self._is_sharded = any(status.key for status in evidence.records(Status))
        self.names = Nodes(roles)
        self._roles = {Nodes(node for node in roles if roles[node] == role) for role in roles.values() if role}
        """The nodes of each role, if the system config has roles."""
        self._faults = Counter[Target]()
        self._delay_s: dict[Target, float] = {}
        """The total delay that overlapping faults may have caused."""
        self._settled_s: dict[Target, float] = {}
        """The time of healing plus `_delay_s`, by node or link."""
        self._members: dict[str, Members] = {}
        self._absent: set[str] = set()

    def apply(self, event: Event) -> bool:
        """Apply an event, and return whether it changes a node's configuration."""
        if isinstance(event, AbsenceChange):
            self._absent = self._absent | {event.node} if event.begins else self._absent - {event.node}
            return False
        if isinstance(event, Members):
            previous = self._members.get(event.node)
            self._members[event.node] = event
            return previous is None or previous.voters != event.voters or previous.others != event.others
        self._faults[event.target] += 1 if event.begins else -1
        if event.begins:
            self._delay_s[event.target] = self._delay_s.get(event.target, 0.0) + event.delay_s
        elif not self._faults[event.target]:
            self._settled_s[event.target] = event.at_s + self._delay_s.pop(event.target, 0.0)
        return False

    def majority_of(self, names: Nodes) -> Nodes:
        """Return the largest healthy, connected subset of `names` that forms a quorum, or else an empty set.

        It needs a majority of each voter set or configured node role or, if sharded, all nodes but one.
        """
        faulty = {target for target, faults in self._faults.items() if faults}
        voter_sets = {members.voters for node, members in self._members.items() if node not in self._absent}
        if not voter_sets:
            return Nodes()
        healthy = names - faulty
        faulty_links = sorted(target for target in faulty if isinstance(target, Link))
        disconnected = [Nodes(link) for link in faulty_links]
        if self._is_sharded:  # Any two nodes may be the replicas of one shard.
            return _largest_connected(healthy, disconnected, max(2, len(self.names) - 1))
        if self._roles:
            quorum = sum(len(role) // 2 + 1 for role in self._roles)
            group = _largest_connected(healthy, disconnected, quorum)
            return group if all(2 * len(group & role) > len(role) for role in self._roles) else Nodes()
        # Only voters of every configuration are considered, so size alone decides whether they are a majority.
        quorum = max(map(len, voter_sets)) // 2 + 1
        group = _largest_connected(healthy.intersection(*voter_sets), disconnected, quorum)
        return group if group & self._members.keys() else Nodes()

    def settled_s(self, nodes: Nodes, at_s: float) -> float:
        """Return the first time from `at_s` on when healed faults no longer delay these nodes or their links."""
        latest_s = at_s
        for target, settled_s in self._settled_s.items():
            ends = target if isinstance(target, Link) else (target,)
            if nodes.issuperset(ends):
                latest_s = max(latest_s, settled_s)
        return latest_s


def _largest_connected(nodes: Nodes, disconnected: Iterable[Nodes], quorum: int) -> Nodes:
    """Return the largest subset without a `disconnected` pair, or an empty set if it is below `quorum`."""
    if len(nodes) < quorum:
        return Nodes()
    within = [pair for pair in disconnected if pair <= nodes]
    if not within:
        return nodes
    # One end of the first pair has to go.
    candidates = [_largest_connected(nodes - {end}, within, quorum) for end in sorted(within[0], reverse=True)]
    return max(candidates, key=len)
