"""The state of a cluster according to its traces, which `bench.checkers.traces.rules` checks each record against."""

import math
from collections.abc import Mapping
from dataclasses import dataclass, field

from bench.core.evidence import TraceRecord

# The roles, as traces spell them.
FOLLOWER = "Follower"
PRE_CANDIDATE = "PreCandidate"
CANDIDATE = "Candidate"
LEADER = "Leader"


@dataclass(frozen=True, slots=True)
class TracedMembers:
    """The members as of one entry of the log."""

    index: int
    voters: frozenset[str]
    others: frozenset[str]

    @property
    def majority(self) -> int:
        return len(self.voters) // 2 + 1


@dataclass(slots=True)
class TracedNode:
    """A node's state according to its trace so far."""

    node: str
    term: int = 0
    voted_for: str | None = None
    max_committed: int = 0
    """The highest commit index of any incarnation. The node's disk must hold all entries up to it."""
    last_candidate_term: int = 0
    last_leader_term: int = 0
    role: str = FOLLOWER
    commit_index: int = 0
    """This and the next three fields reset to 0 on restart."""
    commit_term: int = 0
    applied: int = 0
    snapshot: int = 0
    configuration: TracedMembers | None = None
    """None until this incarnation traces a configuration."""

    @property
    def leads(self) -> bool:
        return self.role == LEADER and self.last_leader_term == self.term


@dataclass(slots=True)
class ClusterState:
    """The cluster's state according to all traces so far."""

    last_s: Mapping[str, float] | None
    """The time of each node's last record, for nodes whose traces are known to be complete up to it. None if records
    are checked as they are written."""
    digests: dict[int, tuple[str, str]] = field(default_factory=dict)
    """Per index: the first node that applied the log up to there, and its digest."""
    votes: dict[tuple[int, str], set[str]] = field(default_factory=dict)
    """Voters by term and candidate."""
    leaders: dict[int, str] = field(default_factory=dict)
    leader_commits: dict[int, int] = field(default_factory=dict)
    """The leader's highest commit index, by term."""
    spans: dict[int, tuple[int, int]] = field(default_factory=dict)
    """The lowest and highest commit index traced for entries of each term."""
    configurations: dict[int, TracedMembers] = field(default_factory=dict)
    """Committed configurations by index."""

    def traced_after(self, node: str, after_s: float) -> bool:
        """Return whether the node's trace is complete up to `after_s`, so that an untraced event did not happen."""
        return self.last_s is None or after_s < self.last_s.get(node, -math.inf)


def configuration_after(state: TracedNode, record: TraceRecord) -> TracedMembers | None:
    """Return the members that a `membership` record lists, or else the node's current ones (None if not traced yet)."""
    if record["event"] != "membership":
        return state.configuration
    return TracedMembers(record["index"], frozenset(record["voters"]), frozenset(record["others"]))


def advance(state: TracedNode, record: TraceRecord, cluster: ClusterState) -> None:
    """Apply a legal record to the state of its node and of the cluster."""
    event = record["event"]
    if event == "start":
        _start(state, record, cluster)
    elif event == "term":
        state.term = record["term"]
        state.voted_for = None
    elif event == "vote":
        state.voted_for = record["candidate"]
        cluster.votes.setdefault((state.term, record["candidate"]), set()).add(state.node)
    elif event == "role":
        state.role = record["role"]
        if state.role == CANDIDATE:
            state.last_candidate_term = state.term
        elif state.role == LEADER:
            state.last_leader_term = state.term
            cluster.leaders[state.term] = state.node
            cluster.leader_commits[state.term] = state.commit_index
    elif event == "commit":
        _commit(state, record, cluster)
    elif event == "applied":
        state.applied = record["index"]
        cluster.digests.setdefault(state.applied, (state.node, record["digest"]))
        if not state.commit_index:  # Before the incarnation's first commit, this is the index of the restored snapshot.
            state.commit_index = state.snapshot = record["index"]
            state.max_committed = max(state.max_committed, state.commit_index)
    elif event == "membership":
        state.configuration = configuration_after(state, record)
        _record_configuration(state, cluster)
    elif event in ("snapshot_taken", "snapshot_installed"):
        state.snapshot = record["index"]


def _start(state: TracedNode, record: TraceRecord, cluster: ClusterState) -> None:
    state.term = record["term"]
    state.voted_for = record["voted_for"]
    state.role = FOLLOWER
    state.commit_index = state.commit_term = state.applied = state.snapshot = 0
    state.configuration = None
    if state.voted_for is not None:
        cluster.votes.setdefault((state.term, state.voted_for), set()).add(state.node)


def _commit(state: TracedNode, record: TraceRecord, cluster: ClusterState) -> None:
    index = record["commit_index"]
    term = record["entry_term"]
    state.commit_index = index
    state.commit_term = term
    state.max_committed = max(state.max_committed, index)
    first, last = cluster.spans.get(term, (index, index))
    cluster.spans[term] = min(first, index), max(last, index)
    if state.leads:
        cluster.leader_commits[state.term] = index
    _record_configuration(state, cluster)


def _record_configuration(state: TracedNode, cluster: ClusterState) -> None:
    current = state.configuration
    if current is not None and current.index <= state.commit_index:
        cluster.configurations[current.index] = current
