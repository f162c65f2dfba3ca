"""For each bug of a toy Raft, the step of a sweep that must find it, and similar steps that must not."""

from typing import NamedTuple

from bench.core.case import PlannedRound
from bench.core.verdict import Verdict

CREATION = "create snapshot.new #1"
TRUNCATION = "truncate log #1"
RENAME = "rename snapshot.new snapshot #1"
SECOND_RENAME = "rename snapshot.new snapshot #2"


class Control(NamedTuple):
    sweep: str
    point: str
    neighbour: PlannedRound
    """A similar step, at which the bug does no harm."""
    verdicts: tuple[Verdict, ...] = (Verdict.INVALID,)
    toy: str = "raft_admin.toml"


CONTROLS = {
    # These four lose acknowledged entries. The old leader would refill the node, so only a majority that depends on
    # the node exposes them.
    "truncates_after_kill": Control(
        "sweep_start_after_kill[kill]", TRUNCATION, PlannedRound("sweep_start_after_power_loss[kill]", point=TRUNCATION)
    ),
    "truncates_after_power_loss": Control(
        "sweep_start_after_power_loss[kill]", TRUNCATION, PlannedRound("sweep_start_after_kill[kill]", point=TRUNCATION)
    ),
    "unlinks_after_shutdown": Control(
        "sweep_start_after_shutdown[kill]", CREATION, PlannedRound("sweep_shutdown[kill]", point=CREATION)
    ),
    "shutdown_truncates_first": Control(
        "sweep_shutdown[kill]", TRUNCATION, PlannedRound("sweep_start_after_shutdown[kill]", point=TRUNCATION)
    ),
    "shutdown_ignores_failed_fsync": Control(
        "sweep_shutdown[failed_fsync]",
        "sync snapshot.new #1",
        PlannedRound("sweep_start_after_shutdown[failed_fsync]", point="sync snapshot.new #1"),
        (Verdict.CRASH,),
    ),
    "append_ignores_full_disk": Control(
        "sweep_append[full_disk]",
        "sync log #1",
        PlannedRound("sweep_shutdown[full_disk]", point=CREATION),
        (Verdict.INVALID, Verdict.CRASH),  # The node lacks the entries, or cannot read its log.
    ),
    "snapshot_is_not_synced": Control(
        "sweep_snapshot[power_loss]",
        "end",
        PlannedRound("sweep_append[power_loss]", point="end"),
        (Verdict.INVALID, Verdict.CRASH),  # The old snapshot returns, or the new one is torn.
    ),
    # The restart after the kill ignores the leftover. Only the repeated activity meets it.
    "snapshot_extends_leftover": Control(
        "sweep_snapshot[kill]",
        "sync snapshot.part #1",
        PlannedRound("sweep_snapshot[kill]", point="rename snapshot.part snapshot #1"),
        (Verdict.CRASH,),
    ),
    "index_first_while_following": Control(
        "sweep_install[kill]", RENAME, PlannedRound("sweep_install_after_election[kill]", point=SECOND_RENAME)
    ),
    # In these two, the first rename belongs to the node's start.
    "index_first_after_election": Control(
        "sweep_install_after_election[kill]", SECOND_RENAME, PlannedRound("sweep_install[kill]", point=RENAME)
    ),
    "index_first_when_empty": Control(
        "sweep_install_as_new_member[kill]", SECOND_RENAME, PlannedRound("sweep_install[kill]", point=RENAME)
    ),
    # The first sync stores the new term.
    "terms_before_commands": Control(
        "sweep_overruled_tail[kill]", "sync log #2", PlannedRound("sweep_append[kill]", point="sync log #2")
    ),
    "snapshot_skips_last_delete": Control(
        "sweep_snapshot_contents", "delete", PlannedRound("sweep_snapshot_contents", point="put")
    ),
    "snapshot_index_read_late": Control(
        "sweep_snapshot_contents", "overlapping_writes", PlannedRound("sweep_snapshot_contents", point="delete")
    ),
    "failed_snapshot_drops_changes": Control(
        "sweep_snapshot_contents", "after_failed_snapshot", PlannedRound("sweep_snapshot_contents", point="put")
    ),
    # This toy has no applied index, no local reads, and no requests for a snapshot or a transfer.
    "compaction_truncates_first": Control(
        "sweep_snapshot[kill]",
        TRUNCATION,
        PlannedRound("sweep_start_after_kill[kill]", point=TRUNCATION),
        toy="raft.toml",
    ),
}
FAULT_CONTROLS = {
    "kill": "shutdown_truncates_first",
    "power_loss": "snapshot_is_not_synced",
    "failed_fsync": "shutdown_ignores_failed_fsync",
    "full_disk": "append_ignores_full_disk",
}
"""For each fault, a bug that no other fault exposes at the same step."""
