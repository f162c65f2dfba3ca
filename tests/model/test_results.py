"""Positive controls for the results, on the model of the toy register."""

from __future__ import annotations

from functools import partial
from pathlib import Path

import pytest
from click.testing import CliRunner

from bench.cluster.cluster import Cluster
from bench.cluster.recovery.attempt import RecoveryAttempt, RecoveryError, new_recovery
from bench.commands.main import cli
from bench.core.case import Settings
from bench.core.operations import Request, Response
from bench.core.timeline import (
    BareMajority,
    Remark,
    select,
)
from bench.core.user_code.timeouts import TimeLimitError
from bench.core.verdict import Verdict
from bench.report.terminal import explain
from bench.runs.result import Run
from bench.scenarios import test_basics
from bench.workloads import WORKLOADS
from tests.model.backend import TIMED_OUT, in_place_of_processes
from tests.model.toy import ToyBackend
from tests.register import (
    DIGESTS,
    SHORT_TIMEOUTS,
    TERMS,
    Scenario,
    describe,
    panic,
    refuse_until_the_longer_wait,
    restart_all,
    restart_n3,
    result_of,
    run_register,
    segfault,
    turn_off,
    turn_on,
    usurp_for_one_poll,
    write_without_n3,
)
from tests.runs import run_test

pytestmark = pytest.mark.usefixtures("toy")


# INVALID


def test_different_digests_are_invalid_in_a_scenario(tmp_path: Path) -> None:
    run = run_test(test_basics.test_three_nodes, tmp_path / "runs", system=describe(tmp_path, "diverges", DIGESTS))
    assert run.verdict == Verdict.INVALID, explain(run.stored)
    assert run.decisive.check == "statuses_are_consistent"


def test_two_leaders_of_one_term_are_invalid_even_if_the_scenario_never_looks(tmp_path: Path) -> None:
    run = run_register(tmp_path, usurp_for_one_poll)
    assert run.verdict == "INVALID", explain(run.stored)
    assert {*run.decisive.nodes} == {"n1", "n2"}
    assert run.decisive.terms == (1,)


def fail_a_wait(cluster: Cluster) -> None:
    cluster.wait_for_leader(other_than="n1", timeout_s=0.1)


