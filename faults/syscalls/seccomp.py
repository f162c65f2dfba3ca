"""Bindings for seccomp user notification (Linux 5.9 or newer), the basis of `faults.syscalls.interceptor`.

Selected system calls of a process block until another process responds.
"""

import contextlib
import ctypes
import errno
import fcntl
import os
import platform
import signal
import socket
import struct
from collections.abc import Mapping, Sequence
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple

from faults.host import host
from faults.processes import proc

CALLS: Mapping[str, tuple[int, int | None]] = {
    "connect": (42, 203),
    "sendto": (44, 206),
    "sendmsg": (46, 211),
    "sendmmsg": (307, 269),
    "shutdown": (48, 210),
    "getsockopt": (55, 209),
    "fsync": (74, 82),
    "fdatasync": (75, 83),
    "msync": (26, 227),
    "sync": (162, 81),
    "syncfs": (306, 267),
    "open": (2, None),
    "openat": (257, 56),
    "openat2": (437, 437),
    "pwritev2": (328, 287),
    "rename": (82, None),
    "renameat": (264, 38),
    "renameat2": (316, 276),
    "link": (86, None),
    "linkat": (265, 37),
    "sync_file_range": (277, 84),
    "io_submit": (209, 2),
    "io_getevents": (208, 4),
    "io_pgetevents": (333, 292),
    "fcntl": (72, 25),
    "ioctl": (16, 29),
    "creat": (85, None),
    "mkdir": (83, None),
    "mkdirat": (258, 34),
    "unlink": (87, None),
    "unlinkat": (263, 35),
    "rmdir": (84, None),
    "truncate": (76, 45),
    "ftruncate": (77, 46),
    "fallocate": (285, 47),
    "symlink": (88, None),
    "symlinkat": (266, 36),
    "io_uring_setup": (425, 425),
    "execve": (59, 221),
    "execveat": (322, 281),
    "kill": (62, 129),
    "tkill": (200, 130),
    "tgkill": (234, 131),
    "rt_sigqueueinfo": (129, 138),
    "rt_tgsigqueueinfo": (297, 240),
    "pidfd_send_signal": (424, 424),
}
"""The intercepted calls, with their numbers on x86_64 and aarch64."""
ALLOCATING_CALLS: Mapping[str, tuple[int, int | None]] = {
    "write": (1, 64),
    "pwrite64": (18, 68),
    "writev": (20, 66),
    "pwritev": (296, 70),
    "pwritev2": (328, 287),
    "sendfile": (40, 71),
    "splice": (275, 76),
    "copy_file_range": (326, 285),
    "open": (2, None),
    "openat": (257, 56),
}
"""The further calls that a full disk can fail. Intercepting them is slow, because writes to sockets are among them."""
ACCEPT_CALLS: Mapping[str, tuple[int, int | None]] = {"accept": (43, 202), "accept4": (288, 242)}
"""The calls that are intercepted to refuse the connections of other users."""
WRITE_CALLS = ("write", "pwrite64", "writev", "pwritev", "pwritev2")
DUP_CALLS: Mapping[str, tuple[int, int | None]] = {"dup": (32, 23), "dup2": (33, None), "dup3": (292, 24)}
SYNCHRONOUS_DESCRIPTORS = range(896, 1024)
"""The descriptors whose writes, `DUP_CALLS` and `fcntl` are always intercepted. They end at the limit of `select`."""


class Architecture(NamedTuple):
    """The syscall numbers and seccomp constants of one CPU architecture."""

    audit_arch: int
    """The AUDIT_ARCH value, by which a filter recognizes its calls."""
    sys_seccomp: int
    sys_tkill: int
    names: Mapping[int, str]
    """The intercepted calls by number."""


_NUMBERS = {**CALLS, **ALLOCATING_CALLS, **DUP_CALLS, **ACCEPT_CALLS}
_X86_64_NAMES = {number: name for name, (number, _) in _NUMBERS.items()}
_AARCH64_NAMES = {number: name for name, (_, number) in _NUMBERS.items() if number is not None}
ARCHITECTURES: Mapping[str, Architecture] = {
    "x86_64": Architecture(audit_arch=0xC000003E, sys_seccomp=317, sys_tkill=200, names=_X86_64_NAMES),
    "aarch64": Architecture(audit_arch=0xC00000B7, sys_seccomp=277, sys_tkill=130, names=_AARCH64_NAMES),
}

