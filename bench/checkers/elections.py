"""Checks of leadership, based on the nodes' traces and their shared clock."""

from __future__ import annotations

import itertools
import math
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from bench.checkers.clocks import assumes_bounded_drift
from bench.checkers.interference import assumes_no_bench_failure
from bench.checkers.stable_storage import assumes_stable_storage
from bench.core.evidence import STATUS, Evidence, Record
from bench.core.phrases import counted
from bench.core.verdict import Finding, Verdict


@dataclass(frozen=True, order=True)
class Leadership:
    """An interval in which a node reported itself leader. `until_s` is exclusive."""

    since_s: float
    until_s: float
    node: str
    term: int

    def __str__(self) -> str:
        return f"{self.node} in term {self.term} from {self.since_s:.4f} to {self.until_s:.4f}"


@assumes_stable_storage
@assumes_bounded_drift
def one_leader_at_a_time(evidence: Evidence) -> Finding:
    """Check that two nodes never report themselves leader at once: `sum(konsul_raft_is_leader) <= 1`."""
    # A lease starts with the vote requests, so a slow candidate can win with an expired lease and never lead.
    periods = sorted(period for period in leaderships(evidence) if period.since_s < period.until_s)
    for earlier, later in itertools.pairwise(periods):
        # The list is sorted by start, so it is enough to compare neighbours.
        if later.since_s < earlier.until_s and later.node != earlier.node:
            # The later leadership may end first.
            overlap_s = min(earlier.until_s, later.until_s) - later.since_s
            lasted = f"for {1000 * overlap_s:.0f} ms" if math.isfinite(overlap_s) else "until the end"
            reason = f"two leaders at once {lasted}: {earlier}; {later}"
            nodes, terms = (later.node, earlier.node), (later.term, earlier.term)
            return Finding("one_leader_at_a_time", Verdict.INVALID, reason, later.since_s, nodes=nodes, terms=terms)
    return _valid_if_leader_seen(
        "one_leader_at_a_time", len(periods), f"{counted(len(periods), 'leadership')}, no two at once"
    )


@assumes_no_bench_failure
def leadership_transfer_is_prompt(evidence: Evidence) -> Finding:
    """Check that the target of each transfer leads the next term without an election timeout (thesis 3.10).

    A pre-vote by the target shows that it waited for a timeout.
    """
    periods = sorted(leaderships(evidence))
    transfers = [(node, record) for node, trace in evidence.traces.items() for record in trace if _is_transfer(record)]
    for node, record in transfers:
        successor = next((period for period in periods if period.term > record["term"]), None)
        reason = f"{node} handed over to {record['to']} at {record['at_s']:.4f}, "
        if successor is None or (successor.node, successor.term) != (record["to"], record["term"] + 1):
            reason += f"but the next leader was {successor or 'never elected'}"
        elif _started_pre_vote(evidence.traces[successor.node], record["at_s"], successor.since_s):
            reason += "which campaigned only after a timeout"
        else:
            continue
        nodes, terms = (node, record["to"]), (record["term"], record["term"] + 1)
        return Finding("leadership_transfer_is_prompt", Verdict.INVALID, reason, nodes=nodes, terms=terms)
    if not transfers:
        return Finding(
            "leadership_transfer_is_prompt", Verdict.UNKNOWN, "no leader handed over, so nothing was checked"
        )
    return Finding(
        "leadership_transfer_is_prompt",
        Verdict.VALID,
        f"{counted(len(transfers), 'transfer')}, and the successor led at once",
    )


