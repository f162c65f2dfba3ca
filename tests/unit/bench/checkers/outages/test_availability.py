"""The gaps between acknowledged writes, and the successes that a verdict needs."""

from __future__ import annotations

import math

import pytest

from bench.checkers.outages.availability import enough_operations_succeed, write_gaps
from bench.core.evidence import Evidence
from bench.core.operations import Access, Invoke, Operation, Outcome, Response, WriteAttempt
from bench.core.timeline import (
    ScenarioEnded,
)
from bench.core.verdict import Verdict
from bench.workloads.key_value.requests import Get, Put

OK = Response(Outcome.OK)
REFUSED = Response(Outcome.FAILED, "not leader")
LOST = Response(Outcome.UNKNOWN, "no response")


def write(since_s: float, until_s: float, response: Response = OK, *attempts: WriteAttempt) -> Operation:
    return Operation(0, "n1", Put("k", "v"), response, since_s, until_s, attempts)


@pytest.mark.parametrize(
    ("history", "gaps"),
    [
        pytest.param([write(3, 3.1), write(3.05, 5)], [(3.1, 5), (3, 3.1)], id="longest first"),
        pytest.param([write(1, 1.1, REFUSED), write(1.6, 1.7, LOST), write(2.2, 2.5)], [(1, 2.5)], id="retries"),
        pytest.param([write(1, 2, REFUSED), write(5, 5.5)], [(1, 2), (5, 5.5)], id="idle after a failure"),
        pytest.param([write(1, 2), write(2.5, 3)], [(1, 2), (2.5, 3)], id="a pause after a success"),
        pytest.param([write(9.5, 9.9)], [], id="after the scenario"),
        pytest.param([write(1, 8, OK, WriteAttempt("n1", 1), WriteAttempt("n2", 5))], [(1, 8)], id="several attempts"),
        pytest.param([write(4, math.inf, LOST)], [(4, 9)], id="pending"),
        pytest.param([Operation(0, "n1", Get("k"), LOST, 1, 9)], [], id="a read"),
        *(
            pytest.param([write(1, 2, Response(Outcome.FAILED, reason)), write(1.5, 3)], [(1, 2), (2, 3)], id=reason)
            for reason in Put.REFUSALS
        ),
    ],
)
def test_a_gap_lasts_while_writes_wait_for_a_result(history: list[Operation], gaps: list[tuple[float, float]]) -> None:
    found = write_gaps(Evidence(tuple(history), {}, (ScenarioEnded(9.0),)))
    assert [(gap.since_s, gap.until_s) for gap in found] == gaps


@pytest.mark.parametrize(
    ("served", "failed", "reads", "results"),
    [(1, 99, 0, 1), (1, 99, 100, 1), (0, 5, 0, 0), (5, 20, 0, 0), (20, 5000, 0, 0)],
)
def test_a_run_needs_enough_successes(served: int, failed: int, reads: int, results: int) -> None:
    put, ok, lost = Invoke("put"), Response(Outcome.OK), Response(Outcome.UNKNOWN, "status 500")
    calls = (
        [(put, ok)] * served + [(put, lost)] * failed + [(Invoke("get", access=Access.LINEARIZABLE_READ), ok)] * reads
    )
    history = tuple(Operation(0, "n1", request, response, 0.0, 1.0) for request, response in calls)
    found = enough_operations_succeed(Evidence(history, {}, ()))
    assert [(result.verdict, "1 of 100 writes" in result.reason) for result in found] == [
        (Verdict.UNKNOWN, True)
    ] * results
