"""An ordinary test fails if it leaves a follower's copy wrong or stuck, and passes if that copy is only late."""

from functools import partial
from pathlib import Path

import pytest

from bench.api import Cluster, Verdict
from bench.checkers.notes import how_to_exclude_replica
from bench.report.terminal import explain
from bench.runs.result import Run
from bench.systems.config import reading
from bench.verdicts.checklist import EXCLUDED_REPLICA, NO_LOCAL_READS, RecoveryCheck
from faults.errors import UserError
from tests.model.backend import in_place_of_processes
from tests.model.copies import (
    ASYNCHRONOUS,
    FUNCTIONS,
    GET_ALL,
    IN_DOUBT,
    INDEXES,
    LEADER,
    STATUS,
    WRONG_LOCAL_READS,
    Follower,
    run_on_copies,
    write_config,
)
from tests.unit.bench.pytest_plugin.sessions import PLUGIN


def run_with(behaviour: str, folder: Path, functions: str = "", config: str = "", shared: str = "") -> Run:
    def test(cluster: Cluster) -> None:
        if shared:
            cluster.share_keys(shared)
            cluster.put(shared, "expires")
            cluster.read_newest(shared)
        cluster.put("price", "10")
        cluster.put("session", "a")
        cluster.put("price", "12")
        cluster.client("n1").delete("session")
        cluster.client("n1").put(IN_DOUBT, "11")

    return run_on_copies(test, behaviour, folder, functions, config)


def names_the_declaration(run: Run) -> bool:
    return how_to_exclude_replica("n2") in explain(run.stored).replace("\n", " ")


def why_skipped(run: Run) -> str:
    return "".join(result.reason for result in run.results if RecoveryCheck.COPY in result.check)


@pytest.mark.parametrize("functions", FUNCTIONS)
@pytest.mark.parametrize(
    ("bug", "difference"),
    [
        ("ignores_overwrite", "price has '10', and the cluster has '12'"),
        ("refuses_while_behind", "price has '10', and the cluster has '12'"),
        ("ignores_deletion", "session has 'a', and the cluster has no value"),
        ("keeps_uncommitted", "stock has '11', and the cluster has no value"),
        ("miscounts", "price has '12' in version 77, and the cluster has '12' in version "),
    ],
)
def test_a_wrong_copy_is_invalid(bug: str, difference: str, functions: str, tmp_path: Path) -> None:
    run = run_with(bug, tmp_path, functions)
    assert run.verdict is Verdict.INVALID, explain(run.stored)
    assert f"replicas differ: n2 has caught up, but its own copy of {difference}" in run.decisive.reason
    assert names_the_declaration(run)


def test_a_second_wrong_copy_is_not_waited_for(tmp_path: Path) -> None:
    assert why_skipped(run_with("ignores_deletion", tmp_path)) == "n3: the run was already INVALID"


@pytest.mark.parametrize("functions", FUNCTIONS)
@pytest.mark.parametrize("mistake", WRONG_LOCAL_READS)
def test_a_local_read_that_shows_no_key_on_any_node_is_an_error(mistake: str, functions: str, tmp_path: Path) -> None:
    run = run_with(mistake, tmp_path, functions)
    assert run.verdict is Verdict.ERROR, explain(run.stored)
    assert "store.toml, such as `local_path`" in run.decisive.reason


def test_a_local_read_that_was_only_too_early_is_no_error(tmp_path: Path) -> None:
    def test(cluster: Cluster) -> None:
        assert cluster.client("n2").get("price").value is None
        cluster.put("price", "10")

    # With `get_all` and without `cas`, the comparison itself needs no local read of a single key.
    run = run_on_copies(test, "correct", tmp_path, GET_ALL, 'unsupported = ["cas"]')

    assert run.verdict is Verdict.VALID, explain(run.stored)
    assert not why_skipped(run)


