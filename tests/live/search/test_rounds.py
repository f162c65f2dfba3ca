"""Controls on real processes: a round finds a bug of its kind in a toy Raft, and passes the toy without it."""

from pathlib import Path
from typing import NamedTuple

import pytest

from bench.core.case import Case, NodeSettings, PlannedRound, Rounds, Settings
from bench.core.timeline import RoundEnded
from bench.core.verdict import Verdict
from bench.report.terminal import explain
from bench.runs.result import Run
from bench.runs.runner import run_case
from bench.scenarios.rounds import ROUNDS
from bench.search.context import SearchContext
from faults.processes import wall_clock
from tests import members
from tests.live.clusters import TOYS
from tests.live.search import connection_controls as connections
from tests.live.search import sweep_controls as sweeps
from tests.live.toys.raft import BUGS
from tests.marks import long_except
from tests.round_orders import as_listed, planned_round
from tests.unit.bench.scenarios.rounds import controls as simulated
from tests.unit.bench.scenarios.rounds import snapshot_bugs

TOY = TOYS / "raft.toml"
SETTINGS = Settings(
    client_timeout_s=2, outage_after_s=5, node=NodeSettings(heartbeat_timeout_s=0.3, election_timeout_s=0.3)
)
CLUSTERS, TURNS = 4, 3
"""Many rounds hit only with some probability, so a bug gets this many clusters, each with this many turns."""


class Control(NamedTuple):
    bug: str
    verdict: Verdict = Verdict.INVALID
    nodes: int = 3
    pre_votes: str = "no"
    workload: str = "keys"
    forwards: str = "no"
    turns: int = TURNS


CONTROLS = {
    "contention": Control("concurrent_puts_mix", workload="plain"),
    "old_leader_reads[cut]": Control("unconfirmed_read"),
    "idle_failover": Control("idle_leader_is_sure"),
    "late_heartbeats": Control("any_response_confirms"),
    "two_halves": Control("half_is_a_quorum", nodes=4),
    "new_leader_reads": Control("early_read"),
    "full_restart": Control("deleted_key_returns", turns=12),  # Few writes are deletions.
    "lost_response": Control("hidden_retry"),
    "lost_forwarded_response": Control("forwards_again", forwards="yes"),
    "clock_jumps": Control("orders_by_wall_clock", Verdict.OUTAGE),
    "old_leader_reads[cut] + then_snapshot": Control("tail_outlives_snapshot"),
    "staggered_return": Control("catch_up_leaves_hole", nodes=5),
    "overtaking_snapshots": Control("old_snapshot_installed", pre_votes="yes"),
    "broken_snapshot": Control("snapshot_sent_once", Verdict.OUTAGE, pre_votes="yes"),
    "two_votes": Control("vote_is_lost", pre_votes="yes"),
    "unsynced_vote": Control("vote_is_not_synced", pre_votes="yes"),
    "leader_syncs_last": Control("leader_does_not_sync"),
    "late_vote": Control("late_vote_counts"),
    "half_dead": Control("deaf_leader_stays", Verdict.OUTAGE),
    "leader_without_majority": Control("deaf_leader_stays", Verdict.OUTAGE, nodes=4, pre_votes="yes"),
    "minority_dies": Control("quorum_too_large", Verdict.OUTAGE, nodes=5),
    "removed_and_back": Control("removal_is_permanent", Verdict.OUTAGE, pre_votes="yes"),
    "replaced_member[follower]": Control("remembers_progress", Verdict.OUTAGE, pre_votes="yes"),
    "rolling_upgrade": Control("new_format"),
    "interrupted_operation": Control("defragments_in_place", Verdict.CRASH),
    "torn_write": Control("torn_tail_is_fatal", Verdict.CRASH),
    "full_disk[follower]": Control("ignores_full_disk", Verdict.CRASH),
    "failed_fsync[follower]": Control("ignores_failed_fsync", Verdict.CRASH),
    "slow_disk[follower]": Control("stall_is_permanent", Verdict.OUTAGE),
    "damaged_file[flip]": Control("repair_drops_keys"),
    "kill_while_serving[kill]": Control("compaction_truncates_first"),
    "kill_while_starting[kill]": Control("recovery_truncates_first"),
    "kill_while_catching_up[kill]": Control("installs_in_place", Verdict.CRASH),
    "power_loss_when_idle": Control("index_outlives_rename"),
    "kill_all_while_compacting": Control("compacts_in_place", Verdict.CRASH),
}
NAMES = long_except({"old_leader_reads[cut]"}, CONTROLS)


def run_once(name: str, bug: str, seed: int, runs: Path) -> Run:
    control = CONTROLS[name]
    system = f"{TOY}@bug={bug}@pre_votes={control.pre_votes}@forwards={control.forwards}"
    declared = ROUNDS[planned_round(name).name]
    if "clock_jump" in declared.needs and (reason := wall_clock.why_unavailable()):
        pytest.skip(reason)
    count = control.turns if declared.place == "any" and control.verdict is not Verdict.OUTAGE else 1
    case = Case(
        system=f"{system},{system}@format=2" if "upgrades" in declared.needs else system,
        seed=seed,
        settings=SETTINGS,
        workload=control.workload,
        body=Rounds(
            nodes=control.nodes,
            left_out=("full_restart",),
            rounds=tuple(planned_round(name, control.turns * seed + number) for number in range(count)),
        ),
    )
    return run_case(case, runs=runs, backend="live")


@pytest.mark.timeout(600)  # The recovery phase waits a minute for a cluster that never recovers.
@pytest.mark.usefixtures("toxiproxy", "interceptor")
@pytest.mark.parametrize("name", NAMES)
def test_the_round_finds_its_bug(name: str, tmp_path: Path) -> None:
    control = CONTROLS[name]
    runs = (run_once(name, control.bug, seed, tmp_path) for seed in range(CLUSTERS))
    assert any(run.verdict is control.verdict for run in runs)


@pytest.mark.usefixtures("toxiproxy", "interceptor")
@pytest.mark.parametrize("name", NAMES)
def test_the_corrected_toy_passes(name: str, tmp_path: Path) -> None:
    runs = (run_once(name, "none", seed, tmp_path) for seed in range(CLUSTERS))
    run = next((run for run in runs if run.verdict not in (Verdict.ERROR, Verdict.UNKNOWN)), None)
    assert run, "the round never met its precondition"
    assert run.verdict is Verdict.VALID, explain(run.stored)


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.usefixtures("toxiproxy", "interceptor")
def test_a_search_ends_a_case_at_the_outage_that_makes_a_round_time_out(tmp_path: Path) -> None:
    rounds = tuple(PlannedRound("minority_dies", seed) for seed in range(TURNS))
    case = Case(
        system=f"{TOY}@bug=quorum_too_large", settings=SETTINGS, workload="keys", body=Rounds(nodes=5, rounds=rounds)
    )
    run = run_case(case, runs=tmp_path, backend="live", search=SearchContext(as_listed))
    assert run.verdict is Verdict.OUTAGE
    assert len(list(run.stored.evidence().records(RoundEnded))) == 1


def test_every_family_of_rounds_has_a_control() -> None:
    controlled = (*CONTROLS, *connections.CONTROLS, *simulated.CONTROLS, *snapshot_bugs.CONTROLS, *members.CONTROLS)
    controlled += tuple(control.sweep for control in sweeps.CONTROLS.values())
    assert {ROUNDS[planned_round(name).name].family for name in controlled} == {ROUNDS[name].family for name in ROUNDS}


def test_every_bug_of_the_toy_is_a_control() -> None:
    assert {control.bug for control in CONTROLS.values()} == BUGS.keys()
