"""The white-box check that replays the nodes' traces against `bench.checkers.traces.rules`.

It checks every transition, so it finds a node's first wrong step even before clients can see a violation.
"""

import heapq
import itertools
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace

from bench.checkers.traces.rules import RULES, Rule, election_requires_majority
from bench.checkers.traces.state import LEADER, ClusterState, TracedNode, advance
from bench.core.evidence import Evidence, TraceRecord
from bench.core.text.events import phrase, raw
from bench.core.timeline import FaultBegan, FileDamaged
from bench.core.verdict import CheckResult, Verdict
from faults.kinds import KINDS, ClockDrift, DamagedFile
from faults.phrases import counted

CHECK = "traces_follow_raft"
ROUNDING_S = 1e-6
"""Tolerance for comparing times: a simulated node can restart with the same timestamp as its stop."""
MAX_CONTEXT = 6
"""A violation shows up to this many records from the node, and as many from the other nodes."""
FREQUENT_EVENTS = ("lease", "applied")
RELATED: Mapping[str, tuple[str, tuple[str, ...]]] = {
    "start": ("term", ("start", "role")),
    "term": ("term", ("vote", "role")),
    "vote": ("term", ("vote", "role")),
    "role": ("term", ("vote", "role")),
    "lease": ("term", ("role",)),
    "transfer": ("term", ("role",)),
    "commit": ("commit_index", ("commit",)),
    "applied": ("index", ("applied",)),
    "membership": ("index", ("membership",)),
    "snapshot_installed": ("index", ("snapshot_taken", "snapshot_installed")),
}
"""Selects other nodes' records to show with a violation: event -> (field that must match, events to show)."""
COMPARED_INDEXES: Mapping[str, Callable[[TracedNode, TraceRecord], tuple[int, ...]]] = {
    "log_is_persistent": lambda _, record: (record["last_index"], record["last_index"] + 1),
    "leader_is_voter": lambda state, _: (state.configuration.index,) if state.configuration else (),
    "one_config_change_at_a_time": lambda state, _: (state.configuration.index,) if state.configuration else (),
    "old_snapshots_are_not_installed": lambda state, _: (state.commit_index,),
    "commit_index_is_monotonic": lambda state, _: (state.commit_index,),
    "follower_commit_trails_leader": lambda _, record: (record["commit_index"] - 1,),
}
"""Extra log indexes to report with a violation, by rule."""
MergedTrace = list[tuple[str, TraceRecord]]


class TraceChecker:
    """A checker of the nodes' trace records against Raft's rules, one record at a time.

    `last_s` has the time up to which each node's trace is complete. Omit it to check records as they are written.
    """

    def __init__(self, last_s: Mapping[str, float] | None = None) -> None:
        self.cluster = ClusterState(last_s)
        self.states: dict[str, TracedNode] = {}

    def check(self, node: str, record: TraceRecord) -> CheckResult | None:
        """Return the record's first violation of a rule. If there is none, apply the record and return None."""
        state = self.states.get(node)
        if state is None:
            state = self.states[node] = TracedNode(node)
        for rule in RULES.get(record["event"], ()):
            if why_not := rule.why_not(state, record, self.cluster):
                return _violation(rule, why_not, state, record)
        advance(state, record, self.cluster)
        return None

    def lose_disk(self, node: str) -> None:
        """Discard the node's traced state, so that its next start may lack its term, vote and log."""
        self.states.pop(node, None)


