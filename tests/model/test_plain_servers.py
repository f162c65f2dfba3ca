"""A server without a workload has recovered only once it has kept running for a while after its restart."""

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from bench.api import Cluster, Verdict
from bench.cluster.backend.state import Recorder
from bench.core.case import Plan
from bench.core.status import NodeStatus
from bench.core.timeline import RecoveryFinished
from bench.report.terminal import explain
from bench.runs.result import Run
from tests.model.backend import ModelBackend, in_place_of_processes
from tests.model.system import TICK_S, Design, Shape
from tests.runs import run_test

Scenario = Callable[[Cluster], Any]


class Server(ModelBackend):
    """A server that opens its port `opens_s` after a restart. With `fails`, it exits once it has run for 1 s more."""

    def __init__(self, opens_s: float, fails: bool, plan: Plan, recorder: Recorder, **options: Any) -> None:
        self._opens_s = opens_s
        self._fails = fails
        self._is_open = True
        super().__init__(Design(Shape.NO_DATA, nodes=1), plan, recorder, **options)

    def on_start(self, node: str) -> None:
        if self.processes.starts[node] > 1:
            self._is_open = False
            self.engine.after(self._opens_s, self._load, round(1 / TICK_S))

    def _load(self, remaining_ticks: int) -> None:
        self._is_open = True
        if remaining_ticks:
            self.engine.after(TICK_S, self._load, remaining_ticks - self.processes.is_running("n1"))
        elif self._fails:
            self._on_exit("n1", 1, "cannot load the data")

    def read_status(self, node: str, key: str = "") -> NodeStatus | None:
        return super().read_status(node, key) if self._is_open else None


def run_server(folder: Path, scenario: Scenario, *, fails: bool, opens_s: float = 0, keys: str = "") -> Run:
    (folder / "system.toml").write_text(f'command = "server {{client.port}}"\n{keys}')
    with in_place_of_processes(partial(Server, opens_s, fails)):
        return run_test(scenario, folder / "runs", system=str(folder), nodes=1)


def restart_and_pause(cluster: Cluster) -> None:
    cluster.restart("n1")
    cluster.pause("n1")
    cluster.wait(5)


SCENARIOS: dict[str, Scenario] = {
    "kill": lambda cluster: cluster.kill("n1"),
    "restart": lambda cluster: cluster.restart("n1"),
    "restart and pause": restart_and_pause,
}


@pytest.mark.parametrize(("fails", "verdict"), [(True, Verdict.CRASH), (False, Verdict.VALID)])
@pytest.mark.parametrize(("name", "opens_s"), [("kill", 0), ("kill", 5), ("restart", 0), ("restart and pause", 0)])
def test_an_exit_just_after_the_port_has_opened_is_a_crash(
    name: str, opens_s: float, fails: bool, verdict: Verdict, tmp_path: Path
) -> None:
    run = run_server(tmp_path, SCENARIOS[name], fails=fails, opens_s=opens_s)

    assert run.verdict is verdict, explain(run.stored)


def test_a_server_whose_exit_is_expected_must_still_return(tmp_path: Path) -> None:
    run = run_server(tmp_path, SCENARIOS["restart"], fails=True, keys="expected = [{ exit = 1 }]")

    assert run.verdict is Verdict.OUTAGE, explain(run.stored)


@pytest.mark.parametrize("restarts", [False, True])
def test_a_server_that_has_run_for_long_or_was_never_restarted_is_not_watched(restarts: bool, tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        if restarts:
            cluster.restart("n1")
            cluster.wait(5)

    (finished,) = run_server(tmp_path, scenario, fails=False).stored.evidence().records(RecoveryFinished)

    assert finished.at_s - finished.since_s < 1
