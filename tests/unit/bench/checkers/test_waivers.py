"""Each waiver on written evidence: a run to which it applies, and a near miss for each of its conditions."""

from dataclasses import replace
from pathlib import Path

import pytest

from bench.checkers.crashes import no_node_crashes
from bench.checkers.outages.liveness import service_recovers
from bench.checkers.waivers import WAIVERS
from bench.core.analysis.other_clients import SHUTDOWN
from bench.core.evidence import Evidence
from bench.core.operations import Leave, Operation, Outcome, Request, Response
from bench.core.timeline import (
    DiskFailed,
    Evicted,
    Exited,
    FileDamaged,
    KeysExposed,
    KeysShared,
    Killed,
    Logged,
    PortTaken,
    Record,
    RecoveryFailure,
    RecoveryFinished,
    RecoveryOutcome,
    ShutDown,
    Started,
    Status,
)
from bench.core.verdict import CheckResult, combined, count_waivers
from bench.runs.checking import run_unguarded
from bench.verdicts.revision import revised_results
from bench.workloads.key_value.requests import Freshness, Get, Put
from faults.kinds import DamagedFile, DiskLoss, FailedFsync, FullDisk, Pause
from tests.unit.bench.checkers.expectations import entries, scanned
from tests.unit.bench.operations import CLIENTS
from tests.unit.bench.records import NODES, Reimage, active, in_order

REFERENCE = Path(__file__).parents[4] / "docs/reference/waivers.md"
OK = Response(Outcome.OK)


def run(*events: Record | Operation, entry: str = "") -> Evidence:
    """Return the evidence of three nodes, whose system config has this entry of `expected`."""
    expected = entries(f"expected = [{{ {entry} }}]") if entry else ()
    records = scanned((event for event in events if isinstance(event, Record)), expected)
    history = tuple(event for event in events if isinstance(event, Operation))
    return Evidence(history, {}, in_order(*(Started(0, node) for node in NODES), *records), expected=expected)


def sent(at_s: float, request: Request, response: Response = OK) -> Operation:
    return Operation(0, "n1", request, response, at_s, at_s + 0.1)


def failed_recovery(outcome: RecoveryOutcome = RecoveryOutcome.SERVED_AFTER_LONGER_WAIT) -> list[Record | Operation]:
    """Return a recovery phase in which n1 does not serve from 10 s to 50 s."""
    refused = sent(29, Put("k", "1"), Response(Outcome.FAILED))
    return [refused, RecoveryFinished(50, 10, RecoveryFailure(30, "n1 did not respond", ("n1",)), outcome)]


def read(value: str | None) -> list[Operation]:
    """Return two writes of the bench, and a read at 30 s that finds this value instead of the second one."""
    return [*WRITES, sent(30, Get("k", Freshness.LINEARIZABLE), Response(Outcome.OK, result=value))]


def members(at_s: float, *voters: str) -> Status:
    return Status(at_s, "n2", at_s, "Leader", 1, voters=voters)


def exit_after(output: str, status: int = 1) -> Exited:
    return Exited(20, "n1", status, output)


WRITES = (
    sent(5, Put("k", "old"), Response(Outcome.OK, modify_index=1)),
    sent(10, Put("k", "new"), Response(Outcome.OK, modify_index=2)),
)
EIO = "sync wal: input/output error"
EXIT = exit_after("")
CLEAN_EXIT = exit_after("", 0)
IO_EXIT = exit_after(EIO)
SEGFAULT = exit_after(EIO, -11)
KILL = Killed(20, "n1")
PANIC = Logged(19.9, "n1", "panic: oops")
IO_PANIC = Logged(19.8, "n1", f"panic: {EIO}")
FSYNC = [*active(FailedFsync("n1"), 1), DiskFailed(18, "n1", "failed_fsync")]
OLD_ERROR = DiskFailed(8, "n1", "full_disk")
DAMAGE = active(DamagedFile("n1"), 1, 2)
PAUSE = active(Pause("n1"), 9, 19)
ANNOUNCEMENT = Logged(11, "n1", "help")
OTHER_CLIENT = KeysExposed(19)
REMOVAL = sent(19, Leave("n1"))
OPEN_LEAVE = (sent(18, Leave("n1"), Response(Outcome.UNKNOWN)), members(30, *NODES))
STOP = sent(19, SHUTDOWN)
PORT_TAKEN = PortTaken(10, "n1", "127.0.0.1:1", "nc")

