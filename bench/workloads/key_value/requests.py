"""The requests of a key-value store. A key's *index* is the log index of its last write, or 0 if it is absent."""

import unicodedata
from collections.abc import Collection, Iterable, Iterator, Sequence
from enum import StrEnum
from typing import Any, ClassVar, Self

import msgspec

from bench.core.operations import Access, Operation, Outcome, Request, Response
from bench.core.text.phrases import MAX_KEYS_SHOWN
from bench.core.values import shown
from faults.arguments import convert_fields
from faults.errors import UserError
from faults.phrases import some_of

MISMATCH = "cas mismatch"
NO_KEY = "key not found"
RESERVED_KEYS = (".", "..")
"""Path segments that URL normalization removes."""
NON_TEXT_CATEGORIES = ("Cc", "Cs", "Zl", "Zp")
"""Unicode categories of control characters, surrogates and line separators."""
MAX_KEY_BYTES = 4096
"""In bytes of UTF-8. Percent-encoding can triple the size, and servers accept URLs of about 16 KiB."""


class Freshness(StrEnum):
    """The consistency level of a `Get`, which decides what the checks require of its result.

    An argument of this type also accepts the value as a string, such as ``"linearizable"``.
    """

    STALE = "stale"
    """A value that the key had at some time: any node answers from its own state."""
    LEASE = "lease"
    """Linearizable while clocks run at about the same rate: the leader answers under its lease."""
    LINEARIZABLE = "linearizable"
    """Sees every write that was acknowledged before the read was invoked."""


