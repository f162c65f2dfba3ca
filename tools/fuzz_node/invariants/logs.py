"""Invariants of the term, vote and log, in memory and on disk."""

from collections.abc import Sequence

from node.raft import Entry, Raft, Role, Snapshot
from tools.fuzz_node.invariants.ledger import Disk, Ledger, ServerStep
from tools.fuzz_node.invariants.violation import violated


def state_is_persisted(ledger: Ledger, step: ServerStep) -> None:
    """Term, vote and log are durable before the server responds (Figure 2, persistent state)."""
    disk = ledger.disks[step.name]
    log = step.log
    if disk.term != step.term or disk.voted_for != step.voted_for:
        violated(
            state_is_persisted,
            f"{step.name} is in term {step.term} and voted for {step.voted_for or 'nobody'}; "
            f"its disk has term {disk.term} and a vote for {disk.voted_for or 'nobody'}",
            [step.name],
        )
    if disk.last_index != log.last_index or not disk.holds(log.last_index, log.last_term):
        reason = f"{step.name} has entries up to {log.last_index} (term {log.last_term}), on disk to {disk.last_index}"
        violated(state_is_persisted, reason, [step.name], max(log.last_index, disk.last_index))


def restart_recovers_synced_state(ledger: Ledger, name: str, raft: Raft) -> None:
    """A server restarts with exactly the term, vote and log that it had synced."""
    disk = ledger.disks.get(name, Disk())
    log = raft.log
    first_index = max(log.first_index, disk.base_index + 1)
    kept = {index: log.term_at(index) for index in range(first_index, log.last_index + 1)}
    synced = {index: term for index, term in disk.terms.items() if index >= log.first_index}
    if kept != synced or (raft.current_term, raft.voted_for) != (disk.term, disk.voted_for):
        reason = f"{name} restarted in term {raft.current_term} with entries up to {log.last_index}"
        violated(
            restart_recovers_synced_state,
            f"{reason}; it had synced term {disk.term} and entries up to {disk.last_index}",
            [name],
            disk.last_index,
        )


def only_conflicts_are_truncated(
    ledger: Ledger, name: str, entries: Sequence[Entry], snapshot: Snapshot | None
) -> None:
    """A write truncates the log only from the first conflict on, and never drops a committed entry.

    See Figure 2, AppendEntries step 3, and Figure 13, step 6. Called before the ledger records the write.
    """
    disk = ledger.disks[name]
    if snapshot is not None:
        meta = snapshot.meta
        kept = {entry.index for entry in entries}
        dropped = [index for index in disk.terms if index > meta.index and index not in kept]
        if dropped and disk.terms.get(meta.index) == meta.term:
            reason = (
                f"{name} drops entries from {min(dropped)} on for a snapshot of {meta.index}, which matches its log"
            )
            violated(only_conflicts_are_truncated, reason, [name], meta.index, min(dropped))
    elif entries and entries[0].index <= disk.last_index:
        first = entries[0]
        stored_term = disk.terms.get(first.index)
        if stored_term == first.term:
            reason = f"{name} writes entry {first.index} of term {first.term} again, and drops the entries after it"
            violated(only_conflicts_are_truncated, reason, [name], first.index)
        if first.index <= ledger.commit_index and stored_term == ledger.committed[first.index]:
            reason = f"{name} drops the committed entry {first.index} of term {stored_term}"
            violated(only_conflicts_are_truncated, reason, [name], first.index)


def snapshot_covers_compaction(ledger: Ledger, name: str, first_kept: int, trailing_logs: int) -> None:
    """Compaction drops only entries in a durable snapshot, and keeps the configured trailing entries (§7)."""
    snapshot_index = ledger.disks[name].snapshot_index
    if first_kept > max(snapshot_index - trailing_logs, 0) + 1:
        reason = f"{name} compacts the entries before {first_kept}, with a snapshot of {snapshot_index}"
        violated(snapshot_covers_compaction, f"{reason} and {trailing_logs} entries to keep", [name], snapshot_index)


def log_matching(ledger: Ledger, step: ServerStep) -> None:
    """Log Matching (Figure 3): logs that share an entry are identical up to it, and their terms never decrease.

    The check is inductive: an index and a term must determine the entry and the preceding term.
    """
    entries = step.effects.entries
    prev_term = step.log.term_at(entries[0].index - 1)
    for entry in entries:
        known_prev_term, known = ledger.entries.get((entry.index, entry.term), (prev_term, entry))
        if known_prev_term != prev_term or (known is not entry and known != entry):
            reason = f"{step.name} has a different entry at index {entry.index} of term {entry.term}, or just before it"
            violated(log_matching, reason, [step.name], entry.index)
        if entry.term < prev_term:
            reason = f"{step.name} has entry {entry.index} of term {entry.term} after an entry of term {prev_term}"
            violated(log_matching, reason, [step.name], entry.index)
        prev_term = entry.term


def match_index_is_monotonic(ledger: Ledger, step: ServerStep) -> None:
    """Match indexes never decrease within a term (CCF's MonotonicMatchIndex).

    A match index may reset to 0 if its server was wiped, or was removed and re-added in one step.
    """
    before = step.before
    reconfigured = step.configuration_index != before.configuration_index
    if step.role is not Role.LEADER or step.became_leader():
        return
    for name, match_index in step.matches.items():
        reset = match_index == 0 and (reconfigured or name in ledger.wiped)
        if match_index < before.matches.get(name, 0) and not reset:
            reason = f"{step.name}'s match index for {name} went from {before.matches[name]} to {match_index}"
            violated(match_index_is_monotonic, reason, [step.name, name], match_index)


def match_index_is_durable(ledger: Ledger, step: ServerStep) -> None:
    """Each follower has synced the entry at its match index.

    A follower that was wiped or is in a later term may have lost the entry since, and is exempt.
    """
    former = step.before.matches
    for name, match_index in step.matches.items():
        if name in ledger.wiped or match_index == former.get(name):
            continue
        disk = ledger.disks.get(name)
        if disk is None or disk.term > step.term:
            continue
        if match_index > step.log.base_index and not disk.holds(match_index, step.log.term_at(match_index)):
            reason = f"{step.name} counts {name} as having entry {match_index} of term {step.log.term_at(match_index)}"
            violated(match_index_is_durable, f"{reason}, which is not on its disk", [step.name, name], match_index)
