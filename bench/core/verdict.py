"""Check results and their verdicts."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import NamedTuple

from bench.core.evidence import Evidence
from bench.core.operations import Operation
from bench.core.violation import Causes, FailureSignature, Place, Precondition, is_covered
from faults.arguments import convert_fields

NO_BENCH_FAILURE = "no_bench_failure"
UNDECIDED = "undecided"
"""The `rule` of the result for a check that ran out of time, steps or memory."""


class Verdict(StrEnum):
    """The result of a check or a run. A run has the worst verdict of its results (docs/reference/results.md).

    The members are listed from worst to best. Compare them by `rank`: ``<`` compares their names as strings.
    """

    INVALID = "INVALID"
    """A proven safety violation: the history contradicts its model, or a digest, term or trace breaks a Raft rule."""
    CRASH = "CRASH"
    """A node exited by itself, hung during shutdown, or logged a panic or a sanitizer's report."""
    OUTAGE = "OUTAGE"
    """A healthy majority served nothing within the deadline, or a node did not return to service."""
    FAILED = "FAILED"
    """An assertion or a wait failed in the user's test or round."""
    ERROR = "ERROR"
    """Something went wrong, but the bench cannot attribute it to the system under test. A pytest test fails."""
    UNKNOWN = "UNKNOWN"
    """Inconclusive: the run has too little evidence. A pytest test is skipped."""
    VALID = "VALID"
    """The check examined the run and found no violation."""
    SKIPPED = "SKIPPED"
    """The cluster lacks a capability, or a check had nothing to examine."""

    @property
    def is_violation(self) -> bool:
        """Whether this is INVALID, CRASH, OUTAGE or FAILED."""
        return self in (Verdict.INVALID, Verdict.CRASH, Verdict.OUTAGE, Verdict.FAILED)

    @property
    def is_failure(self) -> bool:
        """Whether this fails a test: a violation or ERROR."""
        return self.is_violation or self is Verdict.ERROR

    @property
    def rank(self) -> int:
        """The position from worst to best, where INVALID is 0."""
        return list(Verdict).index(self)

    @property
    def exit_status(self) -> int:
        """The exit status: 1 for INVALID or FAILED, 2 for ERROR or UNKNOWN, 3 for CRASH or OUTAGE, otherwise 0."""
        return {"INVALID": 1, "FAILED": 1, "ERROR": 2, "UNKNOWN": 2, "CRASH": 3, "OUTAGE": 3}.get(self, 0)


class Visibility(StrEnum):
    """The evidence that checks may use: the nodes' internal traces too, or only what is visible from outside."""

    TRACES = "traces"
    """The nodes' traces, and everything of `BLACK_BOX`."""
    BLACK_BOX = "black-box"
    """Client responses, status responses, and the times at which nodes started and stopped."""

    @property
    def description(self) -> str:
        if self is Visibility.TRACES:
            return "the nodes' traces (white-box)"
        return "responses to clients and status requests (black-box)"


class Anomaly(StrEnum):
    """The kind of safety violation in an INVALID result. Several checks can detect the same anomaly."""

    LOST_WRITE = "lost write"
    STALE_READ = "stale read"
    LOST_OR_STALE = "lost write or stale read"
    CORRUPT_READ = "corrupt read"
    UNWRITTEN_VALUE = "read of an unwritten value"
    DIRTY_READ = "dirty read"
    FRACTURED_READ = "fractured read"
    NON_MONOTONIC_READ = "non-monotonic read"
    FAILED_WRITE_APPLIED = "failed write took effect"
    DUPLICATE_WRITE = "write took effect twice"
    CHANGED_INDEX = "write changed its index"
    REORDERED_WRITES = "writes out of order"
    DIVERGED_REPLICAS = "replicas differ"
    LOST_MESSAGE = "lost message"
    UNEXPECTED_MESSAGE = "unexpected message"
    DUPLICATE_DELIVERY = "duplicate delivery"
    TWO_LEADERS = "two leaders"
    DECREASING_TERM = "term went back"


