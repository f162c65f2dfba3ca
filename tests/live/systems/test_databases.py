"""The shipped descriptions and the third-party bugs. A test is skipped if its database is not installed."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from click.testing import CliRunner

from bench.api import Cluster
from bench.commands.main import cli
from bench.core.verdict import Verdict
from bench.report.terminal import explain
from bench.runs.recurrence import REPRODUCTION_TRIES
from bench.scenarios import test_basics
from bench.scenarios.known_bugs import THIRD_PARTY_BUGS
from bench.systems.spec import SHIPPED, SystemSpec
from faults.errors import UserError
from tests.marks import long_except, skip_unless_ci_installs_it
from tests.runs import run_round, run_test

pytestmark = pytest.mark.usefixtures("toxiproxy")

IN_CI = ["dqlite", "etcd", "pysyncobj", "redis", "zookeeper"]
"""The systems that .ci/run installs. .ci/databases installs the others."""
RELEASES = {"kafka": "kafka@4.4.0", "nats": "nats@2.15.3"}
NO_PROOFS = {
    **dict.fromkeys(("consul_old_snapshot", "etcd_22340", "nomad_snapshot_folder", "zookeeper_2332"), "CRASH"),
    **dict.fromkeys(("dqlite_213", "hashicorp_612", "valkey_clock", "valkey_nodes_conf"), "OUTAGE"),
}
"""The third-party bugs whose result is not INVALID."""
OTHER_FORMS = {"zookeeper_autopurge": "CRASH"}
"""The bugs that have a second symptom, which their page describes."""


def require(system: str) -> None:
    try:
        SystemSpec.parse(system).definition.installation(print)
    except UserError as error:
        if system in IN_CI:
            skip_unless_ci_installs_it(str(error))
        pytest.skip(str(error))


@pytest.mark.parametrize("system", long_except(IN_CI, [RELEASES.get(name, name) for name in SHIPPED]))
@pytest.mark.timeout(900)  # A release may have to be built.
def test_a_shipped_system_serves_clients(system: str, tmp_path: Path) -> None:
    require(system)
    if SystemSpec.parse(system).definition.why_unsupported("leader"):
        run = run_round("power_loss", tmp_path, system=system)
    else:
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
    successor = cluster.others(cluster.wait_for_leader())[0]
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
    (survival,) = (finding for finding in run.findings if finding.check == "acknowledged_entries_survive")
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
@pytest.mark.parametrize("name", sorted(THIRD_PARTY_BUGS.keys() - {"etcd_13766"}))  # That one needs several tries.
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

    verdicts = (replay(bug.affected) for _ in range(REPRODUCTION_TRIES))
    first = next((verdict for verdict in verdicts if verdict != "VALID"), "VALID")
    assert first in (NO_PROOFS.get(name, "INVALID"), OTHER_FORMS.get(name))
    assert not bug.fixed or replay(bug.fixed) == "VALID"
