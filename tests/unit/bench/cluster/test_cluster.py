"""Behaviour that live and simulated clusters share."""

from __future__ import annotations

import asyncio
import pickle
from contextlib import ExitStack
from typing import Any

import pytest

from bench.api import Get, Put, SlowDisk
from bench.backends.simulated.backend import SimulatedBackend, SimulatedCluster
from bench.cluster.cluster import Cluster
from bench.cluster.recovery.convergence import has_converged
from bench.core.case import NodeSettings, Settings
from bench.core.errors import NoSuchNodeError, ViolationError, WaitTimeoutError
from bench.core.operations import Operation, Transfer
from bench.core.status import NodeStatus, leader_among, members_of
from bench.core.timeline import Killed, Remark, Started, select
from bench.core.workload import OpGenerator
from faults.cuts import between
from faults.errors import UserError
from faults.kinds import ClockDrift, Delay, Kill
from faults.links import CLIENT, Link
from tests.plans import plan

FAULTS_OF_PROCESSES = ["kill", "shutdown", "power_loss", "pause", "resume", "start", "restart"]


@pytest.mark.parametrize("verb", FAULTS_OF_PROCESSES)
def test_a_fault_of_processes_returns_names_in_the_form_in_which_it_got_them(verb: str) -> None:
    with SimulatedCluster(plan(5)) as cluster:
        leader = cluster.wait_for_leader()
        first, *others = cluster.others(leader)
        assert getattr(cluster, verb)("leader") == leader
        assert getattr(cluster, verb)([first]) == [first]
        assert getattr(cluster, verb)(others) == others


def test_a_transfer_returns_only_once_a_majority_follows_the_new_leader() -> None:
    with SimulatedCluster(plan(5)) as cluster:
        old = cluster.wait_for_leader()
        new, *others = cluster.followers(old)
        cluster.wait_until_converged()
        with cluster.network.delayed([Link(new, other) for other in others], 50):
            cluster.transfer_leadership(new)
            statuses = map(cluster.status, cluster.nodes)
            assert sum(bool(status and status.leader == new) for status in statuses) >= 3


@pytest.mark.parametrize("verb", FAULTS_OF_PROCESSES[:5])
def test_a_node_that_is_down_is_refused_before_any_node_has_the_fault(verb: str) -> None:
    with SimulatedCluster(plan(3)) as cluster:
        cluster.kill("n2")
        with pytest.raises(NoSuchNodeError, match="n2 is down"):
            getattr(cluster, verb)(["n1", "n2"])
        assert cluster.is_running("n1")


@pytest.mark.parametrize("wipe", [False, True])
def test_a_restart_kills_all_its_nodes_before_it_starts_one(wipe: bool) -> None:
    with SimulatedCluster(plan(5)) as cluster:
        cluster.kill("n5")
        first_record = len(cluster.timeline)
        cluster.restart(["n3", "n4", "n5"], wipe=wipe)
        kinds = [type(record) for record in cluster.timeline[first_record:] if isinstance(record, Killed | Started)]
        assert kinds == [Killed, Killed, Started, Started, Started]


@pytest.mark.parametrize(("seconds", "true_after_s", "result"), [(1, 0.995, True), (0, 0, True), (1, 1.001, None)])
def test_wait_polls_at_its_deadline_and_no_later(seconds: float, true_after_s: float, result: bool | None) -> None:
    with SimulatedCluster(plan(1)) as cluster:
        due_s = cluster.now_s + true_after_s
        assert cluster.wait(seconds, until=lambda: cluster.now_s >= due_s) is result


def test_wait_for_leader_requires_a_strict_majority() -> None:
    with SimulatedCluster(plan(4, seed=1)) as cluster:
        leader = cluster.wait_for_leader()
        for follower in [node for node in cluster.nodes if node != leader][:2]:
            cluster.pause(follower)
        with pytest.raises(WaitTimeoutError, match="a leader that a majority follows"):
            cluster.wait_for_leader(timeout_s=0.05)
        assert cluster.leads(leader)


def test_a_failed_wait_for_a_leader_names_the_nodes_that_should_lead() -> None:
    with SimulatedCluster(plan(3)) as cluster:
        follower = cluster.wait_for_leader() and cluster.resolve("follower")
        with pytest.raises(WaitTimeoutError, match=f"follows, among {follower}"):
            cluster.wait_for_leader(among=[follower], timeout_s=0.05)


