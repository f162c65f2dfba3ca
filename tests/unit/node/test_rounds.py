"""The order of the driver's actions, with a scripted server and fake I/O. `test_driver` uses a real server."""

from __future__ import annotations

import logging
import math
import queue
import random
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future
from typing import NamedTuple

import msgspec
import pytest

from node import wire
from node.client_requests import ClientResponse, Read
from node.disk.storage import Storage
from node.driver import ROWS_PER_ROUND, Driver
from node.errors import LeadershipLostError, StoppingError
from node.machine.state_machine import FrozenState, StateMachine
from node.raft import (
    Configuration,
    Effects,
    Entry,
    EntryKind,
    FlowLimits,
    HardState,
    Log,
    PreVote,
    Raft,
    Snapshot,
    SnapshotMeta,
    Timing,
    Transition,
)
from node.raft.effects import NOTHING
from node.raft.messages import AnyMessage
from node.raft.snapshot import Data
from node.records import Stopped
from node.rounds import Bootstrap, ConnectionChanged, IncomingRequest, Item, RoundOutput, Stop
from node.server import Server
from node.snapshots import SnapshotDraft, SnapshotPolicy, SnapshotWritten
from node.trace import Trace
from node.transport import Transport

WAIT_S = 20.0
READ = Read(("k",))
CONFIGURATION = Configuration.first([("n1", "127.0.0.1:1"), ("n2", "127.0.0.1:2")])
META = SnapshotMeta(7, 3, CONFIGURATION, 1)
IN_MEMORY = Snapshot(META, b"in memory")
STORED = Snapshot(META, b"in the file")
VOTE = HardState(3, "n2")
ENTRIES = (Entry(1, 3, EntryKind.NOOP, b""),)
LINE = Stopped(at_s=0.0, term=3)
FALLBACK_INDEX = 5


def message(recipient: str) -> PreVote:
    return PreVote(sender="n1", recipient=recipient, term=1, next_term=2, last_log_index=0, last_log_term=0)


class Round(NamedTuple):
    """The server's scripted output for one round."""

    effects: Effects = NOTHING
    trace: Sequence[Transition] = ()
    messages: Sequence[AnyMessage] = ()
    draft: SnapshotDraft | None = None
    first_kept: int = 0
    log_lines: Sequence[str] = ()
    commit_latencies_s: Sequence[float] = ()
    error: Exception | None = None
    """If set, every response is this error."""
    responses: bool = True
    """Whether the round completes pending requests and a pending stop."""
    deadline: float = math.inf


class Recorder:
    """A log of actions, each with the term published at the time. Actions in `failing` raise."""

    def __init__(self) -> None:
        self.events: list[tuple[str, int]] = []
        self.failing: dict[str, Exception] = {}
        self.release_on = ""
        """The action that releases all held actions."""
        self.reached: dict[str, threading.Event] = {}
        self.released: dict[str, threading.Event] = {}
        self.published: Callable[[], int] = lambda: 0

    def note(self, action: str) -> None:
        if action == self.release_on:
            self.release_all()
        if action in self.reached:
            self.reached[action].set()
            assert self.released[action].wait(WAIT_S)
        self.events.append((action, self.published()))
        if action in self.failing:
            raise self.failing[action]

    def hold(self, action: str) -> None:
        """Block `action` until `release_all` is called."""
        self.reached[action], self.released[action] = threading.Event(), threading.Event()

    def wait_for(self, action: str) -> None:
        assert self.reached[action].wait(WAIT_S)

    def release_all(self) -> None:
        for waiting in self.released.values():
            waiting.set()


