"""The black-box check that acknowledged writes survive.

Acknowledgements carry a log index (modify_index), which identifies the last write of each key. A *fresh* read must
return that write's value, or the value of a write that was acknowledged later or has an unknown outcome.

A read is fresh as of some instant if it must reflect all writes acknowledged before then. A linearizable read is
fresh as of its invocation, and so is a lease read while clock drift is bounded. A stale read is fresh as of the last
time the cluster converged (`agreed` in the timeline), unless its node has restarted since. Other reads are ignored.
"""

from __future__ import annotations

import bisect
import itertools
from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import NamedTuple

import msgspec

from bench.checkers.clocks import fresh_reads
from bench.checkers.fault_coverage import duplicated_writes
from bench.checkers.stable_storage import assumes_stable_storage
from bench.core.evidence import Evidence, Record
from bench.core.operations import Cas, Delete, Freshness, Get, Operation, Outcome, Put, Response
from bench.core.phrases import counted, short
from bench.core.timeline import line
from bench.core.verdict import Finding, Verdict

CHECK = "acknowledged_writes_survive"
RESTART_EVENTS = ("kill", "restart", "died", "shut_down")
"""Events after which a node may serve older data than before."""


class Effect(NamedTuple):
    """The effect of one write on one key."""

    write: Operation
    value: str | None
    """None for a deletion."""
    log_index: int
    """-1 if unknown."""

    @property
    def acknowledged(self) -> bool:
        return self.write.outcome is Outcome.OK


class FreshRead(NamedTuple):
    read: Operation
    value: str | None
    since_s: float
    """The read must reflect all writes acknowledged before this time."""


@assumes_stable_storage
def acknowledged_writes_survive(evidence: Evidence) -> Finding:
    """Check that each fresh read returns the last acknowledged write of its key, or a possibly later one.

    Reports UNKNOWN if a key has no fresh read after its last acknowledged write.
    """
    effects, reads = _by_key(evidence)
    acknowledged = {
        key: key_effects for key, key_effects in effects.items() if any(effect.acknowledged for effect in key_effects)
    }
    unread = 0
    for key, key_effects in acknowledged.items():
        done = [effect for effect in key_effects if effect.acknowledged]
        key_history = _KeyHistory(key_effects)
        for read in reads[key]:
            if loss := _find_loss(key, key_history, read):
                write, reason = loss
                shown = (line(write), line(read.read))
                return Finding(CHECK, Verdict.INVALID, reason, read.read.completed_s, shown).about(write, read.read)
        last_s = max(effect.write.completed_s for effect in done)
        unread += not any(read.since_s >= last_s for read in reads[key])
    return _summarize(acknowledged.values(), unread)


def _summarize(acknowledged: Iterable[list[Effect]], unread: int) -> Finding:
    per_key = list(acknowledged)
    if not per_key:
        return Finding(CHECK, Verdict.UNKNOWN, "no write was acknowledged, so nothing was checked")
    if unread:
        reason = f"{unread} of {counted(len(per_key), 'written key')} not read back after the last acknowledged write, "
        reason += "so end the scenario with read_back(cluster)"
        return Finding(CHECK, Verdict.UNKNOWN, reason)
    count = sum(effect.acknowledged for key_effects in per_key for effect in key_effects)
    each = (
        "each read back" if count == len(per_key) else f"of {counted(len(per_key), 'key')}, the last of each read back"
    )
    return Finding(CHECK, Verdict.VALID, f"{counted(count, 'acknowledged write')}, {each}")


def _by_key(evidence: Evidence) -> tuple[dict[str, list[Effect]], dict[str, list[FreshRead]]]:
    fresh, duplicated = _Freshness(evidence), duplicated_writes(evidence)
    effects: dict[str, list[Effect]] = defaultdict(list)
    reads: dict[str, list[FreshRead]] = defaultdict(list)
    for part in evidence.single_key_operations:
        match part.request:
            case Get(key=key, freshness=freshness) if part.outcome is Outcome.OK:
                since_s = fresh.since(part, freshness)
                if since_s is not None:
                    reads[key].append(FreshRead(part, part.value, since_s))
            case Put(key=key, value=value) | Cas(key=key, value=value):
                effects[key] += _effects(part, value, duplicated(part))
            case Delete(key=key):
                effects[key] += _effects(part, None, duplicated(part))
    return effects, reads