def test_restart_during_startup_takes_the_full_startup_time() -> None:
    cluster = SimulatedCluster(plan(1, seed=1, settings=Settings(node=NodeSettings(start_s=1.0))))
    with cluster.backend.opened():
        cluster.backend.processes.start("n1")
        cluster.backend.pass_time(0.9)
        with cluster.inject(Kill("n1")):
            assert not cluster.is_running("n1")
        cluster.backend.pass_time(1.8)
        assert cluster.is_running("n1")
        assert cluster.status("n1") is None
        cluster.wait_until(lambda: cluster.status("n1"), "n1 is up", timeout_s=1.2)


def test_node_stays_down_until_both_torn_write_faults_end() -> None:
    with SimulatedCluster(plan(3, seed=1)) as cluster:
        leader = cluster.wait_for_leader()
        with ExitStack() as first, ExitStack() as second:
            first.enter_context(cluster.inject(Kill(leader, during_fsync=True)))
            second.enter_context(cluster.inject(Kill(leader, during_fsync=True)))
            cluster.client(leader).put("k", "v")
            assert not cluster.is_running(leader)
            first.close()
            assert not cluster.is_running(leader)
        assert cluster.is_running(leader)


def test_wait_until_faults_hit_requires_traffic() -> None:
    with SimulatedCluster(plan(3, seed=1)) as cluster:
        leader = cluster.wait_for_leader()
        others = cluster.followers(leader)
        silent, used = sorted(between(*others)), [Link(leader, peer) for peer in others]
        with cluster.network.delayed(silent, 1), cluster.network.delayed(used, 1):
            assert not cluster.injector.hits([*silent, *used])
            with pytest.raises(UserError, match=f"a message hits a faulty link: {silent[0]}"):
                cluster.wait_until_faults_hit(silent, timeout_s=5)
            cluster.wait_until_faults_hit(timeout_s=5)
            assert all(cluster.injector.hits([link]) for link in used)


@pytest.mark.parametrize("links", [[Link("n2", "n1")], None])
def test_wait_until_faults_hit_requires_a_faulty_link(links: list[Link] | None) -> None:
    with SimulatedCluster(plan(3, seed=1)) as cluster:
        cluster.wait_for_leader()
        with cluster.network.cutting([Link(CLIENT, "n1")]), pytest.raises(ValueError, match="no link between nodes"):
            cluster.wait_until_faults_hit(links)


def test_clock_rate_is_restored_after_drift() -> None:
    cluster = SimulatedCluster(plan(1, seed=1))
    clock = cluster.backend.simulator.nodes["n1"].clock
    original_rate = clock.rate
    with cluster.inject(ClockDrift("n1", 1.5)):
        assert clock.rate == 1.5
    assert clock.rate == original_rate != 1.0


def test_violation_error_survives_pickling() -> None:
    restored = pickle.loads(pickle.dumps(ViolationError("logs_match", "n1 and n2 differ")))
    assert restored.result.check == "logs_match"
    assert str(restored) == "logs_match: n1 and n2 differ"


def member_status(role: str, term: int, members: str, *learners: str, last_index: int = 1) -> NodeStatus:
    addresses = {f"n{number}": "" for number in members}
    return NodeStatus("n1", role, term, None, last_index, 0, 0, "", addresses, learners)


@pytest.mark.parametrize(
    ("statuses", "members"),
    [
        ([], {}),
        ([None, member_status("Follower", 0, "")], {}),
        ([None, member_status("Leader", 1, "12", "n2")], {"n1": "voter", "n2": "learner"}),
        ([member_status("Follower", 3, "123"), member_status("Leader", 2, "1")], {"n1": "voter"}),
        ([member_status("Leader", 2, "123"), member_status("Leader", 3, "1")], {"n1": "voter"}),
        (
            [member_status("Candidate", 3, "1"), member_status("Follower", 3, "12", last_index=2)],
            {"n1": "voter", "n2": "voter"},
        ),
    ],
)
def test_members_come_from_newest_leader_or_most_current_node(
    statuses: list[NodeStatus | None], members: dict[str, str]
) -> None:
    assert members_of(statuses) == members


def node_status(node: str, term: int, leader: str | None = None, role: str = "Leader") -> NodeStatus:
    return NodeStatus(node, role, term, leader or node, addresses=dict.fromkeys(("n1", "n2", "n3"), ""))


