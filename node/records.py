"""The trace records that the server adds to the core's transitions.

A killed, paused or starved node cannot record that its leadership ended. A leader therefore records its lease in
advance (`Leased`), and readers treat the last recorded expiry as the end of its leadership.
"""

from __future__ import annotations

from node.raft.transitions import Transition


class Started(Transition, frozen=True, kw_only=True, tag="start"):
    """The node started with this persistent state."""

    node: str
    pid: int
    """Identifies the incarnation."""
    voted_for: str | None
    last_index: int


class Applied(Transition, frozen=True, kw_only=True, tag="applied"):
    """The state machine has applied the log up to `index`. `digest` is the hash chain of those entries."""

    index: int
    digest: str


class Leased(Transition, frozen=True, kw_only=True, tag="lease"):
    """The leader's lease runs until `until_s`, unless a later record changes it."""

    until_s: float | None
    """None if the lease never expires, because the node is the only voter."""


class Stopped(Transition, frozen=True, kw_only=True, tag="stop"):
    """The node stopped on request."""