APPLIES = {
    "declared crash: its status": run(EXIT, entry="exit = 1"),
    "declared crash: its error and its fault": run(*PAUSE, IO_EXIT, entry="exit = 1, log = 'wal', fault = 'pause'"),
    "declared crash: its panic": run(PANIC, entry="log = 'oops'"),
    "declared outage: its length and its fault": run(*PAUSE, *failed_recovery(), entry="outage = 41, fault = 'pause'"),
    "declared outage: its line": run(
        ANNOUNCEMENT, *failed_recovery(), entry="outage = 'any', log = 'help', until = 'restart'"
    ),
    "shared key: a pattern": run(KeysShared(1, ("k*",)), *read(None)),
    "disk error: a silent exit": run(*FSYNC, EXIT),
    "disk error: an assertion": run(*FSYNC, Logged(19.9, "n1", "Fatal assertion"), exit_after("", -6)),
    "disk error: a panic in two forms, and a kill": run(*FSYNC, IO_PANIC, PANIC, KILL),
    "disk error: a long crash report": run(*FSYNC, PANIC, Exited(30, "n1", 2)),
    "disk error: a pause before the exit": run(OLD_ERROR, *PAUSE, EXIT),
    "disk error: a panic whose exit is not recorded yet": run(*FSYNC, IO_PANIC, members(60, *NODES)),
    "damaged files: a panic": run(*DAMAGE, PANIC, EXIT),
    "damaged files: a lost file": run(*active(DiskLoss("n1", without="log"), 1, 2), EXIT),
    "damaged node: the others serve": run(
        FileDamaged(1, "n1", "wal", 0, 1), *failed_recovery(RecoveryOutcome.SERVED_WITHOUT_DAMAGED_NODES)
    ),
    "removed node: by the bench": run(sent(18, Leave("n1")), EXIT),
    "removed node: a clean exit before the response": run(*OPEN_LEAVE, CLEAN_EXIT),
    "requested stop: among other starts": run(STOP, Started(19.5, "n2"), CLEAN_EXIT, Started(21, "n1")),
    "requested stop: without a response": run(sent(19, SHUTDOWN, Response(Outcome.UNKNOWN)), CLEAN_EXIT),
    "failed start: the first one": run(Exited(1, "n1", 1, at_first_start=True)),
    "failed start: a port is taken": run(PORT_TAKEN, PANIC, EXIT),
}
NEAR_MISSES = {
    "disk error: a bug in its handler": run(
        *FSYNC, exit_after(f"OSError: {EIO}\nNameError: name 'log' is not defined")
    ),
    "declared crash: another status": run(EXIT, entry="exit = 2"),
    "declared crash: another error": run(IO_EXIT, entry="exit = 1, log = 'lease'"),
    "declared crash: no error": run(EXIT, entry="exit = 1, log = 'lease'"),
    "declared crash: another fault": run(*PAUSE, EXIT, entry="exit = 1, fault = 'cut'"),
    "declared crash: another panic": run(PANIC, entry="log = 'broken pipe'"),
    "declared crash: the line of an exit": run(PANIC, entry="exit = 1, log = 'oops'"),
    "declared crash: the line of an outage": run(PANIC, entry="outage = 9, log = 'oops'"),
    "declared crash: an entry without an exit": run(Exited(20, "n1"), entry="outage = 9"),
    "declared outage: too long": run(*failed_recovery(), entry="outage = 39"),
    "declared outage: an entry without an outage": run(*failed_recovery(), entry="exit = 1"),
    "declared outage: another fault": run(*PAUSE, *failed_recovery(), entry="outage = 'any', fault = 'cut'"),
    "declared outage: no line": run(*failed_recovery(), entry="outage = 'any', log = 'help'"),
    "declared outage: a line before a restart": run(
        ANNOUNCEMENT,
        Started(40, "n1"),
        *failed_recovery(RecoveryOutcome.RESTART_DID_NOT_HELP),
        entry="outage = 'any', log = 'help', until = 'restart'",
    ),
    "declared outage: a line after the deadline": run(
        Logged(45, "n1", "help"),
        *failed_recovery(RecoveryOutcome.RESTART_DID_NOT_HELP),
        entry="outage = 'any', log = 'help'",
    ),
    "shared key: another key": run(KeysShared(1, ("other",)), *read(None)),
    "disk error: another kind of fault": run(*PAUSE, IO_EXIT),
    "disk error: another node's": run(DiskFailed(18, "n2", "full_disk"), IO_EXIT),
    "disk error: a fault that gave no error": run(*active(FailedFsync("n1"), 18), IO_EXIT),
    "disk error: a later one": run(DiskFailed(21, "n1", "full_disk"), IO_EXIT),
    "disk error: an old one of an active fault": run(*active(FullDisk("n1"), 1), OLD_ERROR, IO_EXIT),
    "disk error: a later process": run(*FSYNC, Started(19.5, "n1"), IO_EXIT),
    "disk error: a panic, and then service": run(*FSYNC, IO_PANIC, sent(30, Put("k", "1"))),
    "disk error: a panic, and no restart": run(*FSYNC, IO_PANIC, RecoveryFinished(21, 20), Killed(22, "n1")),
    "disk error: a panic, and a hang": run(*FSYNC, IO_PANIC, Killed(60, "n1")),
    "disk error: a caught SIGSEGV": run(*FSYNC, Logged(19, "n1", "#  SIGSEGV (0xb) at pc=0x7f"), exit_after("", -6)),
    "disk error: a runtime error": run(*FSYNC, exit_after(f"{EIO}\nruntime error: index out of range")),
    "disk error: SIGSEGV": run(*FSYNC, SEGFAULT),
    "disk error: a hang": run(*FSYNC, ShutDown(20, "n1", -9, EIO, forced=True)),
    "damaged files: another node's": run(*active(DamagedFile("n2"), 1, 2), EXIT),
    "damaged files: an empty disk since": run(*DAMAGE, *active(DiskLoss("n1"), 3, 4), EXIT),
    "damaged files: an empty disk by a new fault": run(*active(Reimage("n1"), 3, 4), EXIT),
    "damaged files: back in service": run(*DAMAGE, *WRITES, EXIT),
    "damaged files: SIGSEGV": run(*DAMAGE, SEGFAULT),
    "damaged node: no damage": run(*failed_recovery(RecoveryOutcome.SERVED_WITHOUT_DAMAGED_NODES)),
    "damaged node: the others are stuck too": run(FileDamaged(1, "n1", "wal", 0, 1), *failed_recovery()),
    "removed node: an undeclared request": run(OTHER_CLIENT, Evicted(19.5, "n1"), CLEAN_EXIT),
    "removed node: another name": run(sent(19, Leave("n3")), Evicted(19.5, "n1"), EXIT),
    "removed node: a refusal": run(sent(19, Leave("n1"), Response(Outcome.FAILED)), CLEAN_EXIT),
    "removed node: an error of a node that is still listed": run(*OPEN_LEAVE, EXIT),
    "removed node: a panic": run(REMOVAL, PANIC, EXIT),
    "removed node: an assertion": run(REMOVAL, exit_after("AssertionError")),
    "removed node: a bug in the handler": run(REMOVAL, exit_after("KeyError: 'n1'")),
    "removed node: SIGABRT": run(REMOVAL, exit_after("", -6)),
    "removed node: SIGSEGV behind a shell": run(REMOVAL, exit_after("", 139)),
    "removed node: it must keep running": replace(run(REMOVAL, EXIT), guarantees={"removed_nodes": "keep-running"}),
    "requested stop: an undeclared request": run(OTHER_CLIENT, CLEAN_EXIT),
    "requested stop: another node": run(STOP, Exited(20, "n2", 0)),
    "requested stop: an earlier process": run(STOP, Started(19.5, "n1"), CLEAN_EXIT),
    "requested stop: a later request": run(CLEAN_EXIT, sent(25, SHUTDOWN)),
    "requested stop: a refusal": run(sent(19, SHUTDOWN, Response(Outcome.FAILED)), CLEAN_EXIT),
    "requested stop: an error": run(STOP, EXIT),
    "requested stop: a panic": run(STOP, PANIC, CLEAN_EXIT),
    "failed start: a later one": run(Killed(10, "n1"), Started(19, "n1"), EXIT),
    "failed start: SIGABRT": run(Exited(1, "n1", -6, at_first_start=True)),
    "failed start: SIGSEGV": run(PORT_TAKEN, SEGFAULT),
    "failed start: another node's port": run(PORT_TAKEN, Exited(20, "n2", 1)),
    "failed start: an earlier process's port": run(PORT_TAKEN, Killed(11, "n1"), Started(12, "n1"), EXIT),
}


