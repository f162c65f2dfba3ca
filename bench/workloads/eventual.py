"""The workload of an eventually consistent store. Any read may be stale, but the healed replicas must converge.

The store may resolve concurrent writes in any way. Successive writes on one node must keep their order. If it
claims linearizable writes, so must those on different nodes.
"""

import itertools
import math
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from functools import partial
from random import Random
from typing import NamedTuple

from bench.checkers.linearizability.calls import violation
from bench.checkers.outages.liveness import first_unwaived, healed_s, settling_s
from bench.checkers.waivers import Outage
from bench.core.analysis.backoff import backoff_end_s
from bench.core.analysis.membership import Membership, MemberState
from bench.core.analysis.other_clients import unrecorded_writes
from bench.core.analysis.periods import after_awake, cluster_fault_periods
from bench.core.checker import Checker, Final, Reads, Scope
from bench.core.evidence import Evidence
from bench.core.operations import Operation, Request
from bench.core.text.phrases import compared
from bench.core.timeline import BenchFroze
from bench.core.values import quoted, shown
from bench.core.verdict import Anomaly, Check, CheckResult, Verdict, passed
from bench.core.workload import KeyState, OpGenerator, WasWritten, Workload
from bench.workloads.key_value import STALE_READS
from bench.workloads.key_value.histories import KeyHistory, key_histories
from bench.workloads.key_value.requests import NO_KEY, Delete, Get, Put
from bench.workloads.key_value.unrecorded import without_shared_keys
from faults.kinds import ClockJump
from faults.phrases import counted, listed

SHARED_KEYS = ("e0", "e1", "e2", "e3")
"""The keys that all clients write. There are few, so that writes conflict."""
REPLACED_SHARE = 0.5
"""The share of its new keys that a client later overwrites or deletes. The others remain, to show lost writes."""
TIE_S = 1.0
"""Writes within this many seconds of each other may get the same timestamp, so either may win."""
NOT_READ = "because the final reads got stuck at another key or node"


def _generator(client: int, rng: Random, deletes: float = 0) -> OpGenerator:
    """Yield writes of new keys, to detect losses, and writes and reads of shared keys, to cause conflicts.

    Some of the new keys are later overwritten or, with the probability `deletes`, deleted.
    """
    to_replace: list[Operation] = []
    now_s = 0.0
    for count in itertools.count(1):
        value = f"{client}.{count}"
        key = rng.choice(SHARED_KEYS)
        request: Request = rng.choice((Put(f"e-{value}", value), Put(key, value), Put(key, value), Get(key), Get(key)))
        if to_replace and now_s - to_replace[0].completed_s > TIE_S:
            (own_key,) = to_replace.pop(0).request.objects
            request = Delete(own_key) if rng.random() < deletes else Put(own_key, value)
        op = yield request
        now_s = op.completed_s
        wrote_own_key = op.ok and key not in request.objects
        if wrote_own_key and rng.random() < REPLACED_SHARE:
            to_replace.append(op)


def _unread(evidence: Evidence, nodes: Collection[str], since_s: float) -> list[Get]:
    """Return the final reads still due: one for each written key that `nodes` have not read since all nodes agreed.

    Only reads from `since_s` on count. The extra read guards against replicas that agreed only by chance.
    """
    order = _write_order(evidence)
    ties_until_s = after_awake(evidence.timeline, since_s, settling_s(evidence.settings) / 2)  # A tie is no outage.
    members = Membership.of(evidence).members

    def have_agreed(history: KeyHistory, reads: Sequence[Operation]) -> bool:
        if any(read.value != reads[0].value for read in reads) or _is_lost(history, reads):
            return False
        overwrite = _overwrite(history, reads[0].value, order)
        if overwrite is None:
            return True
        return overwrite.gap_s <= order.tie_s and reads[0].invoked_s > ties_until_s

    def is_read(history: KeyHistory) -> bool:
        quiet_s = max([since_s, *(effect.write.completed_s for effect in history.acknowledged)])
        reads = [op for op in history.reads if op.invoked_s >= quiet_s and op.node in members]
        readers = {read.node for read in reads}
        last: dict[str, Operation] = {}
        for count, read in enumerate(reads, 1):
            last[read.node] = read
            if last.keys() == readers and have_agreed(history, list(last.values())):
                return any(later.node in nodes for later in reads[count:])
        return False

    written = [history for history in key_histories(evidence).values() if history.effects]
    if not written:
        return [Get(SHARED_KEYS[0])]
    is_shared = unrecorded_writes(evidence).shared_patterns
    return [Get(history.key) for history in written if not is_shared(history.key) and not is_read(history)]


def _writes_of(history: KeyHistory, value: str | None) -> list[Operation]:
    """Return the writes that may have left this value. For None, that includes deletions refused for an absent key."""
    writes = [effect.write for effect in history.effects.get(value, ())]
    if value is None:
        writes += [op for op, _ in history.writes if op.reason == NO_KEY]
    return writes