class ScriptedServer(Server):
    """A server that replays scripted rounds, then empty ones.

    Each round increments the term. Every response has the value `READ`.
    """

    def __init__(self, record: Recorder, rounds: Iterable[Round], snapshot_index: int) -> None:
        core = Raft(
            "n1",
            log=Log(),
            hard_state=HardState(),
            timing=Timing(),
            limits=FlowLimits(),
            rng=random.Random(1),
            now=0.0,
        )
        super().__init__(core, StateMachine(), policy=SnapshotPolicy(), process=1, now=0.0)
        self.peers.addresses = {"n2": "127.0.0.1:2"}
        self.status = msgspec.structs.replace(self.status, snapshot_index=snapshot_index)
        self.inputs: queue.SimpleQueue[tuple[Item, ...]] = queue.SimpleQueue()
        self.stored: list[Snapshot | None] = []
        self._record = record
        self._rounds = iter(rounds)
        self._round = Round()
        self._waiting: list[Future[ClientResponse]] = []
        self._stopping = False

    def step(self, items: Iterable[Item], now: float) -> Effects:
        self._record.note("step")
        taken = tuple(items)
        self.inputs.put(taken)
        self._round = next(self._rounds, Round())
        self._waiting += [item.to for item in taken if isinstance(item, IncomingRequest)]
        self._stopping = self._stopping or any(isinstance(item, Stop) for item in taken)
        self.deadline = self._round.deadline
        return self._round.effects

    def saved(self, now: float, stored: Snapshot | None = None) -> RoundOutput:
        self._record.note("saved")
        self.stored.append(stored)
        term = self.status.term + 1
        self.status = msgspec.structs.replace(self.status, term=term, cluster_id=f"as known in term {term}")
        current = self._round
        return RoundOutput(
            trace=current.trace,
            status=self.status,
            messages=current.messages,
            responses=self._answers() if current.responses else (),
            draft=current.draft,
            first_kept=current.first_kept,
            log_lines=current.log_lines,
            commit_latencies_s=current.commit_latencies_s,
            ended=current.responses and self._stopping,
        )

    def fail_all(self) -> list[ClientResponse]:
        self._record.note("give up")
        self.status = msgspec.structs.replace(self.status, ended=True)
        return [response._replace(value=None, error=LeadershipLostError()) for response in self._answers()]

    def _answers(self) -> list[ClientResponse]:
        waiting, self._waiting = self._waiting, []
        for future in waiting:
            future.add_done_callback(lambda _: self._record.note("answer"))
        return [ClientResponse(future, READ, self._round.error) for future in waiting]


class FakeStorage(Storage):
    """Fake storage. `compact` reports more work `portions` times."""

    def __init__(self, record: Recorder, portions: int) -> None:
        self.saves: list[tuple[HardState | None, Sequence[Entry]]] = []
        self.installed: list[tuple[HardState | None, Snapshot, Sequence[Entry]]] = []
        self.written: list[tuple[SnapshotMeta, bytes]] = []
        self.compactions: list[tuple[int, int]] = []
        self._record = record
        self._portions = portions

    def save(self, hard_state: HardState | None, entries: Sequence[Entry]) -> None:
        self._record.note("save")
        self.saves.append((hard_state, entries))

    def install(self, hard_state: HardState | None, snapshot: Snapshot, entries: Sequence[Entry]) -> Snapshot:
        self._record.note("install")
        self.installed.append((hard_state, snapshot, entries))
        return STORED

    def write_snapshot(self, meta: SnapshotMeta, data: Iterable[Data]) -> Snapshot:
        self._record.note("write snapshot")
        self.written.append((meta, b"".join(data)))
        return STORED

    def keep_snapshot(self, snapshot: Snapshot) -> int:
        assert snapshot is STORED
        self._record.note("keep snapshot")
        return FALLBACK_INDEX

    def compact(self, first_kept: int, *, at_most: int) -> bool:
        self._record.note("compact")
        self.compactions.append((first_kept, at_most))
        self._portions -= 1
        return self._portions >= 0


class FakeTrace(Trace):
    def __init__(self, record: Recorder) -> None:
        super().__init__(None)
        self._record = record

    def write(self, records: Iterable[Transition]) -> None:
        for _ in records:
            self._record.note("trace")


