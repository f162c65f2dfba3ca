"""Errors returned to clients, in addition to those in `node.raft.errors`.

`node.client_requests.ERROR_CODES` records which of them are definite failures.
"""

from __future__ import annotations


class LeadershipLostError(Exception):
    """The node lost leadership before the request was decided. The outcome is unknown."""


class OverwrittenError(Exception):
    """Another leader's entry replaced the request's entry, so the request never takes effect."""


class StoppingError(Exception):
    """The node is shutting down and did not propose the request."""


class NothingToSnapshotError(Exception):
    """A snapshot was requested before any log entry was applied."""


class ChangeTimeoutError(Exception):
    """A membership change or leadership transfer timed out. The message describes the resulting state."""
