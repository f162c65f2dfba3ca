"""One case tried: played in virtual time, and the first promise that it breaks."""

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
"""With which a case is tried for being steady."""


@dataclass(frozen=True)
class Violation:
    """A case that breaks a promise."""

    case: Case
    finding: Finding
    digest: str = ""
    """A digest of all that happened until then; playing the case again gives the same."""
    run_folder: Path | None = None
    """The stored run that shows the violation, if there is one."""

    @property
    def fingerprint(self) -> Fingerprint:
        return self.finding.fingerprint


@dataclass(frozen=True)
class Trial:
    """What came of a case."""

    virtual_s: float
    cpu_s: float
    violation: Violation | None = None
    digest: str = ""
    """Of all that happened."""


def run_trial(case: Case, visibility: Visibility = Visibility.WHITE_BOX) -> Trial:
    """Play the case from its beginning to agreement, or to the first violation. Raises LookupError for an unknown
    flaw."""
    began_s = time.process_time()
    cluster = SimulatedCluster(case.plan, observer=observer_for(visibility))
    found = play(cluster, case, visibility)
    digest = cluster.world.run_digest.digest()
    violation = Violation(case, found, digest) if found else None
    return Trial(cluster.now_s, time.process_time() - began_s, violation, digest)


def detect(case: Case) -> tuple[Visibility, Violation] | None:
    """Who sees what the case breaks: the judges of real processes if they can, else those who read the core. Raises
    LookupError for an unknown flaw."""
    for visibility in (Visibility.TRACES, Visibility.WHITE_BOX):
        if (violation := run_trial(case, visibility).violation) is not None:
            return visibility, violation
    return None


def fails_with_most_seeds(found: Violation, visibility: Visibility) -> bool:
    """Whether most other seeds break the same promise with the same faults. A case that needs luck hardly ever fails on
    real processes, where chance is another each time."""
    again = {True: 0, False: 0}
    for seed in OTHER_SEEDS:
        violation = run_trial(msgspec.structs.replace(found.case, seed=seed), visibility).violation
        again[violation is not None and violation.fingerprint == found.fingerprint] += 1
        if max(again.values()) * 2 > len(OTHER_SEEDS):
            break
    return again[True] > again[False]


def play(cluster: SimulatedCluster, case: Case, visibility: Visibility) -> Finding | None:
    """Play the case on a cluster of its plan. Returns the first promise that it breaks, if it breaks one; what was seen
    broken meanwhile is `cluster.violation`."""
    try:
        with preserving_interrupt(), cluster.opened():
            Nemesis(cluster, case).play()
    except ViolationError as last:
        # As in `bench.runs.runner`: what a node does when it is let go says less than how it failed.
        cluster.violation = cluster.violation or last
        return checking.finding_of(cluster.violation, cluster.now_s)
    return _convicted(cluster, visibility)


def _convicted(cluster: SimulatedCluster, visibility: Visibility) -> Finding | None:
    """The first finding that the evidence shows a promise to be broken."""
    evidence = cluster.black_box_evidence() if visibility is Visibility.BLACK_BOX else cluster.evidence()
    checks = [check for check in checking.checks_for_case(visibility) if check in checking.CHECK_VISIBILITY]
    if visibility is Visibility.WHITE_BOX:
        checks.remove(traces_follow_raft)  # Its rules were checked during the run.
    found = (replace(check(evidence), detected_by=checking.CHECK_VISIBILITY[check]) for check in checks)
    return next((finding for finding in found if finding.verdict is Verdict.INVALID), None)
