"""What a cluster that runs is kept busy with, in virtual time."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator

import pytest

from bench import scenarios
from bench.core.case import plan
from bench.core.cluster import Cluster
from bench.core.operations import Outcome
from bench.core.verdict import Verdict
from bench.live.background import BackgroundScenario, BackgroundWorkload
from bench.live.waiting import wait_until
from bench.scenarios import Scenario
from bench.simulated.cluster import SimulatedCluster


@pytest.fixture
def cluster() -> Iterator[SimulatedCluster]:
    with SimulatedCluster(plan(3)) as found:
        found.wait_for_leader()
        yield found


def remarks(cluster: Cluster) -> list[object]:
    return [record["words"] for record in cluster.timeline if record["event"] == "remark"]


# Clients


def test_clients_ask_at_their_rate_until_they_are_stopped_and_their_writes_are_counted(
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
    assert remarks(cluster) == ["has 2 clients at work: keys", "has the clients stop"]


def test_who_reads_adds_nothing_to_the_writes_that_are_counted(cluster: SimulatedCluster) -> None:
    client = cluster.client(cluster.wait_for_leader())
    written = client.put("k", "v"), client.get("k"), client.get("k", consistent=True)
    assert {one.outcome for one in written} == {Outcome.OK}
    assert BackgroundWorkload(cluster).state()["acknowledged_per_s"] == 1


def test_new_clients_take_the_place_of_those_at_work(cluster: SimulatedCluster) -> None:
    load = BackgroundWorkload(cluster)
    load.start("keys", 1, 10.0)
    cluster.pass_time(cluster.now_s + 1)
    load.start("register", 1, 10.0)
    began_s = cluster.now_s
    cluster.pass_time(began_s + 3)
    asked = [operation for operation in cluster.history if operation.invoked_s > began_s + 1]
    assert len({operation.client for operation in asked}) == 1


def test_there_is_no_workload_of_another_name(cluster: SimulatedCluster) -> None:
    with pytest.raises(LookupError, match="there is no workload 'mixd'"):
        BackgroundWorkload(cluster).start("mixd", 1, 1.0)


# Scenarios


@pytest.fixture
def told(monkeypatch: pytest.MonkeyPatch) -> Callable[[Callable[[Cluster], None]], None]:
    """Makes this the only story that there is, by the name of ``story``."""

    def only(play: Callable[[Cluster], None]) -> None:
        story = Scenario(name="story", family="story", description="all is well", play=play, nodes=3)
        monkeypatch.setattr(scenarios, "SCENARIOS", {"story": story})

    return only


def result(stage: BackgroundScenario) -> tuple[str, str]:
    wait_until(lambda: stage.state()["verdict"], "the story is over")
    return stage.state()["verdict"], stage.state()["reason"]


def test_a_scenario_is_played_on_the_cluster_that_is_there(cluster: SimulatedCluster) -> None:
    stage = BackgroundScenario(cluster)
    stage.play("three_nodes")
    assert result(stage)[0] == Verdict.VALID
    assert remarks(cluster) == ["begins to play three_nodes", "has played three_nodes: VALID"]


def test_only_what_this_cluster_can_play_whatever_it_has_been_through_is_offered(cluster: SimulatedCluster) -> None:
    offered = BackgroundScenario(cluster).promises()
    assert offered["kill_leader"].startswith("kill -9 of the leader")
    assert "cas_race" not in offered, "it needs a cluster that nobody has asked anything"
    assert "majorities_ring" not in offered, "it needs five nodes"
    assert "join_and_leave" not in offered, "it needs one to spare"
    assert "snapshots_under_writes" not in offered, "it needs other settings"
    with pytest.raises(ValueError, match="python -m bench run cas_race"):
        BackgroundScenario(cluster).play("cas_race")


def test_no_story_begins_on_a_cluster_that_is_not_well(cluster: SimulatedCluster) -> None:
    cluster.kill("n1")
    cluster.slow_disk("n2", 10)
    cluster.network.delay(cluster.network.state(), 10)
    with pytest.raises(ValueError, match=r"n1 is down, .* are not up and n2 saves 10 ms late"):
        BackgroundScenario(cluster).play("three_nodes")


def test_a_story_that_goes_wrong_is_told_with_the_reason(
    cluster: SimulatedCluster, told: Callable[[Callable[[Cluster], None]], None]
) -> None:
    def wrong(_: Cluster) -> None:
        raise AssertionError("two lead")

    told(wrong)
    stage = BackgroundScenario(cluster)
    stage.play("story")
    verdict, reason = result(stage)
    assert (verdict, "two lead" in reason) == (Verdict.INVALID, True)


def test_one_story_is_told_at_a_time_and_who_meddles_with_it_takes_the_blame(
    cluster: SimulatedCluster, told: Callable[[Callable[[Cluster], None]], None]
) -> None:
    go_on = threading.Event()

    def long(_: Cluster) -> None:
        go_on.wait(30)
        raise AssertionError("nobody leads")

    told(long)
    stage = BackgroundScenario(cluster)
    stage.play("story")
    with pytest.raises(ValueError, match="story is still being played"):
        stage.play("story")
    stage.meddled("kill")
    go_on.set()
    verdict, reason = result(stage)
    assert (verdict, reason.endswith("nobody leads; but meanwhile somebody asked for: kill")) == (Verdict.UNKNOWN, True)
