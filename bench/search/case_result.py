"""The result of one case, simulated or live."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace

from bench.core.case import Case
from bench.core.verdict import Anomaly, Finding, Fingerprint, Verdict, Visibility, by_precedence, distinct_violations
from bench.runs.checking import CRASHED
from bench.runs.runner import Run, open_run
from bench.runs.specs import prepare_case


@dataclass(frozen=True)
class CaseResult:
    """A case and the result of running it once, either in memory or as a stored `run`."""

    case: Case
    finding: Finding
    """The finding that explains the verdict."""
    other_violations: tuple[Finding, ...] = ()
    """The first violation of each further kind."""
    is_shrunk: bool = False

    # Only for a stored run
    run: Run | None = None
    files: Mapping[str, bytes] = field(default_factory=dict)
    """The files of `run`, on their way from another machine."""

    # Only for a run in memory
    digest: str | None = None
    """A digest of all simulated events; a replay gives the same one."""
    virtual_s: float = 0.0
    cpu_s: float = field(default=0.0, compare=False)

    @classmethod
    def of(cls, case: Case, run: Run) -> CaseResult:
        violations = distinct_violations(run.findings)
        return cls(case, run.decisive, other_violations=tuple(violations[1:]), run=run)

    @property
    def violation(self) -> Finding | None:
        return self.finding if self.finding.verdict.is_violation else None

    @property
    def is_decided(self) -> bool:
        return self.finding.verdict not in (Verdict.UNKNOWN, Verdict.SKIPPED)

    @property
    def fingerprint(self) -> Fingerprint | None:
        return self.violation.fingerprint if self.violation else None

    def repeats(self, other: CaseResult) -> bool:
        """Return whether this result shows the other's violation. On real processes, various checks may prove it."""
        wanted = other.finding.anomaly
        if wanted is None:
            return self.fingerprint == other.fingerprint
        if wanted is Anomaly.LOST_OR_STALE:
            return self.finding.anomaly in (wanted, Anomaly.LOST_WRITE, Anomaly.STALE_READ)
        return self.finding.anomaly is wanted

    def by_kind(self) -> list[CaseResult]:
        """Return this result once for each kind of violation in it, so that a frequent crash hides no other."""
        if not self.violation:
            return []
        violations = (self.violation, *self.other_violations)
        return [replace(self, finding=violation, other_violations=()) for violation in violations]

    def find_repeat_of(self, other: CaseResult) -> CaseResult | None:
        """Return the one of `by_kind` that shows the other's violation, if any."""
        return next((failure for failure in self.by_kind() if failure.repeats(other)), None)


RunCase = Callable[[Case], CaseResult]


def simulate(case: Case, visibility: Visibility = Visibility.WHITE_BOX) -> CaseResult:
    """Simulate the case in memory. Raises LookupError for an unknown flaw, and RuntimeError for a bug of the bench."""
    began_s = time.process_time()
    spec, test = prepare_case(case, world="simulated", visibility=visibility)
    with open_run(spec, runs=None) as session:
        session.play(test)
    for finding in session.findings:
        if finding.rule == CRASHED:  # No stored run would keep the traceback.
            raise RuntimeError("\n".join((f"cannot simulate seed {case.seed}:", *finding.details, finding.reason)))
    cluster = session.simulated_cluster
    findings = by_precedence(session.findings)
    violations = distinct_violations(findings)
    return CaseResult(
        case,
        findings[0],
        other_violations=tuple(violations[1:]),
        digest=cluster.backend.world.run_digest.digest(),
        virtual_s=cluster.now_s,
        cpu_s=time.process_time() - began_s,
    )
