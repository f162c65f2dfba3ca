"""Flow control and retransmission."""

from __future__ import annotations

from collections.abc import Sequence

from node.raft import AppendEntries, AppendEntriesResponse, FlowLimits, Raft, Role
from node.raft.messages import AnyMessage
from tests.unit.node.raft.harness import Network


def bootstrapped(limits: FlowLimits) -> tuple[Network, Raft]:
    network = Network(3, limits=limits)
    return network, network.bootstrap()


def append(network: Network, leader: Raft, *sizes: int) -> None:
    """Append entries of these sizes on the leader and send as many as the limits allow."""
    for size in sizes:
        leader.propose(b"x" * size, network.now)
        network.collect([leader.id])


def sizes_sent(messages: Sequence[AnyMessage], to: str) -> list[int]:
    """Return the sizes of the entries in flight to one follower."""
    return [
        len(entry.data)
        for message in messages
        if isinstance(message, AppendEntries) and message.recipient == to
        for entry in message.entries
    ]


def test_entries_in_flight_are_limited() -> None:
    network, leader = bootstrapped(FlowLimits(entries_in_flight=2))
    append(network, leader, 1, 2, 3, 4)
    assert sizes_sent(network.in_flight, "n2") == [1, 2]


def test_bytes_in_flight_exceed_the_limit_by_at_most_one_message() -> None:
    network, leader = bootstrapped(FlowLimits(bytes_in_flight=100))
    append(network, leader, 60, 60, 1)
    assert sizes_sent(network.in_flight, "n2") == [60, 60]


def test_acknowledgement_frees_capacity() -> None:
    network, leader = bootstrapped(FlowLimits(bytes_in_flight=100))
    append(network, leader, 60, 60, 1)
    network.settle()
    assert {node.log.last_index for node in network.nodes.values()} == {leader.log.last_index}
    append(network, leader, 60, 60, 1)
    assert sizes_sent(network.in_flight, "n2") == [60, 60]


def test_probing_resets_bytes_in_flight() -> None:
    """Lost bytes would otherwise count for ever, and the leader would send it nothing more."""
    network, leader = bootstrapped(FlowLimits(bytes_in_flight=100))
    leader.propose(b"x" * 60, network.now)
    leader.propose(b"x" * 60, network.now)
    network.collect(["n1"])
    # Both in one message, so that the first alone, once it is known to match, does not account for what was lost.
    network.in_flight = []
    network.advance(0.2)
    assert {node.log.last_index for node in network.nodes.values()} == {leader.log.last_index}


def test_committed_entries_are_applied_in_batches() -> None:
    """Like etcd's MaxCommittedSizePerReady: a follower that applies its whole backlog at once falls behind again."""
    network, leader = bootstrapped(FlowLimits(entries_applied_at_once=2))
    for _ in range(5):
        leader.propose(b"x", network.now)
    network.collect(["n1"])
    applied = leader.last_applied
    for name in ("n2", "n3"):
        for message in [message for message in network.in_flight if message.recipient == name]:
            network.deliver(message)
    network.in_flight = []
    network.collect(["n2", "n3"])
    for message in network.in_flight:
        network.deliver(message)
    handed_out = []
    while leader.deadline <= network.now:
        handed_out.append(len(leader.take_effects().committed))
    assert handed_out == [2, 2, 1]
    assert leader.last_applied == applied + 5 == leader.commit_index


def test_leader_applies_all_committed_entries_on_transfer() -> None:
    """Otherwise clients would get an unknown outcome for committed writes."""
    network, leader = bootstrapped(FlowLimits(entries_applied_at_once=1))
    for _ in range(3):
        leader.propose(b"x", network.now)
    leader.transfer_leadership("n2", network.now)
    while leader.role is Role.LEADER:
        network.collect(["n2", "n3"])
        while network.in_flight:
            network.deliver(network.in_flight.pop(0))
        network.collect(["n1"])
    assert leader.last_applied == leader.commit_index


def test_entries_are_resent_after_a_broken_connection() -> None:
    network, leader = bootstrapped(FlowLimits())
    append(network, leader, 1, 2, 3)
    network.in_flight = []
    for name in ("n2", "n3"):
        leader.nudge(name, network.now)
    network.collect()
    refusals = 0
    while network.in_flight:
        message = network.in_flight.pop(0)
        refusals += isinstance(message, AppendEntriesResponse) and not message.success
        network.deliver(message)
        network.collect()
    assert {node.log.last_index for node in network.nodes.values()} == {leader.log.last_index}
    assert refusals == 0


def test_burst_of_stale_rejections_causes_one_probe() -> None:
    """Regression: a link held for 12 s delivered 450 rejections on healing, and each restarted the probe."""
    network, leader = bootstrapped(FlowLimits())
    append(network, leader, 1)
    network.in_flight = []
    for _ in range(3):
        network.now += 0.001
        append(network, leader, 1)
    for message in [message for message in network.in_flight if message.recipient == "n2"]:
        network.deliver(message)
    network.in_flight = []
    network.collect(["n2"])
    first, *others = network.in_flight
    network.in_flight = []
    network.now += 0.001
    network.deliver(first)
    network.collect(["n1"])
    assert sizes_sent(network.in_flight, "n2") == [1]
    for refusal in others:
        network.deliver(refusal)
        network.collect(["n1"])
    assert len(others) == 2
    assert sizes_sent(network.in_flight, "n2") == [1]


def test_removed_leader_hands_over_under_load() -> None:
    network, leader = bootstrapped(FlowLimits(entries_applied_at_once=1))
    leader.leave("n1", network.now)
    for _ in range(20):
        if leader.role is Role.LEADER:
            leader.propose(b"x", network.now)
            leader.propose(b"x", network.now)
        network.collect()
        for message in network.in_flight[:]:
            network.in_flight.remove(message)
            network.deliver(message)
    assert leader.role is Role.FOLLOWER


def test_broken_connection_does_not_trigger_a_snapshot() -> None:
    """The follower may already have the compacted entries, and only its responses were lost."""
    network, leader = bootstrapped(FlowLimits())
    append(network, leader, 1, 1, 1)
    for name in ("n2", "n3"):
        for message in [message for message in network.in_flight if message.recipient == name]:
            network.deliver(message)
    network.collect(["n2", "n3"])
    answers = [message for message in network.in_flight if message.sender in ("n2", "n3")]
    network.in_flight = []
    for answer in answers:
        if answer.sender == "n2":
            network.deliver(answer)
    network.collect(["n1"])
    network.in_flight = []
    network.compact("n1")
    leader.nudge("n3", network.now)
    network.collect(["n1"])
    assert [type(message) for message in network.in_flight if message.recipient == "n3"] == [AppendEntries]
    network.settle()
    assert leader.match_indexes["n3"] == leader.log.last_index
