"""Positive controls for the results, on the toy register and through every way to start a run."""

from __future__ import annotations

import json
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from bench.cluster import Cluster
from bench.commands.main import cli
from bench.core.case import Case, PlannedRound, Rounds, Settings
from bench.core.schedule import AnyAction, Clients, Schedule
from bench.core.timeline import (
    BareMajority,
    EndingFinished,
    Exited,
    FileDamaged,
    Overloaded,
    Remark,
    Started,
    Status,
    select,
)
from bench.core.verdict import Finding, Verdict
from bench.ending.attempt import Attempt
from bench.live.backend import LiveCluster
from bench.live.waiting import wait_until
from bench.report.terminal import explain
from bench.runs.runner import Run, run_case
from bench.scenarios import test_basics
from bench.user_code.timeouts import TimeLimitError
from faults.host import host, portable
from faults.kinds import DamagedFile, FullDisk
from faults.phrases import times
from tests.docs import ROOT
from tests.register import DIGESTS, IMPATIENT, TERMS, describe
from tests.round_cases import write_rounds
from tests.runs import run_test

pytestmark = pytest.mark.usefixtures("toxiproxy", "interceptor")

NODES = ("n1", "n2", "n3")

Play = Callable[[Cluster], object]


def switch(cluster: Cluster, node: str, mode: str) -> Path:
    """Return the file that turns on one of the register's `MODES` on this node."""
    assert isinstance(cluster, LiveCluster)
    return cluster.backend.processes[node].plan.data.with_name(mode)


def run_toy(folder: Path, play: Play, mode: str = "", keys: str = TERMS) -> Run:
    def write_and_play(cluster: Cluster) -> None:
        cluster.wait_until(lambda: cluster.client("n1").put("x", "1").ok, "a write")
        play(cluster)

    return run_test(
        write_and_play, folder / "runs", system=describe(folder, mode, keys), settings=Settings(outage_after_s=5)
    )


def case_of(system: str, *actions: AnyAction, length_s: float = 0.5) -> Case:
    faults = (Clients(at_s=0, for_s=0.5, number=2), *actions)
    schedule = Schedule(nodes=NODES, members=NODES, length_s=length_s, faults=faults)
    return Case(workload="keys", system=system, body=schedule).with_body(retries=False)


def finding_of(run: Run, check: str) -> Finding:
    return next(finding for finding in run.findings if finding.check == check)


def bench(folder: Path, command: str, system: str) -> Result:
    arguments = [*command.split(), "--system", system]
    return CliRunner().invoke(cli, arguments, env={"BENCH_RUNS": str(folder / "runs")}, catch_exceptions=False)


# INVALID


def test_different_digests_are_invalid_in_a_scenario_and_in_a_case(tmp_path: Path) -> None:
    system, runs = describe(tmp_path, "diverges", DIGESTS), tmp_path / "runs"
    scenario = run_test(test_basics.test_three_nodes, runs, system=system)
    for run in scenario, run_case(case_of(system), runs=runs, world="live"):
        assert run.verdict == Verdict.INVALID, explain(run.stored)
        assert run.decisive.check == "statuses_are_consistent"


def test_two_leaders_of_one_term_are_invalid_even_if_the_scenario_never_looks(tmp_path: Path) -> None:
    def play(cluster: Cluster) -> None:
        switch(cluster, "n2", "usurps").touch()
        wait_until(
            lambda: ("n2", "Leader") in {(it.node, it.role) for it in select(cluster.timeline, Status)}, "a poll"
        )
        switch(cluster, "n2", "usurps").unlink()

    run = run_toy(tmp_path, play)
    assert run.verdict == "INVALID", explain(run.stored)
    assert {*run.decisive.nodes} == {"n1", "n2"}
    assert run.decisive.terms == (1,)


def fail_a_wait(cluster: Cluster) -> None:
    cluster.wait_for_leader(other_than="n1", timeout_s=0.1)


def segfault(cluster: Cluster) -> None:
    switch(cluster, "n2", "segfaults").touch()
    cluster.client("n2").put("y", "1")
    cluster.wait_until(lambda: False, "the crash ends this wait")


@pytest.mark.parametrize("end", [Cluster.play_ending, fail_a_wait, segfault])
def test_a_lost_write_is_found_however_the_scenario_ends(end: Play, tmp_path: Path) -> None:
    def play(cluster: Cluster) -> None:
        for node in NODES:
            cluster.kill(node)
        cluster.start(cluster.nodes)
        end(cluster)

    run = run_toy(tmp_path, play, "forgets")
    assert run.verdict == Verdict.INVALID, explain(run.stored)
    assert run.decisive.objects == ("x",)


