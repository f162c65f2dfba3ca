"""Node processes that run an unmodified program under the syscall interceptor.

The program's output goes to the node's folder and, line by line, to the cluster log.
"""

import contextlib
import fcntl
import glob
import io
import logging
import os
import select
import shlex
import threading
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from pathlib import Path

from bench.core import secrets
from bench.systems.log_format import OutputRecord
from faults import locks
from faults.errors import without_colours
from faults.processes.managed import ManagedProcess, launch_program
from faults.syscalls.interceptor import SyscallInterceptor
from faults.unpatched import time

POLL_S = 0.05
"""The pause between two reads of the output, so that the reader does not wake for each line."""
IDLE_S = 1.0
"""The longest wait for output. Log files cannot be waited for, so they are polled."""
TAIL_BYTES = 64 * 1024
"""The amount of the latest output that `ProgramProcess.printed` returns."""
MAX_LINE_CHARS = 2000
"""Longer lines are truncated in the cluster log, but not in the node's own file."""
PIPE_BYTES = 1 << 20
"""The pipe's capacity. A program that writes more between two polls has to wait."""
BUSY_BYTES = 1 << 16
"""The amount of output after which the next poll follows at once."""
CHUNK_BYTES = 1 << 20
BATCH_LINES = 1000
"""The most lines that are checked and logged together, and so share one time."""
KEPT_BYTES = 1 << 20
"""The amount of a process's first output, and of its latest, that `OutputFile` always keeps."""
MAX_OUTPUT_BYTES = 16 << 20
"""The amount of further output after which `OutputFile` drops lines."""
GAP = b"[raft-bench: earlier lines are in cluster.log, except for the very long ones below]\n"
COMPARED_BYTES = 256
"""The tail of a log file that is compared to detect truncation. The size alone misses it if the file has regrown."""


class LogFiles:
    """Follows the files in `folder` that match `patterns`, except `excluded`, from their current end.

    Files may appear later, and may be rotated or truncated.
    """

    def __init__(self, patterns: Sequence[str], folder: Path, excluded: Path) -> None:
        self._patterns = patterns
        self._folder = folder
        self._excluded = excluded
        self.unmatched = list(patterns)
        """The wildcards that have not matched any file yet."""
        self._files: dict[int, io.FileIO] = {}
        """Keyed by inode. A file stays open, so that its last lines are read after it was renamed or deleted."""
        self._last_read: dict[int, bytes] = {}
        self._open_new()
        for inode, file in self._files.items():
            size = file.seek(0, os.SEEK_END)
            file.seek(max(0, size - COMPARED_BYTES))
            self._last_read[inode] = file.readall()

    def read(self) -> Iterator[tuple[int, bytes]]:
        """Yield (file descriptor, chunk) for the bytes written since the last read. A file may yield several chunks."""
        self._open_new()
        for inode, file in self._files.items():
            last = self._last_read.get(inode, b"")
            stored = os.pread(file.fileno(), len(last), file.tell() - len(last))
            if stored != last:  # The file was truncated.
                file.seek(0)
                self._last_read[inode] = b""
            while data := file.read(CHUNK_BYTES):
                self._last_read[inode] = data[-COMPARED_BYTES:]
                yield file.fileno(), data

    def close(self) -> None:
        for file in self._files.values():
            file.close()

    def _open_new(self) -> None:
        for pattern in self._patterns:
            for name in glob.glob(pattern, root_dir=self._folder, recursive=True):  # noqa: PTH207
                with contextlib.suppress(FileNotFoundError):  # It was just rotated.
                    self._open_if_new(self._folder / name)
                self.unmatched = [other for other in self.unmatched if other != pattern]

    def _open_if_new(self, path: Path) -> None:
        if not path.is_file() or path == self._excluded:
            return
        inode = path.stat().st_ino
        if inode not in self._files:
            self._files[inode] = io.FileIO(path)


class OutputFile:
    """The file to which one process's output is appended.

    With `drops_old`, the middle of a large output is dropped, except for the lines that the cluster log truncates.
    """

    def __init__(self, path: Path, *, drops_old: bool) -> None:
        self.path = path
        path.touch(mode=0o600)
        self._drops_old = drops_old
        self._kept_until = path.stat().st_size + KEPT_BYTES
        self._gap = GAP

    def append(self, data: bytes) -> None:
        """Raises OSError."""
        with self.path.open("ab") as file:
            file.write(data)
            size = file.tell()
        if self._drops_old and size > self._kept_until + MAX_OUTPUT_BYTES:
            self._drop_middle(size - KEPT_BYTES)

    def _drop_middle(self, until: int) -> None:
        with self.path.open("r+b") as file:
            file.seek(self._kept_until - 1)
            file.readline()
            start = file.tell()
            if start >= until:  # One line fills the middle, and may be unfinished.
                self._kept_until = start
                return
            long_lines = []
            while file.tell() < until and (lines := file.readlines(min(CHUNK_BYTES, until - file.tell()))):
                long_lines += [line for line in lines if len(line) > MAX_LINE_CHARS or not line.endswith(b"\n")]
            latest = file.read()
            file.seek(start)
            file.writelines([self._gap, *long_lines])
            self._kept_until = file.tell()
            self._gap = b""
            file.write(latest)
            file.truncate()


