"""Requests, responses and operations, independent of any workload and any system's protocol.

A `Request` is a function name with JSON arguments. A `Response` has a JSON result and one of three outcomes: OK
(acknowledged), FAILED (did not and will not take effect) or UNKNOWN (may have taken effect, or still may). A timeout is
always UNKNOWN, because the request may still be waiting in a socket. An `Operation` pairs the two.
"""

from __future__ import annotations

import json
import reprlib
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from enum import StrEnum
from typing import Any, ClassVar, NamedTuple, Self

import msgspec

from bench.core.values import formatted
from faults.arguments import convert_fields
from faults.errors import UserError

REFUSED = "precondition failed"
"""The reason of a FAILED response by which the state machine itself rejects a request."""
MAX_REQUEST_BYTES = 512 * 1024
"""In bytes of JSON. The bundled node accepts a body of 1 MiB, in which an argument may appear twice."""


class Outcome(StrEnum):
    """Whether a request took effect, as far as its client can tell. Jepsen calls these ok, fail and info."""

    OK = "ok"
    """The system acknowledged the request."""
    FAILED = "failed"
    """The request did not take effect, and never will."""
    UNKNOWN = "unknown"
    """The request may have taken effect, or still may. Every timeout has this outcome."""


class Access(StrEnum):
    """The effect of a request on the system's state.

    An argument of this type also accepts the value as a string, such as ``"linearizable read"``.
    """

    WRITE = "write"
    """A request that may change the state."""
    LINEARIZABLE_READ = "linearizable read"
    """A read that must reflect every write acknowledged before its invocation."""
    STALE_READ = "stale read"
    """A read that may return an older state."""
    ADMIN = "admin"
    """An operator's request, such as a `Join`."""


class Request(
    msgspec.Struct,
    frozen=True,
    kw_only=True,
    forbid_unknown_fields=True,
    omit_defaults=True,
    repr_omit_defaults=True,
    gc=False,
):
    """The base class of client requests, such as `Put`. A subclass names a client function and holds its arguments."""

    client_id: str = ""
    """A write that is retried with the same `client_id` and `sequence` takes effect once (thesis 6.3)."""
    sequence: int = 0
    """Counts the writes of `client_id` from 1; 0 means that the write is never retried."""

    REFUSALS: ClassVar[tuple[str, ...]] = (REFUSED,)
    """Final rejections by the state machine. After any other rejection, a client may try another node."""

    @property
    def function(self) -> str:
        """The name of the client function that serves the request."""
        raise NotImplementedError

    @property
    def access(self) -> Access:
        """Whether the request writes, reads or administers."""
        return Access.WRITE

    @property
    def arguments(self) -> tuple[Any, ...]:
        """The values of the request's own fields, in order."""
        return msgspec.structs.astuple(self)[:-2]  # The keyword-only `client_id` and `sequence` come last.

    @property
    def objects(self) -> tuple[str, ...]:
        """The names of the keys or other objects that the request touches, used to find related operations."""
        return ()

    def starting_with(self, _objects: Sequence[str], /) -> Self:
        # Not public. A request whose description omits some objects overrides this, to show these ones.
        return self

    def describe(self) -> str:
        """Return the request as a short phrase."""
        return " ".join([self.function, *map(formatted, self.arguments)])

    def describe_with_sequence(self) -> str:
        """Return the request as a short phrase, with a suffix such as "(write 3)" if it has a sequence number."""
        return f"{self.describe()} (write {self.sequence})" if self.sequence else self.describe()

    def renamed(self, rename: Callable[[str], str]) -> Self:
        """Return a join, leave or transfer with its target node mapped by `rename`. Other requests are unchanged."""
        match self:
            case Join(node=node) | Leave(node=node):
                return msgspec.structs.replace(self, node=rename(node))
            case Transfer(to=to) if to:
                return msgspec.structs.replace(self, to=rename(to))
        return self

    def validate(self) -> None:
        """Raise UserError unless the request can be encoded as UTF-8 JSON of at most `MAX_REQUEST_BYTES`."""
        try:
            size = len(msgspec.json.encode(self))
        except UnicodeEncodeError as error:
            raise UserError(f"{error.object[error.start : error.end]!r} in a value is not valid UTF-8") from None
        except TypeError as error:
            raise UserError(f"an argument of {self.function} is not JSON: {error}") from None
        if size > MAX_REQUEST_BYTES:
            raise UserError(f"a request of {size} bytes is too large; write at most {MAX_REQUEST_BYTES} at once")

    def client_arguments(self) -> Iterable[Any]:
        """Return the arguments for the client function, which takes the connection before them."""
        arguments: Iterable[Any] = msgspec.to_builtins(self.arguments)
        return arguments

    def response_to(self, result: Any, functions: Collection[str]) -> Response:
        """Convert the `result` of the client function to a response. `functions` names all of the client's functions.

        Raises ValueError for a result of the wrong type. Its message describes what the function must return.
        """
        try:
            text = json.dumps(result, default=lambda value: bytes.decode(value, errors="replace"))
            return Response(Outcome.OK, result=json.loads(text))
        except (TypeError, ValueError):
            raise ValueError("None, a number, text, or a list or dict of these") from None


