"""The program of one host. It listens, and makes the socket calls that arrive on a Unix socket as lines of JSON.

It runs as `python probe.py CONTROL HOST PORT [HEALTH_PORT]`, and imports only the standard library.
"""

import contextlib
import ctypes
import errno
import json
import os
import select
import socket
import struct
import sys
import threading
import time
from collections.abc import Callable
from functools import partial

SILENCE_S = 2.0
"""The default wait, after which a call reports silence."""
FLOOD_BYTES = 200_000_000
"""More than all buffers between the hosts hold. A sender that gets this far never blocks."""
CHUNK_BYTES = 1 << 16
BACKLOG = 1024
LONG_S = 30.0
"""The time limit for something that must happen."""
POLL_S = 0.01
NOTABLE_S = 0.09
"""A result shows its duration only above this, so that none shows as 0.0 s."""


class Probe:
    """A listener and the latest connection. A remote call that fails returns the name of its errno, or "silence"."""

    def __init__(self, host: str, port: int) -> None:
        self._host = host
        self._source = host
        self._port = port
        self._listener = socket.create_server((host, port), backlog=BACKLOG)
        self._connection = socket.socket()
        self._others: list[socket.socket] = []
        """The open connections beside the latest."""
        self._echoed: list[int] = []
        """The size of each chunk that `serve_echoes` has received."""
        self._flooded_bytes = 0

    def pid(self) -> int:
        return os.getpid()

    def set_source(self, host: str) -> None:
        self._source = host

    def connect(self, host: str, port: int, wait_s: float | None) -> str:
        """Connect without blocking. If `wait_s` is None, block until the kernel gives up after one repeated SYN."""
        self._use(socket.socket())
        self._connection.bind((self._source, 0))
        if wait_s is None:
            self._connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_SYNCNT, 1)
            self._connection.connect((host, port))
            return "connected"
        self._connection.setblocking(False)
        code = self._connection.connect_ex((host, port))
        if code != errno.EINPROGRESS:
            return f"{errno.errorcode.get(code, 'connected')} without EINPROGRESS"
        return self.finish_connect(wait_s)

    def finish_connect(self, wait_s: float) -> str:
        if not self._is_writable(wait_s):
            return "silence"
        code = self._connection.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        return errno.errorcode.get(code, "connected")

    def accept(self, wait_s: float = 1.0, *, keeps_previous: bool = False) -> str:
        self._listener.settimeout(wait_s)
        connection, _ = self._listener.accept()
        if keeps_previous:
            self._others.append(self._connection.dup())
        self._use(connection)
        return "accepted"

    def send(self, *, count: int = 1, pause_s: float = 0.0, size: int = 1) -> None:
        self._connection.settimeout(2 * LONG_S)
        for _ in range(count):
            self._connection.sendall(bytes(size))
            time.sleep(pause_s)

    def receive(self, wait_s: float = SILENCE_S) -> str:
        self._connection.settimeout(wait_s)
        return "data" if self._connection.recv(CHUNK_BYTES) else "EOF"

    def count_bytes(self, wait_s: float = 0.5, enough: int = FLOOD_BYTES) -> int:
        """Read until EOF, a silence or `enough` bytes, and return their number."""
        total = 0
        while total < enough and self._is_readable(wait_s):
            data = self._connection.recv(CHUNK_BYTES)
            if not data:
                break
            total += len(data)
        return total

    def flood(self) -> str:
        """Send until the connection blocks for a second."""
        self._connection.setblocking(False)
        while self._flooded_bytes < FLOOD_BYTES:
            if not self._is_writable(1):
                return f"blocks ({self._flooded_bytes / 1e6:.2f} MB)"
            self._flooded_bytes += self._connection.send(bytes(CHUNK_BYTES))
        return "never blocks"

    def flooded_bytes(self) -> int:
        return self._flooded_bytes

    def set_keepalive(self) -> None:
        """Give the connection up after 4 s without a response to probes."""
        self._connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 1)
        self._connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 1)
        self._connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, 3)
        self._connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)

    def set_user_timeout(self) -> None:
        """Give the connection up after 2 s without an acknowledgement of data."""
        self._connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 2000)

    def close(self) -> None:
        self._connection.close()

    def reset(self) -> None:
        self._connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self._connection.close()

    def half_close(self) -> None:
        self._connection.shutdown(socket.SHUT_WR)

    def peer(self) -> list[str | int]:
        return list(self._connection.getpeername())

    def own_port(self) -> int:
        return int(self._connection.getsockname()[1])

    def keeps_sockaddr(self, host: str, port: int) -> bool:
        """Connect, and return whether the call has left its argument unchanged."""
        self._use(socket.socket())
        sockaddr = struct.pack("=H2s4s8x", socket.AF_INET, port.to_bytes(2), socket.inet_aton(host))
        argument = ctypes.create_string_buffer(sockaddr, len(sockaddr))
        ctypes.CDLL(None).connect(self._connection.fileno(), argument, len(sockaddr))
        return argument.raw == sockaddr

    # The listener

    def listen(self, backlog: int = BACKLOG) -> None:
        """Change the length of the accept queue, and open the port if it is closed."""
        if self._listener.fileno() < 0:
            self._listener = socket.create_server((self._host, self._port))
        self._listener.listen(backlog)

    def close_port(self) -> None:
        self._listener.close()

    def serve_echoes(self) -> None:
        """From now on, accept every connection and send its bytes back."""

        def echo(connection: socket.socket) -> None:
            with connection:
                while data := connection.recv(CHUNK_BYTES):
                    self._echoed.append(len(data))
                    connection.sendall(data)

        def accept_all() -> None:
            while True:
                connection, _ = self._listener.accept()
                _in_background(partial(echo, connection))

        self._listener.settimeout(None)
        _in_background(accept_all)

    def echoed_bytes(self, enough: int, wait_s: float) -> int:
        """Wait until `serve_echoes` has received `enough` bytes, and return their number."""
        deadline_s = time.monotonic() + wait_s
        while sum(self._echoed) < enough and time.monotonic() < deadline_s:
            time.sleep(POLL_S)
        return sum(self._echoed)

    # Many connections

    def connect_many(self, host: str, port: int, count: int, wait_s: float) -> int:
        """Try to open connections one after the other, and return how many are open."""
        for _ in range(count):
            with contextlib.suppress(TimeoutError):
                self._others.append(socket.create_connection((host, port), wait_s))
        return len(self._others)

    def send_on_all(self) -> None:
        for connection in self._others:
            connection.sendall(b"x")

    def count_readable(self) -> int:
        events = select.poll()
        for connection in self._others:
            events.register(connection, select.POLLIN)
        return len(events.poll(0))

    def ping(self, host: str, port: int, count: int, wait_s: float) -> list[str]:
        """Send a byte to `serve_echoes` over each of `count` new connections, and return the distinct results."""
        results = set()
        for _ in range(count):
            try:
                with socket.create_connection((host, port), wait_s) as connection:
                    connection.sendall(b"x")
                    results.add("data" if connection.recv(1) else "EOF")
            except OSError as error:
                results.add(_name_of(error))
        return sorted(results)

    # Long streams

    def begin_stream(self, chunks: int) -> None:
        """Send numbered chunks in the background."""

        def send_all() -> None:
            for number in range(chunks):
                self._connection.sendall(_chunk(number))

        self._connection.settimeout(None)
        _in_background(send_all)

    def check_stream(self, chunks: int) -> str:
        """Read what `begin_stream` sends."""
        self._connection.settimeout(LONG_S)
        with self._connection.makefile("rb") as stream:
            for number in range(chunks):
                if stream.read(CHUNK_BYTES) != _chunk(number):
                    return f"broken (chunk {number})"
        return "intact"

    def _use(self, connection: socket.socket) -> None:
        self._connection.close()
        self._connection = connection
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def _is_readable(self, wait_s: float) -> bool:
        readable, _, _ = select.select([self._connection], [], [], wait_s)
        return bool(readable)

    def _is_writable(self, wait_s: float) -> bool:
        _, writable, _ = select.select([], [self._connection], [], wait_s)
        return bool(writable)


