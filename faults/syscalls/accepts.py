"""The restriction of a program's listeners to this user and root, without a password or a change to the program.

The bench runs each intercepted `accept` itself, on a duplicate of the listener. It closes the connections of other
users, and hands the others to the program. A node's calls arrive at its interceptor. Toxiproxy's arrive at a process of
their own (`guard_process`), so that a busy bench does not delay the links.

On Linux, `accept` returns once for each connection, even if its client has gone, and servers rely on that. PostgreSQL
polls its listener and then calls a blocking `accept`, in which it would ignore its stop. A plain loop may exit on any
error, such as ECONNABORTED. So the program gets a substitute for each refused connection: a new one, whose client has
closed it without sending anything. The refused connection itself will not do, because it can still be read after a
shutdown, and fails `getpeername` after a reset.
"""

import contextlib
import ctypes
import errno
import fcntl
import math
import os
import resource
import select
import socket
import struct
import threading
from collections.abc import Collection, Iterator

from faults import locks
from faults.links import LOCALHOST
from faults.network.peers import is_from_owner
from faults.syscalls import seccomp
from faults.syscalls.pidfd import pidfd_getfd, pidfd_open
from faults.syscalls.seccomp import INT_MASK, Syscall
from faults.unpatched import time

SIGNAL_POLL_S = 0.02
"""The longest delay of a signal for a thread in a blocking `accept`."""
INTERRUPTED = 512
"""ERESTARTSYS, which the kernel turns into EINTR or a restart, depending on the pending signal's handler."""
SOCKADDR_BYTES = 128
LENGTH = struct.Struct("=I")
"""A `socklen_t`."""
TIMEVAL = struct.Struct("ll")
SUBSTITUTE_TIMEOUT_S = 1.0
IPV4_MAPPED = "::ffff:"

# Unlike CDLL, PyDLL keeps the GIL, which busy clients are slow to return.
_LIBC = ctypes.PyDLL(None, use_errno=True)


class AcceptGuard:
    """A handler of one program's `seccomp.ACCEPT_CALLS`. With `ports`, the listeners on all other ports stay open.

    Without `substitutes`, the program never sees a refused connection, so it must tolerate EAGAIN after a poll.
    """

    def __init__(self, ports: Collection[int] | None = None, *, substitutes: bool = True) -> None:
        self._ports = ports
        self._substitutes = substitutes
        self._lock = locks.Lock()
        """Held from the poll of a listener to the accept, which must not block."""

    def handle(self, call: Syscall) -> None:
        """Respond to the call. If it has to wait for a connection, do that in another thread."""
        if not self._try_to_respond(call):
            held = call._replace(listener=os.dup(call.listener))  # The interceptor may close its own meanwhile.
            threading.Thread(target=self._wait, args=(held,), name="accept", daemon=True).start()

    def _try_to_respond(self, call: Syscall) -> bool:
        """Respond to the call and return True, unless it blocks."""
        try:
            with _listener_of(call) as listener:
                is_guarded = self._ports is None or _port_of(listener) in self._ports
                accepted = self._accept(call, listener) if is_guarded else None
                is_blocking = not fcntl.fcntl(listener, fcntl.F_GETFL) & os.O_NONBLOCK
        except OSError as error:
            call.respond(error.errno or errno.EBADF)
        except OverflowError:
            call.respond(errno.EFAULT)
        else:  # The duplicate is closed by now, so the program can free its port at once.
            if not is_guarded:
                call.respond()
            elif accepted is not None:
                call.skip(accepted)
            elif is_blocking:
                return False
            else:
                call.respond(errno.EAGAIN)
        return True

    def _wait(self, call: Syscall) -> None:
        began_s = time.monotonic()
        try:
            while True:
                # An open duplicate would keep the port in use after the program's death. An epoll entry does not.
                with contextlib.suppress(OSError), select.epoll() as poller:
                    with _listener_of(call) as listener:
                        poller.register(listener, select.EPOLLIN)
                        timeout_s = _timeout_s(listener)
                    while not poller.poll(SIGNAL_POLL_S) and call.is_pending() and call.file.exists():
                        # A signal cannot end a call that the bench holds. It only makes the sleep uninterruptible.
                        if call.status_field("State") == "D":
                            call.respond(INTERRUPTED if math.isinf(timeout_s) else errno.EINTR)
                            return
                        if time.monotonic() >= began_s + timeout_s:
                            call.respond(errno.EAGAIN)
                            return
                if self._try_to_respond(call):
                    return
        finally:
            os.close(call.listener)

    def _accept(self, call: Syscall, listener: int) -> int | None:
        """Give the caller the next connection or its substitute, and return its descriptor. None if none waits."""
        flags = call.arguments[3] & INT_MASK if call.name == "accept4" else 0
        address = ctypes.create_string_buffer(SOCKADDR_BYTES)
        poller = select.poll()
        poller.register(listener, select.POLLIN)
        with self._lock:
            while poller.poll(0):
                _require_free_descriptor(call)
                length = ctypes.c_uint(SOCKADDR_BYTES)
                descriptor = _LIBC.accept4(listener, address, ctypes.byref(length), flags | os.O_CLOEXEC)
                if descriptor < 0:
                    raise OSError(ctypes.get_errno(), "accept failed")
                with socket.socket(fileno=descriptor) as connection:
                    if is_from_owner(connection):
                        return _hand_over(call, connection, address.raw[: length.value], flags)
                    if self._substitutes:
                        with _substitute_for(connection) as substitute:
                            return _hand_over(call, substitute, _peer_address(substitute), flags)
        return None


