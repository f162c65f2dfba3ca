"""Controls in the simulator: a round passes the correct node, and finds a seeded bug of its kind.

The other rounds have their controls in tests/live/search/test_rounds.py.
"""

import dataclasses
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

import pytest
from msgspec.structs import replace

from bench.core.capabilities import NOT_SIMULATED
from bench.core.case import Case, NodeSettings, PlannedRound, Rounds, Settings
from bench.core.verdict import Verdict, Visibility
from bench.rounds import ROUNDS
from bench.runs.runner import Run, open_run, run_case
from bench.runs.specs import prepare_case
from node.rounds import Delivery, RoundOutput
from node.server import Server
from tests.marks import long_except
from tests.round_orders import planned_round
from tools.fuzz_node.invariants import Invariants

SETTINGS = Settings(
    client_timeout_s=2,
    outage_after_s=5,
    node=NodeSettings(
        heartbeat_timeout_s=0.3,
        election_timeout_s=0.3,
        entries_per_message=3,
        start_s=0.05,
    ),
)
COMPACTING = replace(
    SETTINGS, node=replace(SETTINGS.node, snapshot_threshold=50, trailing_logs=20, snapshot_interval_s=0.3)
)
SIZES, SEEDS = (3, 4, 5), range(10)
SIMULATED = [name for name, it in ROUNDS.items() if {*NOT_SIMULATED, "perform"}.isdisjoint(it.needs)]
IDLE = Path(__file__).with_name("idle.py")


class Control(NamedTuple):
    flaw: str | None
    nodes: int = 3
    settings: Settings = SETTINGS
    """By default without snapshots, which repair a diverged node before a client can notice it."""
    visibility: Visibility = Visibility.BLACK_BOX
    """By default that of a third-party system."""
    needs_invariants: bool = False
    """Whether the fuzzer's invariants run too. They detect many bugs without any fault."""


CONTROLS = {
    "weakest_majority[cut]": Control("ack_on_append"),
    "weakest_majority[slow_disk]": Control("ack_before_fsync"),
    "weakest_majority[failed_fsync]": Control("ack_before_fsync"),
    "power_loss": Control("ack_before_fsync"),
    "empty_voter": Control(None),  # Raft itself does not survive this round.
    "lagging_follower[bandwidth]": Control("erase_on_stale_append"),
    "leaders_take_turns": Control("stamp_new_term"),
    "conflicting_tails": Control("wal_resurrect", needs_invariants=True),
    "longer_log": Control("vote_by_length"),
    "figure_8": Control("commit_old_term"),
    "late_append": Control("match_not_reset", nodes=5),
    "term_changes_during_sync": Control("stamp_new_term", settings=COMPACTING),
    "half_dead[deaf]": Control("deaf_leader"),
    "leader_without_majority": Control("deaf_leader", nodes=5),
    "interrupted_handover": Control("transfer_without_catchup", needs_invariants=True),
    "leadership_transfer[healthy] + many_writes": Control("transfer_without_catchup", needs_invariants=True),
    "flapping_network": Control("ack_on_append"),
    "uncommitted_change": Control("two_changes_at_once"),
    "rolling_restart[crash]": Control("applied_index_split", settings=COMPACTING),
    "kill_loop": Control("applied_index_split", settings=COMPACTING),
    "random_schedule": Control("ack_on_append"),
}
SAMPLE = {"weakest_majority[cut]", "power_loss", "conflicting_tails", "late_append"}


def play(name: str, control: Control, seed: int, runs: Path) -> Run:
    planned = planned_round(name, seed)
    case = Case(
        seed=seed,
        flaw=control.flaw,
        settings=control.settings,
        body=Rounds(nodes=control.nodes, left_out=("full_restart",) if control.flaw else (), rounds=(planned,)),
    )
    file = None if planned.name in ROUNDS else IDLE
    spec, test = prepare_case(case, world="simulated", visibility=control.visibility, round_file=file)
    if control.needs_invariants:
        spec = dataclasses.replace(spec, observer=Invariants())
    with open_run(spec, runs) as session:
        session.play(test)
    return session.run


@pytest.mark.parametrize("nodes", long_except({3}, SIZES))
@pytest.mark.parametrize("name", SIMULATED)
@pytest.mark.usefixtures("invariants")
def test_the_round_reaches_its_state_on_the_correct_node(name: str, nodes: int, tmp_path: Path) -> None:
    run = play(name, Control(None, max(nodes, ROUNDS[name].minimum), COMPACTING, Visibility.TRACES), nodes, tmp_path)
    if name == "empty_voter":
        assert run.verdict is Verdict.INVALID
    else:
        assert run.verdict is Verdict.VALID, run.decisive.reason
        assert [ended.missed for ended in run.coverage.rounds] == [""]
        (result,) = run.coverage.results
        assert result.ended.observations
        if nodes == 3:  # In a larger cluster, another node than the chosen one may win an election.
            assert bool(result.why_not_reached) == (name == "late_vote"), result  # Pre-vote prevents its state.


def test_no_snapshot_is_observed_on_a_node_that_takes_none(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("bench.round_engine.load.Load.compact", lambda *_: None)
    case = Case(settings=SETTINGS, body=Rounds(left_out=("snapshot",), rounds=(PlannedRound("broken_snapshot"),)))
    (result,) = run_case(case, runs=tmp_path, world="simulated").coverage.results
    assert result.why_not_reached.startswith("completed, but it was not observed that the log is compacted")


@pytest.mark.parametrize("name", long_except(SAMPLE, CONTROLS))
def test_the_round_finds_a_bug_that_the_load_alone_misses(name: str, tmp_path: Path) -> None:
    control = CONTROLS[name]

    def only_the_round_finds_it(seed: int) -> bool:
        """With some seeds, an election at the start shows the bug without any fault."""
        if not play(name, control, seed, tmp_path).verdict.is_violation:
            return False
        idle = play("idle", control, seed, tmp_path)
        return bool(idle.coverage.rounds) and not idle.verdict.is_violation

    seed = next(filter(only_the_round_finds_it, SEEDS), None)
    assert seed is not None, "no seed found the bug that the load alone missed"
    if control.flaw:
        assert play(name, control._replace(flaw=None), seed, tmp_path).verdict is Verdict.VALID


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
    run = play("slow_disk[leader]", Control(None), 0, tmp_path)
    assert run.coverage.hit["slow_disk"] == 2
    assert [finding.rule for finding in run.findings if finding.verdict.exit_status] == rules
