"""The syscall interceptor with unmodified programs."""

from __future__ import annotations

import contextlib
import errno
import os
import random
import socket
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psutil
import pytest

from bench.backends.live.ports import Ports
from bench.backends.live.waiting import wait_until
from faults.disk.data_loss import DataLoss
from faults.disk.power_loss import SyncTracker
from faults.links import Address, Link, LinkState, Mode, Route
from faults.network.proxies import ToxiproxyNetwork
from faults.network.toxiproxy import servers_by_source
from faults.processes.managed import ManagedProcess, launch_program
from faults.syscalls.interceptor import SyscallInterceptor
from tests.live.clusters import count_resources, has_exited
from tests.live.disks.libc import LIBC_CALLS

pytestmark = pytest.mark.usefixtures("interceptor")

LOCAL = "127.0.0.1"
BASE = 22000
FOREVER_S = 3600.0


class Launcher:
    """A launcher of Python programs under an interceptor."""

    def __init__(self, folder: Path) -> None:
        self._output = folder / "output"
        self._started: list[ManagedProcess] = []

    def start(self, interceptor: SyscallInterceptor, program: str, *arguments: object) -> ManagedProcess:
        imports = "".join(f"import {module}\n" for module in MODULES if f"{module}." in program)
        argv = [sys.executable, "-Sc", imports + LIBC_CALLS + program, *map(str, arguments)]
        self._started.append(launch_program(argv, env={}, output=self._output, name="stock", interceptor=interceptor))
        return self._started[-1]

    def output(self) -> list[str]:
        return self._output.read_text().splitlines() if self._output.exists() else []

    def wait_for_line(self, line: str) -> None:
        wait_until(lambda: line in self.output(), f"{line} is printed", describe=lambda: str(self.output()))

    def run(self, interceptor: SyscallInterceptor, program: str, *arguments: object) -> list[str]:
        """Run a program, assert that it succeeds, and return its output lines."""
        process = self.start(interceptor, program, *arguments)
        process.join(20)
        assert process.exit_code == 0, self.output()
        return self.output()

    def end(self) -> None:
        while self._started:
            self._started.pop().kill()


MODULES = ("errno", "os", "select", "signal", "socket", "subprocess", "sys", "threading", "time")
"""A program imports those that it uses. All of them would triple the cost of its start."""


@pytest.fixture
def launcher(tmp_path: Path) -> Iterator[Launcher]:
    launcher = Launcher(tmp_path)
    yield launcher
    launcher.end()


@pytest.fixture
def link() -> Iterator[socket.socket]:
    with socket.create_server((LOCAL, 0)) as server:
        server.settimeout(10)
        yield server


@pytest.fixture
def peer() -> Iterator[socket.socket]:
    """Listen as a peer that must be reached only through the link."""
    with socket.create_server((LOCAL, 0)) as server:
        server.settimeout(10)
        yield server


def address_of(server: socket.socket) -> Address:
    return Address(*server.getsockname())


# Connections

CONNECTS = {
    "blocking": "socket.create_connection((host, port)).sendall(b'hello')",
    "by name": "socket.create_connection(('localhost', port)).sendall(b'hello')",
    "over IPv6": "s = socket.socket(socket.AF_INET6); s.connect(('::1', port)); s.sendall(b'hello')",
    "not blocking": """
s = socket.socket()
s.setblocking(False)
assert s.connect_ex((host, port)) in (0, errno.EINPROGRESS)
select.select([], [s], [])
assert s.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) == 0
s.sendall(b'hello')""",
    "in a thread": """
t = threading.Thread(target=lambda: socket.create_connection((host, port)).sendall(b'hello'))
t.start()
t.join()""",
    "in a program that it starts": """
code = f"import socket; socket.create_connection(('{host}', {port})).sendall(b'hello')"
subprocess.run([sys.executable, "-Sc", code], check=True)""",
}
PARSE_ADDRESS = "host, port = sys.argv[1], int(sys.argv[2])\n"


def received(server: socket.socket) -> bytes:
    connection, _ = server.accept()
    with connection:
        return connection.recv(5, socket.MSG_WAITALL)


