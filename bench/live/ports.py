"""Ports for a cluster: the first free ones, held for as long as the cluster lives.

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
"""How far up from a base to look. All bases lie below 32768, from where on the kernel hands out ports by itself."""
CLOSING_S = 2.0
"""How long a killed process may still have its ports. One with much memory takes a while to exit."""
PAUSE_S = 0.01


class Ports:
    """Raises UserError. `close` releases all ports; so does the end of the process, however it comes."""

    def __init__(self) -> None:
        self._held = contextlib.ExitStack()

    def first_free(self, base: int) -> Address:
        why: str | None = None
        for port in range(base, base + SPAN):
            try:
                self._held.enter_context(_held(port))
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
def _held(port: int) -> Iterator[None]:
    """Hold the port until the block ends. Raises OSError if it is taken."""
    with _new_claim() as claim:
        claim.bind(f"\0raft-bench-port-{port}" if claim.family == socket.AF_UNIX else (HOST, port))
        with _bound(Address(HOST, port)):
            yield


def _new_claim() -> socket.socket:
    """An abstract Unix socket, which belongs to the network namespace as ports do. Only Linux has them: elsewhere the
    UDP port of the same number is the claim, and nodes cannot use it."""
    if sys.platform == "linux":
        return socket.socket(socket.AF_UNIX)
    return socket.socket(type=socket.SOCK_DGRAM)


def _bound(address: Address) -> socket.socket:
    """A socket that does not listen. Raises OSError if another one listens there."""
    bound = socket.socket()
    try:
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        bound.bind(address)
    except OSError:
        bound.close()
        raise
    return bound


def listener(address: Address) -> str | None:
    """Name the program that listens on one of our own ports; None if none does."""
    deadline_s = time.monotonic() + CLOSING_S
    while _is_taken(address):
        if time.monotonic() > deadline_s:
            return _name_of_listener(address.port)
        time.sleep(PAUSE_S)
    return None


def _is_taken(address: Address) -> bool:
    try:
        _bound(address).close()
    except OSError:
        return True
    return False


def _name_of_listener(port: int) -> str:
    # Other users' processes are not always shown.
    with contextlib.suppress(psutil.Error):
        for one in psutil.net_connections("tcp"):
            if one.status == psutil.CONN_LISTEN and one.laddr[1:] == (port,) and one.pid is not None:
                return f"{psutil.Process(one.pid).name()} (pid {one.pid})"
    return "another program"