@assumes_bounded_drift
def no_disruptive_elections(evidence: Evidence) -> Finding:
    """Check that no higher term deposed a leader while its lease was valid (thesis 4.2.3, 9.6).

    A valid lease means that a majority follows the leader, so partitioned or removed nodes must not disrupt it. A
    leader whose lease has expired may be replaced.
    """
    check = "no_disruptive_elections"
    causes = Counter[str]()
    for node, trace in evidence.traces.items():
        for end in _step_downs(trace):
            cause = end.get("cause")
            if cause is None:
                return Finding(check, Verdict.UNKNOWN, f"{node}'s trace does not record why it stepped down")
            if cause == "higher term":
                by, term, at_s = end["by"], end["term"], end["at_s"]
                reason = f"{by} deposed {node} with term {term} at {at_s:.4f}, while a majority followed it"
                return Finding(check, Verdict.INVALID, reason, at_s, nodes=(node, by), terms=(term,))
            causes[cause] += 1
    ended = "".join(f", {count} ended by {cause}" for cause, count in sorted(causes.items()))
    elections = sum(map(_count_elections_won, evidence.traces.values()))
    return _valid_if_leader_seen(check, elections, f"{counted(elections, 'leadership')}, none disrupted{ended}")


def _count_elections_won(trace: Iterable[Record]) -> int:
    return sum(record["event"] == "role" and record["role"] == "Leader" for record in trace)


def _step_downs(trace: Iterable[Record]) -> Iterator[Record]:
    """Yield the records in which a leader steps down. A crash does not count."""
    transitions = (record for record in trace if record["event"] in ("role", "start"))
    for previous, current in itertools.pairwise(transitions):
        if previous.get("role") == "Leader" and current["event"] == "role":
            yield current


def _is_transfer(record: Record) -> bool:
    return bool(record["event"] == "transfer")


def _started_pre_vote(trace: Iterable[Record], since_s: float, until_s: float) -> bool:
    roles = [record for record in trace if record["event"] == "role" and since_s <= record["at_s"] <= until_s]
    return any(record["role"] == "PreCandidate" for record in roles)


def leaderships(evidence: Evidence) -> Iterator[Leadership]:
    """Yield every leadership in the traces.

    A leadership starts with its first lease, because a new leader may have to wait for its predecessor's to expire.
    It ends when its last lease expires, unless the trace or the timeline shows an earlier end: a leader that hangs
    or is killed cannot record that it stepped down.
    """
    for node, trace in evidence.traces.items():
        kills = [record["at_s"] for record in evidence.timeline if record["event"] == "kill" and record["node"] == node]
        for start, records in _leadership_records(trace):
            ends = [record["at_s"] for record in records if record["event"] != "lease"]
            ends += [_leased_until(start, records), *(at_s for at_s in kills if at_s >= start["at_s"])]
            began_s = next((record["at_s"] for record in records if record["event"] == "lease"), start["at_s"])
            yield Leadership(began_s, min(ends), node, start["term"])


def reported_leaderships(timeline: Iterable[Record]) -> Iterator[Leadership]:
    """Yield the leaderships in polled statuses, each from a node's first to its last report as leader of a term."""
    periods: dict[tuple[str, int], Leadership] = {}
    for record in timeline:
        if record["event"] == STATUS and record["role"] == "Leader":
            key = record["node"], record["term"]
            since_s = periods[key].since_s if key in periods else record["at_s"]
            periods[key] = Leadership(since_s, max(since_s, record["since_s"]), *key)
    yield from periods.values()


def _leadership_records(trace: Iterable[Record]) -> Iterator[tuple[Record, list[Record]]]:
    """Yield the first record of each leadership, with its lease records and its end record, if any."""
    start: Record | None = None
    records: list[Record] = []
    for record in trace:
        if record["event"] not in ("role", "start", "stop", "lease"):
            continue
        records.append(record)
        if record["event"] == "lease":
            continue
        if start is not None:
            yield start, records
        start, records = (record if record.get("role") == "Leader" else None), []
    if start is not None:
        yield start, records


def _leased_until(start: Record, records: Iterable[Record]) -> float:
    """Return when the last lease expires. A leadership without a lease ends as soon as it starts."""
    leases = [record["until_s"] for record in records if record["event"] == "lease"]
    if not leases:
        return float(start["at_s"])
    return math.inf if leases[-1] is None else float(leases[-1])


def _valid_if_leader_seen(check: str, count: int, reason: str) -> Finding:
    if not count:
        return Finding(check, Verdict.UNKNOWN, "no trace shows a leader, so nothing was checked")
    return Finding(check, Verdict.VALID, reason)
