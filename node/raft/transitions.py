"""State changes that a node records in its trace.

`at_s` is when the change took effect, on the node's clock. It can precede the step that detected the change: a paused
leader loses leadership when its lease expires, not when it resumes.
"""

from __future__ import annotations

from enum import StrEnum

import msgspec


class Role(StrEnum):
    FOLLOWER = "Follower"
    PRE_CANDIDATE = "PreCandidate"
    CANDIDATE = "Candidate"
    LEADER = "Leader"


LEADER = Role.LEADER
"""An alias for hot paths: in Python 3.11, looking up an enum member costs as much as a function call."""


class Transition(msgspec.Struct, frozen=True, kw_only=True, tag_field="event", tag=True):
    at_s: float
    term: int


class Cause(StrEnum):
    """The reason why a leader stepped down."""

    LEASE_OVER = "lease over"
    """Too few followers responded in time, or the leader was paused."""
    HIGHER_TERM = "higher term"
    """A message with a higher term arrived before the lease expired."""
    CUT_OFF = "cut off"
    """The connections to a majority broke, and reconnecting failed."""
    HANDED_OVER = "handed over"


class RoleChanged(Transition, frozen=True, kw_only=True, omit_defaults=True, tag="role"):
    role: Role
    cause: Cause | None = None
    """Set when a leader steps down."""
    by: str | None = None
    """The sender of the message with the higher term."""


class TermChanged(Transition, frozen=True, kw_only=True, tag="term"):
    """The current term is now `term`."""


class Voted(Transition, frozen=True, kw_only=True, tag="vote"):
    candidate: str


class Committed(Transition, frozen=True, kw_only=True, tag="commit"):
    commit_index: int
    entry_term: int
    """The term of the entry at `commit_index`."""


class MembershipChanged(Transition, frozen=True, kw_only=True, tag="membership"):
    """A new configuration. A node also records its configuration at startup."""

    index: int
    """Log index of the configuration, committed or not; 0 if there is none."""
    voters: tuple[str, ...]
    others: tuple[str, ...]


class SnapshotTaken(Transition, frozen=True, kw_only=True, tag="snapshot_taken"):
    index: int
    """The last entry that the snapshot covers."""


class SnapshotInstalled(Transition, frozen=True, kw_only=True, tag="snapshot_installed"):
    index: int


class LeadershipTransferred(Transition, frozen=True, kw_only=True, tag="transfer"):
    """The leader stepped down and sent `TimeoutNow` to `to`."""

    to: str
