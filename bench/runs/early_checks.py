"""The checks during a run: which of them run, and whether a certain violation is announced or stops the run.

`bench.cluster.backend.fail_fast` decides when they run.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from bench.cluster.backend.fail_fast import FailFastPolicy
from bench.cluster.backend.protocol import Backend
from bench.core.case import Rounds
from bench.core.evidence import Evidence
from bench.core.timeline import StacksDumped
from bench.core.verdict import CheckResult, Verdict
from bench.core.violation import is_covered
from bench.runs import checking
from bench.runs.specs import RunSpec
from bench.runs.store import Recording
from bench.verdicts.table import is_user_check


@dataclass
class EarlyChecks(FailFastPolicy):
    """The policy of a run, as its specification requires."""

    spec: RunSpec
    backend: Backend
    recording: Recording | None
    evidence_with_traces: Callable[[], Evidence]
    keeps_faults: bool

    def find(self, evidence: Evidence, since_s: float) -> list[CheckResult]:
        checks = self.spec.checks
        if self.keeps_faults:
            return checking.violations_among(checking.check_all(checks, self.evidence_with_traces()))
        if not (self.spec.case and isinstance(self.spec.case.body, Rounds)):  # A test's check may need the whole run.
            checks = tuple(check for check in checks if not is_user_check(check))
        return checking.violations_so_far(checks, evidence, since_s)

    def should_stop(self, certain: Sequence[CheckResult]) -> bool:
        is_wanted = self.keeps_faults or bool(self.spec.is_wanted and self.spec.is_wanted(certain))
        if is_wanted:
            self._stacks_at(certain[0])
        return is_wanted

    def announce(self, evidence: Evidence, found: CheckResult) -> None:
        if self.spec.announce and self.recording:
            known = list(evidence.records(StacksDumped))
            dumps = [dump for dump in self._stacks_at(found) if dump not in known]
            self.recording.store_secrets()  # The report hides them in the log.
            self.spec.announce(self.recording.folder, replace(evidence, timeline=(*evidence.timeline, *dumps)), found)

    def is_decisive(self, found: CheckResult) -> bool:
        if self.spec.is_wanted:  # The wanted violation may still follow a crash or an outage.
            return found.verdict is Verdict.INVALID
        return not is_covered(str(found.signature), self.spec.ignored)

    def _stacks_at(self, found: CheckResult) -> list[StacksDumped]:
        """Return the nodes' stack dumps for the outage `found`, dumping now if needed. [] for any other violation."""
        return self.backend.stacks.of_outage(found.at_s or 0.0) if found.verdict is Verdict.OUTAGE else []
