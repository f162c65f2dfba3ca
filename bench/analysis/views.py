"""The comparison of the nodes' views: the members that each node lists, and the leader that it names."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import NamedTuple

from bench.core.timeline import Record, ViewsPolled, select
from faults.phrases import listed


class Disagreement(NamedTuple):
    sentence: str
    nodes: tuple[str, ...]
    """The nodes that it concerns."""


def disagreements(polled: ViewsPolled, members: Collection[str]) -> list[Disagreement]:
    """Return how the views of these members differ from those of a whole cluster. Silent members are left out."""
    return [*of_members(polled, members), *of_leader(polled, members)]


def of_members(polled: ViewsPolled, members: Collection[str]) -> Iterator[Disagreement]:
    """Yield who does not list whom. A node need not list itself, and may list nodes that are no members."""
    by_missing: dict[tuple[str, ...], list[str]] = defaultdict(list)
    for view in polled.views:
        if view.node in members and view.members is not None:
            missing = set(members).difference(view.members, [view.node])
            by_missing[tuple(sorted(missing))].append(view.node)
    by_missing.pop((), None)
    for missing_nodes, nodes in by_missing.items():
        verb = "do" if len(nodes) > 1 else "does"
        yield Disagreement(f"{listed(nodes)} {verb} not list {listed(missing_nodes, 'or')}", (*missing_nodes, *nodes))


def of_leader(polled: ViewsPolled, members: Collection[str]) -> Iterator[Disagreement]:
    """Yield one disagreement unless all name the same leader, and that leader has responded."""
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
        yield Disagreement(f"{sentence}, which does not respond", (first,))


def _names(nodes: Sequence[str], leader: str) -> str:
    verb = "name" if len(nodes) > 1 else "names"
    return f"{listed(nodes)} {verb} {leader or 'none'}"


def with_starts(timeline: Iterable[Record], members: Collection[str]) -> dict[Disagreement, float]:
    """Return the disagreements of the last poll, each with the time since which every poll has shown it."""
    since_s: dict[Disagreement, float] = {}
    for polled in select(timeline, ViewsPolled):
        since_s = {found: since_s.get(found, polled.at_s) for found in disagreements(polled, members)}
    return since_s


def describe_starts(timeline: Iterable[Record], members: Collection[str]) -> tuple[str, ...]:
    """Return a line for each item of `with_starts`, for the details of a finding."""
    return tuple(f"since {at_s:.4f} {found.sentence}" for found, at_s in with_starts(timeline, members).items())


def summary(found: Iterable[Disagreement]) -> str:
    return "; ".join(disagreement.sentence for disagreement in found)