def test_refused_reads_do_not_hide_a_lost_write(tmp_path: Path) -> None:
    def play(cluster: Cluster) -> None:
        for number in range(1, 10):
            cluster.put(f"k{number}", "1")
        switch(cluster, "n3", "patchy").touch()

    run = run_toy(tmp_path, play, keys=TERMS + IMPATIENT)
    assert run.verdict == Verdict.INVALID, explain(run.stored)
    assert run.decisive.objects == ("k9",)


# CRASH


def panic(cluster: Cluster) -> None:
    switch(cluster, "n1", "panics").touch()
    cluster.put("y", "1")


def panic_after_a_power_loss(cluster: Cluster) -> None:
    (switch(cluster, "n1", "data") / "unsynced").write_text("lost")
    cluster.power_off(["n1"])
    cluster.restart("n1")
    panic(cluster)


def panic_after_another_node_was_wiped(cluster: Cluster) -> None:
    cluster.restart("n3", wipe=True)
    panic(cluster)


def segfault_on_a_full_disk(cluster: Cluster) -> None:
    switch(cluster, "n3", "segfaults_if_full").touch()
    with cluster.run_clients(nodes=["n1"], clients=1):
        cluster.begin(FullDisk("n3"))
        cluster.wait_until(lambda: not cluster.is_running("n3"), "n3 exits")


@pytest.mark.parametrize(
    ("play", "reason", "note"),
    [
        (segfault, "n2 died of SIGSEGV", '{ exit = -11, log = "AddressSanitizer'),
        (panic, "n1 logged: panic", '{ log = "panic: index out of range" }'),
        (panic_after_a_power_loss, "n1 logged: panic", "unsynced bytes"),
        (panic_after_another_node_was_wiped, "n1 logged: panic", "Raft assumes that synced data survives"),
        (segfault_on_a_full_disk, "n3 died of SIGSEGV", "while n3 was"),
    ],
)
def test_no_fault_hides_a_crash(play: Play, reason: str, note: str, tmp_path: Path) -> None:
    run = run_toy(tmp_path, play)
    assert run.verdict == Verdict.CRASH, explain(run.stored)
    assert run.decisive.reason.startswith(reason)
    assert note in "\n".join(run.decisive.notes + run.decisive.advice)
    assert finding_of(run, "acknowledged_writes_survive").verdict is Verdict.VALID


