"""A server's state (Figure 2) and the primitives that change it."""

from __future__ import annotations

import math
import random
from collections.abc import Mapping
from dataclasses import dataclass

import msgspec

from node.raft import quorum
from node.raft.effects import LogPosition, PendingEffects
from node.raft.log import Log
from node.raft.membership import Configuration, Memberships
from node.raft.messages import (
    AnyMessage,
    AppendEntriesResponse,
    Entry,
    EntryKind,
    HardState,
    PreVote,
    RequestVote,
)
from node.raft.progress import LONG_AGO, Progress
from node.raft.settings import CLOCK_RATIO, FlowLimits, Timing
from node.raft.snapshot import Incoming, Snapshot
from node.raft.transitions import (
    LEADER,
    Committed,
    MembershipChanged,
    Role,
)

NEVER = math.inf
STARTUP_GRACE_INTERVALS = 2
"""Heartbeat intervals for which a restarted server waits for a leader before suspecting it."""


@dataclass(slots=True)
class PendingRead:
    ticket: int
    requested_at_s: float
    index: int


@dataclass(frozen=True)
class PendingTransfer:
    target: str
    requested_at_s: float
    deadline_s: float


class Lease(msgspec.Struct, frozen=True, order=True):
    """The time until which a server may act as leader of `term`. A later term's lease supersedes earlier ones."""

    term: int
    until_s: float


NO_LEASE = Lease(0, LONG_AGO)
NO_PREFERENCE = "", LONG_AGO


