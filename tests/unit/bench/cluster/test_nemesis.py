"""The nemesis, on a cluster whose clock does not start at zero."""

from __future__ import annotations

import math

import pytest

from bench.backends.simulated.backend import SimulatedBackend
from bench.checkers.crashes import no_node_crashes
from bench.checkers.outages.liveness import recovery_deadline_s, service_recovers
from bench.cluster.cluster import Cluster
from bench.core.analysis.periods import fault_periods
from bench.core.case import Case, NodeSettings, Settings
from bench.core.operations import AdminRequest, Join, Leave, TakeSnapshot, Transfer
from bench.core.schedule import Admin, AnyAction, Clients, Schedule
from bench.core.status import NodeStatus
from bench.core.timeline import Converged, Killed, RecoveryBegan, RecoveryFinished, RecoveryOutcome, select
from bench.core.verdict import Verdict, by_precedence
from bench.runs.checking import check_all
from bench.workloads.key_value.durability import acknowledged_writes_survive
from bench.workloads.key_value.requests import WriteRequest
from faults.kinds import Kill
from tests.unit.bench.cases import assert_recovered, run_with_recovery

THREE = ("n1", "n2", "n3")
BEFORE_S = 3.0


def run_faults(
    *faults: AnyAction, kind: type[SimulatedBackend] = SimulatedBackend, recovers: bool = True
) -> SimulatedBackend:
    schedule = Schedule(nodes=THREE, members=THREE, length_s=3.0, faults=faults)
    case = Case(settings=Settings(node=NodeSettings(start_s=0.0)), seed=3, body=schedule)
    cluster = Cluster(backend := kind(case.plan))
    with cluster.backend.opened():
        backend.pass_time(BEFORE_S)
        run_with_recovery(cluster, case)
        if recovers:
            assert_recovered(cluster)
    return backend


def test_fault_times_are_relative_to_start_of_case() -> None:
    crash, clients = Kill(at_s=1.0, for_s=0.5, node="n2"), Clients(at_s=0.5, for_s=1.5, number=1)
    backend = run_faults(crash, clients)
    (period,) = fault_periods(backend.timeline)
    assert period.fault == crash
    assert period.since_s == BEFORE_S + 1.0
    assert period.until_s == BEFORE_S + 1.5
    assert BEFORE_S + 0.5 < min(op.invoked_s for op in backend.history) < BEFORE_S + 1.0


class SlowStart(SimulatedBackend):
    """A cluster whose nodes take two seconds to start."""

    def await_started(self) -> float:
        self.pass_time(self.now_s + 2.0)
        return 2.0


def test_slow_startup_postpones_faults_and_clients() -> None:
    backend = run_faults(Clients(at_s=0.0, for_s=1.0, number=3), Kill(at_s=1.0, for_s=0.5, node="n2"), kind=SlowStart)
    (killed,) = [record.at_s for record in select(backend.timeline, Killed)]
    invoked_s = min(op.invoked_s for op in backend.history)
    assert killed == pytest.approx(BEFORE_S + 3.0)
    assert invoked_s > BEFORE_S + 2.0


def test_admin_request_is_retried_until_its_interval_ends() -> None:
    snapshot = Admin(at_s=0.5, for_s=1.5, node="n2", request=TakeSnapshot())
    backend = run_faults(Kill(at_s=0.0, for_s=3.0, node="n2"), snapshot)
    invoked_s = [op.invoked_s - BEFORE_S for op in backend.history if op.request == TakeSnapshot()]
    assert len(invoked_s) > 3
    assert invoked_s[0] == 0.5
    assert invoked_s[-1] < 2.0


def test_clients_stop_when_their_interval_ends() -> None:
    backend = run_faults(Clients(at_s=0.5, for_s=1.5, number=4))
    (recovery,) = select(backend.timeline, RecoveryBegan)
    writes = [
        op for op in backend.history if isinstance(op.request, WriteRequest) and op.client < recovery.first_client
    ]
    invoked_s = [op.invoked_s - BEFORE_S for op in writes]
    assert 0.5 < min(invoked_s) < max(invoked_s) < 2.0


