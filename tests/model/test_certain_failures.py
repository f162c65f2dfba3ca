"""A failure is announced once it is certain, and the rest of its run takes little time."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from bench.cluster.cluster import Cluster
from bench.core.case import Settings
from bench.core.evidence import Evidence
from bench.core.timeline import RecoveryBegan, RecoveryFinished, RecoveryOutcome
from bench.core.verdict import CheckResult, Verdict
from bench.core.workload import Rate
from bench.report.brief import early_brief
from bench.report.terminal import explain
from bench.runs import checking
from bench.runs.manifest import RunKind
from bench.runs.result import Run
from bench.runs.runner import UNCONFIRMED, open_run
from bench.runs.specs import Requirements, spec_of
from bench.systems.spec import SystemSpec
from bench.workloads.key_value.requests import Freshness, Get
from tests.register import TERMS, Scenario, describe, restart_all, turn_off, turn_on

pytestmark = pytest.mark.usefixtures("toy")

DEADLINE_S = 2


def run_with(scenario: Scenario, folder: Path, keys: str = "", **fields: Any) -> Run:
    """Write a key, call `scenario`, and let two deadlines pass. `fields` are those of the run's specification."""

    def test(cluster: Cluster) -> None:
        cluster.put("x", "1")
        scenario(cluster)
        cluster.wait(2 * DEADLINE_S)

    required = Requirements(name="test", nodes=3, settings=Settings(outage_after_s=5, timeout_scale=DEADLINE_S / 5))
    spec = spec_of(required, RunKind.TEST, system=SystemSpec.parse(describe(folder, keys=f"{keys}\n{TERMS}")))
    with open_run(replace(spec, **fields), folder / "runs") as session:
        session.execute(test)
    return session.run


def keep_writing(cluster: Cluster) -> None:
    cluster.start_clients(clients=1, rate=Rate(0.2))


def wedge(cluster: Cluster) -> None:
    for node in cluster.nodes:
        turn_on(cluster, node, "wedged")
    keep_writing(cluster)


def forget(cluster: Cluster) -> None:
    turn_on(cluster, "n1", "forgets")
    restart_all(cluster)


def read_a_lost_write(cluster: Cluster) -> None:
    forget(cluster)
    cluster.client("n1").call(Get("x", Freshness.LINEARIZABLE))


def crash(cluster: Cluster) -> None:
    turn_on(cluster, "n2", "segfaults")
    with cluster.backend.processes.supervised():
        cluster.client("n2").put("y", "1")
        cluster.wait(0.1)


def recovery_of(run: Run) -> RecoveryFinished:
    (ended,) = run.stored.evidence().records(RecoveryFinished)
    return ended


FAILURES = pytest.mark.parametrize(
    ("scenario", "verdict"), [(wedge, "OUTAGE"), (read_a_lost_write, "INVALID"), (crash, "CRASH")]
)


@FAILURES
def test_a_failure_is_explained_once_while_its_test_runs(scenario: Scenario, verdict: str, tmp_path: Path) -> None:
    announced = []

    def announce(folder: Path, evidence: Evidence, found: CheckResult) -> None:
        announced.append((evidence.end_s - (found.at_s or 0), early_brief(folder, evidence, found)))

    run_with(scenario, tmp_path, announce=announce)
    ((delay_s, text),) = announced
    assert delay_s < 1.5
    assert text.startswith(verdict)


def test_the_explanation_of_a_failure_shows_the_probes(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        wedge(cluster)
        cluster.client("n1").get("x", consistent=True)

    texts = []
    run_with(scenario, tmp_path, announce=lambda *failure: texts.append(early_brief(*failure)))
    assert "bench saw no progress, and sent" in texts[0]


def test_an_outage_of_reads_and_then_of_writes_is_announced_once(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        for node in cluster.nodes:
            turn_on(cluster, node, "wedged")
        cluster.client("n1").call(Get("x", Freshness.LINEARIZABLE))
        cluster.wait(0.8 * DEADLINE_S)
        keep_writing(cluster)

    names = []
    run_with(scenario, tmp_path, announce=lambda _, __, found: names.append(str(found.signature)))
    assert names == ["no linearizable reads"]


def test_a_failed_run_lists_no_recovery_check_that_did_not_apply(tmp_path: Path) -> None:
    text = explain(run_with(crash, tmp_path).stored, whole=True)
    assert "n1 is running" in text
    assert "only the cases of `explore`" not in text


@FAILURES
def test_a_run_stops_at_its_wanted_failure_without_a_recovery(scenario: Scenario, verdict: str, tmp_path: Path) -> None:
    run = run_with(scenario, tmp_path, is_wanted=bool)
    assert run.verdict == verdict
    assert not any(run.stored.evidence().records(RecoveryBegan))


def test_the_recovery_after_an_outage_gives_up_after_one_deadline_and_says_so(tmp_path: Path) -> None:
    run = run_with(wedge, tmp_path)
    assert recovery_of(run).outcome is RecoveryOutcome.CUT_SHORT
    assert f"gave up {DEADLINE_S} s after the heal, and may have missed lost data" in run.decisive.notes[-1]


def test_a_short_recovery_still_finds_a_lost_write(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        forget(cluster)
        wedge(cluster)
        cluster.wait(2 * DEADLINE_S)
        turn_off(cluster, "n1", "wedged")

    run = run_with(scenario, tmp_path)
    assert next(run.stored.evidence().records(RecoveryBegan)).is_short
    assert run.verdict is Verdict.INVALID


@pytest.mark.parametrize("limit", ['"any"', "60"])
def test_an_outage_that_may_be_expected_gets_the_whole_recovery(limit: str, tmp_path: Path) -> None:
    run = run_with(wedge, tmp_path, f"expected = [{{ outage = {limit} }}]")
    assert recovery_of(run).outcome is RecoveryOutcome.SERVED_AFTER_RESTART


@pytest.mark.parametrize("fields", [{"ignored": ["no writes"]}, {"is_wanted": lambda _: False}])
def test_an_outage_that_is_ignored_or_not_wanted_shortens_no_recovery(fields: dict[str, Any], tmp_path: Path) -> None:
    run = run_with(wedge, tmp_path, **fields)
    assert recovery_of(run).outcome is RecoveryOutcome.GAVE_UP_WITHOUT_RESTART


def test_a_short_recovery_is_never_valid(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        checking, "violations_so_far", lambda *_: [CheckResult("wrong", Verdict.INVALID, "a false alarm")]
    )
    assert run_with(lambda _: None, tmp_path).decisive == UNCONFIRMED