@pytest.mark.parametrize(
    ("statuses", "leader"),
    [
        ([], None),
        ([None, node_status("n2", 2, "n1", "Follower")], None),
        ([node_status("n1", 1), None, node_status("n3", 2)], "n3"),
        ([node_status("n1", 0), node_status("n2", 1, "n1", "Follower"), node_status("n3", 1)], "n3"),
        ([node_status("n1", 0), node_status("n2", 0, "n3", "Follower"), node_status("n3", 0)], "n3"),
        ([node_status("n1", 0), node_status("n3", 0)], "n1"),
    ],
)
def test_leader_has_highest_term_or_most_followers(statuses: list[NodeStatus | None], leader: str | None) -> None:
    status = leader_among(statuses)
    assert (status and status.name) == leader


class FixedStatuses(SimulatedBackend):
    reports: tuple[NodeStatus, ...]

    def status(self, node: str, key: str = "") -> NodeStatus | None:
        return next(status for status in self.reports if status.name == node)


def test_stale_leader_is_ignored() -> None:
    cluster = Cluster(backend := FixedStatuses(plan(3, seed=1)))
    backend.reports = node_status("n1", 1), node_status("n2", 2, "n3", "Follower"), node_status("n3", 2)
    assert cluster.resolve("leader") == cluster.wait_for_leader() == "n3"
    assert cluster.followers("n3") == ["n1", "n2"]


def test_follower_with_unknown_term_counts_toward_majority() -> None:
    cluster = Cluster(backend := FixedStatuses(plan(3, seed=1)))
    backend.reports = (
        node_status("n1", 2),
        node_status("n2", 0, "n1", "Follower"),
        node_status("n3", 1, "n3", "Follower"),
    )
    assert cluster.wait_for_leader() == "n1"


@pytest.mark.parametrize(("role", "term"), [(None, None), ("", 0), ("Unknown", -1)])
def test_unreported_role_and_term_are_unknown(role: Any, term: Any) -> None:
    assert NodeStatus("n1", role, term) == NodeStatus("n1")


def test_final_check_waits_for_delayed_messages() -> None:
    """Regression: a delayed message held up later ones, so a follower lost its leader during the final check."""
    with SimulatedCluster(plan(3, seed=1)) as cluster:
        leader = cluster.wait_for_leader()
        behind = next(node for node in cluster.nodes if node != leader)
        cluster.wait_until_converged()
        with cluster.network.delayed([Link(leader, behind)], 5000):
            cluster.backend.pass_time(cluster.now_s + 0.5)
        late_until_s = cluster.now_s + 4
        cluster.backend.check_final_state()
        assert cluster.now_s > late_until_s
        assert has_converged(cluster.backend)


class NeedsMajority(SimulatedBackend):
    """Nodes that respond only while they reach another one."""

    def status(self, node: str, key: str = "") -> NodeStatus | None:
        cut = self.blockers().cut
        peers = [
            peer
            for peer in filter(self.processes.is_running, self.nodes)
            if peer != node and Link(node, peer) not in cut
        ]
        return super().status(node) if peers else None


def test_heal_all_starts_every_node_before_it_waits() -> None:
    with Cluster(NeedsMajority(plan(3, seed=1))) as cluster:
        for node in cluster.nodes:
            cluster.kill(node)
        cluster.heal()
        assert all(cluster.statuses().values())
        assert not list(select(cluster.timeline, Remark))


def test_nodes_that_need_a_majority_can_be_restarted_one_by_one() -> None:
    with Cluster(NeedsMajority(plan(3, seed=1))) as cluster:
        for node in cluster.nodes:
            cluster.kill(node)
        for node in cluster.nodes:
            cluster.restart(node)
        assert all(cluster.statuses().values())


def test_isolated_node_need_not_respond_after_its_restart() -> None:
    with Cluster(NeedsMajority(plan(3, seed=1))) as cluster, cluster.network.isolated("n1"):
        cluster.restart("n1")
        assert cluster.is_running("n1")
        assert cluster.status("n1") is None


def test_restarted_node_that_reaches_a_majority_must_respond(monkeypatch: pytest.MonkeyPatch) -> None:
    with SimulatedCluster(plan(3, seed=1)) as cluster:
        monkeypatch.setattr(cluster.backend, "status", lambda *_: None)
        with pytest.raises(WaitTimeoutError, match="n1 responds"):
            cluster.restart("n1")


def test_send_resolves_the_node_that_a_request_names() -> None:
    with SimulatedCluster(plan(3)) as cluster:
        old = cluster.wait_for_leader()
        transfer = cluster.wait_until(cluster.send(old, Transfer("follower")), "the leader responds")
        assert transfer.ok