@pytest.mark.parametrize("how", CONNECTS)
def test_connection_to_a_peer_is_redirected_to_the_link(
    launcher: Launcher, link: socket.socket, peer: socket.socket, how: str
) -> None:
    launcher.run(
        SyscallInterceptor({address_of(peer): address_of(link)}), PARSE_ADDRESS + CONNECTS[how], *address_of(peer)
    )
    assert received(link) == b"hello"


def test_other_connections_are_not_redirected(launcher: Launcher, link: socket.socket, peer: socket.socket) -> None:
    launcher.run(
        SyscallInterceptor({Address(LOCAL, 1): address_of(link)}),
        PARSE_ADDRESS + CONNECTS["blocking"],
        *address_of(peer),
    )
    assert received(peer) == b"hello"


def test_interceptor_survives_a_caller_that_exits(
    launcher: Launcher, link: socket.socket, peer: socket.socket, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: in scenarios that kill nodes, one exit stopped the interceptor for all its processes."""
    opened, ending = os.open, ["the first"]

    def open_or_not(path: Any, *arguments: Any, **named: Any) -> int:
        if str(path).endswith("/mem") and ending:
            ending.pop()
            raise ProcessLookupError(errno.ESRCH, os.strerror(errno.ESRCH), path)
        return opened(path, *arguments, **named)

    monkeypatch.setattr(os, "open", open_or_not)
    launcher.run(
        SyscallInterceptor({address_of(peer): address_of(link)}),
        f"{PARSE_ADDRESS}for _ in range(2): {CONNECTS['blocking']}",
        *address_of(peer),
    )
    assert not ending
    assert received(link) == b"hello"


def test_invalid_address_pointer_fails_with_efault(launcher: Launcher, link: socket.socket) -> None:
    program = """
import ctypes
libc, s = ctypes.CDLL(None, use_errno=True), socket.socket()
assert libc.connect(s.fileno(), ctypes.c_void_p(8), 16) == -1
print(errno.errorcode[ctypes.get_errno()])"""
    assert launcher.run(SyscallInterceptor({Address(LOCAL, 1): address_of(link)}), program) == ["EFAULT"]


# Cuts

SENDS = (
    PARSE_ADDRESS
    + """
control, peer = socket.create_connection((host, int(sys.argv[3]))), None
while True:
    try:
        peer = peer or socket.create_connection((host, port))
        peer.sendall(b"x")
    except OSError:
        peer = None
    control.sendall(b"x")
    time.sleep(0.001)"""
)
"""A program that sends one byte on an uncut control connection for each attempt to send to its peer."""


class ByteCounter:
    """A listener that counts received bytes."""

    def __init__(self, address: Address) -> None:
        self._server = socket.create_server(address, backlog=1024)
        self._server.setblocking(False)
        self._connections: list[socket.socket] = []

    @property
    def address(self) -> Address:
        return address_of(self._server)

    def new_bytes(self) -> int:
        """Return the number of bytes received since the last call."""
        with contextlib.suppress(BlockingIOError):
            while True:
                self._connections.append(self._server.accept()[0])
        return sum(map(self._drain, self._connections))

    def wait_for(self, count: int) -> None:
        """Wait for this many new bytes, however slowly they arrive."""
        while count > 0:
            count -= wait_until(self.new_bytes, "more bytes arrive")

    def _drain(self, connection: socket.socket) -> int:
        count = 0
        with contextlib.suppress(BlockingIOError, ConnectionResetError):
            while data := connection.recv(65536, socket.MSG_DONTWAIT):
                count += len(data)
        return count

    def close(self) -> None:
        for each in (self._server, *self._connections):
            each.close()


@pytest.fixture
def proxied(toxiproxy: Path, tmp_path: Path, ports: Ports) -> Iterator[tuple[ToxiproxyNetwork, dict[str, Route]]]:
    """Proxy the links between a and b."""
    raft = {node: ports.first_free(BASE) for node in "ab"}
    routes = {link.source: Route(link, ports.first_free(BASE), raft[link.target]) for link in (AB, BA)}
    servers = servers_by_source(toxiproxy, routes.values(), lambda: ports.first_free(BASE), tmp_path / "toxiproxy.log")
    with contextlib.closing(ToxiproxyNetwork(servers, lambda _: None)) as network:
        for server in servers.values():
            server.start()
        yield network, routes


AB, BA = Link("a", "b"), Link("b", "a")
ROUNDS = 4


@pytest.mark.parametrize("mode", [Mode.REFUSE, Mode.HOLD])
def test_one_way_cut_blocks_only_its_direction(
    proxied: tuple[ToxiproxyNetwork, dict[str, Route]], launcher: Launcher, mode: Mode
) -> None:
    """A blackhole also drops the acknowledgements of the other direction, which then stalls."""
    network, routes = proxied
    with contextlib.ExitStack() as exits:
        received, sent = {}, {}
        for source, route in routes.items():
            received[source] = exits.enter_context(contextlib.closing(ByteCounter(route.upstream)))
            sent[source] = exits.enter_context(contextlib.closing(ByteCounter(Address(LOCAL, 0))))
            launcher.start(
                SyscallInterceptor({route.upstream: route.listen}), SENDS, *route.upstream, sent[source].address.port
            )
        for _ in range(ROUNDS):
            wait_until(received["a"].new_bytes, "a is heard")
            network.faults.add([AB], LinkState(cut=mode))
            sent["a"].new_bytes()
            # On a busy machine, Toxiproxy may still forward earlier bytes after it has confirmed the cut.
            sent["a"].wait_for(20)
            received["a"].new_bytes()
            sent["a"].wait_for(20)
            wait_until(received["b"].new_bytes, "b is heard")
            assert received["a"].new_bytes() == 0
            network.faults.remove([AB], LinkState(cut=mode))


# fsync

WRITES = "file = os.open(sys.argv[1], os.O_CREAT | os.O_WRONLY)\nos.write(file, b'x')\n"
SYNC_CALLS = {
    "fsync": "os.fsync(file)",
    "fdatasync": "os.fdatasync(file)",
    "msync": "import mmap; os.truncate(file, 4096); mmap.mmap(os.open(sys.argv[1], os.O_RDWR), 4096).flush()",
}
TWICE = """
for _ in range(2):
    try:
        os.fsync(file)
        print("saved")
    except OSError as error:
        print(errno.errorcode[error.errno])"""


@pytest.mark.parametrize("call", SYNC_CALLS)
def test_fsync_is_delayed_by_the_configured_latency(launcher: Launcher, tmp_path: Path, call: str) -> None:
    interceptor = SyscallInterceptor({})
    interceptor.disk.extra_s = 0.2
    timed = f"began_s = time.monotonic()\n{SYNC_CALLS[call]}\nprint(time.monotonic() - began_s)"
    (took_s,) = launcher.run(interceptor, WRITES + timed, tmp_path / "file")
    assert float(took_s) >= 0.2


def test_fsync_fails_once(launcher: Launcher, tmp_path: Path) -> None:
    interceptor = SyscallInterceptor({})
    interceptor.disk.fails_next = True
    assert launcher.run(interceptor, WRITES + TWICE, tmp_path / "file") == ["EIO", "saved"]


def test_hanging_fsync_blocks_only_its_thread(launcher: Launcher, link: socket.socket, tmp_path: Path) -> None:
    interceptor = SyscallInterceptor({Address(LOCAL, 1): address_of(link)})
    interceptor.disk.extra_s = FOREVER_S
    program = "threading.Thread(target=os.fsync, args=[file]).start()\nsocket.create_connection(('127.0.0.1', 1))"
    launcher.start(interceptor, WRITES + program, tmp_path / "file")
    link.accept()[0].close()


def test_slow_fsync_completes_despite_signals(launcher: Launcher, tmp_path: Path) -> None:
    interceptor = SyscallInterceptor({})
    interceptor.disk.extra_s = 0.3
    program = """
signal.signal(signal.SIGALRM, lambda *_: None)
signal.setitimer(signal.ITIMER_REAL, 0.02, 0.02)
os.fsync(file)
signal.setitimer(signal.ITIMER_REAL, 0)
print("saved")"""
    assert launcher.run(interceptor, WRITES + program, tmp_path / "file") == ["saved"]


def test_program_paused_during_fsync_resumes(launcher: Launcher, tmp_path: Path) -> None:
    interceptor = SyscallInterceptor({})
    interceptor.disk.extra_s = 0.3
    process = launcher.start(interceptor, WRITES + "print('begins', flush=True)\nos.fsync(file)", tmp_path / "file")
    launcher.wait_for_line("begins")
    process.pause()
    process.resume()
    process.join(20)
    assert process.exit_code == 0


AIO = """
import ctypes, struct
libc, context, data = ctypes.CDLL(None), ctypes.c_ulong(), ctypes.create_string_buffer(b"kept")
setup, submit, wait = (206, 209, 208) if os.uname().machine == "x86_64" else (0, 2, 4)
assert libc.syscall(setup, 1, ctypes.byref(context)) == 0
def aio(operation, flags, *where):
    fields = struct.pack("=12xIH2xI3Q16x", flags, operation, log, *where)
    request, event = ctypes.create_string_buffer(fields), (ctypes.c_long * 4)()
    assert libc.syscall(submit, context, 1, ctypes.byref(ctypes.pointer(request))) == 1
    assert libc.syscall(wait, context, 1, 1, event, None) == 1
    assert request[:64] == fields
    if event[2] < 0:
        raise OSError(-event[2], "in the completion")
"""
SYNCED_MIDWAY = "log = os.open(path, os.O_CREAT | os.O_RDWR); os.write(log, b'old'); os.fsync(log)\n"
DURABLE = {
    "O_SYNC": "os.write(os.open(path, os.O_CREAT | os.O_WRONLY | os.O_SYNC), b'kept')",
    "O_DSYNC after a write without": SYNCED_MIDWAY
    + "os.write(os.open(path, os.O_APPEND | os.O_RDWR | os.O_DSYNC), b'kept')",
    "closed and renamed": """
log = os.open("log.tmp", os.O_CREAT | os.O_WRONLY | os.O_SYNC)
os.write(log, b"kept")
os.close(log)
os.rename("log.tmp", path)""",
    "linked to another name": """
log = os.open("log.tmp", os.O_CREAT | os.O_WRONLY | os.O_SYNC)
os.write(log, b"kept")
os.link("log.tmp", path)
os.unlink("log.tmp")""",
    "beneath an open folder": """
log = os.open("log", os.O_CREAT | os.O_WRONLY | os.O_SYNC, dir_fd=os.open(".", os.O_RDONLY))
os.write(log, b"kept")""",
    "openat2": """
import ctypes, struct
how = struct.pack("=3Q", os.O_CREAT | os.O_WRONLY | os.O_DSYNC, 0o600, 0)
os.write(ctypes.CDLL(None).syscall(437, -100, b"log", how, len(how)), b"kept")""",
    "by a program that it starts": """
code = "import os; os.write(os.open('log', os.O_CREAT | os.O_WRONLY | os.O_SYNC), b'kept')"
subprocess.run([sys.executable, "-Sc", code], check=True)""",
    "pwritev2": SYNCED_MIDWAY + "pwritev2(log, b'kept', 3, RWF_DSYNC)",
    "msync": SYNCED_MIDWAY
    + """
import mmap
os.truncate(log, 4096)
mapped = mmap.mmap(log, 4096)
mapped[3:7] = b"kept"
mapped.flush()""",
    "sync": SYNCED_MIDWAY + "os.write(log, b'kept'); os.sync()",
    "syncfs": SYNCED_MIDWAY + "import ctypes; os.write(log, b'kept'); ctypes.CDLL(None).syncfs(log)",
    "msync of a file that has another name": SYNCED_MIDWAY
    + """
import mmap
os.link(path, "other")
os.truncate(log, 4096)
mapped = mmap.mmap(os.open("other", os.O_RDWR), 4096)
os.unlink("other")
mapped[3:7] = b"kept"
mapped.flush()""",
    "AIO fsync": SYNCED_MIDWAY + AIO + "os.write(log, b'kept'); aio(2, 0, 0, 0, 0)",
    "AIO write": SYNCED_MIDWAY + AIO + "aio(1, RWF_DSYNC, ctypes.addressof(data), 4, 3)",
    "cp and fsync": "open('../old', 'w').write('kept'); os.system('cp ../old log'); os.fsync(os.open(path, 0))",
    "moved in from elsewhere": "open('../old', 'w').write('kept'); os.rename('../old', path)",
    "O_TMPFILE": """
log = os.open(".", os.O_TMPFILE | os.O_WRONLY)
os.write(log, b"kept")
os.fsync(log)
for name in "abcd":
    os.fsync(os.open(name, os.O_CREAT))
os.link(f"/proc/self/fd/{log}", path, src_dir_fd=log)
os.fsync(os.open(".", os.O_RDONLY))""",
}
"""Ways to persist data without fsync or fdatasync."""
UNFOLLOWED = {
    "O_DIRECT": """
import mmap
block = mmap.mmap(-1, 4096)
block.write(b"kept")
os.write(os.open(path, os.O_CREAT | os.O_WRONLY | os.O_DIRECT), block)""",
    "O_DIRECT by fcntl": SYNCED_MIDWAY
    + "import fcntl; os.write(log, b'kept'); fcntl.fcntl(log, fcntl.F_SETFL, os.O_DIRECT)",
    "sync_file_range": SYNCED_MIDWAY
    + """
import ctypes
os.write(log, b"kept")
assert ctypes.CDLL(None).sync_file_range(log, ctypes.c_long(0), ctypes.c_long(0), 7) == 0""",
}
"""Ways to write data that may or may not persist it."""
WRITTEN = "log = os.open(path, os.O_CREAT | os.O_WRONLY); os.write(log, b'lost')\n"
TO_COPY = "open('../old', 'w').write('lost'); old = os.open('../old', os.O_RDONLY)\n"
VOLATILE = {
    "cp": TO_COPY + "os.system('cp ../old log')",
    "copy_file_range": TO_COPY + "copy_file_range(old, os.open(path, os.O_CREAT | os.O_WRONLY), 4)",
    "sendfile": TO_COPY + "os.sendfile(os.open(path, os.O_CREAT | os.O_WRONLY), old, 0, 4)",
    "a refused reflink": WRITTEN + "import ctypes; assert ctypes.CDLL(None).ioctl(log, 0x40049409, log) == -1",
    "reads with O_DIRECT": WRITTEN + "import fcntl; fcntl.fcntl(os.open(path, 0), fcntl.F_SETFL, os.O_DIRECT)",
    "a failed open with O_SYNC": WRITTEN
    + "import ctypes; assert ctypes.CDLL(None).open(b'log', os.O_CREAT | os.O_EXCL | os.O_RDWR | os.O_SYNC, 0) == -1",
    "a failed sync_file_range": WRITTEN
    + "import ctypes; assert ctypes.CDLL(None).sync_file_range(log, ctypes.c_long(-1), ctypes.c_long(0), 7) == -1",
    "written": "os.write(os.open(path, os.O_CREAT | os.O_WRONLY), b'lost')",
    "beside a file with O_SYNC": """
os.write(os.open("other", os.O_CREAT | os.O_WRONLY | os.O_SYNC), b"kept")
os.write(os.open(path, os.O_CREAT | os.O_WRONLY), b"lost")""",
    "after sync": "os.sync(); os.write(os.open(path, os.O_CREAT | os.O_WRONLY), b'lost')",
    "only a hint to write back": """
import ctypes
log = os.open(path, os.O_CREAT | os.O_WRONLY)
os.write(log, b"lost")
assert ctypes.CDLL(None).sync_file_range(log, ctypes.c_long(0), ctypes.c_long(0), 2) == 0""",
}
"""Ways to write data that do not persist it."""
THEN_WAITS = "\nprint('written', flush=True)\ntime.sleep(1000)"


def after_power_loss(launcher: Launcher, data: Path, program: str) -> tuple[bytes, DataLoss]:
    """Run the program, cut the power, and return the content of the file that it wrote as `path`."""
    data.mkdir()
    with contextlib.closing(SyncTracker(data)) as tracker:
        program = f"os.chdir(sys.argv[1]); path = 'log'\n{program}{THEN_WAITS}"
        process = launcher.start(SyscallInterceptor({}, tracker), program, data)
        launcher.wait_for_line("written")
        process.kill()
        loss = tracker.lose_power()
    return (data / "log").read_bytes() if (data / "log").exists() else b"", loss


@pytest.mark.parametrize("how", [*DURABLE, *UNFOLLOWED])
def test_data_that_may_be_durable_survives_power_loss(launcher: Launcher, tmp_path: Path, how: str) -> None:
    content, loss = after_power_loss(launcher, tmp_path / "data", (DURABLE | UNFOLLOWED)[how])
    assert b"kept" in content
    assert list(loss.skipped) == (["log"] if how in UNFOLLOWED else [])


@pytest.mark.parametrize("how", VOLATILE)
def test_volatile_writes_are_lost_on_power_loss(launcher: Launcher, tmp_path: Path, how: str) -> None:
    content, loss = after_power_loss(launcher, tmp_path / "data", VOLATILE[how])
    assert content == b""
    assert loss.lost_bytes == {"log": 4}


AIO_WRITE = "aio(1, {}, ctypes.addressof(data), 4, 0)"
WAITING_WRITES = {
    "O_SYNC": (os.O_SYNC, "os.write(log, b'kept')"),
    "O_DSYNC": (os.O_DSYNC, "os.pwritev(log, [b'kept'], 0)"),
    "RWF_DSYNC": (0, "pwritev2(log, b'kept', 0, RWF_DSYNC)"),
    "AIO with O_DSYNC": (os.O_DSYNC, AIO_WRITE.format(0)),
    "AIO with RWF_DSYNC": (0, AIO_WRITE.format("RWF_DSYNC")),
    "AIO fsync": (0, "aio(2, 0, 0, 0, 0)"),
}
"""The flags of a file, and a statement that waits for its disk."""


def write_to_faulty_disk(launcher: Launcher, data: Path, file: Path, flags: int, write: str) -> tuple[list[str], int]:
    """Write three times to a slow disk that fails once. Return the results, and the number of delayed writes."""
    program = f"log = os.open(sys.argv[1], os.O_CREAT | os.O_EXCL | os.O_WRONLY | {flags})"
    program += AIO + TWICE.replace("os.fsync(file)", write).replace("range(2)", "range(3)")
    with contextlib.closing(SyncTracker(data)) as tracker:
        interceptor = SyscallInterceptor({}, tracker)
        interceptor.disk.fails_next = True
        interceptor.disk.extra_s = 0.001
        return launcher.run(interceptor, program, file), interceptor.disk.hits["slow"]


@pytest.mark.parametrize("how", WAITING_WRITES)
def test_a_write_that_waits_for_the_disk_fails_once_and_is_slow(launcher: Launcher, tmp_path: Path, how: str) -> None:
    outcome = write_to_faulty_disk(launcher, tmp_path, tmp_path / "log", *WAITING_WRITES[how])
    assert outcome == (["EIO", "saved", "saved"], 2)


@pytest.mark.parametrize("how", ["O_SYNC", "RWF_DSYNC", "AIO with O_DSYNC"])
def test_a_faulty_disk_spares_writes_outside_the_data_folder(launcher: Launcher, tmp_path: Path, how: str) -> None:
    outcome = write_to_faulty_disk(launcher, tmp_path / "data", tmp_path / "log", *WAITING_WRITES[how])
    assert outcome == (["saved"] * 3, 0)


@pytest.mark.parametrize("write", ["os.write(os.dup2(log, 1000), b'kept')", AIO_WRITE.format(0)])
def test_a_faulty_disk_spares_buffered_writes(launcher: Launcher, tmp_path: Path, write: str) -> None:
    assert write_to_faulty_disk(launcher, tmp_path, tmp_path / "log", 0, write) == (["saved"] * 3, 0)


def test_a_request_that_must_not_block_completes_with_eagain_on_a_slow_disk(launcher: Launcher, tmp_path: Path) -> None:
    outcome = write_to_faulty_disk(launcher, tmp_path, tmp_path / "log", os.O_DSYNC, AIO_WRITE.format("RWF_NOWAIT"))
    assert outcome == (["EIO", "EAGAIN", "EAGAIN"], 0)
    assert (tmp_path / "log").read_bytes() == b""


def test_a_slow_disk_delays_creations_and_renames_but_counts_no_hit(launcher: Launcher, tmp_path: Path) -> None:
    program = """
os.chdir(sys.argv[1])
began_s = time.monotonic()
os.open("new", os.O_CREAT)
os.rename("new", "log")
print(time.monotonic() - began_s)"""
    with contextlib.closing(SyncTracker(tmp_path)) as tracker:
        interceptor = SyscallInterceptor({}, tracker)
        interceptor.disk.extra_s = 0.1
        (took_s,) = launcher.run(interceptor, program, tmp_path)
    assert float(took_s) >= 0.2
    assert not interceptor.disk.hits


@pytest.mark.parametrize("limit", [100, 1024])
def test_a_synchronous_file_opens_as_usual_or_is_reported(launcher: Launcher, tmp_path: Path, limit: int) -> None:
    program = f"""
import resource
resource.setrlimit(resource.RLIMIT_NOFILE, ({limit}, {limit}))
os.umask(0o077)
log = os.open(sys.argv[1], os.O_CREAT | os.O_EXCL | os.O_WRONLY | os.O_SYNC, 0o666)
print(oct(os.fstat(log).st_mode), os.get_inheritable(log))"""
    with contextlib.closing(SyncTracker(tmp_path)) as tracker:
        assert launcher.run(SyscallInterceptor({}, tracker), program, tmp_path / "log") == ["0o100600 False"]
    assert ("writes are not delayed or failed" in tracker.untracked.values()) == (limit == 100)


def test_a_synchronous_file_gets_only_the_umask_of_the_program(launcher: Launcher, tmp_path: Path) -> None:
    program = """
os.umask(0)
for mode in 0o666, 0o600:
    print(oct(os.fstat(os.open(sys.argv[1], os.O_CREAT | os.O_WRONLY | os.O_SYNC, mode)).st_mode))"""
    with contextlib.closing(SyncTracker(tmp_path)) as tracker:
        assert launcher.run(SyscallInterceptor({}, tracker), program, tmp_path / "log") == ["0o100666"] * 2


def test_a_synchronous_open_that_lacks_a_descriptor_creates_no_file(launcher: Launcher, tmp_path: Path) -> None:
    """Regression: the file was left behind, so the retry failed with EEXIST."""
    program = """
import resource
for limit in 3, 1024:
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, 1024))
    try:
        os.open(sys.argv[1], os.O_CREAT | os.O_EXCL | os.O_WRONLY | os.O_SYNC)
        print("opened")
    except OSError as error:
        print(errno.errorcode[error.errno])"""
    with contextlib.closing(SyncTracker(tmp_path)) as tracker:
        assert launcher.run(SyscallInterceptor({}, tracker), program, tmp_path / "log") == ["EMFILE", "opened"]


def test_a_synchronous_open_is_not_repeated_if_the_file_system_refuses_o_direct(
    launcher: Launcher, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: such an open creates the file before it fails, so the program got EEXIST."""
    real_open = os.open

    def open_as_on_ramfs(path: Any, flags: int, *arguments: Any, **named: Any) -> int:
        if flags & os.O_DIRECT:
            Path(path).touch()
            raise OSError(errno.EINVAL, os.strerror(errno.EINVAL))
        return real_open(path, flags, *arguments, **named)

    monkeypatch.setattr(os, "open", open_as_on_ramfs)
    program = """
try:
    os.open(sys.argv[1], os.O_CREAT | os.O_EXCL | os.O_WRONLY | os.O_DSYNC | os.O_DIRECT)
except OSError as error:
    print(errno.errorcode[error.errno])"""
    with contextlib.closing(SyncTracker(tmp_path)) as tracker:
        assert launcher.run(SyscallInterceptor({}, tracker), program, tmp_path / "log") == ["EINVAL"]


