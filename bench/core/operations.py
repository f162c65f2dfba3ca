"""Requests, responses and operations, independent of any system's protocol (see `bench.systems`).

A `Response` has one of three outcomes: OK (acknowledged),
FAILED (did not and will not take effect) or UNKNOWN (may have taken effect, or still may). A timeout is always UNKNOWN,
because the request may still be waiting in a socket. An `Operation` pairs a request with its response.
"""

from __future__ import annotations

import unicodedata
from collections.abc import Iterable, Iterator, Mapping
from enum import StrEnum
from typing import ClassVar, NamedTuple, TypeVar

import msgspec

from faults.errors import UserError

DECISIONS = ("cas mismatch", "key not found")
"""Final rejections by the state machine. After any other rejection, a client may try another node."""


class Outcome(StrEnum):
    OK = "ok"
    FAILED = "failed"
    UNKNOWN = "unknown"


class Freshness(StrEnum):
    """The consistency level of a read."""

    STALE = "stale"
    """A value that the key had at some time: any node answers from its own state."""
    LEASE = "lease"
    """Linearizable while clocks run at about the same rate: the leader answers under its lease."""
    LINEARIZABLE = "linearizable"
    """Sees every write that was acknowledged before the read was invoked."""


class _Request(
    msgspec.Struct,
    frozen=True,
    tag_field="ask",
    tag=str.lower,
    forbid_unknown_fields=True,
    omit_defaults=True,
    repr_omit_defaults=True,
    gc=False,
):
    pass


class _Write(_Request, frozen=True, kw_only=True, gc=False):
    """A write that is retried with the same `client_id` and `sequence` takes effect once (thesis 6.3)."""

    client_id: str = ""
    sequence: int = 0
    """Counts the writes of `client_id` from 1; 0 means that the write is never retried."""


class Put(_Write, frozen=True, gc=False):
    key: str
    value: str


class Cas(_Write, frozen=True, gc=False):
    """A compare-and-set: a put that requires the key's modify_index to be `expected_index` (0 for absent)."""

    key: str
    value: str
    expected_index: int


class Delete(_Write, frozen=True, gc=False):
    """A delete, conditional on the key's modify_index if `expected_index` is set."""

    key: str
    expected_index: int | None = None


