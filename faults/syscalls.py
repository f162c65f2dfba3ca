"""A door that an unmodified program goes through: its connections go over links, and its disk can be slow or fail.

The idea
--------
A stock binary has no setting that leads what it sends to a peer over a link. So the bench decides at the one place that
every program passes, its system calls. Some of them wait for the bench (`faults.seccomp`), and a thread of the bench,
one for each process, says what becomes of each:

* `connect` to a peer's address is led to the link's listener, which is the user's Toxiproxy as ever, one proxy for each
  directed link. The door writes the listener's address over the one that the call names, and has the kernel go on. So
  whatever the socket is, blocking or not, it behaves as it does without a door, and a call that a signal interrupts can
  be made again. (Connecting in the program's place cannot: the second call is told that it is connected already.)
* `fsync`, `fdatasync` and `msync` with MS_SYNC, by which a program makes sure that something is on the disk, can take
  longer or fail. `sync_file_range` promises nothing of that kind, and is left alone.

Every other call costs nothing. No root, container, LD_PRELOAD or ptrace is needed. The program's threads pass the same
door, and so do the programs that it starts.

What it cannot do
-----------------
* What io_uring does makes no system call of its own, and would pass by. So it is refused, as in most containers. Who
  can do without it does; TigerBeetle cannot, and says so.
* UDP goes past the links. What is sent by a UDP socket that was given to `connect` with a peer's port is lost. TCP Fast
  Open connects in `sendto`, and passes by too.
* A file that is opened with O_SYNC or O_DSYNC is saved by each `write`, which no fault delays or fails. Nor do they
  concern `sync` and `syncfs`. A loss of power knows of all of these (`faults.power_loss`).
* A program of 32 bits has other calls, which pass by.
* A program may no longer gain rights by setuid, as `sudo` and `ping` do.
* A program that remembers the address that it gave to `connect` finds the link's there.
* When the bench ends, calls that wait fail with ENOSYS; the program is about to die with the bench (`faults.lifeline`).
"""

from __future__ import annotations

import contextlib
import errno
import functools
import os
import platform
import select
import socket
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from ipaddress import ip_address
from pathlib import Path

from faults import lifeline, seccomp, syscall_files
from faults.errors import UserError
from faults.links import Address
from faults.power_loss import SyncTracker
from faults.processes import launch
from faults.seccomp import Call

HERE = "127.0.0.1"
"""Where every listener of the bench is."""
SAVES = ("fsync", "fdatasync", "msync")
LONGEST_ADDRESS = 28
"""Bytes of an IPv6 address with its port, as `connect` takes it."""
HOST_AT: Mapping[int, slice] = {socket.AF_INET: slice(4, 8), socket.AF_INET6: slice(8, 24)}
"""Where the host is in an address of each family; the port is always at 2."""


class InterceptorInstaller:
    """Handed to a child, which calls `enter` before it does anything that the door is for."""

    def __init__(self, bench: socket.socket) -> None:
        self._bench = bench

    def enter(self) -> None:
        """From now on this process, and whatever it becomes and starts, goes through the door. Exits if it cannot."""
        with self._bench:
            try:
                listener = seccomp.install()
            except OSError as error:
                self._bench.sendall(str(error.strerror).encode())
                sys.exit(1)
            socket.send_fds(self._bench, [b"entered"], [listener])
            os.close(listener)


