"""The interceptor's handler of calls on files, which makes a program's disk slow, failing or full.

* `fsync`, `fdatasync` and `msync` with MS_SYNC can be delayed or failed. So can the writes to the node's data that
  wait for the disk (`synchronous`, `aio`).
* These and all other calls that make data durable are reported to `faults.disk.power_loss`.
* On request, calls that need disk space fail with ENOSPC (`full_disk`).

Limits
------
* Reflinks are refused, as on ext4. `cp` then copies the bytes.
* `sync` and `syncfs` are never delayed or failed. `faults.disk.power_loss` does track them.
"""

import errno
from collections import Counter
from collections.abc import Callable

from faults.disk.power_loss import SyncTracker
from faults.syscalls import seccomp, synchronous
from faults.syscalls.aio import RWF_NOWAIT, AioErrors, AioRequest
from faults.syscalls.full_disk import DiskSpace
from faults.syscalls.seccomp import UNREADABLE, Syscall
from faults.syscalls.syscall_files import FSYNC_CALLS, REFUSED, SyncRecorder
from faults.unpatched import time


class DiskHandler:
    """The handler of one program's calls on files. Its faults may change at any time.

    `synced` records what would survive a power loss. The disk can become full only with a `space`, which slows down
    every write.
    """

    def __init__(self, synced: SyncTracker | None, space: DiskSpace | None) -> None:
        self.space = space
        self.hits: Counter[str] = Counter()
        """The number of calls that the disk has made `slow`, `failed`, or refused because it was `full`."""
        self.extra_s = 0.0
        """Extra latency of each fsync and synchronous write."""
        self.fails_next = False
        """Whether the next fsync or synchronous write fails with EIO."""
        self.on_disk_error: Callable[[str], None] = lambda kind: None
        """Called with "full_disk" or "failed_fsync", before the program gets an error or a short write."""
        self._tracker = synced
        self._data = synced.folder.resolve() if synced else None
        self.aio_errors = AioErrors()
        self._recorder: SyncRecorder | None = None
        self.delayed: dict[int, tuple[float, Syscall]] = {}
        """The deadline and call of each thread's delayed disk access."""

    def open(self) -> None:
        """Begin to record the program's syncs, until `close`."""
        self._recorder = SyncRecorder(self._tracker) if self._tracker else None

    def close(self) -> None:
        recorder, self._recorder = self._recorder, None
        if recorder:
            recorder.close()

    def is_too_full_for(self, call: Syscall) -> bool:
        return self.space is not None and self.space.refuses(call)

    def refuse(self, call: Syscall) -> None:
        """End a call for which the disk is too full with a short write, or with ENOSPC."""
        assert self.space is not None
        self.hits["full"] += 1
        self.on_disk_error("full_disk")
        written = self.space.write_what_fits(call)
        if written:
            call.skip(written)
        else:
            call.respond(errno.ENOSPC)

    def handle(self, call: Syscall) -> None:
        """Let the call run, fail it, or hold it for `release_due`."""
        if self.extra_s or self.fails_next:
            try:
                self._handle_on_faulty_disk(call)
            except UNREADABLE:
                self._allow(call)
        else:
            self._allow(call)

    def release_due(self, now_s: float) -> None:
        """Let the calls run whose delay has ended."""
        for thread, (until_s, call) in list(self.delayed.items()):
            due_s = min(until_s, now_s + self.extra_s)  # After a heal, only the remaining faults delay the call.
            if due_s <= now_s:
                del self.delayed[thread]
                self._allow(call)
            else:
                self.delayed[thread] = (due_s, call)

    def _allow(self, call: Syscall) -> None:
        """Record the syscall's effect on files, then let it run. Refuse io_uring and reflinks, which hide writes."""
        if self._recorder and seccomp.is_always_intercepted(call):
            self._recorder.record(call)
        try:
            result = self._open_if_synchronous(call)
        except UNREADABLE:
            result = None
        if result is None:
            call.respond(REFUSED.get(call.name, 0))
        else:
            call.skip(result)

    def _open_if_synchronous(self, call: Syscall) -> int | None:
        """If the call opens an O_SYNC data file, open it so that writes are intercepted. Return the result or None."""
        if not self._tracker or not self._data:
            return None
        if synchronous.is_synchronous_duplication(call, self._data):
            self._tracker.untracked["a duplicated O_SYNC descriptor"] = "writes to it are not delayed or failed"
        if not synchronous.is_synchronous_open(call, self._data):
            return None
        result = synchronous.open_for_caller(call)
        if result is None:
            self._tracker.untracked["an O_SYNC file that the bench cannot open"] = "writes are not delayed or failed"
        return result

    def _handle_on_faulty_disk(self, call: Syscall) -> None:
        if call.name in FSYNC_CALLS:
            if self.fails_next and (not self._recorder or self._recorder.record_failure(call)):
                self._fail(call)
            else:
                self._delay(call)
        elif self._data and synchronous.is_synchronous_write(call, self._data):
            if self.fails_next:
                self._fail(call)  # It writes nothing, so the tracker has nothing to drop.
            else:
                self._delay(call)
        elif self._data and (requests := synchronous.disk_requests(call, self._data)):
            self._handle_aio(call, requests)
        elif self._data and synchronous.waits_for_journal(call, self._data):
            self._delay(call, is_hit=False)  # A hit is evidence that the node has waited for its data.
        else:
            self._allow(call)

    def _handle_aio(self, call: Syscall, requests: list[AioRequest]) -> None:
        if self.fails_next:
            self.aio_errors.inject(call, requests[0], errno.EIO)
            self.fails_next = False
            self.hits["failed"] += 1
            self.on_disk_error("failed_fsync")
            self._allow(call)
        elif all(request.flags & RWF_NOWAIT for request in requests):
            # A delay would stall an event loop. The program repeats these requests in a thread that may block.
            for request in requests:
                self.aio_errors.inject(call, request, errno.EAGAIN)
            self._allow(call)
        else:
            self._delay(call)

    def _fail(self, call: Syscall) -> None:
        # Count first: a client can see the failure, and end the fault, before this thread runs again.
        self.fails_next = False
        self.hits["failed"] += 1
        self.on_disk_error("failed_fsync")
        was_delivered = call.respond(errno.EIO)
        if not was_delivered:  # An interrupted call is restarted.
            self.fails_next = True
            self.hits["failed"] -= 1

    def _delay(self, call: Syscall, *, is_hit: bool = True) -> None:
        """Delay the syscall as a slow disk would, and count it if `is_hit`. A restarted call keeps its deadline."""
        if self.extra_s and is_hit:
            self.hits["slow"] += 1
        until_s = time.monotonic() + self.extra_s
        if call.thread in self.delayed:
            previous_s, previous = self.delayed[call.thread]
            if previous.name == call.name and previous.arguments == call.arguments:
                until_s = previous_s  # Otherwise frequent signals would starve the call.
        self.delayed[call.thread] = (until_s, call)
