"""Raft timeouts and flow-control limits."""

from __future__ import annotations

from dataclasses import dataclass

MAX_TURN_S = 0.015
CLOCK_RATIO = 1.1
"""Assumed bound on the ratio of two clock rates. Voters lengthen the leases they grant by this factor."""


@dataclass(frozen=True)
class Timing:
    """Raft timeouts in seconds, named as in Konsul's configuration."""

    heartbeat_timeout_s: float = 1.0
    """Silence after which a follower suspects its leader and stops rejecting candidates."""
    election_timeout_s: float = 1.0
    """The timeout of a leadership transfer. An election's timeout is random, between 1x and 2x this value."""
    leader_lease_timeout_s: float = 0.5
    """Lease duration, from the send time of the last request that a majority acknowledged."""
    commit_timeout_s: float = 0.05
    """Followers are sent a new commit index within this time, even if there is nothing else to send."""

    def __post_init__(self) -> None:
        assert self.election_timeout_s >= self.heartbeat_timeout_s >= self.leader_lease_timeout_s > 0

    @property
    def heartbeat_interval_s(self) -> float:
        return self.heartbeat_timeout_s / 10

    @property
    def turn_s(self) -> float:
        """The delay between successive candidates: long enough to collect votes, which avoids split votes."""
        return min(self.heartbeat_interval_s, MAX_TURN_S)

    @property
    def pre_vote_hold_s(self) -> float:
        """The time for which a voter that granted a pre-vote rejects other candidates, to avoid split votes."""
        return 3 * self.turn_s

    @property
    def round_trip_s(self) -> float:
        """The longest supported round trip. On slower links a leader could not renew its lease."""
        return self.leader_lease_timeout_s


@dataclass(frozen=True)
class FlowLimits:
    """Limits on unacknowledged data per follower, and on entries applied per step."""

    entries_per_message: int = 64
    bytes_per_message: int = 256 * 1024
    entries_in_flight: int = 8192
    bytes_in_flight: int = 1024 * 1024
    """Counts entry payloads only, and fits the transport's capacity. The last message may exceed in-flight limits."""
    entries_applied_at_once: int = 128
    """Batch size for applying, so that a lagging follower keeps receiving between batches."""
    snapshot_chunk_bytes: int = 128 * 1024
    snapshot_bytes_in_flight: int = 512 * 1024
