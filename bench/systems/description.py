"""What a file like ``mydb.toml`` says of a system. Only `command` has to be there.

What is not said is not pretended: without `[leader]` nobody knows who leads, and without `[put]` and `[get]` clients
have nothing to ask. Each mistake is told in a sentence, with its place.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Annotated, Any, TypeVar

import msgspec

from bench.systems.templates import check
from faults.errors import UserError

D = TypeVar("D", bound="Description")

LARGEST_BYTES = 1024 * 1024
ADDRESSES = {
    "peer": "where it has to listen for the other nodes",
    "client": "where it has to listen for clients",
    "public": "where clients reach it, to be told to them: its client link, which leads to {client}",
}
"""Each also as `.host` and `.port`, and of another node, as in {peer:n2}."""
FIELDS = {
    "node": "the node's name",
    "n": "its number, from 1",
    "data": "a folder of its own, which is there, and which lasts when it is killed",
    "peers": "the other nodes, each as `each` says",
    "members": "all nodes, in the same way",
    **ADDRESSES,
    **{f"{name}.{part}": part for name in ADDRESSES for part in ("host", "port")},
}
"""What may stand in braces in the command and its environment."""
Statuses = tuple[Annotated[int, msgspec.Meta(ge=100, le=599)], ...]


class _Table(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    pass


class RequestSpec(_Table, frozen=True, kw_only=True):
    """One HTTP request, sent to {public}, and what its answer means."""

    path: str
    method: str = "GET"
    body: str | dict[str, Any] | None = None
    """A text is sent as it is, a table as JSON."""
    headers: dict[str, str] = {}
    done: Statuses = ()
    """Which statuses say that it was done; without them, 200 to 299."""
    never: Statuses = ()
    """Which say that it was not done and never will be. Redirects say so anyway, and all others leave it open."""
    index: str = ""
    """Where in the answer the number stands that grows with each write, of whatever key: an index or a revision."""


class PutRequest(RequestSpec, frozen=True, kw_only=True):
    """Writes {value} under {key}."""

    method: str = "PUT"


class CasRequest(PutRequest, frozen=True, kw_only=True):
    """The same, if the index of the key is still {expected}; 0 means that there is no such key."""

    mismatch: Statuses = (409, 412)
    """Which statuses say that it is not."""
    succeeded: str = ""
    """Or where in the answer it stands whether it was."""


class GetRequest(RequestSpec, frozen=True, kw_only=True):
    """Reads {key}, and promises to see every write that was acknowledged before."""

    value: str = ""
    """Where in the answer the value stands, as in ``kvs.0.value``; without it the whole answer is the value."""
    base64: bool = False
    """Whether it is coded so."""
    absent: Statuses = (404,)
    """Which statuses say that there is no such key."""


class LeaderRequest(_Table, frozen=True, kw_only=True):
    """How a node is asked who leads: by HTTP at {client}, or by a command that prints the answer."""

    path: str = ""
    method: str = "GET"
    body: dict[str, Any] | None = None
    """Sent as JSON."""
    command: str = ""
    name: str = ""
    """Where in the answer the leader is named: as its node, by one of its addresses, or as `me` names it."""
    me: str = ""
    """Where the node names itself, if it has a name of its own choice."""
    term: str = ""
    """Where the term stands in which it follows that leader. Leave it out if it may be that of another."""


class Description(_Table, frozen=True, kw_only=True):
    """Raises UserError for what contradicts itself."""

    command: str
    """It is split as a shell does it, and no shell runs it."""
    env: dict[str, str] = {}
    """Added to the environment of the bench."""
    ready: str = ""
    """What tells that a node has started: an address that listens, a URL that answers, or words of its log. Without it
    the address where it listens for clients, or for its peers if it has none for clients."""
    each: str = "{peer}"
    """How {peers} and {members} name a node, as in ``{node}=http://{peer}``."""
    separator: str = ","
    put: PutRequest | None = None
    get: GetRequest | None = None
    cas: CasRequest | None = None
    leader: LeaderRequest | None = None

    def __post_init__(self) -> None:
        for place, template, known in self._templates():
            try:
                check(template, known)
            except UserError as error:
                raise UserError(f"at {place}: {error}") from None
        try:
            words = shlex.split(self.command)
        except ValueError as error:
            raise UserError(f"at command: {error}") from None
        if not words:
            raise UserError("at command: there is none")
        for first, other in (("put", "get"), ("get", "put"), ("cas", "get")):
            if getattr(self, first) is not None and getattr(self, other) is None:
                raise UserError(f"at {first}: there is no [{other}], without which nothing can be judged")
        if self.cas is not None and self.get is not None and not self.get.index:
            raise UserError("at get: a [cas] needs the index of a key; say where it stands in the answer")
        if self.leader is not None and bool(self.leader.path) == bool(self.leader.command):
            raise UserError("at leader: say either the path or the command by which a node is asked")

    def _templates(self) -> Iterator[tuple[str, object, Sequence[str]]]:
        nodes = list(FIELDS)
        yield "command", self.command, nodes
        yield "ready", self.ready, nodes
        yield "env", self.env, nodes
        yield "each", self.each, [name for name in nodes if name not in ("peers", "members")]
        if self.leader is not None:
            yield "leader.command", self.leader.command, nodes
        asked = {"get": ["key"], "put": ["key", "value"], "cas": ["key", "value", "expected"]}
        for name, known in asked.items():
            request = getattr(self, name)
            if request is not None:
                yield f"{name}.path", request.path, known
                yield f"{name}.body", request.body, known
                yield f"{name}.headers", request.headers, known


class Typed(Description, frozen=True, kw_only=True):
    """What was said on the command line instead of in a file."""

    folder: str
    """In which the command runs."""


def read(file: Path) -> Description:
    """Raises UserError."""
    if not file.is_file():
        what = "no file" if file.exists() else "not there"
        raise UserError(f"{file} is {what}; --system names another file, also for a case")
    try:
        with file.open("rb") as stream:
            content = stream.read(LARGEST_BYTES + 1)
        if len(content) > LARGEST_BYTES:
            raise UserError(f"{file} has more than {LARGEST_BYTES} bytes, and describes no system")
        return _as_told(lambda: msgspec.toml.decode(content, type=Description), "TOML")
    except OSError as error:
        raise UserError(f"{file} cannot be read: {error.strerror}") from error
    except UserError as error:
        raise UserError(f"{file}: {error}") from error


def typed(text: str) -> Typed:
    """What `Typed` was encoded to. Raises UserError."""
    return _as_told(lambda: msgspec.json.decode(text, type=Typed), "JSON")


def _as_told(decode: Callable[[], D], form: str) -> D:
    try:
        return decode()
    except msgspec.ValidationError as error:
        what, _, place = str(error).partition(" - at `$.")
        raise UserError(f"at {place.rstrip('`')}: {what}" if place else what) from None
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise UserError(f"this is no {form}: {error}") from None
