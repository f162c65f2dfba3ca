"""`runs`, `show` and `check` on stored runs."""

from __future__ import annotations

import contextlib
import re
import shutil
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from bench.cluster.cluster import Cluster
from bench.commands.main import cli
from bench.core.case import Case
from bench.core.evidence import Evidence
from bench.core.steps import Steps, Wait
from bench.core.timeline import FaultBegan, FaultEnded, Killed
from bench.core.verdict import Anomaly, CheckResult, Verdict
from bench.core.violation import FailureSignature, StoredViolation
from bench.runs import store
from bench.runs.checking import recheck
from bench.runs.manifest import Manifest, RunKind
from bench.runs.store import CheckResults
from bench.scenarios import test_basics
from bench.verdicts.table import BUILT_IN
from faults.kinds import Cut
from faults.kinds.mechanisms import Hits
from faults.links import Link
from tests.plans import plan
from tests.runs import run_test

LONG = "split_brain[leader_with_minority-nothing_out-blackhole]"


@pytest.fixture(autouse=True)
def runs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("BENCH_RUNS", str(tmp_path / "runs"))
    return tmp_path / "runs"


def bench(*arguments: object) -> Result:
    return CliRunner().invoke(cli, [str(argument) for argument in arguments])


def stored_run(runs: Path, scenario: Callable[[Cluster], None] = test_basics.test_three_nodes, **options: Any) -> Path:
    return run_test(scenario, runs, backend="simulated", seed=7, **options).folder


