"""The simulated network and its faults."""

from __future__ import annotations

from collections.abc import Collection
from types import SimpleNamespace

import pytest

from bench.backends.simulated.engine import Engine
from bench.backends.simulated.network import BufferLimits, SimulatedNetwork
from faults.links import CLIENT, Link, LinkState, Mode
from node.rounds import ConnectionChanged, PeerUnreachable
from tests.unit.bench.backends.simulated.simulators import cutting

LINK = Link("a", "b")


class Wire:
    """A network of a, b and c on which numbers are sent from a to b, one every millisecond."""

    def __init__(self, seed: int = 1, bounds: BufferLimits | None = None) -> None:
        self.engine = Engine(seed)
        self.broken: list[tuple[str, ...]] = []
        self.network = SimulatedNetwork(self.engine, "abc", self._changed, bounds)
        self.arrived: list[tuple[float, int]] = []
        self.network.deliver_to(dict.fromkeys([*"abc", CLIENT], self._receive))
        self._sent = 0

    def _changed(self, broken: Collection[str]) -> None:
        self.broken.append(tuple(broken))

    def _receive(self, item: int | ConnectionChanged | PeerUnreachable) -> None:
        if not isinstance(item, ConnectionChanged | PeerUnreachable):
            self.arrived.append((self.engine.now, item))

    def send(self, count: int) -> None:
        for _ in range(count):
            self.network.from_node["a"]["b"].send(self._sent)
            self._sent += 1
            self.engine.run(self.engine.now + 0.001)

    def settle(self) -> list[int]:
        """Wait for all deliveries and return the messages in order of arrival."""
        self.engine.run(self.engine.now + 60)
        return [item for _, item in self.arrived]


def test_messages_arrive_in_order_within_milliseconds() -> None:
    wire = Wire()
    wire.send(200)
    assert wire.settle() == list(range(200))
    assert all(0 < at_s - item / 1000 < 0.01 for at_s, item in wire.arrived)


@pytest.mark.parametrize("mode", [Mode.BLACKHOLE, Mode.REFUSE])
def test_cut_drops_new_and_in_flight_messages(mode: Mode) -> None:
    wire = Wire()
    wire.network.faults.add([LINK], LinkState(latency_ms=50))
    wire.send(5)
    with cutting(wire.network, [LINK], mode):
        wire.send(5)
        assert wire.settle() == []
    wire.send(5)
    assert wire.settle() == [10, 11, 12, 13, 14]


def test_a_held_link_delivers_late_and_in_order_once_healed() -> None:
    wire = Wire()
    wire.network.faults.add([LINK], LinkState(latency_ms=50))
    wire.send(3)
    with cutting(wire.network, [LINK], Mode.HOLD):
        wire.send(3)
        assert wire.settle() == []
    wire.send(3)
    assert wire.settle() == list(range(9))


def test_cut_affects_one_directed_link() -> None:
    wire = Wire()
    wire.network.faults.add([Link("b", "a"), Link("a", "c")], LinkState(cut=Mode.BLACKHOLE))
    wire.send(5)
    assert wire.settle() == [0, 1, 2, 3, 4]
    assert {link for link, state in wire.network.faults.states.items() if state.cut} == {Link("b", "a"), Link("a", "c")}


def test_delay_applies_to_all_messages_and_keeps_their_order() -> None:
    wire = Wire()
    with wire.network.faults.applied([LINK], LinkState(latency_ms=200, jitter_ms=100)):
        wire.send(50)
        assert wire.settle() == list(range(50))
    assert all(0.1 <= at_s - item / 1000 < 0.4 for at_s, item in wire.arrived)


def test_rate_limit_spaces_out_messages() -> None:
    wire = Wire()
    wire.network.faults.add([LINK], LinkState(rate_kib_s=1))
    wire.send(4)
    wire.settle()
    assert [round(at_s, 1) for at_s, _ in wire.arrived] == [0.3, 0.5, 0.8, 1.0], "256 bytes each, 1024 a second"


def test_backlog_arrives_in_order_when_a_rate_limit_ends() -> None:
    wire = Wire()
    with wire.network.faults.applied([LINK], LinkState(rate_kib_s=1)):
        wire.send(40)
    wire.engine.run(wire.engine.now + 0.01)
    wire.send(3)
    assert wire.settle() == list(range(43))
    assert all(at_s < 0.1 for at_s, _ in wire.arrived), "and at once: 40 messages would have taken ten seconds"


