"""An ordinary test fails if it leaves wrong data on a follower, and passes if that data is only late or hidden."""

from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from bench.api import Access, Cluster, Delete, Outcome, Put, Verdict
from bench.checkers.notes import COPY_MAY_DIFFER
from bench.cluster.backend.state import Recorder
from bench.cluster.recovery.checklist import COPY_LEFT_OUT, NO_LOCAL_READS, RecoveryCheck
from bench.core.case import Plan
from bench.core.operations import Request, Response
from bench.core.timeline import Converged, select
from bench.report.terminal import explain
from bench.runs.runner import Run
from bench.workloads.key_value.requests import GetAll
from tests.model.backend import in_place_of_processes
from tests.model.toy import REFUSED, ToyBackend
from tests.runs import run_test
from tests.unit.bench.pytest_plugin.sessions import PLUGIN

CLIENT = """
def connect(host, port, timeout_s): ...
def put(db, key, value): ...
def cas(db, key, value, expected): ...
def delete(db, key, expected): ...
def get(db, key, linearizable): return db.get(key, linearizable)
"""
FUNCTIONS = ["", "def get_all(db, keys): ...", "def leader(db): ..."]
IN_DOUBT = "stock"
"""The key whose write gets no response."""
WRONG_LOCAL_READS = {"wrong_path": Response(Outcome.OK), "wrong_flag": Response(Outcome.UNKNOWN, "status 400")}


class Entry(NamedTuple):
    key: str
    value: str | None
    version: int
    at_s: float


class Follower(ToyBackend):
    """A store with one log, whose linearizable reads are always right. `behaviour` decides what n2 applies.

    With "ignores_deletion", n3 has that bug too.
    """

    def __init__(self, behaviour: str, plan: Plan, recorder: Recorder, **options: Any) -> None:
        super().__init__(None, "", plan, recorder, **options)
        self._behaviour = behaviour
        self._log: list[Entry] = []

    def _respond(self, node: str, request: Request, invoked_s: float) -> Response:
        key = request.objects[0]
        if isinstance(request, Put | Delete):
            if key == IN_DOUBT:
                return Response(Outcome.UNKNOWN, "timeout")
            return Response(Outcome.OK, modify_index=self._append(key, request.items[0].value))
        log = self._log
        followers = ("n2", "n3") if self._behaviour == "ignores_deletion" else ("n2",)
        if request.access is Access.STALE_READ and self._behaviour in WRONG_LOCAL_READS:
            return WRONG_LOCAL_READS[self._behaviour]
        if self._behaviour == "all_lag" and request.access is Access.STALE_READ:
            log = [entry for entry in log if entry.at_s < self.now_s - 15]
        if node in followers and request.access is Access.STALE_READ:
            if self._behaviour == "refuses_while_behind" and log[-1].at_s > self.now_s - 1:
                return REFUSED
            if self._behaviour == "refuses_at_last" and self._has_converged():
                return REFUSED
            if self._behaviour == "refuses" or (self._behaviour == "refuses_later" and self.now_s > 15):
                return REFUSED
            if self._behaviour == "commits_late" and all(entry.key != IN_DOUBT for entry in log):
                self._append(IN_DOUBT, "11")
            log = self._applied()
        state = {entry.key: entry for entry in log}
        if isinstance(request, GetAll):
            return Response(Outcome.OK, result={key: state[key].value for key in request.keys if key in state})
        if key not in state or state[key].value == "expires":
            return Response(Outcome.OK)
        return Response(Outcome.OK, result=state[key].value, modify_index=state[key].version)

    def _append(self, key: str, value: str | None) -> int:
        self._log.append(Entry(key, value, len(self._log) + 1, self.now_s))
        return len(self._log)

    def _has_converged(self) -> bool:
        return any(select(self.timeline, Converged))

    def _applied(self) -> list[Entry]:
        log = self._log
        without_overwrite = [entry for entry in log if entry.value != "12"]
        return {
            "ignores_overwrite": without_overwrite,
            "refuses_at_last": without_overwrite,
            "refuses_while_behind": without_overwrite,
            "is_a_witness": [],
            "catches_up_at_last": log if self._has_converged() else without_overwrite,
            "ignores_deletion": [entry for entry in log if entry.value is not None],
            "keeps_uncommitted": [*log, Entry(IN_DOUBT, "11", 99, 0.0)],
            "miscounts": [entry._replace(version=77) if entry.key == "price" else entry for entry in log],
            "stops": log[:1],
            "refuses_later": log[:1],
            "has_a_backlog": log[: int(self.now_s / 4)],
            "lags": [entry for entry in log if entry.at_s < self.now_s - 15],
            "awaits_next_write": log[:-1],
            "applies_in_parallel": [entry for entry in log if entry.key != "price" or entry.at_s < self.now_s - 8],
            "stores_a_part": [entry for entry in log if entry.version % 3],
        }.get(self._behaviour, log)


