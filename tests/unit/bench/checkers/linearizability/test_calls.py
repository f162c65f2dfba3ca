"""The result that a run reports for a history that is not linearizable."""

import pytest

from bench.checkers.linearizability.calls import check_calls
from bench.checkers.notes import with_notes
from bench.checkers.suspects import cited_operations
from bench.core.timeline import Started
from bench.workloads.key_value.linearizability import calls_of, kv
from bench.workloads.key_value.requests import Cas, Put
from faults.kinds import AnyFault, Cut, FailedFsync, FullDisk, Pause, SlowDisk
from faults.kinds.mechanisms import Hits
from tests.unit.bench.operations import as_evidence
from tests.unit.bench.records import active, in_order
from tests.unit.bench.workloads.key_value.histories import done, linearizable_read


def test_the_operation_with_the_wrong_response_is_cited_last() -> None:
    stale_read = linearizable_read(3, "a")
    history = [done(1, Put("k", "a"), None), done(2, Put("k", "b"), None), stale_read]
    result = check_calls("linearizable", list(calls_of(history)), kv)
    assert cited_operations(result, as_evidence(history))[-1] == stale_read


@pytest.mark.parametrize(
    ("fault", "requests"),
    [
        (Cut(sources=("n1",)), "isolated write"),
        (Pause("n1"), "isolated write"),
        (FullDisk("n1"), "isolated write"),
        (FailedFsync("n1"), "isolated write"),
        (SlowDisk("n1", 500), "write"),
    ],
    ids=["cut", "pause", "full_disk", "failed_fsync", "slow_disk"],
)
def test_a_replay_needs_the_isolation_of_the_node_that_gave_the_wrong_response(fault: AnyFault, requests: str) -> None:
    writes = [done(1, Put("k", "a"), 5, node="n2"), done(1.5, Put("k", "b"), 6, node="n2")]
    history = [*writes, done(3, Cas("k", "c", 5), 7, node="n1")]
    starts = [Started(0, node) for node in ("n1", "n2", "n3")]
    timeline = in_order(*starts, *active(fault, 2, 5, Hits(9, "call")))
    result = with_notes(check_calls("linearizable", list(calls_of(history)), kv), as_evidence(history, timeline))
    assert result.precondition is not None
    assert (result.precondition.requests, result.precondition.during) == (requests, (fault.kind,))
