"""The shipped system configs and the third-party bugs. A test is skipped if its database is not installed."""

from __future__ import annotations

import json
from collections.abc import Callable, Collection
from pathlib import Path
from typing import NamedTuple

import pytest
from click.testing import CliRunner

from bench.api import Cluster
from bench.commands.main import cli
from bench.core.verdict import Verdict
from bench.report.terminal import explain
from bench.runs.reproduction import REPRODUCTION_ATTEMPTS
from bench.scenarios import test_basics
from bench.scenarios.known_bugs import THIRD_PARTY_BUGS
from bench.systems.spec import SHIPPED, SystemSpec
from tests.live.databases import IN_CI, RELEASES, require
from tests.marks import long_except
from tests.runs import run_round, run_test

pytestmark = pytest.mark.usefixtures("toxiproxy")

NO_PROOFS = {
    **dict.fromkeys(("consul_old_snapshot", "etcd_22340", "nomad_snapshot_folder", "zookeeper_2332"), "CRASH"),
    **dict.fromkeys(("dqlite_213", "hashicorp_612", "valkey_clock", "valkey_nodes_conf"), "OUTAGE"),
}
"""The third-party bugs whose result is not INVALID."""
OTHER_FORMS = {"zookeeper_autopurge": "CRASH"}
"""The bugs that have a second symptom, which their page describes."""


def leader_or_first(cluster: Cluster) -> str:
    return cluster.wait_for_leader() if cluster.supports("leader") else cluster.nodes[0]


def await_successor(cluster: Cluster, old: str) -> None:
    if cluster.supports("leader"):
        cluster.wait_for_leader(among=cluster.others(old))


def idle_kill(cluster: Cluster) -> None:
    """Only the bench writes, so even a system with asynchronous replicas must lose nothing."""
    old = cluster.kill(leader_or_first(cluster))
    await_successor(cluster, old)


def kill(cluster: Cluster) -> None:
    with cluster.run_clients():
        cluster.wait_for_writes(10)
        idle_kill(cluster)
        cluster.wait_for_writes(10)


def partition(cluster: Cluster) -> None:
    with cluster.run_clients():
        cluster.wait_for_writes(10)
        old = leader_or_first(cluster)
        with cluster.network.isolated(old):
            await_successor(cluster, old)
            # The first clients stay with the old leader for as long as it serves them.
            with cluster.run_clients(nodes=cluster.others(old)):
                cluster.wait_for_writes(10, on=cluster.others(old))


class Expectation(NamedTuple):
    """The right verdicts for each of the three scenarios, and the reason for any but VALID."""

    idle_kill: Collection[Verdict] = (Verdict.VALID,)
    kill: Collection[Verdict] = (Verdict.VALID,)
    partition: Collection[Verdict] = (Verdict.VALID,)
    reason: str = ""


ALL_VALID = Expectation()
ASYNCHRONOUS = Expectation(
    kill=(Verdict.VALID, Verdict.INVALID),
    partition=(Verdict.INVALID,),
    reason="a primary acknowledges a write before a replica has it: for an instant, or for as long as it is cut off",
)
EXPECTATIONS = {
    "consul": ALL_VALID,
    "dqlite": ALL_VALID,
    "etcd": ALL_VALID,
    "galera": ALL_VALID,
    "kafka": ALL_VALID,
    "konsul-go": ALL_VALID,
    "mongodb": ALL_VALID,
    "nats": ALL_VALID,
    "nomad": ALL_VALID,
    "patroni": ASYNCHRONOUS,
    "patroni_etcd": ASYNCHRONOUS,
    "pysyncobj": Expectation(
        partition=(Verdict.VALID, Verdict.INVALID),
        reason="a deposed leader that gets a snapshot acknowledges a write that is lost: findings/pysyncobj_snapshot",
    ),
    "rabbitmq": ALL_VALID,
    "redis": ASYNCHRONOUS,
    "redis_cluster": ASYNCHRONOUS,
    "valkey_cluster": ASYNCHRONOUS,
    "valkey_sentinel": ASYNCHRONOUS,
    "vault": ALL_VALID,
    "zookeeper": ALL_VALID,
}


def test_every_shipped_system_has_expected_verdicts() -> None:
    assert set(EXPECTATIONS) == set(SHIPPED)


def test_every_expected_verdict_but_valid_has_a_reason() -> None:
    assert not [name for name, row in EXPECTATIONS.items() if row != ALL_VALID and not row.reason]


@pytest.mark.long
@pytest.mark.timeout(900)  # A release may have to be built.
@pytest.mark.parametrize("scenario", [idle_kill, kill, partition])
@pytest.mark.parametrize("name", EXPECTATIONS)
def test_a_shipped_system_gets_its_expected_verdict(
    name: str, scenario: Callable[[Cluster], None], tmp_path: Path
) -> None:
    system = RELEASES.get(name, name)
    require(system)
    run = run_test(scenario, tmp_path, system=system)
    assert run.verdict in getattr(EXPECTATIONS[name], scenario.__name__), explain(run.stored)
    hidden = {result.verdict for result in run.results} - {run.verdict, Verdict.VALID, Verdict.SKIPPED}
    assert not hidden, explain(run.stored)


