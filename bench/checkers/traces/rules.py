"""A specification of Raft's transitions, as rules over trace records.

`RULES` lists the rules for each event, which read the state of `bench.checkers.traces.state`. The rules allow
everything that the paper, the thesis and its 2015 correction allow, not only what the bundled node does. A rule
returns why a record is illegal, or an empty string.

A node persists, then traces, then acts. A killed node may have persisted state that it never traced, but no other
node has seen that state, and the next `start` record reports it. So a rule may rely on:

* The node's own records, in order. Persistent state must survive a restart; volatile state resets at `start`.
* The records of other nodes, at any time: a committed entry stays committed.
* The absence of a record, only if that node traced something later (`ClusterState.traced_after`) and no clock rate
  was changed. Otherwise its trace may be incomplete, or an effect may be dated before its cause.
"""

import math
from collections.abc import Callable, Collection, Mapping
from typing import NamedTuple

from bench.checkers.traces.state import (
    CANDIDATE,
    FOLLOWER,
    LEADER,
    PRE_CANDIDATE,
    ClusterState,
    TracedNode,
    configuration_after,
)
from bench.core.evidence import TraceRecord
from faults.phrases import listed

NEXT_ROLES: Mapping[str, frozenset[str]] = {
    FOLLOWER: frozenset((PRE_CANDIDATE, CANDIDATE)),
    PRE_CANDIDATE: frozenset((FOLLOWER, PRE_CANDIDATE, CANDIDATE)),
    CANDIDATE: frozenset((FOLLOWER, PRE_CANDIDATE, CANDIDATE, LEADER)),
    LEADER: frozenset((FOLLOWER,)),
}
"""Figure 4, plus the pre-candidate (thesis 9.6), which looks like a follower to other nodes."""


def _names(nodes: Collection[str]) -> str:
    return listed(sorted(nodes)) if nodes else "none"


class Rule(NamedTuple):
    """A rule of Raft. `why_not` returns why a record is illegal, worded to follow "although", or an empty string."""

    name: str
    paper: str
    risk: str
    """The possible consequence of a violation, as a sentence. Empty if there is no direct one."""
    why_not: Callable[[TracedNode, TraceRecord, ClusterState], str]


TWO_LEADERS = "One term may have two leaders, which commit different entries at one index."
TWO_MAJORITIES = "Two majorities may share no node: each elects a leader, and the cluster splits."
LOST_WRITE = "A write that was acknowledged may be lost."
DIVERGENCE = "Nodes may apply different entries at one index, and hold different data from then on."
STALE_READS = "A leader that was replaced may answer reads with old values."


def rule(paper: str, risk: str = "") -> Callable[[Callable[[TracedNode, TraceRecord, ClusterState], str]], Rule]:
    """Turn a function into a `Rule`, given its source in the paper and the consequence of violating it."""
    return lambda why_not: Rule(why_not.__name__, paper, risk, why_not)


# Terms


@rule("§5.1", TWO_LEADERS)
def term_increases(state: TracedNode, record: TraceRecord, cluster: ClusterState) -> str:
    """currentTerm increases monotonically."""
    return f"its term was {state.term} before" if record["term"] <= state.term else ""


@rule("§5.1", TWO_LEADERS)
def acts_in_current_term(state: TracedNode, record: TraceRecord, cluster: ClusterState) -> str:
    """Every record carries the node's current term."""
    return f"its term is {state.term}" if record["term"] != state.term else ""


# Persistent state


@rule("Figure 2, persistent state", TWO_LEADERS)
def term_is_persistent(state: TracedNode, record: TraceRecord, cluster: ClusterState) -> str:
    """currentTerm survives a crash."""
    return f"it was in term {state.term} before it was down" if record["term"] < state.term else ""


@rule("Figure 2, persistent state", TWO_LEADERS)
def vote_is_persistent(state: TracedNode, record: TraceRecord, cluster: ClusterState) -> str:
    """votedFor survives a crash. A node may also restart with a vote that it persisted but never traced."""
    if record["term"] != state.term or state.voted_for in (None, record["voted_for"]):
        return ""
    return f"it had voted for {state.voted_for} in this term before it was down"


