"""A full disk under an unmodified program."""

from __future__ import annotations

import os
import sys
from pathlib import Path

import pytest

from faults.processes.managed import launch_program
from faults.syscalls.full_disk import DiskSpace
from faults.syscalls.interceptor import SyscallInterceptor
from tests.live.disks.libc import LIBC_CALLS

pytestmark = pytest.mark.usefixtures("interceptor")

PROGRAM = """
import errno, os, socket, sys
log, reserved, sparse = (os.open(f"data/{name}", os.O_RDWR) for name in ("log", "reserved", "sparse"))
appended, source = os.open("data/log", os.O_WRONLY | os.O_APPEND), os.open("source", os.O_RDONLY)
data, (near, far), (reader, writer) = os.open("data", os.O_RDONLY), socket.socketpair(), os.pipe()
os.write(writer, b"x")
for call in sys.argv[1:]:
    try:
        exec(call)
        print("ok")
    except OSError as error:
        print(errno.errorcode[error.errno])
"""
REFUSED = [
    "os.write(appended, b'x')",
    "os.write(log, bytes(101))",
    "os.pwrite(log, b'xx', 99)",
    "os.writev(log, [bytes(60), bytes(60)])",
    "os.pwritev(log, [b'x'], 100)",
    "pwritev2(log, b'x', 0, RWF_APPEND)",
    "os.pwrite(sparse, b'x', 8192)",
    "os.pwrite(reserved, bytes(2), 65536)",
    "os.posix_fallocate(log, 0, 8192)",
    "os.sendfile(log, source, 0, 1000)",
    "copy_file_range(source, log, 10, 0, 95)",
    "os.splice(reader, log, 1, None, 100)",
    "open('data/new', 'w')",
    "os.open('new', os.O_CREAT, dir_fd=data)",
    "os.open('data', os.O_TMPFILE | os.O_RDWR)",
    "os.mkdir('data/new')",
    "os.symlink('log', 'data/new')",
    "os.link('data/log', 'data/new')",
]
ALLOWED = [
    "os.pwrite(log, bytes(100), 0)",
    "os.write(appended, b'')",
    "os.pwrite(reserved, bytes(8192), 20000)",
    "os.posix_fallocate(reserved, 0, 8192)",
    "copy_file_range(source, reserved, 1 << 30, 0, 0)",
    "os.fsync(log)",
    "os.ftruncate(log, 1 << 20)",
    "os.truncate('data/log', 2 << 20)",
    "os.ftruncate(log, 10)",
    "open('data/log', 'a')",
    "os.makedirs('data', exist_ok=True)",
    "os.rename('data/sparse', 'data/renamed')",
    "os.unlink('data/renamed')",
    "open('data/node.out', 'wb', 0).write(b'x')",
    "open('data-beside', 'wb', 0).write(b'x')",
    "os.write(near.fileno(), b'x')",
]


def outcomes(folder: Path, calls: list[str], *, is_full: bool = True) -> tuple[dict[str, str], int]:
    """Return the outcome of each call, and the number of hits."""
    (data := folder / "data").mkdir()
    (data / "log").write_bytes(b"x" * 100)
    (folder / "source").write_bytes(b"x" * 200)
    with (data / "reserved").open("wb") as reserved, (data / "sparse").open("wb") as sparse:
        os.posix_fallocate(reserved.fileno(), 0, 65536)
        sparse.truncate(65536)
    space = DiskSpace(data, logs=[data / "*.out"])
    space.is_full, interceptor, output = is_full, SyscallInterceptor({}, space=space), folder / "output"
    argv = [sys.executable, "-Sc", LIBC_CALLS + PROGRAM, *calls]
    process = launch_program(argv, env={}, output=output, name="stock", interceptor=interceptor, folder=folder)
    process.join(60)
    process.kill()
    return dict(zip(calls, output.read_text().splitlines(), strict=True)), interceptor.disk.hits["full"]


def test_only_calls_that_need_space_for_data_fail(tmp_path: Path) -> None:
    expected = {"os.pwrite(reserved, bytes(2), 65535)": "ok"}  # After this short write, no block has a free rest.
    expected |= dict.fromkeys(REFUSED, "ENOSPC") | dict.fromkeys(ALLOWED, "ok")
    assert outcomes(tmp_path, list(expected)) == (expected, 1 + len(REFUSED))


@pytest.mark.parametrize(
    ("write", "written"),
    [
        ("os.write(log, b'y' * 5000)", 3996),
        ("os.write(appended, b'y' * 30)", 15),
        ("os.writev(log, [b'y' * 10, b'y' * 5000])", 3996),
        ("os.pwrite(log, b'y' * 5000, 100)", 3996),
    ],
)
def test_the_first_write_that_does_not_fit_is_short(write: str, written: int, tmp_path: Path) -> None:
    expected = {f"os.lseek(log, 100, 0); assert {write} == {written}": "ok", "os.write(appended, b'rest')": "ENOSPC"}
    assert outcomes(tmp_path, list(expected)) == (expected, 2)
    assert (tmp_path / "data/log").read_bytes() == b"x" * 100 + b"y" * written


def test_empty_file_can_be_created_until_a_call_has_failed(tmp_path: Path) -> None:
    expected = {"new = open('data/a', 'wb', 0)": "ok", "new.write(b'x')": "ENOSPC", "open('data/b', 'w')": "ENOSPC"}
    assert outcomes(tmp_path, list(expected)) == (expected, 2)


def test_disk_with_space_refuses_nothing(tmp_path: Path) -> None:
    assert outcomes(tmp_path, REFUSED[:12], is_full=False) == (dict.fromkeys(REFUSED[:12], "ok"), 0)
