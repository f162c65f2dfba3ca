"""Faults that begin at a file syscall or a log line, and the search for crash points, on the toy store."""

from __future__ import annotations

from pathlib import Path

import pytest

from bench.cluster.cluster import Cluster
from bench.core.case import Case, LoadSize, PlannedRound, Rounds, Settings
from bench.core.timeline import Killed, Triggered, select
from bench.core.verdict import Verdict
from bench.report.terminal import explain
from bench.runs.result import Run
from bench.runs.runner import run_case
from faults.kinds import Kill, Pause, Trigger
from tests.live.disks.store import describe_store, run_store, write
from tests.runs import causes_of

pytestmark = pytest.mark.usefixtures("toxiproxy", "interceptor")


@pytest.mark.parametrize(("after", "files"), [(False, {"log", "new"}), (True, {"log"})])
@pytest.mark.usefixtures("after_file_syscalls")
def test_a_crash_falls_right_before_or_after_its_call(after: bool, files: set[str], tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        write(cluster, "a")
        with cluster.inject(Kill("any", on=Trigger("rename", "new", after))):
            assert not cluster.client("n1").put("b", "value").ok
            cluster.wait_until(lambda: any(select(cluster.timeline, Killed)), "n1 is killed")
            assert {file.name for file in tmp_path.glob("runs/*/*/**/data/*")} == files

    run = run_store(tmp_path, scenario, "{data} --layout Renamed")
    assert run.verdict is Verdict.VALID, explain(run.stored)


@pytest.mark.usefixtures("after_file_syscalls")
def test_a_call_runs_once_if_its_process_survives_the_fault(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        with cluster.run_clients(clients=1) as load:
            for after in (False, True):
                with cluster.inject(Pause("any", on=Trigger("rename", after=after))):
                    pass
                goal = load.acknowledged() + 2
                cluster.wait_until(lambda: load.acknowledged() >= goal, "writes go on")  # noqa: B023

    run = run_store(tmp_path, scenario, "{data} --layout Renamed")
    assert run.verdict is Verdict.VALID, explain(run.stored)


def test_a_trigger_outlasts_a_restart_and_sees_the_log(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        write(cluster, "a")
        with cluster.inject(Kill("n1", on=Trigger(log="loaded * keys"))):
            cluster.restart("n1")
            cluster.wait_until(lambda: len(list(select(cluster.timeline, Killed))) == 2, "n1 is killed again")

    run = run_store(tmp_path, scenario, "{data}")
    assert run.verdict is Verdict.VALID, explain(run.stored)


def test_a_trigger_that_never_fires_is_unknown_and_lists_the_calls(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        with cluster.injector.during(Kill("any", on=Trigger("rename", "snap/*"))):
            write(cluster, "a")

    run = run_store(tmp_path, scenario, "{data} --layout Renamed")
    assert run.verdict is Verdict.UNKNOWN
    assert "calls were: create new, sync new, rename new log, sync ." in run.decisive.reason


def search(folder: Path, arguments: str, *points: str) -> Run:
    system = describe_store(folder, f"{{data}} {arguments}", "compacts_after = 4")
    turns = tuple(PlannedRound("kill_all_while_compacting", point=point) for point in points)
    settings = Settings().with_profile("low-latency")
    body = Rounds(nodes=1, load=LoadSize(writers=1), rounds=turns)
    case = Case(settings=settings, workload="keys", system=system, body=body)
    return run_case(case, runs=folder / "runs", backend="live")


@pytest.mark.usefixtures("after_file_syscalls")
def test_crash_points_find_a_file_that_is_replaced_in_two_steps(tmp_path: Path) -> None:
    run = search(tmp_path, "--layout Renamed --bug removes_first", "remove *")
    assert run.verdict is Verdict.INVALID, explain(run.stored)
    assert "n1 had just made the call `remove log`" in causes_of(run)


def test_a_crash_point_that_no_node_reaches_is_unknown(tmp_path: Path) -> None:
    run = search(tmp_path, "", "remove snapshot")
    assert run.verdict == Verdict.UNKNOWN, explain(run.stored)
    assert "no syscall remove snapshot" in run.decisive.reason


def test_the_corrected_store_passes_at_each_crash_point(tmp_path: Path) -> None:
    run = search(tmp_path, "--layout Renamed", "", "")
    assert run.verdict is Verdict.VALID, explain(run.stored)
    assert {it.round.point for it in run.coverage.rounds if not it.missed} == {"create new", "rename new log"}
    first = next(record for record in run.stored.evidence().timeline if isinstance(record, Triggered | Killed))
    assert isinstance(first, Triggered), "the first round ended before it watched any call"