@rule("Figure 2, persistent state", LOST_WRITE)
def log_is_persistent(state: TracedNode, record: TraceRecord, cluster: ClusterState) -> str:
    """Committed entries survive a crash, in the log or in a snapshot."""
    if record["last_index"] >= state.max_committed:
        return ""
    before = state.max_committed
    now = record["last_index"]
    return f"it had committed up to {before} before it was down, and its log now ends at {now}"


# Votes


@rule("§5.2", TWO_LEADERS)
def one_vote_per_term(state: TracedNode, record: TraceRecord, cluster: ClusterState) -> str:
    """A node votes for at most one candidate per term."""
    if state.voted_for in (None, record["candidate"]):
        return ""
    return f"it had voted for {state.voted_for} in this term"


@rule("§5.2", TWO_LEADERS)
def vote_requires_candidate(state: TracedNode, record: TraceRecord, cluster: ClusterState) -> str:
    """A vote goes only to a candidate that has already voted for itself."""
    candidate = record["candidate"]
    if candidate == state.node or candidate in cluster.votes.get((record["term"], candidate), ()):
        return ""
    return f"{candidate} was not a candidate in this term" if cluster.traced_after(candidate, record["at_s"]) else ""


# Roles


@rule("Figure 4")
def role_transition_is_legal(state: TracedNode, record: TraceRecord, cluster: ClusterState) -> str:
    """Only a candidate becomes leader, and a leader can only become a follower."""
    return "" if record["role"] in NEXT_ROLES[state.role] else f"it was {state.role} before"


@rule("§5.2", TWO_LEADERS)
def candidates_vote_for_themselves(state: TracedNode, record: TraceRecord, cluster: ClusterState) -> str:
    """A candidate or leader has voted for itself in its term."""
    if record["role"] not in (CANDIDATE, LEADER) or state.voted_for == state.node:
        return ""
    return f"it has voted for {state.voted_for or 'nobody'} in this term"


@rule("§5.2", TWO_LEADERS)
def election_increments_term(state: TracedNode, record: TraceRecord, cluster: ClusterState) -> str:
    """To begin an election, a follower increments its current term."""
    again = record["role"] == CANDIDATE and state.last_candidate_term == record["term"]
    return "it was already a candidate in this term" if again else ""


@rule("§5.2, Election Safety", TWO_LEADERS)
def election_safety(state: TracedNode, record: TraceRecord, cluster: ClusterState) -> str:
    """At most one leader can be elected in a given term."""
    leader = cluster.leaders.get(record["term"], state.node)
    return f"{leader} leads in this term" if record["role"] == LEADER and leader != state.node else ""


@rule("§5.2", TWO_LEADERS)
def election_requires_majority(state: TracedNode, record: TraceRecord, cluster: ClusterState) -> str:
    """A leader has the votes of a majority. A voter whose trace ends before the election counts as a yes."""
    if record["role"] != LEADER or state.configuration is None:
        return ""
    voters = state.configuration.voters
    votes = cluster.votes.get((record["term"], state.node), set())
    withheld = {voter for voter in voters - votes if cluster.traced_after(voter, record["at_s"])}
    if len(voters - withheld) >= state.configuration.majority:
        return ""
    return f"of the voters {_names(voters)} only {_names(voters & votes)} voted for it"


@rule("thesis 4.2.2", TWO_MAJORITIES)
def leader_is_voter(state: TracedNode, record: TraceRecord, cluster: ClusterState) -> str:
    """A non-voter may be elected only while its removal is uncommitted."""
    known = state.configuration
    if record["role"] != LEADER or known is None or state.node in known.voters or known.index > state.commit_index:
        return ""
    return f"it is not a voter in the configuration at {known.index}, which is committed"


@rule("thesis 6.4.1", STALE_READS)
def only_leader_holds_lease(state: TracedNode, record: TraceRecord, cluster: ClusterState) -> str:
    return "" if state.leads else "it does not lead in this term"


