"""A stock etcd, as its makers ship it, behind the real Toxiproxy."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from bench.backends.live.backend import LiveCluster
from bench.backends.live.waiting import wait_until
from bench.cluster.cluster import Cluster
from bench.control.commands import Commands
from bench.core.case import Case, Settings
from bench.core.operations import Outcome
from bench.core.schedule import AnyAction, Clients, Schedule
from bench.core.timeline import StateDigest, select
from bench.core.verdict import Verdict
from bench.report.terminal import explain
from bench.runs.runner import run_case
from bench.scenarios import test_extended
from bench.systems.spec import SystemSpec
from bench.workloads.key_value.requests import Freshness, Get, WriteRequest
from faults.errors import UserError
from faults.kinds import Cut, FullDisk, Kill, Pause, SlowDisk
from faults.links import Mode
from tests.live.clusters import count_resources, leadership_of, under_one_leader, unopened
from tests.plans import plan
from tests.runs import run_test

SYSTEM = "etcd"
NODES = ("n1", "n2", "n3")
FAULTS = 20
FAULTS_PER_S = 2


@pytest.fixture(scope="module", autouse=True)
def etcd() -> None:
    """Skip these tests without etcd or the syscall interceptor."""
    try:
        SystemSpec.parse(SYSTEM).definition.fetch(lambda _: None)
    except UserError as error:
        pytest.skip(str(error))


def test_a_member_whose_data_differs_is_detected(tmp_path: Path, toxiproxy: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        assert isinstance(cluster, LiveCluster)
        cluster.put("k", "the original value")
        cluster.wait_until_converged()
        database = cluster.backend.processes[cluster.shutdown("n2")].plan.data / "member/snap/db"
        database.write_bytes(database.read_bytes().replace(b"the original value", b"the replaced value"))
        cluster.restart("n2")
        cluster.put("other", "v")

    run = run_test(scenario, tmp_path, system=SYSTEM)
    (result,) = (result for result in run.results if result.check == "statuses_are_consistent")
    assert result.verdict == Verdict.INVALID, explain(run.stored)
    assert "n2" in result.nodes


@pytest.mark.long
def test_a_one_way_cut_passes_black_box_checks(tmp_path: Path, toxiproxy: Path) -> None:
    def one_way_cut(cluster: Cluster) -> None:
        test_extended.split_brain(cluster, followers=0, direction="nothing_out", mode=Mode.REFUSE)

    done = run_test(one_way_cut, tmp_path, system=SYSTEM)
    assert done.verdict is Verdict.VALID, explain(done.stored)
    verdicts = {result.check: result.verdict for result in done.results}
    assert verdicts["linearizable"] == Verdict.VALID
    assert verdicts["traces_follow_raft"] == Verdict.SKIPPED


AT_RANDOM: tuple[Callable[[random.Random, dict[str, Any]], AnyAction], ...] = (
    lambda rng, when: Kill(**when, node=rng.choice(NODES)),
    lambda rng, when: Kill(**when, node=rng.choice(NODES), during_fsync=True),
    lambda rng, when: Pause(**when, node=rng.choice(NODES)),
    lambda rng, when: Cut(**when, sources=(rng.choice(NODES),), mode=rng.choice(tuple(Mode))),
    lambda rng, when: Cut(**when, sources=(rng.choice(NODES),), both_ways=False),
    lambda rng, when: SlowDisk(**when, node=rng.choice(NODES), latency_ms=rng.choice((5, 50, 500))),
    lambda rng, when: FullDisk(**when, node=rng.choice(NODES)),
)


@pytest.mark.timeout(120 + 2 * FAULTS)
@pytest.mark.long
def test_etcd_survives_random_faults_and_nothing_leaks(tmp_path: Path, toxiproxy: Path) -> None:
    rng, length_s = random.Random(7), FAULTS / FAULTS_PER_S
    begins_s = sorted(round(rng.uniform(0, length_s), 3) for _ in range(FAULTS))
    faults = [rng.choice(AT_RANDOM)(rng, {"at_s": at_s, "for_s": round(rng.random(), 3)}) for at_s in begins_s]
    schedule = Schedule(
        nodes=NODES,
        members=NODES,
        length_s=length_s + 1,
        faults=(Clients(at_s=0, for_s=length_s, number=4), *faults),
    )
    before = count_resources()
    settings = Settings().with_profile("low-latency")
    case = Case(settings=settings, system=SYSTEM, workload="register", body=schedule).with_body(retries=False)
    done = run_case(case, runs=tmp_path, backend="live")
    assert done.verdict is Verdict.VALID, explain(done.stored)

    def has_given_all_back() -> bool:  # There may be fewer: `before` includes the idle threads of earlier tests.
        return all(now <= earlier for now, earlier in zip(count_resources(), before, strict=True))

    wait_until(has_given_all_back, "the idle threads of client calls have ended, and nothing is left")


@pytest.mark.usefixtures("toxiproxy")
def test_a_restart_of_a_wiped_majority_is_refused_and_is_no_outage(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        with pytest.raises(UserError, match="wipe only a minority"):
            cluster.restart(cluster.nodes, wipe=True)

    run = run_test(scenario, tmp_path, system=SYSTEM)

    assert run.verdict is Verdict.UNKNOWN, explain(run.stored)


# Tests that share one cluster


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory, toxiproxy: Path) -> Iterator[LiveCluster]:
    with unopened(plan(3, system=SYSTEM), tmp_path_factory.mktemp("etcd"), toxiproxy) as found, found:
        yield found


def test_clients_get_the_result_of_each_operation(cluster: LiveCluster) -> None:
    def steps(leader: str) -> None:
        client = cluster.client(leader)
        written = client.put("k", "one")
        assert written.modify_index is not None
        read = client.get("k", consistent=True)
        assert read.value == "one"
        assert read.modify_index == written.modify_index
        refused = client.cas("k", "two", written.modify_index + 1)
        assert refused.reason == "cas mismatch"
        assert refused.modify_index == written.modify_index
        assert client.cas("k", "two", written.modify_index).outcome is Outcome.OK
        assert client.set_all({"k": "three", "l": "four"}).outcome is Outcome.OK
        assert client.get_all(["k", "l", "m"]).values == {"k": "three", "l": "four"}
        assert client.delete("k").outcome is Outcome.OK
        assert client.delete("k").reason == "key not found"
        assert client.get("k").value is None

    under_one_leader(leadership_of(cluster), steps)


@pytest.mark.long
def test_a_wiped_member_rejoins_and_can_lead(cluster: LiveCluster) -> None:
    old = cluster.put("k", "kept")
    new = next(node for node in cluster.nodes if node != old)
    cluster.restart(new, wipe=True)
    cluster.wait_until_converged()

    def steps(leader: str) -> None:
        assert leader == new or cluster.client(leader).transfer(new).value == new
        assert cluster.wait_for_leader() == new

    under_one_leader(leadership_of(cluster), steps)
    assert cluster.client(new).call(Get("k", Freshness.STALE)).value == "kept"


def test_members_are_compared_at_the_same_revision(cluster: LiveCluster) -> None:
    cluster.put("k", "v")
    cluster.wait_until_converged()
    cluster.backend.poll_statuses(at_once=True)
    digests = list(select(cluster.timeline, StateDigest))
    held = [record for record in digests if record.index == max(it.index for it in digests)]
    assert {record.node for record in held} == set(cluster.nodes)
    assert len({(record.index, record.digest) for record in held}) == 1


def test_an_unsupported_admin_request_gives_the_reason(cluster: LiveCluster) -> None:
    with pytest.raises(ValueError, match="does not cover taking snapshots"):
        Commands(cluster, lambda _: None).member("snapshot", "n1")


def test_clients_do_not_retry_writes(cluster: LiveCluster) -> None:
    with cluster.run_clients("register"):
        cluster.wait_for_writes(30)
    assert {one.request.sequence for one in cluster.history if isinstance(one.request, WriteRequest)} == {0}


def test_a_spare_is_not_started_in_silence(cluster_factory: Callable[..., Cluster]) -> None:
    cluster = cluster_factory(system=SYSTEM, nodes=1, spare=1)
    for start in (cluster.start, cluster.restart):
        with pytest.raises(UserError, match="add_member"):
            start("n2")
    assert cluster.start(cluster.nodes) == ["n1"]
