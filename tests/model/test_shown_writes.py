"""A local read in the middle of a test must reflect all writes before one that its node has shown for 10 s."""

from collections.abc import Callable
from pathlib import Path

import pytest

from bench.api import Cluster, Verdict
from bench.core.verdict import Anomaly
from bench.report.terminal import explain
from bench.runs.result import Run
from bench.workloads.key_value.requests import GetAll
from tests.model.copies import GET_ALL, LEADER, run_on_copies

Step = Callable[[Cluster], object]


def nothing(cluster: Cluster) -> None:
    """Leave the cluster alone."""


def read_and_overwrite(
    folder: Path,
    behaviour: str = "ignores_overwrite",
    *,
    first: Step = nothing,
    meanwhile: Step = nothing,
    wait_s: float = 12,
    functions: str = LEADER,
    config: str = "",
) -> Run:
    """Run a test whose last write repairs the copy, so that the final comparison finds nothing."""

    def test(cluster: Cluster) -> None:
        replica = cluster.client("n2")
        first(cluster)
        cluster.put("price", "10")
        cluster.put("price", "12")
        cluster.put("stock-1", "7")
        cluster.wait_until(lambda: replica.get("stock-1").value == "7")
        meanwhile(cluster)
        cluster.wait(wait_s)
        assert replica.get("price").ok
        cluster.put("price", "15")

    return run_on_copies(test, behaviour, folder, functions, config)


def pause_another_node(cluster: Cluster) -> None:
    cluster.pause("n3")
    cluster.wait(5)
    cluster.resume("n3")


@pytest.mark.parametrize("meanwhile", [nothing, pause_another_node])
def test_a_skipped_write_is_invalid(meanwhile: Step, tmp_path: Path) -> None:
    run = read_and_overwrite(tmp_path, meanwhile=meanwhile)
    assert run.verdict is Verdict.INVALID, explain(run.stored)
    assert run.decisive.anomaly is Anomaly.DIVERGED_REPLICAS
    assert "n2 has skipped a write: its own copy of price had '10' instead of '12'" in run.decisive.reason


@pytest.mark.parametrize("behaviour", ["correct", "lags", "applies_in_parallel"])
def test_a_correct_copy_passes(behaviour: str, tmp_path: Path) -> None:
    run = read_and_overwrite(tmp_path, behaviour)
    assert run.verdict is Verdict.VALID, explain(run.stored)


@pytest.mark.parametrize(
    ("meanwhile", "wait_s"),
    [
        pytest.param(nothing, 8, id="not settled"),
        pytest.param(pause_another_node, 8, id="recent fault"),
        pytest.param(lambda cluster: cluster.pause("n3"), 12, id="active fault"),
        pytest.param(lambda cluster: cluster.restart("n2"), 12, id="own restart"),
        pytest.param(lambda cluster: cluster.exclude_replicas("n2"), 12, id="declared replica"),
        pytest.param(lambda cluster: cluster.share_keys("price"), 12, id="shared key"),
        pytest.param(lambda cluster: cluster.share_keys("stock-1"), 12, id="shared later key"),
    ],
)
def test_an_old_value_passes_outside_the_rule(meanwhile: Step, wait_s: float, tmp_path: Path) -> None:
    run = read_and_overwrite(tmp_path, meanwhile=meanwhile, wait_s=wait_s)
    assert run.verdict is Verdict.VALID, explain(run.stored)


@pytest.mark.parametrize(("is_read_as_leader", "verdict"), [(False, Verdict.VALID), (True, Verdict.INVALID)])
def test_a_declared_role_covers_a_node_until_it_changes_roles(
    is_read_as_leader: bool, verdict: Verdict, tmp_path: Path
) -> None:
    def promote(cluster: Cluster) -> None:
        cluster.kill("n1")
        assert cluster.wait_for_leader(other_than="n1") == "n2"
        cluster.heal("n1")

    def read_and_promote(cluster: Cluster) -> None:
        cluster.wait(12)
        assert cluster.client("n2").get("price").value == "10"
        promote(cluster)

    config = 'unsupported = ["local_reads:follower"]'
    if is_read_as_leader:
        run = read_and_overwrite(tmp_path, first=promote, config=config)
    else:
        run = read_and_overwrite(tmp_path, meanwhile=read_and_promote, wait_s=0, config=config)
    assert run.verdict is verdict, explain(run.stored)


def test_a_value_that_was_written_twice_counts_from_its_earliest_write(tmp_path: Path) -> None:
    run = read_and_overwrite(tmp_path, first=lambda cluster: cluster.put("stock-1", "7"))
    assert run.verdict is Verdict.VALID, explain(run.stored)


@pytest.mark.parametrize(
    ("functions", "config"),
    [("", ""), ("", 'unsupported = ["leader"]'), (LEADER, 'unsupported = ["local_reads"]')],
)
def test_a_store_without_full_copies_stays_out(functions: str, config: str, tmp_path: Path) -> None:
    run = read_and_overwrite(tmp_path, functions=functions, config=config)
    assert run.verdict is Verdict.VALID, explain(run.stored)


def test_a_forwarded_read_says_nothing_about_a_batch_read(tmp_path: Path) -> None:
    def read_a_batch(cluster: Cluster) -> None:
        cluster.wait(12)
        assert cluster.client("n2").call(GetAll(("price",))).values == {}

    run = read_and_overwrite(tmp_path, "forwards_single_reads", meanwhile=read_a_batch, functions=LEADER + GET_ALL)
    assert run.verdict is Verdict.VALID, explain(run.stored)
