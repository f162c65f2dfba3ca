"""The built-in scenarios on real processes, as `python -m bench run` plays them.

The unit tests play every member of every family in virtual time. Here the large families are sampled; --long plays all.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from bench.core.verdict import Verdict
from bench.report.terminal import explain
from bench.runs import store
from bench.runs.checking import recheck
from bench.runs.runner import run_scenario
from bench.scenarios import SCENARIOS
from tests.marks import long_except

SAMPLE = (
    # Every pair of shape, direction and mode occurs once.
    "split_brain[leader_alone-both_ways-blackhole]",
    "split_brain[leader_alone-nothing_in-refuse]",
    "split_brain[leader_alone-nothing_out-hold]",
    "split_brain[two_halves-both_ways-refuse]",
    "split_brain[two_halves-nothing_in-hold]",
    "split_brain[two_halves-nothing_out-blackhole]",
    "split_brain[leader_with_minority-both_ways-hold]",
    "split_brain[leader_with_minority-nothing_in-blackhole]",
    "split_brain[leader_with_minority-nothing_out-refuse]",
    # The user's scenarios, and the main kinds of fault. The unit tests play the scenarios in the simulator.
    "three_nodes",
    "kill_leader",
    "faults_at_random[mixed]",
    "join_and_leave",
    "snapshot_is_installed[wiped]",
    "paused_leader_reads",
    "power_loss",
    "full_disk[leader]",
    "failed_fsync[follower]",
    "slow_disk[follower]",
    "clock_jumps",
)


@pytest.mark.usefixtures("toxiproxy")
@pytest.mark.parametrize("name", long_except(SAMPLE, SCENARIOS))
def test_a_scenario_passes_live_and_when_checked_again(name: str, tmp_path: Path) -> None:
    run = run_scenario(SCENARIOS[name], runs=tmp_path, world="live")
    if run.verdict is Verdict.SKIPPED and run.findings[0].check in SCENARIOS[name].needs:
        pytest.skip(run.findings[0].reason)
    assert run.verdict is Verdict.VALID, explain(run.stored)
    assert recheck(store.read(run.folder)).agrees
