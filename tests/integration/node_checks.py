"""Checks of two properties that only the bundled node claims. A test names them in its marker's `checks`."""

import itertools
from collections import Counter
from collections.abc import Iterable, Iterator

from bench.checkers.traces.clocks import drift_bounded_until_s
from bench.checkers.traces.leaderships import leaderships, passed_within_drift
from bench.core.evidence import TraceRecord
from faults.phrases import counted
from raft_bench.api import CheckResult, Evidence, Verdict


def leadership_transfer_is_prompt(evidence: Evidence) -> CheckResult:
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
        return CheckResult(check, Verdict.INVALID, reason, nodes=nodes, terms=terms)
    if not transfers:
        return CheckResult(check, Verdict.UNKNOWN, "no leader handed over, so nothing was checked")
    return CheckResult(check, Verdict.VALID, f"{counted(len(transfers), 'transfer')}, and the successor led at once")


def no_disruptive_elections(evidence: Evidence) -> CheckResult:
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
                return CheckResult(check, Verdict.UNKNOWN, f"{node}'s trace does not record why it stepped down")
            if cause == "higher term" and end["at_s"] < bounded_s:
                by = end["by"]
                term = end["term"]
                at_s = end["at_s"]
                reason = f"{by} deposed {node} with term {term} at {at_s:.4f}, while a majority followed it"
                return CheckResult(check, Verdict.INVALID, reason, at_s, nodes=(node, by), terms=(term,))
            causes[cause] += 1
    ended = "".join(f", {count} ended by {cause}" for cause, count in sorted(causes.items()))
    elections = len(list(leaderships(evidence)))
    return passed_within_drift(
        check, elections, f"{counted(elections, 'leadership')}, none disrupted{ended}", bounded_s
    )


def _step_downs(trace: Iterable[TraceRecord]) -> Iterator[TraceRecord]:
    """Yield the records in which a leader steps down. A crash does not count."""
    transitions = (record for record in trace if record["event"] in ("role", "start"))
    for previous, current in itertools.pairwise(transitions):
        if previous.get("role") == "Leader" and current["event"] == "role":
            yield current


def _started_pre_vote(trace: Iterable[TraceRecord], since_s: float, until_s: float) -> bool:
    roles = [record for record in trace if record["event"] == "role" and since_s <= record["at_s"] <= until_s]
    return any(record["role"] == "PreCandidate" for record in roles)
