"""The results that depend on real disks, processes or entry points. tests/model/test_results.py has the others."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from bench.cluster.cluster import Cluster
from bench.commands.main import cli
from bench.core.case import Case, PlannedRound, Rounds
from bench.core.schedule import AnyAction, Clients, Schedule
from bench.core.timeline import (
    Exited,
    FileDamaged,
    Overloaded,
    RecoveryFinished,
    Started,
    select,
)
from bench.core.verdict import Verdict
from bench.report.terminal import explain
from bench.runs.runner import run_case
from bench.scenarios import test_basics
from faults.host import host, portable
from faults.kinds import DamagedFile, FullDisk
from faults.phrases import times
from tests import forked
from tests.register import (
    DIGESTS,
    SHORT_TIMEOUTS,
    TERMS,
    Scenario,
    data_folder,
    describe,
    panic,
    result_of,
    run_register,
    turn_on,
)
from tests.round_cases import write_rounds
from tests.runs import causes_of, run_test

pytestmark = pytest.mark.usefixtures("toxiproxy", "interceptor")

NODES = ("n1", "n2", "n3")


def case_of(system: str, *actions: AnyAction, length_s: float = 0.5) -> Case:
    faults = (Clients(at_s=0, for_s=0.5, number=2), *actions)
    schedule = Schedule(nodes=NODES, members=NODES, length_s=length_s, faults=faults)
    return Case(workload="keys", system=system, body=schedule).with_body(retries=False)


def bench(folder: Path, command: str, system: str) -> Result:
    arguments = [*command.split(), "--system", system]
    return CliRunner().invoke(cli, arguments, env={"BENCH_RUNS": str(folder / "runs")}, catch_exceptions=False)


# INVALID


def test_different_digests_are_invalid_in_a_case(tmp_path: Path) -> None:
    run = run_case(case_of(describe(tmp_path, "diverges", DIGESTS)), runs=tmp_path / "runs", backend="live")
    assert run.verdict == Verdict.INVALID, explain(run.stored)
    assert run.decisive.check == "statuses_are_consistent"


# CRASH


def panic_after_a_power_loss(cluster: Cluster) -> None:
    (data_folder(cluster, "n1") / "unsynced").write_text("lost")
    cluster.power_loss(["n1"])
    cluster.restart("n1")
    panic(cluster)


def segfault_on_a_full_disk(cluster: Cluster) -> None:
    turn_on(cluster, "n3", "segfaults_if_full")
    with cluster.run_clients(nodes=["n1"], clients=1):
        cluster.begin(FullDisk("n3"))
        cluster.wait_until(lambda: not cluster.is_running("n3"), "n3 exits")


@pytest.mark.parametrize(
    ("scenario", "reason", "event"),
    [
        (panic_after_a_power_loss, "n1 logged: panic", "unsynced bytes"),
        (segfault_on_a_full_disk, "n3 died of SIGSEGV", "n3 was out of disk space"),
    ],
)
def test_no_disk_fault_hides_a_crash(scenario: Scenario, reason: str, event: str, tmp_path: Path) -> None:
    run = run_register(tmp_path, scenario)
    assert run.verdict == Verdict.CRASH, explain(run.stored)
    assert run.decisive.reason.startswith(reason)
    assert event in causes_of(run)
    assert result_of(run, "acknowledged_writes_survive").verdict is Verdict.VALID


def test_a_node_that_crashes_during_a_case_is_restarted_at_once(tmp_path: Path) -> None:
    case = case_of(describe(tmp_path, "n2_segfaults_once", keys=""), Clients(at_s=0, for_s=2, number=3), length_s=3)
    run = run_case(case, runs=tmp_path / "runs", backend="live")
    assert run.verdict == Verdict.CRASH, explain(run.stored)
    assert result_of(run, "outcome").verdict == Verdict.VALID
    evidence = run.stored.evidence()
    (exited,), (*_, restarted), (recovery,) = (
        evidence.records(Exited),
        evidence.records(Started),
        evidence.records(RecoveryFinished),
    )
    assert exited.at_s <= restarted.at_s < recovery.since_s - 0.5


@pytest.mark.long
def test_an_expected_panic_is_no_crash_and_the_summary_counts_it(tmp_path: Path) -> None:
    entry = '{ log = "panic: index out of range" }'
    system = describe(tmp_path, "panics", f"expected = [{entry}]")
    result = bench(
        tmp_path,
        f"explore --nodes 3 --seeds 9-9 --rounds {write_rounds(tmp_path)},once --faults pause --jobs 1 --json",
        system,
    )
    summary = json.loads(result.stdout)["summary"]
    waiver = f"declared crash: {entry}"
    assert summary["violations"] == [], result.output
    assert list(summary["waived"]) == [waiver]
    assert f"waived (not a failure), {times(summary['waived'][waiver])}: {waiver}" in result.stderr


# OUTAGE


@pytest.mark.long
def test_an_outage_on_an_overloaded_machine_has_a_note(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(host.CpuMeter, "read", lambda _: portable.CpuLoad(busy=1, per_core=20))

    def scenario(cluster: Cluster) -> None:
        cluster.wait_until(lambda: any(select(cluster.timeline, Overloaded)), "the load is recorded", timeout_s=60)
        turn_on(cluster, "n3", "refuses")

    outage = result_of(run_register(tmp_path, scenario, keys=SHORT_TIMEOUTS), "service_recovers")
    assert "a load average of 20 per core" in " ".join(outage.notes)


def test_only_files_with_checksums_are_damaged(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        (data_folder(cluster, "n3") / "large").write_text("no checksum" * 10_000)
        (data_folder(cluster, "n3") / "1.wal").write_text("x")
        cluster.begin(DamagedFile("n3"))

    run = run_register(tmp_path, scenario, keys='checksummed_files = "*.wal"')
    assert [damage.file for damage in run.stored.evidence().records(FileDamaged)] == ["1.wal"]


# FAILED, and skipped


@pytest.mark.long
def test_a_failed_wait_fails_a_run(tmp_path: Path) -> None:
    """The register elects no other leader, and serves without one."""
    system = describe(tmp_path, keys=TERMS + SHORT_TIMEOUTS)
    run = run_test(test_basics.test_kill_leader, tmp_path / "runs", system=system)
    assert run.verdict is Verdict.FAILED, explain(run.stored)


@pytest.mark.parametrize("first", ["harmless", "overlapping_faults", "conflicting_tails"])
@pytest.mark.long
def test_no_node_of_a_system_without_a_disk_ever_restarts(first: str, tmp_path: Path) -> None:
    system = describe(tmp_path, "forgets", 'unsupported = ["restart"]')
    # The cut of conflicting_tails is too short on this toy.
    counted_cut = [PlannedRound("flapping_network")] if first == "conflicting_tails" else []
    case = Case(
        system=system,
        workload="plain",
        body=Rounds(rounds=(PlannedRound(first), *counted_cut, PlannedRound("minority_dies"))),
    )
    run = run_case(case, runs=tmp_path / "runs", backend="live", round_file=write_rounds(tmp_path))
    assert run.verdict == Verdict.VALID, explain(run.stored)
    assert run.coverage.hit["kill"] == 1
    assert sorted(it.node for it in run.stored.evidence().records(Started)) == [*NODES]


# pytest

TESTS = """
import os, subprocess
from tests.register import turn_on