class SyscallInterceptor:
    """The door of one incarnation of a process. `dial` has, for each peer's address, the listener of the link to it.
    `data` is the folder of which a loss of power may take something.

    `faults.processes` has the process enter, and closes the door once the process is dead. What is wrong with its disk
    may be changed at any time.
    """

    def __init__(self, dial: Mapping[Address, Address], data: Path | None = None) -> None:
        self.extra_s = 0.0
        """Every save takes this much longer."""
        self.fails_next = False
        """The next save fails with EIO, and those after it succeed."""
        self.synced = SyncTracker()
        self.barred: str | None = None
        """Why the process could not enter, and ended."""
        self.led: Counter[int] = Counter()
        """How many connections were led to the link that listens at each port."""
        self._dial = dict(dial)
        self._data = data
        self._ours, self._theirs = socket.socketpair()
        self._thread = threading.Thread(target=self._serve, name="door", daemon=True)
        self._in_next_save: Callable[[], None] | None = None
        self._striking = threading.Lock()
        self._late: dict[int, tuple[float, Call]] = {}
        """For each thread whose save takes longer, until when."""
        self._opening: dict[int, syscall_files.Name] = {}
        """For each thread, the name that it opens with O_SYNC, until a file is found there."""

    @contextlib.contextmanager
    def entrance(self) -> Iterator[InterceptorInstaller]:
        """For the start of the process, in the block."""
        self._thread.start()
        try:
            yield InterceptorInstaller(self._theirs)
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """Call this once the process is dead. What it has started and left behind can no longer connect or save."""
        # This ends both waiting for the process to enter and waiting for its calls.
        with contextlib.suppress(OSError):
            self._theirs.shutdown(socket.SHUT_RDWR)
        self._theirs.close()
        if self._thread.ident is None:
            self._ours.close()
        else:
            self._thread.join()

    def _serve(self) -> None:
        with self._ours:
            word, received, _, _ = socket.recv_fds(self._ours, 1024, 1)
            if not received:
                self.barred = word.decode() or None
                return
            listener = received[0]
            try:
                self._answer_all(listener)
            finally:
                self._find_opened()
                for name in self._opening.values():
                    os.close(name.folder)
                os.close(listener)

    def _answer_all(self, listener: int) -> None:
        """Until the last process behind the door has ended, or the door is closed."""
        seccomp.expect_prompt_answers(listener)
        waiting = select.poll()
        waiting.register(listener, select.POLLIN)
        waiting.register(self._ours, select.POLLIN)
        while True:
            due_s = min((due_s for due_s, _ in self._late.values()), default=None)
            ready = dict(waiting.poll(None if due_s is None else max(0.0, due_s - time.monotonic()) * 1000))
            if self._ours.fileno() in ready or ready.get(listener, select.POLLIN) != select.POLLIN:
                return
            call = seccomp.receive(listener) if ready else None
            if call is not None:
                self._answer(listener, call)
            self._end_late(listener)

    def _answer(self, listener: int, call: Call) -> None:
        if call.name == "connect":
            seccomp.answer(listener, call, self._lead(listener, call))
        elif call.name in SAVES:
            self._save(listener, call)
        else:
            self._note_durable(call)
            seccomp.answer(listener, call)
            if call.name in ("sync", "syncfs"):
                self._note_all()

    def _lead(self, listener: int, call: Call) -> int:
        """Have the call name the link, if it is to a peer. Returns the error that it fails with, if any."""
        _, at, length, *_ = call.arguments
        try:
            memory = os.open(f"/proc/{call.thread}/mem", os.O_RDWR)
        except PermissionError:
            # Nobody can say where this leads. It leads nowhere, rather than past a link that is cut.
            return errno.EACCES
        except (FileNotFoundError, ProcessLookupError):
            # The caller has ended, or is ending and has no memory any more.
            return 0
        try:
            # The caller may have ended before this was opened, and another thread have its id.
            if seccomp.still_waits(listener, call):
                given = os.pread(memory, min(length, LONGEST_ADDRESS), at)
                led = led_to(given, self._dial)
                if led != given:
                    os.pwrite(memory, led, at)
                    self.led[int.from_bytes(led[2:4])] += 1
        except OSError:
            # There is no such memory. The kernel says so to the program, as ever.
            return 0
        finally:
            os.close(memory)
        return 0

    # Saves

    def kill_during_next_fsync(self, strike: Callable[[], None] | None) -> None:
        """Have this done when the next save begins, in place of any former strike: all is written that was to be saved,
        and none of it is certain. Once this returns, the former strike is done or never will be."""
        with self._striking:
            self._in_next_save = strike

    def _save(self, listener: int, call: Call) -> None:
        with self._striking:
            strike, self._in_next_save = self._in_next_save, None
            if strike is not None:
                strike()
                # It has killed the caller. The kernel may not have noticed yet, and would still save if it were let.
                seccomp.answer(listener, call, errno.EIO)
                return
        if self.fails_next:
            # Interrupted by a signal, the save is tried again, and has not failed yet.
            self.fails_next = not seccomp.answer(listener, call, errno.EIO)
        else:
            self._late[call.thread] = (self._until_s(call), call)

    def _until_s(self, call: Call) -> float:
        """When the save is to go on. One that a signal has interrupted does not begin anew: a program that gets many
        signals would never come to an end."""
        until_s, former = self._late.get(call.thread, (0.0, None))
        again = former is not None and (former.name, former.arguments) == (call.name, call.arguments)
        return until_s if again else time.monotonic() + self.extra_s

    def _end_late(self, listener: int) -> None:
        now_s = time.monotonic()
        for thread, (until_s, call) in list(self._late.items()):
            if until_s <= now_s:
                del self._late[thread]
                self._let_save(listener, call)

    def _let_save(self, listener: int, call: Call) -> None:
        """Have the kernel do it, and then take note, which may take as long as it likes. What is added meanwhile counts
        as saved, and may be: a loss of power can leave it."""
        with contextlib.ExitStack() as exits:
            files = []
            with self._noting():
                for file in syscall_files.saved(call):
                    exits.callback(os.close, file)
                    files.append(file)
            # Who still waits now is who had the thread's id when the files were opened.
            if seccomp.answer(listener, call):
                with self._noting():
                    for file in files:
                        self.synced.note(file)

    # Files that are durable without a save

    def _note_durable(self, call: Call) -> None:
        """Take note of a file that is opened with O_SYNC, or written to as if it were."""
        # Before any file gets another name, and before the same thread opens another one.
        self._find_opened()
        with self._noting():
            if call.name == "pwritev2":
                for file in syscall_files.saved(call):
                    self.synced.note_written_durably(file)
                    os.close(file)
            elif call.name.startswith("open") and (name := syscall_files.written_durably(call)) is not None:
                if call.thread in self._opening:
                    # It was deleted, or never there.
                    os.close(self._opening.pop(call.thread).folder)
                self._opening[call.thread] = name
                self._find_opened()

    def _find_opened(self) -> None:
        """Look for the files that are opened with O_SYNC. A new one is there only after the call."""
        for thread, name in list(self._opening.items()):
            with self._noting():
                file = syscall_files.look_up(name)
                if file is not None:
                    self.synced.note_written_durably(file)
                    os.close(file)
                    os.close(self._opening.pop(thread).folder)

    def _note_all(self) -> None:
        """All files were synced."""
        try:
            if self._data is not None:
                self.synced.settle(self._data)
                return
        except OSError:
            pass
        self.synced.note(None)

    @contextlib.contextmanager
    def _noting(self) -> Iterator[None]:
        """Where nobody can tell which file is durable, any may be. One whose process was killed meanwhile is not."""
        try:
            yield
        except (FileNotFoundError, ProcessLookupError):
            pass
        except OSError:
            self.synced.note(None)


