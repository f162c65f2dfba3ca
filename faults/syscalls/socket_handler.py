"""The interceptor's handler of calls on sockets, which routes a program's traffic through the links.

* `connect` to a peer is redirected to the link's proxy. The interceptor overwrites the address in the caller's memory
  and lets the kernel continue, so non-blocking sockets and restarted calls behave normally. (Connecting on the
  program's behalf would make a restarted call fail with EISCONN.)
* A datagram to a declared UDP port of a peer can be dropped. `connect` to such a port is redirected to the link's relay
  (`faults.network.datagrams`).
* The destinations of all connections and datagrams are noted, because these may bypass the links.
* A half-close of a connection that the program has opened is reported, because the proxy loses the response to it.

Limits
------
* `sendmmsg` with addresses, Unix sockets and TCP Fast Open bypass the links. The destination of `sendmsg` with
  MSG_NOSIGNAL is noted only if there are datagram filters.
* So does a connected UDP socket with a port of its own. Its peer may expect that port, which a relay would hide.
* A program that rereads the address it passed to `connect` sees the link's address.
"""

import contextlib
import errno
import os
import socket
import struct
import sys
from collections.abc import Callable, Mapping
from ipaddress import ip_address

from faults.links import LOCALHOST, Address, DatagramFilters
from faults.network.sockets import (
    HOST_SLICE,
    SocketAddress,
    has_own_udp_port,
    inode_of,
    is_this_machine,
    parse_sockaddr,
    protocol_of,
)
from faults.syscalls.seccomp import UNREADABLE, Syscall

ADDRESSED_CALLS = ("connect", "sendto", "sendmsg", "sendmmsg")
SOCKET_CALLS = (*ADDRESSED_CALLS, "getsockopt", "shutdown")
MAX_SOCKADDR_BYTES = 110
"""sizeof(struct sockaddr_un)."""
MESSAGE_HEADER = struct.Struct("=QI52x")
"""A `struct mmsghdr`, which starts with the pointer to its address and that address's length."""
MESSAGE_START = struct.Struct("=QI4xQQ")
"""The start of a `struct msghdr`: the pointer and length of its address, and the pointer and number of its buffers."""
MAX_MESSAGES = 1024
"""The kernel sends no more in one `sendmmsg`."""


class SocketHandler:
    """The handler of one program's `SOCKET_CALLS`. `dial` maps each peer's address to that of its link's proxy."""

    def __init__(self, dial: Mapping[Address, Address], datagram_filters: DatagramFilters) -> None:
        self.datagram_filters = datagram_filters
        self.admits: Callable[[int], bool] = lambda port: True
        """Called with the port of each TCP connection, after redirection, before it proceeds. False refuses it."""
        self.on_half_close: Callable[[int], None] = lambda port: None
        """Called with a TCP connection's redirected port, before the program half-closes the connection."""
        self._dialled: dict[int, tuple[int, int]] = {}
        """The socket's inode and the redirected port, for the latest TCP connection of each descriptor."""
        self.destinations: set[SocketAddress] = set()
        """The destinations of connections and datagrams, after redirection. Another thread may remove them."""
        self._dial = dict(dial)
        relays = {dial[address] for address in self.datagram_filters if address in dial}
        self._datagram_dial = {address: link for address, link in dial.items() if link in relays}

    def handle(self, call: Syscall) -> None:
        """Respond to one of the `SOCKET_CALLS`."""
        if datagram := self._filtered_datagram(call):
            drops, length = datagram
            if drops():
                call.skip(length)
            else:
                call.respond()
        elif call.name in ADDRESSED_CALLS:
            error = self._handle_addresses(call)
            call.respond(error)
        elif call.name == "getsockopt":
            # Java's close reads SO_LINGER, and then half-closes a socket on which it expects no response.
            if call.arguments[1] == socket.SOL_SOCKET:
                self._dialled.pop(call.arguments[0], None)
            call.respond()
        else:
            self._report_half_close(call)
            call.respond()

    def _filtered_datagram(self, call: Syscall) -> tuple[Callable[[], bool], int] | None:
        """If the call sends UDP to a peer, return a function that decides whether to drop it, and its length."""
        if call.name not in ("sendto", "sendmsg") or not self.datagram_filters:
            return None
        try:
            sockaddr, length = _datagram(call)
            destination = parse_sockaddr(protocol_of(call.thread, call.arguments[0]), sockaddr, call.thread)
        except UNREADABLE:
            return None
        if not destination or destination.protocol != "UDP":
            return None
        for address, drops in self.datagram_filters.items():
            if destination.reaches(address):
                return drops, length
        return None

    def _handle_addresses(self, call: Syscall) -> int:
        """Record where a syscall connects or sends, and redirect peer connections to proxies. Return an errno, or 0."""
        try:
            memory = os.open(f"/proc/{call.thread}/mem", os.O_RDWR)
        except PermissionError:
            # The destination is unreadable. Fail a connection, since it might bypass a cut link.
            return errno.EACCES if call.name == "connect" else 0
        except (FileNotFoundError, ProcessLookupError):
            # The caller has exited or is exiting.
            return 0
        try:
            # The caller may have exited before the open, and its thread ID been reused.
            if call.is_pending():
                for pointer, length in _address_buffers(call, memory):
                    sockaddr = os.pread(memory, min(length, MAX_SOCKADDR_BYTES), pointer)
                    self._route(call, memory, pointer, sockaddr)
        except ConnectionRefusedError:
            return errno.ECONNREFUSED
        except (OSError, OverflowError):
            # Bad pointer or descriptor: let the kernel report it.
            return 0
        finally:
            os.close(memory)
        return 0

    def _route(self, call: Syscall, memory: int, pointer: int, sockaddr: bytes) -> None:
        """Record the destination `sockaddr`. For a `connect` to a peer, first replace it with the proxy's address.

        `memory` is the caller's open /proc/PID/mem, and `pointer` is the sockaddr's position in it. Raises OSError.
        """
        protocol = protocol_of(call.thread, call.arguments[0])
        if call.name == "connect":
            redirected = self._redirected(call, protocol, sockaddr)
            if redirected != sockaddr:
                os.pwrite(memory, redirected, pointer)
                sockaddr = redirected
            if protocol == "TCP":
                self._admit(call, port=int.from_bytes(sockaddr[2:4]))
        if destination := parse_sockaddr(protocol, sockaddr, call.thread):
            self.destinations.add(destination)

    def _redirected(self, call: Syscall, protocol: str, sockaddr: bytes) -> bytes:
        if protocol == "TCP":
            return redirect_sockaddr(sockaddr, self._dial)
        if protocol == "UDP" and self._datagram_dial and not has_own_udp_port(call.thread, call.arguments[0]):
            return redirect_sockaddr(sockaddr, self._datagram_dial)
        return sockaddr

    def _admit(self, call: Syscall, port: int) -> None:
        if not self.admits(port):
            raise ConnectionRefusedError
        descriptor = call.arguments[0]
        self._dialled[descriptor] = (inode_of(call.thread, descriptor), port)

    def _report_half_close(self, call: Syscall) -> None:
        descriptor = call.arguments[0]
        if descriptor not in self._dialled:
            return
        inode, port = self._dialled[descriptor]
        with contextlib.suppress(OSError):  # The caller is gone, or the kernel will reject the descriptor.
            if inode_of(call.thread, descriptor) == inode:
                self.on_half_close(port)


