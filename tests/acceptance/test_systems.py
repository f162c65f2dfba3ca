"""Each shipped system gets its expected result under faults and in everyday use, and keeps the claims of its config."""

import re
from collections.abc import Callable
from pathlib import Path

import pytest

from bench.api import Cluster, FailedFsync, FullDisk, Verdict
from bench.core.timeline import DiskFailed
from bench.report.terminal import explain
from bench.runs.result import Run
from bench.scenarios import test_basics
from bench.systems.config.definition import load
from bench.systems.spec import SystemSpec
from bench.workloads import supported_workloads
from faults.errors import UserError
from tests.acceptance import claims, everyday, postgres
from tests.acceptance.checkout import Record, install
from tests.acceptance.expectations import EXPECTATIONS
from tests.acceptance.symptoms import Symptom
from tests.runs import marker_of, run_test

REACTION_S = 3
"""How long a node has to react to a disk error, before the recovery phase repairs its disk."""
FAILOVER_S = 8
WAIT_ENDED_BY_CRASH = r"n\d exited with status \d+ while waiting until"
"""The failure of a scenario that only repeats its run's CRASH."""


@pytest.mark.cluster(needs=["power_loss"])
def power_loss(cluster: Cluster) -> None:
    with cluster.run_clients(rate=test_basics.RATE):
        cluster.wait_for_writes(test_basics.MANY)
        old = cluster.power_loss(test_basics.leader_or_first(cluster))
        test_basics.wait_for_successor(cluster, old)
        # With shards, each refusal moves the first clients on, so they spend most of their time on the silent node.
        with cluster.run_clients(nodes=cluster.others(old), rate=test_basics.RATE):
            cluster.wait_for_writes(test_basics.MANY)


@pytest.mark.cluster(needs=["full_disk"])
def full_disk(cluster: Cluster) -> None:
    break_a_followers_disk(cluster, FullDisk)


@pytest.mark.cluster(needs=["failed_fsync"])
def failed_fsync(cluster: Cluster) -> None:
    break_a_followers_disk(cluster, FailedFsync)


def break_a_followers_disk(cluster: Cluster, fault: type[FullDisk | FailedFsync]) -> None:
    with cluster.run_clients(rate=test_basics.RATE):
        cluster.wait_for_writes(test_basics.MANY)
        follower = cluster.resolve("follower") if cluster.supports("leader") else cluster.nodes[-1]
        cluster.begin(fault(follower))
        cluster.wait(claims.HIT_S, until=lambda: cluster.has_hit([follower]))
        cluster.wait(REACTION_S)
        # With shards, this follower may have been the primary of another shard.
        cluster.wait(FAILOVER_S, until=cluster.writes_condition(test_basics.MANY))


SCENARIOS = {
    "kill": test_basics.test_kill_leader,
    "partition": test_basics.test_split_brain,
    "power_loss": power_loss,
    "full_disk": full_disk,
    "failed_fsync": failed_fsync,
}


def installed(name: str, version: str) -> str:
    """Install that version, and return its name. A system that the bench cannot install runs as the machine has it."""
    release = load(SystemSpec.parse(name)).release
    system = f"{name}@{version}" if release.installable_version else name
    install(system)
    return system


def run_version(scenario: Callable[[Cluster], None], name: str, version: str, folder: Path) -> Run:
    return run_test(scenario, folder, system=installed(name, version), nodes=None, diagnose=False)


@pytest.mark.parametrize("name", EXPECTATIONS)
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_a_system_gets_its_expected_verdict(name: str, scenario: str, tmp_path: Path, record_property: Record) -> None:
    record_property("system", name)
    record_property("scenario", scenario)
    version = load(SystemSpec.parse(name)).config.tested_version

    scenarios = postgres.SCENARIOS if name == "postgres" else SCENARIOS
    run = run_version(scenarios[scenario], name, version, tmp_path)

    is_waived = any(result.waived for result in run.results)
    record_property("result", f"{run.verdict.name}, waiver" if is_waived else run.verdict.name)
    assert run.verdict in getattr(EXPECTATIONS[name], scenario), explain(run.stored)
    results = list(run.results)
    known = EXPECTATIONS[name].known_bug
    if run.verdict is Verdict.OUTAGE or (known and run.verdict is known.verdict):
        assert known is not None
        assert known.is_in(run), explain(run.stored)
        failed_disks = {failure.node for failure in run.stored.evidence().records(DiskFailed)}
        assert any(f": {node} " in run.decisive.reason for node in failed_disks), explain(run.stored)
        # Once the known bug has failed the run, the recovery phase does not wait for that node.
        results = [result for result in results if "cut short after a failure" not in result.reason]
    hidden = {result.verdict for result in results} - {run.verdict, Verdict.VALID, Verdict.SKIPPED}
    assert not hidden, explain(run.stored)