# Flags and commands that make data durable
O_DIRECT = host.O_DIRECT
"""Its value depends on the architecture."""
O_DSYNC = 0o10000
"""O_SYNC includes O_DSYNC."""
MS_SYNC = 4
RWF_DSYNC = 2
RWF_SYNC = 4
SYNC_FILE_RANGE_WAITS = 1 | 4
"""SYNC_FILE_RANGE_WAIT_BEFORE and SYNC_FILE_RANGE_WAIT_AFTER."""
FICLONE = 0x40049409
FICLONERANGE = 0x4020940D

FLAG_CONDITIONS: Mapping[str, tuple[int, int]] = {
    "open": (1, O_DSYNC | O_DIRECT | os.O_CREAT | os.O_TRUNC),
    "openat": (2, O_DSYNC | O_DIRECT | os.O_CREAT | os.O_TRUNC),
    "sync_file_range": (3, SYNC_FILE_RANGE_WAITS),
    "pwritev2": (5, RWF_DSYNC | RWF_SYNC),
    "msync": (2, MS_SYNC),
    "sendto": (5, 0xFFFFFFFF),  # The length of the address, which is 0 on a connection.
}
"""Calls that are intercepted only if a flag is set, as (argument index, flag mask)."""
COMMAND_CONDITIONS: Mapping[str, tuple[int, ...]] = {
    "fcntl": (fcntl.F_SETFL,),
    "ioctl": (FICLONE, FICLONERANGE),
    "shutdown": (socket.SHUT_WR,),
}
"""Calls that are intercepted only if their second argument is one of these commands."""
SIGNAL_CALLS: Mapping[str, int] = {
    "kill": 1,
    "tkill": 1,
    "tgkill": 2,
    "rt_sigqueueinfo": 1,
    "rt_tgsigqueueinfo": 2,
    "pidfd_send_signal": 1,
}
"""The calls that send a signal, with the index of the argument that has its number."""
STOP_SIGNALS = (signal.SIGKILL, signal.SIGTERM, signal.SIGINT, signal.SIGSTOP)
"""The only signals for which `SIGNAL_CALLS` are intercepted. Go sends itself SIGURG all the time."""

PR_SET_NO_NEW_PRIVS = 38
SECCOMP_SET_MODE_FILTER = 1
NEW_LISTENER = 1 << 3
WAIT_KILLABLE = 1 << 5
"""With this flag (Linux 5.19), only SIGKILL interrupts a call that the bench has received."""
RESTART = 513
"""ERESTARTNOINTR. A call that fails with it while a signal is pending is repeated after that signal."""

# BPF opcodes
LOAD = 0x20
JUMP_IF_EQUAL = 0x15
JUMP_IF_AT_LEAST = 0x35
JUMP_IF_ANY = 0x45
RETURN = 0x06

# Offsets in `struct seccomp_data`
NUMBER_OFFSET = 0
ARCH_OFFSET = 4
ARGUMENTS_OFFSET = 16
ARGUMENT_BYTES = 8

# Results of a filter
ALLOW = 0x7FFF0000
NOTIFY = 0x7FC00000

Instruction = tuple[int, int, int, int]
"""An opcode, the number of instructions to skip if its test holds, the number if it fails, and an operand."""
INSTRUCTION = struct.Struct("=HBBI")
RETURN_ALLOW: Instruction = (RETURN, 0, 0, ALLOW)
RETURN_NOTIFY: Instruction = (RETURN, 0, 0, NOTIFY)

# The ioctls of a listener; see seccomp_unotify(2)
RECEIVE = 0xC0502100
SEND = 0xC0182101
IS_VALID = 0x40082102
ADD_DESCRIPTOR = 0x40182103
SET_FLAGS = 0x40082104

SECCOMP_USER_NOTIF_FD_SYNC_WAKE_UP = 1
NOTIFICATION = struct.Struct("=QII iIQ 6Q")
"""A call's ID, thread and flags, its number, architecture and instruction pointer, and its arguments."""
RESPONSE = struct.Struct("=QqiI")
"""A call's ID, its result, its negated errno, and flags."""
FLAG_CONTINUE = 1

