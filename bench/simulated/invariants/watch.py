"""The observer that checks each event of a simulation and then records it in the ledger."""

from __future__ import annotations

import math
from collections.abc import Sequence

from bench.checkers.traces import finding_of
from bench.core.cluster import ViolationError
from bench.core.evidence import Record
from bench.core.operations import Freshness, Get, GetAll
from bench.simulated.clock import DriftingClock
from bench.simulated.invariants import clients, commits, elections, liveness, logs, membership, operators
from bench.simulated.invariants.ledger import (
    Ledger,
    Performed,
    Step,
    checksum,
    note_commits,
    note_contact,
    note_copy,
    note_doubt,
    note_entries,
    note_matches,
    note_older,
    note_performed,
    note_round,
    note_start,
    note_state,
    note_votes,
    note_wipe,
)
from bench.simulated.invariants.status import status_matches_trace
from bench.simulated.observer import Observer, PeerItem
from bench.simulated.requests import ClientCall
from node.machine.kv import KeyValueStore, Result
from node.machine.state_machine import Frozen
from node.raft import Effects, Entry, HardState, PreVoteResponse, Raft, RequestVoteResponse, Snapshot, TimeoutNow
from node.raft.effects import NOTHING
from node.raft.snapshot import Data
from node.server import ClientResponse, Leased, Status

ELECTION_MESSAGES = frozenset((RequestVoteResponse, PreVoteResponse, TimeoutNow))


def check_round(ledger: Ledger, step: Step) -> None:
    """Check a durable step and record it. Most steps change little, so each invariant runs only if it could fail."""
    before, effects = step.before, step.effects
    if effects.news:
        logs.what_is_believed_is_durable(ledger, step)
        membership.who_may_be_needed_stands(ledger, step)
    if step.role is not before.role or step.term != before.term:
        elections.candidates_disturb_nobody(ledger, step)
        elections.candidates_have_asked(ledger, step)
        membership.only_voters_lead(ledger, step)
        commits.leader_has_what_is_committed(ledger, step)
    if effects.messages and not ELECTION_MESSAGES.isdisjoint(map(type, effects.messages)):
        elections.voters_keep_to_their_leader(ledger, step)
        operators.who_takes_over_has_everything(ledger, step)
        note_votes(ledger, step)
    if effects.entries:
        logs.logs_match(ledger, step)
        membership.configuration_is_the_logs(ledger, step)
        membership.who_begins_to_vote_has_a_log(ledger, step)
        note_entries(ledger, step)
    if step.matches is not before.matches:
        logs.match_index_never_goes_back(ledger, step)
        logs.matches_are_true(ledger, step)
        note_matches(ledger, step)
    note_contact(ledger, step)
    if effects.transitions:
        if step.commit_index > ledger.commit_index:
            commits.committed_is_on_a_majority(ledger, step)
            note_commits(ledger, step)
        note_state(ledger, step)


