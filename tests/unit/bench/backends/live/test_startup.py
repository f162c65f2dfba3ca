"""The waits at the first start."""

from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest

from bench.backends.live.startup import LiveDeferredStart, await_formed
from bench.backends.simulated.backend import SimulatedCluster
from bench.core.errors import WaitTimeoutError
from tests.plans import plan


def form_cluster(cluster: SimulatedCluster, reasons: Iterator[str]) -> None:
    system = Mock(why_misconfigured=Mock(return_value=""))
    await_formed(cluster.backend, system, reasons, {}, Path("log"))


def test_a_cluster_that_never_forms_gives_its_last_reason() -> None:
    with SimulatedCluster(plan(1)) as cluster:
        form_cluster(cluster, iter(["no leader yet"]))
        with pytest.raises(WaitTimeoutError, match="not ready after 60 s: no leader; see log"):
            form_cluster(cluster, iter(lambda: "no leader", ""))


def test_a_deferred_start_whose_setup_keeps_failing_gives_the_reason() -> None:
    system = Mock(initialise=lambda: iter(["init has failed"]))
    with SimulatedCluster(plan(1)) as cluster:
        start = LiveDeferredStart(cluster.backend, system, on_begin=Mock(), on_formed=Mock())
        start.begin()
        start.advance()
        with pytest.raises(WaitTimeoutError, match="init has failed"):
            start.finish()


def test_a_cluster_whose_requests_postpone_its_election_gets_the_time_for_one() -> None:
    with SimulatedCluster(plan(1)) as cluster:

        def reasons() -> Iterator[str]:
            requested_s = cluster.now_s
            while cluster.now_s < requested_s + 2:
                requested_s = cluster.now_s
                yield "no leader"

        form_cluster(cluster, reasons())
