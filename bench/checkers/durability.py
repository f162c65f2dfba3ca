"""Durability: what was acknowledged is there, as far as clients can tell.

Clients know of a key which writes of it were acknowledged and where each stands in the log (its modify_index). So they
know which was the last, and what a *fresh* read of the key may show: what the last one left, or what a write left that
may have come after it, because its outcome is unknown or because it was acknowledged later.

A read is fresh from some instant on: whatever was acknowledged before must be seen. A linearizable read is fresh from
when it was asked for. So is a read by a lease, as long as clocks run alike. A stale read is fresh only where the bench
has seen that all members had applied the same log (`agreed` in the timeline), from then on, and until the node starts
again. All other reads show what they like.
"""

from __future__ import annotations

import bisect
import itertools
from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import NamedTuple

import msgspec

from bench.checkers.clocks import fresh_reads
from bench.checkers.fault_coverage import done_besides
from bench.checkers.stable_storage import rests_on_stable_storage
from bench.core.evidence import Evidence, Record
from bench.core.operations import Cas, Delete, Freshness, Get, Operation, Outcome, Put, Response
from bench.core.phrases import counted, short
from bench.core.timeline import line
from bench.core.verdict import Finding, Verdict

CHECK = "acknowledged_writes_survive"
STARTS_ANEW = ("kill", "restart", "died", "shut_down")
"""After which a node may read what is older than what it read before."""


class Effect(NamedTuple):
    """What one write leaves at one key."""

    write: Operation
    value: str | None
    """None is no key."""
    stands_at: int
    """Its index in the log; -1 if nobody was told."""

    @property
    def acknowledged(self) -> bool:
        return self.write.outcome is Outcome.OK


class FreshRead(NamedTuple):
    read: Operation
    value: str | None
    since_s: float
    """Whatever was acknowledged before must be seen."""


@rests_on_stable_storage
def acknowledged_writes_survive(evidence: Evidence) -> Finding:
    """Every fresh read of a key shows what the last acknowledged write left there, or what may have come after it; and
    of each key that was written there is a fresh read after the last acknowledgement.

    UNKNOWN where a key was not read so.
    """
    effects, reads = _by_key(evidence)
    acknowledged = {key: found for key, found in effects.items() if any(effect.acknowledged for effect in found)}
    unread = 0
    for key, found in acknowledged.items():
        done = [effect for effect in found if effect.acknowledged]
        written = _Written(found)
        for read in reads[key]:
            if wrong := _lost(key, written, read):
                write, reason = wrong
                shown = (line(write), line(read.read))
                return Finding(CHECK, Verdict.INVALID, reason, read.read.completed_s, shown).about(write, read.read)
        last_s = max(effect.write.completed_s for effect in done)
        unread += not any(read.since_s >= last_s for read in reads[key])
    return _summed_up(acknowledged.values(), unread)


def _summed_up(acknowledged: Iterable[list[Effect]], unread: int) -> Finding:
    keys = list(acknowledged)
    if not keys:
        return Finding(CHECK, Verdict.UNKNOWN, "no write was acknowledged, so nothing was checked")
    if unread:
        reason = f"{unread} of {counted(len(keys), 'written key')} not read back after the last acknowledged write, "
        reason += "as read_back(cluster) does"
        return Finding(CHECK, Verdict.UNKNOWN, reason)
    count = sum(effect.acknowledged for found in keys for effect in found)
    each = "each read back" if count == len(keys) else f"of {len(keys)} keys, the last of each read back"
    return Finding(CHECK, Verdict.VALID, f"{counted(count, 'acknowledged write')}, {each}")


def _by_key(evidence: Evidence) -> tuple[dict[str, list[Effect]], dict[str, list[FreshRead]]]:
    """What writes may have left at each key, and the fresh reads of it."""
    fresh, besides = _Freshness(evidence), done_besides(evidence)
    effects: dict[str, list[Effect]] = defaultdict(list)
    reads: dict[str, list[FreshRead]] = defaultdict(list)
    for part in evidence.parts:
        match part.request:
            case Get(key=key, freshness=freshness) if part.outcome is Outcome.OK:
                since_s = fresh.since(part, freshness)
                if since_s is not None:
                    reads[key].append(FreshRead(part, part.value, since_s))
            case Put(key=key, value=value) | Cas(key=key, value=value):
                effects[key] += _effects(part, value, besides(part))
            case Delete(key=key):
                effects[key] += _effects(part, None, besides(part))
    return effects, reads


