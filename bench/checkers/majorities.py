"""The intervals in which a majority was healthy, and liveness is therefore required.

A node is healthy while it is up and has no active fault. Two nodes are connected while their links have no fault. An
interval starts only after the delays from earlier faults have passed.

Any node's configuration, even a down node's, may be the committed one, so the healthy nodes must be a majority of
each. An interval lasts while a subset of its nodes remains such a majority. A membership
change starts a new interval.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from bench.core.evidence import LAUNCHED, SCENARIO_END, STATUS, Evidence
from bench.core.timeline import ALL, DOWN, Change, changes
from faults.links import CLIENT

Nodes = frozenset[str]
STARTING = "starting"
MOVED = "moved"
"""A fault that never heals, because no record shows when a moved node is reachable again."""


class Majority(NamedTuple):
    since_s: float
    until_s: float
    nodes: Nodes
    """The nodes that were healthy throughout."""
    client_reachable: Nodes
    """The subset that clients could reach throughout."""

    @property
    def lasted_s(self) -> float:
        return self.until_s - self.since_s


class Members(NamedTuple):
    """The configuration that a node holds from `at_s` on."""

    at_s: float
    node: str
    voters: Nodes
    others: Nodes


def majorities(evidence: Evidence) -> Iterator[Majority]:
    """Yield the healthy majorities in time order, up to the end of the scenario."""
    end_s, cluster, current = end_of(evidence), _ClusterState(evidence.traces), None
    events = sorted(_events(evidence), key=lambda event: event.at_s)
    for at_s, group in itertools.groupby(events, key=lambda event: event.at_s):
        if at_s > end_s:
            break
        simultaneous = list(group)
        changed = sum(map(cluster.apply, simultaneous)) > 0
        # A node that is killed and restarts at the same instant still counts as disturbed.
        disturbed = {event.target for event in simultaneous if isinstance(event, Change) and event.what}
        remaining = cluster.majority_of(current.nodes - disturbed) if current is not None and not changed else Nodes()
        if current is not None and remaining:
            current = current._replace(
                nodes=remaining, client_reachable=cluster.client_reachable(current.client_reachable & remaining)
            )
            continue
        if current is not None:
            yield current._replace(until_s=at_s)
        nodes = cluster.majority_of(cluster.names)
        current = (
            Majority(cluster.settled_s(nodes, at_s), end_s, nodes, cluster.client_reachable(nodes)) if nodes else None
        )
    if current is not None:
        yield current


def end_of(evidence: Evidence) -> float:
    """Return when the scenario ended, or else the time of the last evidence."""
    ends = (record["at_s"] for record in evidence.timeline if record["event"] == SCENARIO_END)
    last = (records[-1]["at_s"] for records in (evidence.timeline, *evidence.traces.values()) if records)
    completions = (operation.completed_s for operation in evidence.history if math.isfinite(operation.completed_s))
    return next(ends, max(itertools.chain(last, completions), default=0.0))


def _events(evidence: Evidence) -> Iterator[Change | Members]:
    yield from changes(evidence)
    for record in evidence.timeline:
        if record["event"] == "move":
            yield Change(record["at_s"], record["node"], MOVED, MOVED)
        elif record["event"] == "died":
            # The node may have been dead since its last trace record.
            traced_s = [
                traced["at_s"] for traced in evidence.traces.get(record["node"], ()) if traced["at_s"] <= record["at_s"]
            ]
            yield Change(traced_s[-1] if traced_s else 0.0, record["node"], DOWN, DOWN)
    if not any(record["event"] == "membership" for trace in evidence.traces.values() for record in trace):
        yield from _reported_members(evidence)
        yield from _startups(evidence)
    for node, trace in evidence.traces.items():
        for record in trace:
            if record["event"] == "membership":
                yield Members(record["at_s"], node, Nodes(record["voters"]), Nodes(record["others"]))
            elif record["event"] == "stop":
                yield Change(record["at_s"], node, DOWN, DOWN)


def _reported_members(evidence: Evidence) -> Iterator[Members]:
    """Yield the configurations in polled statuses, for systems without traces."""
    for record in evidence.timeline:
        if record["event"] == STATUS:
            yield Members(record["at_s"], record["node"], Nodes(record["voters"]), Nodes(record["others"]))


def _startups(evidence: Evidence) -> Iterator[Change]:
    """Count a process as unhealthy until its first status, if it reports one. A JVM can take ten seconds to start."""
    for node, trace in evidence.traces.items():
        statuses_s = [
            record["at_s"] for record in evidence.timeline if record["event"] == STATUS and record["node"] == node
        ]
        for start_s in (record["at_s"] for record in trace if record["event"] == LAUNCHED):
            if ready_s := next((at_s for at_s in statuses_s if at_s > start_s), None):
                yield from (Change(start_s, node, STARTING, STARTING), Change(ready_s, node, STARTING, ""))


class _ClusterState:
    """The state of nodes, links and membership at one instant."""

    def __init__(self, nodes: Iterable[str]) -> None:
        self.names = Nodes(nodes)
        self._faults: dict[str, dict[str, str]] = {node: {DOWN: DOWN} for node in self.names}
        """Active faults by node or link, then by kind."""
        self._delay_s: dict[str, float] = {}
        """The total delay that overlapping faults may have caused."""
        self._settled_s: dict[str, float] = {}
        """The time of healing plus `_delay_s`, by node or link."""
        self._members: dict[str, Members] = {}

    def apply(self, event: Change | Members) -> bool:
        """Apply an event, and return whether it changes the membership."""
        if isinstance(event, Members):
            previous, self._members[event.node] = self._members.get(event.node), event
            return previous is None or previous[2:] != event[2:]
        faults = self._faults.setdefault(event.target, {})
        if event.what:
            faults[event.kind] = event.what
            self._delay_s[event.target] = self._delay_s.get(event.target, 0.0) + event.added_delay_s
            return False
        for kind in [kind for kind in faults if event.kind in (kind, ALL)]:
            del faults[kind]
        if not faults:
            self._settled_s[event.target] = event.at_s + self._delay_s.pop(event.target, 0.0)
        return False

    def majority_of(self, names: Nodes) -> Nodes:
        """Return the largest healthy, connected subset that is a majority of every configuration.

        The result is empty if there is none, or if none of its nodes holds a configuration.
        """
        faulty = {target for target, faults in self._faults.items() if faults}
        voter_sets = {members.voters for members in self._members.values()}
        if not voter_sets or any(self._is_unknown_node(target) for target in faulty):
            return Nodes()
        # Only voters of every configuration are considered, so size alone decides whether they are a majority.
        quorum = max(map(len, voter_sets)) // 2 + 1
        disconnected = [Nodes(target.split("->")) for target in sorted(faulty) if "->" in target]
        group = _connected((names & Nodes.intersection(*voter_sets)) - faulty, disconnected, quorum)
        return group if group & self._members.keys() else Nodes()

    def settled_s(self, nodes: Nodes, at_s: float) -> float:
        """Return the first time from `at_s` on when no delay remains on or between these nodes."""
        within = [
            target
            for target in self._settled_s
            if self._is_unknown_node(target) or nodes.issuperset(target.split("->"))
        ]
        return max([at_s, *(self._settled_s[target] for target in within)])

    def client_reachable(self, nodes: Nodes) -> Nodes:
        return Nodes(node for node in nodes if not self._faults.get(f"{CLIENT}->{node}"))

    def _is_unknown_node(self, target: str) -> bool:
        return "->" not in target and target not in self.names


def _connected(nodes: Nodes, disconnected: Iterable[Nodes], quorum: int) -> Nodes:
    """Return the largest subset without a `disconnected` pair, or an empty set if it is below `quorum`."""
    if len(nodes) < quorum:
        return Nodes()
    within = [pair for pair in disconnected if pair <= nodes]
    if not within:
        return nodes
    return max((_connected(nodes - {end}, within, quorum) for end in sorted(within[0], reverse=True)), key=len)