class State:
    """The lowest layer of `Raft`: the fields of Figure 2 plus those of the extensions.

    Public fields are read-only outside this package, which a unit test checks. They are plain attributes because
    properties slow down the simulation.
    """

    __slots__ = (
        "_commit_unsent_since_s",
        "_confirmed_cache",
        "_contact",
        "_elected_by_transfer",
        "_elected_s",
        "_election_due_s",
        "_first_index_of_term",
        "_incoming",
        "_last_contact_s",
        "_last_keepalive_s",
        "_last_response",
        "_leases",
        "_lost_contact_s",
        "_matches_cache",
        "_members_changed_s",
        "_memberships",
        "_next_heartbeat_s",
        "_next_ticket",
        "_now",
        "_pending",
        "_preferred",
        "_progress",
        "_reads",
        "_refused",
        "_rng",
        "_serves_from_s",
        "_suspicion",
        "_transfer",
        "_unreachable",
        "_votes",
        "_written_commit",
        "commit_index",
        "current_term",
        "id",
        "last_applied",
        "leader",
        "limits",
        "log",
        "role",
        "snapshot",
        "timing",
        "voted_for",
    )

    def __init__(
        self,
        node_id: str,
        *,
        log: Log,
        hard_state: HardState,
        snapshot: Snapshot | None = None,
        timing: Timing,
        limits: FlowLimits,
        rng: random.Random,
        now: float,
    ) -> None:
        self.id = node_id
        self.log = log
        self.timing = timing
        self.limits = limits
        self._rng = rng
        self._now = now
        self.current_term = hard_state.current_term
        self.voted_for = hard_state.voted_for
        self.snapshot = snapshot
        """The latest snapshot, sent to followers that need compacted entries."""
        self._memberships = memberships_of(log, snapshot)
        self.role = Role.FOLLOWER
        self.leader: str | None = None
        self.commit_index = self.last_applied = snapshot.meta.index if snapshot else 0
        self._written_commit = self.commit_index
        """The commit index at the last `take_effects`."""
        self._votes: dict[str, float] = {}
        self._progress: dict[str, Progress] = {}
        self._reads: list[PendingRead] = []
        self._next_ticket = 1
        self._next_heartbeat_s = NEVER
        self._last_keepalive_s = LONG_AGO
        self._commit_unsent_since_s = NEVER
        self._first_index_of_term = 0
        self._confirmed_cache: float | None = None
        self._members_changed_s = now
        """Leader only: when the set of tracked members last changed."""
        self._matches_cache: Mapping[str, int] | None = None
        self._transfer: PendingTransfer | None = None
        self._elected_by_transfer = False
        self._incoming: Incoming | None = None
        self._last_response: AppendEntriesResponse | None = None
        self._pending = PendingEffects()
        self._init_leader_tracking()

    def _init_leader_tracking(self) -> None:
        """Initialize leases and failure detection, which are not persisted.

        A restarted server assumes that it has just granted a lease of the configured duration to an unknown leader.
        """
        now, timing = self._now, self.timing
        self._contact: str | None = None
        """The presumed leader: the last one heard from, or the last candidate voted for."""
        self._last_contact_s = self._lost_contact_s = LONG_AGO
        """When `_contact` was last heard from, and when the connection to it last broke."""
        self._suspicion: str | None = None
        """The reason to suspect that the leader has failed, if any."""
        self._leases: dict[str | None, Lease] = {}
        """Leases by holder, granted by this server or reported by its voters."""
        self._elected_s = self._serves_from_s = LONG_AGO
        """Leader only: when it was elected, and when all leases of earlier leaders have expired."""
        self._refused: dict[str, PreVote | RequestVote] = {}
        """Requests rejected while the leader seemed alive, by sender."""
        self._preferred = NO_PREFERENCE
        """The candidate that last got our pre-vote, and when it first got it."""
        self._unreachable: dict[str, float] = {}
        """Leader only: the time at which each peer became unreachable."""
        self._election_due_s = now + timing.heartbeat_timeout_s
        if self.current_term:
            self._leases[None] = Lease(self.current_term, now + CLOCK_RATIO * timing.leader_lease_timeout_s)
            # Withhold votes until a live leader has had time to contact us.
            self._election_due_s = now + STARTUP_GRACE_INTERVALS * timing.heartbeat_interval_s
            self._last_contact_s = self._election_due_s - timing.heartbeat_timeout_s

    # Public properties

    @property
    def configuration(self) -> Configuration:
        return self._memberships.current

    @property
    def configuration_index(self) -> int:
        return self._memberships.index

    @property
    def match_indexes(self) -> Mapping[str, int]:
        """Leader only: the match index of each follower."""
        if self._matches_cache is None:
            self._matches_cache = {name: progress.match_index for name, progress in self._progress.items()}
        return self._matches_cache

    @property
    def transfer_target(self) -> str | None:
        return self._transfer.target if self._transfer else None

    @property
    def lease_until_s(self) -> float:
        """The time until which this node may report itself leader; -inf if it is not serving as leader."""
        return self._lease_expiry_s if self.role is LEADER and self._earlier_leases_expired else LONG_AGO

    @property
    def _earlier_leases_expired(self) -> bool:
        """Whether all leases from before this server's last election have expired."""
        return self._now >= self._serves_from_s

    @property
    def _lease_expiry_s(self) -> float:
        """Leader only: the expiry of the lease granted by a majority.

        The expiry is never earlier than the last membership change: the new members may not have responded yet, but
        the old ones upheld the lease until then."""
        confirmed_s = self._confirmed_cache
        if confirmed_s is None:
            confirmed_s = self._majority_acked_s()
        return max(confirmed_s + self.timing.leader_lease_timeout_s, self._members_changed_s)

    def _majority_acked_s(self) -> float:
        """Return when this leader sent the latest request that a majority acknowledged. Its lease starts then."""
        if self._confirmed_cache is None:
            send_times = {name: progress.acked_sent_at_s for name, progress in self._progress.items()}
            send_times[self.id] = NEVER
            self._confirmed_cache = quorum.reached_by_majority(send_times, self._memberships.voters, LONG_AGO)
        return self._confirmed_cache

    # The log

    def _append(self, kind: EntryKind, data: bytes) -> LogPosition:
        entry = Entry(self.log.last_index + 1, self.current_term, kind, data)
        self._store_entry(entry)
        return LogPosition(entry.index, entry.term)

    def _store_entry(self, entry: Entry) -> None:
        self.log.append(entry)
        self._pending.mark_unsaved(entry.index)
        if self._memberships.note(entry):
            self._on_membership()

    def _truncate_from(self, index: int) -> None:
        assert index > self.commit_index, f"committed entry {index} would be deleted (Raft §5.3)"
        self.log.truncate_from(index)
        self._pending.mark_unsaved(index)
        if self._memberships.truncate_from(index):
            self._on_membership()

    def _on_membership(self) -> None:
        if self.role is LEADER:
            self._track_members()
        self._pending.transitions.append(self.membership())

    def membership(self) -> MembershipChanged:
        """Return the current configuration as a trace record."""
        return MembershipChanged(
            at_s=self._now,
            term=self.current_term,
            index=self.configuration_index,
            voters=self._memberships.voters,
            others=self.configuration.learners,
        )

    def _commit_to(self, index: int) -> None:
        if index <= self.commit_index:
            return
        assert index <= self.log.last_index, f"commit index {index} beyond the last entry {self.log.last_index}"
        self.commit_index = index
        self._pending.transitions.append(
            Committed(at_s=self._now, term=self.current_term, commit_index=index, entry_term=self.log.term_at(index))
        )

    def _track_members(self) -> None:
        """Keep a Progress for each follower, including a removed one until its removal is committed.

        That follower needs the entry that removes it, and is a member again if the entry is overwritten."""
        next_index = self.log.last_index + 1
        members = self._memberships.names_since(self.commit_index)
        others = [name for name in members if name != self.id]
        self._progress = {name: self._progress.get(name) or Progress(next_index, since_s=self._now) for name in others}
        self._confirmed_cache = self._matches_cache = None
        self._members_changed_s = self._now

    # Helpers

    def _advance_clock(self, now: float) -> None:
        if now > self._now:
            self._now = now

    def _random_deadline(self, timeout_s: float) -> float:
        """Return a random deadline one to two timeouts from now, which makes split votes rare (§5.2)."""
        return self._now + timeout_s * self._rng.uniform(1, 2)

    def _send(self, message: AnyMessage) -> None:
        self._pending.messages.append(message)


def memberships_of(log: Log, snapshot: Snapshot | None) -> Memberships:
    if snapshot is None:
        return Memberships(entries=log.between(log.first_index, log.last_index))
    meta = snapshot.meta
    return Memberships(
        (meta.configuration_index, meta.configuration), log.between(max(meta.index, log.base_index) + 1, log.last_index)
    )
