"""The Go runtime's symbol tables, read from a running program built with Go 1.18 or newer.

Even a stripped program has them. Their layout is in `runtime/symtab.go`, and is described at
https://go.dev/s/go12symtab.
"""

import bisect
import contextlib
import mmap
import os
import struct
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import NamedTuple

from bench.systems.stacks.threads import Frame, NoStacksError

WORD = struct.Struct("<Q")
UINT32 = struct.Struct("<I")
MODULE_WORDS = 48
"""The fields of `runtime.moduledata` up to `gofunc`, whose position depends on the version."""
SAMPLE = 500
"""The number of functions by which a candidate for `gofunc` is tested."""
ABSENT = 0xFFFFFFFF
FUNCTION_NAMES = 1
UNITS = 4
FILES = 7
PC_VALUES = 10
FUNCTIONS = 13
ENTRIES = 16
TEXT = 22
BSS = 28
"""Positions in `runtime.moduledata`, in words. The first six are slices, whose length is in the next word."""
FUNCTION = struct.Struct("<4xi8xIIIII")
"""The beginning of `runtime._func`, which has the fields of `_Function`."""
INLINE_INDEX, INLINE_TREE = 2, 3
"""The positions of these tables among a function's PC data and its function data."""
STANDARD = """
    archive bufio bytes compress container context crypto database debug encoding errors expvar fmt hash html
    internal io iter log maps math mime net os path reflect regexp runtime slices sort strconv strings sync syscall
    testing text time unicode unique vendor
"""
"""The top-level packages of the standard library."""
UNKNOWN_VERSION = "the bench reads only the goroutines of Go 1.18 to 1.27 on x86-64"


class Layout(NamedTuple):
    """The sizes and fields that depend on the version of Go."""

    function_bytes: int
    inlined_call: struct.Struct
    """The name of the called function, and the position of the call."""


LAYOUTS = {
    b"\xf1\xff\xff\xff\0\0\x01\x08": Layout(44, struct.Struct("<4xii4x")),  # From Go 1.20 on.
    b"\xf0\xff\xff\xff\0\0\x01\x08": Layout(40, struct.Struct("<12xii")),
}
"""The layouts by the first bytes of the tables on x86-64."""


class _Function(NamedTuple):
    entry: int
    offset: int
    """The position of its `runtime._func` in the table of functions."""
    name: int
    frame_sizes: int
    files: int
    lines: int
    pc_data_count: int
    unit: int