def write_config(folder: Path, functions: str = "", config: str = "") -> Path:
    (folder / "client.py").write_text(CLIENT + functions)
    system = folder / "store.toml"
    system.write_text(f'command = "true {{client.port}}"\nclient = "client.py"\n{config}')
    return system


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

    system = write_config(folder, functions, config)
    with in_place_of_processes(partial(Follower, behaviour)):
        return run_test(test, folder / "runs", system=str(system), diagnose=False)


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
    assert COPY_MAY_DIFFER in run.decisive.advice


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
    system = write_config(tmp_path, "def get_all(db, keys): ...", 'unsupported = ["cas"]')
    with in_place_of_processes(partial(Follower, "correct")):
        run = run_test(test, tmp_path / "runs", system=str(system), diagnose=False)

    assert run.verdict is Verdict.VALID, explain(run.stored)
    assert not why_skipped(run)


@pytest.mark.parametrize("behaviour", ["stops", "is_a_witness"])
def test_a_copy_that_applies_nothing_more_is_an_outage(behaviour: str, tmp_path: Path) -> None:
    run = run_with(behaviour, tmp_path)
    assert run.verdict is Verdict.OUTAGE, explain(run.stored)
    assert "n2 showed no new write in its own copy" in run.decisive.reason
    assert COPY_MAY_DIFFER in run.decisive.advice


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
    ("behaviour", "functions", "config", "reason"),
    [
        ("refuses", "", "", "n2: refused the local reads"),
        ("refuses_later", "", "", "n2: was behind, and then refused"),
        ("refuses_at_last", "", "", "n2: differed, but the last reads failed"),
        ("stores_a_part", "", "", "n2: stores only some of the new keys"),
        ("ignores_overwrite", "", 'unsupported = ["leader"]', "lists leader as unsupported"),
        ("stops", "", 'synchronous_replication = "false"', "n2: showed no new write"),
        ("correct", "def get(db, key, linearizable): return db.get(key)", "", "`if not linearizable: "),
    ],
)
def test_an_impossible_comparison_is_listed_as_skipped(
    behaviour: str, functions: str, config: str, reason: str, tmp_path: Path
) -> None:
    run = run_with(behaviour, tmp_path, functions, config)
    assert run.verdict is Verdict.VALID, explain(run.stored)
    assert reason in why_skipped(run)
    (rule,) = {result.rule for result in run.results if RecoveryCheck.COPY in result.check}
    assert rule == (COPY_LEFT_OUT if reason.startswith("n2") else NO_LOCAL_READS)


@pytest.mark.parametrize(
    ("behaviour", "config", "outcome", "line"),
    [
        ("correct", "", "passed", "*1 passed in*"),
        ("refuses", "", "failed", "*own copy was not compared: n2: refused the local reads of * (*)"),
        ("stops", 'synchronous_replication = "false"', "failed", "*own copy was not compared: n2: showed no new*"),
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
