"""A key-value store for the positive controls. It is correct unless --bug names one of `BUGS`.

With --peers, a write goes to every node that is up, and a node copies the writes that it lacks when it starts.
"""

from __future__ import annotations

import argparse
import contextlib
import ctypes
import errno
import itertools
import json
import mmap
import os
import signal
import struct
import threading
import time
import zlib
from pathlib import Path

import plain_http

BUGS = {
    "no_sync": "acknowledges writes without syncing them",
    "torn_tail": "takes the incomplete last record of its log for a whole one",
    "no_folder_sync": "renames a file and does not sync the folder",
    "removes_first": "removes a file before it renames the new one into its place",
    "fsync_retried": "repeats a failed fsync, and trusts the second",
    "ignores_full_disk": "acknowledges a write that found no space",
    "ignores_short_write": "acknowledges a write of which only a part found space",
    "short_msync": "syncs only the first page of its mapping",
    "impatient_sync": "acknowledges a write when its fsync takes too long",
    "impatient_write": "acknowledges a synchronous write that takes too long",
    "ignores_write_error": "acknowledges a synchronous write that has failed",
    "no_checksum": "does not verify the checksums of its records",
    "skips_bad_records": "skips the records that it cannot read",
    "stop_hangs": "does not exit at SIGTERM",
    "late_write": "acknowledges a write while the record is still in its own buffer",
    "hasty_exit": "exits on SIGTERM between emptying its log and writing the compacted one",
    "silent_is_dead": "leaves out a peer that is slow to respond, which does not catch up as a restarted one would",
    "last_write_wins": "ignores a write whose wall-clock time is before that of the previous one",
    "new_format": "starts with an empty log after an upgrade, because the name of the file has changed",
    "no_catch_up": "takes its own log for complete",
}
FILE_BYTES = 1 << 20
RECORD_BYTES = 2048
"""Several sectors, so that a power loss can tear a record."""


class Appended:
    """A log that grows with each record. The other layouts are its subclasses."""

    def __init__(self, data: Path, bug: str | None) -> None:
        self.data, self.bug, self.path = data, bug, data / "log"
        if bug == "new_format":
            self.path = data / f"log{os.environ['VERSION']}"
        self.file = os.open(self.path, os.O_RDWR | os.O_CREAT)
        content = self.path.read_bytes().rstrip(b"\0")
        self.content = content if bug == "torn_tail" else content[: content.rfind(b"\n") + 1]
        os.ftruncate(self.file, len(self.content))
        self.allocate()
        os.fsync(self.file)
        self.sync_folder()

    def allocate(self) -> None:
        """Prepare the space for further records."""

    def save(self, record: bytes) -> None:
        if self.bug != "late_write":
            self.write(record)
        self.content += record

    def close(self) -> None:
        if self.bug == "late_write":
            self.path.write_bytes(self.content)
        elif self.bug == "hasty_exit":
            self.path.write_bytes(b"")

    def write(self, record: bytes) -> None:
        if os.pwrite(self.file, record, len(self.content)) < len(record) and self.bug != "ignores_short_write":
            raise OSError(errno.ENOSPC, "short write")
        self.sync()

    def sync(self) -> None:
        try:
            if self.bug == "impatient_sync":
                (syncing := threading.Thread(target=os.fsync, args=(self.file,))).start()
                syncing.join(0.1)
            elif self.bug != "no_sync":
                os.fsync(self.file)
        except OSError:
            if self.bug != "fsync_retried":
                raise
            os.fsync(self.file)

    def sync_folder(self) -> None:
        folder = os.open(self.data, os.O_RDONLY)
        os.fsync(folder)
        os.close(folder)


class Preallocated(Appended):
    def allocate(self) -> None:
        os.posix_fallocate(self.file, 0, FILE_BYTES)


class Mapped(Preallocated):
    def write(self, record: bytes) -> None:
        with mmap.mmap(self.file, FILE_BYTES) as mapped:
            mapped[len(self.content) : len(self.content) + len(record)] = record
            if self.bug != "no_sync":
                mapped.flush(0, mmap.PAGESIZE if self.bug == "short_msync" else len(self.content) + len(record))


class InPlace(Appended):
    """Records overwrite the spaces that fill the file."""

    def allocate(self) -> None:
        os.pwrite(self.file, b" " * (FILE_BYTES - len(self.content)), len(self.content))


