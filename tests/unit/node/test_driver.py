"""The driver with a real server and injected disk failures."""

from __future__ import annotations

import queue
import random
import sqlite3
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future
from pathlib import Path
from typing import NamedTuple

import pytest

from node import wire
from node.client_requests import ClientResponse, Consistency, MakeSnapshot, Read, TransferLeadership, Write
from node.disk.storage import Storage
from node.driver import Driver
from node.errors import LeadershipLostError, StoppingError
from node.machine.kv import Command, SetKey
from node.machine.state_machine import FrozenState, StateMachine
from node.raft import (
    AppendEntries,
    AppendEntriesResponse,
    Configuration,
    Entry,
    FlowLimits,
    HardState,
    Heartbeat,
    Log,
    Raft,
    RequestVote,
    RequestVoteResponse,
    Role,
    Snapshot,
    SnapshotMeta,
    TimeoutNow,
    Timing,
)
from node.raft.messages import AnyMessage
from node.raft.snapshot import Data
from node.server import Server
from node.snapshots import SnapshotPolicy
from node.status import Status
from node.trace import Trace
from node.transport import Transport

WAIT_S = 20.0
SLOW_S = 0.2
DEFAULT = SnapshotPolicy()
READ = Read(("k",), Consistency.CONSISTENT)


def write(operation: SetKey) -> Write:
    return Write(Command(operation).encode())


class FailingStorage(Storage):
    """Storage that fails on demand, counts failed calls and tracks the persisted state."""

    failing: type[Exception] | None = None
    failed_calls = 0

    def __init__(self, folder: Path, node_id: str) -> None:
        super().__init__(folder, node_id)
        self.saving = threading.Event()
        """Set when a failing save begins."""
        self.may_fail = threading.Event()
        """Clear this to block a save just before it fails."""
        self.may_fail.set()
        self.hard_state = HardState()
        self.last_index = 0

    def save(self, hard_state: HardState | None, entries: Sequence[Entry]) -> None:
        self._maybe_fail()
        super().save(hard_state, entries)
        self.hard_state = hard_state or self.hard_state
        self.last_index = entries[-1].index if entries else self.last_index

    def write_snapshot(self, meta: SnapshotMeta, data: Iterable[Data]) -> Snapshot:
        self._maybe_fail()
        return super().write_snapshot(meta, data)

    def _maybe_fail(self) -> None:
        if self.failing is not None:
            self.saving.set()
            self.may_fail.wait(WAIT_S)
            self.failed_calls += 1
            raise self.failing("disk I/O error")


class Sent(NamedTuple):
    """A message, with the node's persisted state and status at the time it was sent."""

    message: AnyMessage
    hard_state: HardState
    last_index: int
    status: Status

    def is_durable(self) -> bool:
        """Return whether the state behind the message would survive a crash (Figure 2)."""
        match self.message:
            case RequestVote() | RequestVoteResponse(granted=True):
                candidate = self.message.sender if isinstance(self.message, RequestVote) else self.message.recipient
                return self.hard_state == HardState(self.message.term, candidate)
            case AppendEntries(leader_commit=promised):
                # A leader may send entries before persisting them (thesis 10.2.1).
                pass
            case AppendEntriesResponse(success=True, match_index=promised):
                pass
            case _:
                promised = 0
        return self.message.term <= self.hard_state.current_term and promised <= self.last_index


def from_n2(messages: Sequence[AnyMessage]) -> wire.Envelope:
    return wire.Envelope(
        sender="n2",
        cluster_id="",
        raft_address="127.0.0.1:2",
        http_address="127.0.0.1:8501",
        messages=tuple(messages),
    )


def ignore(peer: str) -> None:
    """Ignore a transport callback."""


class Peer(Transport):
    """A fake transport to n2, which responds immediately and campaigns only on TimeoutNow."""

    def __init__(self, storage: FailingStorage) -> None:
        super().__init__(from_n2, ignore, ignore, dial={}, stable_after_s=0.1)
        self.sent: list[Sent] = []
        self.heard_heartbeat = threading.Event()
        self.driver: Driver | None = None
        self._storage = storage
        self._core = Raft(
            "n2",
            log=Log(),
            hard_state=HardState(),
            timing=Timing(),
            limits=FlowLimits(),
            rng=random.Random(2),
            now=time.monotonic(),
        )

    def send(self, message: AnyMessage, address: str) -> None:
        assert self.driver is not None
        self.sent.append(Sent(message, self._storage.hard_state, self._storage.last_index, self.driver.status))
        if isinstance(message, Heartbeat):
            self.heard_heartbeat.set()
        self._core.receive(message, time.monotonic())
        self.driver.deliver(from_n2(self._core.take_effects().messages))


