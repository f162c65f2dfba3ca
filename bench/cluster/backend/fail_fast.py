"""Checks on a run in progress. They report a violation once it is certain, and can stop the run early.

The run's verdict never comes from here, but from its stored evidence.
"""

import math
import threading
from collections.abc import Callable, Sequence
from dataclasses import replace

from bench.checkers.certainty import is_certain
from bench.core.errors import FailFastError
from bench.core.evidence import Evidence
from bench.core.timeline import FaultBegan, FaultEnded, Record, RoundEnded, Timeline
from bench.core.verdict import CheckResult, Verdict
from faults import locks
from faults.unpatched import time

POLL_S = 1.0
"""The interval at which a live run calls `check_if_due` in the background."""
CPU_SHARE = 0.02
"""The fraction of a core spent on checks, unless that would leave more than `LONG_PAUSE_S` between two of them.

Each check reads the whole history of the keys in use, so a longer pause saves CPU time and misses no operation.
"""
LONG_PAUSE_S = 5.0
MAX_CPU_SHARE = 0.15
LONG_SIMULATION_S = 60.0
SIMULATION_GROWTH = 1.2
"""A long simulation is checked whenever it has grown by this factor, because each check reads all its evidence."""
STABLE_BEFORE_HEAL_S = 0.2
"""How long the faults must be unchanged before a check may delay a heal. An earlier delay could hide a race."""


class FailFastPolicy:
    """The checks that a `FailFastMonitor` runs, and its reaction to certain violations. This base class has none."""

    keeps_faults = False
    """Whether to check before each heal and treat every violation as certain, so that the user can inspect it."""

    def find(self, evidence: Evidence, since_s: float) -> list[CheckResult]:
        """Return the violations, the worst first. It may assume that there was none before `since_s`."""
        return []

    def should_stop(self, certain: Sequence[CheckResult]) -> bool:
        return False

    def announce(self, evidence: Evidence, found: CheckResult) -> None:
        """Report a certain violation that does not stop the run. Called once for each, from any thread."""

    def is_decisive(self, found: CheckResult) -> bool:
        """Return whether a certain violation makes the rest of the run unnecessary, apart from its final reads."""
        return True


class FailFastMonitor:
    """A monitor that looks for violations while a test runs, so that it can fail early. It needs a `policy`."""

    def __init__(self, timeline: Timeline, evidence: Callable[[], Evidence]) -> None:
        self._timeline = timeline
        self._evidence = evidence
        self.policy = FailFastPolicy()
        self._test_thread = threading.get_ident()
        self._lock = locks.Lock()
        self._clean_until_s = 0.0
        self._due_s = 0.0
        self._announced: list[CheckResult] = []
        self._stop_reason: CheckResult | None = None
        self.open_round: Callable[[], RoundEnded] | None = None
        """Returns a provisional `RoundEnded` for the running round, so that a violation can be attributed to it."""
        self.violations: list[CheckResult] = []
        """The violations found by the last check, the worst first."""
        self.certain: list[CheckResult] = []
        """The violations that no later event can refute."""

    def stop(self) -> None:
        """Wait for a running check to finish, and disable further checks."""
        with self._lock:
            self.policy = FailFastPolicy()
            self._stop_reason = None

    @property
    def has_failed(self) -> bool:
        """Whether the last check found an irrefutable violation that makes the rest of the run unnecessary."""
        return any(map(self.policy.is_decisive, self.certain))

    def raise_if_stopping(self) -> None:
        """In the test's thread, raise FailFastError once if a check has found a violation that stops the run."""
        violation = self._stop_reason
        if violation and threading.get_ident() == self._test_thread:
            self.stop()
            raise FailFastError(violation)

    def check_before_heal(self) -> None:
        if not self.policy.keeps_faults:
            return
        changes_s = (record.at_s for record in reversed(self._timeline) if isinstance(record, FaultBegan | FaultEnded))
        if self._timeline.clock() >= next(changes_s, -math.inf) + STABLE_BEFORE_HEAL_S:
            self.check()

    def check_if_due(self) -> None:
        if self._timeline.clock() >= self._due_s and not self._lock.locked():
            self.check()

    def check(self, *pending: Record) -> None:
        """Run the policy's checks now, and raise FailFastError in the test's thread if a violation stops the run.

        The checks see the `pending` records as if they were already on the timeline.
        """
        with self._lock:
            if self._stop_reason is None:
                self._check(pending)
        self.raise_if_stopping()

    def _check(self, pending: Sequence[Record]) -> None:
        policy = self.policy
        since_s = self._timeline.clock()
        cpu_s = time.thread_time()
        open_round = self.open_round
        evidence = self._evidence()
        if open_round:
            pending = (*pending, open_round())
        evidence = replace(evidence, timeline=(*evidence.timeline, *pending))
        found = policy.find(evidence, self._clean_until_s)
        was_clean = not self.violations
        if not found:
            self._clean_until_s = since_s
        self.violations = [result for result in found if not result.is_secondary] or found[:1]
        self.certain = [result for result in self.violations if policy.keeps_faults or is_certain(result, evidence)]
        # Count CPU time, because on a busy machine a check mostly waits for a core. It takes no simulated time.
        spent_s = min(time.thread_time() - cpu_s, self._timeline.clock() - since_s)
        self._due_s = since_s + min(spent_s / CPU_SHARE, max(LONG_PAUSE_S, spent_s / MAX_CPU_SHARE))
        if self._timeline.clock() == since_s > LONG_SIMULATION_S:
            self._due_s = since_s * SIMULATION_GROWTH
        if was_clean and found and not self.certain:  # Most new violations are certain a moment later.
            self._due_s = since_s
        if self.certain and policy.should_stop(self.certain):
            self._stop_reason = self.certain[0]
        else:
            self._announce(evidence)

    def _announce(self, evidence: Evidence) -> None:
        for result in self.certain:
            if not any(_repeats(result, earlier) for earlier in self._announced):
                self._announced.append(result)
                self.policy.announce(evidence, result)


def _repeats(result: CheckResult, earlier: CheckResult) -> bool:
    """Return whether the violation `result` duplicates, or probably follows from, the `earlier` violation."""
    # Later reads may reclassify an INVALID result, and the violations after it are probably its consequences.
    if earlier.verdict is Verdict.INVALID or str(result.signature) == str(earlier.signature):
        return True
    # An outage of reads is renamed once the writes have missed their deadline too.
    are_alike = result.verdict is Verdict.OUTAGE and result.check == earlier.check
    return are_alike and (result.since_s or 0) < (earlier.at_s or 0)