class FakeTransport(Transport):
    """A transport that records messages."""

    def __init__(
        self,
        record: Recorder,
        envelope: Callable[[Sequence[AnyMessage]], wire.Envelope],
        hint: Callable[[str], None],
        lost: Callable[[str], None],
    ) -> None:
        super().__init__(envelope, hint, lost, dial={}, stable_after_s=1.0)
        self.envelope, self.hint = envelope, hint
        self.sent: list[tuple[AnyMessage, str]] = []
        self._record = record

    def send(self, message: AnyMessage, address: str) -> None:
        self._record.note("send")
        self.sent.append((message, address))

    def close(self) -> None:
        self._record.note("close")


class Harness:
    """A driver wired to fakes."""

    def __init__(self, rounds: Iterable[Round], portions: int, snapshot_index: int) -> None:
        self.record = Recorder()
        self.failed = threading.Event()
        self.server = ScriptedServer(self.record, rounds, snapshot_index)
        self.disk = FakeStorage(self.record, portions)
        self.driver = Driver(
            self.server,
            storage=self.disk,
            outcomes=dict,
            trace=FakeTrace(self.record),
            raft_address="127.0.0.1:1",
            http_address="127.0.0.1:8500",
            transport=self._connected,
            on_failure=self._on_failure,
        )
        self.record.published = lambda: self.driver.status.term

    def _on_failure(self) -> None:
        self.record.note(f"failed: {self.driver.error is not None}")
        self.failed.set()

    def _connected(
        self,
        envelope: Callable[[Sequence[AnyMessage]], wire.Envelope],
        hint: Callable[[str], None],
        lost: Callable[[str], None],
    ) -> FakeTransport:
        self.network = FakeTransport(self.record, envelope, hint, lost)
        return self.network

    def start(self, *, failing: str = "", error: Exception | None = None, held: str = "") -> Harness:
        """Start the driver. The action `failing` raises, and the action `held` blocks until released."""
        if failing:
            self.record.failing[failing] = error or OSError("disk I/O error")
        if held:
            self.record.hold(held)
        self.driver.start()
        return self

    def ask(self) -> ClientResponse:
        return self.driver.submit(READ).result(WAIT_S)

    def wait_for_failure(self) -> None:
        assert self.failed.wait(WAIT_S)

    def next_items(self) -> tuple[Item, ...]:
        """Return the items passed to the server's next round."""
        return self.server.inputs.get(timeout=WAIT_S)

    def events_from(self, action: str) -> list[tuple[str, int]]:
        """Stop the driver and return all events from the first `action` on."""
        self.driver.stop()
        events = self.record.events
        return events[[name for name, _ in events].index(action) :]

    def metric(self, sample: str, **labels: str) -> float | None:
        return self.driver.meters.registry.get_sample_value(f"konsul_raft_{sample}", {"node_id": "n1", **labels})


MakeHarness = Callable[..., Harness]


@pytest.fixture
def make_harness() -> Iterator[MakeHarness]:
    """A factory for unstarted harnesses, which are stopped after the test."""
    harnesses: list[Harness] = []

    def begin(*rounds: Round, portions: int = 0, snapshot_index: int = 0) -> Harness:
        harnesses.append(Harness(rounds, portions, snapshot_index))
        return harnesses[-1]

    yield begin
    for harness in harnesses:
        harness.record.release_all()
        harness.driver.stop()


def saving(hard_state: HardState | None, entries: tuple[Entry, ...] = (), snapshot: Snapshot | None = None) -> Effects:
    return msgspec.structs.replace(NOTHING, hard_state=hard_state, entries=entries, snapshot=snapshot)


FULL = Round(saving(VOTE, ENTRIES), trace=(LINE,), messages=(message("n2"), message("n2")), first_kept=2)


def test_round_order_is_persist_trace_publish_send_respond(make_harness: MakeHarness) -> None:
    harness = make_harness(Round(), FULL).start()
    harness.ask()
    assert harness.events_from("save")[:7] == [
        *(("save", 1), ("saved", 1), ("trace", 1)),
        *(("send", 2), ("send", 2), ("answer", 2), ("compact", 2)),
    ]
    assert harness.network.sent == [(message("n2"), "127.0.0.1:2")] * 2


