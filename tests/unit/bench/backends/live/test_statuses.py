"""The recording of statuses and digests."""

from __future__ import annotations

import pytest

from bench.backends.live.statuses import StatusLog
from bench.backends.simulated.backend import SimulatedCluster
from bench.core.timeline import StateDigest, Status, select
from tests.plans import plan


def status(at_s: float, node: str = "n1", role: str = "Leader", term: int = 2, digest: str = "") -> Status:
    return Status(at_s, node, at_s, role, term, applied_index=int(at_s), digest=digest)


@pytest.mark.parametrize(
    ("later", "incarnation", "recorded_s"),
    [
        pytest.param([status(2)], 0, [1], id="the same"),
        pytest.param([status(2)], 1, [1, 2], id="restarted"),
        pytest.param([status(2, term=1)], 0, [1, 2], id="another term"),
        pytest.param([status(2, digest="a"), status(3, digest="a")], 0, [1, 2, 3], id="a digest at another index"),
        pytest.param([status(2, "n2", "Follower"), status(3)], 0, [1, 2], id="a follower in between"),
        pytest.param([status(2, "n2"), status(3)], 0, [1, 2, 3], id="another leader in between"),
    ],
)
def test_a_status_is_recorded_if_it_adds_evidence(later: list[Status], incarnation: int, recorded_s: list[int]) -> None:
    backend = SimulatedCluster(plan(2)).backend
    log = StatusLog(backend.timeline, lambda *_: None)
    log.record(status(1), 0)
    for each in later:
        log.record(each, incarnation)
    assert [status.at_s for status in select(backend.timeline, Status)] == recorded_s


def test_digests_are_taken_once_at_an_index_that_all_nodes_have_applied() -> None:
    with SimulatedCluster(plan(3, seed=1)) as cluster:
        cluster.wait_until_converged()
        lagging = cluster.status("n3")
        assert lagging is not None
        log = StatusLog(cluster.backend.timeline, lambda node, _: None if node == "n2" else "a")
        with cluster.network.isolated("n3"):
            cluster.put("k", "kept")
            for at_once, rounds in (False, 1), (False, 1), (True, 2):
                log.poll(cluster.backend, cluster.nodes, at_once=at_once)
                digests = [(record.node, record.index) for record in select(cluster.timeline, StateDigest)]
                assert digests == [("n1", lagging.applied_index), ("n3", lagging.applied_index)] * rounds
