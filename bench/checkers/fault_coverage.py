"""Checks that link faults affected traffic: cutting an idle link proves nothing."""

from __future__ import annotations

import math
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple, cast

from bench.core.evidence import Evidence
from bench.core.faults import LinkFault, MessageFaults
from bench.core.operations import Operation, Outcome
from bench.core.periods import Period, fault_periods
from bench.core.phrases import counted, links
from bench.core.timeline import Bypassed
from bench.core.verdict import Finding, Verdict
from faults.links import CLIENT, Link

CHECK = "faults_touched_traffic"


class _Traffic(NamedTuple):
    """The traffic on the links of one fault while it was active."""

    links: str
    amount: int | None
    """None if the fault never ended, so that nothing was counted."""
    unit: str = "message"


def faults_touched_traffic(evidence: Evidence) -> Finding:
    """Check that traffic was sent over the links of every fault while it was active, delivered or not."""
    traffic = list(_count_traffic(evidence))
    if bypass := bypass_reason(evidence):
        return Finding(CHECK, Verdict.UNKNOWN, bypass)
    for faulty, amount, _ in traffic:
        if amount is None:
            return Finding(CHECK, Verdict.UNKNOWN, f"{faulty} never healed, so its traffic was not counted")
        if not amount:
            return Finding(CHECK, Verdict.UNKNOWN, f"nothing was sent over {faulty} while it was faulty")
    return _valid(CHECK, traffic)


def some_fault_touched_traffic(evidence: Evidence) -> Finding:
    """Check that at least one link fault, if there was any, affected traffic. Meant for random schedules."""
    check, traffic = "some_fault_touched_traffic", list(_count_traffic(evidence))
    if bypass := bypass_reason(evidence):
        return Finding(check, Verdict.UNKNOWN, bypass)
    if traffic and not any(fault.amount for fault in traffic):
        return Finding(check, Verdict.UNKNOWN, "no link fault is known to have affected traffic")
    return _valid(check, traffic)


def bypass_reason(evidence: Evidence) -> str | None:
    """Describe a connection that bypassed its link in a run with link faults, or return None.

    One bypass puts all link faults in doubt, because any information could have travelled that way.
    """
    bypasses = list(evidence.records(Bypassed))
    if not bypasses or not (faulty := {period.target for period in _link_periods(evidence, LinkFault)}):
        return None
    bypass = next((record for record in bypasses if record.link in faulty), bypasses[0])
    return f"{bypass.link} was bypassed ({bypass.detail}), so the link faults may have had no effect"


def _valid(check: str, traffic: Sequence[_Traffic]) -> Finding:
    if not traffic:
        return Finding(check, Verdict.VALID, "no link fault was injected")
    amount = counted(sum(fault.amount or 0 for fault in traffic), traffic[0].unit)
    return Finding(check, Verdict.VALID, f"{counted(len(traffic), 'link fault')} affected {amount}")


def _link_periods(evidence: Evidence, kind: type[LinkFault]) -> list[Period]:
    return [period for period in fault_periods(evidence.timeline) if isinstance(period.fault, kind)]


def _count_traffic(evidence: Evidence) -> Iterator[_Traffic]:
    """Yield the traffic of each link fault: its hits between nodes, and the history's attempts on client links."""
    attempts_s: dict[object, list[float]] = defaultdict(list)
    for node, at_s in sorted(attempt for operation in evidence.history for attempt in operation.attempts):
        attempts_s[Link(CLIENT, node)].append(at_s)
    by_fault: dict[object, list[Period]] = defaultdict(list)
    for period in _link_periods(evidence, LinkFault):
        by_fault[period.since_s, period.fault].append(period)
    for periods in by_fault.values():
        faulty, ends = links(cast("Link", it.target) for it in periods), {it.until_s: it.hits for it in periods}
        hits = [each for each in ends.values() if each]
        attempts = sum(
            bisect_left(attempts_s[link], until_s) - bisect_left(attempts_s[link], since_s)
            for since_s, until_s, link, _, _ in periods
        )
        yield (
            _Traffic(faulty, attempts + sum(it.amount for it in hits), hits[0].unit) if hits else _Traffic(faulty, None)
        )


def duplicated_writes(evidence: Evidence) -> Callable[[Operation], bool]:
    """Return a predicate for writes that may have an unreported effect because the network duplicated them.

    The duplicate of a rejected write may be accepted, and a write without a sequence number may be applied twice.
    """
    spans = {(period.since_s, period.until_s) for period in _link_periods(evidence, MessageFaults)}

    def may_take_effect(write: Operation) -> bool:
        was_turned_away = write.outcome is Outcome.FAILED and not write.is_final
        if not spans or (write.request.sequence and not was_turned_away):
            return False
        # A retried or unknown operation stays in flight forever.
        ended_s = math.inf if write.outcome is Outcome.UNKNOWN or write.tries else write.completed_s
        return any(write.invoked_s <= until_s and since_s <= ended_s for since_s, until_s in spans)

    return may_take_effect
