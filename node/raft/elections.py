"""`Elections`: roles, and how a server becomes leader (§5.2; pre-vote, thesis 9.6).

A role changes in `_become_follower`, `_become_pre_candidate`, `_become_candidate`, `_become_leader`, and nowhere else.
"""

from __future__ import annotations

from node.raft.effects import ReadReady
from node.raft.messages import (
    AnyMessage,
    EntryKind,
    PreVote,
    PreVoteResponse,
    Promise,
    RequestVote,
    RequestVoteResponse,
    SteppedDown,
    TimeoutNow,
)
from node.raft.progress import LONG_AGO
from node.raft.quorum import has_majority
from node.raft.rules import Rules
from node.raft.settings import CLOCK_RATIO
from node.raft.state import NEVER, NO_LEASE, NOBODY, Lease
from node.raft.transitions import (
    LEADER,
    Cause,
    Role,
    RoleChanged,
    TermChanged,
    Voted,
)


class Elections(Rules):
    """Standing for election, voting, winning and stepping down."""

    __slots__ = ()

    # Roles

    def _become_follower(self, term: int, *, leader: str | None = None, by: str | None = None) -> None:
        """`by` is the sender of the message that brings the term, if one does."""
        ended = self._end_of_reign(term, by) if self.role is LEADER else None
        if term > self.current_term:
            self._set_term(term)
            self._incoming = None
        elif self.role is Role.FOLLOWER and self.leader == leader:
            return
        self.leader = leader
        self._last_answer = None
        self._votes = {}
        self._progress = {}
        self._confirmed_cache = self._matches_cache = None
        self._transfer = None
        self._unreachable = {}
        self._next_heartbeat_s = NEVER
        self._commit_unheard_since_s = NEVER
        if self.role is not Role.FOLLOWER:
            self._set_role(Role.FOLLOWER, ended)
            self._election_due_s = self._draw(self.timing.heartbeat_timeout_s)
        if ended is not None:
            self._pending.reads += [ReadReady(read.ticket, None) for read in self._reads]
            self._reads = []

    def _end_of_reign(self, term: int, by: str | None) -> RoleChanged:
        """A leader that was stopped may hear of its successor before it looks at its own lease. An expired lease is
        then what ended its leadership."""
        until_s = self._followed_until_s
        if self._now >= until_s:
            return RoleChanged(at_s=until_s, term=term, role=Role.FOLLOWER, cause=Cause.LEASE_OVER)
        if term > self.current_term:
            return RoleChanged(at_s=self._now, term=term, role=Role.FOLLOWER, cause=Cause.HIGHER_TERM, by=by)
        cause = Cause.ABORTED if self._is_cut_off() else Cause.HANDED_OVER
        return RoleChanged(at_s=self._now, term=term, role=Role.FOLLOWER, cause=cause)

    def _become_pre_candidate(self) -> None:
        self._start_election(Role.PRE_CANDIDATE)

    def _become_candidate(self, *, by_transfer: bool = False) -> None:
        self._elected_by_transfer = by_transfer
        self._set_term(self.current_term + 1)
        self._vote_for(self.id)
        self._start_election(Role.CANDIDATE)

    def _start_election(self, role: Role) -> None:
        self.leader = None
        self._set_role(role)
        if role is Role.CANDIDATE or self._may_prefer(self.id):
            self._preferred = self.id, self._now
        self._election_due_s = self._draw(self.timing.election_timeout_s)
        self._votes = {self.id: NEVER}
        self._ask_for_votes()
        self._count_votes()

    def _become_leader(self) -> None:
        self._set_role(LEADER)
        self.leader = self.id
        self._progress = {}
        self._track_members()
        for voter, sent_at_s in self._votes.items():
            if voter in self._progress:
                self._progress[voter].answered_sent_at_s = self._lease_base_s(sent_at_s)
        self._next_heartbeat_s = self._now + self.timing.heartbeat_interval_s
        self._elected_s = self._now
        self._serves_from_s = self._former_leases_end_s()
        self._first_index_of_reign = self._append(EntryKind.NOOP, b"").index

    def _adopt_term(self, message: AnyMessage) -> None:
        """§5.1: whoever hears of a later term enters it, as a follower."""
        if message.term > self.current_term and self._settles_term(message):
            self._become_follower(message.term, by=message.sender)

    def _set_role(self, role: Role, change: RoleChanged | None = None) -> None:
        if role is not self.role:
            self.role = role
            self._pending.transitions.append(change or RoleChanged(at_s=self._now, term=self.current_term, role=role))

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
            f"a second vote in term {self.current_term}, for {candidate} after {self.voted_for}"
        )

    # Who may lead

    def _note_contact(self, leader: str, lease_s: float) -> None:
        """`leader` leads, or may be elected with our vote: promise it that for so long nobody else serves.

        If the connection to it was lost less than a round trip ago, this may be the last that was on its way: a cut
        ends one link after another. If nothing more comes for a turn, the leader is taken for gone once more."""
        if leader != self._contact:
            self._contact, self._lost_contact_s = leader, LONG_AGO
        doubted = self._now < self._lost_contact_s + self.timing.round_trip_s
        self._last_contact_s = self._now
        self._suspects = False
        self._election_due_s = self._now + (self.timing.turn_s if doubted else self.timing.heartbeat_timeout_s)
        self._refused.clear()
        self._note_lease(leader, self.current_term, self._now + CLOCK_RATIO * lease_s)

    def _note_lease(self, leader: str | None, term: int, until_s: float) -> None:
        """`leader` may lead in this term until then, unless it is known to have entered a later one."""
        lease = Lease(term, until_s)
        if lease >= self._leases.get(leader, NO_LEASE):
            self._leases[leader] = lease

    def _note_end_of_leases(self, leader: str, term: int) -> None:
        """`leader` leads no more in any term before this one."""
        self._note_lease(leader, term, LONG_AGO)
        if self.role is LEADER:
            self._serves_from_s = self._former_leases_end_s()

    def _end_leases_before(self, term: int) -> None:
        """Who led last before this term has handed over, and had waited for the leases of all before it."""
        self._leases = {name: lease for name, lease in self._leases.items() if lease.term >= term}

    def _suspect(self) -> None:
        """Nobody leads, as far as this server can tell. It stands for election when its turn has come, and does not
        hold up who was faster."""
        self._suspects = True
        self._election_due_s = self._now + self.timing.turn_s * self._place_of(self.id)
        refused, self._refused = self._refused, {}
        for request in sorted(refused.values(), key=self._rank):
            if isinstance(request, PreVote):
                self._on_pre_vote(request)
            else:
                self._adopt_term(request)
                self._on_request_vote(request)

    def _place_of(self, name: str) -> int:
        """Which turn a server has among the voters that may succeed the last leader: all count alike."""
        heirs = [voter for voter in self._memberships.voters if voter != self._contact]
        return heirs.index(name) if name in heirs else len(heirs)

    def _is_cut_off(self) -> bool:
        """As leader, whether a majority could not be reached for a heartbeat interval, although it was sent another."""
        if not self._unreachable:
            return False
        lately_s, voters = self._now - self.timing.heartbeat_interval_s, self._memberships.voters
        return not has_majority([name for name in voters if self._unreachable.get(name, NEVER) > lately_s], voters)

    # Elections (§5.2, thesis 9.6)

    def _tick_election(self) -> None:
        if self._now >= self._election_due_s and self.role is Role.FOLLOWER and not self._suspects:
            self._suspect()
        if self._now >= self._election_due_s:
            self._become_pre_candidate()
        elif self._now >= self._next_heartbeat_s:
            self._ask_for_votes()
            self._count_votes()

    def _ask_for_votes(self) -> None:
        """Ask every voter that has not granted its vote, and again each heartbeat interval (§5.1: RPCs are retried)."""
        self._next_heartbeat_s = self._now + self.timing.heartbeat_interval_s
        ask = self._pre_vote_to if self.role is Role.PRE_CANDIDATE else self._request_vote_to
        for voter in self._memberships.voters:
            if voter not in self._votes:
                self._send(ask(voter))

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
        granted = self._would_grant_vote(request) and (self._may_prefer(request.sender) or self._gives_way(request))
        if granted and request.sender != self._preferred[0]:
            self._preferred = request.sender, self._now
        if not granted and request.sender in self._progress:
            # It has lost sight of us, and should not have to wait for the next heartbeat.
            self._progress[request.sender].heartbeat_due = True
        if not granted:
            self._mind(request)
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
        """Whoever has just been told that it would be elected is given a moment for that, also by who stands itself. If
        two were told so at once, the votes would be split. But no other is preferred twice in a row: it may be cut off
        from all others.

        Whoever stands itself prefers itself until it can have been answered, however slow the links. Of two that stand
        at once each would otherwise grant the other's request, which comes when the moment is over."""
        name, since_s = self._preferred
        patience_s = self.timing.round_trip_s if name == self.id else self.timing.moment_s
        return name == candidate or self._now >= since_s + patience_s

    def _gives_way(self, request: PreVote) -> bool:
        """Of two that stand at once, and prefer themselves, one has to."""
        return self._preferred[0] == self.id and self._rank(request) < self._rank(self._pre_vote_to(self.id))

    def _rank(self, request: PreVote | RequestVote) -> tuple[int, int, int]:
        """Of several candidates the lowest goes first: with the best log, then with the first place."""
        return -request.last_log_term, -request.last_log_index, self._place_of(request.sender)

    def _mind(self, request: PreVote | RequestVote) -> None:
        """What was refused may have come a moment before our own reason to believe that the leader is gone; then it is
        answered again. And a candidate that lacks entries that we have should not have to find out that nobody elects
        it. It may have been told that it would be elected, a moment before we got these entries."""
        if self.role is not Role.FOLLOWER:
            return
        if self._leader_may_live():
            self._refused[request.sender] = request
        elif not self._log_is_up_to_date(request.last_log_index, request.last_log_term):
            self._election_due_s = min(self._election_due_s, self._now)
            self._preferred = NOBODY

    def _on_pre_vote_response(self, response: PreVoteResponse) -> None:
        if response.sender == self._contact:
            # The leader has answered what it was asked since, so the connection to it is not lost any more.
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
            self._mind(request)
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

    def _promises_besides(self, candidate: str) -> tuple[Promise, ...]:
        """The leases that may still run, besides one of the candidate's own."""
        return tuple(
            Promise(name, lease.term, lease.until_s - self._now)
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
        if self._is_told_to_stand(request) and self.role is not LEADER and self._may_campaign():
            self._end_leases_before(self.current_term + 1)
            self._become_candidate(by_transfer=True)

    def _on_stepped_down(self, message: SteppedDown) -> None:
        self._note_end_of_leases(message.sender, message.term + 1)
        if (message.sender, message.term) == (self._contact, self.current_term) and self.role is Role.FOLLOWER:
            self._suspect()
