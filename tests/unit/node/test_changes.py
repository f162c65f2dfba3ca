"""Outcomes of interrupted membership changes."""

from __future__ import annotations

import pytest

from node.changes import Joining
from node.client_requests import AddServer
from node.errors import LeadershipLostError
from node.pending import Pending
from node.raft import MembershipChangeError, NotLeaderError
from tests.unit.node.raft.harness import Network


def test_join_on_follower_definitely_fails() -> None:
    network = Network(3)
    network.bootstrap()
    join = Joining(AddServer("n9", "h:9"), None, network.now)
    with pytest.raises(NotLeaderError):
        join.poll(network.nodes["n2"], Pending(), network.now)


def test_join_outcome_is_unknown_after_leadership_loss() -> None:
    """The server is already a learner, so the next leader may complete the join."""
    network = Network(3)
    leader = network.bootstrap()
    join = Joining(AddServer("n9", "h:9"), None, network.now)
    assert not join.poll(leader, Pending(), network.now)
    with pytest.raises(LeadershipLostError):
        join.poll(leader, Pending(), network.now + 4)


def test_later_of_two_conflicting_joins_wins() -> None:
    """Regression: the joins undid each other for ten seconds, appending thousands of configurations."""
    network = Network(3)
    leader = network.bootstrap()
    network.advance(1.0)
    before = leader.log.last_index
    wrong, right = (Joining(AddServer("n9", address), None, network.now) for address in ("h:8", "h:9"))
    refused = False
    for _ in range(20):
        if not refused:
            try:
                assert not wrong.poll(leader, Pending(), network.now)
            except MembershipChangeError as error:
                refused = "another address while joining at h:8" in str(error)
        assert not right.poll(leader, Pending(), network.now)
        network.advance(0.1)
    assert refused
    server = leader.configuration.get("n9")
    assert server is not None
    assert server.address == "h:9"
    assert leader.log.last_index == before + 2
