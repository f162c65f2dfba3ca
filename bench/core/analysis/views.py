"""Comparison of the nodes' views. A view is the member list and the leader that one node reports."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import NamedTuple

from bench.core.analysis.membership import Membership
from bench.core.analysis.periods import periods_of
from bench.core.evidence import Evidence
from bench.core.operations import Leave
from bench.core.timeline import Record, Started, View, ViewsPolled, select
from faults.kinds import Cut
from faults.phrases import listed

LONG_PARTITION_S = 2.0
"""The shortest partition that should change a member list. A system may ignore a shorter one by design."""


class Disagreement(NamedTuple):
    sentence: str
    nodes: tuple[str, ...]


def disagreements(
    polled: ViewsPolled, members: Collection[str], removed: Collection[str] = (), damaged: Collection[str] = ()
) -> list[Disagreement]:
    """Return the disagreements of `members` about membership and the leader. Unresponsive members are ignored.

    `removed` are the nodes that have left on request. For `damaged`, see `compared_nodes`.
    """
    nodes = compared_nodes(polled, members, damaged)
    return [*of_members(polled, nodes, removed), *of_leader(polled, nodes)]


def compared_nodes(polled: ViewsPolled, members: Collection[str], damaged: Collection[str]) -> list[str]:
    """Return `members`, and each of the `damaged` nodes that claims to lead if no member contradicts it.

    A damaged node need not agree with the others. But it can be elected, and in some systems only the leader reports
    who leads, or has the list of members.
    """
    named = _reported_leaders(polled, members)
    claimants = (view.node for view in polled.views if view.node in damaged and view.leader == view.node)
    return [*members, *(node for node in claimants if named <= {node})]


def is_complete(polled: ViewsPolled, members: Collection[str], damaged: Collection[str] = ()) -> bool:
    """Return whether all `members` responded to this poll, and also all `damaged` nodes if one of those may lead."""
    may_lead = damaged if polled.has_leader and not _reported_leaders(polled, members) else ()
    return {view.node for view in polled.views}.issuperset([*members, *may_lead])


def of_members(polled: ViewsPolled, members: Collection[str], removed: Collection[str] = ()) -> Iterator[Disagreement]:
    """Yield a disagreement for the nodes whose list omits one of `members`, or keeps a node that others have dropped.

    A node need not list itself. Lists that all keep a `removed` node agree, because some systems never drop one.
    """
    lists = {view.node: view.members for view in polled.views if view.node in members and view.members is not None}
    by_missing: dict[tuple[str, ...], list[str]] = defaultdict(list)
    for node, listed_nodes in lists.items():
        missing = set(members).difference(listed_nodes, [node])
        by_missing[tuple(sorted(missing))].append(node)
    by_missing.pop((), None)
    for missing_nodes, nodes in by_missing.items():
        verb = "do" if len(nodes) > 1 else "does"
        yield Disagreement(f"{listed(nodes)} {verb} not list {listed(missing_nodes, 'or')}", (*missing_nodes, *nodes))

    for former in removed:
        keeping = [node for node in lists if former in lists[node]]
        dropping = [node for node in lists if node not in keeping]
        if keeping and dropping:
            verb = "list" if len(keeping) > 1 else "lists"
            sentence = f"{listed(keeping)} still {verb} the removed {former}, unlike {listed(dropping)}"
            yield Disagreement(sentence, tuple(keeping))


def of_leader(polled: ViewsPolled, members: Collection[str]) -> Iterator[Disagreement]:
    """Yield a disagreement unless the polled members name the same, responding leader. Leaderless systems pass."""
    if not polled.has_leader:
        return
    by_leader: dict[str, list[str]] = defaultdict(list)
    for view in polled.views:
        if view.node in members and view.leader is not None:
            by_leader[view.leader].append(view.node)
    if not any(by_leader):
        yield Disagreement("no node names a leader", ())
        return
    first, *others = sorted(by_leader, key=lambda leader: (not leader, -len(by_leader[leader]), leader))
    sentence = f"{_names(by_leader[first], first)} as the leader"
    if others:
        clauses = [_names(by_leader[leader], leader) for leader in others]
        strays = tuple(node for leader in others for node in by_leader[leader])
        yield Disagreement(f"{sentence}, but {listed(clauses)}", strays)
    elif all(view.node != first for view in polled.views):
        concerned = [first] if first in members else by_leader[first]
        yield Disagreement(f"{sentence}, which does not respond", tuple(concerned))
    elif misdirecting := _misdirecting(polled, members, first):
        clauses = [f"{node} directs clients to {target}" for node, target in misdirecting.items()]
        yield Disagreement(f"{sentence}, but {listed(clauses)}", tuple(misdirecting))


def _misdirecting(polled: ViewsPolled, members: Collection[str], leader: str) -> dict[str, str]:
    """Map each node that directs clients to a node other than `leader` to that wrong target."""
    non_members = {view.node for view in polled.views}.difference(members)
    return {node: target for node, target in polled.advertised if target != leader and node not in non_members}


def _names(nodes: Sequence[str], leader: str) -> str:
    verb = "name" if len(nodes) > 1 else "names"
    return f"{listed(nodes)} {verb} {leader or 'no leader'}"


def leaders(polled: ViewsPolled, members: Collection[str]) -> set[str]:
    """Return the names that `members` reported as their leader in this poll."""
    return _reported_leaders(polled, members) - {""}


def _reported_leaders(polled: ViewsPolled, members: Collection[str]) -> set[str]:
    """Return `leaders`, and "" if a member reported that it knows none."""
    return {view.leader for view in polled.views if view.node in members and view.leader is not None}


def have_dropped_a_member(evidence: Evidence) -> bool:
    """Return whether a node's member list ever omitted an initial member for which no `Leave` was sent."""
    removed = {op.request.node for op in evidence.history if isinstance(op.request, Leave)}
    started = {start.node for start in evidence.records(Started) if start.has_clients}
    members = started.difference(removed, evidence.spares)
    return any(view.members and members.difference(view.members, [view.node]) for view in _distinct_views(evidence))


