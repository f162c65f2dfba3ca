"""No wait depends on progress that a cluster makes only with the next write, and a real outage is still found."""

import math
import random
import re
from collections.abc import Callable
from dataclasses import replace

import pytest

from bench.backends.simulated.backend import SimulatedBackend, SimulatedCluster, why_not_simulated
from bench.checkers.outages.liveness import service_recovers
from bench.cluster.cluster import Cluster
from bench.cluster.recovery.attempt import RecoveryAttempt, RecoveryError, new_recovery
from bench.cluster.recovery.convergence import Convergence
from bench.cluster.recovery.phase import RecoveryPhase
from bench.cluster.recovery.probes import Probes, lacks_leader, single_write
from bench.core.case import Settings
from bench.core.errors import WaitTimeoutError
from bench.core.operations import Access
from bench.core.status import NodeStatus, to_record
from bench.core.timeline import Probed, RecoveryFinished, select
from bench.core.verdict import Verdict
from bench.core.workload import OpGenerator, Workload, each_served
from bench.verdicts.checklist import recovery_checks_pass
from bench.workloads import WORKLOADS
from bench.workloads.key_value.durability import acknowledged_writes_survive
from bench.workloads.key_value.requests import Freshness, Get, Put
from faults.kinds import Delay
from faults.links import CLIENT, Link
from tests.plans import plan

Distortion = Callable[[NodeStatus, int], NodeStatus | None]
"""Returns the status that a node reports, given its true one and the number of writes since the distortion began."""


class Distorted(SimulatedBackend):
    """A cluster without traces, whose statuses are those of another kind of system once `distort` is called."""

    distortion: Distortion | None = None
    earlier_writes = 0

    def distort(self, distortion: Distortion) -> None:
        self.distortion = distortion
        self.earlier_writes = len(self.history.writes)

    def status(self, node: str, key: str = "") -> NodeStatus | None:
        status = super().status(node, key)
        if status is None or self.distortion is None:
            return status
        return self.distortion(status, len(self.history.writes) - self.earlier_writes)

    def poll_statuses(self, *, at_once: bool = False) -> None:
        if at_once and (leader := self.leader()):
            self.timeline.record(to_record(leader.name, leader, self.now_s, self.now_s, always_has_term=True))


def commits_with_the_next_write(status: NodeStatus, writes: int) -> NodeStatus:
    return status if writes else replace(status, last_index=status.last_index + 1)


def elects_on_demand(status: NodeStatus, writes: int) -> NodeStatus:
    return status if writes else replace(status, role="Follower", leader=None)


def followers_stay_one_behind(status: NodeStatus, _: int) -> NodeStatus:
    return status if status.role == "Leader" else replace(status, applied_index=status.applied_index - 1, log_digest="")


def followers_are_stuck(status: NodeStatus, _: int) -> NodeStatus:
    return status if status.role == "Leader" else replace(status, applied_index=1, log_digest="")


def a_follower_is_evicted(status: NodeStatus, _: int) -> NodeStatus:
    followers = [node for node in status.addresses if node != status.leader]
    return replace(status, addresses={node: at for node, at in status.addresses.items() if node != followers[-1]})


CORRECT = [commits_with_the_next_write, elects_on_demand, followers_stay_one_behind]


def distorted(distortion: Distortion, settings: Settings | None = None) -> Cluster:
    backend = Distorted(plan(3, seed=1, settings=settings or Settings()))
    backend.state.why_unsupported = lambda need: "it has none" if need == "traces" else why_not_simulated(need)
    cluster = Cluster(backend)
    backend.start_all()
    cluster.put("x", "1")
    cluster.wait_until_converged()
    backend.distort(distortion)
    return cluster


def end(cluster: Cluster, workload: Workload | None = None) -> list[Verdict]:
    RecoveryPhase(cluster.backend, cluster.injector, workload).run()
    evidence = cluster.backend.evidence()
    return [service_recovers(evidence).verdict, recovery_checks_pass(evidence)[0].verdict]


@pytest.mark.parametrize("distortion", CORRECT)
def test_the_recovery_writes_to_a_cluster_that_does_not_converge_by_itself(distortion: Distortion) -> None:
    cluster = distorted(distortion)
    assert end(cluster) == [Verdict.VALID, Verdict.VALID]
    assert acknowledged_writes_survive(cluster.backend.evidence()).verdict is Verdict.VALID


def test_a_workload_without_single_writes_is_probed_with_its_own_requests() -> None:
    read = Get("x", Freshness.LINEARIZABLE)

    def generator(client: int, _: random.Random) -> OpGenerator:
        while True:
            yield read
            yield Put("x", str(client))

    unread = each_served(lambda _: [read])
    workload = replace(WORKLOADS["keys"], name="own", generator=generator, write=None, read=None, unread=unread)
    assert end(distorted(commits_with_the_next_write), workload) == [Verdict.VALID, Verdict.VALID]


