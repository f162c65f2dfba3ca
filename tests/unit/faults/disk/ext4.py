"""Runs sequences of file syscalls on the ext4 model, as tools/ext4/init.c does on a real kernel.

``write l 4 1 x`` fills 1 KiB at an offset of 4 KiB with x. It uses the descriptor of the last ``create l``, whatever
name that file has by now. A call that fails is skipped. A state shows one character for each KiB, and _ for zeros.
"""

import contextlib
import ctypes
import mmap
import os
import random
import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from faults.disk.journal import file_clock_ns
from faults.disk.power_loss import SyncTracker
from faults.syscalls.seccomp import MS_SYNC, Syscall
from faults.syscalls.syscall_files import SyncRecorder

SETUP = (
    "create a; write a 0 8 o; create b; write b 0 4 o; create l; write l 0 5 o; create z; write z 0 8 _; "
    "create w; allocate w 16; write w 0 1 o; mkdir d; open d; open .; sync"
)
"""Two plain files, a log that ends within a block, a file of zeros, a preallocated log, and a folder."""
TABLE = Path(__file__).with_name("ext4_states.txt")
KIB, SEEDS = 1024, 300
LIBC = ctypes.CDLL(None)
LIBC.mmap.restype = ctypes.c_long


class Program:
    """Makes system calls in a folder, and shows each to the recorder first, as the interceptor does."""

    def __init__(self, folder: Path, recorder: SyncRecorder) -> None:
        self.folder, self.recorder, self.files = folder, recorder, dict[str, int]()

    def call(self, name: str, *arguments: str | int) -> int:
        names = [argument for argument in arguments if isinstance(argument, str)]
        paths = {path: ctypes.create_string_buffer(bytes(self.folder / path)) for path in names}
        numbers = [
            ctypes.addressof(paths[argument]) if isinstance(argument, str) else argument for argument in arguments
        ]
        self.recorder.record(Syscall(-1, 0, threading.get_native_id(), name, (*numbers, *[0] * (6 - len(numbers)))))
        return int(getattr(LIBC, name)(*map(ctypes.c_long, numbers)))

    def run(self, call: str, name: str = "", *rest: str) -> None:
        file = self.files.get(name, -1)
        sizes = [KIB * int(word) for word in rest[:2] if word.isdigit()]
        match call:
            case "create" | "open":
                self.run("close", name)
                flags = os.O_RDWR | os.O_CREAT | os.O_TRUNC if call == "create" else os.O_RDONLY
                self.files[name] = self.call("open", name, flags, 0o644)
            case "close":
                LIBC.close(self.files.pop(name, -1))
            case "write":
                with contextlib.suppress(OSError):
                    os.pwrite(file, rest[2].replace("_", "\0").encode() * sizes[1], sizes[0])
            case "truncate":
                self.call("ftruncate", file, *sizes)
            case "allocate":
                self.call("fallocate", file, 0, 0, *sizes)
            case "msync":
                pages = self.call("mmap", 0, sizes[1], mmap.PROT_READ, mmap.MAP_SHARED, file, sizes[0])
                self.call("msync", pages, sizes[1], MS_SYNC)
                self.call("munmap", pages, sizes[1])
            case "sync" | "fsync" | "fdatasync":  # A real one would only wait for this machine's disk.
                self.recorder.record(Syscall(-1, 0, threading.get_native_id(), call, (file, 0, 0, 0, 0, 0)))
            case _:
                self.call(call.replace("remove", "unlink"), name, *rest or [0o755])


def model_states(calls: str, scratch: Path) -> Iterator[str]:
    """Yield the states after the calls and a power loss: first the greatest loss, and then one for each seed."""
    for rng in None, *map(random.Random, range(SEEDS)):
        folder = Path(tempfile.mkdtemp(dir=scratch))
        program = Program(folder, SyncRecorder(tracker := SyncTracker(folder)))
        for call in f"{SETUP}; {calls}".split("; "):
            now_ns = time.time_ns()
            while "sync" in call and file_clock_ns() <= now_ns:  # Earlier changes get an earlier time than a commit.
                time.sleep(0.001)
            program.run(*call.split())
        for name in list(program.files):
            program.run("close", name)
        program.recorder.close()
        tracker.lose_power(rng)
        yield " ".join(sorted(f"{path.relative_to(folder)}{_content(path)}" for path in folder.rglob("*")))


def _content(path: Path) -> str:
    return "/" if path.is_dir() else "=" + path.read_bytes()[::KIB].decode().replace("\0", "_")
