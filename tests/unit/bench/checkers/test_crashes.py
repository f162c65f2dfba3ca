"""An exit, a hang or a panic is a CRASH, unless a waiver covers it."""

from __future__ import annotations

from collections.abc import Iterable

import pytest

from bench.checkers.crashes import no_node_crashes
from bench.core.evidence import Evidence
from bench.core.expected import Expected
from bench.core.operations import Invoke, Leave, Operation, Outcome, Response
from bench.core.timeline import (
    ApplicationStarted,
    BenchFailed,
    DiskFailed,
    Exited,
    Killed,
    Logged,
    Record,
    ScenarioEnded,
    ShutDown,
    Started,
    Status,
)
from bench.core.verdict import CheckResult, Verdict
from faults.kinds import Cut, DamagedFile, DiskLoss, FailedFsync, FullDisk, Kill, PowerLoss, Shutdown
from faults.kinds.mechanisms import Hits
from tests.unit.bench.checkers.expectations import entries, scanned, suggested
from tests.unit.bench.records import NODES, active, in_order


def check(records: Iterable[Record], expected: tuple[Expected, ...] = ()) -> list[CheckResult]:
    timeline = [*(Started(0, node) for node in NODES), ScenarioEnded(100), *scanned(records, expected)]
    return no_node_crashes(Evidence((), {}, in_order(*timeline), expected=expected))


def stop(status: int, *, forced: bool = False) -> list[Record]:
    return [*active(Shutdown("n1"), 15, 21), ShutDown(20, "n1", status, forced=forced, since_s=15)]


EXIT, SEGFAULT = Exited(20, "n1", 1), Exited(20, "n1", -11)
PANIC, RACE = Logged(19.9, "n1", 'panic: cannot write "wal[17]": ENOSPC'), Logged(19.9, "n1", "WARNING: DATA RACE")
NO_SPACE = DiskFailed(19, "n1", "full_disk")
FULL = [*active(FullDisk("n1"), 18, 19), NO_SPACE]
CRASH_AND_TWIN: dict[str, tuple[list[Record], list[Record]]] = {
    "an exit with status 0": ([Exited(20, "n1", 0)], [Killed(20, "n1")]),
    "a panic": ([PANIC], [Logged(20, "n1", "the log is corrupt")]),
    "a failed stop": (stop(1), stop(143)),
    "a hang while a peer is down": ([*active(Kill("n2"), 1), *stop(-9, forced=True)], stop(-15)),
    "a hang on a full disk": ([*FULL, *stop(-9, forced=True)], [*FULL, *stop(1)]),
    "SIGSEGV on a full disk": ([*FULL, SEGFAULT], [*FULL, EXIT]),
    "SIGBUS behind a shell": ([*FULL, Exited(20, "n1", 135)], [*FULL, Exited(20, "n1", 134)]),
    "a race on a full disk": ([*FULL, RACE, EXIT], [*FULL, PANIC, EXIT]),
    "a race, and then a kill": ([*FULL, RACE, Killed(20, "n1")], [*FULL, PANIC, Killed(20, "n1")]),
    "a panic before the fault": ([PANIC, *active(FullDisk("n1"), 20), Killed(21, "n1")], [*FULL, PANIC, EXIT]),
    "another node's fault": ([*active(FullDisk("n2"), 18), EXIT], [*active(FullDisk("n1"), 18), NO_SPACE, EXIT]),
    "a later fault": ([*active(FailedFsync("n1"), 21), EXIT], [*active(FailedFsync("n1"), 18), NO_SPACE, EXIT]),
    "long after a full disk": ([*FULL, EXIT, Started(21, "n1"), Exited(60, "n1", 1)], [*FULL, EXIT]),
    "a slow exit": ([*FULL, Exited(25.2, "n1", 2)], [*FULL, PANIC, Exited(25.2, "n1", 2)]),
    "a restart after a full disk": ([*FULL, Started(19.5, "n1"), EXIT], [*FULL, EXIT]),
    "a fault that missed": ([*active(FullDisk("n1"), 18, 19, Hits(0, "write")), EXIT], [*FULL, EXIT]),
    "another node's damage": ([*active(DamagedFile("n3"), 1, 2), EXIT], [*active(DamagedFile("n1"), 1, 2), EXIT]),
    "an empty disk": ([*active(DiskLoss("n1"), 1, 2), EXIT], [*active(DiskLoss("n1", without="log"), 1, 2), EXIT]),
    "just after the end": ([Exited(100.01, "n1", -11)], [Killed(100.01, "n1")]),
    "SIGABRT at the start": ([Exited(1, "n1", -6, at_first_start=True)], [Exited(1, "n1", 1, at_first_start=True)]),
    "SIGSEGV at the start": ([Exited(1, "n1", -11, at_first_start=True)], [Exited(1, "n1", 1, at_first_start=True)]),
}


@pytest.mark.parametrize("name", CRASH_AND_TWIN)
def test_the_waivers_separate_a_crash_from_its_twin(name: str) -> None:
    assert [[result.verdict for result in check(records)] for records in CRASH_AND_TWIN[name]] == [
        ["CRASH"],
        ["VALID"],
    ]


