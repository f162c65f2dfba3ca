"""The wire format between nodes: one JSON `Envelope` per POST to /raft/messages, validated on arrival."""

from __future__ import annotations

from typing import Annotated

import msgspec

from node.peers import Origin
from node.raft.messages import AnyMessage, Name

PATH = "/raft/messages"
IDENTITY_PATH = "/raft/identity"
MAX_BYTES = 8 * 1024 * 1024
"""Several times the largest message (`FlowLimits.bytes_per_message`, or one maximum-size value)."""


MAX_PORT = 65535

HostPort = Annotated[str, msgspec.Meta(pattern=r"^[^\s:@,=/]+:[0-9]{1,5}$")]


def check_address(address: str) -> str:
    """Return `address`, or raise ValueError if its port is out of range. `HostPort` checks the syntax."""
    if not 0 < int(address.rpartition(":")[2]) <= MAX_PORT:
        raise ValueError(f"{address} has no port between 1 and {MAX_PORT}")
    return address


class Envelope(msgspec.Struct, frozen=True, kw_only=True):
    """A batch of messages with the sender's identity and addresses."""

    sender: Name
    cluster_id: str
    """Empty until the sender has joined a cluster."""
    raft_address: HostPort
    http_address: HostPort
    messages: tuple[AnyMessage, ...]

    @property
    def origin(self) -> Origin:
        return Origin(self.sender, self.cluster_id, self.raft_address, self.http_address)

    def __post_init__(self) -> None:
        check_address(self.raft_address)
        check_address(self.http_address)
        for message in self.messages:
            if message.sender != self.sender:
                raise ValueError(f"an envelope from {self.sender} holds a message from {message.sender}")


_DECODER = msgspec.json.Decoder(Envelope)
"""Created before any thread starts.

msgspec prepares a type on first use, and segfaults if two threads do so at once. That killed 4 of about 150 nodes
started on a busy machine.
"""


def encode(envelope: Envelope) -> bytes:
    return msgspec.json.encode(envelope)


def decode(body: bytes) -> Envelope:
    """Decode an envelope. Raises msgspec.MsgspecError for malformed JSON or an invalid type or field."""
    return _DECODER.decode(body)
