"""The schema of a system's TOML file.

Only `command` is required. Without `[leader]` the leader is unknown, and without `[put]` and `[get]` there is no
workload. JSON paths are dotted, as in ``kvs.0.value``.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Annotated, Any, TypeVar

import msgspec

from bench.systems.described.templates import check
from faults.errors import UserError

D = TypeVar("D", bound="Description")

MAX_FILE_BYTES = 1024 * 1024
ADDRESSES = {
    "peer": "the listen address for peers",
    "client": "the listen address for clients",
    "public": "the address to advertise to clients: the client link, which forwards to {client}",
}
"""Address fields. Each also has `.host` and `.port`, and can refer to another node, as in {peer:n2}."""
FIELDS = {
    "node": "the node's name",
    "n": "its number, from 1",
    "data": "its data folder, which the bench creates and keeps across restarts",
    "peers": "the other nodes, formatted by `each`",
    "members": "all nodes, formatted by `each`",
    **ADDRESSES,
    **{f"{name}.{part}": part for name in ADDRESSES for part in ("host", "port")},
}
"""The template fields of the command and its environment."""
Statuses = tuple[Annotated[int, msgspec.Meta(ge=100, le=599)], ...]


class _Table(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    pass


class RequestSpec(_Table, frozen=True, kw_only=True):
    """The template of an HTTP request to {public}, and the rules for parsing its response."""

    path: str
    method: str = "GET"
    body: str | dict[str, Any] | None = None
    """A string is sent verbatim, a table as JSON."""
    headers: dict[str, str] = {}
    done: Statuses = ()
    """Statuses that mean success. Default: 200 to 299."""
    never: Statuses = ()
    """Statuses that mean definite failure, in addition to redirects. All others mean UNKNOWN."""
    index: str = ""
    """The JSON path of the index or revision, which grows with each write to any key."""


class PutRequest(RequestSpec, frozen=True, kw_only=True):
    """A write of {value} to {key}."""

    method: str = "PUT"


class CasRequest(PutRequest, frozen=True, kw_only=True):
    """A write that requires the key's index to be {expected}. 0 means that the key must not exist."""

    mismatch: Statuses = (409, 412)
    """Statuses that mean the comparison failed."""
    succeeded: str = ""
    """Alternatively, the JSON path of a success flag."""


class GetRequest(RequestSpec, frozen=True, kw_only=True):
    """A linearizable read of {key}."""

    value: str = ""
    """The JSON path of the value. Default: the whole body."""
    base64: bool = False
    absent: Statuses = (404,)
    """Statuses that mean the key does not exist."""


class LeaderRequest(_Table, frozen=True, kw_only=True):
    """The query for a node's leader: an HTTP request to {client}, or a command that prints the response."""

    path: str = ""
    method: str = "GET"
    body: dict[str, Any] | None = None
    """Sent as JSON."""
    command: str = ""
    name: str = ""
    """The JSON path of the leader's name, address or ID (see `me`)."""
    me: str = ""
    """The JSON path of the node's own ID, if the system assigns IDs."""
    term: str = ""
    """The JSON path of the term. Omit it if a node can report a new term together with an old leader."""


class Description(_Table, frozen=True, kw_only=True):
    """The top-level table. Raises UserError if it is inconsistent."""

    command: str
    """Split by shell rules, but not run by a shell."""
    env: dict[str, str] = {}
    """Added to the environment of the bench."""
    ready: str = ""
    """The readiness check: an address, a URL or log text. Default: {client} if it is used, else {peer}."""
    each: str = "{peer}"
    """The format of one node in {peers} and {members}, as in ``{node}=http://{peer}``."""
    separator: str = ","
    put: PutRequest | None = None
    get: GetRequest | None = None
    cas: CasRequest | None = None
    leader: LeaderRequest | None = None

    def __post_init__(self) -> None:
        for location, template, known in self._templates():
            try:
                check(template, known)
            except UserError as error:
                raise UserError(f"at {location}: {error}") from None
        try:
            argv = shlex.split(self.command)
        except ValueError as error:
            raise UserError(f"at command: {error}") from None
        if not argv:
            raise UserError("at command: the command is empty")
        for first, other in (("put", "get"), ("get", "put"), ("cas", "get")):
            if getattr(self, first) is not None and getattr(self, other) is None:
                raise UserError(f"at {first}: there is no [{other}], which the checks need; add it")
        if self.cas is not None and self.get is not None and not self.get.index:
            raise UserError("at get: a [cas] needs the index of a key; set index to its JSON path")
        if self.leader is not None and bool(self.leader.path) == bool(self.leader.command):
            raise UserError("at leader: set either path or command")

    def _templates(self) -> Iterator[tuple[str, object, Sequence[str]]]:
        node_fields = list(FIELDS)
        yield "command", self.command, node_fields
        yield "ready", self.ready, node_fields
        yield "env", self.env, node_fields
        yield "each", self.each, [name for name in node_fields if name not in ("peers", "members")]
        if self.leader is not None:
            yield "leader.command", self.leader.command, node_fields
        request_fields = {"get": ["key"], "put": ["key", "value"], "cas": ["key", "value", "expected"]}
        for name, known in request_fields.items():
            request = getattr(self, name)
            if request is not None:
                yield f"{name}.path", request.path, known
                yield f"{name}.body", request.body, known
                yield f"{name}.headers", request.headers, known


class InlineDescription(Description, frozen=True, kw_only=True):
    """A description given on the command line."""

    folder: str
    """The command's working directory."""


def read(file: Path) -> Description:
    """Load a TOML description. Raises UserError."""
    if not file.is_file():
        problem = "not a file" if file.exists() else "not there"
        raise UserError(f"{file} is {problem}; use --system to select another file")
    try:
        with file.open("rb") as stream:
            content = stream.read(MAX_FILE_BYTES + 1)
        if len(content) > MAX_FILE_BYTES:
            raise UserError(f"more than {MAX_FILE_BYTES} bytes, too many for a description")
        return _decode(lambda: msgspec.toml.decode(content, type=Description), "TOML")
    except OSError as error:
        raise UserError(f"{file} cannot be read: {error.strerror}") from error
    except UserError as error:
        raise UserError(f"{file}: {error}") from error


def decode_inline(text: str) -> InlineDescription:
    """Decode a command-line description from JSON. Raises UserError."""
    return _decode(lambda: msgspec.json.decode(text, type=InlineDescription), "JSON")


def _decode(decode: Callable[[], D], form: str) -> D:
    try:
        return decode()
    except msgspec.ValidationError as error:
        problem, _, location = str(error).partition(" - at `$.")
        raise UserError(f"at {location.rstrip('`')}: {problem}" if location else problem) from None
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise UserError(f"invalid {form}: {error}") from None
