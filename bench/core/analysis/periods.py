"""The periods of a run in which faults were active, nodes were down, and the bench froze."""

import itertools
import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from bench.core.evidence import Evidence
from bench.core.timeline import (
    HELD,
    BenchFroze,
    FaultBegan,
    FaultEnded,
    NodeRecord,
    Record,
    RoundEnded,
    ScenarioFailed,
    Started,
    Stopped,
    select,
)
from bench.core.verdict import Anomaly, CheckResult, Verdict
from faults.kinds import KINDS, Fault, Kind, Reset, Stop, Strand, Target
from faults.kinds.mechanisms import Hits
from faults.links import Link
from faults.phrases import describe_links, listed

STATUS_LAG_S = 1.0
"""The delay with which polled statuses may reveal a violation."""
EARLY_IN_ROUND = 0.5
"""A violation within this first fraction of a round may come from a write that the previous round lost."""
HEALED_S = 0.2
HEALED_SHARE = 0.1
"""A round has healed its faults and seen the cluster serve this long before its end, or this share of a short one."""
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
    """How much the fault affected, such as packets, on all the targets on which it ended at that moment."""
    by_debugger: bool = False

    @property
    def kind(self) -> str:
        return self.fault.kind if self.fault else ""

    @property
    def facts(self) -> Kind:
        """The row of `KINDS` for the fault. Without a fault, no fact holds."""
        return KINDS[self.kind] if self.fault else Kind("")

    @property
    def is_instant(self) -> bool:
        return self.fault is not None and self.fault.IS_INSTANT

    @property
    def state(self) -> str:
        if self.by_debugger:
            return HELD
        return "down" if self.fault is None else self.fault.state

    @property
    def nodes(self) -> tuple[str, ...]:
        return self.target if isinstance(self.target, Link) else (self.target,)

    @property
    def delay_s(self) -> float:
        """The latency that the fault adds to a message or an fsync."""
        return self.fault.delay_s if self.fault else 0.0

    @property
    def lingers_s(self) -> float:
        """The time after the heal for which a delayed message may still be on its way."""
        return self.delay_s if isinstance(self.target, Link) else 0.0

    @property
    def has_missed(self) -> bool:
        """Whether the fault is known to have had no effect."""
        return self.hits is not None and not self.hits.amount

    def overlaps(self, since_s: float, until_s: float) -> bool:
        return self.since_s <= until_s and since_s < self.until_s


def fault_periods(timeline: Iterable[Record]) -> list[Period]:
    """Return a period for each target of each fault, in the order in which the faults began."""
    periods: dict[tuple[int, Target], Period] = {}
    for record in timeline:
        if isinstance(record, FaultBegan):
            for target in record.targets:
                period = Period(record.at_s, math.inf, target, record.fault, by_debugger=record.by_debugger)
                periods[record.number, target] = period
        elif isinstance(record, FaultEnded):
            for target in record.targets:
                key = record.number, target
                if key in periods:
                    periods[key] = periods[key]._replace(until_s=record.at_s, hits=record.hits)
    return list(periods.values())


def periods_of(evidence: Evidence, *kinds: type[Fault], node: str | None = None) -> list[Period]:
    """Return the periods of the faults of these classes. With `node`, only those on that node, not on its links."""
    periods = fault_periods(evidence.timeline)
    return [period for period in periods if isinstance(period.fault, kinds) and node in (None, period.target)]


def cluster_fault_periods(evidence: Evidence) -> list[Period]:
    """Return the periods of the faults on nodes and their links, without those on the user's applications."""
    applications = set(evidence.applications)
    return [period for period in fault_periods(evidence.timeline) if applications.isdisjoint(period.nodes)]


def with_permanent_strands(periods: Sequence[Period]) -> Iterator[Period]:
    """Yield the fault periods. A fault that silences connections forever is extended until its link is reset."""
    resets = [period for period in periods if isinstance(period.fault, Reset)]
    for period in periods:
        if isinstance(period.fault, Strand) and period.fault.forever:
            later = (reset for reset in resets if reset.target == period.target and reset.since_s > period.since_s)
            yield period._replace(until_s=min((reset.since_s for reset in later), default=math.inf))
        else:
            yield period


def down_periods(evidence: Evidence) -> Iterator[Period]:
    """Yield the periods from each end of a node's process to its next start."""
    recorded = [record for record in evidence.timeline if isinstance(record, Started | Stopped)]
    records = sorted([*_traced_stops(evidence), *recorded], key=lambda record: round(record.at_s, DECIMALS))
    down_since_s: dict[str, float] = {}
    for record in records:
        if isinstance(record, Stopped):
            down_since_s.setdefault(record.node, record.at_s)
        elif record.node in down_since_s:
            yield Period(down_since_s.pop(record.node), record.at_s, record.node)
    for node, since_s in down_since_s.items():
        yield Period(since_s, math.inf, node)


def process_start_s(record: NodeRecord, evidence: Evidence) -> float:
    """Return when the node process that `record` is about was started, or 0 if no start is recorded."""
    starts_s = (start.at_s for start in evidence.records(Started) if start.node == record.node)
    return max((at_s for at_s in starts_s if at_s <= record.at_s), default=0.0)


def _traced_stops(evidence: Evidence) -> Iterator[Stopped]:
    """Yield the stops in the nodes' traces. A simulated node that exits by itself leaves no other record."""
    for node, trace in evidence.traces.items():
        for record in trace:
            if record["event"] == "stop":
                yield Stopped(record["at_s"], node)