def _is_lost(history: KeyHistory, reads: Sequence[Operation]) -> bool:
    """Return whether none of the reads found a key that was written and never deleted."""
    return bool(history.acknowledged) and not _writes_of(history, None) and all(read.value is None for read in reads)


class _WriteOrder(NamedTuple):
    """The conditions under which the later of two writes must win."""

    across_nodes: bool
    tie_s: float
    skews: Sequence[tuple[float, float]]
    """The times at which a clock was wrong. A hybrid clock stays ahead until the true time catches up."""


def _write_order(evidence: Evidence) -> _WriteOrder:
    if evidence.guarantees.get("consistency") == "linearizable-writes":
        return _WriteOrder(across_nodes=True, tie_s=0, skews=())
    skews = [
        (period.since_s, period.until_s + max(0, period.fault.offset_s))
        for period in cluster_fault_periods(evidence)
        if isinstance(period.fault, ClockJump)
    ]
    return _WriteOrder(across_nodes=False, tie_s=TIE_S, skews=skews)


class _Overwrite(NamedTuple):
    """A write, and a later one on the same key that must win over it."""

    old: Operation
    new: Operation

    @property
    def gap_s(self) -> float:
        return self.new.invoked_s - self.old.completed_s


def _overwrite(history: KeyHistory, value: str | None, order: _WriteOrder) -> _Overwrite | None:
    """Return a write of `value` and a later write that must replace it, or None if `value` may be the final value."""
    old_writes = _writes_of(history, value)

    def is_ordered(write: Operation) -> bool:
        """Return whether the write's timestamp can be trusted: it was acknowledged while no clock was skewed."""
        is_skewed = any(since_s <= write.completed_s and write.invoked_s <= until_s for since_s, until_s in order.skews)
        return write.ok and not is_skewed

    def replaces(new: Operation, old: Operation) -> bool:
        """Return whether write `new` must win over `old`, because its node already had `old` and no clock was wrong.

        If `new` is a deletion, an earlier read of the old value on that node also counts as evidence.
        """
        sightings = [old]
        if isinstance(new.request, Delete) and len(old_writes) == 1:
            sightings += [op for op in history.reads if op.value == value and op.completed_s > old.completed_s]
        earlier = (op for op in sightings if op.completed_s < new.invoked_s)
        return is_ordered(new) and any(order.across_nodes or op.node == new.node for op in earlier)

    overwrites = []
    for old in old_writes:
        if not is_ordered(old):
            return None
        newest_first = (effect.write for effect in reversed(history.acknowledged) if effect.value != value)
        new = next((write for write in newest_first if replaces(write, old)), None)
        if new is None:
            return None
        overwrites.append(_Overwrite(old, new))
    return min(overwrites, key=lambda overwrite: overwrite.gap_s, default=None)


class _FinalState(NamedTuple):
    """The state of a key after its last write and the last fault."""

    history: KeyHistory
    reads: list[Operation]
    """The last successful read of each node."""
    quiet_s: float
    """The time of the key's last write or of the last fault's end, whichever is later."""
    is_overdue: bool
    """Whether the reads came late enough for the replicas to have converged."""


def _final_states(evidence: Evidence) -> Iterator[_FinalState]:
    faults_ended_s = healed_s(evidence)
    wait_s = settling_s(evidence.settings)
    backoff_s = backoff_end_s(evidence.timeline)
    freezes = list(evidence.records(BenchFroze))
    removed = {node for node, member_state in Membership.of(evidence).items() if member_state is MemberState.REMOVED}
    for history in key_histories(evidence).values():
        if not history.effects:
            continue
        quiet_s = max(faults_ended_s, _last_write_s(history))
        last = {op.node: op for op in history.reads if op.invoked_s >= quiet_s and op.node not in removed}
        reads = [last[node] for node in sorted(last)]
        due_s = after_awake(freezes, max(quiet_s, backoff_s), wait_s)
        is_overdue = bool(reads) and all(read.invoked_s >= due_s for read in reads)
        yield _FinalState(history, reads, quiet_s, is_overdue)


def _last_write_s(history: KeyHistory) -> float:
    """Return when the key's last write was acknowledged or, if its outcome is unknown, invoked."""
    effects = itertools.chain.from_iterable(history.effects.values())
    return max(effect.write.completed_s if effect.acknowledged else effect.write.invoked_s for effect in effects)


def replicas_agree(evidence: Evidence) -> CheckResult:
    """Check that all nodes eventually return the same value for each key, once writes and faults have ended."""
    check = "replicas_agree"
    states = list(_final_states(evidence))
    nodes = {read.node for state in states for read in state.reads}
    undecided = 0
    for history, reads, quiet_s, is_overdue in states:
        differ = len({read.value for read in reads}) > 1
        if differ and is_overdue:
            waited_s = min(read.invoked_s for read in reads) - quiet_s
            others = [read.value for read in reads]
            values = [f"{read.node} read {quoted(read.value, *others)}" for read in reads]
            reason = f"the replicas of {shown(history.key)} still differ {waited_s:.0f} s "
            reason += f"after its last write and the last fault: {listed(values)}"
            # No wait is long enough to prove that they will never agree.
            result = replace(violation(check, reason, *reads), verdict=Verdict.OUTAGE, since_s=quiet_s)
            return first_unwaived([Outage(result, math.inf)], evidence, CheckResult(check, Verdict.UNKNOWN, reason))
        if differ or not reads or len(reads) < len(nodes):
            undecided += 1
    keys = counted(len(states), "written key")
    if undecided or not states:
        return CheckResult(check, Verdict.UNKNOWN, f"{undecided} of {keys} not read until all nodes agreed, {NOT_READ}")
    return CheckResult(check, Verdict.VALID, f"{keys}, each the same on {listed(sorted(nodes))}")


