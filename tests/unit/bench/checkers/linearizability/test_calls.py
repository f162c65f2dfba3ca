"""The result that a run reports for a history that is not linearizable."""

from bench.checkers.linearizability.calls import check_calls
from bench.checkers.suspects import cited_operations
from bench.workloads.key_value.linearizability import calls_of, kv
from bench.workloads.key_value.requests import Put
from tests.unit.bench.operations import as_evidence
from tests.unit.bench.workloads.key_value.histories import done, linearizable_read


def test_the_operation_with_the_wrong_response_is_cited_last() -> None:
    stale_read = linearizable_read(3, "a")
    history = [done(1, Put("k", "a"), None), done(2, Put("k", "b"), None), stale_read]
    result = check_calls("linearizable", list(calls_of(history)), kv)
    assert cited_operations(result, as_evidence(history))[-1] == stale_read
