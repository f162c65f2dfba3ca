"""A cluster without data on real processes. tests/model/test_views.py has its verdicts and rounds in virtual time."""

from pathlib import Path

import pytest
from click.testing import CliRunner

from bench.api import Cluster, Settings
from bench.backends.live.backend import LiveCluster
from bench.commands.main import cli
from bench.control.commands import Commands
from bench.core.case import Case, PlannedRound, Rounds
from bench.core.verdict import Verdict
from bench.report.terminal import explain
from bench.runs.runner import run_case
from bench.scenarios.rounds import ROUNDS
from tests.marks import long_except
from tests.members import CONTROLS, SYSTEM, run_members
from tests.runs import run_round

pytestmark = pytest.mark.usefixtures("toxiproxy", "interceptor")

WITHOUT_WRITES = [name for name, known in ROUNDS.items() if "workload" not in known.needs]


def test_views_that_converge_are_valid_and_the_status_shows_them_meanwhile(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        assert isinstance(cluster, LiveCluster)
        with cluster.network.isolated("n3"):
            cluster.wait_until_dropped("n3")
            status = cluster.wait_until(lambda: cluster.status("n1"), "n1 reports its members")
            assert "n3" not in status.members
            shown = Commands(cluster, on_down=print).status()["disagreements"]
            assert any("not list" in disagreement["words"] for disagreement in shown)
        cluster.wait_until_listed("n3")
        cluster.wait_until_converged()

    done = run_members(tmp_path, scenario)

    assert done.verdict is Verdict.VALID, explain(done.stored)
    reasons = {result.check: (result.verdict, result.reason) for result in done.results}
    assert reasons["the checks of data"][0] is Verdict.SKIPPED
    assert "agreed on its members and its leader" in reasons["service_recovers"][1]
    assert "served" not in reasons["service_recovers"][1]


@pytest.mark.parametrize("name", long_except(["dropped_node[cut]"], WITHOUT_WRITES))
@pytest.mark.timeout(300)
def test_a_round_without_writes_meets_its_precondition(name: str, tmp_path: Path) -> None:
    done = run_round(name, tmp_path, system=str(SYSTEM))

    assert done.verdict is Verdict.VALID, explain(done.stored)
    assert done.coverage.preconditions_met


@pytest.mark.long
@pytest.mark.parametrize("name", CONTROLS)
@pytest.mark.timeout(300)
def test_a_fault_that_outlasts_the_lists_finds_a_node_that_never_rejoins(name: str, tmp_path: Path) -> None:
    seeded_bug = CONTROLS[name]
    body = Rounds(rounds=(PlannedRound(name),))
    case = Case(
        system=f"{SYSTEM}@seeded_bug={seeded_bug}", workload="keys", settings=Settings(timeout_scale=0.2), body=body
    )

    done = run_case(case, runs=tmp_path, backend="live")

    assert done.verdict is Verdict.OUTAGE, explain(done.stored)
    assert "not list" in done.decisive.reason


def test_doctor_attempts_a_cluster_without_data(tmp_path: Path) -> None:
    result = CliRunner().invoke(cli, ["doctor", "--system", str(SYSTEM)], env={"BENCH_RUNS": str(tmp_path)})

    assert result.exit_code == 0, result.output
    assert "the views agree again" in result.output
