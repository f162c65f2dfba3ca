"""One case tried: played in virtual time, and the first promise that it breaks."""

from __future__ import annotations

import time
from dataclasses import dataclass, replace
from pathlib import Path

import msgspec

from bench.checkers import traces_follow_raft
from bench.core.case import Case
from bench.core.cluster import PromiseBrokenError
from bench.core.nemesis import Player
from bench.core.verdict import Finding, Fingerprint, Sight, Verdict
from bench.runs import checking
from bench.simulated.cluster import SimulatedCluster, watcher
from faults.signals import heeded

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


def try_out(case: Case, sight: Sight = Sight.CORE) -> Trial:
    """Play the case from its beginning to agreement, or to the first violation. Raises LookupError for an unknown
    flaw."""
    began_s = time.process_time()
    cluster = SimulatedCluster(case.plan, observer=watcher(sight))
    found = play(cluster, case, sight)
    digest = cluster.world.chronicle.digest()
    violation = Violation(case, found, digest) if found else None
    return Trial(cluster.now_s, time.process_time() - began_s, violation, digest)


def convicted(case: Case) -> tuple[Sight, Violation] | None:
    """Who sees what the case breaks: the judges of real processes if they can, else those who read the core. Raises
    LookupError for an unknown flaw."""
    for sight in (Sight.TRACES, Sight.CORE):
        if (violation := try_out(case, sight).violation) is not None:
            return sight, violation
    return None


def is_steady(found: Violation, sight: Sight) -> bool:
    """Whether most other seeds break the same promise with the same faults. A case that needs luck hardly ever fails on
    real processes, where chance is another each time."""
    again = {True: 0, False: 0}
    for seed in OTHER_SEEDS:
        violation = try_out(msgspec.structs.replace(found.case, seed=seed), sight).violation
        again[violation is not None and violation.fingerprint == found.fingerprint] += 1
        if max(again.values()) * 2 > len(OTHER_SEEDS):
            break
    return again[True] > again[False]


def play(cluster: SimulatedCluster, case: Case, sight: Sight) -> Finding | None:
    """Play the case on a cluster of its plan. Returns the first promise that it breaks, if it breaks one; what was seen
    broken meanwhile is `cluster.broken`."""
    try:
        with heeded(), cluster.opened():
            Player(cluster, case).play()
    except PromiseBrokenError as last:
        # As in `bench.runs.runner`: what a node does when it is let go says less than how it failed.
        cluster.broken = cluster.broken or last
        return checking.broken(cluster.broken, cluster.now_s)
    return _convicted(cluster, sight)


def _convicted(cluster: SimulatedCluster, sight: Sight) -> Finding | None:
    """The first finding that the evidence shows a promise to be broken."""
    evidence = cluster.seen_from_outside() if sight is Sight.OUTSIDE else cluster.evidence()
    checks = [check for check in checking.of_a_case(sight) if check in checking.WITNESSES]
    if sight is Sight.CORE:
        checks.remove(traces_follow_raft)  # Its rules were checked during the run.
    found = (replace(check(evidence), witness=checking.WITNESSES[check]) for check in checks)
    return next((finding for finding in found if finding.verdict is Verdict.INVALID), None)
