"""The follower's side of log replication and snapshot transfer (§5.3, §7)."""

from __future__ import annotations

from collections.abc import Iterable

from node.raft.elections import Elections
from node.raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    Entry,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
    InstallSnapshotResponse,
)
from node.raft.snapshot import Incoming, Snapshot
from node.raft.state import memberships_of
from node.raft.transitions import (
    SnapshotInstalled,
)


class Following(Elections):
    """The handlers for AppendEntries (Figure 2), InstallSnapshot (Figure 13) and heartbeats."""

    __slots__ = ()

    def _on_append_entries(self, request: AppendEntries) -> None:
        if not self._follow(request):
            self._respond_to_append(request, success=False)
            return
        if not self._log_matches(request):
            self._respond_to_append(request, success=False)
            return
        self._store(request.entries)
        self._commit_to(self._proven_commit(request))
        self._respond_to_append(request, success=True)

    def _on_heartbeat(self, heartbeat: Heartbeat) -> None:
        self._follow(heartbeat)
        self._respond_to_heartbeat(heartbeat)

    def _respond_to_heartbeat(self, heartbeat: AppendEntries | Heartbeat | InstallSnapshot) -> None:
        response = HeartbeatResponse(
            sender=self.id, recipient=heartbeat.sender, term=self.current_term, sent_at_s=heartbeat.sent_at_s
        )
        self._send(response)

    def _follow(self, request: AppendEntries | Heartbeat | InstallSnapshot) -> bool:
        """Accept the sender as leader and record the contact. Return False if its term is stale."""
        if request.term < self.current_term:
            return False
        self._become_follower(request.term, leader=request.sender)
        self._note_contact(request.sender, request.lease_s)
        return True

    def _store(self, entries: Iterable[Entry]) -> None:
        """Append entries, truncating the log at the first conflict (Figure 2, AppendEntries steps 3 and 4)."""
        for entry in entries:
            if not self._must_store(entry):
                continue
            if entry.index <= self.log.last_index:
                self._truncate_from(entry.index)
            self._store_entry(entry)

    def _respond_to_append(self, request: AppendEntries, *, success: bool) -> None:
        self._last_response = AppendEntriesResponse(
            sender=self.id,
            recipient=request.sender,
            term=self.current_term,
            success=success,
            prev_log_index=request.prev_log_index,
            match_index=self._proven_match(request) if success else 0,
            conflict_index=0 if success else self._conflict_index(request.prev_log_index),
            sent_at_s=request.sent_at_s,
        )
        self._send(self._last_response)

    def _conflict_index(self, prev_log_index: int) -> int:
        """Return the index for the leader to try next: past our log, or the start of the conflicting term (§5.3)."""
        if prev_log_index > self.log.last_index:
            return self.log.last_index + 1
        return self.log.first_index_of_term_at(max(prev_log_index, self.log.base_index))

    # Snapshots, as follower (§7, Figure 13)

    def _on_install_snapshot(self, chunk: InstallSnapshot) -> None:
        if not self._follow(chunk):
            self._respond_to_install(chunk, 0)
        elif not self._may_install(chunk):
            self._respond_to_install(chunk, chunk.total)
        else:
            if self._incoming is None or not self._incoming.matches(chunk):
                self._incoming = Incoming(chunk)
            self._incoming.take(chunk)
            received = self._incoming.received
            if self._incoming.complete:
                snapshot, self._incoming = self._incoming.verified_snapshot(), None
                received = 0 if snapshot is None else received
                if snapshot is not None:
                    self._install(snapshot)
            self._respond_to_install(chunk, received)

    def _respond_to_install(self, chunk: InstallSnapshot, offset: int) -> None:
        self._send(
            InstallSnapshotResponse(
                sender=self.id,
                recipient=chunk.sender,
                term=self.current_term,
                last_index=chunk.last_index,
                offset=offset,
                sent_at_s=chunk.sent_at_s,
            )
        )

    def _install(self, snapshot: Snapshot) -> None:
        """Install a snapshot, keeping later entries if the log contains its last entry (Figure 13, steps 5 to 8)."""
        meta = snapshot.meta
        if self._is_prefix(meta):
            self.log.compact_to(meta.index)
        else:
            self.log.reset(meta.index, meta.term)
        self.snapshot = self._pending.snapshot = snapshot
        self._pending.first_unsaved = self.log.first_index
        self._memberships = memberships_of(self.log, snapshot)
        self._on_membership()
        self.last_applied = meta.index
        self._pending.transitions.append(SnapshotInstalled(at_s=self._now, term=self.current_term, index=meta.index))
        self._commit_to(meta.index)
