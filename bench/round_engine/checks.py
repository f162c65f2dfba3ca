"""The checks of a case that is still running. They end it early, and report to its search what they have proven."""

import math
from collections.abc import Callable
from dataclasses import replace

from bench.analysis.periods import down_periods
from bench.backend.protocol import Backend
from bench.core.errors import WaitTimeoutError
from bench.core.evidence import Evidence
from bench.core.expected import limits_outages
from bench.core.timeline import EndingFinished, Record, RoundEnded
from bench.core.verdict import Anomaly, Finding, Verdict
from bench.round_engine.search_context import CaseEvent, SearchContext
from faults.unpatched import time

CHECK_SHARE = 0.05
"""The share of a core for the checks between rounds. They only save time, so they must take little."""

FindViolations = Callable[[Evidence, float], list[Finding]]
"""Returns the violations, the worst first. It may assume that there was none before the given time."""


class CaseChecks:
    """The violations of one case so far. The run's verdict comes later, from its stored evidence."""

    def __init__(self, backend: Backend, find: FindViolations, search: SearchContext | None) -> None:
        self._backend = backend
        self._find = find
        self._search = search
        self._clean_until_s = 0.0
        self._due_s = 0.0
        self._violations: list[Finding] = []
        self._first_of_search: set[str] = set()
        """The names of the violations that no other case had found."""

    @property
    def verdict(self) -> Verdict | None:
        """The verdict of the worst violation, if there is one."""
        return self._violations[0].verdict if self._violations else None

    @property
    def is_set_aside(self) -> bool:
        """Whether there are violations, and the search has set all of them aside."""
        set_aside = self._search.set_aside if self._search else ()
        return bool(self._violations) and all(str(found.situation) in set_aside for found in self._violations)

    def run_if_due(self) -> None:
        if self._backend.now_s >= self._due_s:
            self.run()

    def run_in_wait(self, *pending: Record) -> None:
        """Check while a round waits, because a crash or a diverged node often makes it wait until its timeout.

        Raises WaitTimeoutError if the violations are set aside, so that their case ends at once.
        """
        if not self._violations and self._backend.now_s >= self._due_s:
            self.run(*pending, only_final=True)
            if self.is_set_aside:
                raise WaitTimeoutError(f"gave up a wait, because the run was already {self.verdict}")

    def run(self, *pending: Record, only_final: bool = False) -> None:
        """Check the evidence, as if the timeline already had the `pending` records. An INVALID needs no more checks."""
        if self.verdict is Verdict.INVALID:
            return
        since_s = self._backend.now_s
        cpu_s = time.thread_time()
        evidence = self._backend.evidence()
        evidence = replace(evidence, timeline=(*evidence.timeline, *pending))
        violations = self._find(evidence, self._clean_until_s)
        self._violations = [found for found in violations if not found.is_secondary] or violations[:1]
        if only_final and not all(map(self._is_final, self._violations)):
            self._violations = []  # A later check finds them again.
        if not violations:
            self._clean_until_s = since_s
        # On busy cores a check mostly waits for its turn, which costs nothing. In the simulator it takes no time.
        spent_s = min(time.thread_time() - cpu_s, self._backend.now_s - since_s)
        self._due_s = since_s + spent_s / CHECK_SHARE
        for found in self._violations:
            self._report_violation(found, tuple(evidence.records(RoundEnded)))
            if found.verdict is Verdict.INVALID:  # The others are likely to be its consequences.
                break

    def _is_final(self, found: Finding) -> bool:
        """Return whether the violation stands, whatever happens in the rest of its round.

        A request under way may still refute an outage, or remove a node that has exited. And a fault of the disk can
        explain a panic only once its process has ended.
        """
        if found.verdict is not Verdict.CRASH:
            return found.verdict is Verdict.INVALID
        down = {period.target for period in down_periods(self._backend.evidence()) if math.isinf(period.until_s)}
        roster = self._backend.roster()
        return all(node in down and not roster.was_asked_to_leave(node, self._backend.now_s) for node in found.nodes)

    def needs_remedies(self, given_up: EndingFinished) -> bool:
        """Return whether to find out what ends a stall. A search does so only for the first violation of each name."""
        if self._search is None or limits_outages(self._backend.expected):
            return True
        self.run(given_up)
        names = {str(found.situation) for found in self._violations}
        return not names or not names.isdisjoint(self._first_of_search)

    def report(self, activity: str, seconds: float | None = None, pair: str = "") -> None:
        """Report to the search that an activity begins, or has taken `seconds`."""
        search = self._search
        if search is None:
            return
        event = CaseEvent(self._backend.plan.seed, activity, seconds=seconds, pair=pair)
        worst = next((found for found in self._violations if str(found.situation) not in search.set_aside), None)
        if worst:
            event = event._replace(verdict=worst.verdict, is_known=search.has_found(str(worst.situation)))
        search.report(event)

    def _report_violation(self, found: Finding, rounds: tuple[RoundEnded, ...]) -> None:
        search = self._search
        name = str(found.situation)
        if search is None or name in search.set_aside or search.has_found(name):
            return
        self._first_of_search.add(name)
        may_be_expected = found.verdict is Verdict.OUTAGE and limits_outages(self._backend.expected)
        may_be_set_aside = found.anomaly and any(other.startswith(tuple(Anomaly)) for other in search.set_aside)
        if not (may_be_expected or may_be_set_aside):  # Only the ending decides those, and it may rename an anomaly.
            seed = self._backend.plan.seed
            search.report(CaseEvent(seed, "the checks", found.verdict, 0.0, violation=found, rounds=rounds))
