"""Checks of leadership, based on the nodes' traces and their shared clock."""

import itertools
import math
from collections import Counter
from collections.abc import Iterable, Iterator

from bench.checkers.traces.clocks import drift_bounded_until_s
from bench.checkers.traces.leaderships import leaderships
from bench.core.evidence import Evidence, TraceRecord
from bench.core.verdict import Finding, Verdict
from faults.phrases import counted

OVERLAP = "any overlap matters: a leader with a lease serves reads by itself, and can miss the other leader's writes"


def one_leader_at_a_time(evidence: Evidence) -> Finding:
    """Check that two nodes never report themselves leader at once, even in different terms."""
    check = "one_leader_at_a_time"
    bounded_s = drift_bounded_until_s(evidence)
    # A lease starts with the vote requests, so a slow candidate can win with an expired lease and never lead.
    periods = sorted(period for period in leaderships(evidence) if period.since_s < period.until_s)
    for earlier, later in itertools.pairwise(periods):
        # The list is sorted by start, so it is enough to compare neighbours.
        if later.since_s < min(earlier.until_s, bounded_s) and later.node != earlier.node:
            # The later leadership may end first.
            overlap_s = min(earlier.until_s, later.until_s) - later.since_s
            reason = f"two leaders at once {_duration(overlap_s)}: {earlier}; {later}"
            nodes = (later.node, earlier.node)
            terms = (later.term, earlier.term)
            return Finding(check, Verdict.INVALID, reason, later.since_s, nodes=nodes, terms=terms, notes=(OVERLAP,))
    return _passed(check, len(periods), f"{counted(len(periods), 'leadership')}, no two at once", bounded_s)


def _duration(overlap_s: float) -> str:
    if math.isinf(overlap_s):
        return "until the end"
    return "for less than 1 ms" if overlap_s < 0.001 else f"for {1000 * overlap_s:.0f} ms"


def leadership_transfer_is_prompt(evidence: Evidence) -> Finding:
    """Check that the target of each transfer leads the next term without an election timeout (thesis 3.10).

    A pre-vote by the target shows that it waited for a timeout.
    """
    check = "leadership_transfer_is_prompt"
    periods = sorted(leaderships(evidence))
    transfers = [
        (node, record) for node, trace in evidence.traces.items() for record in trace if record["event"] == "transfer"
    ]
    for node, record in transfers:
        successor = next((period for period in periods if period.term > record["term"]), None)
        reason = f"{node} handed over to {record['to']} at {record['at_s']:.4f}, "
        if successor is None or (successor.node, successor.term) != (record["to"], record["term"] + 1):
            reason += f"but the next leader was {successor or 'never elected'}"
        elif _started_pre_vote(evidence.traces[successor.node], record["at_s"], successor.since_s):
            reason += "which campaigned only after a timeout"
        else:
            continue
        nodes = (node, record["to"])
        terms = (record["term"], record["term"] + 1)
        return Finding(check, Verdict.INVALID, reason, nodes=nodes, terms=terms)
    if not transfers:
        return Finding(check, Verdict.UNKNOWN, "no leader handed over, so nothing was checked")
    return Finding(check, Verdict.VALID, f"{counted(len(transfers), 'transfer')}, and the successor led at once")


def no_disruptive_elections(evidence: Evidence) -> Finding:
    """Check that no higher term deposed a leader while its lease was valid (thesis 4.2.3, 9.6).

    A valid lease means that a majority follows the leader, so partitioned or removed nodes must not disrupt it. A
    leader whose lease has expired may be replaced.
    """
    check = "no_disruptive_elections"
    causes = Counter[str]()
    bounded_s = drift_bounded_until_s(evidence)
    for node, trace in evidence.traces.items():
        for end in _step_downs(trace):
            cause = end.get("cause")
            if cause is None:
                return Finding(check, Verdict.UNKNOWN, f"{node}'s trace does not record why it stepped down")
            if cause == "higher term" and end["at_s"] < bounded_s:
                by = end["by"]
                term = end["term"]
                at_s = end["at_s"]
                reason = f"{by} deposed {node} with term {term} at {at_s:.4f}, while a majority followed it"
                return Finding(check, Verdict.INVALID, reason, at_s, nodes=(node, by), terms=(term,))
            causes[cause] += 1
    ended = "".join(f", {count} ended by {cause}" for cause, count in sorted(causes.items()))
    elections = len(list(leaderships(evidence)))
    return _passed(check, elections, f"{counted(elections, 'leadership')}, none disrupted{ended}", bounded_s)


def _step_downs(trace: Iterable[TraceRecord]) -> Iterator[TraceRecord]:
    """Yield the records in which a leader steps down. A crash does not count."""
    transitions = (record for record in trace if record["event"] in ("role", "start"))
    for previous, current in itertools.pairwise(transitions):
        if previous.get("role") == "Leader" and current["event"] == "role":
            yield current


def _started_pre_vote(trace: Iterable[TraceRecord], since_s: float, until_s: float) -> bool:
    roles = [record for record in trace if record["event"] == "role" and since_s <= record["at_s"] <= until_s]
    return any(record["role"] == "PreCandidate" for record in roles)


def _passed(check: str, count: int, reason: str, bounded_s: float) -> Finding:
    if math.isfinite(bounded_s):
        return Finding(check, Verdict.SKIPPED, f"from {bounded_s:.4f} clocks drifted more than leases tolerate")
    if not count:
        return Finding(check, Verdict.UNKNOWN, "no trace shows a leader, so nothing was checked")
    return Finding(check, Verdict.VALID, reason)