def test_early_messages_are_sent_before_fsync(make_harness: MakeHarness) -> None:
    effects = msgspec.structs.replace(
        saving(None, ENTRIES), messages=(message("n3"), message("n2")), early_message_count=1
    )
    harness = make_harness(Round(), Round(effects, messages=effects.messages_after_fsync)).start()
    harness.ask()
    assert harness.events_from("send")[:3] == [("send", 1), ("save", 1), ("saved", 1)]
    assert [sent for sent, _ in harness.network.sent] == [message("n2")], "n3 has no address"


@pytest.mark.parametrize(
    ("hard_state", "entries"), [(VOTE, ()), (HardState(3), ()), (None, ENTRIES), (HardState(3), ENTRIES)]
)
def test_effects_are_persisted_unchanged(
    make_harness: MakeHarness, hard_state: HardState | None, entries: tuple[Entry, ...]
) -> None:
    """Includes a vote on its own, in a term that is already persisted."""
    harness = make_harness(Round(saving(hard_state, entries))).start()
    harness.ask()
    assert harness.disk.saves == [(hard_state, entries)]


def test_round_without_changes_skips_disk(make_harness: MakeHarness) -> None:
    harness = make_harness(Round(messages=(message("n2"),))).start()
    harness.ask()
    assert harness.disk.saves == []
    assert len(harness.network.sent) == 1


def test_installed_snapshot_is_replaced_by_file_copy(make_harness: MakeHarness) -> None:
    """Otherwise the received bytes would stay in memory next to the restored state."""
    harness = make_harness(Round(saving(VOTE, ENTRIES, IN_MEMORY), trace=(LINE,))).start()
    harness.ask()
    assert harness.disk.installed == [(VOTE, IN_MEMORY, ENTRIES)]
    assert harness.disk.saves == []
    assert harness.server.stored[0] is STORED
    assert harness.events_from("install")[:3] == [("install", 0), ("saved", 0), ("trace", 0)]
    assert harness.metric("restore_total") == 1


def test_only_messages_without_address_are_dropped(make_harness: MakeHarness) -> None:
    harness = make_harness(Round(messages=(message("n3"), message("n2")))).start()
    harness.ask()
    assert [sent.recipient for sent, _ in harness.network.sent] == ["n2"]


def test_first_round_has_no_items(make_harness: MakeHarness) -> None:
    harness = make_harness()
    pending = harness.driver.submit(READ)
    harness.start()
    assert pending.result(WAIT_S).value == READ
    assert [len(harness.next_items()) for _ in range(2)] == [0, 1]


def test_queued_items_form_one_round_in_order(make_harness: MakeHarness) -> None:
    harness = make_harness(Round(saving(VOTE))).start(held="save")
    harness.record.wait_for("save")
    envelope = harness.network.envelope([message("n2")])
    harness.driver.bootstrap(CONFIGURATION)
    harness.driver.deliver(envelope)
    harness.network.hint("n2")
    pending = harness.driver.submit(READ)
    harness.record.release_all()
    assert pending.result(WAIT_S).value == READ
    assert harness.next_items() == ()
    assert harness.next_items() == (
        Bootstrap(CONFIGURATION),
        envelope,
        ConnectionChanged("n2"),
        IncomingRequest(READ, pending),
    )


def test_deadline_starts_round_without_input(make_harness: MakeHarness) -> None:
    harness = make_harness(Round(deadline=-math.inf), Round(deadline=time.monotonic() + 0.01)).start()
    assert [harness.next_items() for _ in range(3)] == [(), (), ()]
    harness.ask()


def test_envelope_uses_published_status(make_harness: MakeHarness) -> None:
    harness = make_harness(Round(), Round(saving(VOTE))).start(held="save")
    pending = harness.driver.submit(READ)
    harness.record.wait_for("save")
    published = harness.driver.status
    harness.record.release_all()
    pending.result(WAIT_S)
    for status in (published, harness.driver.status):
        harness.driver.status = status
        assert harness.network.envelope([message("n2")]) == wire.Envelope(
            sender="n1",
            cluster_id=status.cluster_id,
            raft_address="127.0.0.1:1",
            http_address="127.0.0.1:8500",
            messages=(message("n2"),),
        )


