from __future__ import annotations

import pytest

from bench.checkers.logs import LogPatterns, errors_in_logs, operator_reason
from bench.core.evidence import LOG_ERROR, NEEDS_OPERATOR, Evidence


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
