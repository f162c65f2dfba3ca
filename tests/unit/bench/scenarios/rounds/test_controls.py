"""Controls in the simulator: a round passes the correct node, and finds a seeded bug of its kind.

The other rounds have their controls in tests/live/search/test_rounds.py.
"""

from collections.abc import Iterable
from pathlib import Path

import pytest
from msgspec.structs import replace

from bench.core.verdict import Verdict, Visibility
from bench.scenarios.rounds import ROUNDS
from node.rounds import Delivery, RoundOutput
from node.server import Server
from tests.marks import long_except
from tests.unit.bench.scenarios.rounds.controls import COMPACTING, CONTROLS, SIMULATED, Control, run_once

SIZES = (3, 4, 5)
SEEDS = range(10)
SAMPLE = {"weakest_majority[cut]", "power_loss", "conflicting_tails", "late_append", "overlapping_faults"}


@pytest.mark.parametrize("nodes", long_except({3}, SIZES))
@pytest.mark.parametrize("name", SIMULATED)
@pytest.mark.usefixtures("invariants", "few_reads")
def test_the_round_meets_its_precondition_on_the_correct_node(name: str, nodes: int, tmp_path: Path) -> None:
    run = run_once(
        name, Control(None, max(nodes, ROUNDS[name].minimum), COMPACTING, Visibility.TRACES), nodes, tmp_path
    )
    if name == "empty_voter":
        assert run.verdict is Verdict.INVALID
    else:
        assert run.verdict is Verdict.VALID, run.decisive.reason
        assert [ended.missed for ended in run.coverage.rounds] == [""]
        (result,) = run.coverage.results
        assert result.ended.observations
        if nodes == 3:  # In a larger cluster, another node than the chosen one may win an election.
            assert bool(result.unmet_precondition) == (name == "late_vote"), result  # Pre-vote prevents its state.


@pytest.mark.parametrize("nodes", long_except({3}, SIZES))
@pytest.mark.usefixtures("invariants", "few_reads")
def test_a_sweep_without_a_point_tries_each_of_its_steps_once(nodes: int, tmp_path: Path) -> None:
    run = run_once("sweep_snapshot_contents", Control(None, nodes, COMPACTING, Visibility.TRACES), nodes, tmp_path)
    assert run.verdict is Verdict.VALID, run.decisive.reason
    assert tuple(planned.point for planned in run.coverage.preconditions_met) == run.coverage.rounds[0].points
    assert {"join", "leave", "election", "delete"} < set(run.coverage.rounds[0].points)


def test_a_snapshot_that_the_lagging_node_takes_itself_does_not_count(tmp_path: Path) -> None:
    long_log = replace(COMPACTING, node=replace(COMPACTING.node, trailing_logs=100_000))
    run = run_once("overtaking_snapshots", Control(None, settings=long_log), 0, tmp_path)
    (result,) = run.coverage.results
    assert result.unmet_precondition == "completed, but it was not observed that the lagging node gets a snapshot"


@pytest.mark.parametrize("name", long_except(SAMPLE, CONTROLS))
def test_the_round_finds_a_bug_that_the_load_alone_misses(name: str, tmp_path: Path) -> None:
    control = CONTROLS[name]

    def only_the_round_finds_it(seed: int) -> bool:
        """With some seeds, an election at the start shows the bug without any fault."""
        if not run_once(name, control, seed, tmp_path).verdict.is_violation:
            return False
        idle = run_once("idle", control, seed, tmp_path)
        return bool(idle.coverage.rounds) and not idle.verdict.is_violation

    seed = next(filter(only_the_round_finds_it, SEEDS), None)
    assert seed is not None, "no seed found the bug that the load alone missed"
    if control.seeded_bug:
        assert run_once(name, control._replace(seeded_bug=None), seed, tmp_path).verdict is Verdict.VALID


@pytest.mark.parametrize(("stays_s", "rules"), [(60, ["the leader's disk hung"]), (1.5, [])])
def test_a_leader_whose_disk_hangs_must_give_way_within_the_deadline(
    stays_s: float, rules: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def keep_office(server: Server, arrived: Iterable[Delivery], now: float) -> RoundOutput:
        """Send heartbeats during the fsync, as in hashicorp/raft#503."""
        received = [message for delivery in arrived for message in delivery.messages]
        heartbeats = server.raft.keepalives(received, now)
        server.deadline = server.raft.next_keepalive_s
        hung_s = now - server._stepped_s  # noqa: SLF001
        return RoundOutput(status=server.status, messages=heartbeats if hung_s < stays_s else ())

    monkeypatch.setattr(Server, "fsync_is_slow", property(lambda server: server.raft.leader == server.raft.id))
    monkeypatch.setattr(Server, "during_fsync", keep_office)
    run = run_once("slow_disk[leader]", Control(None), 0, tmp_path)
    assert run.coverage.hit["slow_disk"] == 2
    assert [result.rule for result in run.results if result.verdict.exit_status] == rules