def test_one_method_accepts_the_names_that_another_returns() -> None:
    with SimulatedCluster(plan(5)) as cluster:
        old = cluster.wait_for_leader()
        assert cluster.leader() == old
        with cluster.network.isolated(["leader", "follower"]) as minority:
            assert old in minority
            new = cluster.wait_for_leader(other_than=minority)
            assert new in cluster.others(minority)
        assert cluster.network.isolate("leader") == new
        cluster.heal(cluster.kill(minority))
        assert all(map(cluster.is_running, minority))


def test_only_overlapping_requests_of_a_client_get_different_numbers() -> None:
    with SimulatedCluster(plan(3)) as cluster:
        client = cluster.client(cluster.wait_for_leader())
        assert client.put("x", "1").client == client.get("x").client
        reads: list[Operation] = []
        cluster.backend.simulator.engine.after(0, lambda _: reads.append(client.get("y")))
        assert client.put("y", "1").client != reads[0].client


def test_each_asyncio_task_records_as_a_client_of_its_own() -> None:
    async def write(key: str) -> None:
        with cluster.record("put", key, "1", node="n1"):
            pass

    async def write_both() -> None:
        await asyncio.gather(write("x"), write("y"))

    with SimulatedCluster(plan(1)) as cluster:
        asyncio.run(write_both())
        assert len({operation.client for operation in cluster.history}) == 2


@pytest.mark.parametrize("result", ["value", "values", "modify_index"])
def test_a_failed_request_has_no_result(result: str) -> None:
    with SimulatedCluster(plan(3)) as cluster:
        client = cluster.client("leader")
        assert not getattr(client.get("price"), result)
        cluster.kill("leader")
        for failed in (client.get("price"), client.get_all(["price"]), client.put("price", "10")):
            with pytest.raises(UserError, match=r"test its `\.ok`"):
                getattr(failed, result)


def test_a_wait_continues_after_a_failed_read() -> None:
    with SimulatedCluster(plan(3)) as cluster:
        client = cluster.client(cluster.kill("n3"))
        with pytest.raises(WaitTimeoutError, match=r"(?s)could not always be evaluated.* to n3.*test its `\.ok`"):
            cluster.wait_until(lambda: client.get("price").value is None, timeout_s=1)
        cluster.start("n3", wait=False)
        cluster.wait_until(lambda: client.get("price").value is None)


def test_a_wait_does_not_deny_a_condition_that_it_could_not_always_evaluate() -> None:
    with SimulatedCluster(plan(3)) as cluster:
        client = cluster.client(cluster.kill("n3"))
        cluster.start("n3", wait=False)
        with pytest.raises(UserError, match=r"test its `\.ok`"):
            cluster.wait(5, until=lambda: client.get("price").value == "12")
        assert cluster.wait(1, until=lambda: client.get("price").value == "12") is None


def test_a_wait_does_not_swallow_the_error_that_has_ended_a_client() -> None:
    def careless() -> OpGenerator:
        read = yield Get("price")
        yield Put("copy", read.value)

    with SimulatedCluster(plan(3)) as cluster:
        cluster.start_clients([careless()], nodes=[cluster.kill("n3")])
        with pytest.raises(UserError, match=r"^cannot use the result of .*Get"):
            cluster.wait_until(lambda: cluster.client("n1").get("price").value == "12")


def test_retried_requests_give_up_after_their_timeout() -> None:
    with SimulatedCluster(plan(3)) as cluster:
        cluster.kill(["n1", "n2"])
        since_s = cluster.now_s
        with pytest.raises(WaitTimeoutError):
            cluster.put("x", "1", timeout_s=1)
        with pytest.raises(WaitTimeoutError):
            cluster.read_newest("x", timeout_s=1)
        assert cluster.now_s - since_s < cluster.default_timeout_s


def test_a_wait_for_a_leader_writes_nothing_while_the_majority_is_down() -> None:
    with SimulatedCluster(plan(3)) as cluster:
        cluster.kill(["n1", "n2"])
        with pytest.raises(WaitTimeoutError):
            cluster.wait_for_leader(timeout_s=3)
        assert not list(cluster.history)


def test_an_fsync_waits_until_the_last_slow_disk_has_healed() -> None:
    with SimulatedCluster(plan(1)) as cluster:
        cluster.put("price", "10")
        with cluster.inject(SlowDisk("n1", 60_000)):
            with cluster.inject(SlowDisk("n1", 30_000)):
                response = cluster.send("n1", Put("price", "12"))
                cluster.wait(0.1)
            assert cluster.wait(0.1, until=response) is None
        assert cluster.wait_until(response, "the write ends", 0.1).ok


