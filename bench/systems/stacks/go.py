"""The goroutines of a Go program, read from its memory. Go's own dump, at SIGQUIT, would end the process."""

import contextlib
import struct
from collections.abc import Iterator, Sequence
from functools import cache
from pathlib import Path
from typing import NamedTuple

import psutil

from bench.systems.stacks.go_symbols import UNKNOWN_VERSION, WORD, GoProgram
from bench.systems.stacks.threads import MAX_DEPTH, Frame, NoStacksError, Thread
from faults.processes.registers import Registers, stopped

MARK = b"\xff Go buildinf:"
"""The marker at the start of every Go program's data."""
GOROUTINE = struct.Struct("<QQ40xQQQ")
"""The beginning of `runtime.g`, which has had the fields of `_Goroutine` since Go 1.5."""
MAX_GOROUTINES = 1 << 22
FINISHED = "runtime.goexit1"
"""The last call of a goroutine that has ended. The runtime keeps such a goroutine, to use it again."""
BOTTOM = "runtime.goexit"
STANDARD = """
    archive bufio bytes compress container context crypto database debug encoding errors expvar fmt hash html
    internal io iter log maps math mime net os path reflect regexp runtime slices sort strconv strings sync syscall
    testing text time unicode unique vendor
"""
"""The top-level packages of the standard library."""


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
        unwinder = _Unwinder(program)
        threads, busy = [], []
        for address in _all_goroutines(program):
            if (goroutine := _goroutine_at(program, address)) and goroutine.stack_start:
                frames = unwinder.frames(goroutine, Registers(goroutine.sp, goroutine.pc)) if goroutine.sp else []
                if len(frames) >= MAX_DEPTH or any(frame.function in (BOTTOM, FINISHED) for frame in frames):
                    threads.append(_thread("goroutine", frames))
                else:  # It runs, or has woken up and overwritten its stack.
                    busy.append(address)
        if busy:
            threads += _while_stopped(pid, busy, program, unwinder)
    return [thread for thread in threads if thread.frames and thread.frames[0].function != FINISHED]


def _while_stopped(pid: int, addresses: Sequence[int], program: GoProgram, unwinder: "_Unwinder") -> Iterator[Thread]:
    with stopped(psutil.Process(pid)) as all_registers:
        for goroutine in filter(None, (_goroutine_at(program, address) for address in addresses)):
            if goroutine.sp:
                yield _thread("goroutine", unwinder.frames(goroutine, Registers(goroutine.sp, goroutine.pc)))
                continue
            for registers in all_registers:
                if goroutine.stack_start <= registers.sp < goroutine.stack_end:
                    yield _thread("goroutine, running", unwinder.frames(goroutine, registers))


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


class _Unwinder:
    """A stack unwinder for goroutines, which caches the lookup of each return address."""

    def __init__(self, program: GoProgram) -> None:
        self._program = program
        self._frames_at = cache(self._look_up)
        self._frame_bytes = cache(program.frame_bytes)

    def frames(self, goroutine: _Goroutine, registers: Registers) -> list[Frame]:
        """Return the frames up to the first invalid one. A goroutine that has resumed meanwhile may have few."""
        sp, pc = registers
        frames: list[Frame] = []
        with contextlib.suppress(OSError, IndexError, struct.error):
            while len(frames) < MAX_DEPTH and self._program.has_code_at(pc) and sp < goroutine.stack_end:
                frames += self._frames_at(pc - 1 if frames else pc)  # A return address follows its call.
                sp += self._frame_bytes(pc) + WORD.size
                (pc,) = self._program.words(sp - WORD.size, 1)
        return frames

    def _look_up(self, pc: int) -> list[Frame]:
        return [Frame(*position, _is_own(position.function)) for position in self._program.positions(pc)]


def _is_own(function: str) -> bool:
    path, _, _ = function.partition("[")  # The arguments of a generic function have paths too.
    first = path.partition("/")[0] if "/" in path else path.partition(".")[0]
    is_generated = ".gowrap" in function or "·dwrap·" in function
    return "." in path and first not in STANDARD.split() and not is_generated
