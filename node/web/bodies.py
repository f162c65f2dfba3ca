"""Schemas of the JSON request bodies. Every field is validated during decoding."""

from __future__ import annotations

from typing import Annotated, ClassVar

import msgspec

from node.machine.kv import Batch, DeleteKey, Index, SetKey
from node.raft.messages import Name
from node.wire import HostPort, check_address

MAX_KEYS = 1000
MAX_CLIENT_ID = 128

Key = Annotated[str, msgspec.Meta(min_length=1)]
Keys = Annotated[list[Key], msgspec.Meta(min_length=1, max_length=MAX_KEYS)]
Items = Annotated[dict[Key, str], msgspec.Meta(min_length=1, max_length=MAX_KEYS)]


def check_session(client_id: str, sequence: int) -> None:
    """Raise ValueError if `client_id` is too long, or is missing with a `sequence`: deduplication needs both."""
    if len(client_id) > MAX_CLIENT_ID:
        raise ValueError(f"client_id is longer than {MAX_CLIENT_ID} characters")
    if sequence and not client_id:
        raise ValueError("a sequence needs a client_id")


class WriteBody(msgspec.Struct, kw_only=True):
    """The session fields that make retries of a write idempotent."""

    client_id: Annotated[str, msgspec.Meta(max_length=MAX_CLIENT_ID)] = ""
    sequence: Index = 0

    def __post_init__(self) -> None:
        check_session(self.client_id, self.sequence)


class BatchBody(WriteBody, kw_only=True):
    VERB: ClassVar[str]
    """The verb used in the response message."""

    def batch(self) -> Batch:
        raise NotImplementedError


class PutBody(WriteBody, kw_only=True):
    value: str
    cas: Index | None = None
    flags: Index = 0


class BatchGetBody(msgspec.Struct):
    """The request body of a batch read: {"keys": ["a", "b"]}."""

    keys: Keys


class BatchSetBody(BatchBody, kw_only=True):
    """The request body of a batch write: {"items": {"a": "1", "b": "2"}}, optionally with "flags": {"a": 7}."""

    VERB: ClassVar[str] = "set"
    items: Items
    flags: dict[Key, Index] = {}

    def __post_init__(self) -> None:
        super().__post_init__()
        _check_subset("flags", self.flags, self.items)

    def batch(self) -> Batch:
        return Batch(tuple(SetKey(key, value, self.flags.get(key, 0)) for key, value in self.items.items()))


class BatchSetCasBody(BatchSetBody, kw_only=True):
    """The body of a batch CAS write. "expected_indices" has each key's modify_index, or 0 for "must not exist"."""

    expected_indices: dict[Key, Index]

    def __post_init__(self) -> None:
        super().__post_init__()
        _check_same_keys(self.expected_indices, self.items)

    def batch(self) -> Batch:
        expected = self.expected_indices
        return Batch(
            tuple(SetKey(key, value, self.flags.get(key, 0), expected[key]) for key, value in self.items.items())
        )


class BatchDeleteBody(BatchBody, kw_only=True):
    """The request body of a batch delete: {"keys": ["a", "b"]}."""

    VERB: ClassVar[str] = "deleted"
    keys: Keys

    def __post_init__(self) -> None:
        super().__post_init__()
        if len(set(self.keys)) != len(self.keys):
            raise ValueError("a key is in the batch twice")

    def batch(self) -> Batch:
        return Batch(tuple(DeleteKey(key) for key in self.keys))


class BatchDeleteCasBody(BatchDeleteBody, kw_only=True):
    """The body of a conditional batch delete. "expected_indices" has the modify_index that each key must have."""

    expected_indices: dict[Key, Index]

    def __post_init__(self) -> None:
        super().__post_init__()
        _check_same_keys(self.expected_indices, self.keys)

    def batch(self) -> Batch:
        return Batch(tuple(DeleteKey(key, self.expected_indices[key]) for key in self.keys))


class JoinBody(msgspec.Struct):
    node_id: Name
    address: HostPort

    def __post_init__(self) -> None:
        check_address(self.address)


class TransferBody(msgspec.Struct, forbid_unknown_fields=True):
    """The transfer target. Unknown fields are rejected, or a misspelt `to` would silently pick another server."""

    to: Name | None = None


def _check_subset(name: str, given: dict[str, int], keys: dict[str, str]) -> None:
    unknown = [key for key in given if key not in keys]
    if unknown:
        raise ValueError(f"{name} names {unknown[0]!r}, which is not in the batch")


def _check_same_keys(expected: dict[str, int], keys: dict[str, str] | list[str]) -> None:
    if set(expected) != set(keys):
        raise ValueError("expected_indices must name every key of the batch and no other")


PUT = msgspec.json.Decoder(PutBody)
BATCH_GET = msgspec.json.Decoder(BatchGetBody)
BATCHES: dict[str, msgspec.json.Decoder[BatchBody]] = {
    "set": msgspec.json.Decoder(BatchSetBody),
    "set-cas": msgspec.json.Decoder(BatchSetCasBody),
    "delete": msgspec.json.Decoder(BatchDeleteBody),
    "delete-cas": msgspec.json.Decoder(BatchDeleteCasBody),
}
"""Decoders by the last path segment."""
JOIN = msgspec.json.Decoder(JoinBody)
TRANSFER = msgspec.json.Decoder(TransferBody)
