"""The thread that runs `node.server.Server` and performs its I/O.

    inbox -> step -> send the leader's entries -> persist -> trace, publish status, send, respond -> wait

Other threads use `Driver`'s public methods, which enqueue an item and may return a future. `Driver.status` is immutable
and replaced after each round, so readers never block. They must use `Status.is_leader_at` rather than the role: after a
pause they may run before the driver notices that the lease has expired.

When the disk is slow, a second thread persists while the driver keeps exchanging heartbeats (`Server.during_fsync`) and
postpones all other input. On a fast disk the thread switch would cost as much as the fsync.

Snapshots are written by a background thread, whose errors are re-raised on the driver's thread and stop the node. The
log is then compacted a little in each round, so that no write waits for ten thousand rows to be deleted.
"""

from __future__ import annotations

import logging
import math
import queue
import threading
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from typing import NamedTuple

from node import wire
from node.client_requests import ClientRequest, ClientResponse
from node.disk.storage import Storage
from node.errors import LeadershipLostError, StoppingError
from node.meters import Meters
from node.raft import Configuration, Effects, Snapshot
from node.raft.messages import AnyMessage
from node.raft.transitions import SnapshotInstalled
from node.rounds import Bootstrap, ConnectionChanged, IncomingRequest, Item, PeerUnreachable, RoundOutput, Stop
from node.server import Server
from node.snapshots import SnapshotDraft, SnapshotWritten
from node.status import Status
from node.trace import Trace
from node.transport import Transport

log = logging.getLogger(__name__)

ROWS_PER_ROUND = 500
"""Maximum number of log entries that compaction deletes in one round."""


class _SnapshotResult(NamedTuple):
    snapshot: Snapshot | None
    error: Exception | None
    took_s: float


