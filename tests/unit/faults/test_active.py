"""Tests for combining and ending overlapping faults."""

from __future__ import annotations

import itertools
from collections.abc import Mapping

import pytest

from faults.active import ActiveFaults
from faults.errors import UserError
from faults.kinds import Bandwidth, Delay, PacketLoss
from faults.links import UP, LinkState, Mode
from faults.nodes import DOWN, HEALTHY, NodeState

ONE = LinkState(cut=Mode.HOLD, latency_ms=40, jitter_ms=5, rate_kib_s=64, loss=0.5, duplication=0.1)
OTHER = LinkState(cut=Mode.REFUSE, latency_ms=2, jitter_ms=1, rate_kib_s=16, loss=0.5, reordering=0.2)


def test_latencies_and_jitters_add() -> None:
    assert (ONE + OTHER).latency_ms == 42
    assert (ONE + OTHER).jitter_ms == 6


def test_lowest_limit_wins() -> None:
    assert (ONE + OTHER).rate_kib_s == 16
    assert (ONE + UP).rate_kib_s == 64


@pytest.mark.parametrize(
    ("one", "other", "expected"),
    [
        (None, Mode.HOLD, Mode.HOLD),
        (Mode.HOLD, Mode.BLACKHOLE, Mode.BLACKHOLE),
        (Mode.HOLD, Mode.REFUSE, Mode.REFUSE),
        (Mode.BLACKHOLE, Mode.REFUSE, Mode.REFUSE),
    ],
)
def test_strictest_cut_wins(one: Mode | None, other: Mode, expected: Mode) -> None:
    assert (LinkState(cut=one) + LinkState(cut=other)).cut is expected


def test_noise_probabilities_combine_independently() -> None:
    both = ONE + OTHER
    assert both.loss == 0.75
    assert both.duplication == 0.1
    assert both.reordering == 0.2


def test_fault_order_does_not_matter() -> None:
    states = [ONE, OTHER, LinkState(loss=0.3), LinkState(cut=Mode.BLACKHOLE, latency_ms=7)]
    assert all(one + other == other + one for one, other in itertools.combinations(states, 2))


def test_healthy_state_adds_nothing() -> None:
    assert ONE + UP == UP + ONE == ONE


def test_identical_faults_end_independently() -> None:
    faults, delay = ActiveFaults("ab", UP, lambda _: None), LinkState(latency_ms=40)
    with faults.applied("a", delay):
        with faults.applied("ab", delay):
            assert faults.states == {"a": LinkState(latency_ms=80), "b": delay}
        assert faults.states == {"a": delay, "b": UP}
    assert faults.states == {"a": UP, "b": UP}


def test_failed_injection_is_rolled_back() -> None:
    changes: list[tuple[NodeState, NodeState]] = []

    def enforce(previous: Mapping[str, NodeState]) -> None:
        changes.append((previous["n1"], faults.states["n1"]))
        if faults.states["n1"] == DOWN:
            raise OSError("no way")

    faults = ActiveFaults(["n1"], HEALTHY, enforce)
    with pytest.raises(OSError, match="no way"), faults.applied(["n1"], DOWN):
        pytest.fail("it never began")
    assert faults.states["n1"] == HEALTHY
    assert changes == [(HEALTHY, DOWN), (DOWN, HEALTHY)]


@pytest.mark.parametrize(
    ("kind", "fields"),
    [
        (Delay, {"latency_ms": -1}),
        (Delay, {"latency_ms": 1, "jitter_ms": -1}),
        (Bandwidth, {"rate_kib_s": 0}),
        (PacketLoss, {"loss": 1.5}),
    ],
)
def test_no_fault_has_an_invalid_link_state(kind: type, fields: dict[str, float]) -> None:
    with pytest.raises(UserError, match=f"invalid {list(fields)[-1]} for"):
        kind(sources=("n1",), **fields)
