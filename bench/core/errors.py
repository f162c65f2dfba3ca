"""The errors that a cluster raises."""

from __future__ import annotations

from typing import Any

from bench.core.verdict import Finding, Verdict
from faults.errors import UserError


class WaitTimeoutError(UserError):
    """A named condition did not come true before its deadline."""

    since_s: float | None = None
    """The time at which the wait began."""
    nodes: tuple[str, ...] = ()
    """The nodes that the wait depended on; empty if it may have been any."""


class DidNotStartError(WaitTimeoutError):
    """A node exited during startup. The message includes the end of its output."""


class ViolationError(Exception):
    """A violation detected during a run. `fields` are further fields of its `Finding`."""

    def __init__(self, check: str, reason: str, **fields: Any) -> None:
        super().__init__(check, reason)
        self.finding = Finding(**{"check": check, "verdict": Verdict.INVALID, "reason": reason, **fields})

    def __str__(self) -> str:
        return f"{self.finding.check}: {self.finding.reason}"


class NoSuchNodeError(UserError):
    """The name matches no node, no node currently has the role, or the node is down."""


class UnsupportedError(UserError):
    """The cluster lacks a required capability."""


class ClusterStoppedError(UnsupportedError):
    """The cluster has been stopped and accepts no more requests."""
