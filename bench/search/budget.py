"""The time limit of a search as a budget: whether a round still fits before the recovery phase of its case."""

import statistics
from collections.abc import Iterable
from dataclasses import dataclass, field
from functools import cached_property

from bench.core.analysis.backoff import ABANDON_S
from bench.core.case import PlannedRound
from bench.scenarios.rounds import ROUNDS, SWEEPS
from bench.search.memory import Memory
from bench.search.selection import BASIC_ROUNDS
from faults.unpatched import time

USUAL_S = 4.0
"""The assumed duration of a round while none has run."""
UNTIMED_FACTOR = 2
"""A round that has never run is assumed to take this many times as long as a typical one."""
RECOVERY_FACTOR = 3
"""The recovery phase takes at least this many basic rounds, as it heals, restarts and reads the whole cluster."""


def typical_s(memory: Memory, names: Iterable[str]) -> float:
    """Return the median duration of the named rounds that have run."""
    return statistics.median([*filter(None, map(memory.duration_s, names))] or [USUAL_S])


@dataclass(frozen=True)
class Budget:
    """The time that a case has left for rounds."""

    ends_at: float
    """The search's limit, in seconds since the epoch."""
    recovery_s: float = 0.0
    """The case's own estimate for its recovery phase, which is too low for a system that serves late after a start."""
    memory: Memory = field(default_factory=Memory)
    """The durations in this search so far, and in earlier ones."""

    @property
    def is_over(self) -> bool:
        return time.time() >= self.ends_at

    def fits(self, planned: PlannedRound, times: int = 1) -> bool:
        """Return whether the round can still run this many `times`, and leave time for the recovery phase."""
        needed_s = times * self.expected_s(planned) + self._reserved_s
        return time.time() + needed_s < self.ends_at

    def expected_s(self, planned: PlannedRound) -> float:
        """Return the usual duration of this step or pair, or else of its round, or else a cautious guess.

        A node may take `ABANDON_S` to give up a stranded connection, and no heal shortens that wait.
        """
        own_s = self.memory.duration_s(str(planned))
        plain_s = self.memory.duration_s(planned.name)
        if plain_s is None:
            may_be_silent = planned.name in ROUNDS and "strand" in ROUNDS[planned.name].needs
            plain_s = UNTIMED_FACTOR * self._typical_s + (ABANDON_S if may_be_silent else 0)
        return own_s or plain_s + (self._typical_s if planned.modifier else 0)

    @cached_property
    def _reserved_s(self) -> float:
        basic_s = list(filter(None, map(self.memory.duration_s, BASIC_ROUNDS)))
        return max(self.recovery_s, RECOVERY_FACTOR * statistics.median(basic_s or [0]))

    @cached_property
    def _typical_s(self) -> float:
        return typical_s(self.memory, (name for name in self.memory.entries if name.partition(" ")[0] not in SWEEPS))
