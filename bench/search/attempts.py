"""The violations that cases report while they run.

An attempt is one run of a seed's case. A seed has several if Dask loses a worker, or if a search is resumed. A failure
may not recur, so only the result of the same attempt can replace a reported violation.
"""

from dataclasses import dataclass, field

from bench.core.verdict import Verdict
from bench.search.case_result import CaseResult
from bench.search.context import CaseEvent


@dataclass
class CaseAttempt:
    """One run of a seed's case: its violation events and its result, which on Dask can arrive in any order."""

    events: list[CaseEvent] = field(default_factory=list)
    result: CaseResult | None = None

    @property
    def lost_violations(self) -> list[CaseEvent]:
        """The events with a proven violation that the attempt's result lacks. Empty if the attempt passed.

        The final checks can rename a violation, so a final violation that is at least as severe counts as the same.
        """
        if self._has_passed:
            return []
        failures = self.result.by_signature() if self.result else []
        ranks = [failure.result.verdict.rank for failure in failures if failure.signature not in failure.ignored]
        return [
            event
            for event in self.events
            if event.violation and not any(rank <= event.violation.verdict.rank for rank in ranks)
        ]

    @property
    def is_inconclusive(self) -> bool:
        """Whether the final checks contradict a proven violation, or have not decided a suspected one."""
        proven = {event.verdict for event in self.events if event.violation}
        if self.result and self.result.is_decided:
            return self._has_passed and bool(proven)
        return any(event.verdict not in proven for event in self.events)

    @property
    def _has_passed(self) -> bool:
        return self.result is not None and self.result.result.verdict is Verdict.VALID