@pytest.fixture(scope="module")
def recorded_failover(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return stored_run(tmp_path_factory.mktemp("runs"), test_basics.test_kill_leader, command="pytest test_mine.py")


@pytest.fixture
def folder(recorded_failover: Path, runs: Path) -> Path:
    """The test's own copy of a run in which the leader is killed."""
    copy = runs / recorded_failover.parent.name / recorded_failover.name
    shutil.copytree(recorded_failover, copy)
    return copy


def doomed(cluster: Cluster) -> None:
    raise AssertionError("it was not to be")


def start_up_run(runs: Path) -> store.Recording:
    """Start recording an `up` run."""
    checks = ["no_node_crashes", "one_leader_at_a_time", "traces_follow_raft"]
    return store.Recording(
        runs, Manifest(kind=RunKind.UP, name="up-default", backend="live", plan=plan(3), checks=tuple(checks))
    )


# The list


def test_runs_are_listed_newest_first_in_a_hundred_columns(runs: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("bench.report.console.PIPE_WIDTH", 100)
    first, second, third = (
        stored_run(runs),
        stored_run(runs, doomed, name=LONG),
        stored_run(runs, needs=["prometheus"]),
    )
    heading, *printed = bench("runs").output.splitlines()
    assert heading.split() == ["run", "name", "backend", "verdict", "age", "size"]
    # A long name wraps within its column.
    lines, below = ([line for line in printed if line.startswith(" ") is indented] for indented in (False, True))
    assert "".join([lines[1].split()[1], *(line.strip() for line in below)]) == LONG
    assert [line.split()[0] for line in lines] == [folder.name for folder in (third, second, first)]
    assert [line.split()[3] for line in lines] == ["SKIPPED", "FAILED", "VALID"]
    assert all(len(line) <= 100 for line in lines)


@pytest.mark.parametrize(("error", "word"), [(KeyboardInterrupt, "interrupted"), (ZeroDivisionError, "ERROR")])
def test_an_interrupted_run_is_not_listed_as_an_error(error: type[BaseException], word: str, runs: Path) -> None:
    def scenario(_: Cluster) -> None:
        raise error

    with contextlib.suppress(KeyboardInterrupt):
        stored_run(runs, scenario)
    assert bench("runs").output.splitlines()[1].split()[3] == word


def test_run_without_verdict_shows_its_state(runs: Path) -> None:
    with start_up_run(runs):
        assert "running" in bench("runs").output
    assert "aborted" in bench("runs").output


def test_empty_listing_creates_no_folder(runs: Path) -> None:
    assert bench("runs").output == f"no runs in {runs}\n"
    assert not runs.exists()


def test_runs_of_an_older_format_are_refused_in_one_line_and_hide_no_others(runs: Path) -> None:
    good, *old = (stored_run(runs) for _ in range(3))
    for folder in old:
        (folder / "manifest.json").write_text('{"format": 4}')
    listed = bench("runs")
    shown = bench("show", old[0].name)
    assert listed.exit_code == 0
    assert shown.exit_code == 2
    assert good.name in listed.stdout
    assert "not listed (and 1 more)" in listed.stderr
    for result in (listed, shown):
        (line,) = result.stderr.splitlines()
        assert "manifest.json: cannot read a run of format 4" in line


def test_prune_reports_removed_runs_and_freed_space(runs: Path) -> None:
    folders = [stored_run(runs) for _ in range(3)]
    with start_up_run(runs) as recording:
        lines = bench("runs", "--prune", 1).output.splitlines()
        assert [line.split()[:3] for line in lines[:-1]] == [
            ["removed", folder.name, "three_nodes"] for folder in reversed(folders)
        ]
        assert lines[-1].startswith("3 runs removed, ")
        assert bench("runs", "--prune", 0).output == "nothing to remove\n"
        assert recording.folder.exists()


# Showing


def test_show_prints_findings_timeline_and_log(folder: Path) -> None:
    for name in ("last", folder.name, folder):
        result = bench("show", name)
        assert result.exit_code == 0
        for text in (
            "simulated: n1, n2, n3",
            "seed 7",
            "VALID   one_leader_at_a_time",
            "was killed",
            "Leader in term",
        ):
            assert text in result.output
        assert f"  {folder}" in result.output.splitlines()
        assert result.output.rstrip().endswith(" pytest test_mine.py")


def test_show_works_on_unfinished_run(runs: Path) -> None:
    with start_up_run(runs) as recording:
        recording.add_to_timeline(Killed(0.0, "n2"))
        shown = bench("show", "last").output
    assert "still running, in process " in shown
    assert "n2        was killed" in shown
    assert ": aborted" in bench("show", "last").output


def test_show_names_the_line_of_an_unknown_fault(runs: Path) -> None:
    with start_up_run(runs) as recording:
        line = '{"event": "FaultBegan", "at_s": 1, "number": 0, "fault": {"fault": "Flood"}, "targets": []}\n'
        (recording.folder / "timeline.jsonl").write_text(line)
    result = bench("show", "last")
    assert result.exit_code == 2
    assert "timeline.jsonl: line 1: Invalid value 'Flood'" in result.output


@pytest.mark.parametrize("command", ["show", "check"])
@pytest.mark.parametrize("name", ["nobody", "", "last", "../..", "x" * 5000])
def test_missing_run_is_a_one_line_error(command: str, name: str, runs: Path) -> None:
    result = bench(command, name)
    assert result.exit_code == 2
    assert len(result.output.splitlines()) == 1
    assert result.output.startswith("bench: ")


# Checking again


@pytest.mark.parametrize(
    ("changes", "verdict"),
    [({}, Verdict.VALID), ({"scenario": doomed}, Verdict.FAILED), ({"needs": ("clock_jump",)}, Verdict.SKIPPED)],
)
def test_check_agrees_with_stored_verdict(changes: dict[str, Any], verdict: Verdict, runs: Path) -> None:
    result = bench("check", stored_run(runs, **changes).name)
    assert result.exit_code == verdict.exit_status
    assert result.output.splitlines()[-1] == f"{verdict}, same as the stored results"


def test_check_shows_original_finding_when_it_differs(runs: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """This happens when a check was fixed after the run."""

    def fixed(_: Evidence) -> CheckResult:
        return CheckResult("traces_follow_raft", Verdict.INVALID, "they do not")

    stored_run(runs)
    monkeypatch.setitem(BUILT_IN, "traces_follow_raft", replace(BUILT_IN["traces_follow_raft"], check=fixed))
    result = bench("check", "last")
    assert result.exit_code == 1
    lines = result.output.splitlines()
    assert "  INVALID traces_follow_raft: they do not" in lines
    assert lines[-2].strip().startswith("originally VALID traces_follow_raft: ")
    assert lines[-1] == "INVALID, originally: VALID"


def test_check_gives_only_the_former_name_of_a_renamed_violation(runs: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def name(anomaly: Anomaly) -> None:
        found = CheckResult("traces_follow_raft", Verdict.INVALID, "the details").named(anomaly)
        monkeypatch.setitem(BUILT_IN, found.check, replace(BUILT_IN[found.check], check=lambda _: found))

    folder = stored_run(runs)
    name(Anomaly.LOST_WRITE)
    run = store.read(folder)
    store.with_results(run, recheck(run))
    name(Anomaly.STALE_READ)
    output = bench("check", "last").output
    assert 'originally INVALID traces_follow_raft under the name "lost write"' in output
    assert "lost write: " not in output


def test_check_of_a_cluster_that_is_up_stores_nothing(runs: Path) -> None:
    with start_up_run(runs) as recording:
        result = bench("check", "last")
        assert not (recording.folder / "verdict.json").exists()
    assert result.output.endswith("UNKNOWN so far; the cluster is still running\n")
    assert "recovery: an interactive run ends without reading all data back" in result.output


def test_a_generated_test_names_the_bundled_node(runs: Path) -> None:
    with start_up_run(runs) as recording:
        (recording.folder / store.CASE).write_bytes(Case(body=Steps(steps=(Wait(1),))).to_json())
        assert "Recorded interactively on the bundled node, on " in bench("show", "last", "--as-test").output


@pytest.mark.parametrize(
    ("packets", "has_violation", "named"),
    [
        ([0, 0], False, ["n2", "n3"]),
        ([5, 0], False, ["n3"]),
        ([5, 5], False, []),
        ([5, None], False, []),
        ([0, 0], True, ["n2", "n3"]),
        ([5, 0], True, []),
    ],
)
def test_a_generated_test_names_the_idle_faults_that_would_skip_it(
    runs: Path, packets: list[int | None], has_violation: bool, named: list[str]
) -> None:
    """None stands for a cut that is still active, whose packets are not counted yet."""
    violation = StoredViolation(verdict="OUTAGE", signature=FailureSignature("no writes")) if has_violation else None
    with start_up_run(runs) as recording:
        (recording.folder / store.CASE).write_bytes(Case(violation=violation, body=Steps(steps=(Wait(1),))).to_json())
        for number, amount in enumerate(packets):
            links = (Link("n1", f"n{number + 2}"),)
            recording.add_to_timeline(FaultBegan(0.0, number, Cut(links=links), links))
            if amount is not None:
                recording.add_to_timeline(FaultEnded(0.0, number, links, Hits(amount, "packet")))
        shown = bench("show", "last", "--as-test")
    assert re.findall(r"n1->(n\d) are cut", shown.stderr) == named
    assert ("had no effect" in shown.stdout) == bool(named)


def test_the_test_of_a_finding_has_its_seed_and_the_attempts_that_its_rate_needs(runs: Path) -> None:
    kept = StoredViolation(verdict="OUTAGE", signature=FailureSignature("no writes"), reproduced=3, attempts=6)
    with start_up_run(runs) as recording:
        case = Case(seed=7, violation=kept, body=Steps(steps=(Wait(1),)))
        (recording.folder / store.CASE).write_bytes(case.to_json())
        test = bench("show", "last", "--as-test").output
    assert "seed=7," in test
    assert "3 of 6 attempts failed, so 6 must pass" in test
    assert "The bug needs no fault" in test
    assert "def test_against_no_writes(run_steps):" in test


def test_check_uses_partial_evidence_of_aborted_run(runs: Path) -> None:
    with start_up_run(runs):
        pass
    result = bench("check", "last")
    assert result.exit_code == 2
    assert "ERROR   outcome: the run did not end" in result.output
    assert "UNKNOWN traces_follow_raft: " in result.output


def test_check_works_on_run_without_verdict(runs: Path) -> None:
    with start_up_run(runs) as recording:
        recording.trace("n1", [{"event": "role", "at_s": 1.0, "term": 1, "role": "Leader"}])
        recording.finish(CheckResults())
    result = bench("check", "last")
    assert "UNKNOWN one_leader_at_a_time: no trace shows a leader" in result.output
    assert result.output.splitlines()[-1] == "ERROR, checked for the first time"


@pytest.mark.parametrize("file", ["history.jsonl", "timeline.jsonl", "nodes/n1/trace.jsonl"])
@pytest.mark.parametrize("command", ["check", "show"])
def test_a_changed_run_gets_no_verdict(command: str, file: str, folder: Path) -> None:
    lines = (folder / file).read_text().splitlines(keepends=True)
    (folder / file).write_text("".join([lines[0], lines[1][:-2] + " \n", *lines[2:]]))
    result = bench(command, "last")
    assert result.exit_code == 2
    assert result.output.startswith(f"bench: {folder / file}: changed after the run ended")


def test_check_without_a_running_cluster_names_the_run_that_it_checks(runs: Path) -> None:
    run = stored_run(runs)
    assert f"no cluster is running; checking the last run, three_nodes {run.name}" in bench("check").output


def test_a_check_of_a_test_is_unknown_when_the_run_is_checked_again(runs: Path) -> None:
    stored_run(runs, checks=[lambda _: CheckResult("mine", Verdict.VALID, "")])
    result = bench("check", "last")
    assert result.exit_code == 2
    assert "run its test again" in result.output


@pytest.mark.parametrize("command", ["runs", "show", "check"])
def test_help_has_an_example(command: str) -> None:
    assert re.search(rf"Examples?:\s+python -m bench {command}", bench(command, "--help").output)


# Histories from other tools

INVOKE = '{:process 0, :type :invoke, :f :%s, :key "k", :value %s}\n'
OK = INVOKE.replace(":invoke", ":ok")
WRITTEN = INVOKE % ("put", '"a"') + OK % ("put", '"a"') + INVOKE % ("get", "nil")
MODEL = """\
from bench.checkers.linearizability.models import ILLEGAL, Model

def step(state, call):
    if call.function == "put":
        return call.value
    {then}

register = Model("mine", None, step)
"""


def write_file(tmp_path: Path, text: str, name: str = "history.edn") -> Path:
    file = tmp_path / name
    file.write_text(text)
    return file


def test_history_file_is_checked_against_model(tmp_path: Path) -> None:
    right = bench("check", write_file(tmp_path, WRITTEN + OK % ("get", '"a"')))
    assert right.exit_code == 0
    assert right.output == "VALID 2 calls have a legal order\n"
    wrong = bench("check", write_file(tmp_path, WRITTEN + OK % ("get", '"b"')), "--model", "register")
    assert wrong.exit_code == 1
    assert "INVALID get of k by client 0, completed at 3.0000, cannot be linearized" in wrong.output
    assert 'client 0 get k: returned "b"' in wrong.output


def test_edn_keywords_are_not_rendered_as_emoji(tmp_path: Path) -> None:
    result = bench("check", write_file(tmp_path, WRITTEN.replace('"a"', ":a") + OK % ("get", '"a"')))
    assert "put k = :a: ok" in result.output
    assert "could have returned :a" in result.output


def test_invalid_history_reports_file_and_line(tmp_path: Path) -> None:
    file = write_file(tmp_path, WRITTEN + WRITTEN)
    result = bench("check", file)
    assert result.exit_code == 2
    assert f"bench: {file}: line 4: process 0 must complete its call of line 3" in result.output


def test_history_is_checked_against_user_model(tmp_path: Path) -> None:
    history = write_file(tmp_path, WRITTEN + OK % ("get", '"a"'))
    for then, expected in {
        "return state if call.response == state else ILLEGAL": "VALID 2 calls have a legal order",
        "return [state]": "ERROR the model mine failed at get of client 0: TypeError: unhashable type: 'list'",
        "while True: pass": "ERROR the model mine does not return: it was stopped after 1 s",
    }.items():
        file = write_file(tmp_path, MODEL.format(then=then), "mine.py")
        assert bench("check", history, "--model", f"{file}::register", "--for", "1s").output.strip() == expected


def test_unknown_model_lists_available_ones(tmp_path: Path) -> None:
    history = write_file(tmp_path, WRITTEN)
    assert "there is no model kvv; there are register, kv, append" in bench("check", history, "--model", "kvv").output
    file = write_file(tmp_path, "x = 1", "mine.py")
    assert f"{file} has no Model called x" in bench("check", history, "--model", f"{file}::x").output


def test_model_that_exits_gives_an_error(tmp_path: Path) -> None:
    history = write_file(tmp_path, WRITTEN + OK % ("get", '"a"'))
    for error in ("SystemExit(0)", "BaseException(0)"):
        file = write_file(tmp_path, MODEL.format(then=f"raise {error}"), "mine.py")
        result = bench("check", history, "--model", f"{file}::register")
        assert result.exit_code == 2
        assert result.output.startswith("ERROR the model mine failed")


def test_history_jsonl_can_be_checked_alone(folder: Path) -> None:
    file = folder / "history.jsonl"
    result = bench("check", file, "--model", "kv")
    assert result.exit_code == 0
    assert result.output.startswith("VALID ")
    lines = file.read_text().splitlines(keepends=True)
    file.write_text("".join([*lines[:1], *lines[2:1:-1], *lines]))
    result = bench("check", file)
    assert result.exit_code == 2
    assert len(result.output.splitlines()) == 1
    assert result.output.startswith(f"bench: {file}: line ")


def test_exported_history_can_be_checked(runs: Path, tmp_path: Path) -> None:
    folder = stored_run(runs)
    written = bench("check", folder, "--to", "jepsen")
    assert written.exit_code == 0
    assert written.output.count(":type :invoke") > 0
    assert bench("check", write_file(tmp_path, written.output)).output.startswith("VALID")
    assert "is for a file with a history" in bench("check", folder, "--model", "kv").output


@pytest.mark.parametrize(
    ("outcome", "verdict"), [("ok", Verdict.VALID), ("fail", Verdict.UNKNOWN), ("info", Verdict.UNKNOWN)]
)
def test_a_history_file_needs_a_successful_read(outcome: str, verdict: Verdict, tmp_path: Path) -> None:
    events = ("invoke", "write"), ("ok", "write"), ("invoke", "read"), (outcome, "read")
    file = tmp_path / "history.edn"
    file.write_text("".join(f"{{:process 0, :type :{kind}, :f :{function}, :value 1}}\n" for kind, function in events))
    result = bench("check", file, "--model", "register")
    assert result.exit_code == verdict.exit_status
    assert ("no read succeeded" in result.output) == (outcome != "ok")


@pytest.mark.parametrize(
    ("model", "calls", "peer"),
    [
        ("register", "write 3, read nil, read 3", "Knossos"),
        ("register", "read nil, write 3, read 4", ""),
        ("counter", "add 3, read 0, read 3", "Maelstrom"),
        ("counter", "add 3, read 3, read 0", ""),
        ("counter", "add 3, read 7, read 7", ""),
        ("set", "add 3, read [], read [99]", ""),
        ("set", "add 3, read [], read [3]", "Jepsen"),
        ("set", "add 3, read [3], read []", ""),
    ],
)
def test_a_violation_names_the_peer_that_would_miss_it(model: str, calls: str, peer: str, tmp_path: Path) -> None:
    event = "{{:process 0, :type :{}, :f :{}, :value {}}}\n"
    text = ""
    for function, value in map(str.split, calls.split(", ")):
        text += event.format("invoke", function, "nil" if function == "read" else value)
        text += event.format("ok", function, value)
    result = bench("check", write_file(tmp_path, text), "--model", model)
    assert result.exit_code == 1
    assert [name for name in ("Knossos", "Maelstrom", "Jepsen") if name in result.output] == ([peer] if peer else [])


# An unreadable last run


def make_unreadable(folder: Path, stamp: str) -> Path:
    """Copy the run to a folder with this time stamp, and damage its manifest."""
    copy = folder.parents[1] / "damaged" / stamp
    shutil.copytree(folder, copy)
    (copy / store.MANIFEST).write_text("{")
    return copy


@pytest.mark.parametrize(
    "command",
    ["check", "check last", "check last --to jepsen", "show last", "logs --run last", "replay last", "shrink last"],
)
def test_no_command_takes_an_older_run_for_an_unreadable_last_one(
    command: str, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("BENCH_STATE_DIR", str(folder.parents[2] / "state"))
    damaged = make_unreadable(folder, "29990101T000000Z")
    result = bench(*command.split())
    assert result.exit_code != 0
    assert f"cannot use the last run: {damaged}" in result.output


def test_a_test_is_not_written_from_a_run_before_an_unreadable_one(runs: Path) -> None:
    with start_up_run(runs):
        pass
    with start_up_run(runs) as damaged:
        manifest = damaged.folder / store.MANIFEST
        manifest.write_text(re.sub(r'"format": \d+', '"format": 999', manifest.read_text()))
    stored_run(runs)
    assert bench("check", "last").exit_code == 0
    assert "format 999" in bench("show", "last", "--as-test").output