class Invoke(Request, frozen=True, gc=False):
    """A request for any function of a system's client. A history stores every request in this form.

    `function` is the function's name. It is called with the connection and then `arguments`, which must be JSON
    values. Set `access` for a read: by default the request counts as a write. Raises UserError for a field of the wrong
    type.

    Example::

        client.call(Invoke("add", (1,)))
        total = client.call(Invoke("read", access=Access.LINEARIZABLE_READ)).value
    """

    function: str
    arguments: tuple[Any, ...] = ()
    access: Access = Access.WRITE

    def __post_init__(self) -> None:
        convert_fields(self)

    def __hash__(self) -> int:
        return hash((self.function, self.client_id, self.sequence))  # The arguments may contain lists.


class _Admin(Request, frozen=True, tag_field="ask", tag=str.lower, gc=False):
    """The base class of admin requests. Each needs the cluster capability of the same name, such as "join"."""

    access: ClassVar[Access] = Access.ADMIN

    def __post_init__(self) -> None:
        convert_fields(self)

    def describe(self) -> str:
        given = [argument for argument in self.arguments if argument]
        return f"{self.function} {' at '.join(given)}".rstrip()

    def response_to(self, result: Any, functions: Collection[str]) -> Response:
        return Response(Outcome.OK)


class Join(_Admin, frozen=True, gc=False):
    """A request to add `node` to the cluster. Succeeds once the node is a voter. Needs the capability "join"."""

    node: str
    address: str = ""
    """The address to register; empty for the node's real one."""

    function: ClassVar[str] = "join"


class Leave(_Admin, frozen=True, gc=False):
    """A request to remove `node` from the cluster. Succeeds once it is not a member. Needs the capability "leave"."""

    node: str

    function: ClassVar[str] = "leave"


class Transfer(_Admin, frozen=True, gc=False):
    """A request to transfer leadership. Succeeds once there is a new leader. Needs the capability "transfer"."""

    to: str = ""
    """The target node; empty for any."""
    key: str = ""
    """In a sharded system, a key of the shard; empty for ``x``."""

    function: ClassVar[str] = "transfer"

    def describe(self) -> str:
        return f"transfer the shard of {self.key} to {self.to or 'any node'}" if self.key else super().describe()


class TakeSnapshot(_Admin, frozen=True, gc=False):
    """A request for the receiving node to take a snapshot. Needs the capability "snapshot"."""

    function: ClassVar[str] = "snapshot"


class Perform(_Admin, frozen=True, gc=False):
    """A request that a node perform one of the `operations` of its system config, such as a compaction."""

    name: str

    function: ClassVar[str] = "perform"


AdminRequest = Join | Leave | Transfer | TakeSnapshot | Perform


class Response(NamedTuple):
    """The result of a request, as the client sees it."""

    outcome: Outcome
    reason: str = ""
    """A short error code from the node or the client; empty if OK."""
    result: Any = None
    """The function's result, as JSON. For `Transfer`, the new leader."""
    modify_index: int | None = None
    """The log index of the write, of the value read, or of the value that caused a refusal. None if unreported."""
    message: str = ""
    """The node's human-readable error message."""
    redirect_to: str = ""
    """The node that the client was redirected to."""
    is_client_error: bool = False
    """Whether the error, such as a KeyError, came from the client file or the system config.

    The node may still have served the request.
    """


