"""The outcome of a run: the one place that turns an exception of a test or of its cluster into a result."""

import errno
import math
import traceback
from dataclasses import replace
from enum import StrEnum

from msgspec import structs

from bench.backends.live.watchdog import out_of_descriptors
from bench.cluster.cluster import Cluster
from bench.cluster.round_engine.runner import NeverServedError
from bench.core.errors import (
    DidNotStartError,
    FailFastError,
    NodeCrashedError,
    UnsupportedError,
    ViolationError,
    WaitTimeoutError,
)
from bench.core.operations import FailedRequestError, Outcome
from bench.core.text import event_listing
from bench.core.timeline import PortTaken, RecoveryFinished, RoundEnded, ScenarioFailed, select
from bench.core.user_code.timeouts import TimeLimitError
from bench.core.user_code.tracebacks import (
    error_details,
    headline,
    is_raised_by_user,
    line_of,
    place_of_error,
    type_and_message,
    user_traceback,
    without_pytest,
)
from bench.core.verdict import CheckResult, Verdict, cite
from bench.runs.checking import CRASHED, OUTCOME
from bench.runs.manifest import Manifest, RunKind

MAX_PENDING_SHOWN = 5

# The values of an outcome's `rule`.
FAILED_WAIT = "wait"
TIME_LIMIT = "time limit"
STOPPED = "stopped"
INTERRUPTED = "interrupted"
NEVER_SERVED = "never served"
"""The cluster never served the background workload."""
HANG = "hang"
PLACE_KINDS = {FAILED_WAIT: "timeout", TIME_LIMIT: HANG}
"""The `Place.kind` for an outcome's `rule`."""


class Phase(StrEnum):
    """A part of a run in which an error can occur. Each value completes "... did not finish"."""

    START = "the start of the cluster"
    TEST = "the test"
    RECOVERY = "the recovery phase"
    STOP = "the stop of the cluster"


def classify(raised: BaseException, phase: Phase, cluster: Cluster, manifest: Manifest) -> CheckResult:
    """Convert an exception raised during `phase` of a run to a check result, which is never VALID.

    A violated invariant is INVALID. A failed assertion of the user is FAILED, and so is a timeout or a crash
    during a wait of the user's test. A capability that the test lacks is SKIPPED. Everything else is ERROR.
    The result has no given secret, although the exception may quote any output of a node or an application.
    """
    result = _classify(raised, phase, cluster, manifest)
    hide = cluster.backend.state.secrets.hide_abbreviated
    location = line_of(raised) if result.reason.startswith(line_of(raised)) else ""
    reason = location + hide(result.reason.removeprefix(location))
    details = hide("\n".join(result.details)).split("\n") if result.details else ()
    place = place_of_error(raised, _kind_of_place(result, raised)) if location else None
    if place:
        place = structs.replace(place, statement=hide(place.statement))
    return replace(result, reason=reason, details=tuple(details), place=place)


def _kind_of_place(result: CheckResult, raised: BaseException) -> str:
    if result.rule != CRASHED:
        return PLACE_KINDS.get(result.rule, "")
    return type(raised).__name__ if without_pytest(raised) is raised else HANG  # Pytest-timeout has raised it.


def _with_call(error: UnsupportedError) -> str:
    """Return the error's message, and the user's statement that needs the missing capability."""
    place = None if is_raised_by_user(error) else place_of_error(error, "")
    return f"{error}; needed at {line_of(error)}: {place.statement.removesuffix(':')}" if place else str(error)


def _classify(raised: BaseException, phase: Phase, cluster: Cluster, manifest: Manifest) -> CheckResult:
    error = without_pytest(raised)
    is_test = phase is Phase.TEST
    match error:
        case KeyboardInterrupt():
            return CheckResult(OUTCOME, Verdict.ERROR, "interrupted", rule=INTERRUPTED)
        case FailFastError():
            reason = "the run stopped at its violation, without a recovery phase"
            return CheckResult(OUTCOME, Verdict.ERROR, reason, at_s=cluster.now_s, rule=STOPPED)
        case ViolationError():
            return _violation(cluster, error)
        case TimeLimitError():
            reason = f"{line_of(error)} {phase} did not finish within {error.seconds:.4g} s".strip()
            return CheckResult(
                OUTCOME, Verdict.ERROR, reason, at_s=cluster.now_s, details=error_details(error), rule=TIME_LIMIT
            )
        case NeverServedError():
            return CheckResult(OUTCOME, Verdict.ERROR, str(error), at_s=cluster.now_s, rule=NEVER_SERVED)
        case OSError(errno=errno.EMFILE) if not is_raised_by_user(error):
            return CheckResult(OUTCOME, Verdict.ERROR, out_of_descriptors(), at_s=cluster.now_s)
        case UnsupportedError() if is_test:
            return CheckResult(OUTCOME, Verdict.SKIPPED, _with_call(error))
        case AssertionError() if phase in (Phase.TEST, Phase.RECOVERY) and is_raised_by_user(error):
            return _failed_assertion(cluster, error)
        case AssertionError() if not isinstance(raised, AssertionError):  # Pytest-timeout has interrupted the bench.
            reason = f"{line_of(error)} {phase} did not finish: {error}".strip()
            return replace(_failed(cluster, error), verdict=Verdict.ERROR, reason=reason, rule=CRASHED)
        case FailedRequestError() if is_test and manifest.kind is RunKind.TEST:  # The test expected a response.
            return _failed_assertion(cluster, error)
        case DidNotStartError() if any(select(cluster.timeline, PortTaken)):  # That is not the system's fault.
            return _error(cluster, error)
        case WaitTimeoutError() | NodeCrashedError() if is_test and cluster.backend.state.lifecycle.has_been_ready:
            return _failed_wait(cluster, error, manifest)
    result = _error(cluster, error)
    if phase in (Phase.RECOVERY, Phase.STOP):
        return replace(result, reason=f"{phase} did not finish: {result.reason}")
    return result


