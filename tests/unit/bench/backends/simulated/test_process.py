"""A simulated process in isolation."""

from __future__ import annotations

import random
from collections.abc import Mapping, Sequence
from typing import Any

import pytest

from bench.backends.simulated.clock import DriftingClock
from bench.backends.simulated.disk import DiskWrite, SimulatedDisk
from bench.backends.simulated.environment import Environment
from bench.backends.simulated.observer import Observer
from bench.backends.simulated.process import SimulatedProcess
from bench.core.case import Settings
from node.client_requests import ClientResponse, MakeSnapshot, Write
from node.machine.kv import Command, SetKey
from node.machine.state_machine import StateMachine
from node.raft import Configuration, FlowLimits, HardState, Log, Raft, RequestVote, Snapshot, Timing, Transition
from node.raft.messages import AnyMessage
from node.raft.transitions import Role, RoleChanged
from node.records import Leased, Stopped
from node.rounds import Bootstrap, IncomingRequest, Stop
from node.seeded_bugs import Parts
from node.server import Server
from node.snapshots import SnapshotPolicy

PUT = Write(Command(SetKey("k", "v")).encode())
ELECTION_S = 3.0
"""Enough time for a single voter to be elected."""


class RecordingHost(Observer):
    """A `ProcessHost` and observer that records its calls in order."""

    def __init__(self) -> None:
        self.calls: list[tuple[str, Any]] = []

    def fsync_started(self, took_s: float) -> None:
        self.calls.append(("saving", took_s))

    def saved(self, name: str, write: DiskWrite, at_s: float) -> None:
        self.calls.append(("durable", write.entries))

    def trace(self, records: Sequence[Transition]) -> None:
        self.calls += [("trace", record) for record in records]

    def send(self, messages: Sequence[AnyMessage], addresses: Mapping[str, str]) -> None:
        self.calls += [("send", message) for message in messages]

    def answer(self, answer: ClientResponse) -> None:
        self.calls.append(("answer", answer))

    def snapshot_saved(self, name: str, snapshot: Snapshot, at_s: float) -> None:
        self.calls.append(("kept", snapshot.meta.index))

    def compacted(self, name: str, first_kept: int, trailing_logs: int, at_s: float) -> None:
        self.calls.append(("compacted", first_kept))

    def ended(self, reason: str) -> None:
        self.calls.append(("ended", reason))

    def order(self, *kinds: str) -> list[str]:
        return [kind for kind, _ in self.calls if kind in kinds]

    def responses(self) -> list[object]:
        return [answer.to for kind, answer in self.calls if kind == "answer"]


class Harness:
    """A process for n1. The other named members never run."""

    def __init__(self, *names: str) -> None:
        self.host = RecordingHost()
        simulator = Environment(1, ["n1"], Settings(), Parts(), self.host)
        self.engine = simulator.engine
        self.clock = DriftingClock(initial_s=7.0, rate=1.1)
        self.disk = SimulatedDisk(random.Random(1))
        now = self.clock.at(0.0)
        raft = Raft(
            "n1",
            log=Log(),
            hard_state=HardState(),
            timing=Timing(),
            limits=FlowLimits(),
            rng=random.Random(2),
            now=now,
        )
        server = Server(raft, StateMachine(), policy=SnapshotPolicy(threshold=100, trailing_logs=1), process=1, now=now)
        self.process = SimulatedProcess("n1", server, simulator, self.clock, self.disk, lambda: 0.5, self.host)
        self.process.step([Bootstrap(Configuration.first((name, f"{name}:7000") for name in ("n1", *names)))])

    def run(self, seconds: float) -> None:
        self.engine.run(self.engine.now + seconds)


@pytest.fixture
def leader() -> Harness:
    harness = Harness()
    harness.run(ELECTION_S)
    assert harness.process.status.role is Role.LEADER
    harness.host.calls.clear()
    return harness


def test_write_is_answered_only_once_durable(leader: Harness) -> None:
    leader.disk.extra_s = 1.0
    leader.process.deliver(IncomingRequest(PUT, "w"))
    leader.run(0.9)
    assert leader.host.order("durable", "answer") == []
    leader.run(0.9)
    assert leader.host.order("saving", "durable", "answer") == ["saving", "durable", "answer"]


def test_writes_during_an_fsync_are_batched(leader: Harness) -> None:
    for number in range(4):
        leader.process.deliver(IncomingRequest(PUT, number))
    leader.run(1.0)
    saved = [len(entries) for kind, entries in leader.host.calls if kind == "durable"]
    assert saved == [1, 3]
    assert leader.host.responses() == [0, 1, 2, 3]


def test_process_killed_during_fsync_does_nothing_more(leader: Harness) -> None:
    leader.process.deliver(IncomingRequest(PUT, "w"))
    leader.process.dead = True
    leader.disk.kill()
    leader.host.calls.clear()
    leader.run(5.0)
    assert leader.host.calls == []


def test_process_paused_during_fsync_responds_after_resume(leader: Harness) -> None:
    leader.process.deliver(IncomingRequest(PUT, "w"))
    leader.process.pause()
    leader.run(5.0)
    assert leader.host.order("durable", "answer") == ["durable"]
    leader.process.resume()
    assert leader.host.responses() == ["w"]


def test_status_excludes_the_pending_write(leader: Harness) -> None:
    before = leader.process.status
    leader.process.deliver(IncomingRequest(PUT, "w"))
    assert leader.process.raft.log.last_index == before.last_index + 1
    assert leader.process.status == before
    leader.run(1.0)
    assert leader.process.status.applied_index == before.applied_index + 1


def test_trace_is_written_before_messages_are_sent() -> None:
    harness = Harness("n2", "n3")
    harness.run(0.0)
    harness.process.server.raft.campaign(harness.clock.at(0.0))
    harness.run(10.0)
    calls = harness.host.calls
    first_sent = next(i for i, (kind, value) in enumerate(calls) if kind == "send")
    role_changes = [i for i, (kind, value) in enumerate(calls) if kind == "trace" and isinstance(value, RoleChanged)]
    assert role_changes[0] < first_sent
    assert not any(isinstance(value, RequestVote) for _, value in calls), "no pre-vote was granted"


def test_snapshot_is_persisted_then_acknowledged_then_compacted(leader: Harness) -> None:
    for number in range(3):
        leader.process.deliver(IncomingRequest(PUT, number))
    leader.run(1.0)
    leader.host.calls.clear()
    leader.process.deliver(IncomingRequest(MakeSnapshot(), "s"))
    assert leader.host.order("kept", "answer", "compacted") == []
    leader.run(1.0)
    assert leader.host.order("kept", "answer", "compacted") == ["kept", "answer", "compacted"]
    content = leader.disk.load()
    assert content.snapshot is not None
    assert content.base_index == content.snapshot.meta.index - 1


def test_full_disk_ends_the_process_without_a_response(leader: Harness) -> None:
    leader.disk.full = True
    leader.process.deliver(IncomingRequest(PUT, "w"))
    assert leader.host.order("ended", "answer", "send") == ["ended"]


def test_graceful_stop_is_traced(leader: Harness) -> None:
    leader.process.deliver(Stop())
    leader.run(5.0)
    assert any(isinstance(value, Stopped) for kind, value in leader.host.calls if kind == "trace")
    assert leader.host.calls[-1] == ("ended", "")


def test_single_voter_traces_an_unlimited_lease() -> None:
    harness = Harness()
    harness.run(ELECTION_S)
    leases = [value for kind, value in harness.host.calls if kind == "trace" and isinstance(value, Leased)]
    assert [lease.until_s for lease in leases] == [None]
