"""Errors returned to clients, in addition to those in `node.raft.errors`.

`node.client_requests.ERROR_CODES` records which of them are definite failures.
"""

from __future__ import annotations


class LeadershipLostError(Exception):
    """The node lost leadership before the request was decided. The outcome is unknown."""


class OverwrittenError(Exception):
    """Another leader's entry has replaced this one, which has not taken effect and never will."""


class StoppingError(Exception):
    """The node is going down; nothing was proposed."""


class NothingToSnapshotError(Exception):
    """Nothing has been applied yet."""


class ChangeTimeoutError(Exception):
    """A membership change or leadership transfer timed out. The message describes the resulting state."""