@pytest.mark.parametrize("name", EXPECTATIONS)
@pytest.mark.parametrize("operation", everyday.SCENARIOS)
def test_an_everyday_operation_works(name: str, operation: str, tmp_path: Path, record_property: Record) -> None:
    record_property("system", name)
    record_property("operation", operation)
    definition = load(SystemSpec.parse(name))
    scenario = everyday.SCENARIOS[operation]
    is_claimed = not any(map(definition.why_unsupported, marker_of(scenario)["needs"]))

    run = run_version(scenario, name, definition.config.tested_version, tmp_path)

    is_waived = any(result.waived for result in run.results)
    record_property("result", f"{run.verdict.name}, waiver" if is_waived else run.verdict.name)
    assert_valid_or_known(run, EXPECTATIONS[name].known_failures.get(operation), is_claimed=is_claimed)


def assert_valid_or_known(run: Run, known: Symptom | None, *, is_claimed: bool) -> None:
    if known and run.verdict is known.verdict:
        assert known.is_in(run), explain(run.stored)
    else:
        assert run.verdict is (Verdict.VALID if is_claimed else Verdict.SKIPPED), explain(run.stored)
    results = [result for result in run.results if not re.search(WAIT_ENDED_BY_CRASH, result.reason)]
    hidden = {result.verdict for result in results} - {run.verdict, Verdict.VALID, Verdict.SKIPPED}
    assert not hidden, explain(run.stored)


@pytest.mark.parametrize("name", EXPECTATIONS)
@pytest.mark.parametrize("claim", claims.SCENARIOS)
def test_a_claim_of_the_config_holds(name: str, claim: str, tmp_path: Path, record_property: Record) -> None:
    record_property("system", name)
    record_property("claim", claim)
    definition = load(SystemSpec.parse(name))
    scenario = claims.SCENARIOS[claim]
    is_claimed = not any(map(definition.why_unsupported, marker_of(scenario).get("needs", ())))
    options = EXPECTATIONS[name].options if scenario is claims.faults else ""

    run = run_version(scenario, name, f"{definition.config.tested_version}{options}", tmp_path)

    names = [workload.name for workload in supported_workloads(definition)] if scenario is claims.workloads else []
    record_property("result", " ".join([run.verdict.name, *names]))
    assert_valid_or_known(run, EXPECTATIONS[name].known_failures.get(claim), is_claimed=is_claimed)


def idle_kill(cluster: Cluster) -> None:
    cluster.wait_for_leader(other_than=cluster.kill(cluster.wait_for_leader()))


@pytest.mark.parametrize("name", ["kafka", "redis", "valkey_cluster"])
def test_an_idle_failover_loses_none_of_the_benchs_own_writes(name: str, tmp_path: Path) -> None:
    """The recovery phase must not write to a deposed primary, whose asynchronous replicas would never get that."""
    run = run_version(idle_kill, name, load(SystemSpec.parse(name)).config.tested_version, tmp_path)
    assert run.verdict is Verdict.VALID, explain(run.stored)


def start_in_turn(cluster: Cluster) -> None:
    everyday.write(cluster)
    cluster.kill(cluster.nodes)
    cluster.start(cluster.nodes[:-1])
    cluster.start(cluster.nodes[-1])
    everyday.write(cluster)


def test_a_majority_that_waits_for_the_last_node_does_not_fail_its_start(tmp_path: Path) -> None:
    run = run_test(start_in_turn, tmp_path, system="galera", diagnose=False)
    assert run.verdict is Verdict.VALID, explain(run.stored)


@pytest.mark.parametrize("name", EXPECTATIONS)
def test_the_oldest_version_serves(name: str, tmp_path: Path, record_property: Record) -> None:
    record_property("system", name)
    record_property("scenario", "serves (oldest version)")
    version = load(SystemSpec.parse(name)).config.oldest_version

    serves = postgres.shutdown if name == "postgres" else test_basics.test_three_nodes
    run = run_version(serves, name, version, tmp_path)

    record_property("result", f"{run.verdict.name} on {run.stored.manifest.version}")
    assert run.verdict is Verdict.VALID, explain(run.stored)


def write_and_read(cluster: Cluster) -> None:
    if cluster.supports("put"):
        cluster.put("colour", "green")
        assert cluster.read_newest("colour") == "green"


@pytest.mark.parametrize("name", EXPECTATIONS)
def test_a_system_runs_alone_or_refuses_at_once(name: str, tmp_path: Path, record_property: Record) -> None:
    record_property("system", name)
    record_property("scenario", "alone")
    definition = load(SystemSpec.parse(name))
    system = installed(name, definition.config.tested_version)

    if definition.nodes > 1:
        record_property("result", f"needs {definition.nodes} nodes")
        with pytest.raises(UserError, match="cannot run alone"):
            run_test(write_and_read, tmp_path, system=system, nodes=1)
    else:
        run = run_test(write_and_read, tmp_path, system=system, nodes=1, diagnose=False)
        record_property("result", run.verdict.name)
        assert run.verdict is Verdict.VALID, explain(run.stored)


@pytest.mark.filterwarnings("error:UNKNOWN")
def test_two_plain_servers_are_independent(cluster_factory: Callable[..., Cluster], record_property: Record) -> None:
    install("postgres")
    cut = cluster_factory(system="postgres")
    other = cluster_factory(system="postgres")
    with postgres.breaking_a_session(cut):
        cut.network.isolate("n1", clients=True)
        postgres.kill(other)
    record_property("result", "independent")
