"""The seeded bug that each round must find in the simulator."""

import dataclasses
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from bench.core.capabilities import NOT_SIMULATED
from bench.core.case import Case, NodeSettings, Rounds, Settings
from bench.core.verdict import Visibility
from bench.runs.result import Run
from bench.runs.runner import open_run
from bench.runs.specs import prepare_case
from bench.scenarios.rounds import ROUNDS, SWEEPS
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
SIMULATED = [
    name for name, it in ROUNDS.items() if {*NOT_SIMULATED, "perform"}.isdisjoint(it.needs) and name not in SWEEPS
]
IDLE = Path(__file__).with_name("idle.py")


class Control(NamedTuple):
    seeded_bug: str | None
    nodes: int = 3
    settings: Settings = SETTINGS
    """The default has no snapshots, which repair a diverged node before a client can notice it."""
    visibility: Visibility = Visibility.BLACK_BOX
    """The default is that of a third-party system."""
    needs_invariants: bool = False
    """Whether the fuzzer's invariants run too. They detect many bugs without any fault."""


CONTROLS = {
    "weakest_majority[cut]": Control("ack_on_append"),
    "weakest_majority[slow_disk]": Control("ack_before_fsync"),
    "weakest_majority[failed_fsync]": Control("ack_before_fsync"),
    "power_loss": Control("ack_before_fsync"),
    "empty_voter": Control(None),  # Raft itself does not survive this round.
    "leader_fails[cut]": Control("ack_on_append"),
    "lagging_follower[bandwidth]": Control("erase_on_stale_append"),
    "leaders_take_turns": Control("stamp_new_term"),
    "conflicting_tails": Control("wal_resurrect", needs_invariants=True),
    "longer_log": Control("vote_by_length"),
    "figure_8": Control("commit_old_term"),
    "late_append": Control("match_not_reset", nodes=5),
    "term_changes_during_sync": Control("stamp_new_term", settings=COMPACTING),
    "half_dead": Control("deaf_leader"),
    "leader_without_majority": Control("deaf_leader", nodes=5),
    "interrupted_handover": Control("transfer_without_catchup", needs_invariants=True),
    "leadership_transfer[healthy] + many_writes": Control("transfer_without_catchup", needs_invariants=True),
    "flapping_network": Control("ack_on_append"),
    "uncommitted_change": Control("two_changes_at_once"),
    "rolling_restart[kill]": Control("applied_index_split", settings=COMPACTING),
    "kill_loop": Control("applied_index_split", settings=COMPACTING),
    "overlapping_faults": Control("ack_on_append", settings=COMPACTING),
}


def run_once(name: str, control: Control, seed: int, runs: Path) -> Run:
    planned = planned_round(name, seed)
    case = Case(
        seed=seed,
        seeded_bug=control.seeded_bug,
        settings=control.settings,
        body=Rounds(nodes=control.nodes, left_out=("full_restart",) if control.seeded_bug else (), rounds=(planned,)),
    )
    file = None if planned.name in ROUNDS else IDLE
    spec, test = prepare_case(case, backend="simulated", visibility=control.visibility, round_file=file)
    if control.needs_invariants:
        spec = dataclasses.replace(spec, observer=Invariants())
    with open_run(spec, runs) as session:
        session.execute(test)
    return session.run
