"""The nemesis, on a cluster whose clock does not start at zero."""

from __future__ import annotations

import pytest

from bench.core.case import Case, Settings
from bench.core.cluster import ViolationError
from bench.core.nemesis import Nemesis
from bench.core.operations import AdminRequest, Join, Leave, TakeSnapshot, Transfer
from bench.core.schedule import AnyFault, Ask, Clients, Crash, Schedule
from bench.simulated.cluster import SimulatedCluster
from bench.workloads.key_value.requests import Get, WriteRequest

THREE = ("n1", "n2", "n3")
BEFORE_S = 3.0


def run_faults(*faults: AnyFault, kind: type[SimulatedCluster] = SimulatedCluster) -> SimulatedCluster:
    schedule = Schedule(nodes=THREE, members=THREE, length_s=3.0, faults=faults)
    case = Case(schedule=schedule, settings=Settings(start_s=0.0), seed=3)
    cluster = kind(case.plan)
    with cluster.opened():
        cluster.pass_time(BEFORE_S)
        Nemesis(cluster, case).play()
    return cluster


def test_fault_times_are_relative_to_start_of_case() -> None:
    crash, clients = Crash(at_s=1.0, for_s=0.5, node="n2"), Clients(at_s=0.5, for_s=1.5, number=1)
    cluster = run_faults(crash, clients)
    events = [(r["event"], r["fault"], r["at_s"]) for r in cluster.timeline if r["event"] in ("begins", "over")]
    assert events == [
        ("begins", clients, pytest.approx(BEFORE_S + 0.5)),
        ("begins", crash, pytest.approx(BEFORE_S + 1.0)),
        ("over", crash, pytest.approx(BEFORE_S + 1.5)),
        ("over", clients, pytest.approx(BEFORE_S + 2.0)),
    ]


class SlowStartCluster(SimulatedCluster):
    """A cluster whose nodes take two seconds to start."""

    def await_started(self) -> float:
        self.pass_time(self.now_s + 2.0)
        return 2.0


def test_slow_startup_postpones_faults_and_clients() -> None:
    cluster = run_faults(
        Clients(at_s=0.0, for_s=1.0, number=3), Crash(at_s=1.0, for_s=0.5, node="n2"), kind=SlowStartCluster
    )
    (killed,) = [record["at_s"] for record in cluster.timeline if record["event"] == "kill"]
    invoked_s = min(op.invoked_s for op in cluster.history)
    assert (killed, invoked_s > BEFORE_S + 2.0) == (pytest.approx(BEFORE_S + 3.0), True)


def test_admin_request_is_retried_until_its_interval_ends() -> None:
    snapshot = Ask(at_s=0.5, for_s=1.5, node="n2", what=TakeSnapshot())
    cluster = run_faults(Crash(at_s=0.0, for_s=3.0, node="n2"), snapshot)
    invoked_s = [op.invoked_s - BEFORE_S for op in cluster.history if op.request == TakeSnapshot()]
    assert len(invoked_s) > 3
    assert (invoked_s[0], invoked_s[-1] < 2.0) == (0.5, True)


def test_clients_stop_when_their_interval_ends() -> None:
    cluster = run_faults(Clients(at_s=0.5, for_s=1.5, number=4))
    writes = [
        op for op in cluster.history if isinstance(op.request, WriteRequest) and op.request.client_id != "last wishes"
    ]
    invoked_s = [op.invoked_s - BEFORE_S for op in writes]
    assert 0.5 < min(invoked_s) < max(invoked_s) < 2.0


def test_final_reads_are_served() -> None:
    last = [op.request for op in run_faults().history if op.outcome == "ok"][-2:]
    assert [request.freshness for request in last if isinstance(request, Get)] == ["linearizable", "lease"]


class StarvedCluster(SimulatedCluster):
    """A cluster in which every wait overruns by eight seconds after convergence."""

    late_s = 0.0

    def converged(self) -> bool:
        converged = super().converged()
        self.late_s = 8.0 if converged else 0.0
        return converged

    def pass_time(self, until_s: float) -> None:
        super().pass_time(until_s + self.late_s)


def test_served_requests_extend_the_recovery_deadline() -> None:
    cluster = run_faults(Clients(at_s=0.5, for_s=1.5, number=1), kind=StarvedCluster)
    assert cluster.now_s > BEFORE_S + 40


@pytest.mark.parametrize("what", [Leave("leader"), Leave("follower"), Join("follower"), Transfer("follower")])
def test_roles_in_admin_requests_are_resolved(what: AdminRequest) -> None:
    cluster = run_faults(Ask(at_s=2.0, for_s=1.0, node="leader", what=what))
    (request,) = {op.request for op in cluster.history if isinstance(op.request, type(what))}
    (named,) = {getattr(request, field) for field in ("node", "to") if hasattr(request, field)}
    assert named in THREE


def test_crash_at_time_zero_delays_first_start() -> None:
    cluster = run_faults(Crash(at_s=0.0, for_s=1.0, node="n1"))
    starts_s = [record["at_s"] for record in cluster.evidence().traces["n1"] if record["event"] == "start"]
    assert len(starts_s) == 1
    assert starts_s[0] > BEFORE_S + 1.0
    assert "kill" not in [record["event"] for record in cluster.timeline]


class LateCrashCluster(SimulatedCluster):
    """A cluster in which a node exits just before the final check."""

    def check_final_state(self) -> None:
        self.world.nodes["n2"].ended("injected exit")
        super().check_final_state()


def test_unexpected_exit_is_a_violation() -> None:
    with pytest.raises(ViolationError, match="no_node_crashes: n2 exited unexpectedly"):
        run_faults(kind=LateCrashCluster)


class LostMajorityCluster(SimulatedCluster):
    """A cluster in which two nodes exit during recovery."""

    def converged(self) -> bool:
        for node in ("n2", "n3"):
            self.world.nodes[node].ended("injected exit")
        return False


def test_crashed_majority_is_reported_as_crash_not_divergence() -> None:
    with pytest.raises(ViolationError, match="no_node_crashes: n2 exited unexpectedly"):
        run_faults(kind=LostMajorityCluster)