@pytest.mark.parametrize(
    "before",
    [
        [BenchFailed(10, "Toxiproxy died")],
        active(PowerLoss(("n1",)), 18, 19, Hits(9, "byte")),
        active(DiskLoss("n3"), 9, 10),
    ],
)
def test_a_bench_failure_a_power_loss_or_a_wipe_hides_no_crash(before: list[Record]) -> None:
    assert {check([*before, crash])[0].verdict for crash in (PANIC, RACE, SEGFAULT)} == {Verdict.CRASH}


@pytest.mark.parametrize("name", CRASH_AND_TWIN)
def test_the_suggested_line_makes_the_crash_expected_and_counted(name: str) -> None:
    records, _ = CRASH_AND_TWIN[name]
    expected = suggested(*check(records))
    (result,) = check(records, expected)
    assert result.verdict is Verdict.VALID
    assert [result.waived.count(f"declared crash: {entry}") for entry in expected] == [1] * len(expected)


@pytest.mark.parametrize(
    ("first", "alike", "other"),
    [
        ([EXIT], [Exited(50, "n2", 1)], [SEGFAULT]),
        ([EXIT], [EXIT], [PANIC, EXIT]),
        ([PANIC], [Logged(50, "n2", 'panic: cannot write "wal[4]": ENOSPC')], [Logged(20, "n1", "panic: cannot read")]),
        ([PANIC], [PANIC], [PANIC, SEGFAULT]),
        ([PANIC, EXIT], [PANIC, EXIT], [RACE, EXIT]),
        ([PANIC, EXIT], [PANIC, EXIT], [EXIT]),
        (stop(1), stop(1), [*stop(0), Started(21, "n1"), Exited(22, "n1", 1)]),
        (stop(-9, forced=True), stop(-9, forced=True), stop(-9)),
        ([*FULL, SEGFAULT], [*FULL, SEGFAULT], [*FULL, Exited(20, "n2", -11)]),
    ],
)
def test_the_suggested_line_covers_no_other_crash(
    first: list[Record], alike: list[Record], other: list[Record]
) -> None:
    expected = suggested(*check(first))
    assert [check(records, expected)[0].verdict for records in (alike, other)] == ["VALID", "CRASH"]


@pytest.mark.parametrize(("node", "at_s", "verdict"), [("n1", 19, "VALID"), ("n2", 19, "CRASH"), ("n1", 30, "CRASH")])
def test_a_line_announces_only_a_later_exit_of_its_node(node: str, at_s: float, verdict: str) -> None:
    expected = entries("expected = [{ exit = 1, log = 'restart me' }]")
    assert check([Logged(at_s, node, "restart me"), EXIT], expected)[0].verdict == verdict


def test_a_crash_suggests_no_entry_if_the_system_claims_that_nothing_else_is_by_design() -> None:
    (result,) = no_node_crashes(Evidence((), {}, (EXIT,), guarantees={"by_design": "nothing-else"}))
    assert result.verdict == Verdict.CRASH
    assert result.advice == ()


def test_each_kind_of_crash_has_one_result() -> None:
    exits, segfault = check([EXIT, Exited(30, "n2", 1), Exited(40, "n3", -11)])
    assert exits.reason == "n1 exited with status 1"
    assert exits.notes == ("it recurred once, last on n2 at 30.0000",)
    assert segfault.reason == "n3 died of SIGSEGV"
    assert segfault.notes == ()


@pytest.mark.parametrize(("server", "verdict"), [("n1", "CRASH"), ("n2", "VALID")])
def test_damage_covers_an_exit_only_until_the_node_is_back_in_service(server: str, verdict: str) -> None:
    served = Operation(0, server, Invoke("add"), Response(Outcome.OK), 15, 15.1)
    timeline = in_order(*active(DamagedFile("n1"), 1, 2), Started(2, "n1"), EXIT)
    assert [result.verdict for result in no_node_crashes(Evidence((served,), {}, timeline))] == [verdict]


def test_exits_with_one_status_are_one_result_only_if_their_exceptions_match() -> None:
    lines = "java.io.IOException: epoch 16", "java.lang.IllegalStateException: gap", "java.io.IOException: epoch 17"
    found = check(Exited(20, node, 1, line) for node, line in zip(NODES, lines, strict=True))
    assert [result.rule for result in found] == [
        "status 1, IOException: epoch",
        "status 1, IllegalStateException: gap",
    ]


def test_a_panic_in_two_forms_is_one_result_although_the_node_is_killed_before_it_exits() -> None:
    first = Logged(19, "n1", '{"level":"panic","msg":"no local ID"}')
    assert len(check([first, Logged(19.1, "n1", "panic: no local ID"), Killed(20, "n1")])) == 1
    assert len(check([first, Logged(50, "n1", "panic: no local ID"), Killed(51, "n1")])) == 2


def test_a_hang_is_not_put_down_to_the_last_logged_error() -> None:
    (hang,) = check([ShutDown(20, "n1", -9, "error: n2 is unreachable", forced=True, since_s=10)])
    assert hang.reason == "n1 hung at a graceful stop, and was killed after 10 s"


