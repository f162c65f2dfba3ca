"""The progress of a search's running and finished cases, since `explore` was started or resumed."""

import time
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field

from bench.core.verdict import CheckResult, Verdict, signature
from bench.core.violation import is_covered
from bench.replays.known import KnownFinding
from bench.runs.result import Run
from bench.search.case_result import CaseResult
from bench.search.context import CaseEvent, with_events
from bench.search.seeds import Ranges, difference, ranges_of, union
from bench.search.sweeps import Executions

LONG_RUN_S = 20.0
"""Progress shows the time of a round that takes longer than this, because its cluster may have an outage."""


class RoundProgress:
    """Round counts and current activities, built from case events. `earlier` has the counts from before --resume."""

    def __init__(self, earlier: Executions) -> None:
        self.executions = earlier
        self.position = 0
        """The number of events that have been read."""
        self._begun = Counter[str]()
        self._current: dict[int, tuple[CaseEvent, float]] = {}
        """The current activity of each running case by seed, with the monotonic time at which it was read."""

    def read(self, queue: list[CaseEvent], running: Collection[int]) -> list[CaseEvent]:
        """Update the progress from the queue's new events, and return them. `running` has the unfinished seeds."""
        events = queue[self.position :]
        self.position += len(events)
        self.executions = with_events(self.executions, events)
        for event in events:
            if event.seconds is None:
                self._begun[event.activity] += 1
                self._current[event.seed] = (event, time.monotonic())
        self._current = {seed: self._current[seed] for seed in running if seed in self._current}
        return events

    def count_begun(self, rounds: Collection[str]) -> int:
        """Return how many times the named rounds have started in total, not counting runs before --resume."""
        return sum(self._begun[name] for name in rounds)

    def describe(self) -> Iterator[str]:
        """Yield the current activity of each running case, such as "the recovery phase after OUTAGE (for 58 s)"."""
        for event, since_s in self._current.values():
            running = event.pair or event.activity
            if event.verdict:
                running += f" after {event.verdict}"
            spent_s = time.monotonic() - since_s
            yield f"{running} (for {spent_s:.0f} s)" if spent_s > LONG_RUN_S else running


@dataclass
class CaseAttempt:
    """One run of a seed's case: its violation events and its result, which on Dask can arrive in any order.

    A seed has several attempts if Dask loses a worker, or if a search is resumed. A failure may not recur, so only the
    result of the same attempt can replace a reported violation.
    """

    events: list[CaseEvent] = field(default_factory=list)
    result: CaseResult | None = None

    @property
    def lost_violations(self) -> list[CaseEvent]:
        """The violations proven mid-run that are missing from the final result. Empty if the attempt passed.

        The final checks can rename a violation, so a final violation that is at least as severe counts as the same.
        """
        if self._has_passed:
            return []
        failures = self.result.by_signature() if self.result else []
        counting = (failure for failure in failures if not is_covered(failure.signature, failure.ignored))
        ranks = [failure.result.verdict.rank for failure in counting]
        return [
            event
            for event in self.events
            if event.violation and not any(rank <= event.violation.verdict.rank for rank in ranks)
        ]

    @property
    def renamed(self) -> dict[str, CaseEvent]:
        """The violations reported mid-run to which the final checks gave another signature, by that signature."""
        if not (self.result and self.result.violation):
            return {}
        final = {str(signature(found)): found for found in (self.result.violation, *self.result.other_violations)}
        return {
            name: event
            for name, found in final.items()
            for event in self.events
            if event.violation and event.signature not in final and _is_same_failure(event.violation, found)
        }

    @property
    def is_inconclusive(self) -> bool:
        """Whether a violation reported mid-run is in doubt: proven in a run that passed, or suspected and undecided."""
        proven = {event.verdict for event in self.events if event.violation}
        if self.result and self.result.is_decided:
            return self._has_passed and bool(proven)
        return any(event.verdict not in proven for event in self.events)

    @property
    def _has_passed(self) -> bool:
        return self.result is not None and self.result.result.verdict is Verdict.VALID


def _is_same_failure(reported: CheckResult, final: CheckResult) -> bool:
    """Return whether a violation that a case reported mid-run is this final one, whatever their names are.

    The final reads can turn a stale read into a lost write, and the traces "no writes" into "no leader".
    """
    if reported.verdict is not final.verdict:
        return False
    if final.verdict is Verdict.OUTAGE:
        since_s = max(outage.since_s or 0 for outage in (reported, final))
        return all(since_s <= (outage.until_s or outage.at_s or 0) for outage in (reported, final))
    return final.verdict is Verdict.INVALID


class Totals:
    """The seeds and results of one invocation of `explore`, without those from before --resume."""

    def __init__(self) -> None:
        self.submitted: Ranges = ()
        self.returned: Ranges = ()
        self.executed: list[CaseResult] = []
        self.failed: list[CaseResult] = []
        """The results with a violation that is not known, one for each run and failure signature."""
        self.found_s: dict[str, float] = {}
        """The seconds until each failure signature was first reported."""
        self.too_long: set[str] = set()
        """The rounds that were due at some time, but did not fit."""
        self._began_s = time.monotonic()

    def add(self, result: CaseResult, known: Sequence[KnownFinding] = ()) -> None:
        self.returned = union(self.returned, ranges_of([result.case.seed]))
        self.executed.append(result)
        for failure in result.by_signature():
            if not failure.known_as(known):
                self.failed.append(failure)
                self.note_found(failure.signature)

    def note_found(self, signature: str) -> None:
        self.found_s.setdefault(signature, time.monotonic() - self._began_s)

    @property
    def interrupted(self) -> Ranges:
        """The seeds that were in flight when the search stopped, as at an INVALID or Ctrl-C."""
        return difference(self.submitted, self.returned)

    def runs(self, *, decided: bool) -> list[Run]:
        """Return the runs that were VALID or had a violation if `decided`, and all other runs otherwise."""
        return [executed.run for executed in self.executed if executed.run and executed.is_decided == decided]

    def overhead_s(self) -> float:
        """Return the mean seconds that a finished case spent on its start plus its recovery phase, or 0."""
        times_ms = [executed.run.coverage.milliseconds for executed in self.executed if executed.run]
        return sum(parts["starts"] + parts["recoveries"] for parts in times_ms) / 1000 / max(1, len(times_ms))
