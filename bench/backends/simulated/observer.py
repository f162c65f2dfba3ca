"""Hooks that the simulator calls on every event.

An observer sees more than a checker of a finished run: each node's Raft state after every step, every fsync, and every
response. It must not change anything. To stop the run, it raises an exception.
"""

from collections.abc import Sequence

from bench.backends.simulated.clock import DriftingClock
from bench.backends.simulated.disk import Content, DiskWrite
from bench.backends.simulated.requests import ClientCall
from bench.core.evidence import TraceRecord
from bench.core.operations import Response
from node.client_requests import ClientResponse
from node.machine.kv import KeyValueStore, Result
from node.machine.state_machine import FrozenState
from node.raft import Effects, Entry, Message, Raft, Snapshot
from node.records import Leased
from node.rounds import PeerUnreachable
from node.status import Status

PeerItem = Message | PeerUnreachable
"""A message from a peer, or the loss of its connection."""


class Observer:
    """Hooks that the simulator calls on each event, for a subclass to check invariants. `at_s` is virtual time.

    `raft` and `clock` are the node's own objects. They are read-only here and stay current until the process ends.
    """

    checks_statuses = False
    """Whether `published` checks each status, so that the backend need not poll them."""

    def started(self, name: str, raft: Raft, clock: DriftingClock, at_s: float) -> None:
        """Observe a node's start or restart."""

    def killed(self, name: str, at_s: float) -> None:
        """Observe the end of a node's process, whether by a kill, a crash or a graceful shutdown."""

    def disk_replaced(self, name: str, content: Content) -> None:
        """Observe the loss of a stopped node's disk. `content` is empty, or comes from a backup."""

    def clocks_differ(self) -> None:
        """Observe the nodes' clock rates drifting so far apart that read leases are no longer safe."""

    def stepped(self, name: str, raft: Raft, effects: Effects, at_s: float, inbox: Sequence[PeerItem] = ()) -> None:
        """Observe a Raft step before its effects are persisted or sent. `inbox` is its input from peers, in order."""

    def saved(self, name: str, write: DiskWrite, at_s: float) -> None:
        """Observe a completed fsync. Its `entries` replace the log from their first index on.

        With a `snapshot` from the leader, `entries` replace the whole log.
        """

    def snapshot_saved(self, name: str, snapshot: Snapshot, at_s: float) -> None:
        """Observe a local snapshot becoming durable."""

    def compacted(self, name: str, first_kept: int, trailing_logs: int, at_s: float) -> None:
        """Observe a log compaction, just before the node deletes the entries below index `first_kept` from its disk.

        `trailing_logs` is the number of entries that the node is configured to keep behind a snapshot.
        """

    def traced(self, name: str, record: TraceRecord, at_s: float) -> None:
        """Observe a Raft event, such as a vote, that a node has just appended to its trace."""

    def leased(self, name: str, lease: Leased, at_s: float) -> None:
        """Observe a change of a leader's read lease, whose times are on the node's clock."""

    def published(self, name: str, status: Status, at_s: float) -> None:
        """Observe a change of the node's status, such as its role. `traced` has already reported earlier events."""

    def performed(self, name: str, entry: Entry, result: Result, store: KeyValueStore, at_s: float) -> None:
        """Observe a log entry that the state machine has applied. `store` is read-only and includes its effect."""

    def restored(self, name: str, index: int, content: FrozenState, at_s: float) -> None:
        """Observe a restore from a snapshot. `content` is the state after `index`."""

    def request(self, name: str, request: ClientCall, at_s: float) -> None:
        """Observe a request's arrival at a node. It may be a duplicate, and its client may have timed out."""

    def answered(self, name: str, request: ClientCall, answer: ClientResponse, at_s: float) -> None:
        """Observe a successful result from the server, before the HTTP reply is built."""

    def timed_out(self, name: str, request: ClientCall, busy: bool, at_s: float) -> None:
        """Observe a request timeout on a running node. A `busy` node may not have read the request yet."""

    def replied(self, name: str, request: ClientCall, response: Response, at_s: float) -> None:
        """Observe an outgoing HTTP reply. It may get lost, and its client may have timed out."""

    def never_answered(self, name: str, request: ClientCall) -> None:
        """Observe a request that is still open after all faults have healed and the nodes have converged."""
