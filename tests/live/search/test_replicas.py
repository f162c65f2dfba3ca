"""Controls for the comparison of replicas, on a store whose linearizable reads hide the damage of one copy."""

from pathlib import Path

import pytest

from bench.core.case import Case, PlannedRound, Rounds
from bench.core.verdict import Verdict
from bench.report.terminal import explain
from bench.runs.runner import Run, run_case
from tests.live.clusters import TOYS

pytestmark = pytest.mark.usefixtures("toxiproxy", "interceptor")

ROUND = '''
from bench.api import fault_round

@fault_round(needs=["crash"])
def restart_and_write(cluster, context):
    """Restart a node, which retires keys, and then write enough to make those old."""
    cluster.kill("n1")
    cluster.restart("n1")
    with context.load.flooded(4):
        cluster.wait_for_writes(200)
    context.observe("the cluster serves")
'''


def play(bug: str, folder: Path) -> Run:
    file = folder / "rounds.py"
    file.write_text(ROUND)
    rounds = tuple(PlannedRound("restart_and_write", seed) for seed in range(3))
    case = Case(system=f"{TOYS / 'copies.toml'}@bug={bug}", workload="keys", body=Rounds(nodes=3, rounds=rounds))
    return run_case(case, runs=folder / "runs", world="live", round_file=file)


def test_correct_copies_pass(tmp_path: Path) -> None:
    run = play("none", tmp_path)
    assert run.verdict is Verdict.VALID, explain(run.stored)


@pytest.mark.parametrize("bug", ["skips_writes", "drops_old_keys"])
def test_a_damaged_copy_is_invalid(bug: str, tmp_path: Path) -> None:
    run = play(bug, tmp_path)
    assert run.verdict is Verdict.INVALID, explain(run.stored)
    assert "n2" in run.decisive.reason
