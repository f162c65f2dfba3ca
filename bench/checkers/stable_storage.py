"""Raft's assumption that persisted state survives a restart (Figure 2, persistent state).

A node that loses persisted state may vote twice in a term or drop entries that it acknowledged. A violation after
such a loss is not a bug in the node.
"""

from __future__ import annotations

import functools
import math
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import NamedTuple

from bench.core.evidence import Evidence, Record
from bench.core.verdict import Finding, Verdict

DOWN = ("kill", "died", "shut_down")


class Loss(NamedTuple):
    """A restart with persisted state missing."""

    node: str
    at_s: float
    down_s: float
    """When the node went down."""
    how: str

    def __str__(self) -> str:
        return f"at {self.at_s:.4f} {self.node} came back {self.how}"


def losses(evidence: Evidence) -> Iterator[Loss]:
    """Yield the restarts that lost persisted state, in time order."""
    down_s: dict[str, float] = {}
    for record in evidence.timeline:
        if record["event"] in DOWN:
            down_s[record["node"]] = record["at_s"]
        elif record["event"] == "restart" and (how := _describe_loss(record)):
            since_s = down_s.setdefault(record["node"], record["at_s"])
            yield Loss(record["node"], record["at_s"], since_s, how)


def _describe_loss(record: Record) -> str:
    if record.get("wipe"):
        return "with an empty disk"
    if record.get("older"):
        return "with an older copy of its disk"
    return f"without its {record['without']}" if record.get("without") else ""


def excused(finding: Finding, evidence: Evidence) -> Finding:
    """Downgrade an INVALID finding to UNKNOWN if a node may have lost persisted state before the violation."""
    at_s = math.inf if finding.at_s is None else finding.at_s
    loss = next((loss for loss in losses(evidence) if loss.down_s <= at_s), None)
    if finding.verdict is not Verdict.INVALID or loss is None:
        return finding
    reason = f"{finding.reason}; but {loss}, and this check assumes stable storage"
    return replace(finding, verdict=Verdict.UNKNOWN, reason=reason)


def assumes_stable_storage(check: Callable[[Evidence], Finding]) -> Callable[[Evidence], Finding]:
    """Make a check report UNKNOWN for violations that follow a loss of persisted state."""

    @functools.wraps(check)
    def wrapper(evidence: Evidence) -> Finding:
        return excused(check(evidence), evidence)

    return wrapper