def test_excess_messages_queue_and_then_drop() -> None:
    wire = Wire(bounds=BufferLimits(unanswered_bytes=1024, waiting=3))
    wire.network.faults.add([LINK], LinkState(latency_ms=1000))
    wire.send(9)
    assert wire.settle() == [0, 1, 2, 3, 4, 5, 6], "four of 256 bytes are in flight, three wait"
    assert [round(at_s) for at_s, _ in wire.arrived] == [1, 1, 1, 1, 2, 2, 2]


def test_oversized_message_is_sent_alone() -> None:
    wire = Wire(bounds=BufferLimits(unanswered_bytes=100, waiting=3))
    wire.network.faults.add([LINK], LinkState(latency_ms=1000))
    wire.send(3)
    wire.settle()
    assert [(round(at_s), item) for at_s, item in wire.arrived] == [(1, 0), (2, 1), (3, 2)]


def test_a_small_message_does_not_overtake_a_large_one_that_waits() -> None:
    wire = Wire(bounds=BufferLimits(unanswered_bytes=1024, waiting=3))
    wire.network.faults.add([LINK], LinkState(latency_ms=1000))
    large = SimpleNamespace(data=bytes(900))
    link = wire.network.from_node["a"]["b"]
    for item in (0, large, 1):
        link.send(item)
    assert wire.settle() == [0, large, 1]


def test_queued_messages_precede_new_ones_after_healing() -> None:
    wire = Wire(bounds=BufferLimits(unanswered_bytes=256, waiting=9))
    with wire.network.faults.applied([LINK], LinkState(latency_ms=1000)):
        wire.send(4)
    wire.send(2)
    assert wire.settle() == list(range(6))


def test_stuck_connection_is_reset_and_drops_its_queue() -> None:
    wire = Wire(bounds=BufferLimits(unanswered_bytes=256, waiting=9))
    with wire.network.faults.applied([LINK], LinkState(cut=Mode.HOLD)):
        wire.send(3)
        wire.engine.run(6.0)
        wire.send(1)
    assert wire.settle() == [3]


def test_hold_keeps_messages_already_in_flight() -> None:
    wire = Wire(bounds=BufferLimits())
    wire.network.from_node["a"]["b"].send(-1)
    with wire.network.faults.applied([LINK], LinkState(cut=Mode.HOLD)):
        wire.send(3)
        assert wire.settle() == []
    assert wire.settle() == [-1, 0, 1, 2]


def test_loss_drops_the_expected_share() -> None:
    wire = Wire()
    with wire.network.faults.applied([LINK], LinkState(loss=0.3)):
        wire.send(1000)
        arrived = wire.settle()
    assert 600 < len(arrived) < 800
    assert arrived == sorted(set(arrived))


def test_duplication_delivers_some_twice_and_loses_none() -> None:
    wire = Wire()
    with wire.network.faults.applied([LINK], LinkState(duplication=0.2)):
        wire.send(1000)
        arrived = wire.settle()
    assert set(arrived) == set(range(1000))
    assert 1100 < len(arrived) < 1300


def test_reordering_loses_nothing() -> None:
    wire = Wire()
    with wire.network.faults.applied([LINK], LinkState(reordering=0.2)):
        wire.send(1000)
        arrived = wire.settle()
    assert sorted(arrived) == list(range(1000))
    assert arrived != sorted(arrived)


def test_disconnect_drops_only_messages_in_flight() -> None:
    wire = Wire()
    wire.network.faults.add([LINK], LinkState(latency_ms=50))
    wire.send(3)
    wire.network.disconnect("c")
    wire.send(3)
    assert wire.settle() == list(range(6))
    wire.send(3)
    wire.network.disconnect("b")
    wire.send(3)
    assert wire.settle() == [*range(6), 9, 10, 11]


def test_noise_ends_with_its_block() -> None:
    wire = Wire()
    with wire.network.faults.applied([LINK], LinkState(loss=1.0)):
        wire.send(3)
    wire.send(3)
    assert wire.settle() == [3, 4, 5]


def test_refusing_and_healing_a_blackhole_close_client_connections() -> None:
    wire = Wire()
    client = Link(CLIENT, "a")
    for mode in (Mode.BLACKHOLE, Mode.REFUSE, Mode.HOLD):
        with cutting(wire.network, [client], mode):
            pass
    assert wire.broken == [(), ("a",), ("a",), (), (), ()]


def test_a_reset_closes_client_connections_but_crosses_no_blackhole() -> None:
    wire = Wire()
    with cutting(wire.network, [Link(CLIENT, "a")], Mode.BLACKHOLE):
        wire.network.reset([Link(CLIENT, "a"), Link(CLIENT, "b")])
        assert wire.broken[-1] == ("b",)
    assert wire.broken[-1] == ("a",)