@rule("thesis 3.10")
def only_leader_transfers(state: TracedNode, record: TraceRecord, cluster: ClusterState) -> str:
    """Only the leader of a term may transfer leadership."""
    return "" if state.last_leader_term == record["term"] else "it has not led in this term"


# Commits


@rule("Figure 2, volatile state")
def commit_index_is_monotonic(state: TracedNode, record: TraceRecord, cluster: ClusterState) -> str:
    """commitIndex increases monotonically."""
    return f"it had committed up to {state.commit_index}" if record["commit_index"] < state.commit_index else ""


@rule("§5.3")
def no_entry_from_future_term(state: TracedNode, record: TraceRecord, cluster: ClusterState) -> str:
    """An entry's term is at most the node's current term."""
    return "the entry is from a later term" if record["entry_term"] > record["term"] else ""


@rule("§5.4.2, Figure 8", LOST_WRITE)
def leader_commits_current_term(state: TracedNode, record: TraceRecord, cluster: ClusterState) -> str:
    """A leader commits only entries of its own term by counting replicas."""
    from_other_term = state.leads and record["entry_term"] != record["term"]
    return "that entry is from an earlier term, so counting its replicas is unsafe" if from_other_term else ""


@rule("Figure 2, AppendEntries step 5", DIVERGENCE)
def follower_commit_trails_leader(state: TracedNode, record: TraceRecord, cluster: ClusterState) -> str:
    """A follower's commit index never exceeds its leader's."""
    if state.leads:
        return ""
    leader = cluster.leaders.get(record["term"])
    leader_commit = cluster.leader_commits.get(record["term"], 0)
    if leader is None or record["commit_index"] <= leader_commit or not cluster.traced_after(leader, record["at_s"]):
        return ""
    return f"{leader}, which leads in this term, had committed only up to {leader_commit}"


@rule("§5.4.3, State Machine Safety, Leader Completeness", DIVERGENCE)
def committed_entries_agree(state: TracedNode, record: TraceRecord, cluster: ClusterState) -> str:
    """All committed entries form one log whose terms never decrease.

    So each index has one term, and a leader's entries follow everything committed in earlier terms.
    """
    index = record["commit_index"]
    term = record["entry_term"]
    first, last = cluster.spans.get(term, (math.inf, -math.inf))
    if first <= index <= last:
        return ""
    for other, (lowest, highest) in cluster.spans.items():
        if (other < term and index <= highest) or (other > term and index >= lowest):
            return (
                f"its entry {index} is of term {term}, and entries {lowest} to {highest} of term {other} are committed"
            )
    return ""


# The state machine and its snapshots


@rule("§5.3", DIVERGENCE)
def applies_only_committed(state: TracedNode, record: TraceRecord, cluster: ClusterState) -> str:
    """lastApplied never exceeds commitIndex, except that a starting node applies its snapshot without a commit."""
    beyond = record["index"] > state.commit_index > 0
    return f"it has committed only up to {state.commit_index}" if beyond else ""


@rule("Figure 2, volatile state", DIVERGENCE)
def last_applied_is_monotonic(state: TracedNode, record: TraceRecord, cluster: ClusterState) -> str:
    """lastApplied increases monotonically."""
    return f"it had applied up to {state.applied}" if record["index"] < state.applied else ""


@rule("§5.4.3, State Machine Safety", DIVERGENCE)
def state_machine_safety(state: TracedNode, record: TraceRecord, cluster: ClusterState) -> str:
    """Nodes that have applied the log up to the same index have the same digest, which chains all those entries."""
    node, digest = cluster.digests.get(record["index"], (state.node, record["digest"]))
    return f"{node} had applied a different log up to there" if digest != record["digest"] else ""


@rule("§7", DIVERGENCE)
def snapshots_only_applied(state: TracedNode, record: TraceRecord, cluster: ClusterState) -> str:
    return f"it has applied only up to {state.applied}" if record["index"] > state.applied else ""


@rule("§7")
def snapshot_index_is_monotonic(state: TracedNode, record: TraceRecord, cluster: ClusterState) -> str:
    return f"it had a snapshot at index {state.snapshot}" if record["index"] < state.snapshot else ""


