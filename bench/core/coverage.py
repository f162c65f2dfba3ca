"""A count of what one run or many have tested."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field

from bench.core.timeline import RoundEnded


@dataclass(frozen=True)
class Coverage:
    """The faults by `Fault.kind`, the rounds and the operations of some runs. `+` adds two."""

    played: Counter[str] = field(default_factory=Counter)
    hit: Counter[str] = field(default_factory=Counter)
    misses: dict[str, str] = field(default_factory=dict)
    """The reason for one miss of each kind."""
    rounds: tuple[RoundEnded, ...] = ()
    longest_outage: tuple[float, str] = (0.0, "")
    """The seconds in which a healthy majority acknowledged no write, and their round."""
    milliseconds: Counter[str] = field(default_factory=Counter)
    """The time for each part of the runs."""
    acknowledged: int = 0
    expected: Counter[str] = field(default_factory=Counter)
    """The exits, log lines and outages that were by design, by the rule that they matched."""

    def __add__(self, other: Coverage) -> Coverage:
        return Coverage(
            self.played + other.played,
            self.hit + other.hit,
            self.misses | other.misses,
            self.rounds + other.rounds,
            max(self.longest_outage, other.longest_outage),
            self.milliseconds + other.milliseconds,
            self.acknowledged + other.acknowledged,
            self.expected + other.expected,
        )