def timeout_fails_test(manifest: Manifest) -> bool:
    """Return whether a timed-out wait makes this run FAILED rather than ERROR. That holds only for a pytest test."""
    return manifest.kind is RunKind.TEST


def _raised_s(cluster: Cluster, error: BaseException) -> float:
    """Return when the error happened, which is before the enclosing `with` blocks finished healing."""
    last_error = cluster.injector.keep_on_failure.last_error
    if last_error is not None and last_error.__traceback__ is error.__traceback__:  # `without_pytest` copies an error.
        return max(failure.at_s for failure in select(cluster.timeline, ScenarioFailed))
    return cluster.now_s


def _failed(cluster: Cluster, error: BaseException) -> CheckResult:
    return CheckResult(OUTCOME, Verdict.FAILED, headline(error), _raised_s(cluster, error), error_details(error))


def _failed_assertion(cluster: Cluster, error: BaseException) -> CheckResult:
    """Return a FAILED result that cites the last requests of the test or round, because it is probably about them."""
    failure = _failed(cluster, error)
    raised_s = _raised_s(cluster, error)
    ends = (record for record in cluster.timeline if isinstance(record, RecoveryFinished | RoundEnded))
    began_s = max((end.at_s for end in ends if end.at_s < raised_s), default=0.0)
    own = cluster.backend.state.own_operations.copy()
    return replace(failure, operations=cite(op for op in own if began_s <= op.invoked_s <= raised_s))


def _failed_wait(cluster: Cluster, error: WaitTimeoutError | NodeCrashedError, manifest: Manifest) -> CheckResult:
    failure = _failed(cluster, error)
    if isinstance(error, WaitTimeoutError):
        failure = replace(failure, rule=FAILED_WAIT, nodes=(error.application,) if error.application else ())
    elif manifest.file:  # Also in the user's rounds, an application must not crash.
        return failure
    if timeout_fails_test(manifest):
        return failure
    return replace(failure, verdict=Verdict.ERROR, reason=f"did not meet its precondition: {failure.reason}")


def _error(cluster: Cluster, error: BaseException) -> CheckResult:
    """Convert an exception to an ERROR result, with a traceback unless it is one of the bench's own exception types."""
    if type(error).__module__.startswith(("bench.", "faults.")):
        return CheckResult(OUTCOME, Verdict.ERROR, headline(error), at_s=cluster.now_s, details=error_details(error))
    location = line_of(error)
    is_own_assertion = isinstance(error, AssertionError) and not is_raised_by_user(error)
    is_bug_of_bench = is_own_assertion or not location
    text = "".join(traceback.format_exception(error)) if is_bug_of_bench else user_traceback(error)
    summary = type_and_message(error)
    frames = text.rstrip().removesuffix(summary).splitlines()
    reason = f"{location} {summary}".strip()
    if is_own_assertion:
        reason = f"an assertion of the bench failed: {reason}; please report this bug"
    return CheckResult(OUTCOME, Verdict.ERROR, reason, _raised_s(cluster, error), tuple(frames), rule=CRASHED)


def _violation(cluster: Cluster, error: ViolationError) -> CheckResult:
    """Return the result of the cluster's first violated invariant, or else of `error`, citing related operations."""
    result = (cluster.backend.state.violation or error).result
    acknowledged = [op for op in cluster.history if op.outcome is Outcome.OK and op.modify_index in result.indexes]
    pending = [op for op in cluster.history if math.isinf(op.completed_s)][-MAX_PENDING_SHOWN:]
    details = (
        *result.details,
        *(f"acknowledged: {event_listing.line(op).strip()}" for op in acknowledged),
        *(f"in flight: {event_listing.line(op).strip()}" for op in pending),
    )
    return replace(
        result,
        at_s=cluster.now_s if result.at_s is None else result.at_s,
        details=details,
        operations=cite([*acknowledged, *pending]),
    )