class InHalves(Appended):
    """Each half of a record has its own fsync, so a kill during the first leaves an incomplete record."""

    def write(self, record: bytes) -> None:
        for start, end in (0, len(record) // 2), (len(record) // 2, len(record)):
            os.pwrite(self.file, record[start:end], len(self.content) + start)
            self.sync()


class Renamed(Appended):
    """Each write replaces the whole file."""

    def write(self, record: bytes) -> None:
        with (self.data / "new").open("wb") as file:
            file.write(self.content + record)
            file.flush()
            os.fsync(file.fileno())
        if self.bug == "removes_first":
            self.path.unlink()
        (self.data / "new").rename(self.path)
        if self.bug != "no_folder_sync":
            self.sync_folder()


class Synchronous(Appended):
    """The log is open with O_DSYNC, and needs no fsync."""

    def allocate(self) -> None:
        os.close(self.file)
        self.file = os.open(self.path, os.O_WRONLY | os.O_DSYNC)

    def write(self, record: bytes) -> None:
        if self.bug == "impatient_write":
            writing = threading.Thread(target=self.write_at, args=(record, len(self.content)))
            writing.start()
            writing.join(0.1)
            return
        try:
            self.write_at(record, len(self.content))
        except OSError:
            if self.bug != "ignores_write_error":
                raise

    def write_at(self, record: bytes, offset: int) -> None:
        os.pwrite(self.file, record, offset)


class Submitted(Synchronous):
    """The log is written with Linux AIO. The store aborts if `io_submit` itself fails."""

    SETUP, SUBMIT, GET_EVENTS = (206, 209, 208) if os.uname().machine == "x86_64" else (0, 2, 4)

    def allocate(self) -> None:
        super().allocate()
        self.syscall = ctypes.CDLL(None).syscall
        self.context = ctypes.c_ulong()
        self.syscall(self.SETUP, 8, ctypes.byref(self.context))

    def write_at(self, record: bytes, offset: int) -> None:
        data = ctypes.create_string_buffer(record)
        fields = struct.pack("=16xH2xI3Q16x", 1, self.file, ctypes.addressof(data), len(record), offset)
        request = ctypes.create_string_buffer(fields)
        if self.syscall(self.SUBMIT, self.context, 1, ctypes.byref(ctypes.pointer(request))) != 1:
            os.abort()
        event = (ctypes.c_long * 4)()
        while self.syscall(self.GET_EVENTS, self.context, 1, 1, event, None) != 1:
            continue  # A signal has interrupted the wait.
        _, _, result, _ = event
        if result < 0:
            raise OSError(-result, os.strerror(-result))


LAYOUTS = {
    layout.__name__: layout
    for layout in (Appended, Preallocated, Mapped, InPlace, InHalves, Renamed, Synchronous, Submitted)
}


class Store:
    def __init__(self, log: Appended, peers: list[str]) -> None:
        self.log, self.peers, self.lock = log, peers, threading.Lock()
        self.values: dict[str, str] = {}
        self.written_s = 0.0
        for record in log.content.splitlines():
            with contextlib.suppress(*[ValueError] * (log.bug == "skips_bad_records")):
                self.load(record)
        for peer in peers if log.bug != "no_catch_up" else ():
            self.catch_up(peer)
        print("loaded", len(self.values), "keys", flush=True)

    def load(self, record: bytes) -> None:
        key, value, checksum = json.loads(record)
        if checksum != zlib.crc32((key + value).encode()) and self.log.bug != "no_checksum":
            raise ValueError("wrong checksum")
        self.values[key] = value

    def catch_up(self, peer: str) -> None:
        """Copy the peer's keys that follow the last own one."""
        theirs = json.loads(plain_http.send(peer, "GET", "/") or "{}")
        for key in reversed([*itertools.takewhile(lambda key: key not in self.values, reversed(theirs))]):
            self.put(key, theirs[key])

    def put(self, key: str, value: str) -> None:
        with self.lock:
            if self.log.bug == "last_write_wins" and time.time() < self.written_s:
                return
            self.written_s = time.time()
            try:
                record = json.dumps([key, value, zlib.crc32((key + value).encode())])
                self.log.save(record.encode().rjust(RECORD_BYTES - 1) + b"\n")
            except OSError as error:
                if not (self.log.bug == "ignores_full_disk" and error.errno == errno.ENOSPC):
                    print("cannot save:", error, flush=True)
                    os._exit(1)
            self.values[key] = value

    def respond(self, method: str, path: str, body: str) -> tuple[int, str]:
        """Serve a GET or PUT of a client, or the POST of a peer's write."""
        if method == "GET":
            return self.get(path)
        self.put(path, body)
        for peer in self.peers if method == "PUT" else ():
            if self.log.bug != "silent_is_dead" or plain_http.send(peer, "GET", "/", timeout_s=0.2):
                plain_http.send(peer, "POST", path, body)
        return 200, ""

    def get(self, path: str) -> tuple[int, str]:
        value = json.dumps(self.values) if path == "/" else self.values.get(path)
        return 404 if value is None else 200, value or ""


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("port", type=int)
    parser.add_argument("data", type=Path)
    parser.add_argument("--layout", choices=LAYOUTS, default="Appended")
    parser.add_argument("--bug", choices=BUGS)
    parser.add_argument("--peers", nargs="*", default=[])
    parser.add_argument("--stop-status", type=int, help="the exit status at SIGTERM")
    options = parser.parse_args()
    log = LAYOUTS[options.layout](options.data, options.bug)

    def shutdown(*_: object) -> None:
        log.close()
        os._exit(options.stop_status or 0)

    signal.signal(signal.SIGTERM, signal.SIG_IGN if options.bug == "stop_hangs" else shutdown)
    plain_http.serve(("127.0.0.1", options.port), Store(log, options.peers).respond)