@pytest.mark.parametrize("system", IN_CI)
def test_a_shipped_system_serves_clients(system: str, tmp_path: Path) -> None:
    require(system)
    run = run_test(test_basics.test_three_nodes, tmp_path, system=system)
    assert run.verdict is Verdict.VALID, explain(run.stored)


def leader_leaves_and_joins(cluster: Cluster) -> None:
    with cluster.run_clients():
        cluster.wait_for_writes(30)
        old = cluster.wait_for_leader()
        cluster.remove_member(old)
        cluster.wait_for_leader(other_than=old)
        assert old not in cluster.members()
        cluster.wait_for_writes(30)
        cluster.add_member(old)
        cluster.wait_for_writes(30)
    cluster.wait_until_converged()


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.parametrize("system", ["consul", "etcd", "mongodb", RELEASES["nats"], "zookeeper"])
def test_a_shipped_system_serves_while_its_leader_leaves_and_joins(system: str, tmp_path: Path) -> None:
    require(system)
    run = run_test(leader_leaves_and_joins, tmp_path, system=system)
    if run.verdict is Verdict.CRASH and "failed to find local ID in cluster members" in run.decisive.reason:
        pytest.xfail("a member of etcd 3.4 panics if a request reaches it just after its removal")
    assert run.verdict is Verdict.VALID, explain(run.stored)


def leader_hands_over(cluster: Cluster) -> None:
    successor = cluster.followers(cluster.wait_for_leader(), key="x")[0]
    cluster.transfer_leadership(successor)
    assert cluster.wait_for_leader() == successor


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.parametrize("system", [RELEASES.get(name, name) for name in SHIPPED])
def test_a_shipped_system_serves_after_a_planned_failover(system: str, tmp_path: Path) -> None:
    require(system)
    if reason := SystemSpec.parse(system).definition.why_unsupported("transfer"):
        pytest.skip(reason)
    if system == "consul" and SystemSpec.parse(system).definition.find_version().startswith("1.7."):
        pytest.skip("conda-forge's Consul 1.7 has no transfer")
    run = run_test(leader_hands_over, tmp_path, system=system)
    assert run.verdict is Verdict.VALID, explain(run.stored)


@pytest.mark.long
def test_a_slow_disk_hits_a_system_that_syncs_once_a_second(tmp_path: Path) -> None:
    require("redis")
    run = run_round("lagging_follower[slow_disk]", tmp_path, system="redis")
    assert run.coverage.hit["slow_disk"], explain(run.stored)
    assert run.verdict is Verdict.VALID, explain(run.stored)


def test_a_watch_of_etcd_is_read_as_a_log(tmp_path: Path) -> None:
    require("etcd")
    run = run_test(test_basics.test_kill_leader, tmp_path, system="etcd@workload=log")
    assert run.verdict is Verdict.VALID, explain(run.stored)
    (survival,) = (result for result in run.results if result.check == "acknowledged_entries_survive")
    assert survival.reason.endswith("each read back from n1, n2 and n3")


@pytest.mark.parametrize("system", long_except(["etcd"], ["etcd", "mongodb", "patroni@synchronous=true"]))
@pytest.mark.timeout(900)
def test_a_shipped_system_serves_transactions(system: str, tmp_path: Path) -> None:
    require(system)
    run = run_test(test_basics.test_kill_leader, tmp_path, system=f"{system}@workload=transactions")
    assert run.verdict is Verdict.VALID, explain(run.stored)
    assert "transactions_are_isolated" in run.stored.manifest.checks


@pytest.mark.parametrize(
    ("system", "check"),
    [
        ("etcd@workload=queue", "no_message_is_lost"),
        ("etcd@consistency=eventual", "replicas_agree"),
    ],
)
@pytest.mark.long
def test_a_queue_and_an_eventual_store_survive_the_loss_of_the_leader(system: str, check: str, tmp_path: Path) -> None:
    require(system)
    run = run_test(test_basics.test_kill_leader, tmp_path, system=system)
    assert run.verdict is Verdict.VALID, explain(run.stored)
    assert {check, "linearizable"}.intersection(run.stored.manifest.checks) == {check}


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.parametrize("name", sorted(THIRD_PARTY_BUGS.keys() - {"etcd_13766"}))  # That one needs several attempts.
def test_a_bug_shows_on_the_affected_version_only(name: str, tmp_path: Path) -> None:
    """Some of these bugs are races, which only every second replay hits."""
    bug = THIRD_PARTY_BUGS[name]
    require(bug.affected)

    def replay(system: str) -> str:
        result = CliRunner().invoke(
            cli, ["replay", name, "--system", system, "--json"], env={"BENCH_RUNS": str(tmp_path)}
        )
        print(result.stderr)
        (run,) = json.loads(result.stdout)
        return str(run["verdict"])

    verdicts = (replay(bug.affected) for _ in range(REPRODUCTION_ATTEMPTS))
    first = next((verdict for verdict in verdicts if verdict != "VALID"), "VALID")
    assert first in (NO_PROOFS.get(name, "INVALID"), OTHER_FORMS.get(name))
    assert not bug.fixed or replay(bug.fixed) == "VALID"