def _chunk(number: int) -> bytes:
    return number.to_bytes(8) * (CHUNK_BYTES // 8)


def _in_background(function: Callable[[], None]) -> None:
    """Run the function in a thread. A failed connection ends it, and the other host's result shows that."""

    def run() -> None:
        with contextlib.suppress(OSError):
            function()

    threading.Thread(target=run, daemon=True).start()


def _name_of(error: OSError) -> str:
    return errno.errorcode[error.errno] if error.errno else "silence"


def respond(probe: Probe, request: str) -> object:
    """Make one call. A result in words also gets the time that it took, in parentheses."""
    name, arguments, keywords = json.loads(request)
    began_s = time.monotonic()
    try:
        result = getattr(probe, name)(*arguments, **keywords)
    except OSError as error:
        result = _name_of(error)
    took_s = time.monotonic() - began_s
    if isinstance(result, str) and result != "silence" and took_s > NOTABLE_S:
        return f"{result} ({took_s:.1f} s)"
    return result


def main(control_path: str, host: str, port: str, health_port: str = "") -> None:
    probe = Probe(host, int(port))
    if health_port:
        Probe(host, int(health_port)).serve_echoes()
    with socket.socket(socket.AF_UNIX) as control:
        control.connect(control_path)
        for request in control.makefile():
            response = json.dumps(respond(probe, request))
            control.sendall(f"{response}\n".encode())


if __name__ == "__main__":
    main(*sys.argv[1:])
