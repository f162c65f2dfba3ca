"""The permission for a debugger to attach to a node.

On Ubuntu, Yama lets only an ancestor trace a process, unless that process has allowed more with PR_SET_PTRACER. A
supervisor does so for its program. The permission survives an exec but no fork, so the bench, which is an ancestor,
makes the program's descendants call `prctl` themselves.
"""

import contextlib
import ctypes
import os
import platform
import signal
from pathlib import Path

from faults.processes import proc

PR_SET_PTRACER = 0x59616D61
PR_SET_PTRACER_ANY = -1

PTRACE_SINGLESTEP = 9
PTRACE_GETREGS = 12
PTRACE_SETREGS = 13
PTRACE_DETACH = 17
PTRACE_SEIZE = 0x4206
PTRACE_INTERRUPT = 0x4207

WALL = 0x40000000
"""The flag by which `waitpid` reports any tracee."""
Registers = ctypes.c_long * 27
RAX = 10
ORIG_RAX = 15
RIP = 16
ARGUMENTS = (14, 13, 12, 7, 9)
"""Positions in `user_regs_struct` of x86-64."""
PRCTL = 157
SYSCALL = b"\x0f\x05"


def allow(pid: int) -> None:
    """Try to let the user's debugger attach to the descendant `pid` where Yama forbids that. Works only on x86-64."""
    is_restricted = proc.read("sys/kernel/yama/ptrace_scope").strip() == b"1" and os.geteuid() != 0
    if is_restricted and platform.machine() == "x86_64":
        with contextlib.suppress(OSError):
            call_prctl(pid, PR_SET_PTRACER, PR_SET_PTRACER_ANY)


def call_prctl(pid: int, option: int, value: int) -> None:
    """Make a descendant's main thread call `prctl` and then continue. Raises OSError if it cannot be traced."""
    instruction = _find_syscall(pid)
    _ptrace(PTRACE_SEIZE, pid)
    pending: list[int] = []
    try:
        _ptrace(PTRACE_INTERRUPT, pid)
        _wait_for_stop(pid, pending)
        saved = Registers()
        _ptrace(PTRACE_GETREGS, pid, ctypes.addressof(saved))
        call = Registers(*saved)
        call[RIP] = instruction
        call[RAX] = PRCTL
        for register, argument in zip(ARGUMENTS, (option, value, 0, 0, 0), strict=True):
            call[register] = argument
        call[ORIG_RAX] = -1  # Otherwise the kernel would restart the call that was interrupted.
        _ptrace(PTRACE_SETREGS, pid, ctypes.addressof(call))
        try:
            while call[RIP] == instruction:  # A signal can arrive before the step.
                _ptrace(PTRACE_SINGLESTEP, pid)
                _wait_for_stop(pid, pending)
                _ptrace(PTRACE_GETREGS, pid, ctypes.addressof(call))
        finally:
            _ptrace(PTRACE_SETREGS, pid, ctypes.addressof(saved))
    finally:
        _ptrace(PTRACE_DETACH, pid)
        for number in pending:
            os.kill(pid, number)


def _wait_for_stop(pid: int, pending: list[int]) -> None:
    """Wait until the traced process stops. If a signal meant for the process stopped it, add that to `pending`."""
    _, status = os.waitpid(pid, WALL)
    if not os.WIFSTOPPED(status):
        raise ProcessLookupError(f"process {pid} has exited")
    is_event = status >> 16
    if not is_event and os.WSTOPSIG(status) != signal.SIGTRAP:
        pending.append(os.WSTOPSIG(status))


def _find_syscall(pid: int) -> int:
    vdso = proc.vdso(pid)
    with Path(f"/proc/{pid}/mem").open("rb", buffering=0) as memory:
        return vdso.start + os.pread(memory.fileno(), len(vdso), vdso.start).index(SYSCALL)


def _ptrace(request: int, pid: int, data: int = 0) -> None:
    if ctypes.CDLL(None, use_errno=True).ptrace(request, pid, None, ctypes.c_void_p(data)) != 0:
        raise OSError(ctypes.get_errno(), f"ptrace({request}) of process {pid} failed")