UNREADABLE = (OSError, OverflowError, struct.error)
"""The errors in reading a call's arguments: the caller is gone, or the kernel will reject them."""
INT_MASK = 0xFFFFFFFF
"""A descriptor is a C int, so the upper half of its argument is undefined."""
AT_FDCWD = -100 & INT_MASK
"""The descriptor that stands for the working folder."""
PATH_MAX = 4096
IOVEC = struct.Struct("=QQ")
"""A buffer's pointer and length."""
IOV_MAX = 1024
"""The kernel rejects a call with more buffers."""


as_path = lru_cache(maxsize=4096)(Path)
"""`Path`, cached because parsing is slow, and a node syncs the same few files hundreds of times a second."""


class Syscall(NamedTuple):
    """An intercepted system call that awaits a response, with access to the calling process through /proc."""

    listener: int
    """The descriptor from `install` on which the call has arrived."""
    id: int
    thread: int
    name: str
    arguments: tuple[int, ...]

    def is_pending(self) -> bool:
        """Return whether the call still awaits a response. If not, its thread ID may have been reused."""
        return self._send_if_pending(IS_VALID, struct.pack("=Q", self.id))

    def respond(self, error: int = 0) -> bool:
        """Let the call proceed, or fail it with `error`. Return False if the caller was interrupted or killed."""
        return self._send_if_pending(SEND, RESPONSE.pack(self.id, 0, -error, 0 if error else FLAG_CONTINUE))

    def skip(self, result: int) -> None:
        """Make the call return `result` without running it."""
        self._send_if_pending(SEND, RESPONSE.pack(self.id, result, 0, 0))

    def _send_if_pending(self, command: int, request: bytes) -> bool:
        try:
            fcntl.ioctl(self.listener, command, request)
        except FileNotFoundError:
            return False
        return True

    def add_descriptor(self, file: int, flags: int, number: int | None = None) -> int:
        """Duplicate the descriptor `file` into the calling process, as `number` if given, and return its number there.

        Of the `flags`, only O_CLOEXEC applies. Raises OSError.
        """
        request = struct.pack("=QIIII", self.id, number is not None, file, number or 0, flags & os.O_CLOEXEC)
        return int(fcntl.ioctl(self.listener, ADD_DESCRIPTOR, bytearray(request)))

    # The caller's files and memory. Reading them can raise one of `UNREADABLE`.

    @property
    def file(self) -> Path:
        """The /proc/PID/fd path of the first argument, for a call such as `write` that begins with a descriptor."""
        return self.descriptor_path(self.arguments[0])

    def descriptor_path(self, descriptor: int) -> Path:
        return as_path(f"/proc/{self.thread}/fd/{descriptor & INT_MASK}")

    def descriptors_folder(self) -> Path:
        return Path(f"/proc/{self.thread}/fd")

    def named_paths(self) -> list[Path]:
        """Return a path for each file name in the arguments: two for a rename or a hard link, otherwise one."""
        has_folders = self.name.endswith(("at", "at2")) and self.name != "creat"
        # The first argument of a symlink is its content.
        first, second, third, fourth, *_ = self.arguments[1:] if self.name.startswith("symlink") else self.arguments
        names = [(first, second), (third, fourth)] if has_folders else [(AT_FDCWD, first), (AT_FDCWD, second)]
        count = 2 if self.name.startswith(("rename", "link")) else 1
        return [self._named_path(folder, pointer) for folder, pointer in names[:count]]

    def _named_path(self, folder: int, pointer: int) -> Path:
        """Return a path for the name at `pointer`, relative to the caller's descriptor `folder`."""
        name = os.fsdecode(self.read_memory(pointer, PATH_MAX).partition(b"\0")[0])
        if name.startswith("/proc/self/"):
            return Path(name.replace("self", str(self.thread), 1))
        if name.startswith("/"):
            return Path(f"/proc/{self.thread}/root/{name}")
        if folder & INT_MASK == AT_FDCWD:
            return Path(f"/proc/{self.thread}/cwd/{name}")
        return self.descriptor_path(folder) / name

    def open_flags(self) -> int:
        if self.name == "creat":
            return os.O_CREAT | os.O_TRUNC
        if self.name == "open":
            return self.arguments[1]
        if self.name == "openat":
            return self.arguments[2]
        return self.read_number(self.arguments[2])

    def status_field(self, name: str) -> str:
        """Return the field `name`, such as "Umask", of the caller's /proc/PID/status."""
        _, found, rest = os.fsdecode(proc.read(f"{self.thread}/status")).partition(f"\n{name}:")
        if not found:
            raise ProcessLookupError("the caller has exited")
        return rest.split()[0]

    def read_number(self, pointer: int) -> int:
        """Return the 64-bit number at `pointer` in the caller's memory."""
        return int.from_bytes(self.read_memory(pointer, 8), "little")

    def read_vectors(self, pointer: int, count: int) -> list[tuple[int, int]]:
        """Return the pointer and the length of each buffer in the caller's array of `struct iovec`."""
        packed = self.read_memory(pointer, IOVEC.size * min(count, IOV_MAX))
        return list(IOVEC.iter_unpack(packed))

    def read_memory(self, pointer: int, length: int) -> bytes:
        """Return up to `length` bytes of the caller's memory."""
        with Path(f"/proc/{self.thread}/mem").open("rb", buffering=0) as memory:
            data = os.pread(memory.fileno(), length, pointer)
        if length and not data:
            raise ProcessLookupError("the caller has exited")
        return data

    def write_memory(self, pointer: int, data: bytes) -> None:
        with Path(f"/proc/{self.thread}/mem").open("r+b", buffering=0) as memory:
            os.pwrite(memory.fileno(), data, pointer)