def test_segfault_after_a_freeze(cluster):
    cluster.client("n1").put("x", "1")
    subprocess.run(["sh", "-c", "sleep 0.1; kill -STOP $0; sleep 1.5; kill -CONT $0", str(os.getpid())])
    turn_on(cluster, "n2", "segfaults")
    cluster.client("n2").put("x", "2")
"""


def test_a_crash_after_a_freeze_fails_a_pytest_test_and_a_valid_case_passes(tmp_path: Path) -> None:
    system = describe(tmp_path, keys=DIGESTS)
    (tmp_path / "test_toy.py").write_text(TESTS)
    (tmp_path / "quiet.case.json").write_bytes(case_of(system).to_json())
    output = forked.run_pytest(tmp_path, f"--cluster-system={system}").stdout
    assert "1 failed, 1 passed" in output, output
    assert "CRASH no_node_crashes: n2 died of SIGSEGV" in output
    assert "the bench froze" in output


@pytest.mark.parametrize(
    ("right", "wrong", "body"),
    [
        ('leader = "leader"', 'leader = "raft.typo"', '{"leader": "n1"'),
        ('term = "term"', 'term = "raft.typo"', '"term": 1'),
        ("[get]", '[get]\nvalue = "raft.typo"', "in 'yes'"),
    ],
)
def test_a_wrong_json_path_is_reported_with_the_response(right: str, wrong: str, body: str, tmp_path: Path) -> None:
    system = Path(describe(tmp_path))
    system.write_text(system.read_text().replace(right, wrong))
    reason = run_case(case_of(str(system)), runs=tmp_path, backend="live").decisive.reason
    assert "`raft.typo`" in reason, reason
    assert body in reason
    assert "--timeout-scale" not in reason
