"""Writes that the checks cannot see: those of other clients, and calls of functions that no workload knows.

A key that such a write is known to change is the other client's, and is not tested until the bench overwrites it. A
write that the bench cannot decode may have changed anything. A violation that only such a write explains is no proof,
but an ERROR.
"""

import bisect
import fnmatch
import math
import re
from collections import defaultdict
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import NamedTuple

from bench.core.evidence import Evidence
from bench.core.operations import Access, Invoke, Outcome
from bench.core.timeline import AddressDiscovered, KeysShared, RecordingBegan, UnrecordedRequest, UnrecordedResponse
from bench.core.verdict import Finding, Verdict
from bench.core.workload import WasWritten
from faults.phrases import counted

DECLARE = "list the keys that your own clients write in cluster.share_keys(...), and all others are tested in full"
RECORD = "put its writes inside `cluster.record`, and connect to client_address(node, recorded=True)"
DISCOVERY = "one whose response names an address that the bench does not watch"
SEPARATOR = re.compile(r"[\W_]")


class UnrecordedWrite(NamedTuple):
    request: UnrecordedRequest
    until_s: float
    """The time up to which it may have taken effect."""


class UnrecordedWrites:
    """The unrecorded writes of a run. With `knows_all_calls`, they are for a check that reads every `Invoke`."""

    def __init__(self, evidence: Evidence, *, knows_all_calls: bool = False) -> None:
        declarations = list(evidence.records(KeysShared))
        self._shared = [pattern for declaration in declarations for pattern in declaration.patterns]
        self._writes = list(_relayed_writes(evidence))
        if knows_all_calls:
            self._writes = [write for write in self._writes if not write.request.is_in_block]
        else:
            self._writes += _unknown_calls(evidence)
        self._writes.sort(key=lambda write: write.request.at_s)
        self._by_key: dict[str, _Periods] = defaultdict(_Periods)
        self._by_range: dict[tuple[str, str], _Periods] = defaultdict(_Periods)
        self._by_bare_name: dict[str, _Periods] = defaultdict(_Periods)
        self._anywhere = _Periods()
        for write in self._writes:
            self._index(write, is_declared=bool(declarations))

    def _index(self, write: UnrecordedWrite, *, is_declared: bool) -> None:
        for key in write.request.keys:
            self._by_key[key].add(write)
        for keys in write.request.ranges:
            self._by_range[keys].add(write)
        if is_declared:
            return
        if not write.request.is_understood:
            self._anywhere.add(write)
        for key in write.request.keys:
            for name in _names_without_prefixes(key):
                self._by_bare_name[name].add(write)

    @property
    def first_s(self) -> float:
        """The time from which other clients may have written, or infinity."""
        if self._shared:
            return -math.inf
        return self._writes[0].request.at_s if self._writes else math.inf

    def until(self, at_s: float) -> list[UnrecordedRequest]:
        """Return the requests that had arrived by this time."""
        return [write.request for write in self._writes if write.request.at_s <= at_s]

    def have_named(self, key: str, since_s: float, until_s: float) -> bool:
        """Return whether the key is shared, or a write that names it may have taken effect in this interval."""
        if any(key == pattern or fnmatch.fnmatchcase(key, pattern) for pattern in self._shared):
            return True
        periods = [found for (first, end), found in self._by_range.items() if first <= key and (not end or key < end)]
        if key in self._by_key:
            periods.append(self._by_key[key])
        return any(each.overlap(since_s, until_s) for each in periods)

    def may_have_changed(self, key: str, since_s: float, until_s: float) -> bool:
        """Return `have_named`, or whether any other write in this interval may have reached the key."""
        if key in self._by_bare_name and self._by_bare_name[key].overlap(since_s, until_s):
            return True
        return self._anywhere.overlap(since_s, until_s) or self.have_named(key, since_s, until_s)


def unrecorded_writes(evidence: Evidence) -> UnrecordedWrites:
    """Return the writes that the built-in checks cannot see."""
    return evidence.derive(UnrecordedWrites)


class _Periods:
    """The periods of some writes, which are added in the order of their starts."""

    def __init__(self) -> None:
        self._starts_s: list[float] = []
        self._latest_ends_s: list[float] = []

    def add(self, write: UnrecordedWrite) -> None:
        self._starts_s.append(write.request.at_s)
        self._latest_ends_s.append(max([write.until_s, *self._latest_ends_s[-1:]]))

    def overlap(self, since_s: float, until_s: float) -> bool:
        count = bisect.bisect_right(self._starts_s, until_s)
        return count > 0 and self._latest_ends_s[count - 1] >= since_s