def test_log_is_compacted_one_portion_per_round(make_harness: MakeHarness) -> None:
    harness = make_harness(Round(), Round(first_kept=600), *[Round()] * 4, portions=2).start()
    harness.ask()
    assert [len(harness.next_items()) for _ in range(4)] == [0, 1, 0, 0]
    harness.ask()
    assert harness.disk.compactions == [(600, ROWS_PER_ROUND)] * 3
    assert [term for action, term in harness.record.events if action == "compact"] == [2, 3, 4]


def draft() -> SnapshotDraft:
    return SnapshotDraft(META, StateMachine().freeze())


def test_snapshot_is_written_in_background_then_reported(make_harness: MakeHarness) -> None:
    harness = make_harness(Round(draft=draft())).start(held="write snapshot")
    harness.ask()
    harness.record.release_all()
    assert [len(harness.next_items()) for _ in range(2)] == [0, 1]
    assert harness.next_items() == (SnapshotWritten(STORED, FALLBACK_INDEX),)
    ((meta, data),) = harness.disk.written
    assert meta == META
    assert FrozenState.decode(data).digest == draft().content.digest
    assert harness.metric("snapshot_total") == 1
    assert harness.metric("snapshot_duration_seconds_count") == 1


@pytest.mark.parametrize("error", [OSError("no space"), ValueError("checksum mismatch")])
@pytest.mark.parametrize("where", ["write snapshot", "keep snapshot"])
def test_snapshot_disk_error_stops_node(make_harness: MakeHarness, where: str, error: Exception) -> None:
    harness = make_harness(Round(draft=draft())).start(failing=where, error=error)
    harness.wait_for_failure()
    assert harness.events_from(where)[1:] == [("failed: True", 1), ("give up", 1), ("close", 1)]


@pytest.mark.parametrize("error", [OSError("no space"), AssertionError("a broken invariant")])
@pytest.mark.parametrize("where", ["step", "save", "install", "saved"])
def test_failed_round_has_no_output(make_harness: MakeHarness, where: str, error: Exception) -> None:
    harness = make_harness(FULL._replace(effects=saving(VOTE, ENTRIES, IN_MEMORY if where == "install" else None)))
    pending = [harness.driver.submit(READ) for _ in range(2)]
    harness.start(failing=where, error=error)
    for late in [*pending, harness.driver.submit(READ)]:
        assert isinstance(late.exception(WAIT_S), StoppingError)
    assert harness.events_from(where)[1:] == [("failed: True", 0), ("give up", 0), ("close", 0)]
    assert harness.driver.error
    assert harness.driver.status.ended


def test_responses_survive_trace_failure(make_harness: MakeHarness) -> None:
    """The round is already durable, so its clients should get their results."""
    harness = make_harness(Round(), FULL)
    pending = harness.driver.submit(READ)
    harness.start(failing="trace")
    assert pending.result(WAIT_S).value == READ
    assert [action for action, _ in harness.events_from("trace")] == [
        "trace",
        "failed: True",
        "give up",
        "close",
        "answer",
    ]


def test_failure_after_response_does_not_respond_twice(make_harness: MakeHarness) -> None:
    """Completing a future twice raises, which would leave later requests waiting."""
    harness = make_harness(Round(), FULL)
    answered = harness.driver.submit(READ)
    harness.start(failing="compact", held="compact")
    assert answered.result(WAIT_S).value == READ
    late = harness.driver.submit(READ)
    harness.record.release_all()
    assert isinstance(late.exception(WAIT_S), StoppingError)
    assert harness.driver.error


