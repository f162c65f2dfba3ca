"""Every scenario and round on a simulated cluster."""

from __future__ import annotations

import contextlib
from pathlib import Path

import pytest

from bench.backends.simulated.backend import SimulatedCluster
from bench.core.capabilities import NOT_SIMULATED
from bench.core.case import Case
from bench.core.errors import ViolationError
from bench.core.schedule import Clients, Schedule
from bench.core.verdict import Verdict
from bench.report.terminal import explain
from bench.runs.checking import recheck
from bench.runs.runner import run_case
from bench.runs.store import runs_in
from bench.scenarios.rounds import ROUNDS
from faults.kinds import ClockDrift, Cut, MessageFaults
from node.machine.kv import KeyValueStore, Result
from node.raft import Entry
from tests.forked import run_pytest
from tests.plans import plan
from tests.runs import run_round, run_test
from tools.fuzz_node.invariants import Invariants

pytestmark = pytest.mark.usefixtures("invariants")


def test_the_built_in_scenarios_are_valid_also_when_checked_again(tmp_path: Path) -> None:
    done = run_pytest(
        tmp_path, "--pyargs", "raft_bench.scenarios", "--cluster-backend=simulated", "--cluster-runs=runs"
    )
    assert done.returncode == 0, done.stdout
    assert "31 passed, 1 skipped" in done.stdout  # A simulated disk cannot lose its log.
    for run in runs_in(tmp_path / "runs").runs:
        assert run.manifest.verdict in (Verdict.VALID, Verdict.SKIPPED), explain(run)
        assert recheck(run) == run.results()


@pytest.mark.long
@pytest.mark.parametrize("name", [name for name, it in ROUNDS.items() if it.weight])
def test_round_finds_nothing_in_the_correct_node(name: str, tmp_path: Path) -> None:
    finished = run_round(name, tmp_path, backend="simulated")
    assert finished.verdict in (Verdict.VALID, Verdict.SKIPPED), explain(finished.stored)


def test_unsupported_scenario_is_skipped_with_a_reason(tmp_path: Path) -> None:
    def scenario(cluster: object) -> None:
        raise AssertionError("it was run")

    finished = run_test(scenario, tmp_path, needs=["prometheus"], backend="simulated")
    assert finished.verdict == Verdict.SKIPPED
    assert finished.verdict.exit_status == 0
    assert NOT_SIMULATED["prometheus"] in explain(finished.stored)


def test_failure_reports_the_line_and_recent_events(tmp_path: Path) -> None:
    def scenario(cluster: object) -> None:
        raise AssertionError("the sky is green")

    finished = run_test(scenario, tmp_path, backend="simulated")
    assert finished.verdict is Verdict.FAILED
    assert "the sky is green" in explain(finished.stored)
    assert "distinct log lines" in explain(finished.stored)


def test_violation_between_steps_is_detected_immediately(tmp_path: Path) -> None:
    def scenario(cluster: SimulatedCluster) -> None:
        leader = cluster.wait_for_leader()
        cluster.client(leader).put("x", "1")
        cluster.backend.simulator.observer.traced(leader, {"event": "term", "at_s": 0.0, "term": 0}, 0.0)

    finished = run_test(scenario, tmp_path, backend="simulated")
    assert finished.verdict is Verdict.INVALID
    assert "term_increases" in explain(finished.stored)


class ForbidCommands(Invariants):
    """An invariant that any applied command violates."""

    def performed(self, name: str, entry: Entry, result: Result, store: KeyValueStore, at_s: float) -> None:
        raise ViolationError("nobody_performs_anything", f"{name} has performed {entry.index}")


def test_scenario_cannot_suppress_a_violation(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def scenario(cluster: SimulatedCluster) -> None:
        with contextlib.suppress(Exception):
            cluster.client(cluster.wait_for_leader()).put("x", "1")

    monkeypatch.setattr("bench.backends.simulated.simulator.Observer", ForbidCommands)
    finished = run_test(scenario, tmp_path, backend="simulated")
    assert finished.results[0].check == "nobody_performs_anything"


@pytest.mark.parametrize("seed", range(5))
def test_frozen_leader_clock_leaves_the_lease_skipped(seed: int, tmp_path: Path) -> None:
    faults = (
        Clients(at_s=0, for_s=8, number=4),
        ClockDrift(at_s=1.5, for_s=4, node="leader", rate=0),
        Cut(at_s=2, for_s=3, sources=("leader",)),
    )
    nodes = ("n1", "n2", "n3")
    case = Case(seed=seed, body=Schedule(nodes=nodes, members=nodes, length_s=8, faults=faults))
    finished = run_case(case, runs=tmp_path, backend="simulated")
    assert finished.verdict is Verdict.VALID, explain(finished.stored)
    assert [result.check for result in finished.results if "clocks drifted" in result.reason] == [
        "one_leader_at_a_time"
    ]


def test_noise_covers_all_links_until_the_block_exits() -> None:
    with SimulatedCluster(plan(3, seed=1)) as cluster:
        links = cluster.network.state()
        with pytest.raises(AssertionError, match="the scenario ends"):
            lose_everything(cluster)
        assert cluster.network.state() == links
        assert not any(link.faulty for link in cluster.backend.simulator.network.links.values())


def lose_everything(cluster: SimulatedCluster) -> None:
    with cluster.inject(MessageFaults(loss=1.0, duplication=0.5, reordering=0.5)):
        assert all(link.state.loss == 1.0 for link in cluster.backend.simulator.network.from_node["n1"].values())
        cluster.wait_until(lambda: not any(map(cluster.leads, cluster.nodes)), "nobody hears of a leader any more")
        raise AssertionError("the scenario ends")


def test_wiped_node_catches_up() -> None:
    with SimulatedCluster(plan(3, seed=1), observer=Invariants()) as cluster:
        cluster.client(cluster.wait_for_leader()).put("x", "1")
        follower = cluster.resolve("follower")
        cluster.restart(follower, wipe=True)
        cluster.wait_until(lambda: cluster.client(follower).get("x").value == "1", f"{follower} is filled again")
        cluster.wait_until_converged()