def have_ignored_partition(evidence: Evidence) -> bool:
    """Return whether the member lists never changed despite a long partition, so their agreement proves nothing."""
    lists = {(view.node, view.members) for view in _distinct_views(evidence) if view.members is not None}
    if not lists or len(lists) > len(dict(lists)):
        return False
    nodes = {start.node for start in evidence.records(Started)}
    cuts = periods_of(evidence, Cut)
    for since_s in {cut.since_s for cut in cuts}:
        lasting = (cut for cut in cuts if cut.since_s <= since_s and since_s + LONG_PARTITION_S <= cut.until_s)
        if _is_partition({frozenset(cut.nodes) for cut in lasting}, nodes):
            return True
    return False


def _distinct_views(evidence: Evidence) -> set[View]:
    return {view for polled in evidence.records(ViewsPolled) for view in polled.views}


def _is_partition(cut_pairs: Collection[frozenset[str]], nodes: set[str]) -> bool:
    """Return whether the `cut_pairs` of nodes split `nodes` into groups with no path between them."""
    reached = {min(nodes)}
    while more := {far for far in nodes - reached for near in reached if frozenset((near, far)) not in cut_pairs}:
        reached |= more
    return reached != nodes


def disagreement_starts(timeline: Iterable[Record], membership: Membership) -> dict[Disagreement, float]:
    """Map each current disagreement between nodes about the members or the leader to the time at which it began."""
    members = membership.with_clients
    removed = membership.removed
    damaged = membership.damaged_members
    since_s: dict[Disagreement, float] = {}
    for polled in select(timeline, ViewsPolled):
        since_s = {found: since_s.get(found, polled.at_s) for found in disagreements(polled, members, removed, damaged)}
    return since_s


def describe_disagreements(timeline: Iterable[Record], membership: Membership) -> tuple[str, ...]:
    """Return a line for each current disagreement about the members or the leader, with the time it began."""
    starts_s = disagreement_starts(timeline, membership)
    return tuple(f"since {at_s:.4f} {found.sentence}" for found, at_s in starts_s.items())


def summary(found: Iterable[Disagreement]) -> str:
    return "; ".join(disagreement.sentence for disagreement in found)
