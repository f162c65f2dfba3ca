"""The nodes and requests that `down` and `check` name in place of a recovery phase."""

from bench.core.operations import Operation, Outcome, Response
from bench.core.timeline import Killed, ScenarioEnded, Started, View, ViewsPolled
from bench.report.terminal import service_warnings
from bench.workloads.key_value.requests import Get, Put
from tests.unit.bench.operations import as_evidence

STARTS = [Started(0, node) for node in ("n1", "n2", "n3")]


def write(node: str, at_s: float, outcome: Outcome, reason: str = "") -> Operation:
    return Operation(0, node, Put("x", "1"), Response(outcome, reason), at_s - 0.1, at_s)


def test_silent_nodes_and_failing_requests_are_named() -> None:
    timeline = [*STARTS, Killed(2, "n3"), ViewsPolled(4, 3, (View("n2", None, ""),)), ScenarioEnded(9)]

    assert list(service_warnings(as_evidence([write("n2", 8, Outcome.UNKNOWN, "timeout")], timeline))) == [
        "warning: n1 is not responding",
        "warning: the last put on n2 failed, 1.0 s before the end (timeout)",
        "warning: n3 is down",
    ]


def test_past_failures_and_a_followers_refusal_are_not_named() -> None:
    history = [write("n1", 2, Outcome.UNKNOWN), write("n2", 3, Outcome.FAILED), write("n1", 4, Outcome.OK)]

    assert not list(service_warnings(as_evidence(history, STARTS)))


def test_an_old_failure_is_named_until_both_the_node_and_the_cluster_have_served_again() -> None:
    failed = write("n1", 2, Outcome.UNKNOWN)
    written = write("n2", 6, Outcome.OK)
    read = Operation(1, "n1", Get("x"), Response(Outcome.OK, result="1"), 7, 8)

    assert list(service_warnings(as_evidence([failed, written], STARTS)))
    assert list(service_warnings(as_evidence([failed, read], STARTS)))
    assert not list(service_warnings(as_evidence([failed, written, read], STARTS)))
