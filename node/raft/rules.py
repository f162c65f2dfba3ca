"""Raft's safety rules, each a method without side effects.

For every rule, `node.seeded_bugs` has a seeded bug that overrides it.
"""

from __future__ import annotations

from node.raft import quorum
from node.raft.messages import (
    AnyMessage,
    AppendEntries,
    Entry,
    FollowerResponse,
    HardState,
    InstallSnapshot,
    PreVote,
    RequestVote,
    RequestVoteResponse,
    TimeoutNow,
)
from node.raft.progress import LONG_AGO
from node.raft.snapshot import SnapshotMeta
from node.raft.state import PendingRead, State
from node.raft.transitions import (
    Role,
)


class Rules(State):
    """The base class of `Raft` with its safety rules, one per method, so that a seeded bug can override just one."""

    __slots__ = ()

    def _may_grant_vote(self, request: RequestVote) -> bool:
        """Grant one vote per term, and only to a candidate with an up-to-date log (§5.2, §5.4.1).

        Grant none while a leader may be alive (thesis 4.2.3). The term check does not cover this, because another
        message may already have raised our term.
        """
        return (
            request.term == self.current_term
            and self.voted_for in (None, request.sender)
            and self._log_is_up_to_date(request.last_log_index, request.last_log_term)
            and (self.voted_for is not None or request.leadership_transfer or not self._leader_may_be_alive())
        )

    def _would_grant_vote(self, request: PreVote) -> bool:
        """Grant a pre-vote if the candidate would get a real vote now (thesis 9.6).

        The request must not count as leader contact, or a losing candidate could block every election.
        """
        return (
            request.next_term > self.current_term
            and not self._leader_may_be_alive()
            and self._log_is_up_to_date(request.last_log_index, request.last_log_term)
        )

    def _log_is_up_to_date(self, last_index: int, last_term: int) -> bool:
        """Compare logs by last term, then by length (§5.4.1)."""
        return (last_term, last_index) >= (self.log.last_term, self.log.last_index)

    def _log_matches(self, request: AppendEntries) -> bool:
        """Accept entries only if the preceding entry matches (§5.3)."""
        return self.log.has(request.prev_log_index, request.prev_log_term)

    def _must_store(self, entry: Entry) -> bool:
        """Store an entry only if it is missing or its term differs (Figure 2, AppendEntries step 3).

        Truncating at a matching entry would let a delayed message erase acknowledged entries.
        """
        return not self.log.has(entry.index, entry.term)

    def _proven_commit(self, request: AppendEntries) -> int:
        """Commit no further than the request's last entry; ours may diverge after it (AppendEntries step 5)."""
        return min(request.leader_commit, request.last_index)

    def _proven_match(self, request: AppendEntries) -> int:
        """Acknowledge only up to the request's last entry; our log may diverge after it."""
        return request.last_index

    def _counts_response(self, response: FollowerResponse) -> bool:
        """Ignore responses from earlier terms: the follower's log may have been truncated since (§5.3, copycat#29)."""
        return response.term == self.current_term

    def _replicated_index(self) -> int:
        """Return the highest index stored on a majority of the current voters (§5.3, thesis 4.1)."""
        matched = {**self.match_indexes, self.id: self.log.last_index}
        return quorum.reached_by_majority(matched, self._memberships.voters, 0)

    def _commit_before_fsync(self) -> int:
        """Return the commit index to send with entries that the leader has not yet persisted (thesis 10.2.1).

        Send the previous one: a sole voter commits entries before its fsync, and a crash can lose them (etcd#14370).
        """
        return self._written_commit

    def _may_commit(self, index: int) -> bool:
        """Commit by counting replicas only for entries of the current term (§5.4.2).

        An older entry can be overwritten even when a majority stores it (Figure 8).
        """
        return index > self.commit_index and self.log.term_at(index) == self.current_term

    def _counts_vote(self, response: RequestVoteResponse) -> bool:
        """Count only votes granted in the current term (§5.2)."""
        return response.granted and response.term == self.current_term

    def _accepts_timeout_now(self, request: TimeoutNow) -> bool:
        """Obey `TimeoutNow` only from the current term; a stale one would bypass a newer lease (thesis 3.10)."""
        return request.term == self.current_term

    def _is_elected(self) -> bool:
        """Require votes from a majority of distinct voters (§5.2)."""
        return quorum.has_majority(self._votes, self._memberships.voters)

    def _hard_state(self) -> HardState:
        """Return the term and the vote to persist, so that a restarted server cannot vote twice (Figure 2)."""
        return HardState(self.current_term, self.voted_for)

    def _lease_base_s(self, sent_at_s: float) -> float:
        """Start the lease when the request was *sent*; the follower starts its own timer later, on receipt."""
        return sent_at_s

    def _lease_holds(self) -> bool:
        """Return whether this leader's lease is still valid. After that, another leader may exist (thesis 6.2)."""
        return self._now < self._lease_expiry_s

    def _former_leases_end_s(self) -> float:
        """Return when the last lease of any earlier leader expires (thesis 6.4.1).

        Until then that leader may serve lease reads, so the new one applies nothing and does not report itself leader.
        The majority that granted a lease overlaps the majority that elected us. The common voter reported the lease
        with its vote, and cannot have extended it since.
        """
        return max((lease.until_s for name, lease in self._leases.items() if name != self.id), default=LONG_AGO)

    def _read_index(self) -> int:
        """Return the index to apply before serving a read (thesis 6.4, step 1).

        A new leader's commit index may be stale, so the read waits at least for its no-op.
        """
        return max(self.commit_index, self._first_index_of_term)

    def _is_confirmed(self, read: PendingRead) -> bool:
        """Return whether a majority has confirmed our leadership since the read arrived (thesis 6.4, step 3)."""
        return read.requested_at_s <= self._majority_acked_s()

    def _may_install(self, chunk: InstallSnapshot) -> bool:
        """Install only snapshots beyond the commit index; an older one would drop committed entries (Figure 13)."""
        return chunk.last_index > self.commit_index

    def _is_prefix(self, meta: SnapshotMeta) -> bool:
        """Keep the entries after a snapshot that matches our log (Figure 13, step 6).

        The snapshot may be delayed, and those entries already acknowledged (zeebe#6092).
        """
        return self.log.has(meta.index, meta.term)

    def _leader_may_be_alive(self) -> bool:
        """Assume that the leader is alive for one heartbeat timeout after contact or a vote (thesis 4.2.3).

        This keeps a partitioned server from deposing a working leader. A lost connection to the leader ends the wait
        early. That is safe, because a new leader waits for earlier leases (`_former_leases_end_s`).
        """
        if self.role is Role.LEADER:
            return self._lease_holds()
        return self._suspicion is None and self._now < self._last_contact_s + self.timing.heartbeat_timeout_s

    def _may_adopt_term(self, message: AnyMessage) -> bool:
        """Adopt a higher term (§5.1), but not from a candidate while a leader may be alive, nor ever from a pre-vote.

        A removed or partitioned server must not depose the leader (thesis 4.2.3, 9.6). A leadership transfer is exempt,
        because the leader has already stepped down.
        """
        if isinstance(message, RequestVote):
            return message.leadership_transfer or not self._leader_may_be_alive()
        return not isinstance(message, PreVote)

    def _may_change_membership(self) -> bool:
        """Allow one change at a time (thesis 4.1), and only after a commit in this term (raft-dev, 2015).

        Otherwise concurrent changes by two leaders can have disjoint majorities. Also wait for earlier leases: after
        two changes, a majority might contain no voter that has a record of them.
        """
        decided = self.commit_index >= max(self.configuration_index, self._first_index_of_term)
        return decided and self._earlier_leases_expired and self._transfer is None

    def _may_campaign(self) -> bool:
        """Campaign only as a voter, or while our own removal is uncommitted (thesis 4.2.2).

        This server may have the only copy of the entry that removes it, and then no other server can win.
        """
        return self.id in self._memberships.voters or self._memberships.may_vote(self.id, self.commit_index)
