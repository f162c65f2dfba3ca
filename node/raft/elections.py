"""Role changes and leader election (§5.2; pre-vote, thesis 9.6).

A role changes in `_become_follower`, `_become_pre_candidate`, `_become_candidate`, `_become_leader`, and nowhere else.
"""

from __future__ import annotations

from node.raft.effects import ReadReady
from node.raft.messages import (
    AnyMessage,
    EntryKind,
    PreVote,
    PreVoteResponse,
    RemainingLease,
    RequestVote,
    RequestVoteResponse,
    SteppedDown,
    TimeoutNow,
)
from node.raft.progress import LONG_AGO
from node.raft.quorum import has_majority
from node.raft.rules import Rules
from node.raft.settings import CLOCK_RATIO
from node.raft.state import NEVER, NO_LEASE, NO_PREFERENCE, Lease
from node.raft.transitions import (
    LEADER,
    Cause,
    Role,
    RoleChanged,
    TermChanged,
    Voted,
)

STEP_DOWN_REASONS = {
    Cause.LEASE_OVER: "the leader lease expired before a majority responded",
    Cause.CUT_OFF: "the connections to a majority broke",
    Cause.HANDED_OVER: "handing leadership over",
}


class Elections(Rules):
    """The base class of `Raft` that changes roles: it campaigns, votes and steps down."""

    __slots__ = ()

    # Roles

    def _become_follower(self, term: int, *, leader: str | None = None, by: str | None = None) -> None:
        """Become a follower in `term`. `by` is the sender of the message that carried the term, if any."""
        ended = self._end_of_leadership(term, by) if self.role is LEADER else None
        if term > self.current_term:
            self._set_term(term)
            self._incoming = None
        elif self.role is Role.FOLLOWER and self.leader == leader:
            return
        self.leader = leader
        self._last_response = None
        self._votes = {}
        self._progress = {}
        self._confirmed_cache = self._matches_cache = None
        self._transfer = None
        self._unreachable = {}
        self._next_heartbeat_s = NEVER
        self._commit_unsent_since_s = NEVER
        if self.role is not Role.FOLLOWER:
            self._set_role(Role.FOLLOWER, _reason_to_follow(ended, leader, by), ended)
            self._election_due_s = self._random_deadline(self.timing.heartbeat_timeout_s)
        if ended is not None:
            self._pending.reads += [ReadReady(read.ticket, None) for read in self._reads]
            self._reads = []

    def _end_of_leadership(self, term: int, by: str | None) -> RoleChanged:
        """Return the trace record of when and why this leader steps down. `by` is the sender of a higher term.

        A paused leader may see a higher term before it checks its lease. An expired lease still counts as the cause.
        """
        until_s = self._lease_expiry_s
        if self._now >= until_s:
            return RoleChanged(at_s=until_s, term=term, role=Role.FOLLOWER, cause=Cause.LEASE_OVER)
        if term > self.current_term:
            return RoleChanged(at_s=self._now, term=term, role=Role.FOLLOWER, cause=Cause.HIGHER_TERM, by=by)
        cause = Cause.CUT_OFF if self._is_cut_off() else Cause.HANDED_OVER
        return RoleChanged(at_s=self._now, term=term, role=Role.FOLLOWER, cause=cause)

    def _become_pre_candidate(self, reason: str) -> None:
        self._start_election(Role.PRE_CANDIDATE, reason)

    def _become_candidate(self, *, by_transfer: bool = False) -> None:
        self._elected_by_transfer = by_transfer
        self._set_term(self.current_term + 1)
        self._vote_for(self.id)
        reason = "the leader is handing over to this node" if by_transfer else f"pre-votes from {self._list_votes()}"
        self._start_election(Role.CANDIDATE, reason)

    def _start_election(self, role: Role, reason: str) -> None:
        self.leader = None
        self._set_role(role, reason)
        if role is Role.CANDIDATE or self._may_prefer(self.id):
            self._preferred = self.id, self._now
        self._election_due_s = self._random_deadline(self.timing.election_timeout_s)
        self._votes = {self.id: NEVER}
        self._ask_for_votes()
        self._count_votes()

    def _become_leader(self) -> None:
        self._set_role(LEADER, f"votes from {self._list_votes()}")
        self.leader = self.id
        self._progress = {}
        self._track_members()
        for voter, sent_at_s in self._votes.items():
            if voter in self._progress:
                self._progress[voter].acked_sent_at_s = self._lease_base_s(sent_at_s)
        self._next_heartbeat_s = self._now + self.timing.heartbeat_interval_s
        self._elected_s = self._now
        self._serves_from_s = self._former_leases_end_s()
        self._first_index_of_term = self._append(EntryKind.NOOP, b"").index

    def _adopt_term(self, message: AnyMessage) -> None:
        """Become a follower on seeing a higher term (§5.1)."""
        if message.term > self.current_term and self._may_adopt_term(message):
            self._become_follower(message.term, by=message.sender)

    def _set_role(self, role: Role, reason: str, change: RoleChanged | None = None) -> None:
        if role is not self.role:
            self.role = role
            self._pending.transitions.append(change or RoleChanged(at_s=self._now, term=self.current_term, role=role))
            self._pending.log_lines.append(f"{role} in term {self.current_term}: {reason}")

    def _list_votes(self) -> str:
        return ", ".join(sorted(self._votes))

    def _set_term(self, term: int) -> None:
        assert term > self.current_term, f"the term goes from {self.current_term} to {term}: terms never go back"
        self.current_term, self.voted_for = term, None
        self._pending.hard_state = True
        self._pending.transitions.append(TermChanged(at_s=self._now, term=term))

    def _vote_for(self, candidate: str) -> None:
        if self.voted_for is None:
            self.voted_for = candidate
            self._pending.hard_state = True
            self._pending.transitions.append(Voted(at_s=self._now, term=self.current_term, candidate=candidate))
        assert self.voted_for == candidate, (
            f"a second vote in term {self.current_term}, for {candidate} after {self.voted_for} (Raft §5.2)"
        )

    # Leases and failure detection

    def _note_contact(self, leader: str, lease_s: float) -> None:
        """Grant a lease to the leader, or to the candidate we voted for, and reset the election timer.

        If a connection to the leader broke less than a round trip ago, the timer is only `Timing.turn_s`: a partition
        cuts links one by one, so this message may be the leader's last.
        """
        if leader != self._contact:
            self._contact, self._lost_contact_s = leader, LONG_AGO
        recently_lost = self._now < self._lost_contact_s + self.timing.round_trip_s
        self._last_contact_s = self._now
        self._suspicion = None
        self._election_due_s = self._now + (self.timing.turn_s if recently_lost else self.timing.heartbeat_timeout_s)
        self._refused.clear()
        self._note_lease(leader, self.current_term, self._now + CLOCK_RATIO * lease_s)

    def _note_lease(self, leader: str | None, term: int, until_s: float) -> None:
        """Record that `leader` (None if unknown) may hold a lease until `until_s`, unless it has a later one."""
        lease = Lease(term, until_s)
        if lease >= self._leases.get(leader, NO_LEASE):
            self._leases[leader] = lease

    def _note_end_of_leases(self, leader: str, term: int) -> None:
        """Expire the leases that `leader` held before `term`."""
        self._note_lease(leader, term, LONG_AGO)
        if self.role is LEADER:
            self._serves_from_s = self._former_leases_end_s()

    def _end_leases_before(self, term: int) -> None:
        """Drop leader leases from before `term`. Safe in a leadership transfer, as the old leader waited them out."""
        self._leases = {name: lease for name, lease in self._leases.items() if lease.term >= term}

    def _suspect(self, reason: str) -> None:
        """Assume that the leader failed: schedule our turn to campaign, and reconsider rejected vote requests."""
        self._suspicion = reason
        self._election_due_s = self._now + self.timing.turn_s * self._campaign_position(self.id)
        refused, self._refused = self._refused, {}
        for request in sorted(refused.values(), key=self._rank):
            if isinstance(request, PreVote):
                self._on_pre_vote(request)
            else:
                self._adopt_term(request)
                self._on_request_vote(request)

    def _campaign_position(self, name: str) -> int:
        """Return a server's position in the campaign order, which is the same on all voters."""
        successors = [voter for voter in self._memberships.voters if voter != self._contact]
        return successors.index(name) if name in successors else len(successors)

    def _is_cut_off(self) -> bool:
        """Return whether this leader has been unable to reach a majority for a heartbeat interval."""
        if not self._unreachable:
            return False
        cutoff_s, voters = self._now - self.timing.heartbeat_interval_s, self._memberships.voters
        return not has_majority([name for name in voters if self._unreachable.get(name, NEVER) > cutoff_s], voters)

    # Elections (§5.2, thesis 9.6)

    def _tick_election(self) -> None:
        if self._now >= self._election_due_s and self.role is Role.FOLLOWER and self._suspicion is None:
            self._suspect(f"election timeout, no heartbeat from the leader {self.leader}")
        if self._now >= self._election_due_s:
            self._become_pre_candidate(self._reason_to_campaign())
        elif self._now >= self._next_heartbeat_s:
            self._ask_for_votes()
            self._count_votes()

    def _reason_to_campaign(self) -> str:
        if self.role is not Role.FOLLOWER:
            return "election timeout, too few votes"
        if self.leader is not None and self._suspicion is not None:
            return self._suspicion
        return "election timeout, no known leader"

    def _ask_for_votes(self) -> None:
        """Request the missing votes, and schedule a retry after one heartbeat interval (§5.1)."""
        self._next_heartbeat_s = self._now + self.timing.heartbeat_interval_s
        make_request = self._pre_vote_to if self.role is Role.PRE_CANDIDATE else self._request_vote_to
        for voter in self._memberships.voters:
            if voter not in self._votes:
                self._send(make_request(voter))

    def _pre_vote_to(self, voter: str) -> PreVote:
        return PreVote(
            sender=self.id,
            recipient=voter,
            term=self.current_term,
            next_term=self.current_term + 1,
            last_log_index=self.log.last_index,
            last_log_term=self.log.last_term,
        )

    def _request_vote_to(self, voter: str) -> RequestVote:
        return RequestVote(
            sender=self.id,
            recipient=voter,
            term=self.current_term,
            last_log_index=self.log.last_index,
            last_log_term=self.log.last_term,
            leadership_transfer=self._elected_by_transfer,
            lease_s=self.timing.leader_lease_timeout_s,
            sent_at_s=self._now,
        )

    def _count_votes(self) -> None:
        if not self._is_elected():
            return
        if self.role is Role.CANDIDATE:
            self._become_leader()
        elif self._may_prefer(self.id):
            self._become_candidate()

    def _on_pre_vote(self, request: PreVote) -> None:
        granted = self._would_grant_vote(request) and (
            self._may_prefer(request.sender) or self._is_outranked_by(request)
        )
        if granted and request.sender != self._preferred[0]:
            self._preferred = request.sender, self._now
        if not granted and request.sender in self._progress:
            # The sender has lost contact with us, so send it a heartbeat now.
            self._progress[request.sender].heartbeat_due = True
        if not granted:
            self._on_vote_rejected(request)
        self._send(
            PreVoteResponse(
                sender=self.id,
                recipient=request.sender,
                term=self.current_term,
                next_term=request.next_term,
                granted=granted,
            )
        )

    def _may_prefer(self, candidate: str) -> bool:
        """Return whether `candidate` may get our pre-vote without risking a split vote.

        A granted pre-vote is exclusive for `pre_vote_hold_s`. Repeating the request does not extend that, because the
        candidate may be cut off from the other voters. A candidate reserves its own pre-vote for a round trip: on slow
        links, two simultaneous candidates would otherwise grant each other's requests.
        """
        name, since_s = self._preferred
        exclusive_s = self.timing.round_trip_s if name == self.id else self.timing.pre_vote_hold_s
        return name == candidate or self._now >= since_s + exclusive_s

    def _is_outranked_by(self, request: PreVote) -> bool:
        """Break a tie between simultaneous candidates: return whether the sender outranks us."""
        return self._preferred[0] == self.id and self._rank(request) < self._rank(self._pre_vote_to(self.id))

    def _rank(self, request: PreVote | RequestVote) -> tuple[int, int, int]:
        """Return a candidate's sort key: most up-to-date log first, then campaign order."""
        return -request.last_log_term, -request.last_log_index, self._campaign_position(request.sender)

    def _on_vote_rejected(self, request: PreVote | RequestVote) -> None:
        """Follow up on a rejected vote request.

        If the leader seems alive, keep the request in case we suspect the leader shortly. If the candidate's log is
        stale, campaign now instead of waiting for it to fail, even if it got our pre-vote earlier.
        """
        if self.role is not Role.FOLLOWER:
            return
        if self._leader_may_be_alive():
            self._refused[request.sender] = request
        elif not self._log_is_up_to_date(request.last_log_index, request.last_log_term):
            self._election_due_s = min(self._election_due_s, self._now)
            self._preferred = NO_PREFERENCE

    def _on_pre_vote_response(self, response: PreVoteResponse) -> None:
        if response.sender == self._contact:
            # A response from the leader proves that the connection works again.
            self._lost_contact_s = LONG_AGO
        if self.role is Role.PRE_CANDIDATE and response.granted and response.next_term == self.current_term + 1:
            self._votes[response.sender] = self._now
            self._count_votes()

    def _on_request_vote(self, request: RequestVote) -> None:
        granted = self._may_grant_vote(request)
        if granted:
            if request.leadership_transfer:
                self._end_leases_before(request.term)
            self._vote_for(request.sender)
            self._note_contact(request.sender, request.lease_s)
        else:
            self._on_vote_rejected(request)
        self._send(
            RequestVoteResponse(
                sender=self.id,
                recipient=request.sender,
                term=self.current_term,
                granted=granted,
                promises=self._promises_besides(request.sender) if granted else (),
                sent_at_s=request.sent_at_s,
            )
        )

    def _promises_besides(self, candidate: str) -> tuple[RemainingLease, ...]:
        """Return other servers' unexpired leader leases to send with our vote, so that `candidate` waits them out."""
        return tuple(
            RemainingLease(name, lease.term, lease.until_s - self._now)
            for name, lease in self._leases.items()
            if name != candidate and lease.until_s > self._now
        )

    def _on_request_vote_response(self, response: RequestVoteResponse) -> None:
        if self.role is Role.CANDIDATE and self._counts_vote(response):
            self._votes[response.sender] = response.sent_at_s
            for promise in response.promises:
                self._note_lease(promise.leader, promise.term, self._now + promise.for_s)
            self._count_votes()

    def _on_timeout_now(self, request: TimeoutNow) -> None:
        if self._accepts_timeout_now(request) and self.role is not LEADER and self._may_campaign():
            self._end_leases_before(self.current_term + 1)
            self._become_candidate(by_transfer=True)

    def _on_stepped_down(self, message: SteppedDown) -> None:
        self._note_end_of_leases(message.sender, message.term + 1)
        if (message.sender, message.term) == (self._contact, self.current_term) and self.role is Role.FOLLOWER:
            self._suspect(f"the leader {message.sender} stepped down")


def _reason_to_follow(step_down: RoleChanged | None, leader: str | None, by: str | None) -> str:
    """Return why a leader or candidate becomes a follower. `by` is the sender of a higher term."""
    if step_down is not None and step_down.cause in STEP_DOWN_REASONS:
        return STEP_DOWN_REASONS[step_down.cause]
    return f"{by} has a higher term" if leader is None else f"{leader} is the leader"