def test_failure_is_published_before_pending_requests_fail(make_harness: MakeHarness) -> None:
    harness = make_harness(Round(), Round(responses=False), Round(saving(VOTE)))
    pending = harness.driver.submit(READ)
    ended: list[bool] = []
    pending.add_done_callback(lambda _: ended.append(harness.driver.status.ended))
    harness.start(failing="save")
    assert [len(harness.next_items()) for _ in range(2)] == [0, 1]
    harness.network.hint("n2")
    assert isinstance(pending.exception(WAIT_S), LeadershipLostError)
    harness.driver.stop()  # A future wakes its waiters before it runs its callbacks.
    assert ended == [True]


def test_driver_runs_until_server_ends(make_harness: MakeHarness) -> None:
    """A leadership transfer takes several rounds, and the last round's messages must be sent."""
    handing_over = Round(messages=(message("n2"),), responses=False, deadline=0.0)
    harness = make_harness(Round(), handing_over, handing_over, FULL).start()
    assert harness.next_items() == ()
    harness.driver.stop()
    assert harness.next_items() == (Stop(),)
    assert len(harness.network.sent) == 4
    assert [action for action, _ in harness.record.events[-3:]] == ["compact", "give up", "close"]
    assert not harness.driver.error
    assert harness.driver.status.ended


def test_requests_during_shutdown_are_rejected(make_harness: MakeHarness) -> None:
    harness = make_harness(Round(), FULL).start(held="save")

    def stop() -> None:
        harness.driver.stop()
        harness.record.note("stopped")

    stopping = threading.Thread(target=stop)
    stopping.start()
    harness.record.wait_for("save")
    late = [harness.driver.submit(READ) for _ in range(2)]
    harness.record.release_all()
    stopping.join(WAIT_S)
    for pending in [*late, harness.driver.submit(READ)]:
        assert isinstance(pending.exception(WAIT_S), StoppingError)
    assert [action for action, _ in harness.record.events[-2:]] == ["close", "stopped"], "it was waited for"


def test_stop_waits_for_snapshot_writer_but_clients_do_not(
    make_harness: MakeHarness,
) -> None:
    harness = make_harness(Round(), Round(draft=draft(), responses=False), Round(saving(VOTE)))
    harness.record.release_on = "answer"
    pending = harness.driver.submit(READ)
    harness.start(failing="save", held="write snapshot")
    harness.record.wait_for("write snapshot")
    harness.network.hint("n2")
    assert isinstance(pending.exception(WAIT_S), LeadershipLostError)
    assert {action for action, _ in harness.events_from("close")} == {"close", "answer", "write snapshot"}


def test_requests_of_failed_round_have_unknown_outcome(make_harness: MakeHarness) -> None:
    harness = make_harness(Round()).start(held="saved")
    harness.record.wait_for("saved")
    pending = [harness.driver.submit(READ) for _ in range(3)]
    harness.record.failing["step"] = OSError("disk I/O error")
    harness.record.release_all()
    assert [type(late.exception(WAIT_S)) for late in pending] == [LeadershipLostError] * 3


def test_round_is_logged_and_measured(make_harness: MakeHarness, caplog: pytest.LogCaptureFixture) -> None:
    committed = msgspec.structs.replace(NOTHING, committed=ENTRIES)
    with caplog.at_level(logging.INFO):
        harness = make_harness(
            Round(committed, log_lines=("Leader in term 3",), commit_latencies_s=(0.5, 0.25))
        ).start()
        harness.ask()
    assert "Leader in term 3" in caplog.text
    assert harness.metric("commit_duration_seconds_sum") == 0.75
    assert harness.metric("apply_duration_seconds_count") == 1


def test_error_response_raises_from_future(make_harness: MakeHarness) -> None:
    harness = make_harness(Round(), Round(error=LeadershipLostError())).start()
    assert isinstance(harness.driver.submit(READ).exception(WAIT_S), LeadershipLostError)
    assert not harness.driver.error


@pytest.mark.parametrize(("snapshot_index", "restored"), [(0, 0), (7, 1)])
def test_starting_from_snapshot_counts_as_restore(
    make_harness: MakeHarness, snapshot_index: int, restored: int
) -> None:
    assert make_harness(snapshot_index=snapshot_index).start().metric("restore_total") == restored