class Driver:
    """The thread that runs `server` and does its disk and network I/O. It calls `on_failure` if it dies of an error."""

    def __init__(
        self,
        server: Server,
        *,
        storage: Storage,
        outcomes: Callable[[], Mapping[tuple[str, str], int]],
        trace: Trace,
        raft_address: str,
        http_address: str,
        transport: Callable[
            [Callable[[Sequence[AnyMessage]], wire.Envelope], Callable[[str], None], Callable[[str], None]], Transport
        ],
        on_failure: Callable[[], None],
    ) -> None:
        self._server = server
        self._storage = storage
        self.outcomes = outcomes
        """Returns command counts by kind and outcome. Thread-safe."""
        self._trace = trace
        self._raft_address = raft_address
        self._http_address = http_address
        self._transport = transport(self._envelope, self._on_connection_changed, self._on_lost)
        self._on_failure = on_failure
        self._inbox: queue.SimpleQueue[Item | _SnapshotResult | None] = queue.SimpleQueue()
        """A None item wakes the driver and is otherwise ignored."""
        self._running = True
        self._round_items: Sequence[Item | _SnapshotResult] = ()
        """The current round's input, kept so that its requests get an error if the round fails."""
        self._postponed: list[Item | _SnapshotResult] = []
        """Items that arrived during a slow fsync."""
        self._saver = ThreadPoolExecutor(1, thread_name_prefix="saver")
        self._unsent_responses: Sequence[ClientResponse] = ()
        self._snapshot_thread: threading.Thread | None = None
        self._first_kept = 0
        self._compacting = False
        self.error: Exception | None = None
        """The error that stopped the driver."""
        self.meters = Meters(server.status.node_id)
        self.meters.restores.inc(1 if server.status.snapshot_index else 0)
        self.status: Status = server.status
        self._thread = threading.Thread(target=self._run, name="driver")

    # For other threads

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        """Stop, transferring leadership first if possible. Pending requests get an error."""
        self._inbox.put(Stop())
        self._thread.join()

    def bootstrap(self, configuration: Configuration) -> None:
        """Bootstrap a cluster, unless the node already has state."""
        self._inbox.put(Bootstrap(configuration))

    def deliver(self, envelope: wire.Envelope) -> None:
        self._inbox.put(envelope)

    def submit(self, request: ClientRequest) -> Future[ClientResponse]:
        """Enqueue a request. On failure, the future raises an error listed in `node.client_requests.ERROR_CODES`."""
        future: Future[ClientResponse] = Future()
        self._inbox.put(IncomingRequest(request, future))
        if not self._running:
            # The driver may already have drained its inbox for the last time.
            self._reject_queued()
        return future

    def messages_sent(self) -> dict[str, int]:
        """Return the number of messages sent to each dialled address, including those lost on the way."""
        return self._transport.messages_sent()

    # The loop

    def _run(self) -> None:
        try:
            self._round(())
            while self._running:
                self._round(self._wait())
        except Exception as error:
            # After any error (full disk, failed fsync, violated invariant) the disk may not match the core's state, and
            # continuing could acknowledge a lost write.
            log.critical("the node stops: its driver failed", exc_info=True)
            self.error = error
            self._on_failure()
        finally:
            self._running = False
            responses = self._server.fail_all()
            self.status = self._server.status
            self._transport.close()
            _resolve_futures([*self._unsent_responses, *responses])
            self._fail_round_requests()
            for item in self._postponed:
                self._inbox.put(item)
            self._reject_queued()
            self._saver.shutdown()
            if self._snapshot_thread is not None:
                self._snapshot_thread.join()

    def _round(self, items: Iterable[Item]) -> None:
        """Run one round, persisting before it sends, applies or responds (Raft, Figure 2).

        Only `Effects.messages_before_fsync` is sent first, so that followers can fsync in parallel with the leader.
        """
        effects = self._server.step(items, time.monotonic())
        self._send(effects.messages_before_fsync)
        slow_disk = effects.must_save and self._server.fsync_is_slow
        stored = self._save_in_background(effects) if slow_disk else self._save(effects)
        began_s = time.monotonic()
        output = self._server.saved(began_s, stored)
        if effects.committed:
            self.meters.apply_s.observe(time.monotonic() - began_s)
        self._finish_round(effects, output)

    def _save(self, effects: Effects) -> Snapshot | None:
        if effects.snapshot is not None:
            self.meters.restores.inc()
            return self._storage.install(effects.hard_state, effects.snapshot, effects.entries)
        if effects.must_save:
            self._storage.save(effects.hard_state, effects.entries)
        return None

    def _save_in_background(self, effects: Effects) -> Snapshot | None:
        """Persist on another thread, and keep exchanging heartbeats until it finishes."""
        saving = self._saver.submit(self._save, effects)
        saving.add_done_callback(lambda _: self._inbox.put(None))
        arrived: Sequence[Item | _SnapshotResult] = ()
        while not saving.done():
            envelopes = [item for item in arrived if isinstance(item, wire.Envelope)]
            self._publish(self._server.during_fsync(envelopes, time.monotonic()))
            arrived = self._drain(self._until_due())
            self._postponed += arrived
        return saving.result()

    def _publish(self, output: RoundOutput) -> None:
        """Write the trace, publish the status and send the messages, in that order."""
        self._trace.write(output.trace)
        self.status = output.status
        self._send(output.messages)

    def _send(self, messages: Iterable[AnyMessage]) -> None:
        for message in messages:
            if (address := self._server.peers.addresses.get(message.recipient)) is not None:
                self._transport.send(message, address)

    def _finish_round(self, effects: Effects, output: RoundOutput) -> None:
        self._unsent_responses = output.responses
        self._publish(output)
        self._unsent_responses = ()
        _resolve_futures(output.responses)
        if output.draft is not None:
            self._snapshot_thread = threading.Thread(target=self._write_snapshot, args=(output.draft,), name="snapshot")
            self._snapshot_thread.start()
        self._compact(output.first_kept)
        for record in output.trace:
            if isinstance(record, SnapshotInstalled):
                log.info("installed the leader's snapshot at %d", record.index)
        for line in (*effects.log_lines, *output.log_lines):
            log.info("%s", line)
        for waited_s in output.commit_latencies_s:
            self.meters.commit_s.observe(waited_s)
        self._running = not output.ended

    def _wait(self) -> Iterable[Item]:
        """Wait for messages, requests or other input, at most until the server's next timer, and return them."""
        postponed, self._postponed = self._postponed, []
        self._round_items = postponed + self._drain(0.0 if self._compacting or postponed else self._until_due())
        return [self._to_server_item(item) for item in self._round_items]

    def _until_due(self) -> float | None:
        deadline_s = self._server.deadline
        return None if deadline_s == math.inf else max(0.0, deadline_s - time.monotonic())

    def _drain(self, timeout_s: float | None) -> list[Item | _SnapshotResult]:
        items: list[Item | _SnapshotResult | None] = []
        with suppress(queue.Empty):
            items.append(self._inbox.get(timeout=timeout_s))
            while True:
                items.append(self._inbox.get_nowait())
        return [item for item in items if item is not None]

    def _fail_round_requests(self) -> None:
        """Fail the client requests being processed when an error ended the driver's loop. Their outcome is unknown."""
        for item in self._round_items:
            if isinstance(item, IncomingRequest) and not item.to.done():
                item.to.set_exception(LeadershipLostError("the node failed before the request completed"))

    def _reject_queued(self) -> None:
        while True:
            try:
                item = self._inbox.get_nowait()
            except queue.Empty:
                return
            if isinstance(item, IncomingRequest):
                item.to.set_exception(StoppingError("the node is going down"))

    # Snapshots

    def _write_snapshot(self, draft: SnapshotDraft) -> None:
        began_s = time.monotonic()
        snapshot, failure = None, None
        try:
            snapshot = self._storage.write_snapshot(draft.meta, draft.content.lines())
        except Exception as error:  # noqa: BLE001
            # Pass every error to the driver, including a checksum mismatch on read-back. If it were swallowed here, the
            # node would never take another snapshot.
            failure = error
        self._inbox.put(_SnapshotResult(snapshot, failure, time.monotonic() - began_s))

    def _to_server_item(self, item: Item | _SnapshotResult) -> Item:
        if not isinstance(item, _SnapshotResult):
            return item
        if item.snapshot is None:
            assert item.error is not None
            raise item.error
        self.meters.snapshot_s.observe(item.took_s)
        self.meters.snapshots.inc()
        meta = item.snapshot.meta
        log.info("took a snapshot at %d, %d bytes", meta.index, len(item.snapshot.data))
        return SnapshotWritten(item.snapshot, self._storage.keep_snapshot(item.snapshot))

    def _compact(self, first_kept: int) -> None:
        if first_kept:
            self._first_kept, self._compacting = first_kept, True
        if self._compacting:
            self._compacting = self._storage.compact(self._first_kept, at_most=ROWS_PER_ROUND)

    # Transport callbacks, called from the transport's threads

    def _on_connection_changed(self, peer: str) -> None:
        self._inbox.put(ConnectionChanged(peer))

    def _on_lost(self, peer: str) -> None:
        self._inbox.put(PeerUnreachable(peer))

    def _envelope(self, messages: Sequence[AnyMessage]) -> wire.Envelope:
        status = self.status
        return wire.Envelope(
            sender=status.node_id,
            cluster_id=status.cluster_id,
            raft_address=self._raft_address,
            http_address=self._http_address,
            messages=tuple(messages),
        )


def _resolve_futures(responses: Iterable[ClientResponse]) -> None:
    for response in responses:
        if response.error is None:
            response.to.set_result(response)
        else:
            response.to.set_exception(response.error)