@pytest.mark.parametrize(
    ("statement", "is_reported"),
    [
        ("import ctypes; ctypes.CDLL(None).dup(log)", True),
        ("os.dup(log)", True),
        ("os.dup2(log, 50)", True),
        ("os.dup2(log, 50, inheritable=False)", True),
        ("os.dup(os.dup2(1, 1000))", False),
        ("import fcntl; fcntl.lockf(log, fcntl.LOCK_EX)", False),
    ],
)
def test_a_duplicate_of_a_synchronous_descriptor_is_reported(
    launcher: Launcher, tmp_path: Path, statement: str, is_reported: bool
) -> None:
    program = f"log = os.open(sys.argv[1], os.O_CREAT | os.O_WRONLY | os.O_SYNC)\n{statement}"
    with contextlib.closing(SyncTracker(tmp_path)) as tracker:
        launcher.run(SyscallInterceptor({}, tracker), program, tmp_path / "log")
    assert ("a duplicated O_SYNC descriptor" in tracker.untracked) == is_reported


def test_io_uring_is_denied_and_reported(launcher: Launcher, tmp_path: Path) -> None:
    program = """
import ctypes
libc = ctypes.CDLL(None, use_errno=True)
assert libc.syscall(425, 1, None) == -1
print(errno.errorcode[ctypes.get_errno()])"""
    with contextlib.closing(SyncTracker(tmp_path / "data")) as tracker:
        assert launcher.run(SyscallInterceptor({}, tracker), program) == ["EPERM"]
    assert list(tracker.untracked) == ["io_uring"]


