"""Port reservations that last for the lifetime of a cluster."""

import contextlib

import psutil

from bench import PROGRAM
from bench.backends.live.waiting import wait_until
from bench.core.errors import WaitTimeoutError
from faults.errors import UserError
from faults.host import host
from faults.links import LOCALHOST, Address

SPAN = 1400
"""Number of ports tried from a base. All bases are below the ephemeral range, which starts at 32768."""
CLOSING_S = 2.0
"""Time allowed for a killed process to release its ports. Large processes exit slowly."""


class Ports(contextlib.ExitStack):
    """A set of reserved ports, released by `close` or at process exit."""

    def first_free(self, base: int) -> Address:
        """Reserve the first free port at or above `base`. Raises UserError if there is none."""
        reason: str | None = None
        for port in range(base, base + SPAN):
            try:
                self.enter_context(host.reserve(Address(LOCALHOST, port)))
            except OSError as error:
                reason = error.strerror
            else:
                return Address(LOCALHOST, port)
        raise UserError(
            f"no port from {base} to {base + SPAN - 1} is free: {reason}; stop other clusters ({PROGRAM} down)"
        )


def listening_program(address: Address) -> str | None:
    """Wait up to `CLOSING_S` for a reserved port to become free. Return the program that still listens, or None."""
    try:
        wait_until(lambda: not host.is_listening(address), f"{address} is free", CLOSING_S)
    except WaitTimeoutError:
        return _name_of_listener(address.port)
    return None


def _name_of_listener(port: int) -> str:
    # Other users' processes are not always shown.
    with contextlib.suppress(psutil.Error):
        for sock in psutil.net_connections("tcp"):
            if sock.status == psutil.CONN_LISTEN and sock.laddr[1:] == (port,) and sock.pid is not None:
                return f"{psutil.Process(sock.pid).name()} (pid {sock.pid})"
    return "another program"
