"""Fixtures and options of pytest that must not change a test's result, on real processes."""

from collections.abc import Iterator

import pytest

from bench.api import Cluster, Process

pytestmark = [pytest.mark.usefixtures("interceptor"), pytest.mark.cluster(nodes=1)]


@pytest.fixture
def app(cluster: Cluster) -> Iterator[Process]:
    app = cluster.spawn("app", ["sh", "-c", "echo up; exec sleep 100"])
    yield app
    cluster.shutdown(app)
    cluster.kill(app)


def test_a_fixture_may_stop_its_application(app: Process) -> None:
    app.wait_for_line("up")