class Node:
    """A bootstrapped node, alone or with one peer."""

    def __init__(self, folder: Path, policy: SnapshotPolicy, *, with_peer: bool) -> None:
        self.storage = FailingStorage(folder, "n1")
        hard_state, snapshot, log = self.storage.load()
        self.machine = StateMachine()
        if snapshot is not None:
            self.machine.restore(FrozenState.decode(snapshot.data))
        core = Raft(
            "n1",
            log=log,
            hard_state=hard_state,
            snapshot=snapshot,
            # Short timeouts are safe for a single node; with a peer, a slow disk could cost the lease.
            timing=Timing() if with_peer else Timing(0.1, 0.1, 0.05),
            limits=FlowLimits(),
            rng=random.Random(1),
            now=time.monotonic(),
        )
        self.peer = Peer(self.storage)
        self.failed = threading.Event()
        self.driver = Driver(
            Server(core, self.machine, policy=policy, process=1, now=time.monotonic()),
            storage=self.storage,
            outcomes=lambda: dict(self.machine.outcomes),
            trace=Trace(None),
            raft_address="127.0.0.1:1",
            http_address="127.0.0.1:8500",
            transport=lambda envelope, hint, lost: self.peer,
            on_failure=self.failed.set,
        )
        if hard_state.current_term == 0:
            members = [("n1", "127.0.0.1:1"), ("n2", "127.0.0.1:2")]
            self.driver.bootstrap(Configuration.first(members if with_peer else members[:1]))
        self.peer.driver = self.driver
        self.driver.start()

    def wait_for_leadership(self) -> None:
        deadline_s = time.monotonic() + WAIT_S
        while self.driver.submit(READ).exception(WAIT_S) is not None:
            assert time.monotonic() < deadline_s

    def put(self, key: str) -> None:
        self.driver.submit(write(SetKey(key, "x"))).result(WAIT_S)

    def end(self) -> None:
        self.driver.stop()
        self.storage.close()


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Callable[..., Node]]:
    running: list[Node] = []

    def begin(policy: SnapshotPolicy = DEFAULT, *, with_peer: bool = False) -> Node:
        while running:
            running.pop().end()
        running.append(Node(tmp_path, policy, with_peer=with_peer))
        running[-1].wait_for_leadership()
        return running[-1]

    yield begin
    for node in running:
        node.end()


def test_state_is_persisted_before_messages_are_sent(start: Callable[..., Node]) -> None:
    node = start(with_peer=True)
    node.put("k")
    assert node.driver.submit(TransferLeadership("n2")).result(WAIT_S).value == "n2"
    assert [sent for sent in node.peer.sent if not sent.is_durable()] == []
    kinds = {type(sent.message) for sent in node.peer.sent}
    assert kinds >= {RequestVote, RequestVoteResponse, AppendEntries, AppendEntriesResponse}


def test_leader_publishes_step_down_before_timeout_now(start: Callable[..., Node]) -> None:
    """Otherwise two nodes could report leadership at once."""
    node = start(with_peer=True)
    node.driver.submit(TransferLeadership("n2")).result(WAIT_S)
    (timeout_now,) = [sent for sent in node.peer.sent if isinstance(sent.message, TimeoutNow)]
    assert timeout_now.status.role is not Role.LEADER


def test_writes_during_fsync_are_batched(start: Callable[..., Node]) -> None:
    node = start()
    reached, resume = threading.Event(), threading.Event()
    save, saves = node.storage.save, list[int]()

    def slow(hard_state: HardState | None, entries: Sequence[Entry]) -> None:
        reached.set()
        assert resume.wait(WAIT_S)
        saves.append(len(entries))
        save(hard_state, entries)

    node.storage.save = slow  # type: ignore[method-assign]
    writes = [node.driver.submit(write(SetKey("first", "x")))]
    assert reached.wait(WAIT_S)
    writes += [node.driver.submit(write(SetKey(f"k{number}", "x"))) for number in range(50)]
    resume.set()
    for written in writes:
        written.result(WAIT_S)
    assert saves == [1, 50]


def test_busy_leader_drops_no_request(start: Callable[..., Node], monkeypatch: pytest.MonkeyPatch) -> None:
    """Each fsync brings the next burst of writes, so requests arrive while many entries are uncommitted."""
    node = start(with_peer=True)
    bursts = [[f"k{burst}-{number}" for number in range(20)] for burst in range(5)]
    keys = [key for burst in bursts for key in burst]
    responses: queue.SimpleQueue[Future[ClientResponse]] = queue.SimpleQueue()
    save = node.storage.save

    def save_under_load(hard_state: HardState | None, entries: Sequence[Entry]) -> None:
        if bursts:
            for key in bursts.pop():
                responses.put(node.driver.submit(write(SetKey(key, "x"))))
        save(hard_state, entries)

    monkeypatch.setattr(node.storage, "save", save_under_load)
    node.put("first")
    for _ in keys:
        responses.get(timeout=WAIT_S).result(WAIT_S)
    assert [key for key in keys if node.machine.store.get(key) is None] == []


def test_leader_sends_heartbeats_during_slow_fsync(start: Callable[..., Node]) -> None:
    node = start(with_peer=True)
    save = node.storage.save

    def slow(hard_state: HardState | None, entries: Sequence[Entry]) -> None:
        node.peer.heard_heartbeat.wait(SLOW_S)
        save(hard_state, entries)

    node.storage.save = slow  # type: ignore[method-assign]
    node.put("nobody could know that this save would be slow")
    node.put("the next will be")
    assert node.peer.heard_heartbeat.is_set()
    assert [sent for sent in node.peer.sent if not sent.is_durable()] == []


