"""A cluster without data: views that stay split are an OUTAGE, and views that converge are VALID."""

from collections.abc import Callable
from pathlib import Path

import pytest

from bench.api import Cluster, Verdict
from bench.report.terminal import explain
from tests.members import CONTROLS, SYSTEM, isolate_n3, run_members
from tests.model.system import Bug, System
from tests.model.toy import modelled
from tests.register import turn_on
from tests.runs import run_round


def let_n3_lead_for_good(cluster: Cluster) -> None:
    isolate_n3(cluster)
    turn_on(cluster, "n3", "usurps")


@pytest.mark.parametrize(
    ("bug", "scenario", "words"),
    [
        (Bug.NEVER_REJOINS, isolate_n3, "not list n3"),
        (None, let_n3_lead_for_good, "n1 and n2 name n1 as the leader, but n3 names n3"),
    ],
)
def test_views_that_stay_split_are_an_outage(
    bug: Bug | None, scenario: Callable[[Cluster], None], words: str, tmp_path: Path
) -> None:
    with modelled(bug):
        run = run_members(tmp_path, scenario, timeout_scale=0.05)

    assert run.verdict is Verdict.OUTAGE, explain(run.stored)
    assert words in run.decisive.reason
    assert str(run.decisive.signature) == "split views after cut"


@pytest.mark.usefixtures("toy")
def test_a_leader_that_keeps_changing_is_an_outage_although_all_agree(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def scenario(cluster: Cluster) -> None:
        isolate_n3(cluster)
        nodes = cluster.nodes
        monkeypatch.setattr(System, "view", lambda *_: (nodes[int(cluster.now_s + 0.01) % 3], nodes))

    run = run_members(tmp_path, scenario, timeout_scale=0.05)

    assert "kept no leader" in run.decisive.reason, explain(run.stored)
    assert str(run.decisive.signature).startswith("split views")


@pytest.mark.usefixtures("toy")
@pytest.mark.parametrize("name", CONTROLS)
def test_a_round_without_writes_meets_its_precondition(name: str, tmp_path: Path) -> None:
    run = run_round(name, tmp_path, system=str(SYSTEM))

    assert run.verdict is Verdict.VALID, explain(run.stored)
    assert run.coverage.preconditions_met
