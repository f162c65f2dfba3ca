"""The one place that excuses findings.

A correct system passes a check only while the check's assumptions hold. A check names them with `assumes`. A `Lapse` is
a time in which an assumption did not hold for a node: because of a fault that removes it, or because of something that
the bench observed. A violation that overlaps such a lapse, in time and in its nodes, is UNKNOWN instead of INVALID.
"""

from __future__ import annotations

import functools
import itertools
import math
from collections.abc import Callable, Collection, Iterator
from dataclasses import replace
from typing import NamedTuple

from bench.checkers.clocks import drift_bounded_until_s
from bench.checkers.damage import objects_at_risk
from bench.checkers.fault_coverage import bypass_reason
from bench.checkers.starvation import could_serve_without, slow_interval, starved_nodes
from bench.core.evidence import Evidence
from bench.core.faults import Assumption, LinkFault
from bench.core.operations import removals
from bench.core.periods import fault_periods
from bench.core.timeline import BenchFailed, Evicted, Exited, FaultBegan, FileDamaged, NeedsOperator, PortTaken, Started
from bench.core.verdict import Check, Finding, Verdict

AFTERMATH_S = 5.0
"""The time, times the patience, for which a node may still report the errors of a disk or memory fault that has ended.
It is also the time that the bench may need to notice its own failure."""
HUNG_MARGIN_S = 2.0
"""A client is hung if it waits this much longer than its timeout."""
SPREADING = (Assumption.STABLE_STORAGE, Assumption.BOUNDED_DRIFT)
"""Assumptions whose loss reaches all nodes and never ends. A voter without its data can elect a leader that lacks
acknowledged writes, and a clock that has drifted distorts all later times in the node's trace."""
NO_INTERFERENCE = (
    Assumption.WORKING_BENCH,
    Assumption.NO_BYPASS,
    Assumption.CLIENT_TIMEOUTS,
    Assumption.CPU_FOR_MAJORITY,
)
"""The assumptions of every assertion in a scenario."""
STALLING = (Assumption.NO_OPERATOR, Assumption.STEADY_WALL_CLOCK)
PROGRESS = (*NO_INTERFERENCE, *STALLING)
"""The assumptions of every deadline."""


class Lapse(NamedTuple):
    """A time in which an assumption did not hold."""

    assumption: Assumption
    node: str | None
    """None for all nodes."""
    since_s: float
    until_s: float
    reason: str
    objects: Collection[str] | None = None
    """None for all objects, such as keys."""

    def explains(self, finding: Finding) -> bool:
        """Return whether the lapse overlaps the finding. A finding that names no node or time concerns all of them."""
        until_s = math.inf if finding.at_s is None else finding.at_s
        since_s = finding.since_s if finding.since_s is not None else finding.at_s or 0.0
        concerns_node = self.node is None or self.node in finding.nodes or not finding.nodes
        concerns_objects = self.objects is None or all(name in self.objects for name in finding.objects)
        return concerns_node and concerns_objects and self.since_s <= until_s and since_s < self.until_s


def assumes(*assumptions: Assumption) -> Callable[[Check], Check]:
    """Return a decorator that makes a check's finding `excused` when one of these assumptions has lapsed."""

    def decorate(check: Check) -> Check:
        return functools.wraps(check)(lambda evidence: excused(check(evidence), evidence, assumptions))

    return decorate


def excused(finding: Finding, evidence: Evidence, assumptions: Collection[Assumption]) -> Finding:
    """Return the finding as UNKNOWN if it is a violation that a lapse of one of the assumptions explains.

    Excessive drift also voids a pass, because the distorted times in a trace can hide a violation.
    """
    if finding.verdict is Verdict.VALID:
        assumptions = {*assumptions} & {Assumption.BOUNDED_DRIFT}
    if finding.verdict is Verdict.UNKNOWN or not (
        assumptions and (lapse := find_lapse(finding, evidence, assumptions))
    ):
        return finding
    return replace(finding, verdict=Verdict.UNKNOWN, reason=f"{finding.reason}; but {lapse.reason}")