@pytest.mark.parametrize("error", [sqlite3.OperationalError, OSError])
def test_failed_fsync_is_not_acknowledged_or_retried(start: Callable[..., Node], error: type[Exception]) -> None:
    node = start()
    node.put("before")
    node.storage.failing = error
    lost = node.driver.submit(write(SetKey("k", "x")))
    assert isinstance(lost.exception(WAIT_S), LeadershipLostError), "the outcome is unknown"
    assert node.failed.wait(WAIT_S)
    assert isinstance(node.driver.submit(write(SetKey("k", "x"))).exception(WAIT_S), StoppingError)
    assert node.storage.failed_calls == 1
    assert node.machine.store.get("k") is None


def test_failed_driver_reports_shutdown(start: Callable[..., Node]) -> None:
    """A sole voter's lease never expires, so the failure itself must end its leadership."""
    node = start()
    node.storage.failing = OSError
    assert node.driver.submit(write(SetKey("k", "x"))).exception(WAIT_S) is not None
    status, now = node.driver.status, time.monotonic()
    assert status.state_at(now) == "Shutdown"
    assert not status.is_leader_at(now)
    assert status.leader_at(now) is None


def test_requests_fail_promptly_after_disk_failure(start: Callable[..., Node]) -> None:
    """Covers requests queued before the driver dies and those submitted afterwards."""
    node = start()
    node.storage.failing = OSError
    node.storage.may_fail.clear()
    written = node.driver.submit(write(SetKey("k", "x")))
    assert node.storage.saving.wait(WAIT_S)
    read = node.driver.submit(READ)
    node.storage.may_fail.set()
    assert isinstance(written.exception(WAIT_S), LeadershipLostError)
    assert isinstance(read.exception(WAIT_S), StoppingError)
    assert isinstance(node.driver.submit(READ).exception(WAIT_S), StoppingError)


def test_snapshot_fsync_failure_stops_node(start: Callable[..., Node]) -> None:
    node = start()
    node.storage.failing = OSError
    snapshot = node.driver.submit(MakeSnapshot())
    assert node.failed.wait(WAIT_S)
    assert snapshot.exception(WAIT_S) is not None
    assert isinstance(node.driver.submit(MakeSnapshot()).exception(WAIT_S), StoppingError)


def test_snapshot_readback_mismatch_stops_node(start: Callable[..., Node]) -> None:
    """If the error were ignored, no snapshot would ever be taken again."""
    node = start()
    node.storage.failing = ValueError
    node.driver.submit(MakeSnapshot())
    assert node.failed.wait(WAIT_S)


def test_threshold_triggers_snapshot(start: Callable[..., Node]) -> None:
    node = start(SnapshotPolicy(threshold=20, trailing_logs=1))
    for number in range(100):
        node.put(f"k{number}")
    index = node.driver.submit(MakeSnapshot()).result(WAIT_S).value
    assert index >= 100
    assert node.driver.status.snapshot_index == index
    text = node.driver.meters.registry.get_sample_value("konsul_raft_snapshot_total", {"node_id": "n1"})
    assert text is not None
    assert text >= 3


def test_interval_triggers_snapshot(start: Callable[..., Node]) -> None:
    node = start(SnapshotPolicy(interval_s=0.01))
    node.put("k")
    deadline_s = time.monotonic() + WAIT_S
    while node.driver.status.snapshot_index < node.driver.status.applied_index:
        assert time.monotonic() < deadline_s
        node.driver.submit(READ).result(WAIT_S)


def test_snapshot_without_new_entries_is_reused(start: Callable[..., Node]) -> None:
    node = start()
    assert (
        node.driver.submit(MakeSnapshot()).result(WAIT_S).value
        == node.driver.submit(MakeSnapshot()).result(WAIT_S).value
    )


def test_writes_continue_during_snapshot(start: Callable[..., Node]) -> None:
    node = start()
    reached, resume = threading.Event(), threading.Event()
    write_snapshot = node.storage.write_snapshot

    def slow(meta: SnapshotMeta, data: Iterable[Data]) -> Snapshot:
        reached.set()
        assert resume.wait(WAIT_S)
        return write_snapshot(meta, data)

    node.storage.write_snapshot = slow  # type: ignore[method-assign]
    snapshot = node.driver.submit(MakeSnapshot())
    assert reached.wait(WAIT_S)
    node.put("meanwhile")
    assert not snapshot.done()
    resume.set()
    assert snapshot.result(WAIT_S).value < node.driver.status.applied_index


def test_restart_restores_state_and_log(start: Callable[..., Node]) -> None:
    node = start(SnapshotPolicy(threshold=20, trailing_logs=1))
    for number in range(50):
        node.put(f"k{number}")
    node.driver.submit(MakeSnapshot()).result(WAIT_S)
    node.put("later")
    before = node.machine.freeze()
    again = start()
    assert dict(again.machine.store.items()) == dict(before.store.items())
    assert again.driver.status.snapshot_index >= 50
    assert again.driver.status.last_index == node.driver.status.last_index + 1, "plus the new leader's no-op"
