"""Convergence conditions: all members have caught up, and they agree on the leader and the member list."""

import math
from collections.abc import Mapping
from dataclasses import replace

from bench.cluster.backend.protocol import Backend
from bench.cluster.backend.shards import find_leaderless_shard, may_have_lost_a_leader
from bench.cluster.limits import LATE_RESULT_S
from bench.cluster.recovery.probes import Probes
from bench.core.analysis.views import Disagreement, disagreements
from bench.core.status import NodeStatus, have_applied, have_converged, lagging, leader_among
from bench.core.timeline import Converged


def has_converged(backend: Backend) -> bool:
    """Return whether all running members follow one leader and have applied its whole log.

    If so, they have every write acknowledged before the call; the timeline records this for checking later reads.
    Nodes that report no applied index only need to respond and agree on the leader, if any. Nothing is recorded then.
    """
    since_s = backend.now_s
    statuses = running_statuses(backend)
    if not backend.supports("leader"):
        return None not in statuses.values()
    converged = have_converged(statuses) and not _may_have_old_leader(backend, statuses)
    leader = leader_among(statuses.values())
    if converged and leader is not None and backend.supports("applied_index"):
        members = tuple(node for node in leader.members if node in statuses.keys() - _excluded_replicas(backend))
        backend.timeline.record(Converged(backend.now_s, since_s, members))
    return converged


def _may_have_old_leader(backend: Backend, statuses: Mapping[str, NodeStatus | None]) -> bool:
    """Return whether a member that is missing from the leader's member list also claims to lead, or is silent."""
    leader = leader_among(statuses.values())
    listed = (leader.name, *leader.members) if leader else ()
    may_lead = {node for node, status in statuses.items() if status is None or status.role == "Leader"}
    unlisted = may_lead.difference(listed)
    return bool(unlisted) and not unlisted.isdisjoint(backend.membership().members)


def has_further_leaderless_shard(backend: Backend, limit_s: float | None, since_s: float) -> bool:
    """Return whether a wait finds no leader for a shard that is not watched yet. A quiet cluster gets no requests.

    `limit_s` is the exact limit of the wait, if any, which began at `since_s` on the awake clock. The search then takes
    at most half the time that would make the poll late, and leaves the remaining keys to the recovery phase.
    """
    allowed_s = math.inf
    if limit_s:
        allowed_s = min(limit_s, since_s + limit_s + LATE_RESULT_S - backend.clock.awake_s)
    return may_have_lost_a_leader(backend) and find_leaderless_shard(backend, allowed_s / 2)


def differing_views(backend: Backend) -> list[Disagreement]:
    """Poll the nodes, and return the running members' disagreements about the member list and the leader."""
    polled = backend.poll_views()
    membership = backend.membership()
    running = list(filter(backend.processes.is_running, membership.with_clients))
    return disagreements(polled, running, membership.removed, membership.damaged_members)


def running_statuses(backend: Backend) -> dict[str, NodeStatus | None]:
    """Return the status of each node that is neither down nor paused, by name. None means no response.

    An excluded replica that does not lead counts as a node without a log, so that no wait depends on its indexes.
    """
    statuses = {node: backend.status(node) for node in backend.nodes if backend.processes.is_running(node)}
    for node in _excluded_replicas(backend):
        status = statuses.get(node)
        if status and status.role != "Leader":
            statuses[node] = replace(status, inferred=(*status.inferred, "applied_index"))
    return statuses


def _excluded_replicas(backend: Backend) -> set[str]:
    # This runs at every poll, and a membership takes several passes over the timeline.
    return backend.membership().excluded_replicas if backend.state.has_excluded_replicas else set()


class Convergence:
    """A pollable check that all members have caught up. While some lag, it prompts them with extra writes (`probes`).

    In some systems followers always lag, because only the next entry propagates a commit. So it also suffices that
    every member has applied the log that the leader had after a probe. This weaker condition is not recorded for
    checking later reads.
    """

    def __init__(self, backend: Backend, probes: Probes) -> None:
        self._backend = backend
        self.probes = probes
        self._leadership: tuple[str, int] | None = None
        self._goal_index = 0
        """The end of the log after an acknowledged probe, as reported by the leader and term in `_leadership`."""

    def is_reached(self) -> bool:
        """Return whether the convergence `is_seen`. If so, wait for any probes in flight, and then check again."""
        was_idle = self.probes.are_idle
        if not self.is_seen():
            return False
        self.probes.finish()
        return was_idle or self.is_seen()

    def is_seen(self) -> bool:
        """Poll the nodes once, and return whether all have caught up. If not, write now and then to prompt them."""
        backend = self._backend
        probes = self.probes
        if has_converged(backend):
            return True
        if not probes.are_due:
            return False
        has_written = probes.has_written  # First, so that the leader's status is from after that write.
        statuses = running_statuses(backend)
        if has_written and self._has_reached_goal(statuses):
            return True
        probes.send(lagging(statuses) if backend.supports("one_leader") else statuses)
        return False

    def _has_reached_goal(self, statuses: Mapping[str, NodeStatus | None]) -> bool:
        leader = leader_among(statuses.values())
        if leader is None or _may_have_old_leader(self._backend, statuses):
            return False
        if self._leadership != (leader.name, leader.term):
            self._leadership = (leader.name, leader.term)
            self._goal_index = max(leader.last_index, leader.applied_index)
        return have_applied(statuses, leader, self._goal_index)
