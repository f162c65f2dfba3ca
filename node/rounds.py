"""The input and output of a round: one iteration of the server's loop, which handles input, persists and responds."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple, Protocol

import msgspec

from node.client_requests import ClientRequest, ClientResponse
from node.peers import Origin
from node.raft import Configuration, Transition
from node.raft.messages import AnyMessage
from node.snapshots import SnapshotDraft, SnapshotWritten
from node.status import Status


class Delivery(Protocol):
    """A batch of Raft messages received from one peer, with that peer's identity and addresses."""

    @property
    def origin(self) -> Origin: ...

    @property
    def messages(self) -> Sequence[AnyMessage]: ...


class IncomingRequest(NamedTuple):
    """A client request as input to the server. `to` is an opaque client handle, which the response carries back."""

    request: ClientRequest
    to: Any


class ConnectionChanged(NamedTuple):
    """A notice that the connection to `peer` broke or was restored."""

    peer: str


class PeerUnreachable(NamedTuple):
    """A notice that the connection to `peer` broke and reconnecting failed."""

    peer: str


class Bootstrap(NamedTuple):
    """A command to bootstrap a cluster. A server with existing state ignores it."""

    configuration: Configuration


class Stop(NamedTuple):
    """A command to stop, after transferring leadership if possible."""


Item = Delivery | IncomingRequest | ConnectionChanged | PeerUnreachable | Bootstrap | SnapshotWritten | Stop


class RoundOutput(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """The server's output after one iteration of its loop is persisted. The caller must handle the fields in order."""

    trace: Sequence[Transition] = ()
    """Records to write first, so that the trace covers everything a killed node did."""
    status: Status
    """Publish this before sending `messages`, or a transfer target may win while this node still reports leading."""
    messages: Sequence[AnyMessage]
    """Messages to send. Delivery may fail."""
    responses: Sequence[ClientResponse] = ()
    """Responses to deliver, each before its `until_s`."""
    draft: SnapshotDraft | None = None
    """A snapshot to write in the background. Pass `SnapshotWritten` to `step` once it is durable."""
    first_kept: int = 0
    """Stored entries before this index may be deleted at any time. 0 means no change."""
    log_lines: Sequence[str] = ()
    commit_latencies_s: Sequence[float] = ()
    """Latencies of the writes committed in this round."""
    ended: bool = False
    """Whether the server has stopped. The caller then calls `Server.fail_all`."""
