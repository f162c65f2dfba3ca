"""TCP backoff: the time after a fault in which a link may still be silent. Deadlines begin when it ends.

TCP doubles its pause after each lost retransmission, up to 120 s (RFC 6298). So a connection that survives a cut can
stay silent for as long again as the cut lasted: for 11.7 s after a cut of 15 s.
"""

import math
from bisect import bisect
from collections.abc import Iterator, Sequence

from bench.core.analysis.periods import Period, fault_periods, with_permanent_strands
from bench.core.timeline import NoPacketDrops, Ready, Record, RoundEnded, select
from faults.kinds import Cut, Target
from faults.links import CLIENT, Link, Mode

MAX_BACKOFF_S = 120.0
"""TCP's longest pause between retransmissions."""
ABANDON_S = 70.0
"""The seconds within which a correct node must close a silent connection. Timeouts of 60 s are common."""


def backoff_periods(timeline: Sequence[Record]) -> list[Period]:
    """Return the periods after healed packet-dropping faults in which TCP backoff may keep connections silent."""
    is_live = any(select(timeline, Ready))
    if not is_live or any(select(timeline, NoPacketDrops)):
        return []
    periods = fault_periods(timeline)
    round_ends_s = [ended.at_s for ended in select(timeline, RoundEnded)]
    return [*_retransmissions(periods, round_ends_s), *_permanent_strands(periods)]


def backoff_end_s(timeline: Sequence[Record]) -> float:
    """Return the time until which TCP backoff after a healed fault may keep a connection silent, or 0."""
    return max((period.until_s for period in backoff_periods(timeline)), default=0.0)


def _with_dropped_packets(periods: Sequence[Period]) -> Iterator[Period]:
    refusals = {(period.target, period.until_s) for period in periods if _is_cut(period, Mode.REFUSE)}
    for period in periods:
        target = period.target
        if _is_cut(period, Mode.REFUSE) and isinstance(target, Link):
            # A refusal in one direction drops the packets of the connections that were opened in the other.
            drops = target.source != CLIENT and (target.reverse, period.until_s) not in refusals
        else:
            drops = period.facts.drops_packets or _is_cut(period, Mode.BLACKHOLE)
        if drops and math.isfinite(period.until_s):
            yield period


def _is_cut(period: Period, mode: Mode) -> bool:
    return isinstance(period.fault, Cut) and period.fault.mode is mode


def _retransmissions(periods: Sequence[Period], round_ends_s: Sequence[float]) -> Iterator[Period]:
    """Yield the TCP backoff period after each packet-dropping fault. A new fault during a backoff lengthens it.

    Faults do not add up across rounds, because a round ends only when every node is back.
    """
    silences: dict[Target, Period] = {}
    for period in _with_dropped_packets(periods):
        since_s = period.since_s
        until_s = period.until_s
        if last := silences.get(period.target):
            is_same_round = bisect(round_ends_s, last.since_s) == bisect(round_ends_s, period.since_s)
            if is_same_round and period.since_s <= _backoff(last).until_s:
                since_s = last.since_s
                until_s = max(until_s, last.until_s)
        silences[period.target] = period._replace(since_s=since_s, until_s=until_s)
        yield _backoff(silences[period.target])


def _backoff(silence: Period) -> Period:
    backoff_s = min(silence.until_s - silence.since_s, MAX_BACKOFF_S)
    return silence._replace(since_s=silence.until_s, until_s=silence.until_s + backoff_s)


def _permanent_strands(periods: Sequence[Period]) -> Iterator[Period]:
    """Yield the periods after a heal in which the connections that `Strand(forever=True)` blackholed stay silent.

    Each ends when the link is reset, or at the latest `ABANDON_S` after the fault began.
    """
    for period, effective in zip(periods, with_permanent_strands(periods), strict=True):
        until_s = min(effective.until_s, period.since_s + ABANDON_S)
        if period.until_s < until_s:
            yield period._replace(since_s=period.until_s, until_s=until_s)
