"""A node whose files the bench has damaged may return to service. It then votes, and can lead."""

from dataclasses import replace

import pytest

from bench.api import Cluster, DamagedFile, Verdict
from bench.core.status import NodeStatus
from bench.core.timeline import FileDamaged
from tests.model.backend import ModelBackend
from tests.model.experiment import Experiment, Noise, RunExperiment
from tests.model.system import Design, Shape, System

CONFIG = 'checksummed_files = "*"\nmember_lists = "leader"'
DESIGN = Design(Shape.FORWARDING, fields=frozenset({"leader", "members"}), config_line=CONFIG)


def damage_and_restart(cluster: Cluster, node: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cluster.backend.disks, "damage", lambda *_: 1)  # The model has no files.
    cluster.begin(DamagedFile(node))
    cluster.timeline.record(FileDamaged(cluster.now_s, node, "wal", 0, 1))
    cluster.wait(1)
    cluster.start(node)
    cluster.wait(1)


def test_it_can_lead_where_only_the_leader_reports_the_leader_and_the_members(
    run: RunExperiment, monkeypatch: pytest.MonkeyPatch
) -> None:
    read_status = ModelBackend.read_status

    def status_of_own_role(backend: ModelBackend, node: str, key: str = "") -> NodeStatus | None:
        status = read_status(backend, node, key)
        if status is None or status.role == "Leader":
            return status
        return replace(status, inferred=(*status.inferred, "leader"))

    def elect_the_damaged_node(cluster: Cluster) -> None:
        damage_and_restart(cluster, "n1", monkeypatch)
        while (leader := cluster.wait_for_leader()) != "n1":
            cluster.kill(leader)
            cluster.wait_for_leader()
            cluster.start(leader)
        cluster.wait_until_listed("n3")
        cluster.wait(10)

    monkeypatch.setattr(ModelBackend, "read_status", status_of_own_role)
    result = run(Experiment(DESIGN, (), script=elect_the_damaged_node))

    assert result.verdict is Verdict.VALID, str(result)


@pytest.mark.parametrize("is_killed", [True, False], ids=["killed", "isolated"])
def test_it_counts_toward_the_majority_that_a_wait_prompts_to_elect(
    is_killed: bool, run: RunExperiment, monkeypatch: pytest.MonkeyPatch
) -> None:
    view = System.view

    def lose_another_node(cluster: Cluster) -> None:
        def view_until_a_write(system: System, node: str, key: str) -> tuple[str | None, set[str]]:
            named, members = view(system, node, key)
            return named if cluster.history.writes else None, members

        damage_and_restart(cluster, "n1", monkeypatch)
        (cluster.kill if is_killed else cluster.network.isolate)("n3")
        monkeypatch.setattr(System, "view", view_until_a_write)
        cluster.wait_for_leader()

    result = run(Experiment(DESIGN, (), Noise(clients=0), sends_requests=False, script=lose_another_node))

    assert result.verdict is Verdict.VALID, str(result)
