"""The goroutines of a Go program, read from its memory. Go's own dump, at SIGQUIT, would end the process."""

import contextlib
import struct
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import psutil

from bench.systems.stacks.go_symbols import UNKNOWN_VERSION, WORD, GoProgram
from bench.systems.stacks.threads import MAX_DEPTH, Frame, NoStacksError, Thread
from faults.processes.registers import Registers, of_stopped, stopped

MARK = b"\xff Go buildinf:"
"""The marker at the start of every Go program's data."""
GOROUTINE = struct.Struct("<QQ40xQQQ")
"""The beginning of `runtime.g`, which has had the fields of `_Goroutine` since Go 1.5."""
MAX_GOROUTINES = 1 << 22
FINISHED = "runtime.goexit1"
"""The last call of a goroutine that has ended. The runtime keeps such a goroutine, to use it again."""
BOTTOM = "runtime.goexit"


class _Goroutine(NamedTuple):
    stack_start: int
    stack_end: int
    sp: int
    """0 while it runs. Its thread then has the registers."""
    pc: int
    own_address: int


def goroutines(pid: int) -> list[Thread]:
    """Return all goroutines, stopping the process briefly if one runs. Raises NoStacksError for an unsupported Go."""
    with Path(f"/proc/{pid}/mem").open("rb", buffering=0) as memory:
        program = GoProgram(pid, memory.fileno())
        threads, busy = [], []
        for address in _all_goroutines(program):
            if (goroutine := _goroutine_at(program, address)) and goroutine.stack_start:
                frames = _unwind(program, goroutine) if goroutine.sp else []
                if len(frames) >= MAX_DEPTH or any(frame.function in (BOTTOM, FINISHED) for frame in frames):
                    threads.append(_thread("goroutine", frames))
                else:  # It runs, or has woken up and overwritten its stack.
                    busy.append(address)
        if busy:
            threads += _while_stopped(pid, busy, program)
    return [thread for thread in threads if thread.frames and thread.frames[0].function != FINISHED]


def _while_stopped(pid: int, addresses: Sequence[int], program: GoProgram) -> Iterator[Thread]:
    process = psutil.Process(pid)
    with stopped(process) as own_stop:
        all_registers = own_stop or of_stopped(process)  # A debugger may hold it at a breakpoint.
        for goroutine in filter(None, (_goroutine_at(program, address) for address in addresses)):
            if goroutine.sp:
                yield _thread("goroutine", _unwind(program, goroutine))
                continue
            for registers in all_registers:
                if goroutine.stack_start <= registers.sp < goroutine.stack_end:
                    yield _thread("goroutine, running", _unwind(program, goroutine, registers))


def _thread(name: str, frames: Sequence[Frame]) -> Thread:
    return Thread(name, [frame for frame in frames if frame.function != BOTTOM])


def _all_goroutines(program: GoProgram) -> Sequence[int]:
    """Return the goroutines' addresses from `runtime.allgs`, found by shape because a stripped program lacks names."""
    words = program.words(program.bss.start, len(program.bss) // WORD.size)
    for address, length, capacity in zip(words, words[1:], words[2:], strict=False):
        if address > MAX_GOROUTINES and 1 < length <= capacity < MAX_GOROUTINES:
            with contextlib.suppress(OSError, OverflowError, struct.error):  # Not a pointer.
                if _goroutine_at(program, *program.words(address, 1)):
                    return program.words(address, length)
    raise NoStacksError(UNKNOWN_VERSION)


def _goroutine_at(program: GoProgram, address: int) -> _Goroutine | None:
    goroutine = _Goroutine(*GOROUTINE.unpack(program.read(address, GOROUTINE.size)))
    return goroutine if goroutine.own_address == address else None


def _unwind(program: GoProgram, goroutine: _Goroutine, registers: Registers | None = None) -> list[Frame]:
    """Return a goroutine's frames up to the first invalid one. A running goroutine needs its thread's `registers`."""
    sp, pc = registers or (goroutine.sp, goroutine.pc)
    frames: list[Frame] = []
    with contextlib.suppress(OSError, IndexError, struct.error):
        while len(frames) < MAX_DEPTH and program.has_code_at(pc) and sp < goroutine.stack_end:
            frames += program.frames_at(pc - 1 if frames else pc)  # A return address follows its call.
            sp += program.frame_bytes(pc) + WORD.size
            (pc,) = program.words(sp - WORD.size, 1)
    return frames
