from __future__ import annotations

import tomllib

import pytest

from bench.checkers.logs import LogPatterns, errors_in_logs
from bench.core.evidence import Evidence
from bench.core.faults import (
    FailedFsync,
)
from bench.core.operations import Join, Leave, Operation, Outcome, Response
from bench.core.timeline import (
    LoggedError,
    NeedsOperator,
)
from bench.core.verdict import Finding, Verdict
from bench.runs.checking import excused_online
from tests.unit.bench.records import active, in_order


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
        ("\x1b[31mpanic: index out of range\x1b[0m", "INVALID"),
        ("\x1b[1;31mpanic\x1b[0m: index out of range", "INVALID"),
        (r'{"msg": "\u001b[31mpanic: no leader"}', "INVALID"),
        ('{"level": "error", "msg": "panic: index out of range"}', "INVALID"),
        ('{"level":"panic","msg":"index out of range"}', "INVALID"),
        ('{"msg":"recovered","panic":"nil map"}', "INVALID"),
        (r'{"log":"stopping\nfatal error: concurrent map writes\n"}', "INVALID"),
        (r'{"log":"Exception in thread \"main\" java.lang.Error"}', "INVALID"),
        ('level=error msg="panic: index out of range"', "INVALID"),
        ("ts=1 level=panic msg=boom", "INVALID"),
        ("12:00:01\tPANIC\traft/log.go:12\tboom", "INVALID"),
        pytest.param("request " + "x" * 2100 + " panic: index out of range", "INVALID", id="long"),
        ('Exception in thread "raft-apply" java.lang.NullPointerException', "INVALID"),
        ("log.c:87:5: runtime error: signed integer overflow", "INVALID"),
        ("==7==WARNING: MemorySanitizer: use-of-uninitialized-value", "INVALID"),
        ("==7==ERROR: LeakSanitizer: detected memory leaks", "INVALID"),
        ("AddressSanitizer:DEADLYSIGNAL", "INVALID"),
        ("settings: workers: 4, abort on panic: false", "VALID"),
        ('{"panic": false, "corrupted": 0, "log-level": "panic"}', "VALID"),
        ('{"panic": ""}', "VALID"),
        ("options: panic: off, workers: 4", "VALID"),
        ("recovery done: 0 corrupted records", "VALID"),
        ("recovery done: 10 corrupted records", "UNKNOWN"),
        ("Assertion checks are on; 0 failed", "VALID"),
        ("java.net.ConnectException: Connection refused", "VALID"),
    ],
)
def test_verdict_of_a_line(line: str, verdict: str) -> None:
    found = LogPatterns(ignore=("on purpose",), invalid=("corrupt index",)).search(line)
    assert (found.verdict if found else "VALID") == verdict


@pytest.mark.parametrize(
    "line",
    [
        "{time} WARN the JVM won't stop (-XX:+Exit), which can cause data corruption",
        '{{"level":"panic","ts":"{time}","msg":"a \\"quoted\\" [word]\\n"}}',
        "\x1b[31m{time}\x1b[0m panic: C:\\dir é",
        pytest.param("x" * 5000 + " {time} panic: late", id="long"),
    ],
)
def test_finding_shows_the_entry_that_silences_the_line_at_any_time(line: str) -> None:
    found = LogPatterns().search(line.format(time="2026-01-02T10:00:01.5"))
    assert found is not None
    assert found.match[0] in found.excerpt
    record = LoggedError(1, "n1", "", is_violation=True, ignore=found.ignore)
    (finding,) = errors_in_logs(Evidence((), {}, (record,)))
    patterns = LogPatterns(**tomllib.loads(finding.reason.partition("description: ")[2])["log"])
    assert patterns.search(line.format(time="2027-11-12T23:59:48.25")) is None
    assert patterns.search("panic: another corruption") is not None


@pytest.mark.parametrize(("node", "at_s", "findings"), [("n1", 1, 0), ("n1", 3, 1), ("n2", 1, 1)])
def test_only_an_earlier_disk_fault_of_the_same_node_excuses_a_panic(node: str, at_s: int, findings: int) -> None:
    panic = LoggedError(2, "n1", "panic: EIO", is_violation=True)
    fault = active(FailedFsync(node), at_s)
    assert len(errors_in_logs(Evidence((), {}, in_order(*fault, panic)))) == findings


def test_an_excused_error_hides_no_later_one() -> None:
    lines = {2: "panic: EIO", 20: "panic: a", 21: "panic: a", 22: "panic: b"}
    errors = (LoggedError(at_s, "n1", line, is_violation=True) for at_s, line in lines.items())
    (finding,) = errors_in_logs(Evidence((), {}, in_order(*active(FailedFsync("n1"), 1, 3), *errors)))
    assert (finding.reason, finding.details) == ("n1 logged: panic: a", ("then at 22.0000: panic: b",))


def test_asking_for_an_operator_does_not_excuse_the_exit_of_another_node() -> None:
    evidence = Evidence((), {}, (NeedsOperator(1, "n1", "restart me"),))
    exits = [Finding("no_node_crashes", Verdict.INVALID, "it exited", 2.0, nodes=(node,)) for node in ("n1", "n2")]
    assert [excused_online(finding, evidence).verdict for finding in exits] == [Verdict.UNKNOWN, Verdict.INVALID]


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
    panic = LoggedError(10, "n1", "panic: removed", is_violation=True)
    assert len(errors_in_logs(Evidence(history, {}, (panic,)))) == findings