class Remedy(StrEnum):
    """An option that may help with a result. The report words the advice, because pytest's options have other names."""

    TIMEOUT_SCALE = "timeout-scale"
    DIAGNOSE = "diagnose"
    BACKEND = "backend"
    WORKLOAD = "workload"


class OperationRef(NamedTuple):
    """A reference from a result to an operation of the history."""

    client: int
    invoked_s: float
    note: str = ""


class Edge(NamedTuple):
    """The reason why one transaction must precede another."""

    source: str
    target: str
    kind: str
    sentence: str


def cite(operations: Iterable[Operation]) -> tuple[OperationRef, ...]:
    return tuple(OperationRef(operation.client, operation.invoked_s) for operation in operations)


@dataclass(frozen=True)
class CheckResult:
    """The result of one check, with its supporting evidence. Immutable.

    Only `check`, `verdict` and `reason` are required. For a violation, also set `at_s` and call `citing`, so that the
    report can show the events that led to it. Times are seconds since the start of the run. Raises UserError for a
    field of the wrong type.

    Example::

        reason = f"{read.node} returned {read.value!r}, which no client wrote"
        CheckResult("values_were_written", Verdict.INVALID, reason, at_s=read.completed_s).citing(read)
    """

    check: str
    """The name of the check, by convention that of its function."""
    verdict: Verdict
    reason: str
    """A one-line summary."""
    at_s: float | None = None
    """The time at which the violation was detected."""
    details: tuple[str, ...] = ()
    """Lines of evidence: the failed assertion, node statuses, or conflicting operations and records."""
    detected_by: Visibility | None = field(default=None, compare=False)
    """None for results of an invariant, or of a user's own scenario or check."""
    rule: str = field(default="", compare=False)
    """The violated rule, if the check has several."""
    notes: tuple[str, ...] = ()
    """Other events at that time, such as a power loss. They never change the verdict."""
    waived: tuple[str, ...] = ()
    """For each symptom that the check saw and a waiver covers, the waiver's name and its evidence."""
    is_secondary: bool = field(default=False, compare=False)
    """Whether reports prefer any other violation of the run, because that describes the same event better."""
    anomaly: Anomaly | None = field(default=None, compare=False)
    """None if `check` and `rule` are the violation's only name."""
    advice: tuple[str, ...] = ()
    """Next steps for the user of the bench. A report for the system's maintainers omits them."""
    remedies: tuple[Remedy, ...] = ()
    """The options that the report suggests for another run. `advice` and `reason` never name an option."""

    # The subject of the violation. An explanation selects its events by these fields, never by the text above.
    nodes: tuple[str, ...] = field(default=(), compare=False)
    """The nodes involved, starting with the one that exhibited the violation, or the awaited application."""
    terms: tuple[int, ...] = field(default=(), compare=False)
    indexes: tuple[int, ...] = field(default=(), compare=False)
    """Log indexes."""
    objects: tuple[str, ...] = field(default=(), compare=False)
    """The objects (`Request.objects`) for which `nodes[0]` gave a wrong response."""
    since_s: float | None = field(default=None, compare=False)
    """For an outage, the time from which progress was due."""
    until_s: float | None = field(default=None, compare=False)
    """For an outage that outlasted `at_s`, the time until which it was observed."""
    operations: tuple[OperationRef, ...] = field(default=(), compare=False)
    """The operations that demonstrate the violation. The HTML page draws the last four."""
    cycle: tuple[Edge, ...] = field(default=(), compare=False)
    """The dependencies that contradict each other; the HTML page draws them."""
    signature: FailureSignature | None = field(default=None, compare=False)
    """The failure signature, which identifies the violation across runs. The bench sets it."""
    precondition: Precondition | None = field(default=None, compare=False)
    """The events that another run needs to reproduce the violation. The bench sets it."""
    cause_hash: str = field(default="", compare=False)
    """For an outage, a hash of the nodes' own error, or else of their stuck threads, if known. The bench sets it."""
    causes: Causes | None = field(default=None, compare=False)
    """The causes by which a search recognizes a known finding. The bench sets them."""
    place: Place | None = field(default=None, compare=False)
    """For an exception in a test, the statement at which it was raised. The bench sets it."""

    def __post_init__(self) -> None:
        convert_fields(self)

    def named(self, anomaly: Anomaly) -> CheckResult:
        """Return a copy that has this `anomaly`, and whose reason begins with its name, as in "lost write: ..."."""
        return replace(self, anomaly=anomaly, reason=f"{anomaly}: {self.reason}")

    def citing(self, *operations: Operation) -> CheckResult:
        """Return a copy that cites these `operations`, and has their nodes and log indexes.

        Pass the operation with the wrong response last: `objects` and the first of `nodes` come from it.
        """
        return replace(
            self,
            operations=cite(operations),
            nodes=tuple(dict.fromkeys(operation.node for operation in reversed(operations))),
            indexes=tuple(op.response.modify_index for op in operations if op.response.modify_index),
            objects=operations[-1].request.objects if operations else (),
        )


