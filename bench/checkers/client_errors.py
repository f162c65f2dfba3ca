"""Client errors: failures in a client file or a system config, as opposed to a node's refusals.

A KeyError in `get` may be a bug in that function, or its way of failing on a node's error message. The bench cannot
tell which, so the run goes on. But an outage or a failed test that such an error may explain is an ERROR.
"""

from collections.abc import Hashable, Iterable, Iterator
from dataclasses import replace

from bench.checkers.notes import recent_window_s
from bench.core.evidence import Evidence
from bench.core.operations import Access, Operation
from bench.core.timeline import StatusUnreadable
from bench.core.verdict import CheckResult, Verdict
from faults.phrases import counted

ADVICE = (
    "handle that response in your own client file or config (see `extends`), "
    "and raise an exception of your own for a refusal"
)


def client_errors(evidence: Evidence) -> list[CheckResult]:
    """Return a SKIPPED result if requests failed on an error in the user's client file or system config."""
    failed = [op for op in evidence.history if op.response.is_client_error]
    if not failed:
        return []
    reason = f"{counted(len(failed), 'request')} failed with a client error, first {failed[0].reason}"
    return [CheckResult("client_errors", Verdict.SKIPPED, reason)]


def unless_client_error(result: CheckResult, evidence: Evidence) -> CheckResult:
    """Return the result, as an ERROR if it is an OUTAGE or FAILED that a bug in the user's client may explain."""
    if result.verdict not in (Verdict.OUTAGE, Verdict.FAILED) or result.at_s is None:
        return result
    since_s = result.at_s - recent_window_s(evidence) if result.since_s is None else result.since_s
    operations = [op for op in evidence.history if since_s <= op.completed_s <= result.at_s]
    errors = [(op.node, op.reason) for op in _last_attempts(operations, result) if op.response.is_client_error]
    writes = [op for op in operations if op.request.access is Access.WRITE]
    if not writes or any(write.ok for write in writes):  # Failed writes show an outage without any status.
        errors += _unreadable_statuses(evidence, result.at_s)
    if result.verdict is Verdict.OUTAGE and result.nodes:
        errors = [(node, error) for node, error in errors if node in result.nodes]
    if not errors:
        return result
    node, error = errors[0]
    reason = f"{result.reason}; the cause may be a client error on {node}: {error}"
    return replace(result, verdict=Verdict.ERROR, reason=reason, advice=(ADVICE,))


def _last_attempts(operations: Iterable[Operation], result: CheckResult) -> Iterable[Operation]:
    """Return the last attempt of each request or, if `result` is an outage, of each function on each node.

    Earlier attempts are ignored, because a single error on a truncated response does not explain an outage.
    """

    def retry_key(op: Operation) -> Hashable:
        return (op.node, op.request.function) if result.verdict is Verdict.OUTAGE else op.request

    return {retry_key(op): op for op in operations}.values()


def _unreadable_statuses(evidence: Evidence, at_s: float) -> Iterator[tuple[str, str]]:
    last = {record.node: record for record in evidence.records(StatusUnreadable) if record.at_s <= at_s}
    return ((node, record.reason) for node, record in last.items() if record.reason)