class Item(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The change of one key by a write."""

    key: str
    value: str | None = None
    """None deletes the key."""
    expected_index: int | None = None
    """The index that the key must have; None for any."""

    def describe(self) -> str:
        condition = "" if self.expected_index is None else f" if its index is {self.expected_index}"
        change = shown(self.key) if self.value is None else f"put {shown(self.key)} = {shown(self.value)}"
        return f"{change}{condition}"


class _OnKeys(Request, frozen=True, tag_field="ask", tag=str.lower, gc=False):
    REFUSALS: ClassVar[tuple[str, ...]] = (MISMATCH, NO_KEY)

    def __post_init__(self) -> None:
        convert_fields(self)

    def validate(self) -> None:
        for key in self.objects:
            check_key(key)
        Request.validate(self)


class WriteRequest(_OnKeys, frozen=True, gc=False):
    """An atomic change of one or more keys. It has no effect if any expected index does not match.

    The client function returns the write's index or True, or else a false value if the store refused the write.
    """

    @property
    def items(self) -> tuple[Item, ...]:
        return (Item(*self.arguments),)

    @property
    def objects(self) -> tuple[str, ...]:
        return tuple(item.key for item in self.items)

    def describe(self) -> str:
        changes = [item.describe() for item in self.items]
        if isinstance(self, Delete | DeleteAll):
            return f"delete {some_of(changes, MAX_KEYS_SHOWN)}"
        return some_of(changes, MAX_KEYS_SHOWN, "; ")

    def response_to(self, result: Any, functions: Collection[str]) -> Response:
        if result:
            has_index = result is not True and "cas" in functions  # A deletion often returns its number of keys.
            return Response(Outcome.OK, modify_index=_require(result, int) if has_index else None)
        is_conditional = any(item.expected_index is not None for item in self.items)
        return Response(Outcome.FAILED, MISMATCH if is_conditional else NO_KEY)


class Put(WriteRequest, frozen=True, gc=False):
    """A request to set `key` to `value`, both strings. Needs the capability "put".

    The operation's `modify_index` is the log index of the write, if the system supports compare-and-set. Sending any
    request raises UserError if its key is empty, "." or "..", has control characters, or exceeds 4096 bytes.

    Example::

        operation = client.call(Put("greeting", "hello"))
    """

    function: ClassVar[str] = "put"
    key: str
    value: str

    def response_to(self, result: Any, functions: Collection[str]) -> Response:
        return Response(Outcome.OK, modify_index=_require(result, int) if "cas" in functions else None)


class Cas(WriteRequest, frozen=True, gc=False):
    """A compare-and-set: a `Put` that requires the key's index to be `expected_index`. Needs the capability "cas".

    A key's index is the `modify_index` of its last write, or 0 if the key is absent. If it differs, nothing changes,
    and the outcome is FAILED with the reason "cas mismatch".

    Example::

        read = client.get("counter", consistent=True)
        client.cas("counter", str(int(read.value) + 1), read.modify_index)
    """

    function: ClassVar[str] = "cas"
    key: str
    value: str
    expected_index: int


class Delete(WriteRequest, frozen=True, gc=False):
    """A request to delete `key`. Needs the capability "delete".

    If `expected_index` is set, the key must have that index, as for `Client.cas`. If the key is absent, a store may
    acknowledge the request, or refuse it with the reason "key not found".
    """

    function: ClassVar[str] = "delete"
    key: str
    expected_index: int | None = None

    @property
    def items(self) -> tuple[Item, ...]:
        return (Item(self.key, None, self.expected_index),)


class _Batch(WriteRequest, frozen=True, gc=False):
    items: tuple[Item, ...]

    def __post_init__(self) -> None:
        super().__post_init__()
        for item in self.items:  # Not in `Item`, which also holds the numbers and lists of Jepsen's histories.
            convert_fields(item)

    def starting_with(self, objects: Sequence[str], /) -> Self:
        items = sorted(self.items, key=lambda item: item.key not in objects)
        return msgspec.structs.replace(self, items=tuple(items))


class SetAll(_Batch, frozen=True, gc=False):
    function: ClassVar[str] = "set_all"


class DeleteAll(_Batch, frozen=True, gc=False):
    function: ClassVar[str] = "delete_all"


class Get(_OnKeys, frozen=True, gc=False):
    """A request to read `key`. By default the result may be stale: see `Freshness`. Needs the capability "get".

    The operation's `value` is the key's value, or None if the key is absent. Its `modify_index` is the log index of
    that value's write, if the system supports compare-and-set.

    Example::

        greeting = client.call(Get("greeting", Freshness.LINEARIZABLE)).value
    """

    function: ClassVar[str] = "get"
    key: str
    freshness: Freshness = Freshness.STALE

    @property
    def access(self) -> Access:
        return Access.STALE_READ if self.freshness is Freshness.STALE else Access.LINEARIZABLE_READ

    @property
    def objects(self) -> tuple[str, ...]:
        return (self.key,)

    def describe(self) -> str:
        if self.freshness is Freshness.STALE:
            return f"get {shown(self.key)}"
        level = "strong" if self.freshness is Freshness.LEASE else self.freshness  # Most systems have no leases.
        return f"{level} get {shown(self.key)}"

    def client_arguments(self) -> Iterable[Any]:
        return self.key, self.access is Access.LINEARIZABLE_READ

    def response_to(self, result: Any, functions: Collection[str]) -> Response:
        has_index = "cas" in functions and isinstance(result, tuple)
        value, index = result if has_index else (result, None)
        return Response(Outcome.OK, result=_require(value, str), modify_index=_require(index, int))


class GetAll(_OnKeys, frozen=True, gc=False):
    """An atomic, possibly stale read of several keys. Its result maps the existing ones to their values."""

    function: ClassVar[str] = "get_all"
    access: ClassVar[Access] = Access.STALE_READ
    keys: tuple[str, ...]

    @property
    def objects(self) -> tuple[str, ...]:
        return self.keys

    def starting_with(self, objects: Sequence[str], /) -> Self:
        return msgspec.structs.replace(self, keys=tuple(dict.fromkeys([*objects, *self.keys])))

    def describe(self) -> str:
        return f"get {some_of(list(map(shown, self.keys)), MAX_KEYS_SHOWN)}"

    def response_to(self, result: Any, functions: Collection[str]) -> Response:
        pairs = (_require(result, dict) or {}).items()
        return Response(Outcome.OK, result={_require(key, str): _require(value, str) for key, value in pairs})


REQUEST_TYPES = (Put, Get, Cas, Delete, SetAll, DeleteAll, GetAll)


def _require(result: Any, kind: type) -> Any:
    """Return a client function's result, with bytes as text. Raises ValueError unless it is None or of type `kind`."""
    if isinstance(result, str):
        result = result.encode(errors="replace")  # The history cannot store a lone surrogate.
    if isinstance(result, bytes | bytearray | memoryview):
        result = str(result, errors="replace")
    if result is not None and (not isinstance(result, kind) or isinstance(result, bool)):
        raise ValueError(f"{kind.__name__} or None")
    return result


def check_key(key: str) -> str:
    """Return the key. Raises UserError if it is empty, "." or "..", too long, or has control characters."""
    # isprintable() is a fast path: checking each character is slow.
    is_text = key.isprintable() or all(unicodedata.category(char) not in NON_TEXT_CATEGORIES for char in key)
    if not key or key in RESERVED_KEYS or not is_text:
        raise UserError(f"invalid key {key!r}: must not be empty, . or .., or contain control characters")
    size = len(key.encode())
    if size > MAX_KEY_BYTES:
        raise UserError(f"invalid key {key[:20]!r}...: it has {size} bytes; use at most {MAX_KEY_BYTES}")
    return key


def split_by_key(operation: Operation) -> Iterator[Operation]:
    """Split an operation into single-key operations. Yields nothing for a request of another workload.

    Batches are atomic, so per-key checks can treat their parts as ordinary operations.
    """
    match operation.request:
        case Put() | Cas() | Delete() | Get():
            yield operation
        case WriteRequest(items=items):
            for item in items:
                yield msgspec.structs.replace(operation, request=_single_key_write(item))
        case GetAll(keys=keys):
            values = operation.values if operation.ok else {}
            for key in keys:
                response = operation.response._replace(result=values.get(key))
                yield msgspec.structs.replace(operation, request=Get(key), response=response)


def _single_key_write(item: Item) -> WriteRequest:
    if item.value is None:
        return Delete(item.key, item.expected_index)
    return Put(item.key, item.value) if item.expected_index is None else Cas(item.key, item.value, item.expected_index)


def not_served(op: Operation, blockers: str) -> str:
    """Return the error message for a get, put or delete that failed or found no key. `blockers` names the faults."""
    (key,) = op.request.objects
    if op.ok or op.reason == NO_KEY:
        return f"there is no key {key}"
    detail = (op.response.message or op.reason).rstrip(".")
    if blockers:
        detail += f" ({blockers})"
    if isinstance(op.request, Get):
        advice = "try another node with --node"
        if op.request.freshness is not Freshness.STALE:
            advice += f", or read {op.node}'s own copy with --consistency default"
        # An unknown outcome may be a timeout, or an error that the node has sent.
        problem = "refused" if op.outcome is Outcome.FAILED else "did not serve"
        return f"{op.node} {problem} the read: {detail}; {advice}"
    if op.outcome is Outcome.FAILED:
        return f"{op.node} refused: {detail}; nothing was changed, so retry after `heal`, or with another --node"
    hint = f"check with: python -m bench get {key} --consistency consistent"
    return f"{op.node} did not confirm: {detail}; {op.request.describe()} may or may not have happened, {hint}"
