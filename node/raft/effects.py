"""The work that the Raft core leaves to its caller: state to persist, messages to send and entries to apply."""

from __future__ import annotations

import msgspec

from node.raft.messages import AnyMessage, Entry, HardState
from node.raft.snapshot import Snapshot
from node.raft.transitions import Transition


class LogPosition(msgspec.Struct, frozen=True):
    index: int
    term: int


class ReadReady(msgspec.Struct, frozen=True):
    """A read that may be served once the entry at `index` has been applied (thesis 6.4).

    `index` is None when leadership was lost first; then the read must fail.
    """

    ticket: int
    index: int | None


class Effects(msgspec.Struct, frozen=True, kw_only=True):
    """The Raft core's output to persist, send and apply, in field order. Only `messages_before_fsync` may go first."""

    hard_state: HardState | None = None
    snapshot: Snapshot | None = None
    """Received from the leader. Store it, and restore the state machine from it before anything is applied."""
    entries: tuple[Entry, ...] = ()
    """Entries to persist. They replace the log from `entries[0].index` on, or all of it if there is a snapshot."""
    messages: tuple[AnyMessage, ...] = ()
    early_message_count: int = 0
    """Number of trailing `messages` that may be sent before persisting."""
    committed: tuple[Entry, ...] = ()
    """Entries to apply, in order. Those beyond `FlowLimits.entries_applied_at_once` follow in the next step."""
    reads: tuple[ReadReady, ...] = ()
    transitions: tuple[Transition, ...] = ()
    log_lines: tuple[str, ...] = ()
    """A line for the operator about each change of role in `transitions`, with its cause."""
    has_changes: bool = False
    """Whether the step produced anything besides messages."""

    @property
    def must_save(self) -> bool:
        return self.hard_state is not None or self.snapshot is not None or bool(self.entries)

    @property
    def messages_before_fsync(self) -> tuple[AnyMessage, ...]:
        return self.messages[len(self.messages) - self.early_message_count :]

    @property
    def messages_after_fsync(self) -> tuple[AnyMessage, ...]:
        return (
            self.messages[: len(self.messages) - self.early_message_count]
            if self.early_message_count
            else self.messages
        )


NOTHING = Effects()


class PendingEffects(msgspec.Struct):
    """The Raft core's buffer of unsaved changes, outgoing messages and other output, emptied by `Raft.take_effects`."""

    hard_state: bool = False
    snapshot: Snapshot | None = None
    first_unsaved: int | None = None
    messages: list[AnyMessage] = msgspec.field(default_factory=list)
    reads: list[ReadReady] = msgspec.field(default_factory=list)
    transitions: list[Transition] = msgspec.field(default_factory=list)
    log_lines: list[str] = msgspec.field(default_factory=list)

    @property
    def quiet(self) -> bool:
        """Whether there is nothing to persist, trace or serve. A snapshot is covered, since it is always traced."""
        return not (self.transitions or self.reads or self.hard_state or self.first_unsaved is not None)

    def mark_unsaved(self, index: int) -> None:
        self.first_unsaved = index if self.first_unsaved is None else min(self.first_unsaved, index)