class ProgramProcess:
    """A node's process that runs an unmodified program under the syscall interceptor, and logs its output.

    It runs in `folder`, and its output is kept in `home`. `log_files` are wildcards for more logs in `home`, whose new
    lines count as output. `on_lines` gets the lines before they are logged. With `shares_memory`, the shared memory
    that it leaves behind is removed. For `drops_old_output`, see `OutputFile`.
    """

    def __init__(
        self,
        argv: Sequence[str],
        *,
        name: str,
        home: Path,
        interceptor: SyscallInterceptor,
        stream: logging.Handler,
        env: Mapping[str, str],
        folder: Path,
        on_lines: Callable[[Sequence[str]], None],
        log_files: Sequence[str] = (),
        shares_memory: bool = True,
        drops_old_output: bool = False,
    ) -> None:
        self._on_lines = on_lines
        self._output = OutputFile(home / "stdout.log", drops_old=drops_old_output)
        self._tail = b""
        self._partial_lines: dict[int, bytes] = {}
        """The unfinished last line of each source, by file descriptor."""
        self._log_files = LogFiles(log_files, home, self._output.path)
        self._pipe_lock = locks.Lock()
        self.name = name
        self._stream = stream
        given = secrets.of_variables(env) | secrets.of_arguments(argv)
        self._log(f"runs as: {shlex.join(argv)}".replace("\n", "\\n"), given=given)
        self._pipe, self._writer, pipe_path = _open_pipe()
        self._idle_s = 0.0 if log_files else IDLE_S
        self.process: ManagedProcess = launch_program(
            argv,
            env=env,
            output=pipe_path,
            name=name,
            interceptor=interceptor,
            folder=folder,
            shares_memory=shares_memory,
        )
        self._exited = threading.Event()
        self._reader = threading.Thread(target=self._forward_output, name=f"log-of-{name}", daemon=True)
        self._reader.start()

    def printed(self) -> str:
        """Log any pending output, and return the last `TAIL_BYTES` of this process's output, without colours."""
        self._forward_available()
        return without_colours(self._tail.decode(errors="replace"))

    def drain_log(self) -> None:
        self._exited.set()
        self._writer.close()  # Wakes the reader.
        self._reader.join()

    def _forward_output(self) -> None:
        pause_s = 0.0
        output = select.poll()
        output.register(self._pipe, select.POLLIN)
        while not self._exited.wait(pause_s):
            output.poll(1000 * self._idle_s)
            forwarded = self._forward_available()
            pause_s = 0 if forwarded >= BUSY_BYTES else POLL_S
        self._forward_available()
        with self._pipe_lock:
            self._pipe.close()
            self._log_files.close()
        for line in filter(None, self._partial_lines.values()):
            self._forward_lines([line.decode(errors="replace")])

    def _forward_available(self) -> int:
        """Forward new output and log lines to the cluster log, and store the output. Return the output's byte count."""
        with self._pipe_lock:
            if self._pipe.closed:
                return 0
            for source, chunk in self._log_files.read():
                self._forward(source, chunk)
            data = self._pipe.read(PIPE_BYTES)
            if not data:
                return 0
            # The watchdog reports a full disk. If this thread ended, the program would block on its output.
            with contextlib.suppress(OSError):
                self._output.append(data)
            self._forward(self._pipe.fileno(), data)
            return len(data)

    def _forward(self, source: int, data: bytes) -> None:
        self._tail = (self._tail + data)[-TAIL_BYTES:]
        whole, newline, partial = (self._partial_lines.get(source, b"") + data).rpartition(b"\n")
        lines = whole.decode(errors="replace").split("\n") if newline else []
        if len(partial) > PIPE_BYTES:  # Split a very long line with overlap, so that no error is cut in two.
            lines.append(partial.decode(errors="replace"))
            partial = partial[-MAX_LINE_CHARS:]
        self._partial_lines[source] = partial
        for start in range(0, len(lines), BATCH_LINES):
            self._forward_lines(lines[start : start + BATCH_LINES])

    def _forward_lines(self, lines: Sequence[str]) -> None:
        printed = list(map(str.rstrip, lines))
        self._on_lines(printed)
        text = "\n".join(printed)
        if "\x1b" in text or max(map(len, printed)) > MAX_LINE_CHARS:
            text = "\n".join(line[:MAX_LINE_CHARS] for line in without_colours(text).split("\n"))
        self._emit(OutputRecord(text, printed))

    def _log(self, text: str, level: int = logging.INFO, given: Collection[str] = ()) -> None:
        """Write the bench's remark about the program to the cluster log, where no error pattern applies to it.

        `given` has the program's secrets, which the run must know before the first line of its output.
        """
        record = logging.LogRecord("log", level, __file__, 0, text[:MAX_LINE_CHARS], None, None)
        record.printed = ()
        record.secrets = given
        self._emit(record)

    def _emit(self, record: logging.LogRecord) -> None:
        record.created = time.time()  # A test may have frozen the clock that `logging` reads.
        record.node = self.name
        self._stream.handle(record)


def _open_pipe() -> tuple[io.FileIO, io.FileIO, Path]:
    """Return a pipe's non-blocking read end, its write end, and a path at which another process can write to it."""
    reader, writer = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
    with contextlib.suppress(PermissionError):  # The user's pipes have a total limit; the default size works too.
        fcntl.fcntl(reader, fcntl.F_SETPIPE_SZ, PIPE_BYTES)
    return io.FileIO(reader), io.FileIO(writer, "w"), Path(f"/proc/{os.getpid()}/fd/{reader}")
