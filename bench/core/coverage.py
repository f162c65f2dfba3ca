"""Coverage counters: the faults, rounds and operations that one or more runs exercised."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field

from bench.core.case import PlannedRound
from bench.core.timeline import RoundEnded


@dataclass(frozen=True)
class RoundResult:
    """The result of a round (one short fault scenario): whether it completed and created the state that it tests."""

    ended: RoundEnded
    has_faults: bool = True
    fault_missed: str = ""
    """Why a fault that the round requires had no effect, or ""."""

    @property
    def unmet_precondition(self) -> str:
        """Why the round did not create the state that it tests. "" if it did create that state."""
        if self.ended.missed:
            return self.ended.missed
        if self.fault_missed:
            return self.fault_missed
        if not self.ended.observations:
            return "completed, but the round states no observation; call context.observe"
        if unobserved := [what for what, is_seen in self.ended.observations if not is_seen]:
            return f"completed, but it was not observed that {', or that '.join(unobserved)}"
        return ""


@dataclass(frozen=True)
class Coverage:
    """Counts of the faults, rounds and operations that some runs exercised. `+` combines two coverages."""

    injected: Counter[str] = field(default_factory=Counter)
    hit: Counter[str] = field(default_factory=Counter)
    misses: dict[str, str] = field(default_factory=dict)
    """For each kind of fault that once had no effect, one reason why."""
    rounds: tuple[RoundEnded, ...] = ()
    longest_outage: tuple[float, str] = (0.0, "")
    """The seconds and the round of the longest OUTAGE, or time in which a healthy majority acknowledged no write."""
    milliseconds: Counter[str] = field(default_factory=Counter)
    """The time spent in each phase of the runs."""
    acknowledged: int = 0
    waived: Counter[str] = field(default_factory=Counter)
    """How often each waiver was applied, by its line in `CheckResult.waived`."""
    results: tuple[RoundResult, ...] = ()
    write_gaps_ms: Counter[str] = field(default_factory=Counter)
    """The longest time without an acknowledged write, by the name of the round, whatever its faults."""
    writes: int = 0
    """The acknowledged writes of keys. Other workloads read every write at the end, and count none here."""
    verified_writes: int = 0
    """The number of `writes` whose loss the checks would have detected."""

    @property
    def preconditions_met(self) -> list[PlannedRound]:
        return [result.ended.round for result in self.results if not result.unmet_precondition]

    def __add__(self, other: Coverage) -> Coverage:
        return Coverage(
            self.injected + other.injected,
            self.hit + other.hit,
            self.misses | other.misses,
            self.rounds + other.rounds,
            max(self.longest_outage, other.longest_outage),
            self.milliseconds + other.milliseconds,
            self.acknowledged + other.acknowledged,
            self.waived + other.waived,
            self.results + other.results,
            self.write_gaps_ms | other.write_gaps_ms,
            self.writes + other.writes,
            self.verified_writes + other.verified_writes,
        )


def unmet_preconditions(results: Sequence[RoundResult]) -> dict[str, str]:
    """Map the name of each round (fault scenario) that never created the state it tests to the latest reason why."""
    met = {result.ended.round.name for result in results if not result.unmet_precondition}
    reasons = {result.ended.round.name: result.unmet_precondition for result in results}
    return {name: reason for name, reason in reasons.items() if name not in met}
