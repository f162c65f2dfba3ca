"""Tests for combining and ending overlapping faults."""

from __future__ import annotations

import itertools

import pytest

from faults.active import ActiveFault, Change, total, with_fault, without, without_kinds
from faults.links import UP, LinkState, Mode

ONE = LinkState(cut=Mode.HOLD, latency_ms=40, jitter_ms=5, rate_kib_s=64, loss=0.5, duplication=0.1)
OTHER = LinkState(cut=Mode.REFUSE, latency_ms=2, jitter_ms=1, rate_kib_s=16, loss=0.5, reordering=0.2)


def inject(*faults: ActiveFault[LinkState]) -> tuple[ActiveFault[LinkState], ...]:
    active: tuple[ActiveFault[LinkState], ...] = ()
    for fault in faults:
        active = with_fault(fault)(active)
    return active


def delay(latency_ms: int, *, by_command: bool = False) -> ActiveFault[LinkState]:
    return ActiveFault("delay", LinkState(latency_ms=latency_ms), by_command)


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
    assert (both.loss, both.duplication, both.reordering) == (0.75, 0.1, 0.2)


def test_fault_order_does_not_matter() -> None:
    states = [ONE, OTHER, LinkState(loss=0.3), LinkState(cut=Mode.BLACKHOLE, latency_ms=7)]
    assert all(one + other == other + one for one, other in itertools.combinations(states, 2))


def test_healthy_state_adds_nothing() -> None:
    assert ONE + UP == UP + ONE == ONE
    assert total((), UP) == UP


def test_identical_faults_end_independently() -> None:
    first, second = delay(40), delay(40)
    for ended in (first, second):
        assert total(without(ended)(inject(first, second)), UP) == LinkState(latency_ms=40)


def test_ending_a_fault_is_idempotent() -> None:
    first, second = delay(40), delay(2)
    remaining = without(first)(inject(first, second))
    assert without(first)(remaining) == remaining == (second,)


def test_command_replaces_only_previous_command_of_same_kind() -> None:
    cut = ActiveFault("cut", LinkState(cut=Mode.HOLD), by_command=True)
    block, older, newer = delay(1), delay(40, by_command=True), delay(2, by_command=True)
    assert inject(block, older, cut, newer) == (block, cut, newer)


def test_healing_a_kind_keeps_other_kinds() -> None:
    cut = ActiveFault("cut", LinkState(cut=Mode.HOLD))
    no_delay: Change[LinkState] = without_kinds(["delay"])
    assert no_delay(inject(delay(1), cut, delay(2, by_command=True))) == (cut,)


@pytest.mark.parametrize(
    ("state", "message"),
    [
        ({"latency_ms": -1}, "a delay cannot be negative"),
        ({"jitter_ms": -1}, "a delay cannot be negative"),
        ({"rate_kib_s": 0}, "cut with mode hold"),
        ({"loss": 1.5}, r"1\.5 is not a probability"),
    ],
)
def test_invalid_link_state_is_rejected(state: dict[str, float], message: str) -> None:
    with pytest.raises(ValueError, match=message):
        LinkState(**state)  # type: ignore[arg-type]


def test_max_delay_is_parsed_from_description() -> None:
    assert LinkState.max_delay_s(str(ONE)) == 0.045
    assert LinkState.max_delay_s(str(LinkState(latency_ms=200))) == 0.2
    assert LinkState.max_delay_s(str(UP)) == LinkState.max_delay_s(str(LinkState(rate_kib_s=8))) == 0
