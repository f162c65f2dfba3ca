"""The time after a fault in which a link may still be silent. Deadlines begin when it ends.

TCP doubles its pause after each lost retransmission, up to 120 s (RFC 6298). So a connection that survives a cut can
stay silent for as long again as the cut lasted: for 11.7 s after a cut of 15 s.
"""

import math
from collections.abc import Iterable, Iterator, Sequence

from bench.core.faults import Cut, Fault, PowerLoss, Reset, Strand, Target
from bench.core.periods import Period, fault_periods
from bench.core.timeline import NoPacketDrops, Ready, Record, select
from faults.links import Mode

MAX_BACKOFF_S = 120.0
ABANDON_S = 70.0
"""The time within which a node must give up a connection that stays silent. Timeouts of 60 s are common."""
SHORT_GAP = 0.1
"""A gap between two faults ends the silence only if it is longer than this share of the first one."""


def backoff_periods(timeline: Sequence[Record]) -> list[Period]:
    """Return a period from the end of each fault that has dropped packets until its target must work again."""
    is_live = any(select(timeline, Ready))
    if not is_live or any(select(timeline, NoPacketDrops)):
        return []
    periods = fault_periods(timeline)
    return [*_retransmissions(periods), *_lasting_strands(periods)]


def backoff_end_s(timeline: Sequence[Record]) -> float:
    """Return the end of the last of the `backoff_periods`, or 0."""
    return max((period.until_s for period in backoff_periods(timeline)), default=0.0)


def _drops_packets(fault: Fault | None) -> bool:
    # A refusal in one direction drops the packets of the connections that were opened in the other.
    return isinstance(fault, PowerLoss | Strand) or (isinstance(fault, Cut) and fault.mode is not Mode.HOLD)


def _retransmissions(periods: Iterable[Period]) -> Iterator[Period]:
    previous: dict[Target, Period] = {}
    silent_since_s: dict[Target, float] = {}
    for period in periods:
        if not _drops_packets(period.fault) or math.isinf(period.until_s):
            continue
        last = previous.get(period.target)
        if last is None or period.since_s - last.until_s > SHORT_GAP * (last.until_s - last.since_s):
            silent_since_s[period.target] = period.since_s
        if last is None or period.until_s > last.until_s:
            previous[period.target] = period
        backoff_s = min(period.until_s - silent_since_s[period.target], MAX_BACKOFF_S)
        yield period._replace(since_s=period.until_s, until_s=period.until_s + backoff_s)


def _lasting_strands(periods: Sequence[Period]) -> Iterator[Period]:
    resets = [period for period in periods if isinstance(period.fault, Reset)]
    for period in periods:
        if isinstance(period.fault, Strand) and period.fault.forever:
            later = (reset for reset in resets if reset.target == period.target and reset.since_s > period.since_s)
            until_s = min([period.since_s + ABANDON_S, *(reset.since_s for reset in later)])
            if period.until_s < until_s:
                yield period._replace(since_s=period.until_s, until_s=until_s)