def traces_follow_raft(evidence: Evidence) -> CheckResult:
    """Check that Raft allows every traced transition (Figures 2 and 4, thesis 4), and report the first violation."""
    for node, trace in evidence.traces.items():
        if trace and trace[0]["event"] != "start":
            return CheckResult(CHECK, Verdict.ERROR, f"the trace of {node} does not begin with its start")
    records = _merged(evidence.traces)
    fresh_starts = set(map(id, _starts_after_data_loss(evidence)))
    checker = TraceChecker(_last_record_times(evidence))
    for position, (node, record) in enumerate(records):
        if id(record) in fresh_starts:
            checker.lose_disk(node)
        if violation := checker.check(node, record):
            return replace(violation, details=tuple(_details(records, position)))
    if not any(record.get("role") == LEADER for _, record in records):
        return CheckResult(CHECK, Verdict.UNKNOWN, "no trace shows a leader, so little was checked")
    traced_nodes = [node for node, trace in evidence.traces.items() if trace]
    nodes = counted(len(traced_nodes), "node")
    return CheckResult(CHECK, Verdict.VALID, f"{counted(len(records), 'record')} of {nodes} follow Raft")


def _violation(rule: Rule, why_not: str, state: TracedNode, record: TraceRecord) -> CheckResult:
    indexes = tuple(record[field] for field in ("index", "commit_index") if field in record)
    if rule.name in COMPARED_INDEXES:
        indexes += COMPARED_INDEXES[rule.name](state, record)
    terms = tuple(record[field] for field in ("term", "entry_term") if field in record)
    reason = f"{state.node} {phrase(record)}, although {why_not} ({rule.name}: Raft {rule.paper})"
    result = CheckResult(CHECK, Verdict.INVALID, reason, record["at_s"], rule=rule.name)
    members = state.configuration
    electors = sorted(members.voters - {state.node}) if members and rule is election_requires_majority else []
    return replace(result, nodes=(state.node, *electors), terms=terms, indexes=indexes)


def _merged(traces: Mapping[str, tuple[TraceRecord, ...]]) -> MergedTrace:
    """Return (node, record) for all traces, in the order of the nodes' shared clock."""
    labelled = [zip(itertools.repeat(node), trace) for node, trace in traces.items()]
    # Unlike a sort, a merge keeps each node's order. A node backdates a lease expiry that it detects late.
    return list(heapq.merge(*labelled, key=lambda pair: pair[1]["at_s"]))


def _starts_after_data_loss(evidence: Evidence) -> Iterator[TraceRecord]:
    """Yield each start that follows a loss of persisted state. The checker then treats the node as new."""
    losses = [(damage.node, damage.at_s) for damage in evidence.records(FileDamaged)]
    for began in evidence.records(FaultBegan):
        # A `DamagedFile` may find nothing to damage, so it counts only through its `FileDamaged` record.
        if KINDS[began.fault.kind].damages_files and not isinstance(began.fault, DamagedFile):
            losses += [(str(node), began.at_s) for node in began.targets]
    for node, down_s in losses:
        starts = (record for record in evidence.traces.get(node, ()) if record["event"] == "start")
        if first := next((start for start in starts if start["at_s"] > down_s - ROUNDING_S), None):
            yield first


def _last_record_times(evidence: Evidence) -> Mapping[str, float]:
    """Return the time of each node's last record, or {} if a clock fault makes timestamps incomparable."""
    if any(isinstance(began.fault, ClockDrift) for began in evidence.records(FaultBegan)):
        return {}
    return {node: trace[-1]["at_s"] for node, trace in evidence.traces.items() if trace}


def _details(records: MergedTrace, position: int) -> Iterator[str]:
    """Yield report lines for the illegal `records[position]`: its node's last records, itself, and related ones."""
    node, illegal = records[position]
    own = [record for name, record in records[:position] if name == node and record["event"] not in FREQUENT_EVENTS]
    yield from (f"before: {_line(node, record)}" for record in own[-MAX_CONTEXT:])
    yield f"not allowed: {_line(node, illegal)}"
    field, events = RELATED.get(illegal["event"], ("", ()))
    others = [(name, record) for name, record in records if name != node and record["event"] in events]
    related = [f"others: {_line(name, record)}" for name, record in others if record.get(field) == illegal[field]]
    yield from related[:MAX_CONTEXT]


def _line(node: str, record: TraceRecord) -> str:
    return f"{record['at_s']:.4f} {node} {raw(record)}"
