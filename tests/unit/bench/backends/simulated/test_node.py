"""Simulated nodes under kills, pauses, clock drift and disk faults."""

from __future__ import annotations

from functools import partial
from typing import TypeVar

import msgspec
import pytest

from bench.backends.simulated.disk import DiskWrite
from bench.backends.simulated.network import initial_address
from bench.backends.simulated.observer import Observer
from bench.backends.simulated.simulator import Simulator
from bench.core.case import NodeSettings, Settings
from bench.core.operations import Join, Leave, Outcome, TakeSnapshot, Transfer
from bench.workloads.key_value.requests import Cas, Freshness, Get, Put
from faults import cuts
from faults.links import CLIENT, Link, LinkState, Mode, peer_links
from node.raft import Configuration, Role
from node.raft.transitions import RoleChanged, SnapshotInstalled, TermChanged
from tests.unit.bench.backends.simulated.simulators import (
    call,
    cutting,
    followers_of,
    leader_of,
    pass_time,
    put,
    start_cluster,
)

T = TypeVar("T", bound=msgspec.Struct)
SMALL_SNAPSHOTS = Settings(node=NodeSettings(snapshot_threshold=20, trailing_logs=5))


def last_synced(simulator: Simulator, name: str) -> int:
    content = simulator.nodes[name].disk.load()
    return content.base_index + len(content.entries)


def events(simulator: Simulator, name: str, kind: type[T]) -> list[tuple[float, T]]:
    records = [record for record in simulator.nodes[name].records if record["event"] == kind.__struct_config__.tag]
    return [(record["at_s"], msgspec.convert(record, kind)) for record in records]


def test_acknowledged_write_reaches_every_disk() -> None:
    simulator = start_cluster()
    written = put(simulator, leader_of(simulator))
    assert written.outcome == Outcome.OK
    assert written.modify_index == 3
    assert [last_synced(simulator, name) for name in simulator.nodes] == [3, 3, 3]


def test_follower_serves_only_stale_reads() -> None:
    simulator = start_cluster()
    put(simulator, leader_of(simulator))
    follower = followers_of(simulator)[0]
    refused = [put(simulator, follower), call(simulator, follower, Get("x", Freshness.LINEARIZABLE))]
    assert [(operation.outcome, operation.reason) for operation in refused] == [(Outcome.FAILED, "not leader")] * 2
    assert call(simulator, follower, Get("x")).value == "1"


@pytest.mark.parametrize("freshness", [Freshness.LINEARIZABLE, Freshness.LEASE])
def test_leader_serves_linearizable_reads(freshness: Freshness) -> None:
    simulator = start_cluster()
    put(simulator, leader_of(simulator))
    assert call(simulator, leader_of(simulator), Get("x", freshness)).value == "1"


def test_failed_cas_returns_the_current_index() -> None:
    simulator = start_cluster()
    index = put(simulator, leader_of(simulator)).modify_index
    cas = call(simulator, leader_of(simulator), Cas("x", "2", 1))
    assert cas.outcome == Outcome.FAILED
    assert cas.reason == "cas mismatch"
    assert cas.modify_index == index


def test_retry_returns_the_first_result_until_superseded() -> None:
    simulator = start_cluster()
    first = Cas("x", "1", 0, client_id="me", sequence=1)
    second = Put("x", "2", client_id="me", sequence=2)
    done, again, _, late = [call(simulator, leader_of(simulator), write) for write in (first, first, second, first)]
    assert again.outcome == Outcome.OK
    assert again.modify_index == done.modify_index
    assert late.outcome == Outcome.UNKNOWN
    assert late.reason == "superseded"


class KillAfterFsync(Observer):
    """An observer that kills `victim` right after it has synced entries, before it can send a message."""

    def __init__(self) -> None:
        self.simulator: Simulator | None = None
        self.victim = ""

    def saved(self, name: str, write: DiskWrite, at_s: float) -> None:
        if self.simulator is not None and name == self.victim and write.entries:
            node = self.simulator.nodes[name]
            self.simulator.engine.after(0.0, lambda _: node.kill())


