"""Tests for leaving faults active after an exception."""

from __future__ import annotations

import threading
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager

import pytest

from faults.keep_on_failure import KeepOnFailure
from faults.links import KEPT, UP, Kind, Link, LinkState
from faults.network import LinkFaults
from faults.nodes import HEALTHY, NodeFaults, NodeKind, NodeState

LINK, OTHER = Link("n1", "n2"), Link("n2", "n1")


class Network(LinkFaults):
    """A fake network whose message count grows with each reading."""

    def __init__(self, policy: KeepOnFailure) -> None:
        self.events: list[tuple[str, tuple[Link, ...], int | None]] = []
        self.count = 0
        super().__init__([LINK, OTHER], self.meter, policy)

    def meter(self, links: Collection[Link]) -> Mapping[Link, int]:
        self.count += 1
        return dict.fromkeys(links, self.count)

    def state_of(self, link: Link) -> LinkState:
        return self._wanted[link]

    def _enforce(self, links: tuple[Link, ...]) -> None:
        pass

    def _changed(self, action: str, links: tuple[Link, ...], detail: str, attempted: int | None) -> None:
        self.events.append((action, links, attempted))


@pytest.fixture
def policy() -> KeepOnFailure:
    policy = KeepOnFailure()
    policy.enabled = True
    return policy


@pytest.fixture
def network(policy: KeepOnFailure) -> Network:
    return Network(policy)


@contextmanager
def expect_failure() -> Iterator[None]:
    with pytest.raises(AssertionError):
        yield


def test_error_heals_fault_by_default() -> None:
    network = Network(KeepOnFailure())
    with expect_failure(), network.cutting([LINK]):
        raise AssertionError
    assert network.state_of(LINK) == UP
    assert [action for action, *_ in network.events] == [Kind.CUT, "heal"]


def test_normal_exit_heals_fault(network: Network) -> None:
    with network.cutting([LINK]):
        pass
    assert network.state_of(LINK) == UP


def test_error_keeps_link_fault_and_reports_message_count(network: Network) -> None:
    with expect_failure(), network.cutting([LINK]), network.delayed([LINK, OTHER], 5):
        raise AssertionError
    assert (network.state_of(LINK).cut is not None, network.state_of(OTHER).latency_ms) == (True, 5)
    kept = [(links, attempted) for action, links, attempted in network.events if action == KEPT]
    assert [links for links, _ in kept] == [(OTHER,), (LINK,)], "a link is reported once all its faults are kept"
    assert all(attempted for _, attempted in kept)


def test_error_keeps_node_fault(policy: KeepOnFailure) -> None:
    nodes = NodeFaults(["n1"], lambda *_: None, policy)
    with expect_failure(), nodes.injected("n1", NodeKind.PAUSE, NodeState(paused=True)):
        raise AssertionError
    assert nodes.state("n1").paused
    policy.keep_faults()
    nodes.heal("n1", [NodeKind.PAUSE])
    assert nodes.state("n1") == HEALTHY


def test_handled_error_heals_fault_before_next_action(network: Network) -> None:
    with expect_failure(), network.cutting([LINK]):
        raise AssertionError
    with network.cutting([OTHER]):
        assert (network.state_of(LINK), network.state_of(OTHER).cut is not None) == (UP, True)


def test_action_during_unwinding_keeps_fault(network: Network) -> None:
    with expect_failure():
        try:
            with network.cutting([LINK]):
                raise AssertionError
        finally:
            network.delay([OTHER], 5)
            assert network.state_of(LINK).cut is not None


def test_action_on_another_thread_keeps_fault(network: Network, policy: KeepOnFailure) -> None:
    with expect_failure(), network.cutting([LINK]):
        raise AssertionError
    thread = threading.Thread(target=policy.run_deferred)
    thread.start()
    thread.join()
    assert network.state_of(LINK).cut is not None


def test_kept_fault_outlives_scenario_until_healed(network: Network, policy: KeepOnFailure) -> None:
    with expect_failure(), network.cutting([LINK]):
        raise AssertionError
    policy.keep_faults()
    network.delay([OTHER], 5)
    assert network.state_of(LINK).cut is not None
    network.heal()
    assert network.state_of(LINK) == UP
