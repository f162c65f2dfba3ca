"""Jumps of one process's wall clock, for any program and without root (Linux on x86-64).

Programs read the time by calling the vDSO, a small library that the kernel maps into each process. A parent can write
to its child's copy through /proc/PID/mem. This module puts replacements for the three time functions into the padding
at the end of that copy, and a jump at the start of each original. They make the system call and add an offset.

The monotonic clock, file timestamps and direct system calls keep the true time. So do the kernel's timers: a wait until
a wall-clock time, such as `pthread_cond_timedwait` by default, ends late or early by the offset.
"""

import contextlib
import os
import platform
import struct
import subprocess
import sys
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import psutil

from faults.unpatched import time

REPLACEMENTS = {
    # Each is entered with the offset in r8.
    "__vdso_clock_gettime": bytes.fromhex(
        "b8e4000000 0f05"  # syscall 228
        "85c0 7512 83ff0b 770d"  # return if it failed, or if the clock's number is above 11
        "b921090000 0fa3f9 7303"  # or unless it is REALTIME (0), REALTIME_COARSE (5), REALTIME_ALARM (8) or TAI (11)
        "4c0106 c3"  # add [rsi], r8; ret
    ),
    "__vdso_gettimeofday": bytes.fromhex(
        "b860000000 0f05"  # syscall 96
        "4885ff 7403 4c0107 c3"  # if rdi: add [rdi], r8; ret
    ),
    "__vdso_time": bytes.fromhex(
        "b8c9000000 0f05 4c01c0"  # syscall 201; add rax, r8
        "4885ff 7403 488907 c3"  # if rdi: mov [rdi], rax; ret
    ),
}
LOAD_R8, JUMP = bytes.fromhex("4c8b05"), bytes.fromhex("e9")
JUMP_BYTES, OFFSET_BYTES, PADDING_BYTES = 5, 8, 112
DYNAMIC_SYMBOLS = 11
STOP_DEADLINE_S = 1.0


def set_offset(process: psutil.Process, offset_s: int) -> bool:
    """Move the wall clock of a descendant by whole seconds. Its forks inherit the offset, but an exec clears it.

    Return False if the process is at a point where it cannot be patched; try again later. Raises OSError and
    psutil.Error, for example if it has exited.
    """
    entries, padding, code = _patch()
    with Path(f"/proc/{process.pid}/mem").open("r+b", buffering=0) as memory:
        file, base = memory.fileno(), _find_vdso(process.pid).start
        os.pwrite(file, struct.pack("<q", offset_s), base + padding)
        if not offset_s or os.pread(file, len(code), base + padding + OFFSET_BYTES) == code:
            return True
        with _stopped(process) as positions:
            if not positions or any(0 < at - base - entry < JUMP_BYTES for at in positions for entry in entries):
                return False
            os.pwrite(file, code, base + padding + OFFSET_BYTES)
            for entry, jump in entries.items():
                os.pwrite(file, jump, base + entry)
    return True


@cache
def why_unavailable() -> str | None:
    """Try a jump on a child, and return why it does not work, or None."""
    if (sys.platform, platform.machine()) != ("linux", "x86_64"):
        return f"clock jumps use x86-64 machine code for Linux, and this is {platform.machine()} {sys.platform}"
    argv = [sys.executable, "-ISuc", "import sys, time; print(); sys.stdin.read(); print(time.time())"]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as child:
        assert child.stdout is not None
        child.stdout.readline()
        try:
            set_offset(psutil.Process(child.pid), 3600)
        except (OSError, psutil.Error) as error:
            child.kill()
            return f"cannot patch a child's clock ({error}); see kernel.yama.ptrace_scope and proc_mem.force_override"
        return None if float(child.communicate()[0] or 0) > time.time() else "patching the vDSO has no effect here"


@cache
def _patch() -> tuple[dict[int, bytes], int, bytes]:
    """Return the jumps by position in the vDSO, the position of the offset, and the code that follows the offset."""
    vdso = _find_vdso(os.getpid())
    with Path("/proc/self/mem").open("rb", buffering=0) as memory:
        image = os.pread(memory.fileno(), len(vdso), vdso.start)
    padding, symbols = len(image) - PADDING_BYTES, dict(_symbols(image))
    if any(image[padding:]) or not REPLACEMENTS.keys() <= symbols.keys():
        raise OSError("this kernel's vDSO has an unknown layout")
    jumps, code = {}, b""
    for name, replacement in REPLACEMENTS.items():
        start = padding + OFFSET_BYTES + len(code)
        jumps[symbols[name]] = _relative(JUMP, symbols[name], start)
        code += _relative(LOAD_R8, start, padding) + replacement
    return jumps, padding, code


def _relative(opcode: bytes, position: int, target: int) -> bytes:
    """Return an instruction whose operand is the distance from its own end to `target`."""
    return opcode + struct.pack("<i", target - (position + len(opcode) + 4))


def _find_vdso(pid: int) -> range:
    for line in Path(f"/proc/{pid}/maps").read_bytes().splitlines():
        if line.endswith(b"[vdso]"):
            return range(*(int(address, 16) for address in line.split()[0].split(b"-")))
    raise ProcessLookupError(f"process {pid} has no vDSO")


def _symbols(image: bytes) -> Iterator[tuple[str, int]]:
    """Yield the name and position of each dynamic symbol of an ELF64 image; see elf(5)."""
    table, count = struct.unpack_from("<Q12xH", image, 0x28)
    sections = list(struct.iter_unpack("<4xI16xQQI20x", image[table : table + 64 * count]))
    for kind, start, size, names_section in sections:
        if kind == DYNAMIC_SYMBOLS:
            names = image[sections[names_section][1] :]
            for name, position in struct.iter_unpack("<I4xQ8x", image[start : start + size]):
                yield names[name:].partition(b"\0")[0].decode(), position


@contextlib.contextmanager
def _stopped(process: psutil.Process) -> Iterator[list[int]]:
    """Stop the process, and yield the instruction pointer of each thread, or nothing if one keeps running."""
    was_paused, deadline_s = process.status() == psutil.STATUS_STOPPED, time.monotonic() + STOP_DEADLINE_S
    process.suspend()
    try:
        while not (positions := _positions(process)) and time.monotonic() < deadline_s:
            time.sleep(0.001)
        yield positions
    finally:
        if not was_paused:
            process.resume()


def _positions(process: psutil.Process) -> list[int]:
    if process.status() != psutil.STATUS_STOPPED:
        return []
    words = [file.read_text().split()[-1] for file in Path(f"/proc/{process.pid}/task").glob("*/syscall")]
    return [] if "running" in words else [int(word, 16) for word in words]