def test_leader_killed_after_fsync_keeps_the_unacknowledged_entry() -> None:
    observer = KillAfterFsync()
    simulator = start_cluster(observer=observer)
    observer.simulator, observer.victim = simulator, leader_of(simulator)
    others = followers_of(simulator)
    written = put(simulator, observer.victim, seconds=0.1)
    assert written.outcome == Outcome.UNKNOWN
    assert written.reason == "ConnectionError"
    assert last_synced(simulator, observer.victim) == 3
    assert [last_synced(simulator, name) for name in others] == [3, 3], "they were sent the entry while it was saved"


def test_leader_killed_before_fsync_catches_up() -> None:
    """Only the followers have the entry, so one of them must win the election."""
    simulator = start_cluster()
    leader, others = leader_of(simulator), followers_of(simulator)
    simulator.nodes[leader].disk.extra_s = 1.0
    simulator.call(0, leader, Put("x", "1"), lambda _: None)
    pass_time(simulator, 0.1)
    simulator.nodes[leader].kill(torn=True)
    assert [last_synced(simulator, name) for name in (leader, *others)] == [2, 3, 3]
    simulator.nodes[leader].disk.extra_s = 0.0
    simulator.nodes[leader].start()
    pass_time(simulator, 5.0)
    assert leader_of(simulator) in others
    assert len({tuple(node.disk.load().entries) for node in simulator.nodes.values()}) == 1


def test_node_killed_during_fsync_restarts_from_its_disk() -> None:
    simulator = start_cluster()
    follower = followers_of(simulator)[0]
    simulator.nodes[follower].disk.extra_s = 1.0
    put(simulator, leader_of(simulator), seconds=0.5)
    simulator.nodes[follower].kill(torn=True)
    assert last_synced(simulator, follower) == 2
    simulator.nodes[follower].start()
    pass_time(simulator, 5.0)
    assert last_synced(simulator, follower) == 3


def test_paused_leader_loses_leadership_when_its_lease_expires() -> None:
    simulator = start_cluster()
    old = leader_of(simulator)
    paused_s = simulator.engine.now
    simulator.nodes[old].pause()
    pass_time(simulator, 10.0)
    new = next(name for name in simulator.nodes if name != old and events(simulator, name, RoleChanged))
    simulator.nodes[old].resume()
    pass_time(simulator, 1.0)
    at_s, last = events(simulator, old, RoleChanged)[-1]
    assert isinstance(last, RoleChanged)
    assert last.role is Role.FOLLOWER
    assert paused_s <= at_s < paused_s + 0.6, "half a second of lease, by its own clock"
    assert at_s < min(since_s for since_s, change in events(simulator, new, RoleChanged) if change.role is Role.LEADER)


@pytest.mark.parametrize("latency_ms", [20, 60, 150])
@pytest.mark.parametrize("seed", range(5))
def test_votes_are_not_split_on_slow_links(seed: int, latency_ms: int) -> None:
    """Regression: two crossing requests were both granted, so neither node won and both waited for a timeout."""
    simulator = start_cluster(seed=seed)
    with simulator.network.faults.applied(peer_links(simulator.nodes), LinkState(latency_ms=latency_ms)):
        pass_time(simulator, 1.0)
        old = leader_of(simulator)
        simulator.nodes[old].pause()
        pass_time(simulator, 4.0)
    terms = {name: [change.term for _, change in events(simulator, name, TermChanged)][-1] for name in simulator.nodes}
    assert set(terms.values()) == {terms[old], terms[old] + 1}


