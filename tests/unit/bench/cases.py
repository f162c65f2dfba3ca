"""Helpers for tests that run cases."""

from __future__ import annotations

import random

from bench.backends.simulated.backend import SimulatedCluster
from bench.checkers.crashes import no_node_crashes
from bench.checkers.outages.liveness import service_recovers
from bench.cluster.cluster import Cluster
from bench.cluster.nemesis import Nemesis
from bench.cluster.recovery.phase import RecoveryPhase
from bench.core.case import Case, Rounds
from bench.core.evidence import Evidence
from bench.core.verdict import CheckResult, Verdict
from bench.workloads import WORKLOADS
from tools.fuzz_node.schedules import generate

PASSED = CheckResult("outcome", Verdict.VALID, "no violation")


def rounds_of(case: Case) -> Rounds:
    assert isinstance(case.body, Rounds)
    return case.body


def run_with_recovery(cluster: Cluster, case: Case) -> None:
    Nemesis(cluster, case).run()
    cluster.backend.diagnoses = True
    RecoveryPhase(cluster.backend, cluster.injector, WORKLOADS[case.workload]).run()


def assert_recovered(cluster: Cluster) -> None:
    """Assert that no node has crashed and that the recovery phase finished in time.

    Neither raises an error by itself.
    """
    evidence = cluster.backend.evidence()
    for result in (*no_node_crashes(evidence), service_recovers(evidence)):
        assert result.verdict is Verdict.VALID, result.reason


def under_random_faults(workload: str, *, seed: int) -> Evidence:
    """Return the evidence of a random schedule on five simulated nodes, whose clients run this workload."""
    schedule = generate(random.Random(f"{seed}/faults"), 5)
    case = Case(seed=seed, workload=workload, body=schedule).with_body(rate_per_s=20.0)
    cluster = SimulatedCluster(case.plan)
    with cluster.backend.opened():
        run_with_recovery(cluster, case)
    return cluster.backend.evidence()
