"""Every scenario in virtual time; the same source as `python -m bench run --world simulated`."""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from bench.checkers import SAFETY, acknowledged_writes_survive
from bench.core.case import Case, Settings, plan
from bench.core.cluster import ViolationError
from bench.core.schedule import Clients, Cut, Drift, Schedule
from bench.core.verdict import Verdict
from bench.live import capabilities as live
from bench.runs import runner
from bench.runs.checking import recheck
from bench.runs.runner import run_case, run_scenario
from bench.runs.store import read
from bench.scenarios import SCENARIOS, Scenario
from bench.scenarios.steps import write_more
from bench.simulated import cluster as simulated
from bench.simulated.cluster import SimulatedCluster
from bench.simulated.invariants import Invariants
from node import flaws
from node.machine.kv import KeyValueStore, Result
from node.raft import Entry

SEED = 1
"""One each, so that the suite stays quick; `python -m bench run --world simulated --seeds 0-99` walks more."""


@pytest.mark.parametrize("scenario", SCENARIOS.values(), ids=SCENARIOS.keys())
def test_the_promise_is_kept(scenario: Scenario, tmp_path: Path) -> None:
    finished = run_scenario(scenario, runs=tmp_path, world="simulated", seed=SEED)
    assert finished.verdict in (Verdict.VALID, Verdict.SKIPPED), finished.explain()
    assert recheck(read(finished.folder)).agrees


def may_be_told_again(scenario: Scenario) -> bool:
    """Whether a running cluster plays it, whatever that has been through; and virtual time can play it too."""
    cannot = {*live.CANNOT, *simulated.CANNOT}
    return not (scenario.fresh or scenario.spare or cannot.intersection(scenario.needs)) and scenario.starts_nodes


AGAIN = {one.family: one for one in SCENARIOS.values() if may_be_told_again(one) and one.settings == Settings()}


@pytest.mark.parametrize("scenario", AGAIN.values(), ids=AGAIN.keys())
def test_the_promise_is_kept_where_other_stories_were_told_before(scenario: Scenario) -> None:
    with SimulatedCluster(scenario.plan(seed=SEED)) as cluster:
        with cluster.workload("mixed") as load:
            write_more(cluster, load)
        cluster.wait_until_converged()
        found = [runner.play(scenario, cluster) for _ in range(2)]
    assert {one.verdict for one in found} == {Verdict.VALID}, found


def told(play: Callable[..., None], **more: Any) -> Scenario:
    """A story of three nodes, which nothing else is asked of."""
    return Scenario(name="s", family="s", nodes=3, minimum=3, checks=(), play=play, description="", **more)


def test_a_scenario_that_the_world_cannot_play_is_skipped_with_the_reason(tmp_path: Path) -> None:
    def play(cluster: object) -> None:
        raise AssertionError("it was played")

    finished = run_scenario(told(play, needs=("memory_limit",)), runs=tmp_path, world="simulated")
    assert (finished.verdict, finished.verdict.exit_status) == (Verdict.SKIPPED, 0)
    assert "share the memory of one process" in finished.explain()


def test_a_broken_promise_is_invalid_with_the_line_and_the_last_events(tmp_path: Path) -> None:
    def play(cluster: object) -> None:
        raise AssertionError("the sky is green")

    finished = run_scenario(told(play), runs=tmp_path, world="simulated")
    assert finished.verdict is Verdict.INVALID
    assert "the sky is green" in finished.explain()
    assert "the end of the log" in finished.explain(), "the end of the log is shown"


def test_a_promise_broken_between_two_lines_of_the_story_is_seen_at_once(tmp_path: Path) -> None:
    def play(cluster: SimulatedCluster) -> None:
        leader = cluster.wait_for_leader()
        cluster.client(leader).put("x", "1")
        cluster.world.observer.traced(leader, {"event": "term", "at_s": 0.0, "term": 0}, 0.0)

    finished = run_scenario(told(play), runs=tmp_path, world="simulated")
    assert finished.verdict is Verdict.INVALID
    assert "term_increases" in finished.explain()


class Biased(Invariants):
    """Has it that nobody may perform a command."""

    def performed(self, name: str, entry: Entry, result: Result, store: KeyValueStore, at_s: float) -> None:
        raise ViolationError("nobody_performs_anything", f"{name} has performed {entry.index}")