class Invariants(Observer):
    """An observer that raises ViolationError from the event that violates an invariant or a trace rule."""

    def __init__(self) -> None:
        self.ledger = Ledger()
        self._pending: dict[str, Step] = {}
        """The steps that are not durable yet."""

    # Nodes

    def started(self, name: str, raft: Raft, clock: DriftingClock, at_s: float) -> None:
        logs.disk_comes_back_whole(self.ledger, name, raft)
        note_start(self.ledger, name, raft, clock)

    def crashed(self, name: str, at_s: float) -> None:
        self._pending.pop(name, None)
        self.ledger.servers.pop(name, None)

    def wiped(self, name: str) -> None:
        note_wipe(self.ledger, name)

    def copied(self, name: str) -> None:
        note_copy(self.ledger, name)

    def came_back_older(self, name: str) -> None:
        note_older(self.ledger, name)

    def clocks_differ(self) -> None:
        self.ledger.clocks_alike = False

    # Steps

    def stepped(self, name: str, raft: Raft, effects: Effects, at_s: float, inbox: Sequence[PeerItem] = ()) -> None:
        server = self.ledger.servers[name]
        if effects is NOTHING and raft.match_indexes is server.matches:
            # Usually a leader has received the response to a heartbeat.
            for item in inbox:
                note_doubt(server, item, server.clock.at(at_s))
            return
        if effects.messages:
            liveness.nobody_talks_for_nothing(self.ledger, name)
            note_round(self.ledger, name, effects, at_s)
        step = Step(
            before=server,
            name=name,
            now_s=server.clock.at(at_s),
            role=raft.role,
            term=raft.current_term,
            voted_for=raft.voted_for,
            commit_index=raft.commit_index,
            log=raft.log,
            matches=raft.match_indexes,
            voters=raft.configuration.voters if effects.transitions else server.voters,
            configuration_index=raft.configuration_index if effects.transitions else server.configuration_index,
            effects=effects,
            inbox=inbox,
        )
        if effects.news and effects.must_save:
            self._pending[name] = step
        else:
            check_round(self.ledger, step)

    def saved(
        self, name: str, hard_state: HardState | None, entries: Sequence[Entry], snapshot: Snapshot | None, at_s: float
    ) -> None:
        logs.only_what_conflicts_goes(self.ledger, name, entries, snapshot)
        self.ledger.disks[name].save(hard_state, entries, snapshot)
        if snapshot is not None:
            self._compare_content(name, snapshot.meta.index, snapshot.data)
        if (step := self._pending.pop(name, None)) is not None:
            check_round(self.ledger, step)

    def traced(self, name: str, record: Record, at_s: float) -> None:
        if (breach := self.ledger.traces.check(name, record)) is not None:
            raise ViolationError(**vars(finding_of(breach, ())))

    def leased(self, name: str, lease: Leased, at_s: float) -> None:
        self.ledger.servers[name].lease_until_s = math.inf if lease.until_s is None else lease.until_s

    def published(self, name: str, status: Status, at_s: float) -> None:
        status_matches_trace(self.ledger, name, status)

    # State machines

    def performed(self, name: str, entry: Entry, result: Result, store: KeyValueStore, at_s: float) -> None:
        if entry.index in self.ledger.performed:
            clients.commands_have_one_result(self.ledger, name, entry.index, result, store)
        else:
            done = Performed.of(entry, result, store)
            clients.writes_take_effect_once(self.ledger, name, done)
            note_performed(self.ledger, done)

    def snapshot_kept(self, name: str, snapshot: Snapshot, at_s: float) -> None:
        self._compare_content(name, snapshot.meta.index, snapshot.data)
        self.ledger.disks[name].keep(snapshot)

    def let_go(self, name: str, first_kept: int, trailing_logs: int, at_s: float) -> None:
        logs.only_what_a_snapshot_stands_for_goes(self.ledger, name, first_kept, trailing_logs)

    def held(self, name: str, index: int, content: Frozen, at_s: float) -> None:
        self._compare_content(name, index, content.encode())

    def _compare_content(self, name: str, index: int, data: Data) -> None:
        content = checksum(data)
        clients.contents_agree(self.ledger, name, index, content)
        self.ledger.contents[index] = content

    # Requests

    def request(self, name: str, request: ClientCall, at_s: float) -> None:
        self.ledger.servers[name].rounds = 0

    def answered(self, name: str, request: ClientCall, answer: ClientResponse, at_s: float) -> None:
        ledger, position = self.ledger, answer.position
        if isinstance(request.request, Get | GetAll):
            assert position is not None
            freshness = request.freshness
            if freshness is not Freshness.LEASE or ledger.clocks_alike:
                clients.reads_are_not_stale(ledger, name, freshness, position.index, request.required_index)
            if freshness is Freshness.LEASE:
                clients.lease_reads_end_with_the_lease(ledger, name, answer, at_s)
            elif freshness is Freshness.LINEARIZABLE:
                clients.linearizable_reads_rest_on_no_clock(ledger, name, answer)
        elif position is not None:
            clients.acknowledged_is_committed(ledger, name, position.index, position.term, request.required_index)
        if (invariant := operators.ON_DONE.get(type(request.request))) is not None:
            invariant(ledger, name, request, answer.value)

    def unanswered(self, name: str, request: ClientCall, busy: bool, at_s: float) -> None:
        liveness.nobody_waits_in_vain(self.ledger, name, request.question, busy)

    def never_answered(self, name: str, request: ClientCall) -> None:
        liveness.questions_are_answered_in_the_end(name, request.question)
