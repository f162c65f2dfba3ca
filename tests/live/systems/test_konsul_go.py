"""Konsul itself, behind the real Toxiproxy. Skipped unless `konsul` is on PATH."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from bench.api import Mode
from bench.backends.live.backend import LiveCluster
from bench.cluster.cluster import Cluster
from bench.core.operations import Outcome
from bench.core.verdict import Verdict
from bench.report.terminal import explain
from bench.scenarios import test_basics, test_extended
from bench.systems.spec import SystemSpec
from bench.workloads.key_value.requests import Freshness, Get
from faults.errors import UserError
from tests.live.clusters import leadership_of, under_one_leader, unopened
from tests.plans import plan
from tests.runs import run_test


@pytest.fixture(scope="module")
def konsul() -> str:
    """The name of the system."""
    name = "konsul-go"
    try:
        SystemSpec.parse(name).definition.fetch(lambda _: None)
    except UserError as error:
        pytest.skip(str(error))
    return name


@pytest.fixture
def cluster(konsul: str, tmp_path: Path, toxiproxy: Path) -> Iterator[LiveCluster]:
    with unopened(plan(3, system=konsul), tmp_path, toxiproxy) as found, found:
        yield found


def test_clients_get_the_result_of_each_operation(cluster: LiveCluster) -> None:
    def steps(leader: str) -> None:
        client = cluster.client(leader)
        written = client.put("k", "one")
        assert written.modify_index is not None
        read = client.get("k", consistent=True)
        assert read.value == "one"
        assert read.modify_index == written.modify_index
        assert client.cas("k", "two", written.modify_index + 1).reason == "cas mismatch"
        assert client.cas("k", "two", written.modify_index).outcome is Outcome.OK
        assert client.delete("k").outcome is Outcome.OK
        assert client.delete("k").reason == "key not found"
        assert client.get("k").value is None

    under_one_leader(leadership_of(cluster), steps)


def test_a_wiped_member_rejoins_and_catches_up(cluster: LiveCluster) -> None:
    leader = cluster.put("k", "kept")
    new = next(node for node in cluster.nodes if node != leader)
    cluster.restart(new, wipe=True)
    cluster.wait_until_converged()
    assert cluster.client(new).call(Get("k", Freshness.STALE)).value == "kept"


def deaf_leader(cluster: Cluster) -> None:
    test_extended.split_brain(cluster, followers=0, direction="nothing_in", mode=Mode.BLACKHOLE)


@pytest.mark.parametrize("scenario", [test_basics.test_kill_leader, deaf_leader])
def test_built_in_scenarios_pass(
    scenario: Callable[[Cluster], None], konsul: str, tmp_path: Path, toxiproxy: Path
) -> None:
    done = run_test(scenario, tmp_path, system=konsul)
    assert done.verdict is Verdict.VALID, explain(done.stored)
    verdicts = {result.check: result.verdict for result in done.results}
    assert verdicts["linearizable"] == Verdict.VALID
    assert verdicts["traces_follow_raft"] == Verdict.SKIPPED


def test_a_binary_that_is_not_there_is_named(interceptor: None) -> None:
    with pytest.raises(UserError, match="/nowhere/konsul is not there"):
        SystemSpec.parse("konsul-go@/nowhere/konsul").definition.fetch(lambda _: None)