def test_a_role_is_a_plain_string() -> None:
    with SimulatedCluster(plan(1)) as cluster:
        assert type(cluster.role(cluster.wait_for_leader())) is str


@pytest.mark.parametrize(("timeout_s", "is_late"), [(1, True), (5, False)])
def test_a_response_after_a_stated_limit_is_a_timeout(timeout_s: float, is_late: bool) -> None:
    with SimulatedCluster(plan(1)) as cluster, ExitStack() as expectations:
        cluster.waits.stated_timeout_scale = 1
        cluster.put("price", "10")
        cluster.begin(Delay(links=(Link("n1", CLIENT),), latency_ms=2000))
        if is_late:
            expectations.enter_context(pytest.raises(WaitTimeoutError, match="it took 2"))
        cluster.put("price", "12", timeout_s=timeout_s)


@pytest.mark.parametrize(("method", "arguments"), [("put", ["price", "12"]), ("read_newest", ["price"])])
def test_a_timeout_names_the_attempt_that_waited_on_the_old_leader(method: str, arguments: list[str]) -> None:
    with SimulatedCluster(plan(3)) as cluster:
        cluster.waits.stated_timeout_scale = 1
        old = cluster.put("price", "10")
        cluster.network.isolate(old, clients=True)
        with pytest.raises(WaitTimeoutError, match=rf"the longest failed attempt took 8\.0 s: <client .* to {old}: "):
            getattr(cluster, method)(*arguments, timeout_s=5)


def test_a_timeout_names_the_longest_of_several_failed_attempts() -> None:
    with SimulatedCluster(plan(3), left_out={"leader"}) as cluster:
        cluster.waits.stated_timeout_scale = 1
        cluster.kill("n1")
        cluster.network.isolate("n2")
        cluster.wait(10)
        cluster.begin(Delay(links=(Link("n2", CLIENT),), latency_ms=3000))
        cluster.begin(Delay(links=(Link("n3", CLIENT),), latency_ms=1000))
        with pytest.raises(WaitTimeoutError, match=r"the longest failed attempt took 3\.0 s: <client .* to n2: "):
            cluster.put("price", "12", timeout_s=3.5)
        assert [op.node for op in cluster.history] == ["n1", "n2", "n3"]


def test_a_write_among_the_other_nodes_times_a_failover() -> None:
    with SimulatedCluster(plan(3)) as cluster:
        cluster.waits.stated_timeout_scale = 1
        cluster.put("price", "10")
        with cluster.network.isolated("leader", clients=True) as old:
            with pytest.raises(WaitTimeoutError) as too_early:
                cluster.put("price", "11", among=cluster.others(old), timeout_s=0.01)
            assert "failed attempt" not in str(too_early.value)
            assert cluster.put("price", "12", among=cluster.others(old), timeout_s=5) != old


@pytest.mark.parametrize(
    ("timeout_s", "scale", "blocks_s", "is_late"),
    [
        pytest.param(2, 1, 10, True, id="late"),
        pytest.param(2, 1, 2.1, True, id="longer than the whole limit"),
        pytest.param(2, 1, 1.9, False, id="a slow poll"),
        pytest.param(2, 5, 10, False, id="the test's own scale"),
        pytest.param(2, None, 10, False, id="a round's limit"),
        pytest.param(0, 1, 10, False, id="a single poll"),
        pytest.param(None, 1, 30, False, id="the default limit"),
    ],
)
def test_a_condition_that_blocks_past_a_stated_limit_is_a_timeout(
    timeout_s: float | None, scale: float | None, blocks_s: float, is_late: bool
) -> None:
    with SimulatedCluster(plan(1)) as cluster, ExitStack() as expectations:
        cluster.waits.stated_timeout_scale = scale

        def blocks() -> bool:
            cluster.wait(blocks_s)
            return True

        assert cluster.wait(2, until=blocks)
        if is_late:
            expectations.enter_context(pytest.raises(WaitTimeoutError, match=f"after 2 s .*it took {blocks_s:.1f} s"))
        assert cluster.wait_until(blocks, timeout_s=timeout_s)


def test_a_client_is_abandoned_once_nothing_refers_to_it() -> None:
    with SimulatedCluster(plan(1)) as cluster:
        kept = cluster.client(cluster.wait_for_leader())
        first = kept.put("x", "1")
        second = cluster.client("n1").put("x", "2")
        assert list(cluster.backend.kept_clients.abandoned) == [second.client]
        assert first.client in cluster.backend.kept_clients
        del kept
        assert list(cluster.backend.kept_clients.abandoned) == [second.client, first.client]