def find_lapse(finding: Finding, evidence: Evidence, assumptions: Collection[Assumption]) -> Lapse | None:
    """Return the first lapse of one of the assumptions that explains the finding."""
    candidates = itertools.chain(lapses(evidence), _starvation(finding, evidence))
    anywhere = replace(finding, nodes=())
    overlapping = [it for it in candidates if it.assumption in assumptions and it.explains(anywhere)]
    # Two stalled nodes may leave no majority, whichever nodes a deadline was for.
    if finding.since_s is not None and len({it.node for it in overlapping if it.assumption in STALLING}) > 1:
        finding = anywhere
    return next((it for it in overlapping if it.explains(finding)), None)


def lapses(evidence: Evidence) -> Iterator[Lapse]:
    """Yield all lapses of a run, starting with the bench's own."""
    yield from bench_failures(evidence)
    yield from _bypasses(evidence)
    yield from _hung_clients(evidence)
    yield from _of_faults(evidence)
    yield from _of_damage(evidence)
    yield from _of_evictions(evidence)
    yield from _of_operators(evidence)
    for node, since_s, until_s in removals(evidence.history):
        yield Lapse(Assumption.MEMBERSHIP, node, since_s, until_s, f"{node} may have been removed at {since_s:.4f}")


def bench_failures(evidence: Evidence) -> Iterator[Lapse]:
    """Yield the failures of the bench or its machine. Nothing shows when they end."""
    for record in evidence.timeline:
        if isinstance(record, BenchFailed):
            reason = f"at {record.at_s:.4f} {record.detail}"
        elif isinstance(record, PortTaken):
            reason = f"{record.node} started at {record.at_s:.4f}, but its port {record.address} was in use by "
            reason += f"{record.program}; stop that program, and run this again"
        else:
            continue
        yield Lapse(Assumption.WORKING_BENCH, None, record.at_s - AFTERMATH_S, math.inf, reason)


def _of_faults(evidence: Evidence) -> Iterator[Lapse]:
    """Yield the lapses of the faults that remove an assumption, unless they are known to have hit nothing."""
    for since_s, until_s, node, fault, hits in fault_periods(evidence.timeline):
        if fault is None or (assumption := fault.REMOVES) is None or (hits and not hits.amount):
            continue
        if assumption is Assumption.BOUNDED_DRIFT and since_s < drift_bounded_until_s(evidence):
            continue
        if assumption is Assumption.WORKING_RESOURCES:
            until_s += AFTERMATH_S * evidence.settings.patience
        reason = f"from {since_s:.4f} {node} was {fault.state}, and this check assumes {assumption}"
        lapse = Lapse(assumption, str(node), since_s, until_s, reason)
        yield lapse._replace(node=None, until_s=math.inf) if assumption in SPREADING else lapse


def _of_damage(evidence: Evidence) -> Iterator[Lapse]:
    """A damaged node may fail at any later time. The other nodes can lose only `objects_at_risk`."""
    if not (damaged := {damage.node for damage in evidence.records(FileDamaged)}):
        return
    members = {start.node for start in evidence.records(Started)} - {node for node, _, _ in removals(evidence.history)}
    for damage in evidence.records(FileDamaged):
        node, since_s = damage.node, damage.at_s
        reason = f"at {since_s:.4f} {damage.file} of {node} was damaged"
        yield Lapse(Assumption.WORKING_RESOURCES, node, since_s, math.inf, reason)
        if 2 * len(damaged) >= len(members):
            yield Lapse(Assumption.NO_OPERATOR, None, since_s, math.inf, f"{reason}, and too few members remained")
        if objects := objects_at_risk(evidence, damage):
            reason += f" while recent writes may have depended on it; let a write succeed before {node} starts again"
            yield Lapse(Assumption.STABLE_STORAGE, None, since_s, math.inf, reason, objects)


