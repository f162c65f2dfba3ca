"""Detection of failures in the bench itself that may have disturbed the cluster."""

from __future__ import annotations

import functools
from collections.abc import Callable

from bench.checkers.fault_coverage import bypass_reason
from bench.core.evidence import FAILURE, PORT_TAKEN, Evidence
from bench.core.verdict import Finding, Verdict
from faults.links import RESTARTED

CHECK = "no_bench_failure"


def no_bench_failure(evidence: Evidence) -> Finding:
    """Report UNKNOWN if the bench failed, because that may have caused any later timeout."""
    for record in evidence.timeline:
        if record["event"] == RESTARTED:
            problem = f"at {record['at_s']:.4f} the bench had to restart Toxiproxy ({record['detail']})"
            reason = f"{problem}: every connection broke, and the leader may have stepped down"
            return Finding(CHECK, Verdict.UNKNOWN, reason)
        if record["event"] == FAILURE:
            return Finding(CHECK, Verdict.UNKNOWN, f"at {record['at_s']:.4f} {record['detail']}")
    return _port_taken(evidence) or Finding(CHECK, Verdict.VALID, "the bench caused no unintended faults")


def _port_taken(evidence: Evidence) -> Finding | None:
    """Report UNKNOWN, with the node's last output, if another program held a node's port when it started."""
    taken = next((record for record in evidence.timeline if record["event"] == PORT_TAKEN), None)
    if taken is None:
        return None
    node, at_s = taken["node"], taken["at_s"]
    deaths = (record for record in evidence.timeline if (record["event"], record.get("node")) == ("died", node))
    printed = next((record["printed"] for record in deaths if record["at_s"] >= at_s), "")
    problem = f"{node} started at {at_s:.4f}, but its port {taken['address']} was in use by {taken['detail']}"
    reason = f"{problem}; stop that program, and run this again"
    return Finding(CHECK, Verdict.UNKNOWN, reason, details=tuple(printed.splitlines()))


def interference_reason(evidence: Evidence) -> str | None:
    """Return why timeouts cannot be blamed on the nodes (a bench failure or a bypassed link), or None."""
    interference = no_bench_failure(evidence)
    return interference.reason if interference.verdict is not Verdict.VALID else bypass_reason(evidence)


def excused(finding: Finding, evidence: Evidence) -> Finding:
    """Downgrade an INVALID finding to UNKNOWN if the bench failed.

    Use this only for findings that a broken link or a full disk can explain. Neither excuses a safety violation.
    """
    interference = no_bench_failure(evidence)
    return finding if interference.verdict is Verdict.VALID else finding.unless(interference.reason)


def assumes_no_bench_failure(check: Callable[[Evidence], Finding]) -> Callable[[Evidence], Finding]:
    """Make a check report UNKNOWN instead of INVALID if the bench failed."""

    @functools.wraps(check)
    def wrapper(evidence: Evidence) -> Finding:
        return excused(check(evidence), evidence)

    return wrapper
