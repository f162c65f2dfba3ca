"""The built-in scenarios and rounds on real processes.

The unit tests run them in virtual time. This is a sample; --long runs one variant of each family.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from bench.api import Mode
from bench.cluster.cluster import Cluster
from bench.core.capabilities import CAPABILITIES
from bench.core.verdict import Verdict
from bench.report.terminal import explain
from bench.runs.checking import recheck
from bench.runs.result import Run
from bench.scenarios import test_basics, test_extended
from bench.scenarios.rounds import ROUNDS
from tests.marks import long_except
from tests.runs import run_round, run_test

pytestmark = pytest.mark.usefixtures("toxiproxy")

VARIANTS = {round_.family: name for name, round_ in reversed(ROUNDS.items()) if name != "empty_voter"}
"""The first round of each family."""


def assert_valid_also_when_checked_again(run: Run) -> None:
    if run.verdict is Verdict.SKIPPED and run.results[0].check in CAPABILITIES:
        pytest.skip(run.results[0].reason)
    assert run.verdict is Verdict.VALID, explain(run.stored)
    assert recheck(run.stored) == run.stored.results()


def test_the_basic_scenarios_pass(tmp_path: Path) -> None:
    def basics(cluster: Cluster) -> None:
        test_basics.test_three_nodes(cluster)
        test_basics.test_split_brain(cluster)
        test_extended.split_brain(cluster, followers=0, direction="nothing_in", mode=Mode.HOLD)
        test_extended.split_brain(cluster, followers=0, direction="nothing_out", mode=Mode.REFUSE)
        test_basics.test_kill_leader(cluster)

    assert_valid_also_when_checked_again(run_test(basics, tmp_path))


@pytest.mark.long
@pytest.mark.parametrize("scenario", [test_extended.test_older_disk, test_extended.test_lost_log])
def test_an_extended_scenario_passes(scenario: Callable[[Cluster], None], tmp_path: Path) -> None:
    assert_valid_also_when_checked_again(run_test(scenario, tmp_path))


@pytest.mark.parametrize("name", long_except(["power_loss"], sorted(VARIANTS.values())))
def test_a_round_passes(name: str, tmp_path: Path) -> None:
    # In figure_8, a leader is cut off as it wins. A short lease would end between two polls of its status.
    profile = "default" if name == "figure_8" else "low-latency"
    assert_valid_also_when_checked_again(run_round(name, tmp_path, profile=profile))
