"""A trial: one simulated run of a case, up to its first violation."""

from __future__ import annotations

import time
from dataclasses import dataclass, replace
from pathlib import Path

import msgspec

from bench.checkers import traces_follow_raft
from bench.core.case import Case
from bench.core.cluster import ViolationError
from bench.core.nemesis import Nemesis
from bench.core.verdict import Finding, Fingerprint, Verdict, Visibility
from bench.runs import checking
from bench.simulated.cluster import SimulatedCluster, observer_for
from faults.signals import preserving_interrupt

OTHER_SEEDS = range(101, 106)
"""Seeds for testing whether a violation reproduces reliably."""


@dataclass(frozen=True)
class Violation:
    """A failing case with its finding."""

    case: Case
    finding: Finding
    digest: str = ""
    """A digest of all events up to the violation; a replay gives the same one."""
    run_folder: Path | None = None
    """The stored run that shows the violation, if there is one."""

    @property
    def fingerprint(self) -> Fingerprint:
        return self.finding.fingerprint


@dataclass(frozen=True)
class Trial:
    virtual_s: float
    cpu_s: float
    violation: Violation | None = None
    digest: str = ""


def run_trial(case: Case, visibility: Visibility = Visibility.WHITE_BOX) -> Trial:
    """Simulate the case until it converges or violates a property. Raises LookupError for an unknown flaw."""
    began_s = time.process_time()
    cluster = SimulatedCluster(case.plan, observer=observer_for(visibility))
    finding = play(cluster, case, visibility)
    digest = cluster.world.run_digest.digest()
    violation = Violation(case, finding, digest) if finding else None
    return Trial(cluster.now_s, time.process_time() - began_s, violation, digest)


def detect(case: Case) -> tuple[Visibility, Violation] | None:
    """Return the case's violation and the visibility that detects it, trying traces before white-box checks.

    Raises LookupError for an unknown flaw.
    """
    for visibility in (Visibility.TRACES, Visibility.WHITE_BOX):
        if (violation := run_trial(case, visibility).violation) is not None:
            return visibility, violation
    return None


def fails_with_most_seeds(original: Violation, visibility: Visibility) -> bool:
    """Return whether most other seeds reproduce the violation.

    A case that depends on its seed rarely fails on a live cluster.
    """
    reproduced = {True: 0, False: 0}
    for seed in OTHER_SEEDS:
        violation = run_trial(msgspec.structs.replace(original.case, seed=seed), visibility).violation
        reproduced[violation is not None and violation.fingerprint == original.fingerprint] += 1
        if max(reproduced.values()) * 2 > len(OTHER_SEEDS):
            break
    return reproduced[True] > reproduced[False]


def play(cluster: SimulatedCluster, case: Case, visibility: Visibility) -> Finding | None:
    """Run the case on a cluster built from its plan, and return the first violation, if any.

    A violation raised during the run is also stored in `cluster.violation`.
    """
    try:
        with preserving_interrupt(), cluster.opened():
            Nemesis(cluster, case).play()
    except ViolationError as error:
        # As in `bench.runs.runner`, prefer the original violation to one raised during cleanup.
        cluster.violation = cluster.violation or error
        return checking.finding_of(cluster.violation, cluster.now_s)
    return _check_evidence(cluster, visibility)


def _check_evidence(cluster: SimulatedCluster, visibility: Visibility) -> Finding | None:
    evidence = cluster.black_box_evidence() if visibility is Visibility.BLACK_BOX else cluster.evidence()
    checks = [check for check in checking.checks_for_case(visibility) if check in checking.CHECK_VISIBILITY]
    if visibility is Visibility.WHITE_BOX:
        checks.remove(traces_follow_raft)  # Its rules were checked during the run.
    findings = (replace(check(evidence), detected_by=checking.CHECK_VISIBILITY[check]) for check in checks)
    return next((finding for finding in findings if finding.verdict is Verdict.INVALID), None)
