"""The sockets of processes, and the kernel's counters and timers for them (Linux, sock_diag(7)).

The counters show that a fault affected traffic even if the program exposes no metrics.
"""

import contextlib
import math
import os
import socket
import struct
import sys
from collections.abc import Collection, Iterable, Iterator, Mapping
from ipaddress import ip_address
from pathlib import Path
from typing import NamedTuple

from faults.links import LOCALHOST, Address

SOCK_DIAG, BY_FAMILY, DUMP, END_TYPES = 4, 20, 0x301, (2, 3)
HEADER = struct.Struct("=IHHII")
WITH_TCP_INFO = 1 << 1
"""Request flag for each connection's `tcp_info`."""
OPEN_STATES = 1 << 1 | 1 << 2 | 1 << 8
"""ESTABLISHED, SYN_SENT and CLOSE_WAIT. A dead program has no connections in these states."""
TIME_WAIT = 1 << 6
SOCKET = struct.Struct("=B3x2s2s16s16s28xI")
"""A socket's family, local and remote port, local and remote host, and inode."""
TIMER = struct.Struct("=2xBxHH44xI")
"""A socket's running timer, its local and remote port, and the timer's remaining milliseconds."""
KEEPALIVE_TIMER = 2
CLOSE_WAIT = 8
TCP_INFO, ATTRIBUTES_OFFSET = 2, 72
SENT, RECEIVED = 200, 128
"""The offsets of `tcpi_bytes_sent` (Linux 4.19 or newer) and `tcpi_bytes_received`."""
RECV_BYTES = 1 << 16
HOST_SLICE: Mapping[int, slice] = {socket.AF_INET: slice(4, 8), socket.AF_INET6: slice(8, 24)}
"""The position of the host in a sockaddr. The port is always at offset 2."""


class Endpoint(NamedTuple):
    """The address of a socket."""

    protocol: str
    """As the kernel names it, such as TCP, UDP or UNIX."""
    host: str
    """Empty for any host. For a Unix socket, its real path, or "@" and its abstract name."""
    port: int = 0

    def reaches(self, address: Address) -> bool:
        """Return whether this destination is a node's `address`. Ports on 127.0.0.1 are unique, so any host counts."""
        return self.port == address.port and address.host in (LOCALHOST, self.host)

    def __str__(self) -> str:
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"the Unix socket {self.host}" if self.protocol == "UNIX" else f"{self.protocol} {host}:{self.port}"


def protocol_of(pid: int, descriptor: int) -> str:
    """Return the protocol of a process's socket, without its variant. Raises OSError."""
    name = os.getxattr(f"/proc/{pid}/fd/{descriptor}", "system.sockprotoname").decode()
    return name.rstrip("\0").removesuffix("v6").removesuffix("-STREAM").removeprefix("MP")


def parse_sockaddr(protocol: str, sockaddr: bytes, pid: int) -> Endpoint | None:
    """Return the endpoint in a sockaddr of the process `pid`, or None if it has none that reaches another process."""
    family, path = int.from_bytes(sockaddr[:2], sys.byteorder), sockaddr[2:]
    if family == socket.AF_UNIX and path:
        name = path.replace(b"\0", b"@") if path[0] == 0 else path.partition(b"\0")[0]
        return _unix_endpoint(os.fsdecode(name), pid)
    if family in HOST_SLICE and len(sockaddr) >= HOST_SLICE[family].stop:
        return _ip_endpoint(protocol, sockaddr[HOST_SLICE[family]], int.from_bytes(sockaddr[2:4]))
    return None


def _unix_endpoint(name: str, pid: int) -> Endpoint:
    return Endpoint("UNIX", name if name.startswith("@") else os.path.realpath(Path(f"/proc/{pid}/cwd", name)))


def _ip_endpoint(protocol: str, packed: bytes, port: int) -> Endpoint:
    host = ip_address(packed)
    host = getattr(host, "ipv4_mapped", None) or host
    return Endpoint(protocol, "" if host.is_unspecified else str(host), port)


def _table_endpoint(protocol: str, field: str) -> Endpoint:
    """Parse an address in /proc/net, whose host consists of 32-bit numbers."""
    host, port = field.split(":")
    words = struct.unpack(f"!{len(host) // 8}I", bytes.fromhex(host))
    return _ip_endpoint(protocol, struct.pack(f"={len(words)}I", *words), int(port, 16))


