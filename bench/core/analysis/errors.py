"""The error texts with which the nodes responded to clients."""

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence

from bench.core.analysis.periods import fault_periods
from bench.core.evidence import Evidence
from bench.core.operations import Access, Operation, Response
from bench.core.timeline import Status, Stopped
from bench.core.verdict import CheckResult, Verdict

WORD = re.compile(r"(?<![\w/-])[^\W\d]++(?:-[^\W\d]++)*+(?![\w/-])")
"""A word that is no number, ID or path."""
ORDINARY = re.compile(
    r"(?i)time(d )?out|deadline|connect|broken ?pipe|\bEOF\b|no response|not running|unavailable|busy|overload"
    r"|too many requests|\bmoved|redirect|(no|not( an?| the)?|unknown)[ _]?(known )?(leader|quorum|majority|primary)"
    r"|leader(ship)?[ _](change|lost|unknown)|^status (408|429|50[234])$"
)
"""A correct cluster gives these errors during any failover, and on a busy machine."""


def is_ordinary(response: Response) -> bool:
    """Return whether the error says only that the node was unreachable, slow or without a leader."""
    text = f"{response.reason} {response.message}".strip()
    return not text or bool(response.redirect_to or ORDINARY.search(text))


def by_error(operations: Iterable[Operation]) -> dict[str, list[Operation]]:
    """Group the unserved reads and writes by their error without its numbers, IDs and paths, the earliest first."""
    groups = defaultdict(list)
    for op in sorted(operations, key=lambda op: op.completed_s):
        if not op.is_final and op.request.access is not Access.ADMIN:
            status = op.reason if op.reason.startswith("status ") else " ".join(WORD.findall(op.reason))
            groups[" ".join([status, *WORD.findall(op.response.message)])].append(op)
    return groups


def prompt_error(outage: CheckResult, evidence: Evidence) -> str:
    """Return the error that a node gave at once to many requests of the outage, unless it is ordinary, or else "".

    Neither a busy machine nor a failover explains such an error. It does not count if another node of the outage
    mostly hung, because a follower's refusal says nothing about its leader. Each system has its own words for
    such a refusal, so the recorded roles decide whose errors count.
    """
    if outage.verdict is not Verdict.OUTAGE or outage.since_s is None or outage.at_s is None:
        return ""
    halfway_s = (outage.since_s + outage.at_s) / 2  # The first errors may be those of the fault itself.
    prompt_s = evidence.settings.client_timeout_s / 2
    unserved = [op for op in evidence.history if halfway_s <= op.invoked_s <= outage.at_s and not op.is_final]
    refusing = _may_refuse(outage.nodes, halfway_s, outage.at_s, evidence)
    counts = Counter[str]()
    for node in outage.nodes:
        own = [op for op in unserved if op.node == node]
        prompt = [op for op in own if op.completed_s - op.invoked_s < prompt_s]
        if 2 * len(prompt) < len(own):
            return ""
        if node in refusing:
            continue
        for error, failed in by_error(prompt).items():
            if 3 * len(failed) > len(own) and not is_ordinary(failed[0].response):  # Reads may get another error.
                counts[error] += len(failed)
    return next((error for error, _ in counts.most_common(1)), "")


def _may_refuse(nodes: Sequence[str], since_s: float, until_s: float, evidence: Evidence) -> set[str]:
    """Return those of an outage's `nodes` whose errors in the interval may only mean that they lacked a leader.

    These are the nodes that did not lead throughout, and all nodes if some shard had no such leader. Two cases have
    none: no node has ever reported the role Leader, or the leader was healthy and no part of the outage.
    """
    shards = {status.key for status in evidence.records(Status) if status.role == "Leader"}
    if not shards:
        return set()
    steady: set[tuple[str, str]] = set()  # Each leader, with the key of its shard.
    for record in evidence.timeline:
        if isinstance(record, Stopped) and record.at_s <= until_s:
            steady -= {(record.node, key) for key in shards}
        elif isinstance(record, Status) and record.role == "Leader" and record.at_s <= since_s:
            steady.add((record.node, record.key))
        elif isinstance(record, Status) and record.role != "Leader" and record.at_s <= until_s:
            steady.discard((record.node, record.key))
    if shards != {key for _, key in steady}:
        return set(nodes)
    leaders = {node for node, _ in steady}
    # A leader that is paused or cut off may keep its role, although the others need a new one.
    has_fault = any(period.overlaps(since_s, until_s) for period in fault_periods(evidence.timeline))
    if leaders.isdisjoint(nodes) and not has_fault:
        return set()
    return set(nodes) - leaders