@pytest.mark.parametrize("config", ["", ASYNCHRONOUS])
@pytest.mark.parametrize(
    ("behaviour", "functions", "problem"),
    [
        ("stops", "", "n2 showed no new write in its own copy for 20 s, and still differs at"),
        ("stops", GET_ALL, "n2 showed no new write in its own copy for 20 s, and still differs at"),
        ("is_a_witness", "", "n2 showed no new write in its own copy"),
        ("refuses_later", "", "and then refused local reads"),
        ("refuses", LEADER, "n2 refused the local read of"),
        ("refuses_a_key", LEADER, "n2 refused the local read of price for 20 s"),
        ("refuses_a_key", LEADER + GET_ALL, "n2 refused the local read of price for 20 s"),
    ],
)
def test_a_stuck_copy_is_an_outage(behaviour: str, functions: str, problem: str, config: str, tmp_path: Path) -> None:
    run = run_with(behaviour, tmp_path, functions, config)
    assert run.verdict is Verdict.OUTAGE, explain(run.stored)
    assert problem in run.decisive.reason
    assert names_the_declaration(run)


@pytest.mark.parametrize("functions", [LEADER, LEADER + GET_ALL])
@pytest.mark.parametrize("behaviour", ["loads", "refuses_the_last_write", "refuses_while_far_behind"])
def test_a_copy_that_refuses_for_a_while_passes(behaviour: str, functions: str, tmp_path: Path) -> None:
    run = run_with(behaviour, tmp_path, functions, ASYNCHRONOUS)
    assert run.verdict is Verdict.VALID, explain(run.stored)
    assert not why_skipped(run)


def test_progress_on_any_key_extends_the_deadline(tmp_path: Path) -> None:
    def test(cluster: Cluster) -> None:
        first_keys = [f"first-{number}" for number in range(10)]
        for key in first_keys:
            cluster.put(key, "old")
        cluster.wait(45)
        for key in (*(f"backlog-{number}" for number in range(15)), *first_keys):
            cluster.put(key, "new")

    run = run_on_copies(test, "has_a_backlog", tmp_path, LEADER, ASYNCHRONOUS)
    assert run.verdict is Verdict.VALID, explain(run.stored)


@pytest.mark.parametrize(("is_cut", "verdict"), [(True, Verdict.VALID), (False, Verdict.OUTAGE)])
def test_the_deadline_begins_after_the_backoff(is_cut: bool, verdict: Verdict, tmp_path: Path) -> None:
    def test(cluster: Cluster) -> None:
        cluster.put("price", "10")
        if is_cut:
            cluster.network.isolate("n2")
        cluster.put("price", "12", among=["n1"])
        cluster.wait(28)

    run = run_on_copies(test, "awaits_tcp", tmp_path, LEADER, ASYNCHRONOUS)
    assert run.verdict is verdict, explain(run.stored)


@pytest.mark.parametrize(
    ("behaviour", "functions", "config"),
    [
        ("stops", LEADER, ""),
        ("refuses", LEADER, ""),
        ("refuses_a_key", LEADER, ""),
        ("stores_a_part", LEADER + GET_ALL, ""),
        ("stops", STATUS, INDEXES),
    ],
)
@pytest.mark.parametrize(
    ("in_config", "in_test"), [("n2", ""), ("follower", ""), ("", "n2"), ("", "n3"), ("leader", "")]
)
def test_only_a_declared_replica_may_differ(
    behaviour: str, functions: str, config: str, in_config: str, in_test: str, tmp_path: Path
) -> None:
    def test(cluster: Cluster) -> None:
        for value in ("10", "11", "12"):
            cluster.put("price", value)
        if in_test:
            cluster.exclude_replicas(in_test)

    if in_config:
        config += f'unsupported = ["local_reads:{in_config}"]'
    run = run_on_copies(test, behaviour, tmp_path, functions, config)

    if {in_config, in_test} & {"n2", "follower"}:
        assert run.verdict is Verdict.VALID, explain(run.stored)
        assert "n2" in why_skipped(run)
        assert EXCLUDED_REPLICA in why_skipped(run)
    else:
        assert run.verdict.is_violation, explain(run.stored)
        assert names_the_declaration(run)