def after_awake(timeline: Iterable[Record], since_s: float, seconds: float) -> float:
    """Return `since_s` plus `seconds`, postponed by the time for which the bench froze or waited for a debugger."""
    due_s = since_s + seconds
    for freeze in select(timeline, BenchFroze):
        if since_s < freeze.at_s and freeze.since_s < due_s:
            due_s += freeze.at_s - max(freeze.since_s, since_s)
    return due_s


def awake_between(timeline: Iterable[Record], since_s: float, until_s: float) -> float:
    """Return the length of the interval in seconds, minus the time for which the bench froze or awaited a debugger."""
    overlaps_s = (min(freeze.at_s, until_s) - max(freeze.since_s, since_s) for freeze in select(timeline, BenchFroze))
    return until_s - since_s - sum(overlap_s for overlap_s in overlaps_s if overlap_s > 0)


def disturbances(evidence: Evidence) -> list[Period]:
    """Return the periods in which a node, application or link had a fault, or a node was down.

    A fault that stops a node has no period of its own: the node's downtime stands for it.
    """
    faults = [
        period
        for period in fault_periods(evidence.timeline)
        if not isinstance(period.fault, Stop) or period.target in evidence.applications
    ]
    return [*faults, *down_periods(evidence)]


def active_faults(evidence: Evidence, at_s: float) -> list[str]:
    """Return a line, such as "since 1.5000 n1 is paused", for each fault or downtime that was active at `at_s`.

    An error in the scenario ends its faults. At the instant of the error they still count as active.
    """
    has_failed = any(failure.at_s == at_s for failure in evidence.records(ScenarioFailed))
    groups: dict[tuple[float, str], list[Target]] = defaultdict(list)
    for period in disturbances(evidence):
        has_ended = period.until_s < at_s or (period.until_s == at_s and not has_failed)
        if period.since_s <= at_s and not has_ended:
            groups[period.since_s, period.state].append(period.target)
    return [
        f"since {since_s:.4f} {describe_state(targets, state)}" for (since_s, state), targets in sorted(groups.items())
    ]


def describe_state(targets: Sequence[Target], state: str) -> str:
    """Return a clause such as "n1 and n2 are paused"."""
    links = describe_links(target for target in targets if isinstance(target, Link))
    subject = links or listed(sorted(map(str, targets)))
    verb = "are" if len(targets) > 1 else "is"
    return f"{subject} {verb} {state}"


def _appeared_s(result: CheckResult) -> float:
    """Return when the violation first appeared (for an outage, its start), or infinity if it has no time."""
    return result.since_s or result.at_s or math.inf


def appeared_in_recovery(result: CheckResult, rounds: Sequence[RoundEnded]) -> bool:
    """Return whether the violation first appeared after the last round. Any round, or none, may have caused it."""
    if not rounds or result.verdict is Verdict.FAILED:  # Only a round asserts anything.
        return False
    return _appeared_s(result) >= rounds[-1].at_s


def round_of(result: CheckResult, rounds: Sequence[RoundEnded]) -> RoundEnded | None:
    """Return the round that probably caused a violation, or None if it appeared before or after all rounds."""
    return None if appeared_in_recovery(result, rounds) else likely_round(result, rounds)


def likely_round(result: CheckResult, rounds: Iterable[RoundEnded]) -> RoundEnded | None:
    """Guess the round that caused a violation. Returns None if it appeared before the first round.

    This is usually the round in which it appeared. But a lost write is detected only by a read, which may come early in
    the next round or in the recovery phase. The guess is then the round of the last correct operation, or the one after
    it if that round had already healed. A stale read needs no such guess, because its write still exists.
    """
    appeared_s = _appeared_s(result)
    is_from_statuses = bool(result.indexes or result.terms) and not result.operations
    if is_from_statuses:
        appeared_s -= STATUS_LAG_S
    begun = [executed for executed in rounds if executed.since_s <= appeared_s]
    if not begun:
        return None
    if result.verdict is not Verdict.INVALID or result.anomaly is Anomaly.STALE_READ:
        return begun[-1]
    if begun[-1].step and appeared_s <= begun[-1].at_s:  # The step of a sweep before it has read its own keys.
        return begun[-1]
    caused_s = last_correct_s(result, appeared_s)
    for suspect, following in itertools.pairwise(_suspects(begun, appeared_s)):
        if suspect.since_s <= caused_s <= suspect.at_s:
            healed_s = suspect.at_s - min(HEALED_S, HEALED_SHARE * (suspect.at_s - suspect.since_s))
            return suspect if caused_s < healed_s else following
    return begun[-1]


def _suspects(begun: Sequence[RoundEnded], appeared_s: float) -> Sequence[RoundEnded]:
    """Return the rounds that may have caused a violation at `appeared_s`, out of those that had begun by then."""
    latest = begun[-1]
    duration_s = (latest.at_s - latest.since_s) or 1
    elapsed_share = (appeared_s - latest.since_s) / duration_s
    if elapsed_share > 1:  # The violation appeared after the round.
        return begun
    if elapsed_share < EARLY_IN_ROUND:
        return begun[-2:]
    return [latest]


def last_correct_s(result: CheckResult, default_s: float) -> float:
    """Estimate when the system was last correct: the invocation of the violation's second-to-last cited operation.

    The cause comes after that time. With only one cited operation, return its time, and with none `default_s`.
    A FAILED result gets `default_s` too, because it cites only the test's last requests.
    """
    if result.verdict is Verdict.FAILED:
        return default_s
    invoked_s = sorted(cited.invoked_s for cited in result.operations)
    if len(invoked_s) > 1:
        return invoked_s[-2]
    return invoked_s[0] if invoked_s else default_s
