"""A node's published state: immutable, so any thread may read it. Pure.

All fields are captured together: the digest matches the applied index, and the lease matches the trace.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

import msgspec

from node.raft import Configuration, Role

STATES = {
    Role.FOLLOWER: "Follower",
    Role.PRE_CANDIDATE: "Candidate",
    Role.CANDIDATE: "Candidate",
    Role.LEADER: "Leader",
}
"""Konsul's name for each role, which /cluster/status shows."""
SHUTDOWN = "Shutdown"
NO_FOLLOWERS: Mapping[str, int] = {}


class RedirectTarget(NamedTuple):
    leader: str
    http_address: str


class Status(msgspec.Struct, frozen=True):
    """An immutable copy of a node's Raft state, such as its role, term and indexes, for the HTTP threads to read."""

    node_id: str
    role: Role
    term: int
    leader: str | None
    lease_until_s: float
    last_index: int
    last_term: int
    commit_index: int
    applied_index: int
    snapshot_index: int
    snapshot_term: int
    digest: bytes
    """A hash chain over all entries up to `applied_index`."""
    configuration: Configuration
    cluster_id: str
    leader_changes: int
    matched: Mapping[str, int]
    """On a leader, each follower's match index as of the last trace record."""
    http_addresses: Mapping[str, str]
    """The known HTTP addresses of the leader and other members."""
    ended: bool = False
    """Whether the node is stopping or has failed."""

    def is_leader_at(self, now: float) -> bool:
        """Return whether this node is the leader and its lease holds at `now`."""
        return self.role is Role.LEADER and now < self.lease_until_s and not self.ended

    def leader_at(self, now: float) -> str | None:
        """Return the leader's name, or None if it is unknown, this node has stopped, or its own lease expired."""
        if self.ended:
            return None
        if self.role is Role.LEADER:
            return self.node_id if self.is_leader_at(now) else None
        return self.leader

    def redirect_target_at(self, now: float) -> RedirectTarget | None:
        """Return the leader to redirect clients to, or None if it is unknown or this node is the leader."""
        leader = self.leader_at(now)
        if leader is None or leader == self.node_id:
            return None
        address = self.http_addresses.get(leader)
        return RedirectTarget(leader, address) if address else None

    def state_at(self, now: float) -> str:
        """Return the state to report. A leader with an expired lease reports itself as a follower."""
        if self.ended:
            return SHUTDOWN
        return STATES[Role.FOLLOWER if self.role is Role.LEADER and not self.is_leader_at(now) else self.role]


def admits(configuration: Configuration, cluster_id: str, sender: str, sender_cluster_id: str) -> bool:
    """Return whether a server in cluster `cluster_id` accepts messages from `sender`.

    It accepts any sender from its own cluster (see `node.raft.membership`), and new members that have no cluster ID
    yet. A server without a cluster ID accepts all senders.
    """
    return (
        not cluster_id
        or sender_cluster_id == cluster_id
        or (not sender_cluster_id and configuration.get(sender) is not None)
    )
