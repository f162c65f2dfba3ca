"""The body of a pytest test as a round."""

from pathlib import Path

import pytest

from bench.api import Cluster, Verdict, fault_round
from bench.core.analysis.periods import round_of
from bench.core.case import Case, PlannedRound, Rounds
from bench.core.verdict import Visibility
from bench.runs.result import Run
from bench.runs.runner import run_case
from faults.errors import UserError
from tests.forked import run_pytest
from tests.runs import ROUND_SETTINGS

pytestmark = pytest.mark.usefixtures("light_load")

TESTS = """
import pytest
from bench.api import Pause, fault_round

@fault_round
def test_a_write_survives_a_partition(cluster):
    old = cluster.put("price", "10")
    with cluster.network.isolated(old):
        cluster.client(old).put("lost", "11")
        cluster.put("price", "12", among=cluster.others(old))
    assert cluster.read_newest("price") == "12"

@fault_round
def test_wrong_claim(cluster):
    cluster.put("price", "10")
    assert cluster.read_newest("price") == "11", "the price is not 11"

@fault_round
def test_one_fault_misses(cluster):
    node = cluster.kill("follower")
    cluster.begin(Pause(node))
    cluster.put("price", "10")

@fault_round
def test_recovers_and_leaves_clients(cluster):
    cluster.kill("follower")
    cluster.recover()
    cluster.wait_for_writes()
    cluster.start_clients("register")

@fault_round
def test_raises_nothing(cluster):
    with pytest.raises(KeyError):
        cluster.put("price", "10")

@fault_round
def test_cleanup_fails_too(cluster):
    node = cluster.kill("follower")
    try:
        assert cluster.is_running(node), "it is down"
    finally:
        cluster.resume(node)

@fault_round
def test_misspelt_node(cluster):
    cluster.kill("n9")

@fault_round
def test_needs_a_wall_clock(cluster):
    with cluster.clock_offset("n2", hours=1):
        cluster.put("price", "10")
"""


def run_once(folder: Path, *names: str, seeded_bug: str | None = None) -> Run:
    file = folder / "test_partition.py"
    file.write_text(TESTS)
    rounds = tuple(PlannedRound(name, seed) for seed, name in enumerate(names))
    case = Case(
        seeded_bug=seeded_bug,
        workload="plain",
        settings=ROUND_SETTINGS.with_profile("low-latency"),
        body=Rounds(rounds=rounds),
    )
    return run_case(case, runs=folder / "runs", backend="simulated", visibility=Visibility.BLACK_BOX, round_file=file)


def test_a_test_meets_its_precondition_each_time_among_other_rounds(tmp_path: Path) -> None:
    run = run_once(tmp_path, "test_a_write_survives_a_partition", "power_loss", "test_a_write_survives_a_partition")
    assert run.verdict is Verdict.VALID, run.decisive.reason
    assert [result.unmet_precondition for result in run.coverage.results] == ["", "", ""]


def test_it_finds_a_bug(tmp_path: Path) -> None:
    assert (
        run_once(tmp_path, "test_a_write_survives_a_partition", seeded_bug="ack_on_append").verdict is Verdict.INVALID
    )


def test_its_failed_assertion_fails_the_run_and_names_the_round(tmp_path: Path) -> None:
    run = run_once(tmp_path, "power_loss", "test_wrong_claim", "power_loss")
    assert run.verdict is Verdict.FAILED
    assert "the price is not 11" in run.decisive.reason
    assert [ended.round.name for ended in run.coverage.rounds] == ["power_loss", "test_wrong_claim"]
    assert round_of(run.decisive, run.coverage.rounds) == run.coverage.rounds[-1]


@pytest.mark.parametrize(
    ("name", "verdict", "words"),
    [
        ("test_cleanup_fails_too", Verdict.FAILED, "it is down"),
        ("test_raises_nothing", Verdict.FAILED, "DID NOT RAISE"),
        ("test_misspelt_node", Verdict.ERROR, "no node n9"),
    ],
)
def test_its_error_is_the_only_complaint(name: str, verdict: Verdict, words: str, tmp_path: Path) -> None:
    run = run_once(tmp_path, "power_loss", name, "power_loss")
    (result,) = (result for result in run.results if result.verdict.exit_status)
    assert result.verdict is verdict
    assert words in result.reason


def test_each_of_its_faults_must_hit(tmp_path: Path) -> None:
    (result,) = run_once(tmp_path, "test_one_fault_misses").coverage.results
    assert result.unmet_precondition.startswith("its pause fault had no effect")


def test_the_next_round_has_the_load_again_after_a_recovery(tmp_path: Path) -> None:
    run = run_once(tmp_path, "test_recovers_and_leaves_clients", "power_loss")
    assert run.verdict is Verdict.VALID, run.decisive.reason
    assert [ended.missed for ended in run.coverage.rounds] == ["", ""]


def test_the_function_stays_a_pytest_test(tmp_path: Path) -> None:
    (tmp_path / "test_partition.py").write_text(TESTS)
    done = run_pytest(tmp_path, "--cluster-backend=simulated", "-k", "survives or wrong")
    assert "1 failed, 1 passed" in done.stdout


def test_a_body_that_a_call_would_not_run_is_refused() -> None:
    async def test_later(cluster: Cluster) -> None: ...

    with pytest.raises(UserError, match="runs none of its body"):
        fault_round(test_later)  # type: ignore[type-var]


def test_another_fixture_is_refused_by_name() -> None:
    def test_with_a_folder(cluster: Cluster, tmp_path: Path) -> None: ...

    with pytest.raises(UserError, match="cannot be a round: no value is provided for tmp_path"):
        fault_round(test_with_a_folder)
