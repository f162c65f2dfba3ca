"""The built-in scenarios and rounds on real processes, as `python -m bench run` plays them.

The unit tests play them in virtual time. This is a sample; --long plays one variant of each family.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from bench.core.verdict import Verdict
from bench.report.terminal import explain
from bench.rounds import ROUNDS
from bench.runs import store
from bench.runs.checking import recheck
from bench.runs.runner import run_scenario
from bench.runs.scenario_files import SCENARIOS
from tests.marks import long_except

ALL = SCENARIOS | {name: it for name, it in ROUNDS.items() if name != "empty_voter"}
SAMPLE = (
    # Every shape, direction and mode occurs once.
    "split_brain[leader_alone-both_ways-blackhole]",
    "split_brain[two_halves-nothing_in-hold]",
    "split_brain[leader_with_minority-nothing_out-refuse]",
    # The user's scenarios, and the main kinds of fault. The other disk faults have their controls in test_controls.py.
    "three_nodes",
    "kill_leader",
    "power_loss",
)
VARIANTS = {ALL[name].family: name for name in (*reversed(ALL), *SAMPLE)}
"""One scenario of each family: that of the sample, or else the first."""


@pytest.mark.usefixtures("toxiproxy")
@pytest.mark.parametrize("name", long_except(SAMPLE, sorted({*SAMPLE, *VARIANTS.values()})))
def test_a_scenario_passes_live_and_when_checked_again(name: str, tmp_path: Path) -> None:
    run = run_scenario(ALL[name], runs=tmp_path, world="live")
    if run.verdict is Verdict.SKIPPED and run.findings[0].check in ALL[name].needs:
        pytest.skip(run.findings[0].reason)
    assert run.verdict is Verdict.VALID, explain(run.stored)
    assert recheck(store.read(run.folder)).agrees
