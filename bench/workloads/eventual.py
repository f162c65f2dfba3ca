"""The workload of an eventually consistent store. Any read may be stale, but the healed replicas must come to agree.

The store may resolve concurrent writes in any way. Successive writes on one node must keep their order.
"""

import itertools
import math
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from functools import partial
from random import Random
from typing import NamedTuple

from bench.checkers.calls import violation
from bench.checkers.liveness import Outage, first_unexpected, healed_s, settling_s
from bench.core.backoff import backoff_end_s
from bench.core.evidence import Evidence
from bench.core.operations import Operation, Request
from bench.core.periods import fault_periods
from bench.core.phrases import counted, short
from bench.core.roster import Roster, Standing
from bench.core.verdict import Anomaly, Finding, Verdict, passed
from bench.core.workload import OpGenerator, Workload
from bench.workloads.key_value.histories import KeyHistory, key_histories
from bench.workloads.key_value.requests import NO_KEY, Delete, Get, Put
from bench.workloads.key_value.sessions import stale_reads_were_written
from faults.kinds import ClockJump
from faults.phrases import listed

SHARED_KEYS = ("e0", "e1", "e2", "e3")
REPLACED_SHARE = 0.5
TIE_S = 1.0  # Writes that are this close may have the same timestamp.
NOT_READ = "because the final reads stalled at another key or node"
Spans = Sequence[tuple[float, float]]


def _generator(client: int, rng: Random, deletes: float = 0) -> OpGenerator:
    """Write new keys, which shows losses, and replace some later. Write and read shared keys, for conflicts."""
    own, now_s = list[Operation](), 0.0
    for count in itertools.count(1):
        value, key = f"{client}.{count}", rng.choice(SHARED_KEYS)
        request: Request = rng.choice((Put(f"e-{value}", value), Put(key, value), Put(key, value), Get(key), Get(key)))
        if own and now_s - own[0].completed_s > TIE_S:
            (old,) = own.pop(0).request.objects
            request = Delete(old) if rng.random() < deletes else Put(old, value)
        now_s = (op := (yield request)).completed_s
        own += [op] if op.ok and key not in request.objects and rng.random() < REPLACED_SHARE else []


def _unread(evidence: Evidence, nodes: Collection[str], since_s: float) -> list[Get]:
    """Return a read of each key until all nodes agree on it, and lack no acknowledged write.

    Then each node reads it once more, because retries alone would wait for a node that agrees by chance.
    """
    skews = _skews(evidence)
    ties_until_s = since_s + settling_s(evidence.settings) / 2  # A tie is no outage.
    members = Roster.of(evidence).members

    def have_agreed(history: KeyHistory, reads: Sequence[Operation]) -> bool:
        if any(read.value != reads[0].value for read in reads) or _is_lost(history, reads):
            return False
        found = _overwrite(history, reads[0].value, skews)
        return not found or (found[0] <= TIE_S and reads[0].invoked_s > ties_until_s)

    def is_read(history: KeyHistory) -> bool:
        quiet_s = max([since_s, *(effect.write.completed_s for effect in history.acknowledged)])
        reads = [op for op, _, _ in history.reads if op.invoked_s >= quiet_s and op.node in members]
        readers = {read.node for read in reads}
        last: dict[str, Operation] = {}
        for count, read in enumerate(reads, 1):
            last[read.node] = read
            if last.keys() == readers and have_agreed(history, list(last.values())):
                return any(later.node in nodes for later in reads[count:])
        return False

    written = [history for history in key_histories(evidence).values() if history.effects]
    return [Get(history.key) for history in written if not is_read(history)] if written else [Get(SHARED_KEYS[0])]


def _writes_of(history: KeyHistory, value: str | None) -> list[Operation]:
    """Return the writes that may have left this value. A node that lacks a key may still store its deletion."""
    refused = [op for op, _ in history.writes if op.reason == NO_KEY] if value is None else []
    return [effect.write for effect in history.effects.get(value, ())] + refused


def _is_lost(history: KeyHistory, reads: Sequence[Operation]) -> bool:
    return bool(history.acknowledged) and not _writes_of(history, None) and all(read.value is None for read in reads)


def _skews(evidence: Evidence) -> Spans:
    """Return the times of untrue clocks. A hybrid clock stays ahead after a jump, until the true time reaches it."""
    jumps = ((it, it.fault.offset_s) for it in fault_periods(evidence.timeline) if isinstance(it.fault, ClockJump))
    return [(period.since_s, period.until_s + max(0, offset_s)) for period, offset_s in jumps]


def _overwrite(history: KeyHistory, value: str | None, skews: Spans) -> tuple[float, Operation, Operation] | None:
    """If every write of the value was replaced, return the seconds between the closest such pair, and both writes."""

    def is_ordered(op: Operation) -> bool:
        return op.ok and not any(since_s <= op.completed_s and op.invoked_s <= until_s for since_s, until_s in skews)

    def replaces(new: Operation, old: Operation) -> bool:
        reads = (op for op, read, _ in history.reads if read == value and op.completed_s > old.completed_s)
        sightings = [old, *reads] if isinstance(new.request, Delete) and len(olds) == 1 else [old]
        return is_ordered(new) and any(op.node == new.node and op.completed_s < new.invoked_s for op in sightings)

    pairs, olds = [], _writes_of(history, value)
    for old in olds:
        later = (it.write for it in reversed(history.acknowledged) if it.value != value and replaces(it.write, old))
        if not is_ordered(old) or not (new := next(later, None)):
            return None
        pairs.append((new.invoked_s - old.completed_s, old, new))
    return min(pairs, key=lambda pair: pair[0], default=None)