def _effects(write: Operation, value: str | None, besides: bool) -> Iterator[Effect]:
    """What the write may have left."""
    if write.outcome is not Outcome.FAILED:
        yield Effect(write, value, -1 if write.modify_index is None else write.modify_index)
    if besides:
        again = msgspec.structs.replace(write, response=Response(Outcome.UNKNOWN, "it may have come twice"))
        yield Effect(again, value, -1)


class _Written:
    """The effects at one key, as reads of it are judged by them."""

    def __init__(self, effects: Iterable[Effect]) -> None:
        effects = list(effects)
        done = sorted((one for one in effects if one.acknowledged), key=lambda effect: effect.write.completed_s)
        self._by_log = all(effect.stands_at >= 0 for effect in done)
        """Whether all say where they stand in the log. Otherwise it is only known that a write which was asked for when
        another had been acknowledged came after that one."""
        self._done_s = [effect.write.completed_s for effect in done]
        self._last = list(itertools.accumulate(done, self._later))
        """Of those up to each the last in the log, or the one that was asked for last."""
        self._of_value: dict[str | None, list[Effect]] = defaultdict(list)
        for effect in effects:
            self._of_value[effect.value].append(effect)

    def due(self, since_s: float) -> Effect | None:
        """The last of what had been acknowledged by then."""
        count = bisect.bisect_right(self._done_s, since_s)
        return self._last[count - 1] if count else None

    def _later(self, one: Effect, other: Effect) -> Effect:
        return other if self._since(other) > self._since(one) else one

    def _since(self, effect: Effect) -> float:
        """What is over by then, the write has replaced."""
        return effect.stands_at if self._by_log else effect.write.invoked_s

    def _until(self, effect: Effect) -> float:
        return effect.stands_at if self._by_log else effect.write.completed_s

    def may_follow(self, last: Effect, read: FreshRead) -> bool:
        """Whether the value that was read may have come between that and the read."""
        return any(
            (not effect.acknowledged or self._until(effect) > self._since(last))
            and effect.write.invoked_s <= read.read.completed_s
            for effect in self._of_value[read.value]
        )


def _lost(key: str, written: _Written, read: FreshRead) -> tuple[Operation, str] | None:
    """The write that it ought to show, and what is wrong in words; None if nothing is."""
    last = written.due(read.since_s)
    if last is None or read.value == last.value or written.may_follow(last, read):
        return None
    told = f"{key} = {short(last.value)!r}" if last.value is not None else f"the deletion of {key}"
    found = repr(short(read.value)) if read.value is not None else "no value"
    return last.write, (
        f"{told} was acknowledged by {last.write.node} at {last.write.completed_s:.4f}, "
        f"but {read.read.node} read {found} at {read.read.invoked_s:.4f}"
    )


class _Freshness:
    """From when on reads are fresh, by what the bench saw."""

    def __init__(self, evidence: Evidence) -> None:
        self._told: dict[str, list[tuple[float, float | None]]] = defaultdict(list)
        """Of each node, when something was seen, and since when it had what all had; None where that has ended."""
        self._is_fresh = fresh_reads(evidence)
        for record in evidence.timeline:
            self._take(record)

    def _take(self, record: Record) -> None:
        match record:
            case {"event": "agreed", "nodes": nodes, "since_s": since_s}:
                for node in nodes:
                    self._told[node].append((record["at_s"], since_s))
            case {"event": event, "node": node} if event in STARTS_ANEW:
                self._told[node].append((record["at_s"], None))

    def since(self, read: Operation, freshness: Freshness) -> float | None:
        """None of a read that is not fresh."""
        if freshness is Freshness.STALE:
            return self._agreed_since(read)
        return read.invoked_s if self._is_fresh(read) else None

    def _agreed_since(self, read: Operation) -> float | None:
        before = [since_s for at_s, since_s in self._told[read.node] if at_s <= read.invoked_s]
        amid = any(
            since_s is None and read.invoked_s < at_s <= read.completed_s for at_s, since_s in self._told[read.node]
        )
        return before[-1] if before and not amid else None
