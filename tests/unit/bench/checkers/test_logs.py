from __future__ import annotations

import pytest

from bench.checkers.logs import LogPatterns, errors_in_logs, operator_reason
from bench.core.evidence import LOG_ERROR, NEEDS_OPERATOR, Evidence
from bench.core.operations import Join, Leave, Operation, Outcome, Response


@pytest.mark.parametrize(
    ("line", "verdict"),
    [
        ("panic: tocommit(9) is out of range", "INVALID"),
        ("db: log.c:12: append: Assertion `n > 0' failed.", "INVALID"),
        ("WARNING: DATA RACE", "INVALID"),
        ("the log is Corrupted", "UNKNOWN"),
        ("initial corruption checking passed; no corruption", "VALID"),
        ("raft.server.log.corruption.policy = EXCEPTION", "VALID"),
        ("the log is corrupt.", "UNKNOWN"),
        ("initial-corrupt-check=false", "VALID"),
        ("panic: on purpose", "VALID"),
        ("corrupt index", "INVALID"),
    ],
)
def test_verdict_of_a_line(line: str, verdict: str) -> None:
    assert LogPatterns(ignore=("on purpose",), invalid=("corrupt index",)).verdict_of(line) == verdict


@pytest.mark.parametrize(("node", "at_s", "findings"), [("n1", 1, 0), ("n1", 3, 1), ("n2", 1, 1)])
def test_only_an_earlier_disk_fault_of_the_same_node_excuses_a_panic(node: str, at_s: int, findings: int) -> None:
    panic = {"at_s": 2, "event": LOG_ERROR, "node": "n1", "line": "panic: EIO", "verdict": "INVALID"}
    fault = {"at_s": at_s, "event": "failed_fsync", "node": node}
    assert len(errors_in_logs(Evidence((), {}, (fault, panic)))) == findings


def test_asking_for_an_operator_does_not_excuse_the_exit_of_another_node() -> None:
    evidence = Evidence((), {}, ({"at_s": 1, "event": NEEDS_OPERATOR, "node": "n1", "line": "restart me"},))
    assert [operator_reason(evidence, [node]) is None for node in ("n1", "n2")] == [False, True]


def admin(request: Join | Leave, since_s: float, until_s: float, outcome: Outcome = Outcome.OK) -> Operation:
    return Operation(0, "n2", request, Response(outcome), since_s, until_s)


LEAVE, JOIN = Leave("n1"), Join("n1")


@pytest.mark.parametrize(
    ("history", "findings"),
    [
        ((admin(LEAVE, 1, 2),), 0),
        ((admin(LEAVE, 1, 2, Outcome.FAILED),), 1),
        ((admin(LEAVE, 1, 2), admin(JOIN, 3, 4)), 1),
        ((admin(LEAVE, 1, 2), admin(JOIN, 3, 4, Outcome.UNKNOWN)), 0),
        ((admin(LEAVE, 1, 2), admin(Join("n3"), 3, 4)), 0),
        ((admin(LEAVE, 1, 2), admin(JOIN, 3, 11)), 0),
        ((admin(LEAVE, 1, 5), admin(JOIN, 3, 4)), 0),
        ((admin(LEAVE, 1, 2), admin(JOIN, 3, 4), admin(LEAVE, 5, 6)), 0),
    ],
)
def test_removal_excuses_a_panic_until_the_node_has_joined_again(history: tuple[Operation, ...], findings: int) -> None:
    panic = {"at_s": 10, "event": LOG_ERROR, "node": "n1", "line": "panic: removed", "verdict": "INVALID"}
    assert len(errors_in_logs(Evidence(history, {}, (panic,)))) == findings
