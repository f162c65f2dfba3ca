"""Waiting for a core excuses the slowness of that node in that interval, and nothing else."""

from __future__ import annotations

import math
from collections.abc import Iterable
from typing import Any

import pytest

from bench.core.operations import Operation
from bench.core.timeline import (
    Killed,
    Record,
    Starved,
)
from bench.core.verdict import Finding, Verdict
from bench.runs.checking import OUTCOME, excused_online
from tests.unit.bench.checkers.test_liveness import (
    LED,
    LOST,
    OK,
    PUT,
    THREE,
    check,
    evidence_of,
    leads,
    operation,
    up,
)


def starved(nodes: Iterable[str], since_s: int = 0, until_s: int = 30) -> list[Record]:
    return [Starved(at_s + 1.0, node, at_s) for at_s in range(since_s, until_s) for node in nodes]


def outcome(timeline: Iterable[Record], *history: Operation, name: str = OUTCOME, **fields: Any) -> Finding:
    """Return the final finding for a failure at 25 s in a cluster that n1 leads."""
    finding = Finding(name, Verdict.INVALID, "it failed", 25.0, **fields)
    return excused_online(finding, evidence_of(LED, *timeline, history=history))


def test_a_timeout_names_the_starved_nodes_and_the_interval() -> None:
    finding = outcome(starved(["n2"], 0, 20), since_s=5.0)
    assert finding.verdict is Verdict.UNKNOWN
    assert "from 5.0000 to 25.0000 nodes waited for a core (n2 for 15.0 s)" in finding.reason


@pytest.mark.parametrize(
    ("timeline", "verdict"),
    [
        pytest.param(starved(["n2"]), "UNKNOWN", id="the awaited node"),
        pytest.param(starved(["n1"]), "UNKNOWN", id="the leader"),
        pytest.param(starved(["n3"]), "INVALID", id="another node"),
        pytest.param(starved(THREE, 0, 15), "INVALID", id="before the wait"),
        pytest.param(starved(THREE, 25, 30), "INVALID", id="after the wait"),
        pytest.param(starved(THREE, 20, 22), "INVALID", id="briefly"),
    ],
)
def test_only_a_needed_node_excuses_a_timeout(timeline: list[Record], verdict: str) -> None:
    assert outcome(timeline, since_s=15.0, nodes=("n2",)).verdict == verdict


def test_a_node_is_needed_if_the_others_are_no_majority() -> None:
    timeline = [Killed(2.0, "n2"), *starved(["n3"], 2)]
    assert outcome(timeline, since_s=15.0, nodes=("n1",)).verdict is Verdict.UNKNOWN


def test_an_assertion_is_excused_only_after_an_unserved_request() -> None:
    lost, served = (Operation(0, "n1", PUT, response, 23.0, 24.9) for response in (LOST, OK))
    in_flight = Operation(0, "n1", PUT, LOST, 23.0, math.inf)
    assert outcome(starved(THREE), lost).verdict is Verdict.UNKNOWN
    assert outcome(starved(["n3"]), lost).verdict is Verdict.INVALID
    assert outcome(starved(THREE), lost, served).verdict is Verdict.INVALID
    assert outcome(starved(THREE), in_flight).verdict is Verdict.INVALID


@pytest.mark.parametrize(
    ("name", "verdict"),
    [
        ("service_recovers", "UNKNOWN"),
        ("nodes_converge", "UNKNOWN"),
        ("election_safety", "INVALID"),
        ("no_node_crashes", "INVALID"),
    ],
)
def test_only_liveness_violations_are_excused(name: str, verdict: str) -> None:
    assert outcome(starved(THREE), name=name, since_s=5.0).verdict == verdict


def test_two_of_three_nodes_must_elect_a_leader() -> None:
    assert check(timeline=starved(["n3"])).verdict is Verdict.INVALID
    assert check(timeline=starved(["n2", "n3"])).verdict is Verdict.UNKNOWN


def test_a_starved_leader_need_not_serve() -> None:
    unserved = [operation(at_s, PUT) for at_s in (2.0, 10.0, 20.0)]
    assert check(*unserved, traces=LED, timeline=starved(["n1"])).verdict is Verdict.UNKNOWN
    assert check(*unserved, traces=LED, timeline=starved(["n2"])).verdict is Verdict.INVALID


def test_an_excused_outage_does_not_hide_a_later_one() -> None:
    finding = check(traces=up(n1=leads(12.0, 15.0)), timeline=starved(THREE, 0, 12))
    assert finding.verdict is Verdict.INVALID
    assert finding.reason.endswith("no leader from 15.0000 to 30.0000")
