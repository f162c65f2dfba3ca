"""The periods of a run in which faults were active and nodes were down."""

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from bench.core.evidence import Evidence
from bench.core.timeline import FaultBegan, FaultEnded, Record, RoundEnded, ScenarioFailed, Started, Stopped
from bench.core.verdict import Finding, Visibility
from faults.kinds import Fault, Reset, Stop, Strand, Target
from faults.kinds.mechanisms import Hits
from faults.links import Link
from faults.phrases import describe_links, listed

LATE_PROOF_S = 1.0
"""Statuses are polled, so they can show a violation this long after it."""
DECIMALS = 6
"""Times that are equal to this many decimals count as simultaneous, because node clocks have rounding errors."""


class Period(NamedTuple):
    """The time for which a fault disturbed one node or link. `until_s` is infinite if the fault never ended."""

    since_s: float
    until_s: float
    target: Target
    fault: Fault | None = None
    """None for a node that was down, for whatever reason."""
    hits: Hits | None = None
    """The fault's hits on all the targets on which it ended at that moment."""

    @property
    def state(self) -> str:
        return "down" if self.fault is None else self.fault.state

    @property
    def nodes(self) -> tuple[str, ...]:
        """The node, or both ends of the link."""
        return self.target if isinstance(self.target, Link) else (self.target,)

    @property
    def delay_s(self) -> float:
        """The latency that the fault adds to a message or an fsync."""
        return self.fault.delay_s if self.fault else 0.0

    def overlaps(self, since_s: float, until_s: float) -> bool:
        return self.since_s <= until_s and since_s < self.until_s


def fault_periods(timeline: Iterable[Record]) -> list[Period]:
    """Return a period for each target of each fault, in the order in which the faults began."""
    periods: dict[tuple[int, Target], Period] = {}
    for record in timeline:
        if isinstance(record, FaultBegan):
            for target in record.targets:
                periods[record.number, target] = Period(record.at_s, math.inf, target, record.fault)
        elif isinstance(record, FaultEnded):
            for key in periods.keys() & {(record.number, target) for target in record.targets}:
                periods[key] = periods[key]._replace(until_s=record.at_s, hits=record.hits)
    return list(periods.values())


def with_lasting_strands(periods: Sequence[Period]) -> Iterator[Period]:
    """Yield the periods, but let that of a strand for ever last until its link is reset. A heal does not end it."""
    resets = [period for period in periods if isinstance(period.fault, Reset)]
    for period in periods:
        if isinstance(period.fault, Strand) and period.fault.forever:
            later = (reset for reset in resets if reset.target == period.target and reset.since_s > period.since_s)
            yield period._replace(until_s=min((reset.since_s for reset in later), default=math.inf))
        else:
            yield period


def down_periods(evidence: Evidence) -> Iterator[Period]:
    """Yield the periods from each end of a node's process to its next start."""
    # A simulated node that exits by itself leaves only a trace record.
    traced = [
        Stopped(record["at_s"], node)
        for node, trace in evidence.traces.items()
        for record in trace
        if record["event"] == "stop"
    ]
    recorded = [record for record in evidence.timeline if isinstance(record, Started | Stopped)]
    down_s: dict[str, float] = {}
    for record in sorted([*traced, *recorded], key=lambda record: round(record.at_s, DECIMALS)):
        if isinstance(record, Stopped):
            down_s.setdefault(record.node, record.at_s)
        elif record.node in down_s:
            yield Period(down_s.pop(record.node), record.at_s, record.node)
    yield from (Period(since_s, math.inf, node) for node, since_s in down_s.items())


def disturbances(evidence: Evidence) -> list[Period]:
    """Return the periods in which a node or link was not healthy. Faults that stop a node count while it is down."""
    faults = [period for period in fault_periods(evidence.timeline) if not isinstance(period.fault, Stop)]
    return [*faults, *down_periods(evidence)]


def active_faults(evidence: Evidence, at_s: float) -> list[str]:
    """Return a line for each fault that was active at `at_s`.

    An error in the scenario ends its faults. At the instant of the error they still count as active.
    """
    has_failed = any(failure.at_s == at_s for failure in evidence.records(ScenarioFailed))
    groups: dict[tuple[float, str], list[Target]] = defaultdict(list)
    for period in disturbances(evidence):
        has_ended = period.until_s < at_s or (period.until_s == at_s and not has_failed)
        if period.since_s <= at_s and not has_ended:
            groups[period.since_s, period.state].append(period.target)
    return [f"since {began_s:.4f} {describe_state(hit, state)}" for (began_s, state), hit in sorted(groups.items())]


def describe_state(targets: Sequence[Target], state: str) -> str:
    """Return a clause such as "n1 and n2 are paused"."""
    links = describe_links(target for target in targets if isinstance(target, Link))
    return f"{links or listed(sorted(map(str, targets)))} {'are' if targets[1:] else 'is'} {state}"


def shows_in_ending(finding: Finding, rounds: Sequence[RoundEnded]) -> bool:
    """Return whether the violation first showed after the last round. Any round, or none, may have caused it."""
    if not rounds or finding.detected_by is Visibility.WHITE_BOX:  # An invariant ends a run in the middle of a round.
        return False
    return (finding.since_s or finding.at_s or math.inf) >= rounds[-1].at_s


def round_of(finding: Finding, rounds: Iterable[RoundEnded]) -> RoundEnded | None:
    """Return the round that a report names for a violation, or None if that showed in the ending."""
    played = list(rounds)
    return None if shows_in_ending(finding, played) else likely_round(finding, played)


def likely_round(finding: Finding, rounds: Iterable[RoundEnded]) -> RoundEnded | None:
    """Guess the round of a violation's cause. Reads early in the next round, or in the ending, show lost writes."""
    shown_s = finding.since_s or finding.at_s or math.inf
    shown_s -= LATE_PROOF_S if (finding.indexes or finding.terms) and not finding.operations else 0
    earlier = [it for it in rounds if it.since_s <= shown_s]
    share = (shown_s - earlier[-1].since_s) / (earlier[-1].at_s - earlier[-1].since_s or 1) if earlier else 0
    suspects = earlier if share > 1 else earlier[-2:] if share < 0.5 else ()
    sent_s = last_right_s(finding, shown_s) if finding.since_s is None else shown_s
    return next((it for it in suspects if it.since_s <= sent_s <= it.at_s), earlier[-1] if earlier else None)


def last_right_s(finding: Finding, default_s: float) -> float:
    """Return the time of the last cited operation before the wrong one. The cause lies between the two."""
    return min(sorted(it.invoked_s for it in finding.operations)[-2:], default=default_s)
