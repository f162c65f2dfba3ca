"""Jumps of one process's wall clock, for any program and without root (Linux on x86-64 and arm64).

Programs read the time by calling the vDSO, a small library that the kernel maps into each process. A parent can write
to its child's copy through /proc/PID/mem. This module puts replacements for the time functions into the padding
at the end of that copy, and a jump at the start of each original. They make the system call and add an offset.

The monotonic clock, file timestamps and direct system calls keep the true time. So do the kernel's timers: a wait until
a wall-clock time, such as `pthread_cond_timedwait` by default, ends late or early by the offset.
"""

import os
import platform
import struct
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping
from functools import cache, partial
from pathlib import Path
from typing import NamedTuple

import psutil

from faults.host import host
from faults.processes import proc
from faults.processes.registers import stopped
from faults.python_debuggers import children_detached
from faults.unpatched import time


class Processor(NamedTuple):
    """The machine code that patches the vDSO on one CPU architecture. Its functions each encode an instruction."""

    replacements: Mapping[str, bytes]
    """The code for each time function, which is entered with the offset in a register."""
    load_offset: Callable[[int, int], bytes]
    jump: Callable[[int, int], bytes]


def _x86_relative(opcode: bytes, position: int, target: int) -> bytes:
    """Return an instruction whose operand is the distance from its own end to `target`."""
    end = position + len(opcode) + 4
    return opcode + struct.pack("<i", target - end)


def _arm_words(*words: int) -> bytes:
    return struct.pack(f"<{len(words)}I", *words)


