"""Checks of the node statuses that the bench polls (`Status` in the timeline). They need no traces.

A live poll takes time, unlike a simulated one. So leaders A and B provably overlap only if A reports leading the same
term before and after B's poll. A then led throughout, since a deposed leader never regains its term (Raft §5.2).

Some systems do not always report their term. Unknown terms are not compared.
"""

import itertools
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

import msgspec

from bench.checkers.traces.clocks import drift_bounded_until_s
from bench.core.evidence import Evidence
from bench.core.operations import Join
from bench.core.timeline import FaultBegan, Record, Started, StateDigest, Status
from bench.core.verdict import Anomaly, CheckResult, Verdict, passed
from faults.kinds import KINDS
from faults.phrases import counted, in_term

CHECK = "statuses_are_consistent"
STALE_ROLE = "which is unproven: one of them had just led an earlier term, and may not have updated its role"


def statuses_are_consistent(evidence: Evidence) -> CheckResult:
    """Check that digests match at each index, terms never decrease, and no term or instant has two leaders."""
    reported_twice = next(_one_leader_per_term(list(evidence.records(Status))), None)
    if evidence.guarantees.get("role_and_term") != "atomic":
        evidence = replace(evidence, timeline=tuple(_without_stale_roles(evidence.timeline)))
    statuses = list(evidence.records(Status))
    digests: list[tuple[int, Status | StateDigest]] = [
        (record.applied_index, record) for record in statuses if record.digest
    ]
    digests += [(record.index, record) for record in evidence.records(StateDigest)]
    violations = itertools.chain(
        _digests_agree(digests),
        _one_leader_per_term(statuses),
        _terms_never_decrease(evidence),
        _one_leader_at_a_time(evidence),
    )
    if violation := next(violations, None):
        return violation
    indexes = {index for index, _ in digests}  # The first digest at an index is compared with nothing.
    counts = {"term": len(list(_with_a_term(statuses))), "digest": len(digests) - len(indexes)}
    compared = " and ".join(counted(count, noun) for noun, count in counts.items() if count)
    reason = f"{compared} compared"
    if reported_twice:
        reason += f"; {reported_twice.reason}, {STALE_ROLE}"
    return passed(CHECK, sum(counts.values()), reason, "no polled status has a term or a digest")


def _without_stale_roles(timeline: Iterable[Record]) -> Iterator[Record]:
    """Yield the timeline, with the role "Unknown" where a node reports Leader in a later term than it won.

    A deposed leader may store its successor's term before it updates its role.
    """
    first_terms: dict[str, int] = {}  # The term in which each leader began its present leadership.
    for record in timeline:
        if isinstance(record, Started) or (isinstance(record, Status) and record.role != "Leader"):
            first_terms.pop(record.node, None)
        elif isinstance(record, Status) and record.term:
            first_term = first_terms.setdefault(record.node, record.term)
            if first_term < record.term:
                record = msgspec.structs.replace(record, role="Unknown")
        yield record


def _violation(reason: str, record: Status | StateDigest, *others: str, indexes: tuple[int, ...] = ()) -> CheckResult:
    nodes = (record.node, *others)
    terms = (record.term,) if isinstance(record, Status) and record.term else ()
    return CheckResult(CHECK, Verdict.INVALID, reason, record.at_s, nodes=nodes, terms=terms, indexes=indexes)


def _digests_agree(digests: Sequence[tuple[int, Status | StateDigest]]) -> Iterator[CheckResult]:
    """Yield a violation of State Machine Safety (Raft §5.4.3) wherever two state hashes differ at one applied index."""
    first: dict[int, Status | StateDigest] = {}
    for index, record in digests:
        other = first.setdefault(index, record)
        if other.digest != record.digest:
            nodes = f"{other.node} at {other.at_s:.4f} and {record.node} at {record.at_s:.4f}"
            reason = f"up to index {index}, {nodes} had applied different logs"
            for third_index, third in digests:
                is_third_node = third_index == index and third.node not in (record.node, other.node)
                if is_third_node and third.digest in (record.digest, other.digest):
                    agreeing = other if third.digest == other.digest else record
                    reason += f"; {third.node} agrees with {agreeing.node}"
                    break
            yield _violation(reason, record, other.node, indexes=(index,)).named(Anomaly.DIVERGED_REPLICAS)


