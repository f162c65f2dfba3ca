"""Background workloads and scenarios, tested on a simulated cluster."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator

import pytest

from bench import scenarios
from bench.control.background import BackgroundScenario, BackgroundWorkload
from bench.core.case import plan
from bench.core.cluster import Cluster
from bench.core.operations import Outcome
from bench.core.verdict import Verdict
from bench.live.waiting import wait_until
from bench.scenarios import Scenario
from bench.simulated.cluster import SimulatedCluster


@pytest.fixture
def cluster() -> Iterator[SimulatedCluster]:
    with SimulatedCluster(plan(3)) as simulated:
        simulated.wait_for_leader()
        yield simulated


def remarks(cluster: Cluster) -> list[object]:
    return [record["words"] for record in cluster.timeline if record["event"] == "remark"]


# Clients


def test_workload_runs_at_its_rate_until_stopped(
    cluster: SimulatedCluster,
) -> None:
    load = BackgroundWorkload(cluster)
    assert load.state() == {"workload": None, "clients": 0, "acknowledged_per_s": 0}
    load.start("keys", 2, 10.0)
    cluster.pass_time(cluster.now_s + 5)
    state = load.state()
    assert (state["workload"], state["clients"]) == ("keys", 2)
    assert 0 < state["acknowledged_per_s"] <= 40
    load.stop()
    cluster.pass_time(cluster.now_s + 5)
    assert load.state() == {"workload": None, "clients": 0, "acknowledged_per_s": 0}
    assert remarks(cluster) == ["started 2 clients: keys", "stopped the clients"]


def test_reads_are_not_counted_as_writes(cluster: SimulatedCluster) -> None:
    client = cluster.client(cluster.wait_for_leader())
    operations = client.put("k", "v"), client.get("k"), client.get("k", consistent=True)
    assert {op.outcome for op in operations} == {Outcome.OK}
    assert BackgroundWorkload(cluster).state()["acknowledged_per_s"] == 1


def test_new_workload_replaces_the_running_one(cluster: SimulatedCluster) -> None:
    load = BackgroundWorkload(cluster)
    load.start("keys", 1, 10.0)
    cluster.pass_time(cluster.now_s + 1)
    load.start("register", 1, 10.0)
    began_s = cluster.now_s
    cluster.pass_time(began_s + 3)
    later = [operation for operation in cluster.history if operation.invoked_s > began_s + 1]
    assert len({operation.client for operation in later}) == 1


def test_unknown_workload_is_rejected(cluster: SimulatedCluster) -> None:
    with pytest.raises(LookupError, match="there is no workload 'mixd'"):
        BackgroundWorkload(cluster).start("mixd", 1, 1.0)


# Scenarios


@pytest.fixture
def register(monkeypatch: pytest.MonkeyPatch) -> Callable[[Callable[[Cluster], None]], None]:
    """Return a function that registers its argument as the only scenario, named ``example``."""

    def register_only(play: Callable[[Cluster], None]) -> None:
        example = Scenario(name="example", family="example", description="all is well", play=play, nodes=3)
        monkeypatch.setattr(scenarios, "SCENARIOS", {"example": example})

    return register_only


def result(background: BackgroundScenario) -> tuple[str, str]:
    wait_until(lambda: background.state()["verdict"], "the scenario ends")
    return background.state()["verdict"], background.state()["reason"]


def test_scenario_runs_on_the_existing_cluster(cluster: SimulatedCluster) -> None:
    background = BackgroundScenario(cluster)
    background.start("three_nodes")
    assert result(background)[0] == Verdict.VALID
    assert remarks(cluster) == ["started scenario three_nodes", "finished scenario three_nodes: VALID"]


def test_only_suitable_scenarios_are_offered(cluster: SimulatedCluster) -> None:
    offered = BackgroundScenario(cluster).descriptions()
    assert offered["kill_leader"].startswith("After kill -9 of the leader")
    assert "cas_race" not in offered, "it needs a fresh cluster"
    assert "majorities_ring" not in offered, "it needs five nodes"
    assert "join_and_leave" not in offered, "it needs a spare node"
    assert "snapshots_under_writes" not in offered, "it needs other settings"
    with pytest.raises(ValueError, match="python -m bench run cas_race"):
        BackgroundScenario(cluster).start("cas_race")


def test_scenario_is_rejected_on_an_unhealthy_cluster(cluster: SimulatedCluster) -> None:
    cluster.kill("n1")
    cluster.slow_disk("n2", 10)
    cluster.network.delay(cluster.network.state(), 10)
    with pytest.raises(ValueError, match=r"n1 is down, .* are not up and n2 fsyncs 10 ms slower"):
        BackgroundScenario(cluster).start("three_nodes")


def test_failed_scenario_reports_its_reason(
    cluster: SimulatedCluster, register: Callable[[Callable[[Cluster], None]], None]
) -> None:
    def fail(_: Cluster) -> None:
        raise AssertionError("two lead")

    register(fail)
    background = BackgroundScenario(cluster)
    background.start("example")
    verdict, reason = result(background)
    assert (verdict, "two lead" in reason) == (Verdict.INVALID, True)


def test_scenarios_run_one_at_a_time_and_interference_makes_failure_unknown(
    cluster: SimulatedCluster, register: Callable[[Callable[[Cluster], None]], None]
) -> None:
    proceed = threading.Event()

    def fail_later(_: Cluster) -> None:
        proceed.wait(30)
        raise AssertionError("no leader")

    register(fail_later)
    background = BackgroundScenario(cluster)
    background.start("example")
    with pytest.raises(ValueError, match="example is still running"):
        background.start("example")
    background.record_interference("kill")
    proceed.set()
    verdict, reason = result(background)
    assert (verdict, reason.endswith("no leader; but a user command interfered: kill")) == (Verdict.UNKNOWN, True)
