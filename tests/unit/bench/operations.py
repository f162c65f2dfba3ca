"""Builders of client operations for hand-made histories."""

from __future__ import annotations

from collections.abc import Iterable
from typing import cast

from bench.core.evidence import Evidence
from bench.core.operations import Operation, Outcome, Request, Response, WriteAttempt
from bench.core.timeline import Record
from bench.core.verdict import Check, CheckResult, first_violation
from bench.core.workload import Workload
from bench.workloads.key_value import KEY_VALUE
from bench.workloads.key_value.requests import Freshness, Get, GetAll


def checks_of(workload: Workload) -> tuple[Check, ...]:
    """Return the checks of a built-in workload, each of which has one result."""
    return cast(tuple[Check, ...], workload.checks)


CLIENTS = checks_of(KEY_VALUE[0])
LOST = Response(Outcome.UNKNOWN, "ReadTimeout")
MISMATCH = Response(Outcome.FAILED, "cas mismatch")


def done(at_s: float, request: Request, index: int, node: str = "n1", attempts: int = 0) -> Operation:
    """Return an acknowledged write that took 0.1 s."""
    return operation(at_s, request, Response(Outcome.OK, modify_index=index), node, attempts)


def operation(at_s: float, request: Request, response: Response, node: str = "n1", attempts: int = 0) -> Operation:
    merged = tuple(WriteAttempt(node, at_s + number / 100) for number in range(attempts))
    return Operation(0, node, request, response, at_s, at_s + 0.1, merged)


def read(at_s: float, key: str, value: str | None, node: str = "n1", by: Freshness = Freshness.STALE) -> Operation:
    return operation(at_s, Get(key, by), Response(Outcome.OK, result=value), node)


def fresh(at_s: float, key: str, value: str | None, node: str = "n1") -> Operation:
    return read(at_s, key, value, node, Freshness.LINEARIZABLE)


def read_all(at_s: float, values: dict[str, str | None], node: str = "n1") -> Operation:
    present = {key: value for key, value in values.items() if value is not None}
    return operation(at_s, GetAll(tuple(values)), Response(Outcome.OK, result=present), node)


def as_evidence(history: Iterable[Operation], timeline: Iterable[Record] = ()) -> Evidence:
    """Return the evidence of a store that makes the strongest claims about keys."""
    return Evidence(tuple(history), {}, tuple(timeline), guarantees={"deletes": "strict", "monotonic_reads": "all"})


def violation_in(evidence: Evidence) -> CheckResult | None:
    """Return the violation that the key-value checks would report first."""
    return first_violation(check(evidence) for check in CLIENTS)