def _one_leader_per_term(statuses: Sequence[Status]) -> Iterator[CheckResult]:
    """Yield a violation of Election Safety (Raft §5.2) for each status of a second leader in a term."""
    leaders: dict[int | None, str] = {}
    for record in _with_a_term(statuses):
        if record.role != "Leader":
            continue
        first = leaders.setdefault(record.term, record.node)
        if first != record.node:
            reason = f"in term {record.term} {first} and {record.node} both reported being leader"
            yield _violation(reason, record, first).named(Anomaly.TWO_LEADERS)


def _terms_never_decrease(evidence: Evidence) -> Iterator[CheckResult]:
    """Yield a violation for each status with a lower term than its node had reported before (Raft, Figure 2).

    A restart must keep the terms in which the node has led, or all that it has reported if the system claims that. A
    node that has lost its data starts anew.
    """
    persists_all = evidence.guarantees.get("persisted_terms") == "all"
    highest: dict[str, Status] = {}
    persisted: dict[str, Status] = {}
    joins: list[tuple[str, float]] = []  # The node and the time of each request to join that no start has followed yet.
    if evidence.guarantees.get("removed_nodes") != "keep-running":  # A node may join only with an empty disk.
        joins = [(op.request.node, op.invoked_s) for op in evidence.history if isinstance(op.request, Join)]
    has_lost_data = set[object]()
    for record in evidence.timeline:
        if isinstance(record, FaultBegan) and KINDS[record.fault.kind].damages_files:
            has_lost_data.update(record.targets)
        elif isinstance(record, Started):
            node = record.node
            own_joins = [(joiner, sent_s) for joiner, sent_s in joins if joiner == node and sent_s <= record.at_s]
            joins = [join for join in joins if join not in own_joins]
            if node in has_lost_data or own_joins:
                persisted.pop(node, None)
            has_lost_data.discard(node)
            highest.pop(node, None)
        elif isinstance(record, Status) and record.term is not None:
            previous = highest.get(record.node) or persisted.get(record.node, record)
            if record.term >= (previous.term or 0):
                highest[record.node] = record
                if persists_all or record.role == "Leader":
                    persisted[record.node] = record
            elif previous.at_s <= record.since_s:  # Concurrent polls can overtake each other.
                earlier = f"reported at {previous.at_s:.4f} that it was in term {previous.term}"
                reason = f"{record.node} {earlier}, and then in term {record.term}"
                yield _violation(reason, record).named(Anomaly.DECREASING_TERM)


def _with_a_term(statuses: Iterable[Status]) -> Iterator[Status]:
    return (record for record in statuses if record.term is not None)


def _one_leader_at_a_time(evidence: Evidence) -> Iterator[CheckResult]:
    """Yield a violation for each overlap of two leaderships, if the system claims there is none (thesis 6.4.1)."""
    if evidence.guarantees.get("leaders") != "one-at-a-time":
        return
    until_s = drift_bounded_until_s(evidence)
    reports = [record for record in evidence.records(Status) if record.role == "Leader" and record.at_s < until_s]
    leaderships: dict[tuple[str, int | None], list[Status]] = defaultdict(list)
    # Without a term, a node that led twice looks as if it had led all the time in between.
    for record in _with_a_term(reports):
        leaderships[record.node, record.term].append(record)
    for record in reports:
        for (node, term), polls in leaderships.items():
            led_since_s = polls[0].at_s
            led_until_s = max(led_since_s, polls[-1].since_s)
            if node != record.node and led_since_s <= record.since_s and record.at_s <= led_until_s:
                reason = f"{record.node} reported being leader{in_term(record.term)}, while {node} led{in_term(term)}"
                yield _violation(reason, record, node).named(Anomaly.TWO_LEADERS)