def signature(result: CheckResult) -> FailureSignature:
    """Return the failure signature that identifies a violation across runs. The default is its anomaly or check."""
    check = f"{result.check} ({result.rule})" if result.rule else result.check
    return result.signature or FailureSignature(str(result.anomaly or check))


def passed(check: str, examined: int, reason: str, why_skipped: str) -> CheckResult:
    """Return the result of a check that found no violation: VALID, or SKIPPED if it has `examined` no items."""
    return CheckResult(check, Verdict.VALID, reason) if examined else CheckResult(check, Verdict.SKIPPED, why_skipped)


def by_precedence(results: Iterable[CheckResult]) -> list[CheckResult]:
    """Sort the results so that the first best explains the run: the worst verdict first, and then the earliest.

    Within a verdict, a failure of the bench comes first, and `is_secondary` results (mere side effects) come last.
    """

    def precedence(result: CheckResult) -> tuple[int, bool, bool, float]:
        is_bench_failure = result.verdict is Verdict.ERROR and result.check == NO_BENCH_FAILURE
        at_s = math.inf if result.at_s is None else result.at_s
        return result.verdict.rank, not is_bench_failure, result.is_secondary, at_s

    return sorted(results, key=precedence)


def first_violation(results: Iterable[CheckResult]) -> CheckResult | None:
    """Return the most severe violation, normally the earliest among equals, or None if there is no violation."""
    return next((result for result in by_precedence(results) if result.verdict.is_violation), None)


def distinct_violations(results: Iterable[CheckResult], ignored: Collection[str] = ()) -> list[CheckResult]:
    """Return one violation for each kind of failure (failure signature), the worst first.

    Only the first INVALID is kept, because one bug often fails several checks. If its signature is in `ignored`, the
    next is kept too. A side effect of another violation (`is_secondary`) is kept only if it comes first.
    """
    first: dict[str, CheckResult] = {}
    has_invalid = False
    for result in by_precedence(results):
        is_invalid = result.verdict is Verdict.INVALID
        is_explained = (result.is_secondary and first) or (is_invalid and has_invalid)
        if result.verdict.is_violation and not is_explained:
            name = str(signature(result))
            first.setdefault(name, result)
            has_invalid |= is_invalid and not is_covered(name, ignored)
    return list(first.values())


def count_waivers(results: Iterable[CheckResult]) -> Counter[str]:
    """Count how often each waiver (a rule that excuses an expected symptom) was applied.

    Uses the maximum over the checks, because they see the same symptoms.
    """
    counts = Counter[str]()
    for result in results:
        counts |= Counter(result.waived)
    return counts


def worst(verdicts: Iterable[Verdict]) -> Verdict:
    """Return the worst verdict, or UNKNOWN if there is none."""
    return min(verdicts, key=lambda verdict: verdict.rank, default=Verdict.UNKNOWN)


Check = Callable[[Evidence], CheckResult]
"""A check of a run's evidence. `bench.verdicts.table` lists the built-in ones."""


def combined(results: Iterable[CheckResult]) -> Verdict:
    """Return the worst verdict of the results, or UNKNOWN if there are none."""
    return worst(result.verdict for result in results)
