"""Replies of the leader, status, peers and health endpoints. Pure.

`now` is the time on the node's own clock, used to check the leader's lease.
"""

from __future__ import annotations

from collections.abc import Mapping

from node.status import Status
from node.web.replies import NO_LEADER, NOT_CLUSTERED, Reply, raft_address


def leader(status: Status | None, now: float) -> Reply:
    """Reply to GET /cluster/leader with the leader's ID and Raft address. `status` is None without a cluster."""
    if status is None:
        return NOT_CLUSTERED
    leader = status.leader_at(now)
    if leader is None:
        return NO_LEADER
    body = {"leader_id": leader, "leader_addr": raft_address(status, leader)}
    return Reply(200, {**body, "is_self": leader == status.node_id})


def peers(status: Status | None, now: float) -> Reply:
    """Reply to GET /cluster/peers with the cluster's members. `status` is None without a cluster."""
    if status is None:
        return NOT_CLUSTERED
    members = _peers(status)
    return Reply(200, {"peers": members, "count": len(members)})


def alive(status: Status | None, now: float) -> Reply:
    """GET /health: always 200."""
    return Reply(200, {"status": "ok", "cluster": _cluster(status, now)})


def ready(status: Status | None, now: float) -> Reply:
    """GET /health/ready: 200 if the node has a leader or is standalone."""
    if status is None or status.leader_at(now) is not None:
        return alive(status, now)
    return Reply(503, {"status": "no leader", "cluster": _cluster(status, now)})


def status_body(status: Status, messages_sent: Mapping[str, int], now: float) -> dict[str, object]:
    """Return the JSON body for GET /cluster/status: the node's role, leader, peers, log indexes and statistics."""
    leader = status.leader_at(now)
    return {
        "node_id": status.node_id,
        "state": status.state_at(now),
        "leader_id": leader,
        "leader_addr": raft_address(status, leader) if leader else None,
        "peers": _peers(status),
        "last_index": status.last_index,
        "applied_index": status.applied_index,
        "commit_index": status.commit_index,
        "stats": {
            "term": status.term,
            "last_log_index": status.last_index,
            "last_log_term": status.last_term,
            "commit_index": status.commit_index,
            "applied_index": status.applied_index,
            "fsm_pending": status.commit_index - status.applied_index,
            "last_snapshot_index": status.snapshot_index,
            "last_snapshot_term": status.snapshot_term,
            "num_peers": max(0, len(status.configuration.servers) - 1),
            "log_digest": status.digest.hex(),
            "messages_sent": messages_sent,
        },
    }


def _cluster(status: Status | None, now: float) -> dict[str, object]:
    if status is None:
        return {"enabled": False}
    return {"enabled": True, "state": status.state_at(now), "leader": status.leader_at(now)}


def _peers(status: Status) -> list[dict[str, str]]:
    return [
        {"id": server.id, "address": server.address, "state": server.suffrage.value}
        for server in status.configuration.servers
    ]
