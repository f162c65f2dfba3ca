"""Checks that link faults affected traffic: cutting an idle link proves nothing."""

from __future__ import annotations

import math
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from bench.core.evidence import Evidence, Record
from bench.core.operations import Operation, Outcome
from bench.core.phrases import counted
from bench.core.verdict import Finding, Verdict
from faults.links import BYPASS, CLIENT, KEPT, Kind

CHECK = "faults_touched_traffic"


class _Traffic(NamedTuple):
    links: tuple[str, ...]
    """Faulty links that were healed together."""
    messages: int
    """The traffic while they were faulty, in messages or bytes."""
    unit: str


LINK_FAULTS = ("cut", "delay", "limit", "noise")


def faults_touched_traffic(evidence: Evidence) -> Finding:
    """Check that traffic was sent over the links of every fault while it was active.

    The `heal` event counts messages between nodes in `attempted`, including dropped and refused ones. Client traffic
    comes from the history. Faults that are healed together, or overlap on a link, are counted together. A fault that
    was never healed has no count and makes the verdict UNKNOWN.
    """
    traffic, unhealed = _count_traffic(evidence)
    bypass = bypass_reason(evidence)
    if bypass is not None:
        return Finding(CHECK, Verdict.UNKNOWN, bypass)
    for links, messages, _ in traffic:
        if not messages:
            return Finding(CHECK, Verdict.UNKNOWN, f"nothing was sent over {', '.join(links)} while it was faulty")
    if unhealed:
        return Finding(CHECK, Verdict.UNKNOWN, f"{', '.join(unhealed)} never healed, so its traffic was not counted")
    return _valid(CHECK, traffic)


def some_fault_touched_traffic(evidence: Evidence) -> Finding:
    """Check that at least one link fault, if there was any, affected traffic. Meant for random schedules."""
    check = "some_fault_touched_traffic"
    traffic, unhealed = _count_traffic(evidence)
    bypass = bypass_reason(evidence)
    if bypass is not None:
        return Finding(check, Verdict.UNKNOWN, bypass)
    if (traffic or unhealed) and not any(group.messages for group in traffic):
        return Finding(check, Verdict.UNKNOWN, "no link fault is known to have affected traffic")
    return _valid(check, traffic)


def bypass_reason(evidence: Evidence) -> str | None:
    """Describe a connection that bypassed its link in a run with link faults, or return None.

    One bypass puts all link faults in doubt, because any information could have travelled that way.
    """
    traffic, unhealed = _count_traffic(evidence)
    bypasses = [record for record in evidence.timeline if record["event"] == BYPASS]
    faulty = {link for links, *_ in traffic for link in links}.union(unhealed)
    if not bypasses or not faulty:
        return None
    bypass = next((record for record in bypasses if record["links"] in faulty), bypasses[0])
    return f"{bypass['links']} was bypassed ({bypass['detail']}), so the link faults may have had no effect"


def _valid(check: str, traffic: Sequence[_Traffic]) -> Finding:
    if not traffic:
        return Finding(check, Verdict.VALID, "no link fault was injected")
    amount = counted(sum(group.messages for group in traffic), traffic[0].unit)
    return Finding(check, Verdict.VALID, f"{counted(len(traffic), 'link fault')} affected {amount}")


def _count_traffic(evidence: Evidence) -> tuple[list[_Traffic], list[str]]:
    """Return the traffic of each healed group of links, and the links that were never healed."""
    since: dict[str, float] = {}
    traffic: list[_Traffic] = []
    attempts_s = _attempt_times(evidence)
    for record in evidence.timeline:
        if record["event"] in LINK_FAULTS:
            for link in _links(record):
                since.setdefault(link, record["at_s"])
        elif record["event"] in ("heal", KEPT):
            faulty = {link: since.pop(link) for link in _links(record) if link in since}
            if faulty:
                messages = record.get("attempted", 0) + _count_attempts(attempts_s, faulty, record["at_s"])
                traffic.append(_Traffic(tuple(faulty), messages, record.get("counted", "message")))
    return traffic, list(since)


def _links(record: Record) -> list[str]:
    return [link for link in record["links"].split(",") if link]


def _attempt_times(evidence: Evidence) -> Mapping[str, Sequence[float]]:
    """Return the sorted times of all attempts on each client link."""
    by_link: dict[str, list[float]] = defaultdict(list)
    for operation in evidence.history:
        for node, invoked_s in operation.attempts:
            by_link[f"{CLIENT}->{node}"].append(invoked_s)
    return {link: sorted(times_s) for link, times_s in by_link.items()}


def _count_attempts(attempts_s: Mapping[str, Sequence[float]], faulty: Mapping[str, float], until_s: float) -> int:
    return sum(
        bisect_left(attempts_s.get(link, ()), until_s) - bisect_left(attempts_s.get(link, ()), since_s)
        for link, since_s in faulty.items()
    )


def duplicated_writes(evidence: Evidence) -> Callable[[Operation], bool]:
    """Return a predicate for writes that may have an unreported effect because the network duplicated them.

    The duplicate of a rejected write may be accepted, and a write without a sequence number may be applied twice.
    """
    is_exposed = _exposed_to_noise(evidence)

    def may_take_effect(write: Operation) -> bool:
        was_turned_away = write.outcome is Outcome.FAILED and not write.is_final
        return (was_turned_away or not write.request.sequence) and is_exposed(write)

    return may_take_effect


def _exposed_to_noise(evidence: Evidence) -> Callable[[Operation], bool]:
    """Return a predicate for operations that were in flight on a client link while it had noise.

    This includes requests sent before the noise began. A retried or unknown operation stays in flight forever.
    """
    since: dict[str, float] = {}
    spans: dict[str, list[tuple[float, float]]] = defaultdict(list)
    for record in evidence.timeline:
        for node in _client_link_targets(record):
            if record["event"] == Kind.NOISE:
                since.setdefault(node, record["at_s"])
            elif node in since and (record["event"] == "heal" or Kind.NOISE in record["detail"].split(", ")):
                spans[node].append((since.pop(node), record["at_s"]))
    for node, began_s in since.items():
        spans[node].append((began_s, math.inf))

    def is_exposed(operation: Operation) -> bool:
        ended_s = math.inf if operation.outcome is Outcome.UNKNOWN or operation.tries else operation.completed_s
        return bool(spans) and any(
            at_s <= until_s and since_s <= ended_s
            for node, at_s in operation.attempts
            for since_s, until_s in spans[node]
        )

    return is_exposed


def _client_link_targets(record: Record) -> list[str]:
    """Return the nodes on whose client links this record may start or end noise."""
    if record["event"] not in (Kind.NOISE, "heal", "end"):
        return []
    return [link.partition("->")[2] for link in _links(record) if link.startswith(f"{CLIENT}->")]
