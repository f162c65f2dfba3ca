"""A count of what one run or many have tested."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field


@dataclass(frozen=True)
class Coverage:
    """The faults by `Fault.kind`, the crash points and the operations of some runs. `+` adds two."""

    played: Counter[str] = field(default_factory=Counter)
    hit: Counter[str] = field(default_factory=Counter)
    misses: dict[str, str] = field(default_factory=dict)
    """The reason for one miss of each kind."""
    points_seen: frozenset[tuple[str, str]] = frozenset()
    points_tried: frozenset[tuple[str, str]] = frozenset()
    """Pairs of a fault and a point."""
    acknowledged: int = 0
    expected: Counter[str] = field(default_factory=Counter)
    """The exits, log lines and outages that were by design, by the rule that they matched."""

    def __add__(self, other: Coverage) -> Coverage:
        return Coverage(
            self.played + other.played,
            self.hit + other.hit,
            self.misses | other.misses,
            self.points_seen | other.points_seen,
            self.points_tried | other.points_tried,
            self.acknowledged + other.acknowledged,
            self.expected + other.expected,
        )
