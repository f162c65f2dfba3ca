"""Forced stops and their excuses."""

from __future__ import annotations

import pytest

from bench.checkers.exits import failed_stops
from bench.core.evidence import Evidence
from bench.core.faults import Crash, Shutdown
from bench.core.timeline import FaultBegan, FaultEnded, Record, ShutDown, Starved
from tests.unit.bench.records import in_order


def down(node: str, since_s: float, until_s: float) -> list[Record]:
    return [FaultBegan(since_s, 1, Crash(node), (node,)), FaultEnded(until_s, 1, (node,))]


@pytest.mark.parametrize(
    ("others", "verdict"),
    [
        pytest.param([], "INVALID", id="alone"),
        pytest.param(down("n2", 1, 19), "INVALID", id="a peer was down before"),
        pytest.param(down("n1", 26, 27), "INVALID", id="killed afterwards"),
        pytest.param(down("n2", 1, 22), "UNKNOWN", id="a peer is down"),
        pytest.param(down("n1", 1, 19), "UNKNOWN", id="still starting"),
        pytest.param([Starved(25, "n1", 20)], "UNKNOWN", id="starved"),
    ],
)
def test_a_forced_stop_is_a_violation_unless_something_delayed_it(others: list[Record], verdict: str) -> None:
    stop = [FaultBegan(20, 0, Shutdown("n1"), ("n1",)), ShutDown(25, "n1", forced=True, since_s=20)]
    (finding,) = failed_stops(Evidence((), {}, in_order(*stop, *others)))
    assert finding.verdict == verdict
    assert finding.reason.startswith("n1 did not exit at SIGTERM, and was killed after 5 s")
