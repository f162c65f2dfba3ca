"""A random fault schedule under each workload."""

import random

from bench.checkers import some_fault_hit
from bench.cluster import Cluster
from bench.scenarios.random_schedules import generate
from bench.scenarios.registry import scenario
from bench.scenarios.steps import play_faults
from bench.workloads import WORKLOADS, needs_of

RATE_PER_S = 20.0
"""Requests per second for each client."""


@scenario(
    nodes=5,
    minimum=3,
    checks=lambda workload: [*WORKLOADS[workload].all_checks, some_fault_hit],
    needs=lambda workload: [*needs_of(workload, retries=False), "identical_nodes"],
    each={"workload": list(WORKLOADS)},
)
def faults_at_random(cluster: Cluster, workload: str) -> None:
    """The client history stays consistent under random faults, and service resumes after they heal."""
    schedule = generate(random.Random(f"{cluster.plan.seed}/faults"), len(cluster.nodes))
    play_faults(cluster, schedule.faults, length_s=schedule.length_s, workload=workload, rate_per_s=RATE_PER_S)