class Item(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One key of a batch of writes."""

    key: str
    value: str | None = None
    """None deletes the key."""
    expected_index: int | None = None
    """The modify_index that the key must have; None for any."""


class SetAll(_Write, frozen=True, gc=False):
    """An atomic batch of puts. Has no effect if any expected index does not match."""

    items: tuple[Item, ...]


class DeleteAll(_Write, frozen=True, gc=False):
    items: tuple[Item, ...]


class Get(_Request, frozen=True, gc=False):
    key: str
    freshness: Freshness = Freshness.STALE


class GetAll(_Request, frozen=True, gc=False):
    """An atomic, possibly stale read of several keys."""

    keys: tuple[str, ...]


class Join(_Request, frozen=True, gc=False):
    """A request to add a member. Succeeds once the node is a voter."""

    node: str
    address: str = ""
    """The address to register; empty for the node's real one."""

    NEED: ClassVar[str] = "join"


class Leave(_Request, frozen=True, gc=False):
    """A request to remove a member."""

    node: str

    NEED: ClassVar[str] = "leave"


class Transfer(_Request, frozen=True, gc=False):
    """A leadership transfer. Succeeds once there is a new leader."""

    to: str = ""
    """The target node; empty for any."""

    NEED: ClassVar[str] = "transfer"


class TakeSnapshot(_Request, frozen=True, gc=False):
    """A request for the receiving node to take a snapshot."""

    NEED: ClassVar[str] = "snapshot"


WriteRequest = Put | Cas | Delete | SetAll | DeleteAll
ReadRequest = Get | GetAll
AdminRequest = Join | Leave | Transfer | TakeSnapshot
Request = WriteRequest | ReadRequest | AdminRequest


class Response(NamedTuple):
    """The result of a request, as the client sees it."""

    outcome: Outcome
    reason: str = ""
    """A short error code from the node or the client; empty if OK."""
    result: str | Mapping[str, str] | None = None
    """`Get`: the value, or None if absent. `GetAll`: the existing keys and their values. `Transfer`: the new leader."""
    modify_index: int | None = None
    """The log index of the write, or of the value read. After a CAS mismatch, the key's index. None if unreported."""
    message: str = ""
    """The node's human-readable error message."""
    redirect_to: str = ""
    """The node that the client was redirected to."""

    @property
    def decided(self) -> bool:
        """Whether the request succeeded or the state machine rejected it, so that a retry is pointless."""
        return self.outcome is Outcome.OK or self.reason in DECISIONS


NO_RESPONSE = Response(Outcome.UNKNOWN, "no response yet")
"""Placeholder for a request in flight."""


class Try(NamedTuple):
    node: str
    invoked_s: float


class Operation(msgspec.Struct, frozen=True, gc=False):
    """A request and its response, covering all attempts of a retried write. Times are on the run's clock."""

    client: int
    node: str
    """The node of the last attempt."""
    request: Request
    response: Response
    invoked_s: float
    completed_s: float
    """Infinity while the request is in flight."""
    tries: tuple[Try, ...] = ()
    """The attempts of a retried write; otherwise empty."""

    def __repr__(self) -> str:
        reason = f" ({self.reason})" if self.reason else ""
        return f"<client {self.client} to {self.node}: {self.request}: {self.outcome.value}{reason}>"

    @property
    def outcome(self) -> Outcome:
        return self.response.outcome

    @property
    def ok(self) -> bool:
        """Whether the request was acknowledged."""
        return self.outcome is Outcome.OK

    @property
    def reason(self) -> str:
        return self.response.reason

    @property
    def value(self) -> str | None:
        """The result of a single-key read."""
        assert not isinstance(self.response.result, Mapping), "a multi-key read has no single value; use .values"
        return self.response.result

    @property
    def values(self) -> Mapping[str, str]:
        """The result of a multi-key read."""
        return self.response.result if isinstance(self.response.result, Mapping) else {}

    @property
    def modify_index(self) -> int | None:
        return self.response.modify_index

    @property
    def decided(self) -> bool:
        return self.response.decided

    @property
    def attempts(self) -> tuple[Try, ...]:
        """The node and time of each attempt; never empty."""
        return self.tries or (Try(self.node, self.invoked_s),)


def split_by_key(operation: Operation) -> Iterator[Operation]:
    """Split an operation into single-key operations. Yields nothing for an admin request.

    Batches are atomic, so per-key checks can treat their parts as ordinary operations.
    """
    match operation.request:
        case Put() | Cas() | Delete() | Get():
            yield operation
        case SetAll(items=items) | DeleteAll(items=items):
            response = operation.response
            for item in items:
                yield msgspec.structs.replace(operation, request=_single_key_write(item), response=response)
        case GetAll(keys=keys):
            for key in keys:
                response = operation.response._replace(result=operation.values.get(key))
                yield msgspec.structs.replace(operation, request=Get(key), response=response)


def _single_key_write(item: Item) -> Put | Cas | Delete:
    if item.value is None:
        return Delete(item.key, item.expected_index)
    if item.expected_index is None:
        return Put(item.key, item.value)
    return Cas(item.key, item.value, item.expected_index)


def acknowledged_keys(operations: Iterable[Operation]) -> list[str]:
    """Return the distinct keys of all acknowledged writes."""
    parts = (part for operation in operations if operation.outcome is Outcome.OK for part in split_by_key(operation))
    return list(dict.fromkeys(part.request.key for part in parts if isinstance(part.request, Put | Cas | Delete)))


RESERVED_KEYS = (".", "..")
"""Path segments that URL normalization removes."""
NON_TEXT_CATEGORIES = ("Cc", "Cs", "Zl", "Zp")
"""Unicode categories of control characters, surrogates and line separators."""
MAX_KEY_BYTES = 4096
"""In bytes of UTF-8. Percent-encoding can triple the size, and servers accept URLs of about 16 KiB."""
MAX_REQUEST_BYTES = 512 * 1024
"""In bytes of JSON. The bundled node accepts a body of 1 MiB, in which a key may appear twice."""


def check_key(key: str) -> str:
    """Return the key. Raises UserError if it cannot be used in a URL or printed on one line."""
    # isprintable() is a fast path: checking each character is slow.
    if not key or key in RESERVED_KEYS or not (key.isprintable() or all(map(_is_text, key))):
        raise UserError(f"invalid key {key!r}: must not be empty, . or .., or contain control characters")
    if len(key) * 4 > MAX_KEY_BYTES and (size := len(key.encode())) > MAX_KEY_BYTES:
        raise UserError(f"invalid key {key[:20]!r}...: it has {size} bytes; use at most {MAX_KEY_BYTES}")
    return key


def _is_text(char: str) -> bool:
    return unicodedata.category(char) not in NON_TEXT_CATEGORIES


def check(request: Request) -> None:
    """Raise UserError for keys or values that some systems would reject or misread."""
    match request:
        case Put(key=key) | Cas(key=key) | Delete(key=key) | Get(key=key):
            check_key(key)
        case SetAll(items=items) | DeleteAll(items=items):
            for item in items:
                check_key(item.key)
        case GetAll(keys=keys):
            for key in keys:
                check_key(key)
    try:
        size = len(msgspec.json.encode(request))
    except UnicodeEncodeError as error:
        raise UserError(f"{error.object[error.start : error.end]!r} in a value is not valid UTF-8") from None
    if size > MAX_REQUEST_BYTES:
        raise UserError(f"a request of {size} bytes is too large; write at most {MAX_REQUEST_BYTES} at once")


Q = TypeVar("Q", bound=msgspec.Struct)


def with_changes(request: Q, **changes: object) -> Q:
    return msgspec.structs.replace(request, **changes)


def removed_nodes(history: Iterable[Operation], at_s: float) -> set[str]:
    """Return the nodes that may have been removed by `at_s`, and have not certainly joined again since."""
    left_s: dict[str, float] = {}
    joined_s: dict[str, float] = {}
    for op in history:
        if isinstance(op.request, Leave) and op.outcome is not Outcome.FAILED and op.invoked_s <= at_s:
            left_s[op.request.node] = max(op.completed_s, left_s.get(op.request.node, 0.0))
        elif isinstance(op.request, Join) and op.ok and op.completed_s <= at_s:
            joined_s[op.request.node] = max(op.invoked_s, joined_s.get(op.request.node, 0.0))
    return {node for node in left_s if node not in joined_s or joined_s[node] < left_s[node]}
