"""Requests that checks cannot model: those of clients outside the bench, and calls that no workload declares."""

import fnmatch
import math

from bench.core.analysis.periods import process_start_s
from bench.core.evidence import Evidence
from bench.core.operations import Access, Invoke, Operation, Outcome
from bench.core.timeline import Exit, KeysExposed, KeysShared, RecordingBegan, UnrecordedRequest
from bench.core.workload import KeyState

SHUTDOWN = Invoke("shutdown", access=Access.ADMIN)
"""The request with which a test declares that its own client stops a node."""


class UnrecordedWrites:
    """The keys that may have changed without a write in the history.

    Set `knows_all_calls` for a check that interprets every `Invoke` itself, so that no call counts as unknown.
    """

    def __init__(self, evidence: Evidence, *, knows_all_calls: bool = False) -> None:
        declarations = list(evidence.records(KeysShared))
        exposures = list(evidence.records(KeysExposed))
        calls = [] if knows_all_calls else list(filter(_is_unknown_write, evidence.history))
        recorders = {began.client for began in evidence.records(RecordingBegan)}
        self._shared = {pattern for declaration in declarations for pattern in declaration.patterns}
        self._shared.update(str(key) for op in calls if op.client in recorders for key in op.request.arguments[:1])
        self._wildcards = [pattern for pattern in self._shared if set(pattern) & set("*?[")]
        self._exposed_s = {key: exposure.at_s for exposure in reversed(exposures) for key in exposure.keys}
        unlimited_s = [request.at_s for request in evidence.records(UnrecordedRequest)]
        unlimited_s += [op.invoked_s for op in calls if op.client not in recorders or not exposures]
        self._any_key_s = min(unlimited_s, default=math.inf)
        self.undeclared_s = min([self._any_key_s, *(exposure.at_s for exposure in exposures)])
        """The time from which a key that is not shared may have changed, or infinity."""
        self.first_s = -math.inf if self._shared else self.undeclared_s
        """The time from which any key may have changed, even one that the bench never wrote, or infinity."""
        if any(not declaration.patterns for declaration in declarations):
            self.undeclared_s = math.inf

    def shared_patterns(self, key: str) -> list[str]:
        """Return the patterns, such as "session:*", by which the test declared that its own clients write this key."""
        if key in self._shared:
            return [key]
        return sorted(pattern for pattern in self._wildcards if fnmatch.fnmatchcase(key, pattern))

    def may_explain(self, state: KeyState) -> bool:
        """Return whether the observed key `state` may come from a write that the test has not declared."""
        exposed_s = min(self._any_key_s, self._exposed_s.get(state.key, math.inf))
        since_s = max(self.undeclared_s, exposed_s)
        return math.isfinite(since_s) and since_s <= state.until_s


def unrecorded_writes(evidence: Evidence) -> UnrecordedWrites:
    """Return the cached `UnrecordedWrites` of the evidence."""
    return evidence.derive(UnrecordedWrites)


def _is_unknown_write(op: Operation) -> bool:
    return isinstance(op.request, Invoke) and op.request.access is Access.WRITE and op.outcome is not Outcome.FAILED


def was_asked_to_stop(exited: Exit, evidence: Evidence) -> bool:
    """Return whether the test has recorded a shutdown request to this process, which did not fail."""
    started_s = process_start_s(exited, evidence)
    stops = (op for op in evidence.history if op.request == SHUTDOWN and op.outcome is not Outcome.FAILED)
    return any(stop.node == exited.node and started_s <= stop.invoked_s <= exited.at_s for stop in stops)