def _of_evictions(evidence: Evidence) -> Iterator[Lapse]:
    """Some systems remove a member that stays unreachable. That changes which nodes are a majority."""
    changes = list(evidence.records(Evicted))
    for gone in (it for it in changes if not it.is_back):
        back_s = min((it.at_s for it in changes if it.node == gone.node and it.at_s > gone.at_s), default=math.inf)
        reason = f"at {gone.at_s:.4f} {gone.node} {gone.phrase}; turn off the removal of unreachable members"
        yield Lapse(Assumption.NO_EVICTION, gone.node, gone.at_s, back_s, reason)


def _of_operators(evidence: Evidence) -> Iterator[Lapse]:
    """A node that asks for an operator may stay unavailable, until it logs that it has recovered."""
    lines = list(evidence.records(NeedsOperator))
    for asked in (it for it in lines if not it.has_recovered):
        until_s = min((it.at_s for it in lines if it.node == asked.node and it.at_s > asked.at_s), default=math.inf)
        reason = f"{asked.node} may need an operator: it logged {asked.line!r}"
        yield Lapse(Assumption.NO_OPERATOR, asked.node, asked.at_s - AFTERMATH_S, until_s, reason)


def _bypasses(evidence: Evidence) -> Iterator[Lapse]:
    """From the first link fault on, any information could have travelled past the links."""
    if reason := bypass_reason(evidence):
        since_s = min(began.at_s for began in evidence.records(FaultBegan) if isinstance(began.fault, LinkFault))
        yield Lapse(Assumption.NO_BYPASS, None, since_s, math.inf, reason)


def _hung_clients(evidence: Evidence) -> Iterator[Lapse]:
    """A client that waits past its own timeout has a bug. Its missing responses are not the nodes' fault."""
    timeout_s = evidence.settings.client_timeout_s
    if timeout_s < evidence.settings.election_timeout_s:  # Then a busy machine looks like an outage.
        yield Lapse(Assumption.CLIENT_TIMEOUTS, None, 0.0, math.inf, f"the client timeout was only {timeout_s:g} s")
    for operation in evidence.history:
        waited_s = evidence.end_s - operation.invoked_s
        if math.isinf(operation.completed_s) and waited_s > timeout_s + HUNG_MARGIN_S:
            reason = f"client {operation.client} waited {waited_s:.0f} s for a response from {operation.node}, "
            reason += f"past its timeout of {timeout_s:g} s; set that timeout on its connection"
            yield Lapse(Assumption.CLIENT_TIMEOUTS, None, operation.invoked_s, math.inf, reason)


def _starvation(finding: Finding, evidence: Evidence) -> Iterator[Lapse]:
    """Short waits for a core are normal, so they are a lapse only if they fill much of the finding's interval."""
    if (interval := slow_interval(finding, evidence)) and (starved := starved_nodes(evidence, *interval)):
        nodes = ", ".join(f"{node} for {seconds:.1f} s" for node, seconds in sorted(starved.items()))
        reason = f"from {interval[0]:.4f} to {interval[1]:.4f} nodes waited for a core ({nodes}); "
        reason += "run this on a less busy machine, or raise --patience"
        yield from (Lapse(Assumption.CPU_FOR_ALL, node, interval[0], math.inf, reason) for node in starved)
        if not could_serve_without(set(starved), evidence, *interval):
            yield Lapse(Assumption.CPU_FOR_MAJORITY, None, interval[0], math.inf, reason)


def no_bench_failure(evidence: Evidence) -> Finding:
    """Report UNKNOWN if the bench failed, because that may have caused any later timeout."""
    for failure in bench_failures(evidence):
        blocked = {taken.node for taken in evidence.records(PortTaken)}
        printed = next((exited.printed for exited in evidence.records(Exited) if exited.node in blocked), "")
        return Finding(no_bench_failure.__name__, Verdict.UNKNOWN, failure.reason, details=tuple(printed.splitlines()))
    return Finding(no_bench_failure.__name__, Verdict.VALID, "the bench caused no unintended faults")