def led_to(given: bytes, dial: Mapping[Address, Address]) -> bytes:
    """The address that a call is to connect to instead of the one `given`, both as the kernel has them; the same one
    unless it is a peer's. A peer is here, under whatever name of this machine."""
    family = int.from_bytes(given[:2], sys.byteorder)
    if family not in HOST_AT or len(given) < HOST_AT[family].stop:
        return given
    at = HOST_AT[family]
    host = ip_address(given[at])
    host = getattr(host, "ipv4_mapped", None) or host
    port = int.from_bytes(given[2:4])
    here = host.is_loopback or host.is_unspecified
    listener = dial.get(Address(str(host), port)) or (dial.get(Address(HERE, port)) if here else None)
    if listener is None:
        return given
    to = ip_address(listener.host if family == socket.AF_INET else f"::ffff:{listener.host}")
    return given[:2] + listener.port.to_bytes(2) + given[4 : at.start] + to.packed + given[at.stop :]


# Whether there can be a door here

TRIAL_DEADLINE_S = 10.0


@functools.cache
def available() -> str | None:
    """None if programs can be put behind a door here; otherwise the reason why not. Tried with a real process, once."""
    if sys.platform != "linux" or platform.machine() not in seccomp.MACHINES:
        return f"only Linux on x86_64 and aarch64 has it, and this is {platform.system()} on {platform.machine()}"
    try:
        lifeline.wanted()
    except UserError as error:
        return f"no process can be started to try it: {error}"
    with socket.socket() as nobody, socket.create_server((HERE, 0)) as link:
        nobody.bind((HERE, 0))
        peer = Address(*nobody.getsockname())
        door = SyscallInterceptor({peer: Address(*link.getsockname())})
        process = launch(_knock, (peer,), name="knock", door=door)
        process.join(TRIAL_DEADLINE_S)
        code = process.exit_code
        process.kill()
    if door.barred is not None:
        return f"the kernel, or the container, lets no process wait for another's word: {door.barred}"
    if code != 0:
        why = os.strerror(code) if code else "it hangs"
        return f"a process cannot be led elsewhere, which a container may forbid: {why}"
    return None


def _knock(peer: Address) -> None:
    """In the child: find out whether the way to this peer, who does not listen, leads elsewhere."""
    with socket.socket() as knocking:
        sys.exit(knocking.connect_ex(peer))