def _hand_over(call: Syscall, connection: socket.socket, address: bytes, flags: int) -> int:
    """Give the caller the connection and its peer's `address`, and return the descriptor there."""
    os.set_blocking(connection.fileno(), not flags & os.O_NONBLOCK)  # Undoes Python's timeout.
    _store_address(call, address)
    return call.add_descriptor(connection.fileno(), flags)


def _substitute_for(refused: socket.socket) -> socket.socket:
    """Return an empty connection of the same family, which its client has closed. Raises ConnectionAbortedError."""
    try:
        if refused.family == socket.AF_UNIX:
            substitute, client = socket.socketpair(refused.family, refused.type)
            client.close()
            return substitute
        with socket.socket(refused.family) as listener, socket.socket(refused.family) as client:
            loopback = LOCALHOST
            if refused.family == socket.AF_INET6:
                is_mapped = refused.getsockname()[0].startswith(IPV4_MAPPED)
                loopback = IPV4_MAPPED + LOCALHOST if is_mapped else "::1"
                listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
                client.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
            listener.settimeout(SUBSTITUTE_TIMEOUT_S)
            client.settimeout(SUBSTITUTE_TIMEOUT_S)
            listener.bind((loopback, 0))
            listener.listen()
            client.connect(listener.getsockname())
            while True:
                substitute, peer = listener.accept()
                if peer == client.getsockname():  # Any user can connect to this listener too.
                    return substitute
                substitute.close()
    except OSError as error:
        raise OSError(errno.ECONNABORTED, "the connection was refused, and has no substitute") from error


@contextlib.contextmanager
def _listener_of(call: Syscall) -> Iterator[int]:
    """Yield a duplicate of the descriptor on which the call accepts. Raises OSError."""
    with pidfd_open(int(call.status_field("Tgid"))) as process:
        listener = pidfd_getfd(process, call.arguments[0] & INT_MASK)
    if listener < 0:
        raise OSError(errno.EBADF, "the listener is closed")
    try:
        if not call.is_pending():  # The thread's ID may have been reused.
            raise ProcessLookupError("the caller has exited")
        yield listener
    finally:
        _LIBC.close(listener)


def _require_free_descriptor(call: Syscall) -> None:
    """Raise EMFILE if the caller has no room for a connection, which then stays queued as it does without the guard."""
    limit, _ = resource.prlimit(call.thread, resource.RLIMIT_NOFILE)
    if int(call.status_field("FDSize")) < limit:  # The table can still grow, so the slow count is unnecessary.
        return
    if sum(int(path.name) < limit for path in call.descriptors_folder().iterdir()) >= limit:
        raise OSError(errno.EMFILE, "the caller has no free descriptor")


def _port_of(listener: int) -> int:
    address = ctypes.create_string_buffer(SOCKADDR_BYTES)
    _LIBC.getsockname(listener, address, ctypes.byref(ctypes.c_uint(SOCKADDR_BYTES)))
    return int.from_bytes(address.raw[2:4])


def _timeout_s(listener: int) -> float:
    """Return the listener's SO_RCVTIMEO, which limits a blocking `accept`, or infinity."""
    value = ctypes.create_string_buffer(TIMEVAL.size)
    _LIBC.getsockopt(listener, socket.SOL_SOCKET, socket.SO_RCVTIMEO, value, ctypes.byref(ctypes.c_uint(TIMEVAL.size)))
    seconds, microseconds = TIMEVAL.unpack(value.raw)
    return float(seconds + microseconds / 1e6) or math.inf


def _peer_address(connection: socket.socket) -> bytes:
    address = ctypes.create_string_buffer(SOCKADDR_BYTES)
    length = ctypes.c_uint(SOCKADDR_BYTES)
    _LIBC.getpeername(connection.fileno(), address, ctypes.byref(length))
    return address.raw[: length.value]


def _store_address(call: Syscall, address: bytes) -> None:
    _, pointer, length_pointer, *_ = call.arguments
    if pointer:
        room = int.from_bytes(call.read_memory(length_pointer, LENGTH.size), "little")
        call.write_memory(pointer, address[:room])
        call.write_memory(length_pointer, LENGTH.pack(len(address)))


def guard_process(ports: Collection[int]) -> None:
    """Fork a child that runs an `AcceptGuard` for this process, and for the program that it is about to execute."""
    ours, theirs = socket.socketpair()
    if os.fork():
        with ours, theirs:
            listener = seccomp.install(seccomp.build_accept_filter())
            socket.send_fds(ours, [b"entered"], [listener])
            os.close(listener)
        return
    try:
        os.closerange(3, theirs.fileno())
        os.closerange(theirs.fileno() + 1, os.sysconf("SC_OPEN_MAX"))
        with theirs:
            _, (listener,), _, _ = socket.recv_fds(theirs, 1, 1)
        _serve(listener, AcceptGuard(ports, substitutes=False))  # Toxiproxy would connect to a node for each.
    finally:
        os._exit(0)


def _serve(listener: int, guard: AcceptGuard) -> None:
    seccomp.enable_sync_wakeups(listener)
    poller = select.poll()
    poller.register(listener, select.POLLIN)
    while poller.poll() == [(listener, select.POLLIN)]:
        if call := seccomp.receive(listener):
            guard.handle(call)
