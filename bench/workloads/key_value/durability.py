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
from collections.abc import Iterator, Sequence
from functools import partial

from bench.checkers.calls import violation
from bench.core.evidence import Evidence
from bench.core.phrases import counted, listed, short
from bench.core.verdict import Finding, Verdict
from bench.workloads.key_value.histories import Effect, KeyHistory, Read, Replicas, key_histories

CHECK = "acknowledged_writes_survive"


def acknowledged_writes_survive(evidence: Evidence) -> Finding:
    """Check that each fresh read returns the last acknowledged write of its key, or a possibly later one.

    Reports UNKNOWN if a key has no fresh read after its last acknowledged write.
    """
    written = [history for history in key_histories(evidence).values() if history.acknowledged]
    if not written:
        return Finding(CHECK, Verdict.UNKNOWN, "no write was acknowledged, so nothing was checked")
    replicas, each_readers = Replicas(evidence), list[set[str]]()
    for history in sorted(written, key=lambda history: history.writes[0][0].completed_s):
        fresh_s = [op.invoked_s if fresh else replicas.converged_since(op) for op, _, fresh in history.reads]
        for missed, read in _losses(history, fresh_s):
            return violation(CHECK, _describe_loss(history.key, missed, read), missed.write, read.operation)
        last_s = max(effect.write.completed_s for effect in history.acknowledged)
        readers = {read.operation.node for read, at_s in zip(history.reads, fresh_s, strict=True) if at_s >= last_s}
        each_readers.append(readers)
    if unread := each_readers.count(set()):
        reason = f"{unread} of {counted(len(written), 'written key')} not read back after the last acknowledged write"
        return Finding(CHECK, Verdict.UNKNOWN, f"{reason}, because the final reads did not complete")
    count = sum(len(history.acknowledged) for history in written)
    each = "each" if count == len(written) else f"of {counted(len(written), 'key')}, the last of each"
    nodes = set.union(*each_readers)
    reason = f"{counted(count, 'acknowledged write')}, {each} read back from {listed(sorted(nodes))}"
    return Finding(CHECK, Verdict.VALID, reason)


def _losses(history: KeyHistory, fresh_s: Sequence[float]) -> Iterator[tuple[Effect, Read]]:
    """Yield each write that a read missed. `fresh_s` has the time as of which each read is fresh."""
    done = sorted(history.acknowledged, key=lambda effect: effect.write.completed_s)
    by_log = all(effect.log_index is not None for effect in done)

    def span(effect: Effect) -> tuple[float, float]:
        """Return the write's place in the log, or else in time. A write overwrites all that end before it starts."""
        index = effect.log_index or 0
        return (index, index) if by_log else (effect.write.invoked_s, effect.write.completed_s)

    latest: list[Effect] = list(itertools.accumulate(done, partial(max, key=lambda effect: span(effect)[0])))
    for read, since_s in zip(history.reads, fresh_s, strict=True):
        count = bisect.bisect_right(done, since_s, key=lambda effect: effect.write.completed_s)
        if not count or read.value == (last := latest[count - 1]).value:
            continue
        sources = history.effects.get(read.value, ())
        later = (effect for effect in sources if not effect.acknowledged or span(effect)[1] > span(last)[0])
        if not any(effect.write.invoked_s <= read.operation.completed_s for effect in later):
            yield last, read


def _describe_loss(key: str, missed: Effect, read: Read) -> str:
    expected = f"{key} = {short(missed.value)!r}" if missed.value is not None else f"the deletion of {key}"
    actual = repr(short(read.value)) if read.value is not None else "no value"
    return (
        f"{expected} was acknowledged by {missed.write.node} at {missed.write.completed_s:.4f}, "
        f"but {read.operation.node} read {actual} at {read.operation.invoked_s:.4f}"
    )