def _arm_load_x11(position: int, target: int) -> bytes:
    return _arm_words(0x5800000B | ((target - position) // 4 & 0x7FFFF) << 5)  # ldr x11, target


def _arm_jump(position: int, target: int) -> bytes:
    """Encode an arm64 jump from `position` to `target`, after the `bti c` marker that a function entry needs."""
    return _arm_words(0xD503245F, 0x14000000 | (target - position - 4) // 4)


X86_64 = Processor(
    {
        "__vdso_clock_gettime": bytes.fromhex(
            "b8e4000000 0f05"  # syscall 228
            "85c0 7512 83ff0b 770d"  # return if it failed, or if the clock's number is above 11
            "b921090000 0fa3f9 7303"  # or unless it is REALTIME (0), its COARSE (5) or ALARM (8) form, or TAI (11)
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
    },
    load_offset=partial(_x86_relative, bytes.fromhex("4c8b05")),  # mov r8, [rip + distance]
    jump=partial(_x86_relative, bytes.fromhex("e9")),
)
ARM64 = Processor(
    {
        "__kernel_clock_gettime": (
            _arm_words(0xAA0003E9, 0xD2800E28, 0xD4000001)  # mov x9, x0; syscall 113
            + _arm_words(0xB5000120, 0x71002D3F, 0x540000E8)  # return if it failed, or if the clock is above 11
            + _arm_words(0x5281242A, 0x1AC9254A, 0x3600008A)  # or unless it is one of the same four clocks
            + _arm_words(0xF940002A, 0x8B0B014A, 0xF900002A, 0xD65F03C0)  # add x11 to [x1]; ret
        ),
        "__kernel_gettimeofday": (
            _arm_words(0xAA0003E9, 0xD2801528, 0xD4000001)  # mov x9, x0; syscall 169
            + _arm_words(0xB4000089, 0xF940012A, 0x8B0B014A, 0xF900012A, 0xD65F03C0)  # if x9: add x11 to [x9]; ret
        ),
    },
    load_offset=_arm_load_x11,
    jump=_arm_jump,
)
PROCESSORS = {"x86_64": X86_64, "aarch64": ARM64}
OFFSET = struct.Struct("<q")
"""The clock's offset in seconds, which precedes the replacements."""
PADDING_BYTES = 112
"""The space at the end of the vDSO that must be unused, for the offset and the replacements."""

SECTION_TABLE = struct.Struct("<40xQ12xH")
"""In an ELF64 header: the position of the section table, and its number of entries."""
SECTION = struct.Struct("<4xI16xQQI20x")
"""A section's type, position and size, and the number of the section with its names."""
SYMBOL = struct.Struct("<I4xQ8x")
"""The position of a symbol's name among the names, and the symbol's own position."""
SHT_DYNSYM = 11

PROBE_OFFSET_S = 3600


def set_offset(process: psutil.Process, offset_s: int) -> bool:
    """Set a descendant's wall clock to the true time plus `offset_s`. Its forks inherit that, but an exec clears it.

    Return False if the process is at a point where it cannot be patched; try again later. Raises OSError and
    psutil.Error, for example if it has exited.
    """
    jumps, padding, code = _patch()
    with Path(f"/proc/{process.pid}/mem").open("r+b", buffering=0) as memory:
        file = memory.fileno()
        base = proc.vdso(process.pid).start
        code_address = base + padding + OFFSET.size
        os.pwrite(file, OFFSET.pack(offset_s), base + padding)
        if not offset_s or os.pread(file, len(code), code_address) == code:
            return True
        with stopped(process) as threads:
            if not threads or any(_is_within_jump(thread.pc - base, jumps) for thread in threads):
                return False
            os.pwrite(file, code, code_address)
            for entry, jump in jumps.items():
                os.pwrite(file, jump, base + entry)
    return True


def _is_within_jump(position: int, jumps: Mapping[int, bytes]) -> bool:
    """Return whether a thread at the vDSO offset `position` is inside code that the clock patch would overwrite."""
    return any(entry < position < entry + len(jump) for entry, jump in jumps.items())


@cache
def why_unavailable() -> str | None:
    """Return why clock jumps do not work on this machine, or None if they do. Probes once, with a real process."""
    if reason := host.LACKS.get("clock_jump"):
        return reason
    if platform.machine() not in PROCESSORS:
        return f"clock jumps use machine code for x86-64 or arm64, and this is {platform.machine()}"
    argv = [sys.executable, "-ISuc", "import sys, time; print(); sys.stdin.read(); print(time.time())"]
    with children_detached(), subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as child:
        assert child.stdout is not None
        child.stdout.readline()
        try:
            set_offset(psutil.Process(child.pid), PROBE_OFFSET_S)
        except (OSError, psutil.Error) as error:
            child.kill()
            return f"cannot patch a child's clock ({error}); see kernel.yama.ptrace_scope and proc_mem.force_override"
        output, _ = child.communicate()
        has_jumped = float(output or 0) > time.time()
        return None if has_jumped else "patching the vDSO has no effect here"


@cache
def _patch() -> tuple[dict[int, bytes], int, bytes]:
    """Return the vDSO patch that shifts the clock: jumps by position, the offset's position, and the new code."""
    processor = PROCESSORS[platform.machine()]
    vdso = proc.vdso(os.getpid())
    with Path("/proc/self/mem").open("rb", buffering=0) as memory:
        image = os.pread(memory.fileno(), len(vdso), vdso.start)
    padding = len(image) - PADDING_BYTES
    symbols = dict(_symbols(image))
    if any(image[padding:]) or not processor.replacements.keys() <= symbols.keys():
        raise OSError("this kernel's vDSO has an unknown layout")
    jumps = {}
    code = b""
    for name, replacement in processor.replacements.items():
        start = padding + OFFSET.size + len(code)
        jumps[symbols[name]] = processor.jump(symbols[name], start)
        code += processor.load_offset(start, padding) + replacement
    return jumps, padding, code


def _symbols(image: bytes) -> Iterator[tuple[str, int]]:
    """Yield the name and position of each dynamic symbol of an ELF64 image; see elf(5)."""
    table, count = SECTION_TABLE.unpack_from(image)
    sections = list(SECTION.iter_unpack(image[table : table + SECTION.size * count]))
    for kind, start, size, names_section in sections:
        if kind == SHT_DYNSYM:
            _, names_start, _, _ = sections[names_section]
            for name_offset, position in SYMBOL.iter_unpack(image[start : start + size]):
                name, _, _ = image[names_start + name_offset :].partition(b"\0")
                yield name.decode(), position
