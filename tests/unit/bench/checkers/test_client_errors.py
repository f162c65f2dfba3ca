"""An error of a client file is not held against the system, and a refusal by a node is."""

import pytest

from bench.checkers.client_errors import client_errors, unless_client_error
from bench.core.operations import Operation, Outcome, Response
from bench.core.timeline import Record, StatusUnreadable
from bench.core.verdict import CheckResult, Verdict
from bench.workloads.key_value.requests import Get, Put
from tests.unit.bench.operations import as_evidence

ERROR = "client.py:7: KeyError: 'value'"
BROKEN = Response(Outcome.UNKNOWN, ERROR, is_client_error=True)
REFUSED = Response(Outcome.UNKNOWN, "client.py:6: OSError: no leader")
SERVED = Response(Outcome.OK)
OUTAGE = CheckResult("service_recovers", Verdict.OUTAGE, "n1 serves no read", 30, since_s=20, nodes=("n1",))
FAILED = CheckResult("outcome", Verdict.FAILED, "assert read.ok", 30)


def read(at_s: float, response: Response, node: str = "n1", key: str = "k") -> Operation:
    return Operation(0, node, Get(key), response, at_s - 0.1, at_s)


def write(at_s: float, response: Response) -> Operation:
    return Operation(1, "n1", Put("k", "v"), response, at_s - 0.1, at_s)


@pytest.mark.parametrize(
    ("check_result", "history", "timeline"),
    [
        (OUTAGE, [read(21, REFUSED), read(29, BROKEN), write(29.5, SERVED)], []),
        (OUTAGE, [write(29, SERVED)], [StatusUnreadable(5, "n1", ERROR)]),
        (FAILED, [read(29, BROKEN), read(29.5, SERVED, key="other")], []),
        (FAILED, [], [StatusUnreadable(5, "n2", ERROR)]),
    ],
)
def test_what_an_error_of_the_client_may_explain_is_an_error(
    check_result: CheckResult, history: list[Operation], timeline: list[Record]
) -> None:
    result = unless_client_error(check_result, as_evidence(history, timeline))
    assert result.verdict is Verdict.ERROR
    assert result.reason.startswith(check_result.reason)
    assert result.reason.endswith(ERROR)


@pytest.mark.parametrize(
    ("result", "history", "timeline"),
    [
        pytest.param(OUTAGE, [read(29, REFUSED)], [], id="refusals"),
        pytest.param(OUTAGE, [read(21, BROKEN), read(29, REFUSED)], [], id="one error before the refusals"),
        pytest.param(OUTAGE, [read(28, REFUSED), read(29, BROKEN, "n2")], [], id="an error on another node"),
        pytest.param(OUTAGE, [write(29, REFUSED)], [StatusUnreadable(5, "n1", ERROR)], id="refused writes"),
        pytest.param(OUTAGE, [], [StatusUnreadable(5, "n1", ERROR), StatusUnreadable(6, "n1", "")], id="readable"),
        pytest.param(FAILED, [read(10, BROKEN)], [], id="an error long before"),
        pytest.param(FAILED, [read(28, BROKEN), read(29, SERVED)], [], id="a retry that was served"),
        pytest.param(CheckResult("linearizable", Verdict.INVALID, "stale", 30), [read(29, BROKEN)], [], id="a proof"),
    ],
)
def test_other_results_stay(result: CheckResult, history: list[Operation], timeline: list[Record]) -> None:
    assert unless_client_error(result, as_evidence(history, timeline)) == result


def test_requests_that_end_in_an_error_of_the_client_leave_a_record() -> None:
    assert client_errors(as_evidence([read(1, REFUSED)], [])) == []
    (result,) = client_errors(as_evidence([read(1, BROKEN)], []))
    assert result.verdict is Verdict.SKIPPED
    assert ERROR in result.reason
