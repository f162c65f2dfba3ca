"""Cluster membership, derived from the evidence. Every member must return to service after the faults.

A node stops being a member only through the bench, or through another client's request in the history. A node
that the system evicts by itself still counts as a member.
"""

import math
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from enum import StrEnum

from msgspec.structs import replace

from bench.core.evidence import Evidence
from bench.core.operations import NO_RESPONSE, Access, Join, Leave, Operation, Outcome
from bench.core.timeline import (
    FaultBegan,
    FileDamaged,
    Record,
    ReplicasExcluded,
    ShardsFound,
    Started,
    StartSuppressed,
    Status,
    select,
)
from faults.kinds import KINDS, DamagedFile, MessageFaults


class MemberState(StrEnum):
    """A node's membership state. Each value completes the sentence "n1 is ..."."""

    MEMBER = "a member"
    SPARE = "a spare that has not joined"
    REMOVED = "removed on request"
    DAMAGED = "damaged by the bench"
    """The node may refuse to start or to serve, but must not return wrong data."""
    HELD_BACK = "not started again by the bench"


class Membership(dict[str, MemberState]):
    """A map from each node that has run to its `MemberState`, which says whether it belongs to the cluster.

    `requests` must include the joins and leaves. `spares` are the nodes that were not members at the start.
    """

    def __init__(self, timeline: Sequence[Record], requests: Iterable[Operation], spares: Collection[str]) -> None:
        self._timeline = timeline
        self._requests = [op for op in requests if op.request.access is Access.ADMIN]
        self._spares = spares
        self.leader = _last_leader(timeline)
        """The latest leader status. Its member list resolves joins and leaves of unknown outcome."""
        self.listed = {*self.leader.voters, *self.leader.learners} if self.leader else set()
        self.damaged = _damaged(timeline)
        last_starts = {record.node: record for record in timeline if isinstance(record, (Started, StartSuppressed))}
        for node, start in sorted(last_starts.items()):
            self[node] = self._member_state(node, is_held_back=isinstance(start, StartSuppressed))

    @classmethod
    def of(cls, evidence: Evidence) -> "Membership":
        """Return the membership at the end of the evidence. All callers share it, so do not change it."""
        return evidence.derive(cls._from_evidence)

    @classmethod
    def _from_evidence(cls, evidence: Evidence) -> "Membership":
        return cls(evidence.timeline, evidence.history, evidence.spares)

    @property
    def members(self) -> list[str]:
        return [node for node, member_state in self.items() if member_state is MemberState.MEMBER]

    @property
    def with_clients(self) -> list[str]:
        """The members that accept client connections. Only these are checked for agreement on leader and members."""
        without_clients = {start.node for start in select(self._timeline, Started) if not start.has_clients}
        return [node for node in self.members if node not in without_clients]

    @property
    def excluded_replicas(self) -> set[str]:
        """The nodes whose own copies are not compared, because the system config or the test has declared that."""
        names = self._excluded_names
        leader = self.leader and self.leader.node
        return {
            start.node
            for start in select(self._timeline, Started)
            if names & {start.node, start.role, "leader" if start.node == leader else "follower"}
        }

    @property
    def excluded_until_s(self) -> dict[str, float]:
        """The time up to which each node's own copy was excluded. It is finite if the node has left a declared role."""
        names = self._excluded_names
        until_s: dict[str, float] = {}
        in_role: set[str] = set()
        for status in select(self._timeline, Status):
            if ("leader" if status.role == "Leader" else "follower") in names:
                in_role.add(status.node)
            elif status.node in in_role:
                in_role.remove(status.node)
                until_s[status.node] = status.at_s
        return until_s | dict.fromkeys(self.excluded_replicas, math.inf)

    @property
    def _excluded_names(self) -> set[str]:
        return {name for excluded in select(self._timeline, ReplicasExcluded) for name in excluded.names}

    @property
    def removed(self) -> list[str]:
        return [node for node, member_state in self.items() if member_state is MemberState.REMOVED]

    @property
    def damaged_members(self) -> list[str]:
        """The `damaged` nodes that the bench has neither removed nor held back."""
        return [node for node, member_state in self.items() if member_state is MemberState.DAMAGED]

    @property
    def with_damaged(self) -> list[str]:
        """The members and the damaged members. The system counts both toward a majority."""
        return [*self.members, *self.damaged_members]

    @property
    def held_back(self) -> list[str]:
        return [node for node, member_state in self.items() if member_state is MemberState.HELD_BACK]

    def lacks_majority(self) -> bool:
        """Return whether the bench keeps so many nodes down that a shard, or one type of node, may lack a quorum."""
        if len(self.held_back) > 1 and any(select(self._timeline, ShardsFound)):
            return True  # They may hold the same shard.
        roles = {start.node: start.role for start in select(self._timeline, Started)}
        learners = self.leader.learners if self.leader else ()
        voters = [node for node in (*self.members, *self.held_back) if node not in learners]
        sizes = Counter(roles.get(node) for node in voters)
        missing = Counter(roles.get(node) for node in voters if node in self.held_back)
        return any(2 * count >= sizes[role] for role, count in missing.items())

    def was_asked_to_leave(self, node: str, at_s: float) -> bool:
        """Return whether a request to remove the node was sent by `at_s`, did not fail, and no join has undone it."""
        joins = [join for join in self._sent(node, Join) if join.ok and join.completed_s <= at_s]
        joined_s = max((join.invoked_s for join in joins), default=-math.inf)
        leaves = [leave for leave in self._sent(node, Leave) if leave.outcome is not Outcome.FAILED]
        return any(leave.invoked_s <= at_s and leave.completed_s > joined_s for leave in leaves)

    def removals(self, node: str) -> Iterator[tuple[float, float]]:
        """Yield the time from each request that has removed the node until the next join that did not fail, or inf."""
        joins = [join for join in self._sent(node, Join) if join.outcome is not Outcome.FAILED]
        for leave in self._sent(node, Leave):
            later_s = (join.invoked_s for join in joins if join.completed_s >= leave.invoked_s)
            until_s = min(later_s, default=math.inf)
            is_confirmed = leave.ok or (leave.outcome is Outcome.UNKNOWN and self.get(node) is MemberState.REMOVED)
            if is_confirmed and leave.completed_s < until_s:
                yield leave.invoked_s, until_s

    def last_join_s(self, node: str, until_s: float) -> float:
        """Return when the last request to add the node by `until_s` was sent, even if it failed, or minus infinity."""
        return max((join.invoked_s for join in self._sent(node, Join) if join.invoked_s <= until_s), default=-math.inf)

    def was_removed(self, node: str, at_s: float) -> bool:
        """Return whether the evidence of the whole run confirms that the node was not a member at this time."""
        if self.get(node) is MemberState.SPARE:
            return True
        joins = self._changes(node, Join)
        if any(join.invoked_s <= at_s <= join.completed_s for join in joins) and self._is_removed_before_joins(node):
            return True
        if not self.was_asked_to_leave(node, at_s):
            return False
        # A node that the bench has added again is listed at the end, although it may have left in between.
        is_undone = any(join.ok and join.completed_s > at_s for join in joins)
        is_confirmed = any(leave.ok for leave in self._changes(node, Leave))
        return is_undone or is_confirmed or self.get(node) is not MemberState.MEMBER

    def _is_removed_before_joins(self, node: str) -> bool:
        """Return whether the bench ever kept the node down, which it does when it removes a node to add it again."""
        return any(record.node == node for record in select(self._timeline, StartSuppressed))

    def _member_state(self, node: str, *, is_held_back: bool) -> MemberState:
        joins = self._changes(node, Join)
        leaves = self._changes(node, Leave)
        left_s = max((leave.invoked_s for leave in leaves if leave.ok), default=math.inf)
        may_be_back = any(join.outcome is Outcome.UNKNOWN or join.completed_s > left_s for join in joins)
        if math.isfinite(left_s) and not may_be_back:
            return MemberState.REMOVED
        if node not in self.listed:
            # A request without a response can take effect at any time, even after a later join.
            joined_s = max((join.invoked_s for join in joins if join.ok), default=-math.inf)
            if any(not leave.ok or leave.completed_s > joined_s for leave in leaves):
                return MemberState.REMOVED
            if node in self._spares and math.isinf(joined_s):
                return MemberState.SPARE
        if is_held_back:
            return MemberState.HELD_BACK
        return MemberState.DAMAGED if node in self.damaged else MemberState.MEMBER

    def _sent(self, node: str, kind: type[Join | Leave]) -> list[Operation]:
        return [op for op in self._requests if isinstance(op.request, kind) and op.request.node == node]

    def _changes(self, node: str, kind: type[Join | Leave]) -> list[Operation]:
        """Return the joins or leaves of the node that have taken effect, or may have."""
        changes = self._sent(node, kind)
        if changes and any(isinstance(began.fault, MessageFaults) for began in select(self._timeline, FaultBegan)):
            # The network duplicates requests, and a duplicate has no response.
            changes += [replace(op, response=NO_RESPONSE) for op in changes]
        return [op for op in changes if op.outcome is not Outcome.FAILED]


def _last_leader(timeline: Sequence[Record]) -> Status | None:
    """Return the status of the run's last leader, or None. Prefers nodes that still lead, then the highest term."""
    statuses = list(select(timeline, Status))
    newest_of_each_node = {status.node: status for status in statuses}.values()
    for candidates in (newest_of_each_node, statuses):
        if leaders := [status for status in candidates if status.role == "Leader"]:
            return max(reversed(leaders), key=lambda status: (status.term or 0, status.at_s))
    return None


def _damaged(timeline: Sequence[Record]) -> set[str]:
    """Return the nodes that have a damaged file, or whose latest loss of data removed only some of their files."""
    lacks_files: dict[str, bool] = {}
    for began in select(timeline, FaultBegan):
        facts = KINDS[began.fault.kind]
        # A `DamagedFile` may find nothing to damage, so it counts only through its `FileDamaged` record.
        if facts.damages_files and not isinstance(began.fault, DamagedFile):
            lacks_files[str(began.targets[0])] = facts.breaks_files
    with_lost_files = {node for node, lacks in lacks_files.items() if lacks}
    with_damaged_file = {damage.node for damage in select(timeline, FileDamaged)}
    return with_damaged_file | with_lost_files