def open_sockets(pids: Iterable[int], protocols: Collection[str]) -> Iterator[tuple[int, Endpoint, Endpoint | None]]:
    """Yield (pid, local, remote) for each bound socket of these processes. Only a TCP connection has a remote end.

    psutil parses the machine's whole table once per process, which delays each kill of a multi-process node.
    """
    owners = _open_files(pids)
    for protocol in {"TCP", "UDP", "UNIX"}.intersection(protocols) if owners else ():
        # /proc/net/tcp also lists all closed connections, which takes 0.1 s on a busy machine.
        if protocol == "TCP" and (messages := list(_tcp_sockets(~TIME_WAIT & 0xFFF))):
            for message in messages:
                if owner := owners.get(f"socket:[{_inode(message)}]"):
                    local, remote = _ends(message)
                    yield owner, local, remote if remote.port else None
            continue
        for table in filter(Path.exists, (Path(f"/proc/net/{protocol.lower()}{version}") for version in ("", "6"))):
            for line in os.fsdecode(table.read_bytes()).split("\n"):
                if protocol == "UNIX":
                    if (row := line.split(maxsplit=7))[7:] and (owner := owners.get(f"socket:[{row[6]}]")):
                        yield owner, _unix_endpoint(row[7], owner), None
                elif (row := line.split()) and (owner := owners.get(f"socket:[{row[9]}]")):
                    local, remote = (_table_endpoint(protocol, field) for field in row[1:3])
                    yield owner, local, remote if protocol == "TCP" and remote.port else None


def connections(pid: int, to: Collection[Address]) -> Iterator[tuple[tuple[Address, int], int]]:
    """Yield ((address, inode), bytes) for each open connection of a process to one of the addresses."""
    files = _open_files([pid])
    for message in _tcp_sockets(OPEN_STATES, WITH_TCP_INFO):
        if f"socket:[{_inode(message)}]" in files:
            for address in filter(_ends(message)[1].reaches, to):
                yield (address, _inode(message)), _read_counter(message, SENT)


def _open_files(pids: Iterable[int]) -> dict[str, int]:
    """Return the process that has each open file, whose name is as in ``socket:[1234]``."""
    owners = {}
    for pid in pids:
        with contextlib.suppress(OSError):  # Processes exit, and files close, meanwhile.
            for file in Path(f"/proc/{pid}/fd").iterdir():
                with contextlib.suppress(OSError):
                    owners[str(file.readlink())] = pid
    return owners


def socket_inodes(pid: int) -> set[int]:
    return {int(name[8:-1]) for name in _open_files([pid]) if name.startswith("socket:[")}


class Connection(NamedTuple):
    """One end of a TCP connection over IPv4. A busy machine has thousands, so most of `message` is parsed on demand."""

    inode: int
    local_port: int
    message: bytes

    def remote_address(self) -> Address:
        remote = _ends(self.message)[1]
        return Address(remote.host, remote.port)

    def bytes_received(self) -> int:
        has_fin = self.message[1] == CLOSE_WAIT  # The kernel counts it as a byte.
        return max(0, _read_counter(self.message, RECEIVED) - has_fin)


def open_connections() -> Iterator[Connection]:
    """Yield both ends of all open connections of this machine."""
    for message in _tcp_sockets(OPEN_STATES, WITH_TCP_INFO, [socket.AF_INET]):
        yield Connection(_inode(message), int.from_bytes(message[4:6]), message)


def keepalives_due_s() -> dict[tuple[int, int], float]:
    """Return the time until each TCP socket's next keepalive probe, or infinity, by its local and remote port."""
    due_s = {}
    for message in _tcp_sockets(~TIME_WAIT & 0xFFF):
        timer, local_port, remote_port, expires_ms = TIMER.unpack_from(message)
        ports = socket.ntohs(local_port), socket.ntohs(remote_port)
        due_s[ports] = expires_ms / 1000 if timer == KEEPALIVE_TIMER else math.inf
    return due_s


def _tcp_sockets(states: int, extensions: int = 0, families: Iterable[int] = tuple(HOST_SLICE)) -> Iterator[bytes]:
    """Yield the kernel's message about each TCP socket in one of these states, or nothing if it lacks sock_diag."""
    with contextlib.suppress(OSError), socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, SOCK_DIAG) as kernel:
        for family in families:
            request = struct.pack("=BBBxI48x", family, socket.IPPROTO_TCP, extensions, states)
            kernel.send(HEADER.pack(HEADER.size + len(request), BY_FAMILY, DUMP, 0, 0) + request)
            yield from _messages(kernel)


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


def _inode(message: bytes) -> int:
    return int(SOCKET.unpack_from(message)[-1])


def _ends(message: bytes) -> list[Endpoint]:
    """Return the local and the remote end of a TCP socket."""
    family, *ends, _ = SOCKET.unpack_from(message)
    size = 4 if family == socket.AF_INET else 16
    return [_ip_endpoint("TCP", ends[2 + i][:size], int.from_bytes(ends[i])) for i in (0, 1)]


def _read_counter(message: bytes, counter: int) -> int:
    offset = ATTRIBUTES_OFFSET
    while offset < len(message):
        length, kind = struct.unpack_from("=HH", message, offset)
        if kind == TCP_INFO and length >= 4 + counter + 8:
            return int(struct.unpack_from("=Q", message, offset + 4 + counter)[0])
        offset += _aligned(length)
    return 0


def _aligned(length: int) -> int:
    return (length + 3) & ~3