def test_a_node_that_crashes_during_a_case_is_restarted_at_once(tmp_path: Path) -> None:
    def crash_n2() -> None:
        written = wait_until(lambda: next(tmp_path.glob("runs/*/*/nodes/n2/data/*"), None), "the first write")
        written.parent.with_name("segfaults").touch()

    case = case_of(describe(tmp_path, keys=""), Clients(at_s=0, for_s=2, number=3), length_s=3)
    with ThreadPoolExecutor(1) as thread:
        thread.submit(crash_n2)
        run = run_case(case, runs=tmp_path / "runs", world="live")
    assert run.verdict == Verdict.CRASH, explain(run.stored)
    assert finding_of(run, "outcome").verdict == Verdict.VALID
    evidence = run.stored.evidence()
    (exited,), (*_, restarted), (recovery,) = (
        evidence.records(Exited),
        evidence.records(Started),
        evidence.records(EndingFinished),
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
    assert f"waived, {times(summary['waived'][waiver])}: {waiver}" in result.stderr


# OUTAGE


def assert_outage(run: Run, rule: str, words: str) -> None:
    finding = finding_of(run, "service_recovers")
    assert run.verdict == Verdict.OUTAGE, explain(run.stored)
    assert finding.rule == rule
    assert finding.nodes == ("n3",)
    assert words in finding.reason
    assert finding_of(run, "acknowledged_writes_survive").verdict is Verdict.VALID


@pytest.mark.long
def test_an_outage_on_an_overloaded_machine_has_a_note(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(host.CpuMeter, "read", lambda _: portable.CpuLoad(busy=1, per_core=20))

    def play(cluster: Cluster) -> None:
        cluster.wait_until(lambda: any(select(cluster.timeline, Overloaded)), "the load is recorded", timeout_s=60)
        switch(cluster, "n3", "wedged").touch()

    outage = finding_of(run_toy(tmp_path, play, keys=IMPATIENT), "service_recovers")
    assert "a load average of 20 per core" in " ".join(outage.notes)


def test_a_node_that_serves_only_after_the_longer_wait_is_an_outage(tmp_path: Path) -> None:
    def serve_late(cluster: Cluster) -> None:
        wait_until(lambda: "waited longer" in str([*select(cluster.timeline, Remark)]), "the deadline has passed")
        switch(cluster, "n3", "refuses").unlink()

    def play(cluster: Cluster) -> None:
        switch(cluster, "n3", "refuses").touch()
        thread.submit(serve_late, cluster)

    with ThreadPoolExecutor(1) as thread:
        assert_outage(run_toy(tmp_path, play, keys=IMPATIENT), "late", "served only after")


def test_a_node_that_returns_just_after_the_longer_wait_needs_no_restart(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def play(cluster: Cluster) -> None:
        def return_and_read(reads: Attempt) -> None:
            if "waited longer" in str([*select(cluster.timeline, Remark)]):
                refuses.unlink()
            read(reads)

        (refuses := switch(cluster, "n3", "refuses")).touch()
        read = Attempt.read_what_is_served
        monkeypatch.setattr(Attempt, "read_what_is_served", return_and_read)

    assert_outage(run_toy(tmp_path, play, keys=IMPATIENT), "late", "served only after")


def test_a_stall_is_an_outage_although_the_time_limit_ends_the_longer_wait(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def play(cluster: Cluster) -> None:
        def pass_time_until_stalled(until_s: float) -> None:
            if "waited longer" in str([*select(cluster.timeline, Remark)]):
                monkeypatch.setattr(cluster.backend, "pass_time", pass_time)
                raise TimeLimitError(1)
            pass_time(until_s)

        switch(cluster, "n3", "refuses").touch()
        pass_time = cluster.backend.pass_time
        monkeypatch.setattr(cluster.backend, "pass_time", pass_time_until_stalled)

    # The final reads get only one try here, which a busy machine can fail. So their verdict may rightly be UNKNOWN.
    run = run_toy(tmp_path, play, keys=IMPATIENT)
    finding = finding_of(run, "service_recovers")
    assert run.verdict == Verdict.OUTAGE, explain(run.stored)
    assert finding.rule == "late"
    assert finding.nodes == ("n3",)
    assert "cut short" in finding.reason


@pytest.mark.parametrize(("mode", "rule"), [("wedged", "only after a restart"), ("refuses", "never")])
def test_a_node_that_no_wait_brings_back_is_an_outage(mode: str, rule: str, tmp_path: Path) -> None:
    run = run_toy(tmp_path, lambda cluster: switch(cluster, "n3", mode).touch(), keys=IMPATIENT)
    assert_outage(run, rule, "n3 ")


STUCK_FOLLOWER = "n3 did not complete a majority: with n2 paused by the bench, n1 and n3 acknowledged no write"


@pytest.mark.parametrize("is_stuck", [True, False])
def test_a_stuck_follower_is_found_although_only_the_leader_serves(is_stuck: bool, tmp_path: Path) -> None:
    def play(cluster: Cluster) -> None:
        cluster.restart("n3")
        for follower in "n2", "n3":
            switch(cluster, follower, "refuses").touch()
        if is_stuck:
            switch(cluster, "n3", "deaf").touch()

    run = run_toy(tmp_path, play, keys=TERMS + IMPATIENT * is_stuck)
    if is_stuck:
        assert_outage(run, "only after a restart", STUCK_FOLLOWER)
    else:
        assert run.verdict is Verdict.VALID, explain(run.stored)
        assert ("n1", "n3") in [majority.nodes for majority in run.stored.evidence().records(BareMajority)]


def test_a_restarted_follower_that_serves_but_no_longer_replicates_is_an_outage(tmp_path: Path) -> None:
    run = run_toy(tmp_path, lambda it: switch(it, it.restart("n3"), "deaf").touch(), keys=TERMS + IMPATIENT)
    assert_outage(run, "only after a restart", STUCK_FOLLOWER)


def test_followers_that_served_must_serve_again_even_after_the_last_recovery(tmp_path: Path) -> None:
    def play(cluster: Cluster) -> None:
        cluster.play_ending()
        for follower in "n2", "n3":
            switch(cluster, follower, "wedged").touch()
        cluster.client("n2").get("x")

    run = run_toy(tmp_path, play, keys=TERMS + IMPATIENT)
    assert run.verdict == Verdict.OUTAGE, explain(run.stored)
    assert run.decisive.nodes == ("n2", "n3")


def test_only_files_with_checksums_are_damaged(tmp_path: Path) -> None:
    def play(cluster: Cluster) -> None:
        (switch(cluster, "n3", "data") / "large").write_text("no checksum" * 10_000)
        (switch(cluster, "n3", "data") / "1.wal").write_text("x")
        cluster.begin(DamagedFile("n3"))

    run = run_toy(tmp_path, play, keys='checksummed_files = "*.wal"')
    assert [damage.file for damage in run.stored.evidence().records(FileDamaged)] == ["1.wal"]


def write_without_n3(cluster: Cluster) -> None:
    for number in range(15):  # A run in which nearly all writes fail is UNKNOWN.
        cluster.client("n1").put("x", f"before-{number}")
    cluster.kill("n3")
    until_s = cluster.now_s + 2

    def write_on_each() -> bool:
        is_overdue = cluster.now_s > until_s
        for node in NODES[:2]:
            cluster.client(node).put("y", str(cluster.now_s))
        return is_overdue

    cluster.wait_until(write_on_each, "both nodes were tried after the deadline", 60)


@pytest.mark.parametrize(
    ("mode", "keys", "verdict"),
    [
        ("needs_all", "", "OUTAGE"),
        ("needs_all", 'expected = [{ outage = 30, fault = "crash" }]', "SKIPPED"),
        ("", "", "VALID"),
    ],
)
def test_the_history_shows_an_outage_while_a_minority_is_down(
    mode: str, keys: str, verdict: str, tmp_path: Path
) -> None:
    run = run_toy(tmp_path, write_without_n3, mode, IMPATIENT + keys)
    assert run.verdict == ("OUTAGE" if verdict == "OUTAGE" else "VALID"), explain(run.stored)
    assert finding_of(run, "healthy_majority_is_available").verdict == verdict, explain(run.stored)
    assert finding_of(run, "service_recovers").verdict is Verdict.VALID
    assert run.coverage.waived.total() == bool(keys)


# FAILED, and not tested


@pytest.mark.long
def test_a_failed_wait_fails_a_run(tmp_path: Path) -> None:
    """The register elects no other leader, and serves without one."""
    system = describe(tmp_path, keys=TERMS + IMPATIENT)
    run = run_test(test_basics.test_kill_leader, tmp_path / "runs", system=system)
    assert run.verdict is Verdict.FAILED, explain(run.stored)


@pytest.mark.parametrize("first", ["harmless", "random_schedule", "conflicting_tails"])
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
    run = run_case(case, runs=tmp_path / "runs", world="live", round_file=write_rounds(tmp_path))
    assert run.verdict == Verdict.VALID, explain(run.stored)
    assert run.coverage.hit["crash"] == 1
    assert sorted(it.node for it in run.stored.evidence().records(Started)) == [*NODES]


def test_the_correct_register_passes_only_the_checks_that_examined_something(tmp_path: Path) -> None:
    run = run_toy(tmp_path, lambda cluster: cluster.restart("n3"), keys=DIGESTS)
    assert run.verdict is Verdict.VALID, explain(run.stored)
    output = CliRunner().invoke(cli, ["check", str(run.folder)]).output
    passed = {line.split()[1].rstrip(":") for line in output.splitlines() if line.split()[:1] == ["VALID"]}
    assert passed >= {"linearizable", "no_node_crashes", "service_recovers", "statuses_are_consistent"}, output
    for check in (
        "stale_reads_were_written",
        "reads_never_go_back",
        "batch_reads_are_atomic",
        "healthy_majority_is_available",
    ):
        assert check not in passed, output
        assert check in output.partition("not tested")[2]


# pytest

TESTS = """
import os, subprocess, pytest
from bench.api import Settings
from tests.live.results.test_results import switch, write_without_n3

def test_digests(cluster):
    switch(cluster, "n3", "diverges").touch()
    cluster.client("n1").put("x", "1")

def test_segfault_after_a_stall(cluster):
    cluster.client("n1").put("x", "1")
    subprocess.run(["sh", "-c", "sleep 0.1; kill -STOP $0; sleep 1.5; kill -CONT $0", str(os.getpid())])
    switch(cluster, "n2", "segfaults").touch()
    cluster.client("n2").put("x", "2")

@pytest.mark.cluster(settings=Settings(outage_after_s=5, patience=0.15))
def test_outage(cluster):
    for node in cluster.nodes:
        switch(cluster, node, "needs_all").touch()
    write_without_n3(cluster)
"""


def test_each_result_fails_a_pytest_test_and_a_valid_case_passes(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch, toxiproxy: Path
) -> None:
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.setenv("TOXIPROXY_SERVER", str(toxiproxy))
    for variable in "BENCH_RUNS", "GITHUB_STEP_SUMMARY":
        monkeypatch.delenv(variable, raising=False)
    system = describe(pytester.path, keys=DIGESTS)
    pytester.makepyfile(test_toy=TESTS)
    (pytester.path / "quiet.case.json").write_bytes(case_of(system).to_json())
    result = pytester.runpytest_subprocess("-p", "bench.pytest_plugin", f"--cluster-system={system}")
    result.assert_outcomes(passed=1, failed=3)
    result.stdout.fnmatch_lines(
        [
            "INVALID statuses_are_consistent*",
            "CRASH no_node_crashes: n2 died of SIGSEGV*",
            "*the bench st*",
            "OUTAGE healthy_majority_is_available*",
        ]
    )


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
    reason = run_case(case_of(str(system)), runs=tmp_path, world="live").decisive.reason
    assert "`raft.typo`" in reason, reason
    assert body in reason
    assert "--patience" not in reason
