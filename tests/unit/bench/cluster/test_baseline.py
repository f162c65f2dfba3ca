"""The measurement of a new cluster, with scripted responses."""

import pytest

from bench.backends.simulated.backend import SimulatedCluster
from bench.cluster.backend.baseline import measure_baseline
from bench.core.evidence import Evidence
from bench.core.operations import Operation, Outcome, Response
from bench.core.timeline import ServiceMeasured
from bench.core.verdict import Verdict
from bench.workloads.key_value.linearizability import linearizable
from bench.workloads.key_value.requests import Freshness, Get, Put
from tests.plans import plan

OK = Response(Outcome.OK, result="yes")
REFUSED = Response(Outcome.FAILED, "not the leader")
WRITE = Operation(0, "n1", Put("ready", "yes"), Response(Outcome.OK), -6, -5)
STALE_READ = Operation(0, "n1", Get("ready", Freshness.LINEARIZABLE), Response(Outcome.OK), -4, -3)
READ = Operation(0, "n1", STALE_READ.request, OK, -2, -1)


def measure(readiness: list[Operation], responses: dict[str, Response]) -> Evidence:
    with SimulatedCluster(plan(3, seed=1)) as cluster:
        measure_baseline(cluster.backend, readiness, lambda node, _: responses.get(node, REFUSED))
        return cluster.backend.evidence()


@pytest.mark.parametrize(
    ("responses", "followers_serve"),
    [
        pytest.param({"n1": OK, "n3": OK}, True, id="one follower forwards already"),
        pytest.param({"n1": OK, "n2": REFUSED._replace(redirect_to="n1")}, True, id="a follower redirects"),
        pytest.param({"n1": OK}, False, id="only the leader serves"),
        pytest.param({"n2": OK}, False, id="the leader has changed"),
    ],
)
def test_followers_are_measured_outside_the_history(responses: dict[str, Response], followers_serve: bool) -> None:
    evidence = measure([WRITE, READ], responses)

    assert [record.followers_serve for record in evidence.records(ServiceMeasured)] == [followers_serve] * 2
    assert not evidence.history


def test_a_stale_read_of_the_readiness_check_is_invalid() -> None:
    assert linearizable(measure([WRITE, STALE_READ, READ], {})).verdict is Verdict.INVALID