class Starved(SimulatedBackend):
    """A cluster in which every wait overruns by eight seconds after convergence."""

    def pass_time(self, until_s: float) -> None:
        super().pass_time(until_s + 8.0 * any(select(self.timeline, Converged)))


def test_served_requests_extend_the_recovery_deadline() -> None:
    backend = run_faults(Clients(at_s=0.5, for_s=1.5, number=1), kind=Starved)
    assert backend.now_s > BEFORE_S + 3 + recovery_deadline_s(backend.plan.settings)


@pytest.mark.parametrize("what", [Leave("leader"), Leave("follower"), Join("follower"), Transfer("follower")])
def test_roles_in_admin_requests_are_resolved(what: AdminRequest) -> None:
    backend = run_faults(Admin(at_s=2.0, for_s=1.0, node="leader", request=what))
    (request,) = {op.request for op in backend.history if isinstance(op.request, type(what))}
    (named,) = {getattr(request, field) for field in ("node", "to") if hasattr(request, field)}
    assert named in THREE


def test_crash_at_time_zero_delays_first_start() -> None:
    backend = run_faults(Kill(at_s=0.0, for_s=1.0, node="n1"))
    starts_s = [record["at_s"] for record in backend.evidence().traces["n1"] if record["event"] == "start"]
    assert len(starts_s) == 1
    assert starts_s[0] > BEFORE_S + 1.0
    assert not list(select(backend.timeline, Killed))


class LateCrash(SimulatedBackend):
    """A cluster in which a node exits just before the final check."""

    def check_final_state(self) -> None:
        self.simulator.nodes["n2"].ended("injected exit")
        super().check_final_state()


def test_unexpected_exit_is_a_crash() -> None:
    evidence = run_faults(kind=LateCrash, recovers=False).evidence()
    first = by_precedence(check_all([no_node_crashes, service_recovers], evidence))[0]
    assert first.verdict == Verdict.CRASH
    assert first.nodes == ("n2",)


class LostMajority(SimulatedBackend):
    """A cluster in which two nodes exit during the recovery phase."""

    def pass_time(self, until_s: float) -> None:
        super().pass_time(until_s)
        for node in ("n2", "n3") if until_s >= BEFORE_S + 3.0 else ():
            if self.processes.exists(node):
                self.simulator.nodes[node].ended("injected exit")

    def status(self, node: str, key: str = "") -> NodeStatus | None:
        """Report no status once the majority is lost, so that the cluster never converges."""
        return super().status(node) if self.processes.exists("n2") else None


def test_crashed_majority_is_reported_as_crash_not_divergence() -> None:
    evidence = run_faults(kind=LostMajority, recovers=False).evidence()
    first = by_precedence(check_all([no_node_crashes, service_recovers], evidence))[0]
    assert first.verdict == Verdict.CRASH
    assert first.nodes == ("n2",)


@pytest.mark.parametrize(
    ("silent_s", "restart_helps", "outcome"),
    [
        (10, False, None),
        (30, False, RecoveryOutcome.SERVED_AFTER_LONGER_WAIT),
        (math.inf, True, RecoveryOutcome.SERVED_AFTER_RESTART),
        (math.inf, False, RecoveryOutcome.RESTART_DID_NOT_HELP),
    ],
)
def test_recovery_records_the_step_that_helped(
    silent_s: float, restart_helps: bool, outcome: RecoveryOutcome | None
) -> None:
    class SilentNode(SimulatedBackend):
        def status(self, node: str, key: str = "") -> NodeStatus | None:
            is_over = self.now_s > silent_s or (restart_helps and any(select(self.timeline, Killed)))
            return super().status(node) if is_over or node != "n2" else None

    backend = run_faults(Clients(at_s=0.5, for_s=1.5, number=2), kind=SilentNode, recovers=False)
    assert [ended.outcome for ended in select(backend.timeline, RecoveryFinished)] == [outcome]
    assert acknowledged_writes_survive(backend.evidence()).verdict is Verdict.VALID
