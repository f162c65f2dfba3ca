"""The rule by which a known finding covers a failure, and the causes that it compares."""

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from bench.checkers.crashes import no_node_crashes
from bench.core.build import Build
from bench.core.case import Case, PlannedRound, Rounds
from bench.core.evidence import Evidence, LogLine
from bench.core.timeline import DumpReason, Logged, Stack, StacksDumped
from bench.core.verdict import CheckResult, Verdict
from bench.core.violation import ISOLATED, Causes, FailureSignature, Precondition, StoredViolation
from bench.replays.known import covers, read_known
from bench.report.failure_causes import causes_of
from bench.systems.spec import SystemSpec
from faults.errors import UserError

STEP = "sweep_install at sync state.db #2"


def violation(verdict: Any, symptom: str, *faults: str, place: str = "", **causes: Any) -> StoredViolation:
    return StoredViolation(
        verdict=verdict,
        signature=FailureSignature(symptom, place, faults),
        precondition=Precondition(faults=faults),
        causes=Causes(**causes),
    )


def lost(*faults: str, **causes: Any) -> StoredViolation:
    return violation("INVALID", "lost write", *faults, **causes)


def crash(name: str = "panic", **causes: Any) -> StoredViolation:
    return violation("CRASH", f"crash ({name})", "kill", **causes)


def outage(*faults: str, scope: str = "one node", **causes: Any) -> StoredViolation:
    return violation("OUTAGE", "no recovery", *faults, scope=scope, **causes)


COVERED = {
    "further faults": (lost("kill"), lost("kill", "cut")),
    "an ambiguous symptom": (lost("kill"), violation("INVALID", "lost write or stale read", "kill")),
    "its step": (lost("kill", step=STEP), lost("kill", step=STEP)),
    "a step that it does not need": (lost("kill"), lost("kill", step=STEP)),
    "a message that lost its secret": (crash("panic: REDACTED-1", message="a"), crash("panic: x", message="a")),
    "a frame without a message": (crash("SIGSEGV", frame="f"), crash("SIGSEGV", frame="f")),
    "a stray stack": (outage("cut", stacks=("a", "b")), outage("cut", stacks=("a", "b", "c"))),
    "a cause that only one has": (outage(message="a", stacks=("b",)), outage("cut", message="a")),
}
NEW = {
    "another symptom": (lost("kill"), violation("INVALID", "stale read", "kill")),
    "another place": (violation("INVALID", "stale read"), violation("INVALID", "stale read", place=ISOLATED)),
    "a stale read for certain": (violation("INVALID", "lost write or stale read"), violation("INVALID", "stale read")),
    "another fault": (lost("power_loss"), lost("kill", "cut")),
    "another step": (lost("kill", step=STEP), lost("kill", step="sweep_install at end")),
    "no step": (lost("kill", step=STEP), lost("kill")),
    "a bare exit": (crash("status 1"), crash("status 1")),
    "another message": (crash(message="a", frame="f"), crash(message="b", frame="f")),
    "another frame": (crash(message="a", frame="f"), crash(message="a", frame="g")),
    "faults alone": (outage("cut"), outage("cut")),
    "no common cause": (outage(message="a"), outage(stacks=("b",))),
    "only the waiting requests": (outage(stacks=("handlers", "a")), outage(stacks=("handlers", "b"))),
    "another logged error": (outage(message="a", logged=("b",)), outage(message="a", logged=("c",))),
    "all nodes": (outage(stacks=("a",)), outage(scope="several nodes", stacks=("a",))),
}


@pytest.mark.parametrize("name", COVERED)
def test_a_known_finding_covers_a_failure_with(name: str) -> None:
    assert covers(*COVERED[name])


@pytest.mark.parametrize("name", NEW)
def test_a_failure_is_new_with(name: str) -> None:
    assert not covers(*NEW[name])


def test_only_the_marked_cases_of_the_system_are_known(tmp_path: Path) -> None:
    case = Case(system="system/mydb.toml", body=Rounds(rounds=(PlannedRound("power_loss"),)), violation=lost("kill"))
    cases = {"marked": replace(case, known=""), "regression": case, "other": replace(case.on("etcd"), known="a note")}
    for name, each in cases.items():
        (tmp_path / f"{name}.case.json").write_bytes(each.to_json())
    system = SystemSpec.parse("/elsewhere/mydb.toml@sync=off")
    assert [finding.name for finding in read_known(tmp_path, system)] == ["marked.case.json"]
    assert read_known(tmp_path / "missing", system) == ()

    (tmp_path / "._marked.case.json").write_bytes(b"\0\5")
    assert len(read_known(tmp_path, system)) == 1
    (tmp_path / "damaged.case.json").write_text("{")
    with pytest.raises(UserError, match=r"damaged\.case\.json: invalid JSON"):
        read_known(tmp_path, system)


