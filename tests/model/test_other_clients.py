"""The one rule for clients whose requests the history lacks: the bench checks the keys that it wrote."""

from pathlib import Path

import pytest

from bench.api import Cluster, Verdict
from bench.report.terminal import explain
from tests.model import lists
from tests.model.toy import ToyBackend
from tests.register import Scenario, run_register

pytestmark = pytest.mark.usefixtures("toy")


def change(cluster: Cluster, key: str) -> None:
    """Overwrite the key behind the bench's back, as another client or a bug would."""
    assert isinstance(cluster.backend, ToyBackend)
    cluster.wait(0.1)
    lists.put(lists.Replica(cluster.backend.store, set()), key, "paid")
    cluster.wait(0.1)


def has_no_other_client(cluster: Cluster) -> None:
    change(cluster, "x")


def changes_a_named_key(cluster: Cluster) -> None:
    cluster.client_address("n1")
    change(cluster, "x")


def declares_that_key(cluster: Cluster) -> None:
    cluster.share_keys("x")
    changes_a_named_key(cluster)


def declares_another_key(cluster: Cluster) -> None:
    cluster.share_keys("y")
    changes_a_named_key(cluster)


def declares_that_it_changes_no_key(cluster: Cluster) -> None:
    cluster.share_keys()
    changes_a_named_key(cluster)


def changes_its_own_key(cluster: Cluster) -> None:
    cluster.client_address("n1")
    change(cluster, "own")
    assert cluster.read_newest("own") == "paid"


def loses_a_generated_key_too(cluster: Cluster) -> None:
    changes_a_named_key(cluster)
    with cluster.run_clients(clients=1):
        cluster.wait_for_writes(3)
    change(cluster, cluster.history.writes[-1].request.objects[0])


def records_a_function_that_no_check_knows(cluster: Cluster) -> None:
    with cluster.record("pay", "x", node="n1"):
        changes_a_named_key(cluster)
        assert cluster.read_newest("x") == "paid"


def records_a_write_that_is_lost(cluster: Cluster) -> None:
    cluster.client_address("n1", recorded=True)
    cluster.wait(0.1)
    with cluster.record("put", "x", "paid", node="n1"):
        cluster.wait(0.1)


@pytest.mark.parametrize(
    ("application", "verdict"),
    [
        (has_no_other_client, Verdict.INVALID),
        (changes_a_named_key, Verdict.ERROR),
        (declares_that_key, Verdict.VALID),
        (declares_another_key, Verdict.ERROR),
        (declares_that_it_changes_no_key, Verdict.INVALID),
        (changes_its_own_key, Verdict.VALID),
        (loses_a_generated_key_too, Verdict.INVALID),
        (records_a_function_that_no_check_knows, Verdict.VALID),
        (records_a_write_that_is_lost, Verdict.INVALID),
    ],
)
def test_the_verdict(application: Scenario, verdict: Verdict, tmp_path: Path) -> None:
    run = run_register(tmp_path, application)

    assert run.verdict is verdict, explain(run.stored)
    assert ("cluster.share_keys('x')" in run.decisive.reason) == (verdict is Verdict.ERROR)
    rests_on_block = any("relies on 1 `record` block" in note for note in run.decisive.notes)
    assert rests_on_block == (application is records_a_write_that_is_lost)


def test_the_bench_does_not_read_a_shared_key(tmp_path: Path) -> None:
    history = run_register(tmp_path, declares_that_key).stored.evidence().history

    assert {op.request.function for op in history if "x" in op.request.objects} == {"put"}