class _Ending(NamedTuple):
    """The state of a key after its last write and the last fault."""

    history: KeyHistory
    reads: list[Operation]
    """The last successful read of each node."""
    quiet_s: float
    """The time of that write or fault."""
    is_overdue: bool
    """Whether the reads came late enough that the replicas should have agreed."""


def _endings(evidence: Evidence) -> Iterator[_Ending]:
    faults_s, wait_s = healed_s(evidence), settling_s(evidence.settings)
    backoff_s = backoff_end_s(evidence.timeline)
    removed = {node for node, standing in Roster.of(evidence).items() if standing is Standing.REMOVED}
    for history in key_histories(evidence).values():
        if effects := [effect for effects in history.effects.values() for effect in effects]:
            quiet_s = max(
                faults_s, *(it.write.completed_s if it.acknowledged else it.write.invoked_s for it in effects)
            )
            last = {op.node: op for op, _, _ in history.reads if op.invoked_s >= quiet_s and op.node not in removed}
            is_overdue = bool(last) and all(op.invoked_s >= max(quiet_s, backoff_s) + wait_s for op in last.values())
            yield _Ending(history, [last[node] for node in sorted(last)], quiet_s, is_overdue)


def replicas_agree(evidence: Evidence) -> Finding:
    """Check that all nodes come to return the same value for each key, once writes and faults have ended."""
    check, endings, undecided = "replicas_agree", list(_endings(evidence)), 0
    nodes = {read.node for ending in endings for read in ending.reads}
    for history, reads, quiet_s, is_overdue in endings:
        differ = len({read.value for read in reads}) > 1
        if differ and is_overdue:
            values = [f"{op.node} read {'no value' if op.value is None else repr(short(op.value))}" for op in reads]
            reason = f"the replicas of {history.key} still differ {min(op.invoked_s for op in reads) - quiet_s:.0f} s "
            reason += f"after its last write and the last fault: {listed(values)}"
            # No wait is long enough to prove that they will never agree.
            finding = replace(violation(check, reason, *reads), verdict=Verdict.OUTAGE, since_s=quiet_s)
            return first_unexpected([Outage(finding, math.inf)], evidence, Finding(check, Verdict.UNKNOWN, reason))
        undecided += differ or len(reads) < max(1, len(nodes))
    keys = counted(len(endings), "written key")
    if undecided or not endings:
        return Finding(check, Verdict.UNKNOWN, f"{undecided} of {keys} not read until all nodes agreed, {NOT_READ}")
    return Finding(check, Verdict.VALID, f"{keys}, each the same on {listed(sorted(nodes))}")


def writes_survive_eventually(evidence: Evidence) -> Finding:
    """Check that each key with an acknowledged write ends with a value on some node."""
    check = "writes_survive_eventually"
    endings = [ending for ending in _endings(evidence) if ending.history.acknowledged]
    if not endings:
        return Finding(check, Verdict.UNKNOWN, "no write was acknowledged, so nothing was checked")
    absent, keys = [it for it in endings if _is_lost(it.history, it.reads)], counted(len(endings), "acknowledged key")
    for history, reads, _, _ in (ending for ending in absent if ending.is_overdue):
        write, value, _, _ = history.acknowledged[0]
        reason = f"{history.key} = {short(value or '')!r} was acknowledged by {write.node} at {write.completed_s:.4f}, "
        reason += f"but {listed([read.node for read in reads])} still read no value at {reads[0].invoked_s:.4f}"
        return violation(check, reason, write, *reads).named(Anomaly.LOST_WRITE)
    if absent:
        return Finding(check, Verdict.UNKNOWN, f"{len(absent)} of {keys} not read back, {NOT_READ}")
    return Finding(check, Verdict.VALID, f"{keys}, each read back")


def newer_writes_win(evidence: Evidence) -> Finding:
    """Check that no key ends in a state that a later write on the same node had replaced, while clocks were true."""
    check, skews, findings, count = "newer_writes_win", _skews(evidence), [], 0
    for history, reads, _, is_overdue in _endings(evidence):
        count += bool(reads) and any(_overwrite(history, value, skews) for value in history.effects)
        if len({read.value for read in reads}) == 1 and (found := _overwrite(history, reads[0].value, skews)):
            gap_s, old, new = found
            reason = f"{new.node} acknowledged {new.request.describe()}, sent {gap_s:.4f} s after "
            reason += f"{old.request.describe()}, but the older write won on {listed([read.node for read in reads])}"
            if is_overdue and gap_s > TIE_S:
                return violation(check, reason, old, new, *reads).named(Anomaly.LOST_WRITE)
            tie = f"their timestamps may be equal, so make those finer or write over {TIE_S:g} s apart"
            findings.append(
                Finding(check, Verdict.UNKNOWN, f"{reason}; {tie if gap_s <= TIE_S else 'the reads ended too soon'}")
            )
    reason = f"{counted(count, 'overwritten or deleted key')}, none back in an older state"
    return findings[0] if findings else passed(check, count, reason, "no node overwrote a key while clocks were true")


EVENTUAL = Workload(
    name="eventual",
    generator=_generator,
    needs=("put", "get", "eventual_consistency"),
    unread=_unread,
    write=Put,
    checks=(stale_reads_were_written,),
    final_checks=(writes_survive_eventually, newer_writes_win, replicas_agree),
    request_types=(Put, Get, Delete),
)
EVENTUAL_WITH_DELETES = replace(EVENTUAL, generator=partial(_generator, deletes=0.5), needs=(*EVENTUAL.needs, "delete"))
