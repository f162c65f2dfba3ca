"""A flat, deterministic key-value store. Pure.

Every write is a `Command`, stored as JSON in the log. A command with a client ID and a sequence number takes effect
once: a retry gets the cached result (Raft §8). Otherwise a retried write could undo a newer one.

Only the `MAX_SESSIONS` most recent clients, in log order, have a cached result. A retry by an evicted client takes
effect again. Thesis 6.3 avoids this by registering clients, which this store does not do.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import ItemsView, Iterable, Mapping
from enum import StrEnum
from typing import Annotated

import msgspec

MAX_SESSIONS = 10_000
"""Must be the same on every server."""

Index = Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)]


class SetKey(msgspec.Struct, frozen=True, tag="set"):
    key: str
    value: str
    flags: Index = 0
    cas: Index | None = None
    """The expected modify_index; 0 means that the key must not exist."""


class DeleteKey(msgspec.Struct, frozen=True, tag="delete"):
    key: str
    cas: Index | None = None


class Batch(msgspec.Struct, frozen=True, tag="batch"):
    """Several writes applied atomically: if any CAS fails, nothing changes.

    Every `cas` refers to the state before the batch. Each key appears once. Deleting a missing key is not an error.
    """

    operations: tuple[SetKey | DeleteKey, ...]


class Command(msgspec.Struct, frozen=True):
    operation: SetKey | DeleteKey | Batch
    client_id: str = ""
    sequence: Index = 0
    """Counts the client's writes from 1; 0 disables deduplication."""

    def encode(self) -> bytes:
        return msgspec.json.encode(self)

    @classmethod
    def decode(cls, data: bytes) -> Command:
        return _DECODER.decode(data)

    @property
    def kind(self) -> str:
        """The `command_type` metric label. A batch is named after its first operation."""
        if isinstance(self.operation, Batch):
            return f"batch_{_kind(self.operation.operations[0])}"
        return _kind(self.operation)


_DECODER = msgspec.json.Decoder(Command)


def _kind(operation: SetKey | DeleteKey) -> str:
    name = "set" if isinstance(operation, SetKey) else "delete"
    return name if operation.cas is None else f"{name}_cas"


class Decision(StrEnum):
    DONE = "done"
    MISSING = "missing"
    CONFLICT = "conflict"
    SUPERSEDED = "superseded"
    """A later write by the same client was already applied, so this one's outcome is unknown."""


class Value(msgspec.Struct, frozen=True, gc=False, array_like=True):
    value: str
    flags: int
    create_index: int
    modify_index: int


class Result(msgspec.Struct, frozen=True):
    """The result of applying a write to the store.

    `modify_index` is the write's log index on success, the key's version after a failed single-key CAS, and else 0.
    """

    status: Decision
    modify_index: int
    conflicts: dict[str, int] = {}
    """For a rejected batch, the actual modify_index of each key whose CAS failed."""


class Session(msgspec.Struct, frozen=True, array_like=True):
    """The sequence number and result of a client's last write."""

    sequence: int
    result: Result


class KeyValueStore:
    def __init__(
        self,
        values: Mapping[str, Value] | Iterable[tuple[str, Value]] = (),
        sessions: Mapping[str, Session] | Iterable[tuple[str, Session]] = (),
    ) -> None:
        self._values = dict(values)
        self._sessions = OrderedDict(sessions)
        self._changes = 0
        """A seqlock counter: odd while an operation is changing keys."""

    def __len__(self) -> int:
        return len(self._values)

    def get(self, key: str) -> Value | None:
        return self._values.get(key)

    def get_all(self, keys: Iterable[str]) -> dict[str, Value | None]:
        """Read `keys` atomically. Safe on any thread."""
        keys = tuple(keys)
        while True:
            changes, values = self._changes, self._values
            result = {key: values.get(key) for key in keys}
            if changes == self._changes and not changes % 2:
                return result

    def copy(self) -> KeyValueStore:
        """Return a shallow copy, which suffices because values are immutable."""
        return KeyValueStore(self._values, self._sessions)

    def replace(self, other: KeyValueStore) -> None:
        """Take over the contents of `other`. Concurrent readers see either the old or the new values."""
        self._values, self._sessions = other._values, other._sessions

    def items(self) -> ItemsView[str, Value]:
        return self._values.items()

    def sessions(self) -> ItemsView[str, Session]:
        """Return the sessions, least recently used first."""
        return self._sessions.items()

    def apply(self, index: int, command: Command) -> Result:
        """Apply the command at `index`, unless it is a duplicate."""
        if not command.sequence:
            return self._perform(index, command.operation)
        session = self._sessions.get(command.client_id)
        if session is None or command.sequence > session.sequence:
            session = Session(command.sequence, self._perform(index, command.operation))
        elif command.sequence < session.sequence:
            return Result(Decision.SUPERSEDED, 0)
        self._sessions[command.client_id] = session
        self._sessions.move_to_end(command.client_id)
        if len(self._sessions) > MAX_SESSIONS:
            self._sessions.popitem(last=False)
        return session.result

    def _perform(self, index: int, operation: SetKey | DeleteKey | Batch) -> Result:
        if isinstance(operation, Batch):
            return self._perform_all(index, operation.operations)
        current_index = self._modify_index(operation.key)
        if not self._cas_holds(operation):
            return Result(Decision.CONFLICT, current_index)
        if isinstance(operation, DeleteKey) and not current_index:
            return Result(Decision.MISSING, 0)
        self._change(index, (operation,))
        return Result(Decision.DONE, index)

    def _perform_all(self, index: int, operations: tuple[SetKey | DeleteKey, ...]) -> Result:
        conflicts = {op.key: self._modify_index(op.key) for op in operations if not self._cas_holds(op)}
        if conflicts:
            return Result(Decision.CONFLICT, 0, conflicts)
        self._change(index, operations)
        return Result(Decision.DONE, index)

    def _modify_index(self, key: str) -> int:
        value = self._values.get(key)
        return value.modify_index if value else 0

    def _cas_holds(self, operation: SetKey | DeleteKey) -> bool:
        return operation.cas is None or operation.cas == self._modify_index(operation.key)

    def _change(self, index: int, operations: tuple[SetKey | DeleteKey, ...]) -> None:
        self._changes += 1
        for operation in operations:
            self._change_one(index, operation)
        self._changes += 1

    def _change_one(self, index: int, operation: SetKey | DeleteKey) -> None:
        if isinstance(operation, DeleteKey):
            self._values.pop(operation.key, None)
            return
        old = self._values.get(operation.key)
        created = old.create_index if old else index
        self._values[operation.key] = Value(operation.value, operation.flags, created, index)
