"""`status --all` and `down`, with fake registry entries."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

import pytest
from click.testing import CliRunner, Result

from bench.backends.live.waiting import wait_until
from bench.checkers.linearizability import calls
from bench.checkers.linearizability.checker import Budget
from bench.checkers.linearizability.models import Call, register
from bench.commands import down
from bench.commands.common import run_check
from bench.commands.main import cli
from bench.control import lifecycle, registry
from bench.core.errors import WaitTimeoutError
from bench.core.evidence import Evidence
from bench.core.user_code.timeouts import TimeLimitError
from bench.core.verdict import CheckResult, Verdict
from bench.runs import store
from bench.runs.checking import check_run
from bench.runs.manifest import Manifest, RunKind
from bench.runs.store import Recording
from tests import forked
from tests.plans import plan

LONG_NAME = "a" * 32
ROOT = Path(__file__).parents[4]


@pytest.fixture(autouse=True)
def runs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("BENCH_STATE_DIR", str(tmp_path / "state"))
    return tmp_path / "runs"


def bench(*arguments: str) -> Result:
    return CliRunner().invoke(cli, arguments, terminal_width=80)


@pytest.fixture
def clusters(runs: Path) -> Iterator[dict[str, Recording]]:
    """Register one cluster from `up` and one from `replay --keep`."""
    with (
        store.Recording(
            runs, Manifest(kind=RunKind.UP, name=f"up-{LONG_NAME}", backend="live", plan=plan(3), profile="tight")
        ) as up,
        store.Recording(
            runs, Manifest(kind=RunKind.TEST, name="doomed[leader]", backend="live", plan=plan(2, spare=1))
        ) as kept,
    ):
        recordings = {LONG_NAME: up, "doomed": kept}
        with registry.reserved(LONG_NAME), registry.reserved("doomed"):
            for name, recording in recordings.items():
                entry = registry.RegistryEntry("http://127.0.0.1:9", "x", os.getpid(), str(recording.folder))
                registry.register(name, entry)
            yield recordings


def test_commands_report_that_no_cluster_is_running() -> None:
    listed, ended = bench("status", "--all"), bench("down", "--all")
    assert listed.exit_code == 0
    assert listed.output == "no cluster is running; start one with: python -m bench up 3\n"
    assert ended.exit_code == 0
    assert ended.output == "no cluster is running\n"


def test_logs_without_a_cluster_points_to_the_log_of_a_finished_run() -> None:
    result = bench("logs", "worker")
    assert result.exit_code == 2
    assert "no cluster named default is running" in result.output
    assert "logs --run last" in result.output


@pytest.mark.parametrize("command", ["down --name default", "status --name default", "status --json"])
def test_all_is_refused_with_an_option_for_one_cluster(command: str) -> None:
    result = bench(*command.split(), "--all")
    assert result.exit_code == 2
    (message,) = result.output.splitlines()
    assert "--all" in message


def test_check_selects_a_running_cluster_by_name(clusters: dict[str, Recording]) -> None:
    assert bench("check", "--name", LONG_NAME).output.endswith("so far; the cluster is still running\n")
    assert "check it when it has ended" in bench("check", "--name", "doomed").output
    assert "no cluster named absent is running" in bench("check", "--name", "absent").output
    assert "use one of them" in bench("check", "last", "--name", LONG_NAME).output


@pytest.mark.parametrize(("role", "expected_notes"), [("Leader", 1), ("Follower", 0)])
def test_check_notes_two_leaders_and_keeps_its_verdict(
    clusters: dict[str, Recording], monkeypatch: pytest.MonkeyPatch, role: str, expected_notes: int
) -> None:
    without_status = bench("check", "--name", LONG_NAME)
    assert "note: cannot tell which nodes lead now: " in without_status.output

    rows = [{"node": "n1", "role": "Leader"}, {"node": "n3", "role": role}]
    statuses = {LONG_NAME: {"nodes": rows, "has_one_leader": True}}
    monkeypatch.setattr(run_check, "request_status", statuses.get)
    result = bench("check", str(clusters[LONG_NAME].folder))
    note = "note: n1 and n3 both report that they lead; to see whether data was lost, run `heal`"
    assert result.output.count(note) == expected_notes
    assert result.output.splitlines()[-1] == without_status.output.splitlines()[-1]
    assert result.exit_code == without_status.exit_code


def test_down_all_continues_after_a_failure(clusters: dict[str, Recording]) -> None:
    result = bench("down", "--all")
    *errors, summary = result.output.splitlines()
    assert result.exit_code == 2
    assert summary == f"bench: still running: {LONG_NAME}, doomed"
    assert [line.partition(" (")[0] for line in errors] == [
        f"bench: the bench process of cluster {name}" for name in clusters
    ]


@pytest.mark.parametrize(
    ("verdicts", "kind", "status"),
    [
        (["INVALID"], RunKind.UP, 1),
        (["CRASH"], RunKind.UP, 3),
        (["OUTAGE"], RunKind.UP, 3),
        (["VALID"], RunKind.UP, 0),
        (["UNKNOWN"], RunKind.UP, 0),
        (["ERROR"], RunKind.UP, 0),
        (["INVALID"], RunKind.TEST, 0),
        (["CRASH", "INVALID", "VALID"], RunKind.UP, 1),
    ],
)
def test_down_exits_with_the_status_of_the_worst_violation_that_it_prints(
    verdicts: list[str], kind: RunKind, status: int, runs: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def stop_cluster(name: str, by: str) -> tuple[store.StoredRun, list[str]]:
        with Recording(runs, Manifest(kind=kind, name=name, backend="live", plan=plan(1))) as recording:
            running = recording.stored
            recording.finish(store.CheckResults(offline=(CheckResult("mine", Verdict(name.upper()), "why"),)))
        return running, ["n1"]

    names = [verdict.lower() for verdict in verdicts]
    monkeypatch.setattr(down, "stop_cluster", stop_cluster)
    monkeypatch.setattr(registry, "running", lambda: dict.fromkeys(names, registry.RegistryEntry("", "", 1, "")))
    result = bench("down", "--all") if len(names) > 1 else bench("down", "--name", *names)
    assert result.output.count("stopped the cluster") == len(names)
    assert result.exit_code == status


def exceeds_its_time(_: Evidence) -> CheckResult:
    raise TimeLimitError(1)


def raises(_: Evidence) -> CheckResult:
    raise KeyError


def exceeds_its_steps(_: Evidence) -> CheckResult:
    writes = [Call(client, "write", client % 2, None, 0, 1) for client in range(6)]
    writes.append(Call(0, "read", None, 2, 2, 3))
    with mock.patch.multiple(calls, BUDGET=Budget(steps=-1), STEPS_PER_CALL=0):
        return calls.check_calls("mine", writes, register)


@pytest.mark.parametrize("check", [exceeds_its_time, raises, exceeds_its_steps])
def test_down_does_not_exit_with_0_if_a_check_did_not_finish(
    check: Callable[[Evidence], CheckResult], runs: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with Recording(runs, Manifest(kind=RunKind.UP, name="up", backend="live", plan=plan(1))) as recording:
        recording.finish(store.CheckResults(offline=check_run(RunKind.UP, [check], recording.evidence())))
    monkeypatch.setattr(down, "stop_cluster", lambda name, by: (recording.stored, ["n1"]))
    assert bench("down").exit_code == 2


def test_the_deadline_of_down_does_not_include_the_check(runs: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with Recording(runs, Manifest(kind=RunKind.UP, name="up", backend="live", plan=plan(1))) as recording:
        monkeypatch.setattr(lifecycle, "send_command", lambda *_, by: {"folder": recording.folder, "nodes": ["n1"]})
        monkeypatch.setattr(lifecycle, "DOWN_DEADLINE_S", 0)
        with registry.reserved("default"):
            with pytest.raises(WaitTimeoutError):
                lifecycle.stop_cluster("default", by="the test")
            with registry.marked_as_checking("default"):
                assert lifecycle.stop_cluster("default", by="the test")[1] == ["n1"]


@pytest.mark.parametrize(("free_bytes", "why"), [(4096, "its disk is full"), (10**9, "process ended before")])
def test_down_says_why_a_run_has_no_result(
    free_bytes: int, why: str, runs: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with Recording(runs, Manifest(kind=RunKind.UP, name="up", backend="live", plan=plan(1))) as unfinished:
        monkeypatch.setattr(down, "stop_cluster", lambda name, by: (unfinished.stored, ["n1"]))
    monkeypatch.setattr("shutil.disk_usage", lambda _: SimpleNamespace(free=free_bytes))
    result = bench("down")
    output = result.output
    assert result.exit_code == 2
    assert why in output
    assert "large" not in output
    assert f"check {unfinished.stored.id}" in output


HOLDER = """
import signal, sys
from bench.control import registry
with registry.reserved("default"):
    registry.register("default", registry.RegistryEntry("http://127.0.0.1:9", "x", int(sys.argv[1]), "folder"))
    print("registered", flush=True)
    signal.pause()
