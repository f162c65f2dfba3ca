"""Whether the bench itself did something to the cluster that nobody had asked for, or failed in what it provides."""

from __future__ import annotations

import functools
from collections.abc import Callable
from dataclasses import replace

from bench.checkers.fault_coverage import gone_past
from bench.core.evidence import FAILURE, PORT_TAKEN, Evidence
from bench.core.verdict import Finding, Verdict
from faults.links import RESTARTED

CHECK = "no_bench_failure"


def no_bench_failure(evidence: Evidence) -> Finding:
    """UNKNOWN where it did: whatever the cluster did not do in time after that, the bench may have been the cause."""
    for record in evidence.timeline:
        if record["event"] == RESTARTED:
            what = f"at {record['at_s']:.4f} the bench had to start Toxiproxy again ({record['detail']})"
            reason = f"{what}: every connection broke, and a leader may have fallen"
            return Finding(CHECK, Verdict.UNKNOWN, reason)
        if record["event"] == FAILURE:
            return Finding(CHECK, Verdict.UNKNOWN, f"at {record['at_s']:.4f} {record['detail']}")
    return _port_taken(evidence) or Finding(
        CHECK, Verdict.VALID, "nothing was done to the cluster but what was asked for"
    )


def _port_taken(evidence: Evidence) -> Finding | None:
    """UNKNOWN if another program listened on a node's port when the node was started, with the end of its output."""
    taken = next((record for record in evidence.timeline if record["event"] == PORT_TAKEN), None)
    if taken is None:
        return None
    node, at_s = taken["node"], taken["at_s"]
    deaths = (one for one in evidence.timeline if (one["event"], one.get("node")) == ("died", node))
    printed = next((one["printed"] for one in deaths if one["at_s"] >= at_s), "")
    what = f"{node} was started at {at_s:.4f} without its port {taken['address']}: {taken['detail']} listened there"
    reason = f"{what}; stop that program, and run this again"
    return Finding(CHECK, Verdict.UNKNOWN, reason, details=tuple(printed.splitlines()))


def interference_reason(evidence: Evidence) -> str | None:
    """Why what did not come about in time is not held against the nodes, if so: the bench itself got in their way, or
    their links were faulty and gone past."""
    interference = no_bench_failure(evidence)
    return interference.reason if interference.verdict is not Verdict.VALID else gone_past(evidence)


def excused(finding: Finding, evidence: Evidence) -> Finding:
    """Return the finding, as UNKNOWN if it is INVALID and the bench interfered.

    This is for findings that a broken link or a full disk can explain. No such failure lets two nodes lead in one term
    or loses an acknowledged write, so findings of safety stay as they are."""
    interference = no_bench_failure(evidence)
    if finding.verdict is not Verdict.INVALID or interference.verdict is Verdict.VALID:
        return finding
    return replace(finding, verdict=Verdict.UNKNOWN, reason=f"{finding.reason}; but {interference.reason}")


def rests_on_the_bench(check: Callable[[Evidence], Finding]) -> Callable[[Evidence], Finding]:
    """The same check, whose findings are `excused`."""

    @functools.wraps(check)
    def judged(evidence: Evidence) -> Finding:
        return excused(check(evidence), evidence)

    return judged
