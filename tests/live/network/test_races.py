"""Cuts and heals race with connections that open and close."""

from pathlib import Path

import pytest

from faults.network.child_sockets import why_no_packet_drops
from tools.network.races import Measurements, Span, measure


@pytest.mark.parametrize("cuts", [8, pytest.param(1000, marks=[pytest.mark.long, pytest.mark.timeout(1200)])])
def test_nothing_crosses_a_cut_stays_deaf_or_leaks(cuts: int, toxiproxy: Path) -> None:
    if reason := why_no_packet_drops():
        pytest.skip(reason)
    measured = measure(cuts, toxiproxy)
    assert measured.failures.total() == 0, measured.failures
    assert measured.trips
    assert measured.dropped_packets > 0


def test_a_message_crosses_a_cut_only_if_its_whole_trip_is_inside() -> None:
    trips = [Span(0, 11), Span(11, 12), Span(11, 31), Span(21, 22), Span(31, 32)]
    assert Measurements(cuts=[Span(10, 20), Span(30, 40)], trips=trips).crossings() == 2
