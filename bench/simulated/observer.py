"""Observers of the simulated world: told of every step as it happens, between one event and the next.

An observer sees what no checker of a finished run can: every node's core after every round, what its disk has synced
and when, and what clients were told. It changes nothing; to stop the world it raises.
"""

from __future__ import annotations

from collections.abc import Sequence

from bench.core.evidence import Record
from bench.simulated.clock import DriftingClock
from bench.simulated.requests import ClientCall, Replied
from node.machine.kv import KeyValueStore, Result
from node.machine.state_machine import Frozen
from node.raft import Effects, Entry, HardState, Message, Raft, Snapshot
from node.server import ClientResponse, Leased, Lost, Status

PeerItem = Message | Lost
"""What a node takes in that is of its peers."""


class Observer:
    """Does nothing; override what is of interest. Every `at_s` is the world's time, in seconds.

    `raft` and `clock` are the node's own objects, to be read and never changed; they stay current until it crashes.
    """

    def started(self, name: str, raft: Raft, clock: DriftingClock, at_s: float) -> None:
        """The node is up with what its disk had; the first time, and after every crash."""

    def crashed(self, name: str, at_s: float) -> None:
        """The node is gone, with everything that was not synced."""

    def wiped(self, name: str) -> None:
        """The node, which is down, lost its disk, and with it whatever it had promised."""

    def copied(self, name: str) -> None:
        """The disk of the node, which is down, was copied."""

    def came_back_older(self, name: str) -> None:
        """The disk of the node, which is down, is again as it was when it was copied."""

    def clocks_differ(self) -> None:
        """Some clock runs so much faster or slower than another that leases may end too late."""

    def stepped(self, name: str, raft: Raft, effects: Effects, at_s: float, inbox: Sequence[PeerItem] = ()) -> None:
        """A round of the node is over: its effects are known, and none of them is saved or sent yet.

        `inbox` is what it had heard of its peers, in order.
        """

    def saved(
        self, name: str, hard_state: HardState | None, entries: Sequence[Entry], snapshot: Snapshot | None, at_s: float
    ) -> None:
        """This became durable; `entries` replace all from the first of them on.

        A `snapshot` came from the leader; with it, `entries` are the whole log and replace everything.
        """

    def snapshot_kept(self, name: str, snapshot: Snapshot, at_s: float) -> None:
        """A snapshot of the node's own became durable."""

    def let_go(self, name: str, first_kept: int, trailing_logs: int, at_s: float) -> None:
        """The node deletes the entries before `first_kept`; it was told to keep `trailing_logs` before its newest
        snapshot."""

    def traced(self, name: str, record: Record, at_s: float) -> None:
        """The node wrote a record to its trace."""

    def leased(self, name: str, lease: Leased, at_s: float) -> None:
        """The node wrote in its trace until when it leads, by its own clock."""

    def published(self, name: str, status: Status, at_s: float) -> None:
        """The node says something new of itself. The observer was told before of all that is in its trace by then."""

    def said(self, name: str, words: str, at_s: float) -> None:
        """The node has something to tell its operator, who finds it in its log."""

    def applied(self, name: str, entry: Entry, digest: bytes, at_s: float) -> None:
        """The node's state machine took an entry; `digest` chains every entry up to it."""

    def performed(self, name: str, entry: Entry, result: Result, store: KeyValueStore, at_s: float) -> None:
        """The entry was a command with this result; `store`, which is only to be read, has its effect."""

    def held(self, name: str, index: int, content: Frozen, at_s: float) -> None:
        """The node restored its state machine from a snapshot; this is the content after `index`."""

    def request(self, name: str, request: ClientCall, at_s: float) -> None:
        """A request reached the node, which is up. It may come again, and its client may have given up."""

    def answered(self, name: str, request: ClientCall, answer: ClientResponse, at_s: float) -> None:
        """The node has an answer to a request, with a value. What the client is told, if anything, comes later."""

    def unanswered(self, name: str, request: ClientCall, busy: bool, at_s: float) -> None:
        """A request's time ran out without an answer from the node, which is not paused. If the node is `busy`, it may
        not have taken the request in yet."""

    def replied(self, name: str, replied: Replied) -> None:
        """The node sends a reply to a request. It may be lost, and its client may have given up."""

    def never_answered(self, name: str, request: ClientCall) -> None:
        """A request has no answer although all faults are over and the nodes have converged."""
