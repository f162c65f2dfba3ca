"""The synchronous client of scenarios and tests."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from bench.core.operations import Access, Invoke, Join, Leave, Operation, Request, TakeSnapshot, Transfer
from bench.workloads.key_value.client import KeyValueClient


class Client(KeyValueClient):
    """A synchronous client. Every request is recorded in the history."""

    def __init__(self, send: Callable[[Request], Operation]) -> None:
        self.call = send
        """Sends any request and returns the completed operation."""

    def invoke(self, function: str, *arguments: Any, access: Access = Access.WRITE) -> Operation:
        """Call the client function of this name with JSON `arguments`. `access` states whether it writes or reads."""
        return self.call(Invoke(function, arguments, access))

    # Admin requests

    def join(self, node: str) -> Operation:
        """Add a node to the cluster. Succeeds once it is a voter."""
        return self.call(Join(node))

    def leave(self, node: str) -> Operation:
        """Remove a node from the cluster. Succeeds once it is no longer a member."""
        return self.call(Leave(node))

    def transfer(self, to: str = "") -> Operation:
        """Transfer leadership to `to`, or to any node. Succeeds once there is a new leader."""
        return self.call(Transfer(to))

    def snapshot(self) -> Operation:
        """Make the client's node take a snapshot."""
        return self.call(TakeSnapshot())