@pytest.mark.parametrize("distortion", [followers_are_stuck, a_follower_is_evicted])
def test_a_member_that_writes_do_not_bring_back_is_an_outage(distortion: Distortion) -> None:
    cluster = distorted(distortion)
    recovery, _ = end(cluster)
    (ended,) = select(cluster.timeline, RecoveryFinished)
    assert recovery is Verdict.OUTAGE
    assert ended.failure is not None
    writes = (op for op in cluster.history if op.request.access is Access.WRITE)
    assert any(ended.failure.at_s - 5 < write.invoked_s < ended.failure.at_s for write in writes)
    if distortion is followers_are_stuck:
        affected = ended.failure.details[0].partition(":")[0]
        assert ended.failure.reason.startswith(affected), "the status of the affected node comes first"


def test_an_outage_shows_the_statuses_that_its_headline_is_about(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = distorted(followers_are_stuck)
    backend = cluster.backend

    def catch_up_at_the_last_poll(*, at_once: bool = False) -> None:
        if at_once:
            monkeypatch.setattr(backend, "distortion", None)

    attempt = RecoveryAttempt(backend, WORKLOADS["keys"], new_recovery(backend, WORKLOADS["keys"]))
    stuck = [str(status) for status in backend.statuses().values() if status and status.role != "Leader"]
    monkeypatch.setattr(backend, "poll_statuses", catch_up_at_the_last_poll)
    with pytest.raises(RecoveryError, match="did not catch up") as raised:
        attempt.run()
    applied = re.compile(r"applied\D*(\d+)")
    assert applied.findall(" ".join(raised.value.failure.details[:2])) == applied.findall(" ".join(stuck)) == ["1", "1"]


@pytest.mark.parametrize("distortion", CORRECT)
def test_the_waits_of_a_test_write_if_their_state_does_not_come(distortion: Distortion) -> None:
    cluster = distorted(distortion)
    cluster.wait_for_leader()
    cluster.wait_until_converged()
    assert any(select(cluster.timeline, Probed))


def test_a_wait_for_convergence_fails_if_writes_do_not_help() -> None:
    with pytest.raises(WaitTimeoutError):
        distorted(followers_are_stuck).wait_until_converged()


def delay_probes(cluster: Cluster, delay_s: float) -> None:
    """Delay the requests to the leader, and make the limits of waits exact."""
    cluster.waits.stated_timeout_scale = 1
    cluster.begin(Delay(links=(Link(CLIENT, cluster.wait_for_leader()),), latency_ms=round(1000 * delay_s)))


def converging_after(seconds: float, probe_delay_s: float) -> Cluster:
    """Return a cluster that converges by itself after `seconds`, and whose leader gets its requests late."""
    lags_until_s = math.inf

    def lags(status: NodeStatus, _: int) -> NodeStatus:
        return commits_with_the_next_write(status, 0) if cluster.now_s < lags_until_s else status

    cluster = distorted(lags)
    delay_probes(cluster, probe_delay_s)
    lags_until_s = cluster.now_s + seconds
    return cluster


@pytest.mark.parametrize("probe_delay_s", [1.5, 5, pytest.param(60, id="lost")])
def test_a_slow_probe_is_awaited_but_does_not_count_toward_the_limit_of_a_convergence(probe_delay_s: float) -> None:
    cluster = converging_after(1.5, probe_delay_s)
    since_s = cluster.now_s

    cluster.wait_until_converged(timeout_s=2)

    assert since_s + 2 < max(op.completed_s for op in cluster.history) <= cluster.now_s
    assert all(map(cluster.caught_up, cluster.nodes))


def test_the_views_must_still_agree_after_a_slow_probe(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = converging_after(1.5, probe_delay_s=60)
    agree_until_s = cluster.now_s + 3
    monkeypatch.setattr("bench.cluster.cluster.differing_views", lambda _: cluster.now_s > agree_until_s)
    with pytest.raises(WaitTimeoutError):
        cluster.wait_until_converged(timeout_s=2)


@pytest.mark.parametrize("outage_after_s", [10, 60, 120])
def test_the_check_after_the_probes_has_time_for_more_probes(outage_after_s: float) -> None:
    def lags_again_after_a_write(status: NodeStatus, writes: int) -> NodeStatus:
        return followers_stay_one_behind(status, writes) if writes or cluster.now_s < converges_s else status

    cluster = distorted(lags_again_after_a_write, Settings(outage_after_s=outage_after_s))
    converges_s = cluster.now_s + 61  # The first probe is then in flight.
    delay_probes(cluster, 3)

    cluster.wait_until_converged(timeout_s=120)


def test_the_check_after_the_probes_awaits_its_own_probes() -> None:
    def lags_until_a_probe_is_in_flight(status: NodeStatus, writes: int) -> NodeStatus:
        is_probing = not all(group.idle for group in cluster.backend.client_groups)
        return status if is_probing or writes > 1 else commits_with_the_next_write(status, 0)

    cluster = distorted(lags_until_a_probe_is_in_flight)
    delay_probes(cluster, 3)

    cluster.wait_until_converged(timeout_s=2)

    assert all(group.idle for group in cluster.backend.client_groups)


def test_a_convergence_after_the_limit_is_a_timeout_although_a_probe_is_in_flight() -> None:
    with pytest.raises(WaitTimeoutError, match="after 2 s"):
        converging_after(2.5, probe_delay_s=60).wait_until_converged(timeout_s=2)


def test_a_convergence_is_reached_only_once_all_members_have_applied_a_late_probe() -> None:
    cluster = converging_after(0.5, probe_delay_s=1.5)
    convergence = Convergence(cluster.backend, Probes(cluster.backend, WORKLOADS["keys"]))
    convergence.probes.postpone(0)

    cluster.wait_until(convergence.is_reached)

    assert convergence.probes.are_idle
    assert all(map(cluster.caught_up, cluster.nodes))


def test_a_cluster_that_converges_by_itself_gets_no_probe() -> None:
    cluster = distorted(lambda status, _: status)
    cluster.restart("leader")
    cluster.wait_for_leader()
    cluster.wait_until_converged()
    assert end(cluster) == [Verdict.VALID, Verdict.VALID]
    assert not any(select(cluster.timeline, Probed))


def test_the_bundled_node_gets_a_whole_deadline_to_converge_without_a_write() -> None:
    cluster = distorted(commits_with_the_next_write)
    cluster.backend.state.why_unsupported = why_not_simulated
    due_s = cluster.now_s + cluster.plan.settings.deadline_s
    end(cluster)
    assert min(probe.at_s for probe in select(cluster.timeline, Probed)) >= due_s


def nobody_leads(status: NodeStatus, _: int) -> NodeStatus:
    return replace(status, role="Follower", leader=None)


def an_evicted_node_still_leads(status: NodeStatus, writes: int) -> NodeStatus:
    status = a_follower_is_evicted(status, writes)
    return status if status.name in status.addresses else replace(status, role="Leader", leader=status.name, term=0)


@pytest.mark.parametrize("distortion", [nobody_leads, an_evicted_node_still_leads])
def test_an_acknowledged_probe_is_no_convergence_without_a_single_leader(distortion: Distortion) -> None:
    cluster = distorted(distortion)
    convergence = Convergence(cluster.backend, Probes(cluster.backend, WORKLOADS["keys"]))
    assert not cluster.wait(10, until=convergence.is_reached)
    assert convergence.probes.has_written


def test_a_silent_member_is_named() -> None:
    cluster = distorted(lambda status, _: None if status.name == "n3" else status)
    end(cluster)
    assert service_recovers(cluster.backend.evidence()).reason.endswith(": n3 did not respond")


@pytest.mark.parametrize(("left_out", "is_lacking"), [(set(), True), ({"leader"}, False)])
def test_only_a_system_that_reports_leaders_can_lack_one(left_out: set[str], is_lacking: bool) -> None:
    with SimulatedCluster(plan(3, seed=1), left_out=left_out) as cluster:
        cluster.kill(cluster.nodes)
        assert lacks_leader(cluster.backend) == is_lacking


@pytest.mark.parametrize(("is_down", "functions"), [(False, ["get", "put"]), (True, ["get"])])
def test_a_probe_with_a_users_generator_ends_at_its_first_write_or_failure(is_down: bool, functions: list[str]) -> None:
    def generator(client: int, _: random.Random) -> OpGenerator:
        while True:
            yield Get("x")
            yield Put("x", str(client))

    workload = replace(WORKLOADS["keys"], generator=generator, write=None)
    with SimulatedCluster(plan(1, seed=1)) as cluster:
        cluster.wait_for_leader()
        if is_down:
            cluster.kill("n1")
        cluster.start_clients([single_write(cluster.backend, workload)])
        cluster.wait(20)
        assert [op.request.function for op in cluster.history] == functions


def test_a_system_gets_no_request_that_its_config_lacks() -> None:
    with SimulatedCluster(plan(3, seed=1), left_out={"get"}) as cluster:
        cluster.put("x", "1")
        backend = cluster.backend
        keys = WORKLOADS["keys"]
        RecoveryPhase(backend, cluster.injector, keys).probe_majority()
        RecoveryAttempt(backend, keys, new_recovery(backend, keys)).read_best_effort()
        assert len(list(cluster.history)) == 1