def test_a_power_loss_undoes_symbolic_links_in_order_with_their_targets(launcher: Launcher, tmp_path: Path) -> None:
    program = """
for name in "old", "new":
    open(name, "w").write(name)
    os.fsync(os.open(name, os.O_RDONLY))
os.symlink("old", path)
os.fsync(os.open(".", os.O_RDONLY))
os.symlink("new", "next")
os.rename("next", path)
os.unlink("old")"""
    assert after_power_loss(launcher, tmp_path / "data", program)[0] == b"old"
    assert sorted(path.name for path in (tmp_path / "data").iterdir()) == ["log", "new", "old"]


# Cleanup


def test_children_are_paused_and_killed_with_the_program(launcher: Launcher) -> None:
    program = "print(subprocess.Popen(['sleep', '1000']).pid, flush=True); time.sleep(1000)"
    process = launcher.start(SyscallInterceptor({}), program)
    child = psutil.Process(int(wait_until(launcher.output, "it has started another")[0]))
    process.pause()
    wait_until(lambda: child.status() == psutil.STATUS_STOPPED, "the other is paused")
    process.kill()
    wait_until(lambda: has_exited(child.pid), "the other is dead")


def test_orphaned_children_are_killed(launcher: Launcher) -> None:
    process = launcher.start(SyscallInterceptor({}), "print(subprocess.Popen(['sleep', '1000']).pid, flush=True)")
    process.join(20)
    assert process.exit_code == 0
    child = int(launcher.output()[0])
    wait_until(lambda: has_exited(child), "it is dead")