@pytest.mark.parametrize("end", [EXIT, Killed(20, "n1")])
@pytest.mark.parametrize(
    ("line", "verdict"),
    [
        ("http: panic serving 127.0.0.1:4000: runtime error: index out of range [3] with length 3", "CRASH"),
        ('{"level":"error","panic":"runtime error: invalid memory address or nil pointer dereference"}', "CRASH"),
        ("server process (PID 71) was terminated by signal 11: Segmentation fault", "CRASH"),
        ("fatal error: sync: unlock of unlocked mutex", "CRASH"),
        ("fatal error: stack overflow", "CRASH"),
        ("fatal error: all goroutines are asleep - deadlock!", "CRASH"),
        ("fatal error: runtime: out of memory", "VALID"),
        ("panicked at wal.rs:7: fatal runtime error: failed to initiate panic", "VALID"),
    ],
)
def test_a_disk_fault_covers_no_form_of_a_runtime_error(line: str, verdict: str, end: Record) -> None:
    assert check([*FULL, Logged(19.5, "n1", line), end])[0].verdict == verdict


def test_a_disk_fault_covers_only_the_panics_of_its_own_time() -> None:
    before = [Logged(16, "n1", "panic: two leaders"), *FULL, PANIC]
    after = [*FULL, Logged(23, "n1", PANIC.line), Logged(27, "n1", "panic: two leaders"), Killed(27.5, "n1")]
    for records in ([*before, EXIT], [*before, Killed(20, "n1")], after):
        assert [(result.verdict, result.rule) for result in check(records)] == [("CRASH", "panic: two leaders")]


def test_a_known_panic_hides_no_other_panic_of_its_process() -> None:
    known = [Logged(5, "n2", PANIC.line), Logged(16, "n1", PANIC.line), Killed(20, "n1")]
    assert RACE.line in [result.rule for result in check([*known, RACE])]
    again = [Killed(6, "n2"), Logged(19, "n1", "panic: two leaders")]
    assert "logged: panic: two leaders" in check([*known, *again])[0].details


def test_a_line_announces_no_exit_of_a_later_process() -> None:
    records = [Logged(19, "n1", "restart me"), EXIT, Started(21, "n1"), Exited(60, "n1", 1)]
    (result,) = check(records, entries("expected = [{ exit = 1, log = 'restart me' }]"))
    assert result.verdict == "CRASH"
    assert result.at_s == 60
    assert len(result.waived) == 1


@pytest.mark.parametrize(
    ("voters", "exit_code", "verdict"), [(NODES[1:], 1, "VALID"), (NODES[1:], -11, "CRASH"), (NODES, 1, "CRASH")]
)
def test_a_leave_allows_a_plain_exit_only_if_it_has_taken_effect(
    voters: tuple[str, ...], exit_code: int, verdict: str
) -> None:
    leave = Operation(0, "n2", Leave("n1"), Response(Outcome.UNKNOWN), 10, 11)
    timeline = (Started(0, "n1"), Exited(20, "n1", exit_code), Status(30, "n2", 30, "Leader", 1, voters=voters))
    (result,) = no_node_crashes(Evidence((leave,), {}, timeline))
    assert result.verdict == verdict


@pytest.mark.parametrize(
    "form", ["12:00:07 FATAL {} in FOLDER/wal", '{{"level":"fatal","msg":"{}","dir":"FOLDER"}}', "{} in FOLDER failed"]
)
def test_exits_with_different_errors_stay_apart_and_are_expected_one_by_one(form: str) -> None:
    exits = [
        Exited(20, "n1", 1, form.format("renewing lease 7").replace("FOLDER", "/runs/a")),
        Exited(21, "n2", 1, form.format("applying entry 7").replace("FOLDER", "/runs/a")),
        Exited(22, "n3", 1, form.format("renewing lease 8").replace("FOLDER", "/runs/b")),
    ]
    lease, entry = check(exits)
    assert [result.rule for result in check(exits, suggested(lease))] == [entry.rule]


@pytest.mark.parametrize(("endpoint", "verdict"), [("n1", "VALID"), ("alice", "CRASH")])
def test_a_cut_of_an_application_is_not_the_fault_that_an_entry_expects(endpoint: str, verdict: str) -> None:
    records = [ApplicationStarted(0, "alice", "worker"), *active(Cut(sources=(endpoint,)), 1), Exited(2, "n2", 1)]
    (result,) = check(records, entries("expected = [{ exit = 1, fault = 'cut' }]"))
    assert result.verdict == verdict


def test_the_suggested_entry_names_the_fault_that_gave_the_process_an_error() -> None:
    faults = *active(FullDisk("n1"), 1, 3.5), *active(Kill("n1"), 3.9, 5)
    timeline = in_order(Started(0, "n1"), *faults, DiskFailed(3, "n1", "full_disk"), Exited(4, "n1", -11))
    (crash,) = no_node_crashes(Evidence((), {}, timeline))
    assert 'fault = "full_disk"' in crash.advice[-1]