class GoProgram:
    """Reads a Go process's memory and symbol tables through `memory`, its open /proc/PID/mem. Raises NoStacksError."""

    def __init__(self, pid: int, memory: int) -> None:
        self._memory = memory
        self._layout, address = self._find_module(pid)
        self._module = self.words(address, MODULE_WORDS)
        self.bss = range(self._module[BSS], self._module[BSS + 1])
        """The address range of the BSS segment: zero-initialised globals that contain pointers."""
        self._names = self._slice(FUNCTION_NAMES)
        self._units = self._slice(UNITS, UINT32.size)
        self._files = self._slice(FILES)
        self._pc_values = self._slice(PC_VALUES)
        self._functions = self._slice(FUNCTIONS)
        entries = memoryview(self._slice(ENTRIES, 2 * UINT32.size)).cast("I")
        self._entries = entries[::2]
        self._offsets = entries[1::2]
        self._function_data = self._find_function_data()
        self.frames_at = cache(self._frames_at)  # Most goroutines share their return addresses.
        self.frame_bytes = cache(self._frame_bytes)

    def read(self, address: int, size: int) -> bytes:
        """Return these bytes of the process. Raises OSError if they are not mapped."""
        return os.pread(self._memory, size, address)

    def words(self, address: int, count: int) -> tuple[int, ...]:
        return struct.unpack(f"<{count}Q", self.read(address, count * WORD.size))

    def _slice(self, position: int, element_bytes: int = 1) -> bytes:
        address, length = self._module[position : position + 2]
        return self.read(address, length * element_bytes)

    def _find_module(self, pid: int) -> tuple[Layout, int]:
        """Return the layout and the address of `runtime.moduledata`, which begins with a pointer to the tables."""
        mappings = list(_mappings_of_program(pid))
        variables = {mapping.start: self.read(mapping.start, mapping.size) for mapping in mappings if mapping.is_data}
        for layout, offset in _tables_in_file(pid):
            for mapping in mappings:
                if 0 <= offset - mapping.offset < mapping.size:
                    pointer = WORD.pack(mapping.start + offset - mapping.offset)
                    for start, content in variables.items():
                        if pointer in content:
                            return layout, start + content.index(pointer)
        raise NoStacksError(UNKNOWN_VERSION)

    def has_code_at(self, pc: int) -> bool:
        return self._entries[0] <= pc - self._module[TEXT] < self._entries[-1]

    def _frame_bytes(self, pc: int) -> int:
        """Return the distance from the stack pointer to the return address at this instruction."""
        function = self._function_at(pc)
        return self._value_at(function, function.frame_sizes, pc)

    def _frames_at(self, pc: int) -> list[Frame]:
        """Return the source position of an instruction, followed by the positions of the calls that were inlined."""
        function = self._function_at(pc)
        frames = []
        while True:
            file_number = self._value_at(function, function.files, pc)
            (file_offset,) = UINT32.unpack_from(self._units, (function.unit + file_number) * UINT32.size)
            file = _text_at(self._files, file_offset)
            line = self._value_at(function, function.lines, pc)
            call = self._inlined_call(function, pc)
            name_offset, call_offset = call or (function.name, 0)
            name = _text_at(self._names, name_offset)
            frames.append(Frame(name, file, line, _is_own(name)))
            if call is None:
                return frames
            pc = function.entry + call_offset

    def _function_at(self, pc: int) -> _Function:
        text = self._module[TEXT]
        number = bisect.bisect_right(self._entries, pc - text) - 1
        offset = self._offsets[number]
        return _Function(text + self._entries[number], offset, *FUNCTION.unpack_from(self._functions, offset))

    def _extra_field(self, function: _Function, number: int) -> int:
        """Return entry `number` of the uint32 array after Go's `runtime._func`: first pcdata, then funcdata offsets."""
        start = function.offset + self._layout.function_bytes
        return int(UINT32.unpack_from(self._functions, start + number * UINT32.size)[0])

    def _inline_tree(self, function: _Function) -> int:
        """Return the offset of the function's table of inlined calls from `moduledata.gofunc`, or `ABSENT` if none."""
        data_count = self._functions[function.offset + self._layout.function_bytes - 1]
        has_tree = function.pc_data_count > INLINE_INDEX and data_count > INLINE_TREE
        return self._extra_field(function, function.pc_data_count + INLINE_TREE) if has_tree else ABSENT

    def _inlined_call(self, function: _Function, pc: int) -> tuple[int, ...] | None:
        tree = self._inline_tree(function)
        index = -1 if tree == ABSENT else self._value_at(function, self._extra_field(function, INLINE_INDEX), pc)
        return None if index < 0 else self._call_at(self._function_data + tree, index)

    def _call_at(self, tree: int, index: int) -> tuple[int, ...]:
        call = self._layout.inlined_call
        return call.unpack(self.read(tree + index * call.size, call.size))

    def _find_function_data(self) -> int:
        """Return the address `moduledata.gofunc`, found by trying each field until inlined calls have valid names."""
        functions = (self._function_at(self._module[TEXT] + entry) for entry in self._entries[:SAMPLE])
        trees = [tree for tree in map(self._inline_tree, functions) if tree != ABSENT]
        for candidate in self._module[BSS:]:
            with contextlib.suppress(OSError, OverflowError, struct.error):  # Not an address.
                names = (self._call_at(candidate + tree, 0)[0] for tree in trees)
                if all(0 < name < len(self._names) and self._names[name - 1] == 0 for name in names):
                    return candidate
        raise NoStacksError(UNKNOWN_VERSION)

    def _value_at(self, function: _Function, table: int, pc: int) -> int:
        """Return a pc-value table's value at an instruction, or -1. The table holds (value delta, pc delta) pairs."""
        if not table:
            return -1
        numbers = _varints(self._pc_values, table)
        value = -1
        end = function.entry
        for change, length in zip(numbers, numbers, strict=False):
            if not change and end > function.entry:
                break
            value += ~(change >> 1) if change & 1 else change >> 1
            end += length
            if pc < end:
                return value
        return -1


class _Mapping(NamedTuple):
    start: int
    size: int
    offset: int
    is_data: bool


def _mappings_of_program(pid: int) -> Iterator[_Mapping]:
    program = str(Path(f"/proc/{pid}/exe").readlink())
    for line in Path(f"/proc/{pid}/maps").read_text(errors="surrogateescape").splitlines():
        if line.endswith(program):
            addresses, permissions, offset, *_ = line.split()
            start, end = (int(address, 16) for address in addresses.split("-"))
            yield _Mapping(start, end - start, int(offset, 16), "w" in permissions)


def _tables_in_file(pid: int) -> Iterator[tuple[Layout, int]]:
    """Yield the layout and file offset of each possible Go symbol table (pclntab) in the process's executable."""
    with Path(f"/proc/{pid}/exe").open("rb") as file, mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as content:
        for beginning, layout in LAYOUTS.items():
            offset = -1
            while (offset := content.find(beginning, offset + 1)) >= 0:
                yield layout, offset


def _is_own(function: str) -> bool:
    path, _, _ = function.partition("[")  # The arguments of a generic function have paths too.
    first = path.partition("/")[0] if "/" in path else path.partition(".")[0]
    is_generated = ".gowrap" in function or "·dwrap·" in function
    return "." in path and first not in STANDARD.split() and not is_generated


def _text_at(table: bytes, offset: int) -> str:
    return table[offset : table.find(b"\0", offset)].decode(errors="replace")


def _varints(table: bytes, offset: int) -> Iterator[int]:
    value = 0
    shift = 0
    for byte in memoryview(table)[offset:]:
        value |= (byte & 0x7F) << shift
        shift += 7
        if byte < 0x80:
            yield value
            value = 0
            shift = 0