def test_paused_node_queues_requests() -> None:
    simulator = start_cluster()
    follower = followers_of(simulator)[0]
    put(simulator, leader_of(simulator))
    simulator.nodes[follower].pause()
    completed: list[object] = []
    simulator.call(0, follower, Get("x"), completed.append)
    pass_time(simulator, 3.0)
    assert completed == []
    simulator.nodes[follower].resume()
    pass_time(simulator, 0.1)
    assert [operation.value for operation in simulator.history][-1] == "1"


def test_request_to_a_paused_node_times_out() -> None:
    simulator = start_cluster()
    leader = leader_of(simulator)
    simulator.nodes[leader].pause()
    written = put(simulator, leader)
    assert written.outcome == Outcome.UNKNOWN
    assert written.reason == "ReadTimeout"
    assert written.completed_s - written.invoked_s == pytest.approx(8.0)


def test_request_to_a_killed_node_gets_an_immediate_connection_error() -> None:
    simulator = start_cluster()
    follower = followers_of(simulator)[0]
    simulator.nodes[follower].kill()
    written = put(simulator, follower)
    assert written.outcome == Outcome.UNKNOWN
    assert written.reason == "ConnectionError"
    assert written.completed_s - written.invoked_s < 0.1


def test_a_node_whose_disk_is_full_stops_and_acknowledges_nothing() -> None:
    simulator = start_cluster()
    leader = leader_of(simulator)
    simulator.nodes[leader].disk.full = True
    written = put(simulator, leader)
    assert written.outcome == Outcome.UNKNOWN
    assert written.reason == "ConnectionError"
    assert simulator.nodes[leader].process is None
    assert leader_of(simulator) != leader, "the others go on"


def test_node_stops_if_it_cannot_persist_a_snapshot() -> None:
    simulator = start_cluster(settings=SMALL_SNAPSHOTS)
    follower = simulator.nodes[followers_of(simulator)[0]]
    simulator.call(0, follower.name, TakeSnapshot(), lambda _: None)
    pass_time(simulator, 0.005)
    follower.disk.full = True
    pass_time(simulator, 0.1)
    assert follower.process is None
    assert follower.disk.load().snapshot is None


def test_node_converges_after_a_torn_write() -> None:
    kept = set()
    for seed in range(10):
        simulator = start_cluster(seed=seed)
        follower = simulator.nodes[followers_of(simulator)[0]]
        follower.disk.transactional = False
        follower.at_next_fsync = [partial(follower.kill, torn=True)]
        put(simulator, leader_of(simulator), seconds=0.5)
        assert follower.process is None
        kept.add(last_synced(simulator, follower.name))
        follower.start()
        pass_time(simulator, 5.0)
        assert len({node.process.server.machine.digest for node in simulator.nodes.values() if node.process}) == 1
    assert kept == {2, 3}


def test_cancelled_fsync_callback_does_not_run() -> None:
    simulator = start_cluster()
    follower = simulator.nodes[followers_of(simulator)[0]]
    follower.disk.extra_s, follower.at_next_fsync = 1.0, [follower.kill]
    put(simulator, leader_of(simulator), seconds=0.01)
    follower.at_next_fsync = []
    pass_time(simulator, 2.0)
    assert follower.process is not None


def test_follower_catches_up_immediately_after_healing() -> None:
    """The closed connection triggers a resend, as on a live node. The next heartbeat could take 0.1 s."""
    simulator = start_cluster()
    leader, (follower, *_) = leader_of(simulator), followers_of(simulator)
    for _ in range(10):
        with cutting(simulator.network, cuts.isolate(follower, simulator.nodes)):
            assert put(simulator, leader, seconds=0.05).outcome is Outcome.OK
        pass_time(simulator, 0.02)
        assert last_synced(simulator, follower) == last_synced(simulator, leader)


def test_peers_detect_a_kill() -> None:
    simulator = start_cluster()
    leader, (follower, other) = leader_of(simulator), followers_of(simulator)
    simulator.nodes[follower].kill()
    pass_time(simulator, 0.001)
    notified = {event.who[0] for event in simulator.log if event.text == f"lost a connection to {follower}"}
    assert notified == {leader, other}


