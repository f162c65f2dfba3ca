"""Every workload against every kind of broken node.

The node breaks only at the recovery phase's restart of all nodes.
"""

import shutil
from pathlib import Path

import pytest

from bench.core.case import Case, PlannedRound, Rounds, Settings
from bench.core.verdict import Verdict
from bench.report.terminal import explain
from bench.runs.result import Run
from bench.runs.runner import run_case
from bench.verdicts.checklist import CheckState, RecoveryCheck, recovery_checks
from tests.model import lists
from tests.model.toy import modelled

MODES = ("dead", "evicted", "read_only", "partly_unreadable", "empty", "forgets")
VERDICTS = {
    # In the order of MODES.
    "keys": ("CRASH", "OUTAGE", "OUTAGE", "OUTAGE", "INVALID", "INVALID"),
    "eventual": ("CRASH", "OUTAGE", "OUTAGE", "OUTAGE", "OUTAGE", "INVALID"),
    "log": ("CRASH", "OUTAGE", "OUTAGE", "OUTAGE", "OUTAGE", "INVALID"),
    "queue": ("CRASH", "OUTAGE", "OUTAGE", "OUTAGE", "OUTAGE", "INVALID"),
    "transactions": ("CRASH", "OUTAGE", "OUTAGE", "OUTAGE", "OUTAGE", "INVALID"),
}
ROUND = '''
from bench.api import Pause, fault_round

@fault_round(needs=["pause"])
def harmless(cluster, context):
    """Pause n2 for a moment."""
    cluster.begin(Pause("n2"))
    cluster.wait(0.1)
'''


@pytest.fixture(autouse=True)
def light_load(monkeypatch: pytest.MonkeyPatch) -> None:
    """The bugs show only in the recovery phase, which reads back every key of the load."""
    monkeypatch.setattr("bench.cluster.round_engine.load.WRITES_PER_S", 10)
    monkeypatch.setattr("bench.cluster.round_engine.load.READS_PER_S", 10)


def run_once(workload: str, mode: str, folder: Path) -> Run:
    shutil.copy(lists.__file__, folder)
    (folder / "rounds.py").write_text(ROUND)
    (folder / "system.toml").write_text(f"""
        command = "model {{client}} {{peer}}"
        client = "lists.py"
        consistency = "{"eventual" if workload == "eventual" else "linearizable"}"
        isolation = "serializable"
        status = {{ path = "/", leader = "leader", members = "members" }}
    """)
    settings = Settings(outage_after_s=5, timeout_scale=0.3)
    case = Case(
        system=str(folder), workload=workload, settings=settings, body=Rounds(rounds=(PlannedRound("harmless"),))
    )
    with modelled(n3_restarts_as=mode):
        return run_case(case, runs=folder / "runs", backend="live", round_file=folder / "rounds.py")


@pytest.mark.parametrize(
    ("workload", "mode", "verdict"),
    [(workload, *cell) for workload, row in VERDICTS.items() for cell in zip(MODES, row, strict=True)],
)
def test_a_broken_node_is_found(workload: str, mode: str, verdict: str, tmp_path: Path) -> None:
    run = run_once(workload, mode, tmp_path)

    assert run.verdict == verdict, explain(run.stored)
    assert mode == "forgets" or "n3" in run.decisive.reason, explain(run.stored)


@pytest.mark.parametrize("workload", VERDICTS)
def test_the_correct_store_meets_every_recovery_check(workload: str, tmp_path: Path) -> None:
    run = run_once(workload, "", tmp_path)

    assert run.verdict is Verdict.VALID, explain(run.stored)
    # This store has no local read.
    rows = [row for row in recovery_checks(run.stored.evidence()) if row.check is not RecoveryCheck.COPY]
    assert {row.state for row in rows} == {CheckState.MET}, explain(run.stored)


@pytest.mark.parametrize("workload", ["eventual", "queue"])
def test_data_that_returns_soon_after_the_deadline_is_an_outage_and_no_loss(workload: str, tmp_path: Path) -> None:
    run = run_once(workload, "loads_late", tmp_path)

    assert run.verdict is Verdict.OUTAGE, explain(run.stored)
