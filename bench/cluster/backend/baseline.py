"""The measurement of which requests the followers of a new, healthy cluster serve.

It repeats the requests of the readiness check, so it changes no data. They stay out of the history, where a test would
notice them, unless one of them is a wrong read.
"""

import itertools
from collections.abc import Callable, Sequence

from bench.cluster.backend.protocol import Backend
from bench.core.operations import Access, Operation, Request, Response
from bench.core.timeline import ServiceMeasured, Started, select


def measure_baseline(
    backend: Backend, readiness: Sequence[Operation], call: Callable[[str, Request], Response]
) -> None:
    """Record whether followers serve each request of `readiness`, the operations of a passed readiness check.

    `call` sends a request to a node, and does not record it.
    """
    operations = list(readiness)

    def is_served(node: str, request: Request) -> bool:
        invoked_s = backend.now_s
        operation = Operation(0, node, request, call(node, request), invoked_s, backend.now_s)
        operations.append(operation)
        return operation.ok or bool(operation.response.redirect_to)

    if backend.supports("one_leader") and "served_by" not in backend.guarantees:
        roles = {start.node: start.role for start in select(backend.timeline, Started)}
        for served in {op.request.function: op for op in readiness if op.ok}.values():
            request = served.request
            nodes = tuple(node for node in backend.plan.members if roles[node] == roles[served.node])
            has_second = any(is_served(node, request) for node in nodes if node != served.node)
            # The first node must still serve, or the second one may only have replaced it as the leader.
            followers_serve = has_second and is_served(served.node, request)
            record = ServiceMeasured(backend.now_s, request.function, request.access, nodes, followers_serve)
            backend.timeline.record(record)
    _record_if_reads_differ(backend, operations)


def _record_if_reads_differ(backend: Backend, operations: Sequence[Operation]) -> None:
    """Leave the operations to the checks if two reads differ after a write, although all writes have one value."""
    since_write = list(itertools.dropwhile(lambda op: not (op.ok and op.request.access is Access.WRITE), operations))
    if len({op.value for op in since_write if op.ok and op.request.access is not Access.WRITE}) > 1:
        for op in since_write:
            number = backend.history.invoked(next(backend.client_numbers), op.node, op.request, op.invoked_s)
            backend.history.completed(number, op.response, op.completed_s)