@pytest.mark.parametrize(("folder", "count"), [("jraft", 1), ("ratis", 0)])
def test_a_config_in_a_folder_has_the_name_of_that(folder: str, count: int, tmp_path: Path) -> None:
    body = Rounds(rounds=(PlannedRound("power_loss"),))
    case = Case(system="system/system.toml", body=body, violation=lost(), known="", build=Build(system="jraft 1.3"))
    (tmp_path / "marked.case.json").write_bytes(case.to_json())
    assert len(read_known(tmp_path, SystemSpec.parse(f"{tmp_path}/{folder}/system.toml"))) == count


TRACES = {
    "Go": (
        "panic: runtime error: invalid memory address or nil pointer dereference\n"
        "goroutine {line} [running]:\npanic({{0x{line}, 0x1}})\n\t/go/src/runtime/panic.go:7\n"
        "internal/sync.fatal({{0x1, 0x2}})\n\t/go/src/runtime/panic.go:9\n"
        "main.(*Store).{function}(0xc{line}, {{0x1, 0x2}})\n\t/src/store.go:{line} +0x1d\nmain.main()\n"
    ),
    "Java": (
        'Exception in thread "main" java.lang.NullPointerException\n'
        "\tat java.base/java.util.Objects.requireNonNull(Objects.java:1)\n"
        "\tat com.google.Preconditions.checkState(Preconditions.java:4)\n"
        "\tat org.db.Store.{function}(Store.java:{line})\n\tat org.db.Main.main(Main.java:3)\n"
    ),
    "Python": (
        'Traceback (most recent call last):\n  File "/src/db.py", line 3, in main\n    run()\n'
        '  File "/src{line}/db.py", line {line}, in {function}\n    assert entry\nAssertionError\n'
    ),
    "Rust": "thread 'main' panicked at src/db.rs:{line}:5:\ncannot {function} entry {line}\n",
    "Rust with a stack": (
        "thread 'main' panicked at src/db.rs:{line}:5:\ncalled `Option::unwrap()` on a `None` value\n"
        "stack backtrace:\n   0: core::option::unwrap_failed\n   1: db::{function}\n        at ./src/db.rs:{line}:5\n"
    ),
}


@pytest.mark.parametrize("language", TRACES)
def test_a_crash_keeps_its_frame_in_a_new_build_and_differs_from_one_elsewhere(language: str) -> None:
    def frame_of(function: str, line: int) -> str:
        log = [LogLine("n1", 1.0, text) for text in TRACES[language].format(function=function, line=line).splitlines()]
        result = CheckResult("no_node_crashes", Verdict.CRASH, "n1 exited", 1.0, rule="status 2", nodes=("n1",))
        causes = causes_of(result, Evidence((), {}, ()), log)
        assert not causes.message
        return causes.frame

    assert frame_of("apply", 10) == frame_of("apply", 22) != frame_of("restore", 10)


def test_a_second_crash_with_the_same_message_elsewhere_changes_the_frame() -> None:
    def frame_of(*functions: str) -> str:
        panic = "panic: no entry"
        nodes = {f"n{number}": function for number, function in enumerate(functions, 1)}
        log = [LogLine(node, 1.0, text) for node, name in nodes.items() for text in (panic, f"main.{name}(0x1)")]
        evidence = Evidence((), {}, tuple(Logged(1.0, node, panic, panic=panic) for node in nodes))
        (result,) = no_node_crashes(evidence)
        return causes_of(result, evidence, log).frame

    assert frame_of("apply") == frame_of("apply", "apply") != frame_of("apply", "restore")


def test_an_outage_has_the_causes_of_its_blocking_thread_on_any_node() -> None:
    def causes(node: str, line: int, counts: tuple[int, int], logged: str) -> Causes:
        stacks = tuple(
            Stack((f"main.{name} (db.go:{line})",), "sync.Lock", count)
            for name, count in zip(("restore", "read"), counts, strict=True)
        )
        dump = StacksDumped(9.0, node, dump_reason=DumpReason.OUTAGE, file="stacks.txt", stacks=stacks)
        result = CheckResult("service_recovers", Verdict.OUTAGE, "stuck", 9.0, nodes=(node,), since_s=1.0)
        log = [LogLine(node, at_s, f"[ERROR] {logged} index={line}") for at_s in (4.0, 8.0)]
        return causes_of(result, Evidence((), {}, (dump,)), log)

    first = causes("n1", 10, (1, 2), "cannot open the snapshot")
    assert first == causes("n3", 22, (1, 9), "cannot open the snapshot")
    assert first.stacks != causes("n1", 10, (2, 1), "cannot open the snapshot").stacks
    assert first.logged
    assert not causes("n1", 10, (2, 1), "dial tcp: connection refused").logged
