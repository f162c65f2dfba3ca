"""A simulated run of a case that stores nothing and ends at its first violation."""

from __future__ import annotations

from dataclasses import replace

from bench.checkers import traces_follow_raft
from bench.cluster.nemesis import Nemesis
from bench.core.case import Case
from bench.core.errors import ViolationError
from bench.core.verdict import Finding, Visibility, first_violation
from bench.runs import checking
from bench.simulated.backend import SimulatedCluster
from faults.processes.signals import preserving_interrupt


def play(cluster: SimulatedCluster, case: Case, visibility: Visibility) -> Finding | None:
    """Run the case on a cluster built from its plan, and return the first violation, if any.

    A violation raised during the run is also stored in `cluster.backend.violation`.
    """
    try:
        with preserving_interrupt(), cluster.opened():
            Nemesis(cluster, case).play()
    except ViolationError as error:
        # As in `bench.runs.runner`, prefer the original violation to one raised during cleanup.
        cluster.backend.violation = cluster.backend.violation or error
        raised = checking.finding_of(cluster.backend.violation, cluster.now_s)
        return first_violation(filter(None, (raised, _check_evidence(cluster, case, visibility))))
    return _check_evidence(cluster, case, visibility)


def _check_evidence(cluster: SimulatedCluster, case: Case, visibility: Visibility) -> Finding | None:
    evidence = (
        cluster.backend.black_box_evidence() if visibility is Visibility.BLACK_BOX else cluster.backend.evidence()
    )
    checks = [check for check in checking.checks_for_case(case, visibility) if check in checking.CHECK_VISIBILITY]
    if visibility is Visibility.WHITE_BOX:
        checks.remove(traces_follow_raft)  # Its rules were checked during the run.
    findings = (replace(check(evidence), detected_by=checking.CHECK_VISIBILITY[check]) for check in checks)
    return first_violation(findings)
