"""Error injection for Linux AIO requests (`io_submit`).

The kernel reports a disk's error in the request's completion, and a correct program may abort if `io_submit` itself
fails. So the request is redirected to a file whose writes fail with that error, and the kernel completes it as usual.

The request gets its own descriptor back before its thread collects the completion, or when it is submitted again.
In the second case RWF_NOWAIT stays off, because the program may have cleared it for the retry.
Another thread that reads the descriptor from the completed request sees that of the failing file.
"""

import contextlib
import errno
import fcntl
import os
import select
import struct
from collections.abc import Iterator
from typing import NamedTuple

from faults.syscalls.seccomp import UNREADABLE, Syscall

POINTER = struct.Struct("=Q")
IOCB = struct.Struct("=12xIH2xI")
"""The flags, operation and descriptor in a request of Linux AIO."""
IOCB_CMD_PWRITE = 1
IOCB_WRITES = (IOCB_CMD_PWRITE, 8)
"""The second operation is IOCB_CMD_PWRITEV."""
IOCB_SYNCS = (2, 3)
"""The operations IOCB_CMD_FSYNC and IOCB_CMD_FDSYNC."""
RWF_NOWAIT = 8
MAX_IOCBS = 1 << 16
"""The kernel's default limit on requests (fs.aio-max-nr)."""

# Offsets in `struct iocb`
FLAGS_OFFSET = 12
TARGET_OFFSET = 16

FLAGS = struct.Struct("=I")
TARGET = struct.Struct("=H2xI")
"""A request's operation and descriptor."""
HANGUP_DEADLINE_S = 1.0


class AioRequest(NamedTuple):
    """A Linux asynchronous I/O request (`struct iocb`), at `address` in the intercepted process's memory."""

    address: int
    flags: int
    operation: int
    descriptor: int

    @property
    def is_sync(self) -> bool:
        return self.operation in IOCB_SYNCS


def aio_requests(call: Syscall) -> Iterator[AioRequest]:
    """Yield the requests of an `io_submit`, and nothing for any other call. Raises OSError."""
    if call.name == "io_submit":
        _, count, pointers, *_ = call.arguments
        packed = call.read_memory(pointers, POINTER.size * min(count, MAX_IOCBS))
        for (pointer,) in POINTER.iter_unpack(packed):
            yield AioRequest(pointer, *IOCB.unpack(call.read_memory(pointer, IOCB.size)))


class AioErrors:
    """An injector of errors into a program's Linux AIO requests, which it redirects to files whose writes fail."""

    def __init__(self) -> None:
        self._files: dict[int, tuple[int, os.stat_result]] = {}
        """For each errno, the program's descriptor of the failing file, and that file's status."""
        self._redirected: dict[int, tuple[int, int, bytes, bytes]] = {}
        """The thread, the original flags and `TARGET`, and the new `TARGET`, by the address of the request."""

    def inject(self, call: Syscall, request: AioRequest, error: int) -> None:
        """Rewrite `request` in the caller's memory, so that it completes with the errno `error`: EIO or EAGAIN."""
        operation = IOCB_CMD_PWRITE if request.is_sync else request.operation
        replacement = TARGET.pack(operation, self._failing_descriptor(call, error))
        original = call.read_memory(request.address + TARGET_OFFSET, TARGET.size)
        flags = FLAGS.pack(request.flags & ~RWF_NOWAIT)  # `io_submit` rejects that flag for these files.
        call.write_memory(request.address + FLAGS_OFFSET, flags + replacement)
        self._redirected[request.address] = (call.thread, request.flags, original, replacement)

    def restore(self, call: Syscall) -> None:
        """Restore the AIO requests that were rewritten to fail, at their thread's next syscall or on resubmission."""
        for address, (thread, flags, original, replacement) in list(self._redirected.items()):
            with contextlib.suppress(*UNREADABLE):
                is_resubmitted = any(request.address == address for request in aio_requests(call))
                if thread == call.thread or is_resubmitted:
                    del self._redirected[address]
                    if call.read_memory(address + TARGET_OFFSET, TARGET.size) == replacement:  # It may be reused.
                        call.write_memory(address + TARGET_OFFSET, original)
                        if not is_resubmitted:
                            call.write_memory(address + FLAGS_OFFSET, FLAGS.pack(flags))

    def _failing_descriptor(self, call: Syscall, error: int) -> int:
        with contextlib.suppress(KeyError, FileNotFoundError):
            descriptor, status = self._files[error]
            if os.path.samestat(call.descriptor_path(descriptor).stat(), status):
                return descriptor
        file = _open_hung_up_terminal() if error == errno.EIO else _open_full_pipe()
        try:
            descriptor = call.add_descriptor(file, os.O_CLOEXEC)
            self._files[error] = (descriptor, os.fstat(file))
        finally:
            os.close(file)
        return descriptor


def _open_hung_up_terminal() -> int:
    """Return a descriptor whose writes fail with EIO."""
    controller, terminal = os.openpty()
    os.close(controller)
    poller = select.poll()
    poller.register(terminal, select.POLLHUP)
    if not poller.poll(1000 * HANGUP_DEADLINE_S):  # A child that was just forked holds the controller until its exec.
        os.close(terminal)
        raise TimeoutError("the terminal did not hang up")
    return terminal


def _open_full_pipe() -> int:
    """Return a descriptor whose writes fail with EAGAIN."""
    reader, writer = os.pipe()
    try:
        os.write(writer, bytes(fcntl.fcntl(writer, fcntl.F_GETPIPE_SZ)))
        return os.open(f"/proc/self/fd/{writer}", os.O_RDWR | os.O_NONBLOCK)
    finally:
        os.close(reader)
        os.close(writer)