BUSY = (
    PARSE_ADDRESS
    + """
def save():
    file = os.open(sys.argv[3], os.O_CREAT | os.O_WRONLY)
    while True:
        try:
            os.fsync(file)
        except OSError:
            pass

for _ in range(2):
    threading.Thread(target=save).start()
while True:
    with socket.socket() as s:
        s.connect_ex((host, port))"""
)


def test_random_faults_leak_no_resources(launcher: Launcher, link: socket.socket, tmp_path: Path) -> None:
    rng, peer = random.Random(7), Address(LOCAL, 1)
    before = count_resources()
    for turn in range(30):
        interceptor = SyscallInterceptor({peer: address_of(link)})
        process = launcher.start(interceptor, BUSY, *peer, tmp_path / "file")
        if turn % 3:
            link.accept()[0].close()
        for _ in range(rng.randrange(4)):
            interceptor.disk.extra_s = rng.choice((0.0, 0.001, FOREVER_S))
            interceptor.disk.fails_next = rng.random() < 0.5
            process.pause()
            if rng.random() < 0.5:
                process.resume()
        # A process object keeps two file descriptors open.
        del process
        launcher.end()
    assert count_resources() == before


@pytest.mark.parametrize("remaining_s", [0.0, 0.05])
def test_a_heal_releases_a_waiting_fsync(launcher: Launcher, tmp_path: Path, remaining_s: float) -> None:
    interceptor = SyscallInterceptor({})
    interceptor.disk.extra_s = FOREVER_S
    launcher.start(interceptor, WRITES + "os.fsync(file)\nprint('saved', flush=True)", tmp_path / "file")
    wait_until(lambda: interceptor.disk.hits["slow"], "the fsync waits")
    interceptor.disk.extra_s = remaining_s
    launcher.wait_for_line("saved")