def test_a_declaration_must_name_a_node_or_a_role(tmp_path: Path) -> None:
    system = write_config(tmp_path, config='unsupported = ["local_reads:standby"]')
    with pytest.raises(UserError, match="`local_reads:standby` names no node or role"):
        reading.read(system)


@pytest.mark.parametrize(
    "behaviour",
    [
        "correct",
        "lags",
        "all_lag",
        "has_a_backlog",
        "awaits_next_write",
        "applies_in_parallel",
        "commits_late",
        "catches_up_at_last",
    ],
)
def test_a_late_copy_is_compared_and_passes(behaviour: str, tmp_path: Path) -> None:
    run = run_with(behaviour, tmp_path)
    assert run.verdict is Verdict.VALID, explain(run.stored)
    assert not why_skipped(run)


@pytest.mark.parametrize(("shared", "verdict"), [("price", Verdict.VALID), ("lease", Verdict.INVALID)])
def test_only_a_shared_key_may_differ(shared: str, verdict: Verdict, tmp_path: Path) -> None:
    assert run_with("ignores_overwrite", tmp_path, shared=shared).verdict is verdict


@pytest.mark.parametrize(
    ("behaviour", "functions", "reason"),
    [
        ("refuses", "", "n2 refused the local reads"),
        ("refuses_at_last", "", "n2 differed, but the last reads failed"),
        ("stores_a_part", "", 'n2 stores only some of the new keys; if the system has no leader, add unsupported = ["'),
        ("all_refuse_a_key", LEADER, "n1, n2 and n3 refused the local reads of 1 of"),
    ],
)
def test_an_undecided_comparison_is_unknown(behaviour: str, functions: str, reason: str, tmp_path: Path) -> None:
    run = run_with(behaviour, tmp_path, functions)
    assert run.verdict is Verdict.UNKNOWN, explain(run.stored)
    assert reason in run.decisive.reason


@pytest.mark.parametrize(
    ("behaviour", "functions", "config", "reason"),
    [
        ("ignores_overwrite", "", 'unsupported = ["leader"]', "lists leader as unsupported"),
        ("correct", "def get(db, key, linearizable): return db.get(key)", "", "`if not linearizable: "),
    ],
)
def test_a_system_without_local_reads_skips_the_comparison(
    behaviour: str, functions: str, config: str, reason: str, tmp_path: Path
) -> None:
    run = run_with(behaviour, tmp_path, functions, config)
    assert run.verdict is Verdict.VALID, explain(run.stored)
    assert reason in why_skipped(run)
    assert {result.rule for result in run.results if RecoveryCheck.COPY in result.check} == {NO_LOCAL_READS}


@pytest.mark.parametrize(
    ("behaviour", "config", "outcome", "line"),
    [
        ("correct", "", "passed", "*1 passed in*"),
        ("stops", ASYNCHRONOUS, "failed", "*n2 showed no new write*"),
        ("stops", 'unsupported = ["local_reads:n2"]', "passed", "a node's own copy was not compared: n2: excluded*"),
        (
            "correct",
            'unsupported = ["local_reads"]',
            "passed",
            "the nodes' own copies were not compared: *local_reads*",
        ),
    ],
)
def test_pytest_says_that_a_copy_was_not_compared(
    behaviour: str, config: str, outcome: str, line: str, pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("bench.pytest_plugin.runs.fetch", lambda *_: None)
    system = write_config(pytester.path, config=config)
    pytester.makepyfile("def test_it(cluster): cluster.put('price', '10'); cluster.put('price', '12')")
    options = ("--disable-plugin-autoload", *PLUGIN, f"--cluster-system={system}", "-W", "error::UserWarning")

    with in_place_of_processes(partial(Follower, behaviour)):
        result = pytester.runpytest(*options)

    result.assert_outcomes(**{outcome: 1})
    result.stdout.fnmatch_lines([line])
