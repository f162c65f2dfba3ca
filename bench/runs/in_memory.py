"""A simulated run of a case that stores nothing. It has the ending and the checks of a stored run."""

from bench.checkers.fault_coverage import some_fault_hit
from bench.checkers.traces.transitions import traces_follow_raft
from bench.cluster.nemesis import Nemesis
from bench.core.case import Case
from bench.core.errors import ViolationError
from bench.core.verdict import Finding, Visibility
from bench.ending.ending import Ending
from bench.runs import checking
from bench.simulated.backend import SimulatedCluster
from bench.workloads import WORKLOADS
from faults.processes.signals import preserving_interrupt


def play(cluster: SimulatedCluster, case: Case, visibility: Visibility) -> tuple[Finding, ...]:
    """Run the case on a cluster built from its plan, and return its findings. A violated invariant ends the run."""
    backend = cluster.backend
    workload = WORKLOADS[case.workload]
    raised: list[Finding] = []
    try:
        with preserving_interrupt(), cluster.backend.opened():
            Nemesis(cluster, case).play()
            Ending(backend, cluster.injector, workload).run()
            backend.check_clients()
    except ViolationError as error:
        # As in `bench.runs.runner`, prefer the original violation to one raised during cleanup.
        raised.append(checking.finding_of(backend.violation or error, cluster.now_s))
    evidence = backend.black_box_evidence() if visibility is Visibility.BLACK_BOX else backend.evidence()
    checks = list(checking.checks_for_scenario([some_fault_hit], visibility, workload))
    if visibility is Visibility.WHITE_BOX:
        checks.remove(traces_follow_raft)  # Its rules were checked during the run.
    return (*raised, *checking.check_all(checks, evidence, checking.run_unguarded))