@rule("Figure 13, step 6", LOST_WRITE)
def old_snapshots_are_not_installed(state: TracedNode, record: TraceRecord, cluster: ClusterState) -> str:
    """Installing a snapshot behind the commit index would discard committed entries."""
    return f"it had committed up to {state.commit_index}" if record["index"] < state.commit_index else ""


# Membership


@rule("§5.3, Leader Append-Only", LOST_WRITE)
def leader_append_only(state: TracedNode, record: TraceRecord, cluster: ClusterState) -> str:
    """A leader never takes a configuration out of its log."""
    known = state.configuration
    if not state.leads or known is None or record["index"] > known.index:
        return ""
    return f"it leads, and its log has a configuration at {known.index}"


@rule("thesis 4.1", TWO_MAJORITIES)
def single_server_change(state: TracedNode, record: TraceRecord, cluster: ClusterState) -> str:
    """A leader adds or removes one voter, so that any two majorities share a member."""
    if not state.leads or state.configuration is None:
        return ""
    changed = state.configuration.voters.symmetric_difference(record["voters"])
    return f"this adds or removes {_names(changed)} at once" if len(changed) > 1 else ""


@rule("thesis 4.1", TWO_MAJORITIES)
def one_config_change_at_a_time(state: TracedNode, record: TraceRecord, cluster: ClusterState) -> str:
    """A leader starts a membership change only after the previous one is committed."""
    known = state.configuration
    if not state.leads or known is None or known.index <= state.commit_index:
        return ""
    return f"the previous change, at entry {known.index}, was not committed yet"


@rule("thesis 4.1, as corrected in 2015", TWO_MAJORITIES)
def config_change_needs_commit_in_term(state: TracedNode, record: TraceRecord, cluster: ClusterState) -> str:
    """A leader starts a membership change only after committing an entry of its own term."""
    early = state.leads and state.commit_term != state.term
    return "it had not committed anything in this term yet" if early else ""


@rule("thesis 4.1, State Machine Safety", TWO_MAJORITIES)
def configurations_agree(state: TracedNode, record: TraceRecord, cluster: ClusterState) -> str:
    """All nodes have the same committed configuration at the same index."""
    current = configuration_after(state, record)
    if current is None or current.index > record.get("commit_index", state.commit_index):
        return ""
    known = cluster.configurations.get(current.index, current)
    if current == known:
        return ""
    return f"entry {known.index} lists the voters {_names(current.voters)} here, but {_names(known.voters)} elsewhere"


RULES: Mapping[str, tuple[Rule, ...]] = {
    "start": (term_is_persistent, vote_is_persistent, log_is_persistent),
    "term": (term_increases,),
    "vote": (acts_in_current_term, one_vote_per_term, vote_requires_candidate),
    "role": (
        acts_in_current_term,
        role_transition_is_legal,
        election_increments_term,
        candidates_vote_for_themselves,
        election_safety,
        election_requires_majority,
        leader_is_voter,
    ),
    "lease": (acts_in_current_term, only_leader_holds_lease),
    "transfer": (acts_in_current_term, only_leader_transfers),
    "commit": (
        acts_in_current_term,
        commit_index_is_monotonic,
        no_entry_from_future_term,
        leader_commits_current_term,
        committed_entries_agree,
        follower_commit_trails_leader,
        configurations_agree,
    ),
    "applied": (acts_in_current_term, applies_only_committed, last_applied_is_monotonic, state_machine_safety),
    "membership": (
        acts_in_current_term,
        leader_append_only,
        one_config_change_at_a_time,
        config_change_needs_commit_in_term,
        single_server_change,
        configurations_agree,
    ),
    "snapshot_taken": (acts_in_current_term, snapshots_only_applied, snapshot_index_is_monotonic),
    "snapshot_installed": (acts_in_current_term, old_snapshots_are_not_installed, snapshot_index_is_monotonic),
}
"""The rules for each trace event. Unlisted events are always legal, even `stop`, which is traced out of order."""
BY_NAME: Mapping[str, Rule] = {rule.name: rule for rules in RULES.values() for rule in rules}
