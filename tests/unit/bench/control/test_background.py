"""Background workloads, tested on a simulated cluster."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

import pytest

from bench.backends.simulated.backend import SimulatedCluster
from bench.cluster.cluster import Cluster
from bench.control.background import BackgroundWorkload
from bench.core.operations import Outcome
from bench.core.timeline import Remark, select
from bench.workloads import WORKLOADS
from faults.errors import UserError
from tests.plans import plan

IDLE = {"workload": None, "clients": 0, "has_died": False, "error": None, "acknowledged_per_s": 0}


@pytest.fixture
def cluster() -> Iterator[SimulatedCluster]:
    with SimulatedCluster(plan(3)) as simulated:
        simulated.wait_for_leader()
        yield simulated


def remarks(cluster: Cluster) -> list[object]:
    return [remark.words for remark in select(cluster.timeline, Remark)]


def test_workload_runs_at_its_rate_until_stopped(
    cluster: SimulatedCluster,
) -> None:
    load = BackgroundWorkload(cluster)
    assert load.state() == IDLE
    load.start("keys", 2, 10.0)
    cluster.backend.pass_time(cluster.now_s + 5)
    state = load.state()
    assert state["workload"] == "keys"
    assert state["clients"] == 2
    assert 0 < state["acknowledged_per_s"] <= 40
    load.stop()
    cluster.backend.pass_time(cluster.now_s + 5)
    assert load.state() == IDLE
    assert remarks(cluster) == ["started 2 clients: keys", "stopped the clients"]


def test_reads_are_not_counted_as_writes(cluster: SimulatedCluster) -> None:
    client = cluster.client(cluster.wait_for_leader())
    operations = client.put("k", "v"), client.get("k"), client.get("k", consistent=True)
    assert {op.outcome for op in operations} == {Outcome.OK}
    assert BackgroundWorkload(cluster).state()["acknowledged_per_s"] == 1


def test_new_workload_replaces_the_running_one(cluster: SimulatedCluster) -> None:
    load = BackgroundWorkload(cluster)
    load.start("keys", 1, 10.0)
    cluster.backend.pass_time(cluster.now_s + 1)
    load.start("register", 1, 10.0)
    began_s = cluster.now_s
    cluster.backend.pass_time(began_s + 3)
    later = [operation for operation in cluster.history if operation.invoked_s > began_s + 1]
    assert len({operation.client for operation in later}) == 1 + len(cluster.nodes)  # Each node has a reader.


def test_a_client_that_dies_is_reported(cluster: SimulatedCluster) -> None:
    load = BackgroundWorkload(cluster)
    load.start("keys", 1, 10.0)
    assert load.warnings() == []
    cluster.background_clients[-1].failure = ValueError("no list")
    (warning,) = load.warnings()
    assert warning.startswith("a client of the workload keys has died: ValueError: no list")
    assert (load.state()["has_died"], load.state()["error"]) == (True, warning)
    assert not load.is_running("keys", 1, 10.0)
    load.start("keys", 1, 10.0)
    assert (load.state()["has_died"], load.state()["error"]) == (False, warning), "the run still ends as an ERROR"


def test_only_supported_workloads_are_offered(cluster: SimulatedCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    load = BackgroundWorkload(cluster)
    assert load.choices()[0] == "mixed"
    for workload in load.choices():
        load.start(workload, 1, 1.0)
    monkeypatch.setattr(cluster.backend, "why_unsupported", lambda need: need not in WORKLOADS["keys"].needs)
    assert load.choices()[0] == "keys"
    assert "mixed" not in load.choices()
    cluster.backend.chosen_workload = replace(WORKLOADS["keys"], name="own")
    assert load.choices()[0] == "own"


def test_unknown_workload_is_rejected(cluster: SimulatedCluster) -> None:
    with pytest.raises(UserError, match=r"there is no workload 'mixd'.*mixed"):
        BackgroundWorkload(cluster).start("mixd", 1, 1.0)
