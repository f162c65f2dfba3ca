"""The observer that checks each event of a simulation and then records it in the ledger."""

import hashlib
import math
from collections.abc import Sequence

from bench.backends.simulated.clock import DriftingClock
from bench.backends.simulated.disk import Content, DiskWrite
from bench.backends.simulated.observer import Observer, PeerItem
from bench.backends.simulated.requests import ClientCall
from bench.core.errors import ViolationError
from bench.core.evidence import TraceRecord
from bench.workloads.key_value.requests import Freshness, Get, GetAll
from node.client_requests import ClientResponse
from node.machine.kv import KeyValueStore, Result
from node.machine.state_machine import FrozenState
from node.raft import Effects, Entry, PreVoteResponse, Raft, RequestVoteResponse, Snapshot, TimeoutNow
from node.raft.effects import NOTHING
from node.raft.snapshot import Data
from node.records import Leased
from node.status import Status
from tools.fuzz_node.invariants import admin_requests, clients, commits, elections, liveness, logs, membership
from tools.fuzz_node.invariants.ledger import AppliedCommand, Ledger, ServerStep
from tools.fuzz_node.invariants.status import status_matches_trace

ELECTION_MESSAGES = frozenset((RequestVoteResponse, PreVoteResponse, TimeoutNow))


def check_step(ledger: Ledger, step: ServerStep) -> None:
    """Check a durable step and record it. Most steps change little, so each invariant runs only if it could fail."""
    before = step.before
    effects = step.effects
    if effects.has_changes:
        logs.state_is_persisted(ledger, step)
        membership.campaigns_until_removal_commits(ledger, step)
    if step.role is not before.role or step.term != before.term:
        elections.no_disruptive_candidates(ledger, step)
        elections.pre_vote_precedes_election(ledger, step)
        membership.only_voters_lead(ledger, step)
        commits.leader_completeness(ledger, step)
    if effects.messages and not ELECTION_MESSAGES.isdisjoint(map(type, effects.messages)):
        elections.leader_stickiness(ledger, step)
        admin_requests.transfer_target_is_up_to_date(ledger, step)
        ledger.note_votes(step)
    if effects.entries:
        logs.log_matching(ledger, step)
        membership.configuration_is_in_log(ledger, step)
        membership.new_voter_has_log(ledger, step)
        ledger.note_entries(step)
    if step.matches is not before.matches:
        logs.match_index_is_monotonic(ledger, step)
        logs.match_index_is_durable(ledger, step)
        ledger.note_matches(step)
    ledger.note_contact(step)
    if effects.transitions:
        if step.commit_index > ledger.commit_index:
            commits.committed_is_on_a_majority(ledger, step)
            ledger.note_commits(step)
        ledger.note_state(step)


