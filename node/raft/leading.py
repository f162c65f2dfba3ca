"""The leader's work: replication, commits, reads, membership changes and leadership transfer."""

from __future__ import annotations

import msgspec

from node.raft.effects import LogPosition, ReadReady
from node.raft.elections import Elections
from node.raft.membership import Configuration, Suffrage
from node.raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    Entry,
    EntryKind,
    FollowerResponse,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
    InstallSnapshotResponse,
    SteppedDown,
    TimeoutNow,
)
from node.raft.progress import OutgoingSnapshot, Progress
from node.raft.state import NEVER, PendingTransfer
from node.raft.transitions import (
    LEADER,
    LeadershipTransferred,
)


class Leading(Elections):
    """The leader's rules from Figure 2 of the Raft paper, and the extensions from the thesis."""

    __slots__ = ()

    # Replication, as leader (§5.3)

    def _tick_leader(self) -> None:
        if (self._now >= self._step_down_at_s() and not self._lease_holds()) or self._is_cut_off():
            self._step_down()
            return
        if self._transfer is not None and self._now >= self._transfer.deadline_s:
            self._transfer = None
        commit_due = self._now >= self._commit_unsent_since_s + self.timing.commit_timeout_s
        if self._now >= self._next_heartbeat_s or commit_due:
            self._request_heartbeats()

    def _step_down_at_s(self) -> float:
        """Return when to step down for lack of responses.

        Slow votes can use up the first lease, so a new leader always gets one full lease timeout.
        """
        return max(self._lease_expiry_s, self._elected_s + self.timing.leader_lease_timeout_s)

    def _request_heartbeats(self) -> None:
        self._next_heartbeat_s = self._now + self.timing.heartbeat_interval_s
        for progress in self._progress.values():
            progress.heartbeat_due = True

    def _replicate(self, commit: int) -> None:
        """Send each follower its missing entries in batches, with `commit` as the commit index."""
        for name, progress in self._progress.items():
            while self._should_send(progress):
                self._send_append(name, progress, commit)
        if self._commit_unsent_since_s is not NEVER and self._commit_sent_to_all():
            self._commit_unsent_since_s = NEVER

    def _commit_sent_to_all(self) -> bool:
        return all(progress.sent_commit == self.commit_index for progress in self._progress.values())

    def _should_send(self, progress: Progress) -> bool:
        if progress.heartbeat_due:
            return True
        if progress.sending is not None:
            return progress.sending.has_room(self.limits.snapshot_bytes_in_flight)
        if progress.probing:
            return not progress.awaiting_probe
        return progress.next_index <= self.log.last_index and self._has_room(progress)

    def _has_room(self, progress: Progress) -> bool:
        limits = self.limits
        entries = progress.next_index - 1 - progress.match_index
        return entries < limits.entries_in_flight and progress.bytes_in_flight < limits.bytes_in_flight

    def _send_append(self, name: str, progress: Progress, commit: int) -> None:
        if progress.sending is not None or progress.next_index <= self.log.base_index:
            self._send_chunk(name, progress)
            return
        previous = progress.next_index - 1
        entries: tuple[Entry, ...] = ()
        if previous < self.log.last_index and (progress.probing or self._has_room(progress)):
            entries = self.log.batch(
                progress.next_index,
                max_entries=1 if progress.probing else self.limits.entries_per_message,
                max_bytes=self.limits.bytes_per_message,
            )
        message = AppendEntries(
            sender=self.id,
            recipient=name,
            term=self.current_term,
            prev_log_index=previous,
            prev_log_term=self.log.term_at(previous),
            entries=entries,
            leader_commit=commit,
            lease_s=self.timing.leader_lease_timeout_s,
            sent_at_s=self._now,
        )
        self._send(message)
        progress.heartbeat_due = False
        progress.sent_commit = commit
        if progress.probing:
            progress.awaiting_probe = True
        elif entries:
            progress.note_sent(message.last_index, sum([len(entry.data) for entry in entries]))

    def _send_chunk(self, name: str, progress: Progress) -> None:
        """Send the next snapshot chunk. If a heartbeat is due, resend from the first unacknowledged one."""
        if progress.sending is None:
            assert self.snapshot is not None, "entries are compacted only behind a snapshot"
            progress.sending = OutgoingSnapshot(self.snapshot)
        sending = progress.sending
        if progress.heartbeat_due:
            sending.sent = sending.acked
        meta, data = sending.snapshot.meta, sending.snapshot.chunk(sending.sent, self.limits.snapshot_chunk_bytes)
        self._send(
            InstallSnapshot(
                sender=self.id,
                recipient=name,
                term=self.current_term,
                last_index=meta.index,
                last_term=meta.term,
                configuration=meta.configuration.encode(),
                configuration_index=meta.configuration_index,
                total=sending.total,
                checksum=sending.snapshot.checksum,
                offset=sending.sent,
                data=data,
                lease_s=self.timing.leader_lease_timeout_s,
                sent_at_s=self._now,
            )
        )
        sending.started = True
        sending.sent += len(data)
        progress.heartbeat_due = False
        # The follower cannot use a newer commit index before it has the snapshot. Mark it as sent, or the commit
        # timeout stays expired and the caller never sleeps.
        progress.sent_commit = self.commit_index

    def _on_append_entries_response(self, response: AppendEntriesResponse) -> None:
        progress = self._record_response(response)
        if progress is None:
            return
        if response.success:
            progress.matched_at_s = self._now
            self._take_match(progress, response.match_index)
        elif self._has_lost_its_log(progress, response):
            progress.match_index, self._matches_cache = 0, None
            progress.probe_from(response.conflict_index, self._now)
        elif self._is_behind(progress, response):
            next_index = max(progress.match_index + 1, min(response.conflict_index, response.prev_log_index))
            progress.probe_from(next_index, self._now)
        self._answer_reads()

    def _is_behind(self, progress: Progress, response: AppendEntriesResponse) -> bool:
        """Return whether a rejected AppendEntries requires lowering the follower's `next_index`.

        A rejection is stale if the follower has since acknowledged that index, or if the request predates the last
        reset of `next_index`. A healed link can deliver hundreds of these, and each would resend the same entries.
        """
        is_current = response.prev_log_index > progress.match_index and response.sent_at_s >= progress.probing_since_s
        return is_current and progress.sending is None

    def _on_install_snapshot_response(self, response: InstallSnapshotResponse) -> None:
        progress = self._record_response(response)
        if progress is None:
            return
        sending = progress.sending
        if sending is not None and sending.snapshot.meta.index == response.last_index:
            advanced = progress.record_snapshot_ack(min(response.offset, sending.total))
            progress.matched_at_s = self._now
            if advanced:
                self._matches_cache = None
                self._advance_commit()
        self._answer_reads()

    def _on_heartbeat_response(self, response: HeartbeatResponse) -> None:
        self._record_response(response)
        self._answer_reads()

    def _send_keepalives(self) -> None:
        """Send a `Heartbeat` once per interval while entries are being persisted."""
        if self._now < self._last_keepalive_s + self.timing.heartbeat_interval_s:
            return
        self._last_keepalive_s = self._now
        for name in self._progress:
            heartbeat = Heartbeat(
                sender=self.id,
                recipient=name,
                term=self.current_term,
                lease_s=self.timing.leader_lease_timeout_s,
                sent_at_s=self._now,
            )
            self._send(heartbeat)

    def _record_response(self, response: FollowerResponse) -> Progress | None:
        """Extend the lease and return the sender's progress, or None if the response must be ignored."""
        if self.role is not LEADER or not self._counts_response(response):
            return None
        if self._unreachable:
            self._unreachable.pop(response.sender, None)
        progress = self._progress.get(response.sender)
        if progress is not None:
            since_s = self._lease_base_s(response.sent_at_s)
            if since_s > progress.acked_sent_at_s:
                progress.acked_sent_at_s = since_s
                self._confirmed_cache = None
        return progress

    def _has_lost_its_log(self, progress: Progress, response: AppendEntriesResponse) -> bool:
        """Return whether a follower rejects entries that it had acknowledged, which means that its disk was wiped.

        Only requests sent after the acknowledgement count; a rejection of an earlier one may just be reordered.

        Raft's safety proof assumes a persistent log (Figure 2), so this follower's vote is no longer safe. But an
        operator who wipes one node of a healthy cluster expects it to catch up.
        """
        return response.prev_log_index <= progress.match_index and response.sent_at_s > progress.matched_at_s

    def _take_match(self, progress: Progress, match_index: int) -> None:
        # A late response may report a match during a snapshot transfer. The transfer continues.
        if progress.record_match(match_index):
            self._matches_cache = None
            if match_index > self.commit_index:
                self._advance_commit()

    def _advance_commit(self) -> None:
        """Commit the entries stored on a majority (Figure 2, last rule for leaders)."""
        index = self._replicated_index()
        if not self._may_commit(index):
            return
        commits_configuration = self.commit_index < self.configuration_index <= index
        self._commit_unsent_since_s = min(self._commit_unsent_since_s, self._now)
        self._commit_to(index)
        if commits_configuration:
            self._drop_removed_members()

    # Reads (thesis 6.4)

    def _answer_reads(self) -> None:
        while self._reads and self._is_confirmed(self._reads[0]):
            read = self._reads.pop(0)
            self._pending.reads.append(ReadReady(read.ticket, read.index))

    # Leadership transfer (thesis 3.10, 4.2.2)

    def _hand_over(self) -> None:
        """Step down once the transfer target is ready or our own removal is committed.

        The successor does not wait for earlier leases, so they must have expired first.
        """
        if not self._earlier_leases_expired:
            return
        if self.id not in self._memberships.voters and self.commit_index >= self.configuration_index:
            self._complete_transfer(self._most_up_to_date_voter())
        elif self._transfer is not None and self._may_complete_transfer(self._transfer):
            self._complete_transfer(self._transfer.target)

    def _may_complete_transfer(self, transfer: PendingTransfer) -> bool:
        """Return whether the target is alive and caught up, and no client is waiting for a commit."""
        progress = self._progress.get(transfer.target)
        if progress is None or progress.acked_sent_at_s < transfer.requested_at_s:
            return False
        return progress.match_index == self.log.last_index == self.commit_index

    def _complete_transfer(self, successor: str | None) -> None:
        """Step down, then send `TimeoutNow`, so that the two leaderships cannot overlap."""
        self._become_follower(self.current_term)
        if successor is not None:
            self._send(TimeoutNow(sender=self.id, recipient=successor, term=self.current_term))
            self._pending.transitions.append(
                LeadershipTransferred(at_s=self._now, term=self.current_term, to=successor),
            )

    def _step_down(self) -> None:
        """Step down and release the lease, so that the next leader need not wait for it."""
        others = list(self._progress)
        self._become_follower(self.current_term)
        for name in others:
            self._send(SteppedDown(sender=self.id, recipient=name, term=self.current_term))

    def _most_up_to_date_voter(self) -> str | None:
        """Return the other voter with the highest match index; the latest response breaks ties."""
        others = [name for name in self._memberships.voters if name in self._progress]
        return max(others, key=lambda name: self._progress[name].successor_rank, default=None)

    # Membership (thesis 4)

    def _change_membership(self, configuration: Configuration) -> LogPosition:
        assert self._may_change_membership()
        return self._append(EntryKind.CONFIGURATION, configuration.encode())

    def _maintain_membership(self) -> None:
        if len(self._memberships.voters) == 1:
            # A single voter gets no responses, so nothing else would advance the commit index.
            self._advance_commit()
        if self._memberships.promotable:
            self._promote_learners()

    def _promote_learners(self) -> None:
        """Promote a learner that is within one message of the end of the log (thesis 4.2.1).

        The learner can be the leader itself, if it was removed and re-added before it stepped down. Its successor will
        promote it.
        """
        for server in self._memberships.promotable:
            progress = self._progress.get(server.id)
            if progress is None or progress.acked_sent_at_s < progress.since_s or not self._may_change_membership():
                continue
            match_index = progress.match_index
            if match_index and match_index + self.limits.entries_per_message >= self.log.last_index:
                voter = msgspec.structs.replace(server, suffrage=Suffrage.VOTER)
                self._change_membership(self.configuration.with_server(voter))

    def _drop_removed_members(self) -> None:
        """Notify removed servers that their removal is committed, then stop replicating to them."""
        staying = self.configuration.names
        for name, progress in self._progress.items():
            if name not in staying:
                self._send_append(name, progress, self.commit_index)
        self._track_members()