def _effects(write: Operation, value: str | None, duplicated: bool) -> Iterator[Effect]:
    if write.outcome is not Outcome.FAILED:
        yield Effect(write, value, -1 if write.modify_index is None else write.modify_index)
    if duplicated:
        again = msgspec.structs.replace(write, response=Response(Outcome.UNKNOWN, "it may have been duplicated"))
        yield Effect(again, value, -1)


class _KeyHistory:
    """The effects on one key, indexed for checking reads."""

    def __init__(self, effects: Iterable[Effect]) -> None:
        effects = list(effects)
        done = sorted(
            (effect for effect in effects if effect.acknowledged), key=lambda effect: effect.write.completed_s
        )
        self._by_log = all(effect.log_index >= 0 for effect in done)
        """Whether every acknowledged write has a log index. Otherwise only real time orders the writes."""
        self._done_s = [effect.write.completed_s for effect in done]
        self._last = list(itertools.accumulate(done, self._later))
        """`_last[i]` is the latest write acknowledged by `_done_s[i]`, in log order or else by invocation time."""
        self._of_value: dict[str | None, list[Effect]] = defaultdict(list)
        for effect in effects:
            self._of_value[effect.value].append(effect)

    def last_acknowledged(self, since_s: float) -> Effect | None:
        """Return the latest write that was acknowledged by `since_s`."""
        count = bisect.bisect_right(self._done_s, since_s)
        return self._last[count - 1] if count else None

    def _later(self, effect: Effect, other: Effect) -> Effect:
        return other if self._start(other) > self._start(effect) else effect

    def _start(self, effect: Effect) -> float:
        """Return the write's log index or invocation time. Write B overwrites write A if `_end(A) < _start(B)`."""
        return effect.log_index if self._by_log else effect.write.invoked_s

    def _end(self, effect: Effect) -> float:
        return effect.log_index if self._by_log else effect.write.completed_s

    def may_follow(self, last: Effect, read: FreshRead) -> bool:
        """Return whether the read's value may have been written between `last` and the read."""
        return any(
            (not effect.acknowledged or self._end(effect) > self._start(last))
            and effect.write.invoked_s <= read.read.completed_s
            for effect in self._of_value[read.value]
        )


def _find_loss(key: str, key_history: _KeyHistory, read: FreshRead) -> tuple[Operation, str] | None:
    """Return the write that the read missed, with a description, or None."""
    last = key_history.last_acknowledged(read.since_s)
    if last is None or read.value == last.value or key_history.may_follow(last, read):
        return None
    expected = f"{key} = {short(last.value)!r}" if last.value is not None else f"the deletion of {key}"
    actual = repr(short(read.value)) if read.value is not None else "no value"
    return last.write, (
        f"{expected} was acknowledged by {last.write.node} at {last.write.completed_s:.4f}, "
        f"but {read.read.node} read {actual} at {read.read.invoked_s:.4f}"
    )


class _Freshness:
    """The time as of which each read is fresh, according to the timeline."""

    def __init__(self, evidence: Evidence) -> None:
        self._convergence: dict[str, list[tuple[float, float | None]]] = defaultdict(list)
        """Per node, a list of (event time, converged since). The latter is None for a crash or restart."""
        self._is_fresh = fresh_reads(evidence)
        for record in evidence.timeline:
            self._add(record)

    def _add(self, record: Record) -> None:
        match record:
            case {"event": "agreed", "nodes": nodes, "since_s": since_s}:
                for node in nodes:
                    self._convergence[node].append((record["at_s"], since_s))
            case {"event": event, "node": node} if event in RESTART_EVENTS:
                self._convergence[node].append((record["at_s"], None))

    def since(self, read: Operation, freshness: Freshness) -> float | None:
        """Return the time as of which the read is fresh, or None."""
        if freshness is Freshness.STALE:
            return self._converged_since(read)
        return read.invoked_s if self._is_fresh(read) else None

    def _converged_since(self, read: Operation) -> float | None:
        before = [since_s for at_s, since_s in self._convergence[read.node] if at_s <= read.invoked_s]
        restarted = any(
            since_s is None and read.invoked_s < at_s <= read.completed_s
            for at_s, since_s in self._convergence[read.node]
        )
        return before[-1] if before and not restarted else None
