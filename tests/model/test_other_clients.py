"""The verdicts after requests that the history lacks. tests/live/results/test_other_clients.py tests the real relay."""

from pathlib import Path

import pytest

from bench.api import Cluster, Verdict
from bench.report.terminal import explain
from tests.model import lists
from tests.model.toy import ToyBackend
from tests.register import Scenario, run_register

pytestmark = pytest.mark.usefixtures("toy")


def send(cluster: Cluster, method: str, path: str, body: str = "", status: int = 200) -> None:
    """Pass a request and its response through the bench's decoder. The node takes PURGE as a deletion."""
    backend = cluster.backend
    assert isinstance(backend, ToyBackend)
    connection = backend.connect_other_client("n1")
    cluster.wait(0.1)
    connection.on_request(f"{method} {path} HTTP/1.1\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
    key = path.removeprefix("/")
    if method == "PURGE":
        del backend.store.lists[key]
    elif method == "PUT" and status == 200:
        lists.put(lists.Replica(backend.store, set()), key, body)
    connection.on_response(f"HTTP/1.1 {status} -\r\n\r\n".encode())
    cluster.wait(0.1)


def deletes_in_a_way_that_the_bench_cannot_decode(cluster: Cluster) -> None:
    send(cluster, "PURGE", "/x")


def declares_the_key_of_that_deletion(cluster: Cluster) -> None:
    cluster.share_keys("x")
    deletes_in_a_way_that_the_bench_cannot_decode(cluster)


def records_a_function_that_no_check_knows(cluster: Cluster) -> None:
    with cluster.record("pay", "x", node="n1"):
        send(cluster, "PUT", "/x", "paid")
        assert cluster.read_newest("x") == "paid"


def records_a_write_that_is_lost_and_then_goes_on(cluster: Cluster) -> None:
    with cluster.record("put", "x", "paid", node="n1"):
        send(cluster, "PUT", "/x", "a request that the node rejects", status=400)
    send(cluster, "GET", "/x")
    send(cluster, "PUT", "/own", "paid")


@pytest.mark.parametrize(
    ("application", "verdict"),
    [
        (deletes_in_a_way_that_the_bench_cannot_decode, Verdict.ERROR),
        (declares_the_key_of_that_deletion, Verdict.VALID),
        (records_a_function_that_no_check_knows, Verdict.VALID),
        (records_a_write_that_is_lost_and_then_goes_on, Verdict.INVALID),
    ],
)
def test_the_verdict(application: Scenario, verdict: Verdict, tmp_path: Path) -> None:
    run = run_register(tmp_path, application)

    assert run.verdict is verdict, explain(run.stored)
    assert ("cluster.share_keys(" in run.decisive.reason) == (verdict is Verdict.ERROR)
    rests_on_block = any("relies on 1 `record` block" in note for note in run.decisive.notes)
    assert rests_on_block == (verdict is Verdict.INVALID)