class _Program(ctypes.Structure):
    _fields_ = (("length", ctypes.c_ushort), ("instructions", ctypes.c_char_p))


def build_filter(*, allocations: bool, datagrams: bool, accepts: bool) -> bytes:
    """Return the seccomp BPF program that selects the syscalls to intercept.

    `allocations` adds the calls that a full disk can fail. `datagrams` adds `sendmsg` with MSG_NOSIGNAL, for UDP loss.
    `accepts` adds `ACCEPT_CALLS`.
    """
    decisions = {}
    for name in _NUMBERS:
        decision = _filter_for(name, allocations=allocations, datagrams=datagrams)
        if name in (*WRITE_CALLS, *DUP_CALLS, "fcntl"):
            decision = _notify_if_within(0, SYNCHRONOUS_DESCRIPTORS) + decision
        decisions[name] = [RETURN_NOTIFY] if accepts and name in ACCEPT_CALLS else decision
    return _assemble(decisions)


def build_accept_filter() -> bytes:
    """Return the seccomp BPF program that intercepts only `ACCEPT_CALLS`."""
    return _assemble({name: [RETURN_NOTIFY] for name in ACCEPT_CALLS})


def _assemble(decisions: Mapping[str, list[Instruction]]) -> bytes:
    architecture = _architecture()
    by_call = [(LOAD, 0, 0, NUMBER_OFFSET)]
    for number, name in architecture.names.items():
        if decision := decisions.get(name):
            by_call += [(JUMP_IF_EQUAL, 0, len(decision), number), *decision]
    architecture_test = [(LOAD, 0, 0, ARCH_OFFSET), (JUMP_IF_EQUAL, 0, len(by_call), architecture.audit_arch)]
    program = [*architecture_test, *by_call, RETURN_ALLOW]
    return b"".join(INSTRUCTION.pack(*instruction) for instruction in program)


def _filter_for(name: str, *, allocations: bool, datagrams: bool) -> list[Instruction]:
    if allocations and name in ALLOCATING_CALLS:
        return [RETURN_NOTIFY]
    if name in FLAG_CONDITIONS:
        argument, flags = FLAG_CONDITIONS[name]
        return [_load_argument(argument), (JUMP_IF_ANY, 0, 1, flags), RETURN_NOTIFY, RETURN_ALLOW]
    if name == "sendmsg":
        # A filter cannot read the address. MSG_NOSIGNAL marks the writes to streams, which must stay fast.
        exempt = socket.MSG_EOR if datagrams else socket.MSG_NOSIGNAL
        return [_load_argument(2), (JUMP_IF_ANY, 1, 0, exempt), RETURN_NOTIFY, RETURN_ALLOW]
    if name == "getsockopt":
        return _notify_if_among(2, [socket.SO_LINGER])
    if name in COMMAND_CONDITIONS:
        return _notify_if_among(1, COMMAND_CONDITIONS[name])
    if name in SIGNAL_CALLS:
        return _notify_if_among(SIGNAL_CALLS[name], STOP_SIGNALS)
    return [RETURN_NOTIFY if name in CALLS else RETURN_ALLOW]


