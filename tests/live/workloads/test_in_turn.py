"""Several built-in workloads in one run, on a client that keeps all their data in one table."""

from collections.abc import Callable
from pathlib import Path

import pytest

from bench.api import Cluster
from bench.core.operations import Access
from bench.core.verdict import Verdict
from bench.report.terminal import explain
from bench.runs.result import Run
from bench.workloads.key_value.requests import Put
from bench.workloads.log import Append
from bench.workloads.queue import Enqueue
from bench.workloads.transactions.checker import MicroAppend
from bench.workloads.transactions.workload import Transact
from tests.live.client_only import describe
from tests.marks import long_except
from tests.model import lists
from tests.runs import run_test

pytestmark = pytest.mark.usefixtures("toxiproxy")

FINAL_CHECKS = {
    "plain": "acknowledged_writes_survive",
    "transactions": "committed_appends_survive",
    "log": "acknowledged_entries_survive",
    "queue": "no_message_is_lost",
}
MORE_FUNCTIONS = """
import functools, threading
lock = threading.RLock()
def locked(function):
    @functools.wraps(function)
    def call(*arguments):
        with lock:
            return function(*arguments)
    return call
transact, dequeue = locked(transact), locked(dequeue)
def forget(db, name):
    db.store.lists[name].pop(min(db.store.lists[name]))
"""


def run_once(folder: Path, test: Callable[[Cluster], None], chosen: str = "", keys: str = "") -> Run:
    client = Path(lists.__file__).read_text() + MORE_FUNCTIONS
    system = describe(folder, client, f'isolation = "serializable"\n{keys}')
    return run_test(
        test, folder / "runs", system=f"{system}@workload={chosen}" if chosen else system, nodes=1, diagnose=False
    )


def test_workloads_follow_each_other_and_each_is_read_back(tmp_path: Path) -> None:
    def run_all_twice(cluster: Cluster) -> None:
        for workload in (*FINAL_CHECKS, *reversed(FINAL_CHECKS)):
            with cluster.run_clients(workload, clients=2):
                cluster.wait_for_writes(8)
            cluster.put("k1", f"after {workload}")

    run = run_once(tmp_path, run_all_twice)
    assert run.verdict is Verdict.VALID, explain(run.stored)
    valid = {result.check for result in run.results if result.verdict is Verdict.VALID}
    assert valid >= set(FINAL_CHECKS.values())


def test_puts_beside_a_log_need_not_be_linearizable_in_an_eventual_store(tmp_path: Path) -> None:
    def put(cluster: Cluster) -> None:
        assert cluster.client("n1").put("x", "1").ok

    run = run_once(tmp_path, put, "log", 'consistency = "eventual"')
    assert run.verdict is Verdict.VALID, explain(run.stored)
    checks = {result.check for result in run.results}
    assert "replicas_agree" in checks
    assert "linearizable" not in checks


@pytest.mark.parametrize("workload", long_except({"plain"}, FINAL_CHECKS))
def test_a_lost_write_of_another_workload_is_found(workload: str, tmp_path: Path) -> None:
    name, request = {
        "plain": ("x", Put("x", "1")),
        "transactions": ("x", Transact((MicroAppend("x", 1),))),
        "log": ("log", Append("1")),
        "queue": ("queue", Enqueue("1")),
    }[workload]

    def lose_a_write(cluster: Cluster) -> None:
        assert cluster.client("n1").call(request).ok
        assert cluster.client("n1").invoke("forget", name, access=Access.STALE_READ).ok

    run = run_once(tmp_path, lose_a_write, "log" if workload == "plain" else "", "timeout_scale = 0.25")
    assert (run.verdict, run.decisive.check) == (Verdict.INVALID, FINAL_CHECKS[workload]), explain(run.stored)