def check(evidence: Evidence) -> tuple[CheckResult, ...]:
    return revised_results([no_node_crashes, service_recovers, *CLIENTS], evidence, run_unguarded)


def waiver_of(line: str) -> str:
    return line.partition(":")[0]


@pytest.mark.parametrize("name", APPLIES)
def test_the_waiver_covers_the_symptom_and_is_listed(name: str) -> None:
    results = check(APPLIES[name])

    assert not combined(results).is_failure, results
    assert set(map(waiver_of, count_waivers(results))) == {waiver_of(name)}


@pytest.mark.parametrize("name", NEAR_MISSES)
def test_a_near_miss_fails_the_run(name: str) -> None:
    results = check(NEAR_MISSES[name])

    assert not count_waivers(results)
    assert combined(results).is_failure


@pytest.mark.parametrize(
    ("later", "caveat"),
    [
        ([Started(21, "n1"), RecoveryFinished(23, 22)], ""),
        ([Started(21, "n1")], ", but no recovery phase has shown that it returns"),
    ],
)
def test_the_waiver_of_a_disk_error_quotes_the_node_and_admits_an_unchecked_recovery(
    later: list[Record], caveat: str
) -> None:
    waivers = count_waivers(check(run(*FSYNC, exit_after(f"12:00:01 {EIO}\nbye"), *later)))

    assert waivers == {f"disk error: n1 stopped after failed_fsync{caveat}; its last error: 12:00:01 {EIO}": 1}


def test_a_crash_after_an_undeclared_request_says_how_to_declare_that() -> None:
    crash, *_ = check(run(OTHER_CLIENT, CLEAN_EXIT))

    assert 'cluster.record("shutdown"' in " ".join(crash.advice)


@pytest.mark.parametrize("runs", [APPLIES, NEAR_MISSES])
def test_every_waiver_is_tested(runs: dict[str, Evidence]) -> None:
    assert set(map(waiver_of, runs)) == {waiver.name for waiver in WAIVERS}


def test_the_reference_lists_the_same_waivers() -> None:
    _, rest = REFERENCE.read_text().split("| waiver | symptom | required evidence |\n|---|---|---|\n")
    rows = rest.partition("\n\n")[0].splitlines()

    assert [row.split("|")[1].strip() for row in rows] == [waiver.name for waiver in WAIVERS]