def test_cluster_works_with_clock_offset_and_drift() -> None:
    simulator = start_cluster(5, settings=Settings(node=NodeSettings(clock_spread=0.1)))
    rates = {node.clock.rate for node in simulator.nodes.values()}
    assert len(rates) == 5
    assert put(simulator, leader_of(simulator)).outcome is Outcome.OK


def test_faster_clock_times_out_earlier() -> None:
    def elected_after(rate: float) -> float:
        simulator = start_cluster(settings=Settings(node=NodeSettings(clock_spread=0.0)))
        simulator.nodes[leader_of(simulator)].kill()
        killed_s = simulator.engine.now
        for node in simulator.nodes.values():
            node.set_clock_rate(rate)
        pass_time(simulator, 30.0)
        return events(simulator, leader_of(simulator), RoleChanged)[-1][0] - killed_s

    assert elected_after(1.9) < elected_after(1.0) < elected_after(0.6)


def test_a_follower_that_is_far_behind_is_sent_a_snapshot() -> None:
    simulator = start_cluster(settings=SMALL_SNAPSHOTS)
    follower = followers_of(simulator)[0]
    simulator.nodes[follower].kill()
    for count in range(60):
        put(simulator, leader_of(simulator), f"k{count}", seconds=0.1)
    simulator.nodes[follower].start()
    pass_time(simulator, 5.0)
    assert events(simulator, follower, SnapshotInstalled)
    digests = {node.process.server.machine.digest for node in simulator.nodes.values() if node.process}
    assert len(digests) == 1
    simulator.nodes[follower].kill()
    simulator.nodes[follower].start()
    pass_time(simulator, 5.0)
    assert call(simulator, follower, Get("k0")).value == "1", "the snapshot is on its disk"


def test_join_transfer_and_leave_succeed() -> None:
    simulator = Simulator(1, ["n1", "n2", "n3", "n4"], settings=Settings())
    for node in simulator.nodes.values():
        node.start(simulator.initial_configuration(["n1", "n2", "n3"]) if node.name == "n1" else None)
    pass_time(simulator, 3.0)
    old = leader_of(simulator)
    assert call(simulator, old, Join("n4", initial_address("n4"))).outcome is Outcome.OK
    assert call(simulator, old, Transfer("n4")).outcome is Outcome.OK
    assert leader_of(simulator) == "n4"
    assert call(simulator, "n4", Leave("n4")).outcome is Outcome.OK
    pass_time(simulator, 5.0)
    process = simulator.nodes[next(name for name in ("n1", "n2", "n3") if name != old)].process
    assert process is not None
    assert process.raft.configuration.names == ("n1", "n2", "n3")


def move(simulator: Simulator, name: str, address: str) -> None:
    node = simulator.nodes[name]
    node.kill()
    node.move(address)
    node.start()


def test_moved_node_is_unreachable_until_it_rejoins() -> None:
    simulator = start_cluster()
    leader, follower = leader_of(simulator), followers_of(simulator)[0]
    move(simulator, follower, "elsewhere:1")
    assert put(simulator, leader).outcome is Outcome.OK
    assert last_synced(simulator, leader) == 3
    assert last_synced(simulator, follower) == 2
    assert call(simulator, leader, Join(follower, "elsewhere:1")).outcome is Outcome.OK
    assert last_synced(simulator, leader) == 4
    assert last_synced(simulator, follower) == 4


def test_member_with_a_wrong_address_is_unreachable_until_it_is_routed() -> None:
    simulator = start_cluster()
    leader, follower = leader_of(simulator), followers_of(simulator)[0]
    assert call(simulator, leader, Join(follower, "nowhere:1")).outcome is Outcome.OK
    put(simulator, leader)
    assert last_synced(simulator, leader) == 4
    assert last_synced(simulator, follower) == 2
    simulator.addresses[follower] |= {"nowhere:1"}
    pass_time(simulator, 1.0)
    assert last_synced(simulator, follower) == 4