NO_RESPONSE = Response(Outcome.UNKNOWN, "no response yet")


class WriteAttempt(NamedTuple):
    """One attempt of a retried write."""

    node: str
    invoked_s: float


class FailedRequestError(UserError):
    """A test used the result of a request that has failed. A wait polls its condition again."""

    def __init__(self, operation: Operation) -> None:
        super().__init__(f"cannot use the result of {operation!r}: the request did not succeed; test its `.ok` first")
        self.operation = operation


class Operation(msgspec.Struct, frozen=True, gc=False):
    """A request and its response. A retried write is one operation, from its first attempt to its final response.

    Clients return an operation for every request, and raise nothing if it fails or times out. ``not ok`` does not
    mean that the request had no effect: only the `outcome` FAILED does. Times are seconds since the start of the run.

    An operation is neither true nor false, and is not its value: ``assert write`` and ``read == "hello"`` raise
    UserError.

    Example::

        write = client.put("greeting", "hello")
        assert write.ok, write.reason
        assert client.get("greeting", consistent=True).value == "hello"
    """

    client: int
    """The client's number, which is unique in the run."""
    node: str
    """The node of the last attempt."""
    request: Request
    response: Response
    invoked_s: float
    completed_s: float
    """Infinity while the request is in flight."""
    merged_attempts: tuple[WriteAttempt, ...] = ()
    """The attempts of a retried write; otherwise empty."""

    def __repr__(self) -> str:
        reason = f" ({self.reason})" if self.reason else ""
        if self.ok and self.request.access is Access.STALE_READ:
            reason = " (a local read, which may be stale)"
        return f"<client {self.client} to {self.node}: {self.request}: {self.outcome.value}{reason}>"

    def __bool__(self) -> bool:
        raise UserError(f"cannot use {self!r} as a condition: a failed request is an operation too; test its `.ok`")

    def __eq__(self, other: object) -> bool:
        if isinstance(other, (str, bytes, int, float, list, dict)):
            problem = f"cannot compare {self!r} with {reprlib.repr(other)}: they are never equal"
            raise UserError(f"{problem}; compare its `.value`, `.ok` or `.outcome`")
        return super().__eq__(other)

    def __ne__(self, other: object) -> bool:
        return not self == other

    __hash__ = msgspec.Struct.__hash__

    @property
    def outcome(self) -> Outcome:
        """Whether the request took effect: OK, FAILED or UNKNOWN."""
        return self.response.outcome

    @property
    def ok(self) -> bool:
        """Whether the request was acknowledged."""
        return self.outcome is Outcome.OK

    @property
    def reason(self) -> str:
        """A short error code from the node or the client, such as "cas mismatch". Empty if the outcome is OK."""
        return self.response.reason

    @property
    def value(self) -> Any:
        """The result as JSON, such as the value that a read returned, which is None for an absent key.

        Raises UserError unless the operation is `ok`, so no assertion about the value holds on a dead node. A wait
        polls again after that error, and reports it unless the condition comes to hold.
        """
        if not self.ok:
            raise FailedRequestError(self)
        return self.response.result

    @property
    def values(self) -> Mapping[str, Any]:
        """The result if it is a mapping, as that of a batch read is; otherwise empty. Raises as `value` does."""
        return self.value if isinstance(self.value, Mapping) else {}

    @property
    def modify_index(self) -> int | None:
        """The log index of the write, of the value read, or of the value that caused a refusal. None if unreported.

        Raises UserError unless the operation `is_final`.
        """
        if not self.is_final:
            raise FailedRequestError(self)
        return self.response.modify_index

    @property
    def is_final(self) -> bool:
        """Whether the request succeeded or the state machine rejected it, so that a retry is pointless."""
        return self.outcome is Outcome.OK or self.reason in self.request.REFUSALS

    @property
    def attempts(self) -> tuple[WriteAttempt, ...]:
        """The node and time of each attempt; never empty."""
        return self.merged_attempts or (WriteAttempt(self.node, self.invoked_s),)
