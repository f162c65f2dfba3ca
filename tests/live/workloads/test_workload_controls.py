"""Controls on real processes: the queue, log and eventual workloads find a bug in a toy, and pass its twin."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from bench.api import Cluster
from bench.core.verdict import Verdict
from bench.core.workload import Rate
from bench.report.terminal import explain
from bench.runs.result import Run
from bench.workloads.log import Append
from bench.workloads.queue import Enqueue, Take
from tests.live.client_only import describe
from tests.live.clusters import TOYS
from tests.marks import long_except
from tests.model import lists
from tests.runs import run_test

pytestmark = pytest.mark.usefixtures("toxiproxy")


def hold_a_message(cluster: Cluster) -> None:
    assert cluster.client("n1").call(Enqueue("unlucky")).ok
    assert cluster.client("n1").call(Take()).value == "unlucky"
    with cluster.run_clients():
        cluster.wait_for_writes(30)
    assert cluster.client("n1").call(Enqueue("last")).ok


def lose_a_response(cluster: Cluster) -> None:
    assert not cluster.client("n1").call(Append("unlucky")).ok
    with cluster.run_clients():
        cluster.wait_for_writes(30)


def replace_keys(cluster: Cluster) -> None:
    with cluster.run_clients(rate=Rate(0.03)):
        cluster.wait_until(lambda: sum(op.request.function == "delete" for op in cluster.history) > 9, "deletions")


EXECUTIONS = {"queue": hold_a_message, "log": lose_a_response, "eventual": replace_keys}
CONTROLS = {
    "unconfirmed_message_is_dropped": ("queue", "'unlucky' was delivered and not confirmed"),
    "timed_out_append_twice": ("log", "read 'unlucky' at position 2"),
    "older_write_wins": ("eventual", "the older write won"),
    "deleted_key_returns": ("eventual", "acknowledged delete"),
}


def run_once(workload: str, bug: str, folder: Path) -> Run:
    shutil.copy(TOYS / "broker.py", folder)
    (folder / "system.toml").write_text(f"""
        command = "{{python}} -S broker.py {{client}} '{folder}/shared.db' {bug}"
        client = "broker.py"
        consistency = "{"eventual" if workload == "eventual" else "linearizable"}"
        delivery = "exactly-once"
        timeout_scale = {1 if bug == "none" or workload == "log" else 0.25}  # A loss shows only after all waits.
    """)
    return run_test(EXECUTIONS[workload], folder / "runs", system=f"{folder}@workload={workload}", nodes=2)


@pytest.mark.parametrize("bug", long_except({"timed_out_append_twice"}, CONTROLS))
def test_the_bug_is_found(bug: str, tmp_path: Path) -> None:
    workload, text = CONTROLS[bug]
    run = run_once(workload, bug, tmp_path)
    assert run.verdict == Verdict.INVALID, explain(run.stored)
    assert text in run.decisive.reason


@pytest.mark.parametrize("workload", long_except({"queue", "log"}, EXECUTIONS))
def test_an_own_scenario_on_the_correct_toy_is_valid(workload: str, tmp_path: Path) -> None:
    run = run_once(workload, "none", tmp_path)
    assert run.verdict is Verdict.VALID, explain(run.stored)
    assert "linearizable" not in run.stored.manifest.checks


@pytest.mark.parametrize(
    ("workload", "keys"), [("transactions", 'isolation = "serializable"'), ("eventual", 'consistency = "eventual"')]
)
def test_the_client_file_of_the_model_is_valid_on_a_live_cluster(workload: str, keys: str, tmp_path: Path) -> None:
    def write(cluster: Cluster) -> None:
        with cluster.run_clients(clients=1):
            cluster.wait_for_writes(5)

    system = describe(tmp_path, Path(lists.__file__).read_text(), keys)
    run = run_test(write, tmp_path / "runs", system=f"{system}@workload={workload}", nodes=1)
    assert run.verdict is Verdict.VALID, explain(run.stored)
