"""The link between a search and one of its running cases."""

import math
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from bench.core.case import PlannedRound, Rounds
from bench.core.evidence import Evidence
from bench.core.timeline import RoundEnded
from bench.core.verdict import Anomaly, Finding

CHECKS = "the checks"
ENDING = "the ending"


class CaseEvent(NamedTuple):
    """A report from the running case of `seed`."""

    seed: int
    activity: str
    """The name of a round, `CHECKS`, `ENDING`, or the reason for a slow start."""
    verdict: str = ""
    """The verdict of the case's violation so far, if it has one that is not set aside."""
    seconds: float | None = None
    """The length of a round that has ended. With None, the activity begins."""
    pair: str = ""
    """The round with its circumstance, if it has one."""
    violation: Finding | None = None
    """A violation that the case has just proven."""
    rounds: tuple[RoundEnded, ...] = ()
    """The rounds up to that violation, so that it can be replayed even if the case never ends."""
    is_known: bool = False
    """Whether the search already has the violation behind `verdict`, from this case or another."""
    attempt: str = ""
    """An ID that distinguishes the runs of one seed on Dask."""
    explanation: str = ""
    """The text that explains the violation which the case has just reported."""

    @property
    def finding(self) -> str:
        """The name of the `violation`, or ""."""
        return str(self.violation.situation) if self.violation else ""


Plays = Mapping[str, tuple[int, float]]
"""The number of plays of each activity, and their seconds. A pair of a round and a circumstance has no seconds."""


def with_events(earlier: Plays, events: Iterable[CaseEvent]) -> Plays:
    """Return the plays after these events. A play counts when it begins, and its seconds when it ends."""
    plays = dict(earlier)
    for event in events:
        number, seconds = plays.get(event.activity, (0, 0.0))
        plays[event.activity] = (number + 1, seconds) if event.seconds is None else (number, seconds + event.seconds)
        if event.pair and event.seconds is None:
            plays[event.pair] = (plays.get(event.pair, (0, 0.0))[0] + 1, 0.0)
    return plays


RoundOrder = Callable[[Rounds, int, Callable[[], bool], Callable[[], Plays]], Iterator[PlannedRound]]
"""Chooses a case's rounds, each after the previous one has ended.

Its arguments are the body, the seed, a test for time for another round, and `SearchContext.plays`.
"""


@dataclass(frozen=True)
class SearchContext:
    """A search's deadline, its order of rounds, and what its other cases have played.

    A case plays rounds until its start and ending take only a fifth of its time.
    """

    order: RoundOrder
    ends_at: float = math.inf
    """The time after which only a case's first round begins, in seconds since the epoch."""
    points: tuple[tuple[str, str], ...] = ()
    """The round and the crash point of each fault that earlier cases have placed at one."""
    events: list[CaseEvent] = field(default_factory=list)
    """The queue that all cases on this machine append to. They also read it, so that they play different rounds."""
    position: int = 0
    earlier: Plays = field(default_factory=dict)
    """The plays before `position` in the queue, and those before --resume."""
    found: frozenset[str] = frozenset()
    """The names of the violations before `position`."""
    set_aside: tuple[str, ...] = ()

    def report(self, event: CaseEvent) -> None:
        self.events.append(event)

    def report_if_new(self, seed: int, found: Finding, evidence: Evidence) -> bool:
        """Report a certain violation, unless it is known or may be set aside. Return whether it was reported."""
        name = str(found.situation)
        # The ending may rename an anomaly.
        may_be_set_aside = found.anomaly and any(other.startswith(tuple(Anomaly)) for other in self.set_aside)
        if name in self.set_aside or may_be_set_aside or self.has_found(name):
            return False
        rounds = tuple(evidence.records(RoundEnded))
        self.report(CaseEvent(seed, CHECKS, found.verdict, 0.0, violation=found, rounds=rounds))
        return True

    def has_found(self, name: str) -> bool:
        return name in self.found or any(event.finding == name for event in self.events[self.position :])

    def has_other_case(self, seed: int) -> bool:
        """Return whether another case has run on this machine since that of `seed` began."""
        return any(event.seed != seed and event.seconds is None for event in self.events[self.position :])

    def plays(self) -> Plays:
        return with_events(self.earlier, self.events[self.position :])
