"""The failed stops and the crashes of real processes reach the verdict."""

from __future__ import annotations

import math
import os
import signal
from collections.abc import Callable
from pathlib import Path

import pytest

from bench.backends.live.backend import LiveCluster
from bench.backends.live.waiting import wait_until
from bench.cluster.cluster import Cluster
from bench.report.terminal import explain
from tests.live.disks.store import graceful_stop, run_store

pytestmark = pytest.mark.usefixtures("toxiproxy", "interceptor")

EXPECTED = 'expected = [{ exit = 1, fault = "shutdown" }]'


@pytest.mark.parametrize(("status", "keys", "verdict"), [(143, "", "VALID"), (1, "", "CRASH"), (1, EXPECTED, "VALID")])
def test_a_stop_must_end_with_a_normal_status(status: int, keys: str, verdict: str, tmp_path: Path) -> None:
    run = run_store(tmp_path, graceful_stop, f"{{data}} --stop-status {status}", keys)
    assert run.verdict == verdict, explain(run.stored)
    assert any(note.endswith(EXPECTED) for note in run.decisive.advice) == (verdict == "CRASH")


def crash(cluster: Cluster) -> None:
    assert isinstance(cluster, LiveCluster)
    os.kill(cluster.backend.processes["n1"].pid or 0, signal.SIGUSR1)


def endless_wait(cluster: Cluster) -> None:
    crash(cluster)
    cluster.wait_until(lambda: False, "never", math.inf)


def failed_assertion(cluster: Cluster) -> None:
    crash(cluster)
    wait_until(lambda: not cluster.is_running("n1"), "n1 has exited")
    assert cluster.client("n1").put("a", "value").ok


@pytest.mark.parametrize("scenario", [endless_wait, failed_assertion])
def test_a_crash_heads_the_run_with_the_last_output(scenario: Callable[[Cluster], None], tmp_path: Path) -> None:
    run = run_store(tmp_path, scenario, "{data}")
    assert run.decisive.reason == f"n1 exited with status -{signal.SIGUSR1}", explain(run.stored)
    assert run.decisive.details[0].startswith("last output: ")
    assert sum(result.check == "no_node_crashes" for result in run.results) == 1


def test_an_exit_is_announced_once_and_a_kill_is_not(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        assert isinstance(cluster, LiveCluster)
        exits = cluster.backend.processes
        cluster.kill("n2")
        crash(cluster)
        (announcement,) = wait_until(lambda: list(exits.announcements()), "an announcement")
        seen.extend([announcement, *exits.announcements()])

    seen: list[str] = []
    run_store(tmp_path, scenario, "{data}", nodes=2)
    assert seen == [f"n1 exited with status -{signal.SIGUSR1}; last output: loaded 0 keys"]
