"""Port reservations that last for the lifetime of a cluster.

Two sockets hold each port, until they are closed or the process ends. The first is a claim that all benches on the
machine see, whatever their users and temporary folders are. The second is bound to the port but does not listen, which
keeps out programs that do not set SO_REUSEADDR. A node sets it and can listen beside that socket; while it is down,
connections are refused, as they must be. Any other program that sets SO_REUSEADDR can take the port meanwhile.
"""

from __future__ import annotations

import contextlib
import socket
import sys
import time
from collections.abc import Iterator

import psutil

from faults.errors import UserError
from faults.links import Address

HOST = "127.0.0.1"
SPAN = 400
"""Number of ports tried from a base. All bases are below the ephemeral range, which starts at 32768."""
CLOSING_S = 2.0
"""Time allowed for a killed process to release its ports. Large processes exit slowly."""
POLL_S = 0.01


class Ports:
    """A set of reserved ports, released by `close` or at process exit. `first_free` raises UserError if none is
    free."""

    def __init__(self) -> None:
        self._held = contextlib.ExitStack()

    def first_free(self, base: int) -> Address:
        why: str | None = None
        for port in range(base, base + SPAN):
            try:
                self._held.enter_context(_reserve(port))
            except OSError as error:
                why = error.strerror
            else:
                return Address(HOST, port)
        raise UserError(
            f"no port from {base} to {base + SPAN - 1} is free: {why}; stop what holds them (python -m bench down)"
        )

    def close(self) -> None:
        self._held.close()


@contextlib.contextmanager
def _reserve(port: int) -> Iterator[None]:
    """Hold the port until the block ends. Raises OSError if it is taken."""
    with _new_claim() as claim:
        claim.bind(f"\0raft-bench-port-{port}" if claim.family == socket.AF_UNIX else (HOST, port))
        with _bind(Address(HOST, port)):
            yield


def _new_claim() -> socket.socket:
    """Create an abstract Unix socket, which is scoped to the network namespace like a port.

    Only Linux has these. Elsewhere the claim is the UDP port with the same number, which nodes then cannot use.
    """
    if sys.platform == "linux":
        return socket.socket(socket.AF_UNIX)
    return socket.socket(type=socket.SOCK_DGRAM)


def _bind(address: Address) -> socket.socket:
    """Return a socket that is bound but not listening. Raises OSError if another socket listens there."""
    bound = socket.socket()
    try:
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        bound.bind(address)
    except OSError:
        bound.close()
        raise
    return bound


def listening_program(address: Address) -> str | None:
    """Return the name of the program that listens on a reserved port, or None."""
    deadline_s = time.monotonic() + CLOSING_S
    while _is_taken(address):
        if time.monotonic() > deadline_s:
            return _name_of_listener(address.port)
        time.sleep(POLL_S)
    return None


def _is_taken(address: Address) -> bool:
    try:
        _bind(address).close()
    except OSError:
        return True
    return False


def _name_of_listener(port: int) -> str:
    # Other users' processes are not always shown.
    with contextlib.suppress(psutil.Error):
        for sock in psutil.net_connections("tcp"):
            if sock.status == psutil.CONN_LISTEN and sock.laddr[1:] == (port,) and sock.pid is not None:
                return f"{psutil.Process(sock.pid).name()} (pid {sock.pid})"
    return "another program"