"""


def test_killed_bench_is_not_listed_when_its_pid_is_reused() -> None:
    with forked.started("-c", HOLDER, os.getpid()) as bench:
        wait_until(bench.stdout, "the cluster is registered", 60)
        assert list(registry.running()) == ["default"]
    assert list(registry.running()) == []
    with registry.reserved("default"):
        pass


def _is_a_folder(file: Path) -> None:
    (file / "with" / "more").mkdir(parents=True)


@pytest.mark.parametrize(
    "damage",
    [
        lambda file: file.write_bytes(b""),
        lambda file: file.write_bytes(b"\377\376\000"),
        lambda file: file.write_text("[1, 2]"),
        lambda file: file.write_text('{"url": 1, "token": 2, "pid": "3", "folder": null}'),
        lambda file: file.write_text("[" * 100_000),
        lambda file: file.symlink_to(file),
        _is_a_folder,
    ],
)
def test_damaged_state_file_is_ignored_and_replaceable(
    damage: Callable[[Path], object], clusters: dict[str, Recording], runs: Path
) -> None:
    damage(runs.parent / "state" / "clusters" / "default.json")
    assert list(registry.running()) == sorted(clusters)
    entry = registry.RegistryEntry("http://127.0.0.1:9", "x", 1, "folder")
    with registry.reserved("default"):
        registry.register("default", entry)
        assert registry.look_up("default") == entry


def test_each_cluster_is_listed_with_its_folder(clusters: dict[str, Recording]) -> None:
    header, *rows = map(str.split, bench("status", "--all").output.splitlines())
    assert header == ["cluster", "pid", "folder"]
    assert {name: folder for name, _, folder in rows} == {name: str(run.folder) for name, run in clusters.items()}