def _notify_if_within(argument: int, values: range) -> list[Instruction]:
    """Return BPF code that intercepts a syscall whose argument at this index is in `values`, and else falls through."""
    tests = [(JUMP_IF_AT_LEAST, 0, 2, values.start), (JUMP_IF_AT_LEAST, 1, 0, values.stop)]
    return [_load_argument(argument), *tests, RETURN_NOTIFY]


def _notify_if_among(argument: int, values: Sequence[int]) -> list[Instruction]:
    tests = [(JUMP_IF_EQUAL, len(values) - index, 0, value) for index, value in enumerate(values)]
    return [_load_argument(argument), *tests, RETURN_ALLOW, RETURN_NOTIFY]


def _load_argument(index: int) -> Instruction:
    return (LOAD, 0, 0, ARGUMENTS_OFFSET + ARGUMENT_BYTES * index)


def _architecture() -> Architecture:
    return ARCHITECTURES[platform.machine()]


def is_always_intercepted(call: Syscall) -> bool:
    """Return whether this syscall is intercepted in any case, and not just for a full disk or an O_SYNC file."""
    if call.name in FLAG_CONDITIONS:
        argument, flags = FLAG_CONDITIONS[call.name]
        return bool(call.arguments[argument] & flags)
    if call.name == "fcntl":
        return call.arguments[1] in COMMAND_CONDITIONS["fcntl"]
    return call.name in CALLS


def install(code: bytes) -> int:
    """Apply the BPF filter `code` to this thread and its future children. Raises OSError.

    Returns the listener: the descriptor from which `receive` reads the intercepted calls.
    """
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) != 0:
        raise OSError(ctypes.get_errno(), "prctl(PR_SET_NO_NEW_PRIVS) failed")
    program = _Program(len(code) // INSTRUCTION.size, code)
    flags = NEW_LISTENER
    if can_stop_after_call():
        flags |= WAIT_KILLABLE
    listener = int(libc.syscall(_architecture().sys_seccomp, SECCOMP_SET_MODE_FILTER, flags, ctypes.byref(program)))
    if listener < 0:
        raise OSError(ctypes.get_errno(), f"seccomp failed: {os.strerror(ctypes.get_errno())}")
    return listener


def can_stop_after_call() -> bool:
    """Return whether an intercepted syscall can complete despite a SIGSTOP, which needs Linux 5.19."""
    libc = ctypes.CDLL(None, use_errno=True)
    libc.syscall(_architecture().sys_seccomp, SECCOMP_SET_MODE_FILTER, NEW_LISTENER | WAIT_KILLABLE, None)
    return ctypes.get_errno() == errno.EFAULT  # The kernel checks the flags before it reads the filter.


def stop_thread(thread: int) -> None:
    """Send SIGSTOP to one thread, if it exists. Its whole process stops when that thread leaves the kernel."""
    if architecture := ARCHITECTURES.get(platform.machine()):
        ctypes.CDLL(None).syscall(architecture.sys_tkill, thread, signal.SIGSTOP)


def enable_sync_wakeups(listener: int) -> None:
    """Speed up intercepted syscalls by waking their handler on the same CPU, if the kernel can (Linux 6.6)."""
    with contextlib.suppress(OSError):
        fcntl.ioctl(listener, SET_FLAGS, SECCOMP_USER_NOTIF_FD_SYNC_WAKE_UP)


def receive(listener: int) -> Syscall | None:
    """Read the next intercepted syscall from the seccomp descriptor `listener`. Return None if its caller has died."""
    notification = bytearray(NOTIFICATION.size)
    try:
        fcntl.ioctl(listener, RECEIVE, notification)
    except FileNotFoundError:
        return None
    call_id, thread, _, number, _, _, *arguments = NOTIFICATION.unpack(notification)
    return Syscall(listener, call_id, thread, _architecture().names[number], tuple(arguments))