def test_a_story_cannot_keep_a_broken_promise_to_itself(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def play(cluster: SimulatedCluster) -> None:
        with contextlib.suppress(Exception):
            cluster.client(cluster.wait_for_leader()).put("x", "1")

    monkeypatch.setattr(simulated, "Invariants", Biased)
    finished = run_scenario(told(play), runs=tmp_path, world="simulated")
    assert finished.findings[0].check == "nobody_performs_anything"


def test_a_story_that_breaks_what_a_promise_rests_on_is_told_so_and_the_rest_is_judged(tmp_path: Path) -> None:
    scenario = replace(SCENARIOS["frozen_clock"], checks=(*SAFETY, acknowledged_writes_survive))
    finished = run_scenario(scenario, runs=tmp_path, world="simulated", seed=SEED)
    unknown = [finding for finding in finished.findings if finding.verdict is not Verdict.VALID]
    assert [(one.check, one.verdict) for one in unknown] == [("one_leader_at_a_time", Verdict.UNKNOWN)]
    assert "this check assumes bounded clock drift" in unknown[0].reason


@pytest.mark.parametrize("seed", range(5))
def test_a_case_in_which_a_leaders_clock_stands_still_is_unknown_for_that_alone(seed: int, tmp_path: Path) -> None:
    faults = (
        Clients(at_s=0, for_s=8, number=4),
        Drift(at_s=1.5, for_s=4, node="leader", rate=0),
        Cut(at_s=2, for_s=3, sources=("leader",)),
    )
    nodes = ("n1", "n2", "n3")
    case = Case(schedule=Schedule(nodes=nodes, members=nodes, length_s=8, faults=faults), seed=seed)
    finished = run_case(case, runs=tmp_path, world="simulated")
    assert finished.verdict is Verdict.UNKNOWN, finished.explain()
    assert {one.check for one in finished.findings if one.verdict is not Verdict.VALID} == {"one_leader_at_a_time"}


class Unprotected(flaws.load("no_pre_vote").raft, flaws.load("heed_every_candidate").raft):  # type: ignore[misc]
    """Raft as in the paper: whoever times out stands, and is heard."""


@pytest.mark.parametrize("name", ["removed_node", "minority_never_elects"])
def test_who_disturbs_a_leader_is_found_by_the_scenario_that_promises_that_nobody_does(name: str) -> None:
    scenario = SCENARIOS[name]
    with SimulatedCluster(scenario.plan(seed=SEED, profile="default"), parts=flaws.Parts(raft=Unprotected)) as cluster:
        # One of them notices it too, while it is told.
        with contextlib.suppress(AssertionError):
            scenario.play(cluster)
        cluster.wait_until_converged()
        found = [check(cluster.evidence()) for check in scenario.checks]
    invalid = [finding.check for finding in found if finding.verdict is Verdict.INVALID]
    assert invalid == ["no_disruptive_elections"]


def test_a_follower_that_forgets_what_a_late_message_does_not_have_is_found_where_messages_overtake() -> None:
    """Raft §5.3: an entry that a majority has is erased by an older AppendEntries; in order there is none."""
    story, parts = SCENARIOS["noisy_network"], flaws.load("erase_on_stale_append")
    with (
        SimulatedCluster(story.plan(seed=SEED, profile="default"), parts=parts) as cluster,
        pytest.raises(ViolationError, match="is committed"),
    ):
        story.play(cluster)


def test_noise_is_on_every_link_until_its_block_ends_in_whatever_way() -> None:
    with SimulatedCluster(plan(3, seed=1)) as cluster:
        links = cluster.network.state()
        with pytest.raises(AssertionError, match="the story ends"):
            lose_everything(cluster)
        assert cluster.network.state() == links
        assert not any(link.rough for link in cluster.network.links.values())


def lose_everything(cluster: SimulatedCluster) -> None:
    with cluster.noise(loss=1.0, duplication=0.5, reordering=0.5):
        assert all(link.state.loss == 1.0 for link in cluster.network.from_node["n1"].values())
        cluster.wait_until(lambda: not any(map(cluster.leads, cluster.nodes)), "nobody hears of a leader any more")
        raise AssertionError("the story ends")


def test_a_wiped_node_is_filled_again() -> None:
    with SimulatedCluster(plan(3, seed=1), observer=Invariants()) as cluster:
        cluster.client(cluster.wait_for_leader()).put("x", "1")
        follower = cluster.resolve("follower")
        cluster.restart(follower, wipe=True)
        cluster.wait_until(lambda: cluster.client(follower).get("x").value == "1", f"{follower} is filled again")
        cluster.wait_until_converged()