def _address_buffers(call: Syscall, memory: int) -> list[tuple[int, int]]:
    """Return the pointer and length of each destination sockaddr of a `connect`, `sendto`, `sendmsg` or `sendmmsg`."""
    _, pointer, count, _, destination, length = call.arguments
    if call.name == "connect":
        return [(pointer, count)]
    if call.name == "sendto":
        return [(destination, length)]
    messages = min(count, MAX_MESSAGES) if call.name == "sendmmsg" else 1
    size = MESSAGE_HEADER.size * messages
    headers = os.pread(memory, size, pointer).ljust(size, b"\0")
    return [(name, name_bytes) for name, name_bytes in MESSAGE_HEADER.iter_unpack(headers) if name and name_bytes]


def _datagram(call: Syscall) -> tuple[bytes, int]:
    """Return the destination's sockaddr and the number of bytes of a `sendto` or `sendmsg`. Raises OSError."""
    _, pointer, length, _, name, name_bytes = call.arguments
    if call.name == "sendmsg":
        name, name_bytes, vectors, count = MESSAGE_START.unpack(call.read_memory(pointer, MESSAGE_START.size))
        length = sum(size for _, size in call.read_vectors(vectors, count))
    return call.read_memory(name, min(name_bytes, MAX_SOCKADDR_BYTES)), length


def redirect_sockaddr(sockaddr: bytes, dial: Mapping[Address, Address]) -> bytes:
    """Return the proxy's sockaddr if `dial` maps this peer address to a proxy, otherwise `sockaddr` unchanged.

    Any address of this machine matches a peer on 127.0.0.1, because that peer may listen on all of them.
    """
    family = int.from_bytes(sockaddr[:2], sys.byteorder)
    if family not in HOST_SLICE or len(sockaddr) < HOST_SLICE[family].stop:
        return sockaddr
    span = HOST_SLICE[family]
    host = ip_address(sockaddr[span])
    host = getattr(host, "ipv4_mapped", None) or host
    port = int.from_bytes(sockaddr[2:4])
    proxy = dial.get(Address(str(host), port))
    on_localhost = dial.get(Address(LOCALHOST, port))
    if proxy is None and on_localhost and is_this_machine(host):
        proxy = on_localhost
    if proxy is None:
        return sockaddr
    target = ip_address(proxy.host if family == socket.AF_INET else f"::ffff:{proxy.host}")
    return sockaddr[:2] + proxy.port.to_bytes(2) + sockaddr[4 : span.start] + target.packed + sockaddr[span.stop :]