def writes_survive_eventually(evidence: Evidence) -> CheckResult:
    """Check that each key with an acknowledged write ends with a value on some node."""
    check = "writes_survive_eventually"
    states = [state for state in _final_states(evidence) if state.history.acknowledged]
    if not states:
        return CheckResult(check, Verdict.UNKNOWN, "no write was acknowledged, so nothing was checked")
    absent = [state for state in states if _is_lost(state.history, state.reads)]
    if lost := [state for state in absent if state.is_overdue]:
        history, reads, _, _ = lost[0]
        write, value, _, _ = history.acknowledged[0]
        reason = f"{shown(history.key)} = {quoted(value)} "
        reason += f"was acknowledged by {write.node} at {write.completed_s:.4f}, "
        reason += f"but {listed([read.node for read in reads])} still read no value at {reads[0].invoked_s:.4f}"
        return violation(check, reason, write, *reads).named(Anomaly.LOST_WRITE)
    keys = counted(len(states), "acknowledged key")
    if absent:
        return CheckResult(check, Verdict.UNKNOWN, f"{len(absent)} of {keys} not read back, {NOT_READ}")
    return CheckResult(check, Verdict.VALID, f"{keys}, each read back")


def newer_writes_win(evidence: Evidence) -> CheckResult:
    """Check that no key ends in a state that a later write had replaced.

    Unless the system claims linearizable writes, both writes must have gone to one node while no clock was skewed.
    """
    check = "newer_writes_win"
    order = _write_order(evidence)
    doubts = []
    count = 0
    for history, reads, _, is_overdue in _final_states(evidence):
        if reads and any(_overwrite(history, value, order) for value in history.effects):
            count += 1
        if len({read.value for read in reads}) != 1:
            continue
        overwrite = _overwrite(history, reads[0].value, order)
        if overwrite is None:
            continue
        old, new = overwrite
        with compared([old, new]):
            reason = f"{new.node} acknowledged {new.request.describe()}, sent {overwrite.gap_s:.4f} s after "
            reason += f"{old.request.describe()}, but the older write won on {listed([read.node for read in reads])}"
        if overwrite.gap_s <= order.tie_s:
            tie = f"their timestamps may be equal; use finer timestamps, or write more than {TIE_S:g} s apart"
            doubts.append(f"{reason}; {tie}")
        elif not is_overdue:
            doubts.append(f"{reason}; the reads ended too soon")
        else:
            return violation(check, reason, old, new, *reads).named(Anomaly.LOST_WRITE)
    if doubts:
        return CheckResult(check, Verdict.UNKNOWN, doubts[0])
    reason = f"{counted(count, 'overwritten or deleted key')}, none back in an older state"
    return passed(check, count, reason, "no node overwrote a key while the clocks were correct")


def _despite_other_clients(check: Check, evidence: Evidence, was_written: WasWritten) -> CheckResult:
    """Repeat the check without reads of other clients' writes, and without the keys that end with such a write.

    Even an older write by another client may win.
    """

    def is_theirs(op: Operation) -> bool:
        if not isinstance(op.request, Get) or not op.ok:
            return False
        return was_written(KeyState(op.request.key, op.completed_s))

    last_reads = {(op.node, op.request.key): op for op in evidence.history if isinstance(op.request, Get) and op.ok}
    their_keys = {key for (_, key), read in last_reads.items() if is_theirs(read)}
    history = tuple(op for op in evidence.history if their_keys.isdisjoint(op.request.objects) and not is_theirs(op))
    return check(replace(evidence, history=history))


EVENTUAL = Workload(
    name="eventual",
    generator=_generator,
    needs=("put", "get", "eventual_consistency"),
    unread=_unread,
    write=Put,
    checkers=(
        Checker(writes_survive_eventually, Reads.VALUES, Scope.RUN, Final.NONE, examines=without_shared_keys),
        Checker(newer_writes_win, Reads.VALUES, Scope.RUN, Final.NONE, examines=without_shared_keys),
        Checker(replicas_agree, Reads.VALUES, Scope.RUN, Final.NONE, examines=without_shared_keys),
        STALE_READS,
    ),
    despite_other_clients=_despite_other_clients,
    request_types=(Put, Get, Delete),
)
EVENTUAL_WITH_DELETES = replace(EVENTUAL, generator=partial(_generator, deletes=0.5), needs=(*EVENTUAL.needs, "delete"))