@pytest.mark.parametrize("end", [Cluster.recover, fail_a_wait, segfault])
def test_a_lost_write_is_found_however_the_scenario_ends(end: Scenario, tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        restart_all(cluster)
        end(cluster)

    run = run_register(tmp_path, scenario, "forgets")
    assert run.verdict == Verdict.INVALID, explain(run.stored)
    assert run.decisive.objects == ("x",)


def test_refused_reads_do_not_hide_a_lost_write(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        for number in range(1, 10):
            cluster.put(f"k{number}", "1")
        turn_on(cluster, "n3", "patchy")

    run = run_register(tmp_path, scenario, keys=TERMS + SHORT_TIMEOUTS)
    assert run.verdict == Verdict.INVALID, explain(run.stored)
    assert run.decisive.objects == ("k9",)


def test_a_refused_write_that_took_effect_is_found_although_the_test_never_reads_it(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        turn_on(cluster, "n1", "disowns")
        cluster.client("n1").put("stock", "11")
        turn_off(cluster, "n1", "disowns")

    run = run_register(tmp_path, scenario)
    assert run.verdict == Verdict.INVALID, explain(run.stored)
    assert run.decisive.objects == ("stock",)


# CRASH


def panic_after_another_node_was_wiped(cluster: Cluster) -> None:
    cluster.restart("n3", wipe=True)
    panic(cluster)


@pytest.mark.parametrize(
    ("scenario", "reason", "note"),
    [
        (segfault, "n2 died of SIGSEGV", '{ exit = -11, log = "AddressSanitizer'),
        (panic, "n1 logged: panic", '{ log = "panic: index out of range" }'),
        (panic_after_another_node_was_wiped, "n1 logged: panic", "Raft assumes that synced data survives"),
    ],
)
def test_no_fault_hides_a_crash(scenario: Scenario, reason: str, note: str, tmp_path: Path) -> None:
    run = run_register(tmp_path, scenario)
    assert run.verdict == Verdict.CRASH, explain(run.stored)
    assert run.decisive.reason.startswith(reason)
    assert note in "\n".join(run.decisive.notes + run.decisive.advice)
    assert result_of(run, "acknowledged_writes_survive").verdict is Verdict.VALID


# OUTAGE


def assert_outage(run: Run, rule: str, words: str) -> None:
    result = result_of(run, "service_recovers")
    assert run.verdict == Verdict.OUTAGE, explain(run.stored)
    assert result.rule == rule
    assert result.nodes == ("n3",)
    assert words in result.reason
    assert result_of(run, "acknowledged_writes_survive").verdict is Verdict.VALID


def test_a_node_that_serves_only_after_the_longer_wait_is_an_outage(tmp_path: Path) -> None:
    run = run_register(tmp_path, refuse_until_the_longer_wait, keys=SHORT_TIMEOUTS)
    assert_outage(run, "late", "served only after")


def test_a_node_that_returns_just_after_the_longer_wait_needs_no_restart(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def scenario(cluster: Cluster) -> None:
        def return_and_read(reads: RecoveryAttempt) -> None:
            if "waited longer" in str([*select(cluster.timeline, Remark)]):
                turn_off(cluster, "n3", "refuses")
            read(reads)

        turn_on(cluster, "n3", "refuses")
        read = RecoveryAttempt.read_best_effort
        monkeypatch.setattr(RecoveryAttempt, "read_best_effort", return_and_read)

    assert_outage(run_register(tmp_path, scenario, keys=SHORT_TIMEOUTS), "late", "served only after")


def test_a_failed_recovery_is_an_outage_although_the_time_limit_ends_the_longer_wait(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def scenario(cluster: Cluster) -> None:
        def pass_time_until_stuck(until_s: float) -> None:
            if "waited longer" in str([*select(cluster.timeline, Remark)]):
                monkeypatch.setattr(cluster.backend, "pass_time", pass_time)
                raise TimeLimitError(1)
            pass_time(until_s)

        turn_on(cluster, "n3", "refuses")
        pass_time = cluster.backend.pass_time
        monkeypatch.setattr(cluster.backend, "pass_time", pass_time_until_stuck)

    assert_outage(run_register(tmp_path, scenario, keys=SHORT_TIMEOUTS), "late", "cut short")


@pytest.mark.parametrize(("mode", "rule"), [("wedged", "only after a restart"), ("refuses", "never")])
def test_a_node_that_no_wait_brings_back_is_an_outage(mode: str, rule: str, tmp_path: Path) -> None:
    run = run_register(tmp_path, lambda cluster: turn_on(cluster, "n3", mode), keys=SHORT_TIMEOUTS)
    assert_outage(run, rule, "n3 ")


STUCK_FOLLOWER = "n3 did not complete a majority: with n2 paused by the bench, n1 and n3 acknowledged no write"


@pytest.mark.parametrize("is_stuck", [True, False])
def test_a_stuck_follower_is_found_although_only_the_leader_serves(is_stuck: bool, tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        cluster.restart("n3")
        for follower in "n2", "n3":
            turn_on(cluster, follower, "refuses")
        if is_stuck:
            turn_on(cluster, "n3", "deaf")

    run = run_register(tmp_path, scenario, keys=TERMS + SHORT_TIMEOUTS + 'served_by = "leader"')
    if is_stuck:
        assert_outage(run, "only after a restart", STUCK_FOLLOWER)
    else:
        assert run.verdict is Verdict.VALID, explain(run.stored)
        assert ("n1", "n3") in [majority.nodes for majority in run.stored.evidence().records(BareMajority)]


def restart_n3_deaf(cluster: Cluster) -> None:
    cluster.restart("n3")
    turn_on(cluster, "n3", "deaf")


def test_a_restarted_follower_that_serves_but_no_longer_replicates_is_an_outage(tmp_path: Path) -> None:
    run = run_register(tmp_path, restart_n3_deaf, keys=TERMS + SHORT_TIMEOUTS)
    assert_outage(run, "only after a restart", STUCK_FOLLOWER)


@pytest.mark.parametrize("node", ["n1", "n3"])
def test_a_leaderless_node_that_ignores_its_peers_is_an_outage(node: str, tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        cluster.put("x", "1")
        turn_on(cluster, cluster.restart(node), "coordinates_only")

    run = run_register(tmp_path, scenario, "", SHORT_TIMEOUTS)
    assert run.verdict is Verdict.OUTAGE
    assert f"{node} was in a majority that failed" in run.decisive.reason


def test_the_data_is_read_again_after_a_pause_that_may_have_caused_an_election(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        cluster.put("x", "1")
        cluster.restart("n3")

    evidence = run_register(tmp_path, scenario, "", SHORT_TIMEOUTS).stored.evidence()
    resumed_s = max(majority.at_s for majority in evidence.records(BareMajority))
    assert any(op.ok and op.value == "1" for op in evidence.history if op.invoked_s >= resumed_s)


def test_a_store_that_needs_every_node_passes_with_the_advised_key(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        cluster.restart("n3")

    key = 'unsupported = ["pause"]'
    run = run_register(tmp_path, scenario, "needs_all", TERMS + SHORT_TIMEOUTS)
    assert run.decisive.advice[-1].endswith(key)
    assert run_register(tmp_path, scenario, "needs_all", TERMS + SHORT_TIMEOUTS + key).verdict is Verdict.VALID


def test_followers_that_served_must_serve_again_even_after_the_last_recovery(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        cluster.recover()
        for follower in "n2", "n3":
            turn_on(cluster, follower, "wedged")
        cluster.client("n2").get("x")

    run = run_register(tmp_path, scenario, keys=TERMS + SHORT_TIMEOUTS)
    assert run.verdict == Verdict.OUTAGE, explain(run.stored)
    assert run.decisive.nodes == ("n2", "n3")


@pytest.mark.parametrize(
    ("mode", "keys", "verdict"),
    [
        ("needs_all", "", "OUTAGE"),
        ("needs_all", 'expected = [{ outage = 30, fault = "kill" }]', "SKIPPED"),
        ("", "", "VALID"),
    ],
)
def test_the_history_shows_an_outage_while_a_minority_is_down(
    mode: str, keys: str, verdict: str, tmp_path: Path
) -> None:
    run = run_register(tmp_path, write_without_n3, mode, SHORT_TIMEOUTS + keys)
    assert run.verdict == ("OUTAGE" if verdict == "OUTAGE" else "VALID"), explain(run.stored)
    assert result_of(run, "healthy_majority_is_available").verdict == verdict, explain(run.stored)
    assert result_of(run, "service_recovers").verdict is run.verdict
    assert run.coverage.waived.total() == bool(keys)


@pytest.mark.parametrize(
    ("modes", "earlier_reads", "failure"),
    [
        pytest.param({"n3": "unreadable"}, 1, "^n3 did not serve[^;]*$", id="one member is stuck"),
        pytest.param({"n2": "unreadable", "n3": "unreadable"}, 0, "^n2 and n3 did not serve", id="both are stuck"),
        pytest.param({"n2": "redirects", "n3": "unreadable"}, 0, "^n3 did not serve.*learners", id="maybe a witness"),
    ],
)
def test_every_member_must_serve_or_redirect(
    modes: dict[str, str], earlier_reads: int, failure: str, tmp_path: Path
) -> None:
    def scenario(cluster: Cluster) -> None:
        for node in cluster.nodes * earlier_reads:
            cluster.client(node).get("x", consistent=True)
        for node, mode in modes.items():
            turn_on(cluster, node, mode)
        keys = WORKLOADS["keys"]
        with pytest.raises(RecoveryError, match=failure):
            RecoveryAttempt(cluster.backend, keys, new_recovery(cluster.backend, keys), timeout_s=1).run()
        for node, mode in modes.items():
            turn_off(cluster, node, mode)

    run = run_register(tmp_path, scenario, keys="")
    assert run.verdict is Verdict.VALID, explain(run.stored)


# VALID


def test_the_correct_register_passes_only_the_checks_that_examined_something(tmp_path: Path) -> None:
    run = run_register(tmp_path, restart_n3, keys=DIGESTS)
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
        assert check in output.partition("skipped")[2]


class SlowAfterPause(ToyBackend):
    """A cluster whose first write after a pause waits for the paused node, as a follower does for its old leader."""

    _stuck: Request | None = None

    def _serve(self, node: str, request: Request, invoked_s: float) -> Response | None:
        if self._stuck is None and not all(map(self.processes.is_running, self.nodes)):
            self._stuck = request
        return None if request is self._stuck else super()._serve(node, request, invoked_s)


def test_a_write_that_waits_for_a_leader_which_the_bench_has_paused_is_tried_again(tmp_path: Path) -> None:
    settings = Settings(timeout_scale=0.2, client_timeout_s=8)  # One write outlasts the whole deadline.
    with in_place_of_processes(partial(SlowAfterPause, None, "")):
        run = run_test(restart_n3, tmp_path / "runs", system=describe(tmp_path, "", ""), settings=settings)
    assert any(op.reason == TIMED_OUT.reason for op in run.stored.evidence().history)
    assert run.verdict is Verdict.VALID, explain(run.stored)
