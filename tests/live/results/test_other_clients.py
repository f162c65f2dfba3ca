"""The requests of an application's own client are never held against the system."""

import contextlib
from collections.abc import Callable
from http.client import HTTPConnection
from pathlib import Path

import pytest
import requests

from bench.api import Access, Cluster, Verdict
from bench.report.terminal import explain
from tests.runs import run_test

pytestmark = pytest.mark.usefixtures("toxiproxy")


def url(cluster: Cluster, *, recorded: bool = False) -> str:
    return f"http://{cluster.client_address('n1', recorded=recorded)}/kv/order"


def writes(cluster: Cluster) -> None:
    requests.put(url(cluster), json={"value": "paid"}, timeout=10)
    assert cluster.read_newest("order") == "paid"


def deletes(cluster: Cluster) -> None:
    requests.delete(url(cluster), timeout=10)


def deletes_in_a_way_that_the_bench_cannot_decode(cluster: Cluster) -> None:
    with contextlib.closing(HTTPConnection(*cluster.client_address("n1"), timeout=10)) as connection:
        connection.request("DELETE", "/%6Bv/order")
        assert connection.getresponse().status == 200


def declares_the_key_of_that_deletion(cluster: Cluster) -> None:
    cluster.share_keys("order")
    deletes_in_a_way_that_the_bench_cannot_decode(cluster)


def records_a_function_that_no_check_knows(cluster: Cluster) -> None:
    with cluster.record("pay", "order", node="n1"):
        writes(cluster)


def writes_its_own_key(cluster: Cluster) -> None:
    requests.put(f"{url(cluster)}-2", json={"value": "paid"}, timeout=10)


def records_its_requests(cluster: Cluster) -> None:
    with cluster.record("put", "order", "paid", node="n1"):
        requests.put(url(cluster), json={"value": "paid"}, timeout=10)
    with cluster.record("get", "order", node="n1", access=Access.FRESH_READ) as read:
        read.result = requests.get(url(cluster), timeout=10).json()["value"]
    with cluster.record("delete", "order", node="n1"):
        requests.delete(url(cluster), timeout=10)


def records_a_write_that_is_lost_and_then_goes_on(cluster: Cluster) -> None:
    with cluster.record("put", "order", "paid", node="n1"):
        requests.put(url(cluster), data="a request that the node rejects", timeout=10)
    requests.get(url(cluster), timeout=10)
    writes_its_own_key(cluster)


def vouches_for_a_write_that_it_does_not_record(cluster: Cluster) -> None:
    requests.put(url(cluster, recorded=True), json={"value": "paid"}, timeout=10)


@pytest.mark.parametrize(
    ("application", "verdict"),
    [
        (deletes, Verdict.VALID),
        (deletes_in_a_way_that_the_bench_cannot_decode, Verdict.ERROR),
        (declares_the_key_of_that_deletion, Verdict.VALID),
        (records_a_function_that_no_check_knows, Verdict.VALID),
        (records_its_requests, Verdict.VALID),
        (records_a_write_that_is_lost_and_then_goes_on, Verdict.INVALID),
        (vouches_for_a_write_that_it_does_not_record, Verdict.INVALID),
    ],
)
def test_the_verdict(application: Callable[[Cluster], None], verdict: Verdict, tmp_path: Path) -> None:
    def play(cluster: Cluster) -> None:
        cluster.put("order", "new")
        application(cluster)

    run = run_test(play, tmp_path, nodes=1)
    assert run.verdict is verdict, explain(run.stored)
    assert ("cluster.share_keys(" in run.decisive.reason) == (verdict is Verdict.ERROR)
    rests_on_block = any("rests on 1 `record` block" in note for note in run.decisive.notes)
    assert rests_on_block == (application is records_a_write_that_is_lost_and_then_goes_on)
