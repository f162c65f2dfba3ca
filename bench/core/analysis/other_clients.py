"""Requests that checks cannot model: those of clients outside the bench, and calls that no workload declares."""

import bisect
import fnmatch
import math
import re
from collections import defaultdict
from collections.abc import Iterator
from operator import attrgetter
from typing import NamedTuple

from msgspec.structs import replace

from bench.core.analysis.periods import process_start_s
from bench.core.evidence import Evidence
from bench.core.operations import Access, Invoke, Outcome
from bench.core.timeline import (
    AddressDiscovered,
    Exit,
    KeysShared,
    Ready,
    RequestEffect,
    UnrecordedRequest,
    UnrecordedResponse,
)
from bench.core.workload import KeyState

DISCOVERY = "one whose response names an address that the bench does not watch"
SEPARATOR = re.compile(r"[\W_]")


class UnrecordedWrite(NamedTuple):
    request: UnrecordedRequest
    until_s: float
    """The time up to which it may have taken effect."""


class UnrecordedWrites:
    """An index of writes that may excuse a surprising read: outside clients' requests, and calls of unknown effect.

    Set `knows_all_calls` for a check that interprets every `Invoke` itself, so that no call counts as unknown.
    """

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
        self._may_encode_values = any(ready.may_encode_values for ready in evidence.records(Ready))
        self.digests = {digest for write in self._writes for digest in write.request.digests}
        """The digests of all values that other clients have sent."""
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
            # A client may add a prefix to its keys, so "a/b" may be the history's "b".
            bare_names = {key[separator.end() :] for separator in SEPARATOR.finditer(key)}
            for name in bare_names.difference(write.request.keys):
                self._by_bare_name[name].add(write)

    @property
    def first_s(self) -> float:
        """The earliest time at which a write that checks cannot model may have happened. Infinity if there is none."""
        if self._shared:
            return -math.inf
        return self._writes[0].request.at_s if self._writes else math.inf

    def until(self, at_s: float) -> list[UnrecordedRequest]:
        """Return the requests of the unrecorded writes that had arrived by `at_s`, in order of arrival."""
        return [write.request for write in self._writes if write.request.at_s <= at_s]

    def shared_patterns(self, key: str) -> list[str]:
        """Return the patterns, such as "session:*", by which the test declared that its own clients write this key."""
        return [pattern for pattern in self._shared if key == pattern or fnmatch.fnmatchcase(key, pattern)]

    def writes_to(self, key: str, since_s: float, until_s: float) -> Iterator[UnrecordedRequest]:
        """Yield the unrecorded writes to `key`, or to a range with it, that may have taken effect in this interval."""
        yield from self._by_key[key].during(since_s, until_s)
        for (first, end), periods in self._by_range.items():
            if first <= key and (not end or key < end):
                yield from periods.during(since_s, until_s)

    def may_have_written(self, key: str, since_s: float) -> bool:
        """Return whether an unrecorded write to this key, or a range with it, may have taken effect since `since_s`.

        Always true for a key that matches a pattern passed to `Cluster.share_keys`.
        """
        return bool(self.shared_patterns(key)) or any(self.writes_to(key, since_s, math.inf))

    def may_explain(self, state: KeyState) -> bool:
        """Return whether the observed key `state` may come from a write that the bench could not fully decode."""
        interval = state.since_s, state.until_s
        if any(self._anywhere.during(*interval)) or any(self._by_bare_name[state.key].during(*interval)):
            return True
        effects = {request.effect for request in self.writes_to(state.key, *interval)}
        may_be_encoded = self._may_encode_values and state.value is not None
        return RequestEffect.UNKNOWN in effects or (may_be_encoded and bool(effects - {RequestEffect.DELETE}))


def unrecorded_writes(evidence: Evidence) -> UnrecordedWrites:
    """Return the cached index of writes by clients outside the bench, and of calls that no workload declares."""
    return evidence.derive(UnrecordedWrites)


class _Periods:
    """An index of writes by the time interval in which each may take effect. Add writes in order of arrival."""

    def __init__(self) -> None:
        self._open: list[UnrecordedRequest] = []
        self._completed: list[UnrecordedWrite] = []
        self._latest_ends_s: list[float] = []

    def add(self, write: UnrecordedWrite) -> None:
        if math.isinf(write.until_s):
            self._open.append(write.request)
        else:
            self._completed.append(write)
            self._latest_ends_s.append(max([write.until_s, *self._latest_ends_s[-1:]]))

    def during(self, since_s: float, until_s: float) -> Iterator[UnrecordedRequest]:
        first = bisect.bisect_left(self._latest_ends_s, since_s)
        end = bisect.bisect_right(self._completed, until_s, key=lambda write: write.request.at_s)
        yield from (write.request for write in self._completed[first:end] if write.until_s >= since_s)
        yield from (request for request in self._open if request.at_s <= until_s)


def _relayed_writes(evidence: Evidence) -> Iterator[UnrecordedWrite]:
    responses = {response.number: response for response in evidence.records(UnrecordedResponse)}
    for request in evidence.records(UnrecordedRequest):
        if request.effect in (RequestEffect.STOP, RequestEffect.REMOVE_MEMBER, RequestEffect.NONE):
            continue
        response = responses.get(request.number)
        if response is None or not response.is_refusal:
            yield UnrecordedWrite(request, response.at_s if response else math.inf)
        elif request.is_in_block:  # The history may have it as a success, while its keys have kept any earlier state.
            any_state = replace(request, effect=RequestEffect.SET_OR_DELETE, digests=(), ttl_s=0.0)
            yield UnrecordedWrite(any_state, response.at_s)
    for discovery in evidence.records(AddressDiscovered):
        yield UnrecordedWrite(UnrecordedRequest(discovery.at_s, discovery.node, -1, DISCOVERY), math.inf)


def _unknown_calls(evidence: Evidence) -> Iterator[UnrecordedWrite]:
    """Yield the history's writes whose function no workload declares, and which may thus have changed any key.

    Skips calls that failed, and calls whose keys the bench decoded from the network traffic.
    """
    arrival_s = attrgetter("at_s")
    relayed = sorted((each for each in evidence.records(UnrecordedRequest) if each.is_in_block), key=arrival_s)
    for op in evidence.history:
        if not isinstance(op.request, Invoke) or op.request.access is not Access.WRITE or op.outcome is Outcome.FAILED:
            continue
        first = bisect.bisect_left(relayed, op.invoked_s, key=arrival_s)
        meanwhile = relayed[first : bisect.bisect_right(relayed, op.completed_s, key=arrival_s)]
        if not any(request.ranges or any(key in op.request.arguments for key in request.keys) for request in meanwhile):
            request = UnrecordedRequest(op.invoked_s, op.node, number=-1, command=op.request.function)
            yield UnrecordedWrite(request, op.completed_s if op.ok else math.inf)


def stop_requests(exited: Exit, evidence: Evidence) -> list[UnrecordedRequest]:
    """Return the shutdown requests from outside clients that may explain this exit. Refused ones do not count."""
    started_s = process_start_s(exited, evidence)
    refused = {response.number for response in evidence.records(UnrecordedResponse) if response.is_refusal}
    stops = [request for request in evidence.records(UnrecordedRequest) if request.effect is RequestEffect.STOP]
    own = [stop for stop in stops if stop.node == exited.node and started_s <= stop.at_s <= exited.at_s]
    return [stop for stop in own if stop.number not in refused]
