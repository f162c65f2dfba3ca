"""A lapse excuses a scenario's timeout only on a node that the wait needed."""

from __future__ import annotations

from pathlib import Path

import pytest

from bench.cluster import Cluster
from bench.core.timeline import NeedsOperator
from bench.runs.runner import run_scenario
from bench.scenarios import Scenario


@pytest.mark.parametrize(
    ("stalled", "needed", "killed", "verdict"),
    [
        pytest.param([1], [2], [], "INVALID", id="another follower"),
        pytest.param([1], [1], [], "UNKNOWN", id="the awaited node"),
        pytest.param([0], [2], [], "UNKNOWN", id="the leader"),
        pytest.param([1, 2], [], [], "UNKNOWN", id="two followers"),
        pytest.param([1], [], [2], "UNKNOWN", id="the last follower"),
        pytest.param([1], None, [], "UNKNOWN", id="the wait names no nodes"),
    ],
)
def test_only_a_needed_node_excuses_a_timeout(
    stalled: list[int], needed: list[int] | None, killed: list[int], verdict: str, tmp_path: Path
) -> None:
    def play(cluster: Cluster) -> None:
        nodes = sorted(cluster.nodes, key=cluster.wait_for_leader().__ne__)
        for number in killed:
            cluster.kill(nodes[number])
        for number in stalled:
            cluster.backend.record(NeedsOperator(cluster.now_s, nodes[number], "call an operator"))
        names = None if needed is None else [nodes[number] for number in needed]
        cluster.wait_until(lambda: False, "never", 1, nodes=names)

    scenario = Scenario(name="wait", family="wait", description="", play=play, nodes=3)
    assert run_scenario(scenario, runs=tmp_path, world="simulated").verdict == verdict