def _names_without_prefixes(key: str) -> list[str]:
    """Return the names that a client file may have for a key, if it adds a prefix: "a/b" gives "a/b" and "b"."""
    return [key, *(key[separator.end() :] for separator in SEPARATOR.finditer(key))]


def _relayed_writes(evidence: Evidence) -> Iterator[UnrecordedWrite]:
    responses = {response.number: response for response in evidence.records(UnrecordedResponse)}
    for request in evidence.records(UnrecordedRequest):
        response = responses.get(request.number)
        if not (response and response.is_refusal) or request.is_in_block:  # The block may claim that it succeeded.
            yield UnrecordedWrite(request, response.at_s if response else math.inf)
    for discovery in evidence.records(AddressDiscovered):
        yield UnrecordedWrite(UnrecordedRequest(discovery.at_s, discovery.node, -1, DISCOVERY), math.inf)


def _unknown_calls(evidence: Evidence) -> Iterator[UnrecordedWrite]:
    """Yield a write of any key for each call of a function that no workload knows, unless a relay has seen it."""
    relayed = sorted((each for each in evidence.records(UnrecordedRequest) if each.is_in_block), key=_time_of)
    for op in evidence.history:
        if not isinstance(op.request, Invoke) or op.request.access is not Access.WRITE or op.outcome is Outcome.FAILED:
            continue
        first = bisect.bisect_left(relayed, op.invoked_s, key=_time_of)
        meanwhile = relayed[first : bisect.bisect_right(relayed, op.completed_s, key=_time_of)]
        if not any(request.ranges or any(key in op.request.arguments for key in request.keys) for request in meanwhile):
            request = UnrecordedRequest(op.invoked_s, op.node, number=-1, command=op.request.function)
            yield UnrecordedWrite(request, op.completed_s if op.ok else math.inf)


def _time_of(request: UnrecordedRequest) -> float:
    return request.at_s


def unless_explained(
    violation: Finding, writes: UnrecordedWrites, check_again: Callable[[WasWritten], Finding | None]
) -> Finding:
    """Return a violation that no unrecorded write explains, or else a weaker finding.

    `check_again` repeats the check without what some writes can explain. It returns None if it cannot tell.
    """
    shown_s = math.inf if violation.at_s is None else violation.at_s
    if shown_s <= writes.first_s:
        return violation
    earlier = writes.until(shown_s)
    proof = check_again(writes.may_have_changed)
    if proof is not None and proof.verdict.is_violation:
        note = f"other clients sent {_summary(earlier)}, which cannot explain this"
        return replace(proof, notes=(*proof.notes, note)) if earlier else proof
    rest = check_again(writes.have_named)
    if rest is None:
        return _in_doubt(violation, earlier, RECORD)
    if rest.verdict.is_violation:
        return _in_doubt(rest, writes.until(rest.at_s or math.inf), DECLARE)
    if rest.verdict is Verdict.UNKNOWN:  # Their keys were not read back.
        return Finding(rest.check, Verdict.SKIPPED, "other clients wrote some keys last; the rest show no violation")
    return rest


def _in_doubt(violation: Finding, requests: list[UnrecordedRequest], advice: str) -> Finding:
    reason = f"{violation.reason}; that is no proof, because other clients sent {_summary(requests)}; {advice}"
    return replace(violation, verdict=Verdict.ERROR, reason=reason)


def _summary(requests: list[UnrecordedRequest]) -> str:
    """Count the requests, and describe the last of those that can reach the furthest."""
    count = counted(len(requests), "unrecorded request")
    if not requests:
        return count
    last = max(requests, key=lambda request: (not request.is_understood, request.at_s))
    what = last.command or "one that the bench cannot decode"
    if last.keys and last.keys[0] not in what:
        what += f" of {last.keys[0]!r}"
    if last.command not in ("", DISCOVERY) and not last.is_understood:
        what += ", which may write any key"
    return f"{count}, such as {what} (to {last.node} at {last.at_s:.4f})"


def with_note_on_blocks(finding: Finding, evidence: Evidence) -> Finding:
    """Return the finding with a note if it is a proof that rests on blocks of `Cluster.record`."""
    clients = {began.client for began in evidence.records(RecordingBegan)}
    if finding.verdict is not Verdict.INVALID or not clients:
        return finding
    cited = {(operation.client, operation.invoked_s) for operation in finding.operations}
    recorded = [op for op in evidence.history if op.client in clients]
    if cited:
        objects = set(finding.objects)
        recorded = [op for op in recorded if (op.client, op.invoked_s) in cited or objects & set(op.request.objects)]
    if not recorded:
        return finding
    note = (
        f"this proof rests on {counted(len(recorded), '`record` block')}, such as {recorded[-1].request.describe()}; "
        "it holds only if your client did exactly what each block says"
    )
    return replace(finding, notes=(*finding.notes, note))