def test_joiner_responds_to_the_advertised_address_of_an_unknown_leader() -> None:
    simulator = Simulator(1, ["n1", "n2"])
    move(simulator, "n1", "elsewhere:1")
    for node, first in zip(simulator.nodes.values(), (Configuration.first([("n1", "elsewhere:1")]), None), strict=True):
        node.kill()
        node.start(first)
    pass_time(simulator, 3.0)
    assert call(simulator, "n1", Join("n2", initial_address("n2"))).outcome is Outcome.OK


def test_unreachable_joiner_is_removed() -> None:
    simulator = Simulator(1, ["n1", "n2", "n3", "n4"])
    for node in simulator.nodes.values():
        node.start(simulator.initial_configuration(["n1", "n2", "n3"]) if node.name == "n1" else None)
    pass_time(simulator, 3.0)
    leader = leader_of(simulator)
    call(simulator, leader, Join("n4", "nowhere:1"), seconds=9.0)
    process = simulator.nodes[leader].process
    assert process is not None
    assert process.raft.configuration.learners == ("n4",)
    pass_time(simulator, 2.0)
    assert process.raft.configuration.names == ("n1", "n2", "n3")


def test_later_join_with_another_address_wins() -> None:
    simulator = Simulator(1, ["n1", "n2"])
    for node in simulator.nodes.values():
        node.start(simulator.initial_configuration(["n1"]) if node.name == "n1" else None)
    pass_time(simulator, 3.0)
    simulator.nodes["n2"].kill()
    for address in ("nowhere:1", initial_address("n2")):
        simulator.call(0, "n1", Join("n2", address), lambda _: None)
    pass_time(simulator, 2.0)
    assert next((o.request.address, o.outcome) for o in simulator.history) == ("nowhere:1", Outcome.FAILED)  # type: ignore[attr-defined]
    assert last_synced(simulator, "n1") == 4
    simulator.nodes["n2"].start()
    pass_time(simulator, 2.0)
    assert [o.outcome for o in simulator.history] == [Outcome.FAILED, Outcome.OK]


def test_follower_redirects_a_write_to_the_leader() -> None:
    simulator = start_cluster()
    refused = put(simulator, followers_of(simulator)[0])
    assert refused.reason == "not leader"
    assert refused.response.redirect_to == leader_of(simulator)


def test_leave_and_transfer_reject_an_unknown_node() -> None:
    simulator = start_cluster()
    for request in (Leave("n9"), Transfer("n9")):
        refused = call(simulator, leader_of(simulator), request)
        assert refused.outcome == Outcome.FAILED
        assert refused.reason == "bad request"


def test_cut_client_link_drops_the_response_to_a_committed_write() -> None:
    simulator = start_cluster()
    leader = leader_of(simulator)
    completed: list[object] = []
    simulator.call(0, leader, Put("x", "1"), completed.append)
    pass_time(simulator, 0.0015)
    with cutting(simulator.network, [Link(leader, CLIENT)]):
        pass_time(simulator, 10.0)
    (written,) = simulator.history
    assert written.outcome == Outcome.UNKNOWN
    assert written.reason == "ReadTimeout"
    assert [last_synced(simulator, name) for name in simulator.nodes] == [3, 3, 3]


def test_timed_out_write_can_still_take_effect() -> None:
    simulator = start_cluster()
    leader = leader_of(simulator)
    with cutting(simulator.network, [Link(CLIENT, leader)], Mode.HOLD):
        written = put(simulator, leader)
    assert written.outcome is Outcome.UNKNOWN
    pass_time(simulator, 1.0)
    assert call(simulator, leader, Get("x", Freshness.LINEARIZABLE)).value == "1"