class Invariants(Observer):
    """An observer that raises ViolationError from the event that violates an invariant or a trace rule."""

    checks_statuses = True

    def __init__(self) -> None:
        self.ledger = Ledger()
        self._pending: dict[str, ServerStep] = {}
        """The steps that are not durable yet."""

    # Nodes

    def started(self, name: str, raft: Raft, clock: DriftingClock, at_s: float) -> None:
        logs.restart_recovers_synced_state(self.ledger, name, raft)
        self.ledger.note_start(name, raft, clock)

    def killed(self, name: str, at_s: float) -> None:
        self._pending.pop(name, None)
        self.ledger.servers.pop(name, None)

    def disk_replaced(self, name: str, content: Content) -> None:
        self.ledger.note_new_disk(name, content)

    def clocks_differ(self) -> None:
        self.ledger.drift_is_bounded = False

    # Steps

    def stepped(self, name: str, raft: Raft, effects: Effects, at_s: float, inbox: Sequence[PeerItem] = ()) -> None:
        server = self.ledger.servers[name]
        if effects is NOTHING and raft.match_indexes is server.matches:
            # Usually a leader has received the response to a heartbeat.
            for item in inbox:
                server.note_leader_signal(item, server.clock.at(at_s))
            return
        if effects.messages:
            liveness.no_message_storms(self.ledger, name)
            self.ledger.note_send(name, effects, at_s)
        step = ServerStep(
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
        if effects.has_changes and effects.must_save:
            self._pending[name] = step
        else:
            check_step(self.ledger, step)

    def saved(self, name: str, write: DiskWrite, at_s: float) -> None:
        logs.only_conflicts_are_truncated(self.ledger, name, write.entries, write.snapshot)
        self.ledger.disks[name].save(write)
        if write.snapshot is not None:
            self._check_state_machine(name, write.snapshot.meta.index, write.snapshot.data)
        step = self._pending.pop(name, None)
        if step is not None:
            check_step(self.ledger, step)

    def traced(self, name: str, record: TraceRecord, at_s: float) -> None:
        breach = self.ledger.traces.check(name, record)
        if breach is not None:
            raise ViolationError(**vars(breach))

    def leased(self, name: str, lease: Leased, at_s: float) -> None:
        self.ledger.servers[name].lease_until_s = math.inf if lease.until_s is None else lease.until_s

    def published(self, name: str, status: Status, at_s: float) -> None:
        status_matches_trace(self.ledger, name, status)

    # State machines

    def performed(self, name: str, entry: Entry, result: Result, store: KeyValueStore, at_s: float) -> None:
        if entry.index in self.ledger.applied:
            clients.commands_are_deterministic(self.ledger, name, entry.index, result, store)
        else:
            applied = AppliedCommand.of(entry, result, store)
            clients.writes_take_effect_once(self.ledger, name, applied)
            self.ledger.note_applied(applied)

    def snapshot_saved(self, name: str, snapshot: Snapshot, at_s: float) -> None:
        self._check_state_machine(name, snapshot.meta.index, snapshot.data)
        self.ledger.disks[name].keep(snapshot)

    def compacted(self, name: str, first_kept: int, trailing_logs: int, at_s: float) -> None:
        logs.snapshot_covers_compaction(self.ledger, name, first_kept, trailing_logs)

    def restored(self, name: str, index: int, content: FrozenState, at_s: float) -> None:
        self._check_state_machine(name, index, content.encode())

    def _check_state_machine(self, name: str, index: int, data: Data) -> None:
        state_checksum = hashlib.blake2b(data, digest_size=16).digest()
        clients.state_machines_agree(self.ledger, name, index, state_checksum)
        self.ledger.checksums[index] = state_checksum

    # Requests

    def request(self, name: str, request: ClientCall, at_s: float) -> None:
        self.ledger.servers[name].sends_without_progress = 0

    def answered(self, name: str, request: ClientCall, answer: ClientResponse, at_s: float) -> None:
        ledger = self.ledger
        position = answer.position
        if isinstance(request.request, Get | GetAll):
            assert position is not None
            freshness = request.freshness
            if freshness is not Freshness.LEASE or ledger.drift_is_bounded:
                clients.reads_are_not_stale(ledger, name, freshness, position.index, request.required_index)
            if freshness is Freshness.LEASE:
                clients.lease_reads_end_with_the_lease(ledger, name, answer, at_s)
            elif freshness is Freshness.LINEARIZABLE:
                clients.linearizable_reads_use_no_lease(ledger, name, answer)
        elif position is not None:
            clients.acknowledged_is_committed(ledger, name, position.index, position.term, request.required_index)
        invariant = admin_requests.BY_REQUEST_TYPE.get(type(request.request))
        if invariant is not None:
            invariant(ledger, name, request, answer.value)

    def timed_out(self, name: str, request: ClientCall, busy: bool, at_s: float) -> None:
        liveness.no_needless_timeouts(self.ledger, name, request.server_request, busy)

    def never_answered(self, name: str, request: ClientCall) -> None:
        liveness.requests_eventually_complete(name, request.server_request)
