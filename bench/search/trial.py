"""Trials: the results of single runs of cases, simulated or live."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace

import msgspec

from bench.core.case import Case
from bench.core.verdict import Anomaly, Finding, Fingerprint, Verdict, Visibility, by_precedence, distinct_violations
from bench.runs.checking import OUTCOME
from bench.runs.in_memory import play
from bench.runs.runner import Run
from bench.simulated.backend import SimulatedCluster, observer_for

OTHER_SEEDS = range(101, 106)
"""Seeds for testing whether a violation reproduces reliably."""
PASSED = Finding(OUTCOME, Verdict.VALID, "no violation")


@dataclass(frozen=True)
class Trial:
    """A case and the result of running it once."""

    case: Case
    finding: Finding
    """The finding that explains the verdict."""
    digest: str | None = None
    """A digest of all simulated events; a replay gives the same one."""
    run: Run | None = None
    """The stored run, unless the case ran in memory."""
    virtual_s: float = 0.0
    cpu_s: float = field(default=0.0, compare=False)
    """The CPU time of a run in memory."""
    files: Mapping[str, bytes] = field(default_factory=dict)
    """The files of `run`, on their way from another machine."""
    violations: tuple[Finding, ...] = ()
    """The first violation of each kind."""

    @classmethod
    def of(cls, case: Case, run: Run) -> Trial:
        return cls(case, run.decisive, run.digest, run, violations=tuple(distinct_violations(run.findings)))

    @property
    def violation(self) -> Finding | None:
        return self.finding if self.finding.verdict.is_violation else None

    @property
    def is_decided(self) -> bool:
        return self.finding.verdict not in (Verdict.UNKNOWN, Verdict.SKIPPED)

    @property
    def fingerprint(self) -> Fingerprint | None:
        return self.violation.fingerprint if self.violation else None

    def repeats(self, other: Trial) -> bool:
        """Return whether this trial shows the other's violation. On real processes, various checks may prove it."""
        wanted = other.finding.anomaly
        if wanted is None:
            return self.fingerprint == other.fingerprint
        if wanted is Anomaly.LOST_OR_STALE:
            return self.finding.anomaly in (wanted, Anomaly.LOST_WRITE, Anomaly.STALE_READ)
        return self.finding.anomaly is wanted

    def by_kind(self) -> list[Trial]:
        """Return the trial once for each kind of violation in it, so that a frequent crash hides no other."""
        return [replace(self, finding=finding) for finding in self.violations or filter(None, [self.violation])]


RunCase = Callable[[Case], Trial]


def run_trial(case: Case, visibility: Visibility = Visibility.WHITE_BOX) -> Trial:
    """Simulate the case in memory. Raises LookupError for an unknown flaw."""
    began_s = time.process_time()
    cluster = SimulatedCluster(case.plan, observer=observer_for(visibility))
    findings = by_precedence([PASSED, *play(cluster, case, visibility)])
    digest = cluster.backend.world.run_digest.digest()
    cpu_s, violations = time.process_time() - began_s, tuple(distinct_violations(findings))
    return Trial(case, findings[0], digest, virtual_s=cluster.now_s, cpu_s=cpu_s, violations=violations)


def detect(case: Case) -> tuple[Visibility, Trial] | None:
    """Return the visibility that detects the case's violation and its trial, trying traces before white-box checks.

    Raises LookupError for an unknown flaw.
    """
    for visibility in (Visibility.TRACES, Visibility.WHITE_BOX):
        if (trial := run_trial(case, visibility)).violation:
            return visibility, trial
    return None


def fails_with_most_seeds(failed: Trial, run: RunCase) -> bool:
    """Return whether most other seeds reproduce the violation.

    A case that depends on its seed rarely fails on a live cluster.
    """
    reproduced = {True: 0, False: 0}
    for seed in OTHER_SEEDS:
        reproduced[run(msgspec.structs.replace(failed.case, seed=seed)).fingerprint == failed.fingerprint] += 1
        if max(reproduced.values()) * 2 > len(OTHER_SEEDS):
            break
    return reproduced[True] > reproduced[False]
