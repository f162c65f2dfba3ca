"""Runs of the toy cluster without data, on real processes or on the model."""

from collections.abc import Callable
from pathlib import Path

from bench.api import Cluster, Settings
from bench.runs.result import Run
from tests.live.clusters import TOYS
from tests.runs import run_test

SYSTEM = TOYS / "members.toml"
CONTROLS = {
    **{f"dropped_node[{fault}]": "no_rejoin" for fault in ("cut", "pause", "kill")},
    "long_partition": "no_rejoin",
    "restart_in_partition": "no_rejoin",
    "start_in_partition": "joins_once",
}
"""The seeded bug of the toy that each round finds."""


def run_members(
    folder: Path, scenario: Callable[[Cluster], None], seeded_bug: str = "none", timeout_scale: float = 1
) -> Run:
    settings = Settings(timeout_scale=timeout_scale)
    return run_test(scenario, folder, system=f"{SYSTEM}@seeded_bug={seeded_bug}", settings=settings)


def isolate_n3(cluster: Cluster) -> None:
    with cluster.network.isolated("n3"):
        cluster.wait_until_dropped("n3")
        cluster.wait_until(lambda: (status := cluster.status("n3")) and status.members == ("n3",), "n3 is alone")
