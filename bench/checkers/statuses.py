"""Checks of the node statuses that the bench polls (`Status` in the timeline). They need no traces.

A live poll takes time, unlike a simulated one. So leaders A and B provably overlap only if A reports leading the same
term before and after B's poll. A then led throughout, since a deposed leader never regains its term (Raft §5.2).

Some systems do not always report their term. Unknown terms are not compared.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator, Sequence

from bench.checkers.assumptions import assumes
from bench.checkers.clocks import drift_bounded_until_s
from bench.checkers.leaderships import reported_leaderships
from bench.core.evidence import Evidence
from bench.core.faults import Assumption
from bench.core.phrases import counted, in_term
from bench.core.timeline import FileDamaged, Record, StateDigest, Status
from bench.core.verdict import Finding, Verdict

CHECK = "statuses_are_consistent"


@assumes(Assumption.STABLE_STORAGE)
def statuses_are_consistent(evidence: Evidence) -> Finding:
    """Check that digests match at each index, terms never decrease, and no term or instant has two leaders."""
    statuses = list(evidence.records(Status))
    until_s = drift_bounded_until_s(evidence)
    with_safe_leases = [record for record in statuses if evidence.leases and record.at_s < until_s]
    digests: list[tuple[int, Status | StateDigest]] = [
        (record.applied_index, record) for record in statuses if record.digest
    ]
    digests += [(record.index, record) for record in evidence.records(StateDigest)]
    violations = (
        _digests_agree(digests),
        _one_leader_per_term(statuses),
        _terms_never_decrease(evidence.timeline),
        _one_leader_at_a_time(with_safe_leases),
    )
    for violation in itertools.chain(*violations):
        return violation
    if not statuses:
        return Finding(CHECK, Verdict.VALID, "no node status was polled")
    return Finding(CHECK, Verdict.VALID, f"{counted(len(statuses), 'status report')}, all consistent")


def _violation(reason: str, record: Status | StateDigest, *others: str, indexes: tuple[int, ...] = ()) -> Finding:
    """Return the finding for a status that contradicts an earlier one, of the same node or of `others`."""
    nodes, terms = (record.node, *others), (record.term,) if isinstance(record, Status) and record.term else ()
    return Finding(CHECK, Verdict.INVALID, reason, record.at_s, nodes=nodes, terms=terms, indexes=indexes)


def _digests_agree(digests: Sequence[tuple[int, Status | StateDigest]]) -> Iterator[Finding]:
    """Check State Machine Safety (Raft §5.4.3) by comparing log or state digests at the same applied index."""
    first: dict[int, Status | StateDigest] = {}
    for index, record in digests:
        other = first.setdefault(index, record)
        if other.digest != record.digest:
            nodes = f"{other.node} at {other.at_s:.4f} and {record.node} at {record.at_s:.4f}"
            reason = f"up to index {index}, {nodes} had applied different logs"
            yield _violation(reason, record, other.node, indexes=(index,))


def _one_leader_per_term(statuses: Sequence[Status]) -> Iterator[Finding]:
    """Check Election Safety (Raft §5.2)."""
    leader: dict[int | None, str] = {}
    for record in _with_a_term(statuses):
        if record.role == "Leader" and leader.setdefault(record.term, record.node) != record.node:
            reason = f"in term {record.term} {leader[record.term]} and {record.node} both reported being leader"
            yield _violation(reason, record, leader[record.term])


def _terms_never_decrease(timeline: Iterable[Record]) -> Iterator[Finding]:
    """Check that terms never decrease: a node persists its term before reporting it (Raft, Figure 2)."""
    last: dict[str, Status] = {}
    for record in timeline:
        if isinstance(record, FileDamaged):  # The term may have been at the lost end of the file.
            last.pop(record.node, None)
        if not isinstance(record, Status) or record.term is None:
            continue
        previous = last.get(record.node, record)
        if (record.term or 0) < (previous.term or 0):
            earlier = f"reported at {previous.at_s:.4f} that it was in term {previous.term}"
            yield _violation(f"{record.node} {earlier}, and then in term {record.term}", record)
        last[record.node] = record


def _with_a_term(statuses: Iterable[Status]) -> Iterator[Status]:
    return (record for record in statuses if record.term is not None)


def _one_leader_at_a_time(statuses: Sequence[Status]) -> Iterator[Finding]:
    """Check `sum(konsul_raft_is_leader) <= 1`, which the leader's lease guarantees (thesis 6.4.1)."""
    # Without a term, a node that led twice looks as if it had led all the time in between.
    leaderships = list(reported_leaderships(_with_a_term(statuses)))
    for record in statuses:
        for other in leaderships if record.role == "Leader" else ():
            if other.node != record.node and other.since_s <= record.since_s and record.at_s <= other.until_s:
                reason = f"{record.node} reported being leader{in_term(record.term)}, while {other.node} led"
                yield _violation(f"{reason}{in_term(other.term)}", record, other.node)
