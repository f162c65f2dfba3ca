"""The TCP sockets of processes, and the kernel's counters of bytes sent (Linux, sock_diag(7)).

The counters show that a fault affected traffic even if the program exposes no metrics.
"""

from __future__ import annotations

import contextlib
import socket
import struct
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from pathlib import Path

from faults.links import Address

SOCK_DIAG, BY_FAMILY, DUMP, END_TYPES = 4, 20, 0x301, (2, 3)
HEADER = struct.Struct("=IHHII")
WITH_TCP_INFO = 1 << 1
"""Request flag for each connection's `tcp_info`."""
OPEN_STATES = 1 << 1 | 1 << 2 | 1 << 8
"""ESTABLISHED, SYN_SENT and CLOSE_WAIT. A dead program has no connections in these states."""
TCP_INFO, ATTRIBUTES_OFFSET = 2, 72
BYTES_SENT_OFFSET = 200
"""The offset of `tcpi_bytes_sent` (Linux 4.19 or newer)."""
RECV_BYTES = 1 << 16


def tcp_ports(pids: Iterable[int]) -> Iterator[tuple[int, int, int]]:
    """Yield (pid, local port, remote port) for each TCP socket of these processes. A listener's remote port is 0.

    psutil parses the machine's whole table once per process, which delays each kill of a multi-process node.
    """
    owners = {}
    for pid in pids:
        with contextlib.suppress(OSError):  # Processes exit, and files close, meanwhile.
            for file in Path(f"/proc/{pid}/fd").iterdir():
                with contextlib.suppress(OSError):
                    owners[str(file.readlink())] = pid
    for table in Path("/proc/net").glob("tcp*") if owners else ():
        for row in map(str.split, table.read_text().splitlines()):
            if owner := owners.get(f"socket:[{row[9]}]"):
                yield owner, int(row[1][-4:], 16), int(row[2][-4:], 16)


class SentBytesCounter:
    """A counter of bytes sent to `listeners`, which only one program may connect to."""

    def __init__(self, listeners: Collection[Address]) -> None:
        self._listeners = {listener.port: listener for listener in listeners}
        self._connections: dict[bytes, tuple[Address, int]] = {}
        """All connections seen so far, by socket cookie."""

    def count(self) -> Mapping[Address, int]:
        """Return the bytes sent per listener. Misses bytes sent between the last call and a connection's close."""
        for connection, port, sent in _connections():
            if port in self._listeners:
                self._connections[connection] = (self._listeners[port], sent)
        total: Counter[Address] = Counter()
        for listener, sent in self._connections.values():
            total[listener] += sent
        return total


def _connections() -> Iterator[tuple[bytes, int, int]]:
    """Yield (cookie, destination port, bytes sent) for each open connection on this machine."""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, SOCK_DIAG) as kernel:
        for family in (socket.AF_INET, socket.AF_INET6):
            request = struct.pack("=BBBxI48x", family, socket.IPPROTO_TCP, WITH_TCP_INFO, OPEN_STATES)
            kernel.send(HEADER.pack(HEADER.size + len(request), BY_FAMILY, DUMP, 0, 0) + request)
            for message in _messages(kernel):
                (port,) = struct.unpack_from("!H", message, 6)
                yield message[44:52], port, _bytes_sent(message)


def _messages(kernel: socket.socket) -> Iterator[bytes]:
    """Yield the netlink messages of one response."""
    while True:
        data, offset = kernel.recv(RECV_BYTES), 0
        while offset < len(data):
            length, kind, *_ = HEADER.unpack_from(data, offset)
            if kind in END_TYPES:
                return
            yield data[offset + HEADER.size : offset + length]
            offset += _aligned(length)


def _bytes_sent(message: bytes) -> int:
    offset = ATTRIBUTES_OFFSET
    while offset < len(message):
        length, kind = struct.unpack_from("=HH", message, offset)
        if kind == TCP_INFO and length >= 4 + BYTES_SENT_OFFSET + 8:
            (sent,) = struct.unpack_from("=Q", message, offset + 4 + BYTES_SENT_OFFSET)
            return int(sent)
        offset += _aligned(length)
    return 0


def _aligned(length: int) -> int:
    return (length + 3) & ~3
