"""The requests of an application's own client are never held against the system."""

from collections.abc import Callable
from pathlib import Path

import pytest
import requests

from bench.api import Access, Cluster, Verdict
from bench.report.terminal import explain
from tests.runs import run_test

pytestmark = pytest.mark.usefixtures("toxiproxy")


def url(cluster: Cluster, *, recorded: bool = False) -> str:
    return f"http://{cluster.client_address('n1', recorded=recorded)}/kv/order"


def deletes(cluster: Cluster) -> None:
    requests.delete(url(cluster), timeout=10)


def records_its_requests(cluster: Cluster) -> None:
    with cluster.record("put", "order", "paid", node="n1"):
        requests.put(url(cluster), json={"value": "paid"}, timeout=10)
    with cluster.record("get", "order", node="n1", access=Access.LINEARIZABLE_READ) as read:
        read.result = requests.get(url(cluster), timeout=10).json()["value"]
    with cluster.record("delete", "order", node="n1"):
        requests.delete(url(cluster), timeout=10)


def vouches_for_a_write_that_it_does_not_record(cluster: Cluster) -> None:
    requests.put(url(cluster, recorded=True), json={"value": "paid"}, timeout=10)


@pytest.mark.parametrize(
    ("application", "verdict"),
    [
        (deletes, Verdict.ERROR),
        (records_its_requests, Verdict.VALID),
        (vouches_for_a_write_that_it_does_not_record, Verdict.INVALID),
    ],
)
def test_the_verdict(application: Callable[[Cluster], None], verdict: Verdict, tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        cluster.put("order", "new")
        application(cluster)

    run = run_test(scenario, tmp_path, nodes=1)
    assert run.verdict is verdict, explain(run.stored)
    assert "`record` block" not in " ".join(run.decisive.notes)
