"""What a door does to programs that know nothing of it."""

from __future__ import annotations

import contextlib
import errno
import os
import random
import signal
import socket
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psutil
import pytest

from bench.live.ports import Ports
from bench.live.waiting import wait_until
from faults.links import Address, Link, Mode, Route
from faults.network import ToxiproxyNetwork
from faults.processes import ManagedProcess, launch_program
from faults.syscalls import SyscallInterceptor
from faults.toxiproxy import ToxiproxyServer
from tests.integration.live import open_things

pytestmark = pytest.mark.usefixtures("interceptor")

LOCAL = "127.0.0.1"
BASE = 22000
FOREVER_S = 3600.0


class Stock:
    """Starts programs of Python that are told nothing of a door."""

    def __init__(self, folder: Path) -> None:
        self._output = folder / "said"
        self._started: list[ManagedProcess] = []

    def start(self, door: SyscallInterceptor, program: str, *arguments: object) -> ManagedProcess:
        argv = [sys.executable, "-c", IMPORTS + program, *map(str, arguments)]
        self._started.append(launch_program(argv, env={}, output=self._output, name="stock", door=door))
        return self._started[-1]

    def said(self) -> list[str]:
        return self._output.read_text().splitlines() if self._output.exists() else []

    def says(self, word: str) -> None:
        wait_until(lambda: word in self.said(), f"{word} is said", seen=lambda: str(self.said()))

    def run(self, door: SyscallInterceptor, program: str, *arguments: object) -> list[str]:
        """What it says by its end, which is a good one."""
        process = self.start(door, program, *arguments)
        process.join(20)
        assert process.exit_code == 0, self.said()
        return self.said()

    def end(self) -> None:
        while self._started:
            self._started.pop().kill()


IMPORTS = "import errno, os, select, signal, socket, subprocess, sys, threading, time\n"


@pytest.fixture
def stock(tmp_path: Path) -> Iterator[Stock]:
    found = Stock(tmp_path)
    yield found
    found.end()


@pytest.fixture
def link() -> Iterator[socket.socket]:
    with socket.create_server((LOCAL, 0)) as found:
        found.settimeout(10)
        yield found


@pytest.fixture
def peer() -> Iterator[socket.socket]:
    """Where a peer listens whom nobody may reach past the link."""
    with socket.create_server((LOCAL, 0)) as found:
        found.settimeout(10)
        yield found


def at(server: socket.socket) -> Address:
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
subprocess.run([sys.executable, "-c", code], check=True)""",
}
TO = "host, port = sys.argv[1], int(sys.argv[2])\n"


def heard(server: socket.socket) -> bytes:
    connection, _ = server.accept()
    with connection:
        return connection.recv(5, socket.MSG_WAITALL)


@pytest.mark.parametrize("how", CONNECTS)
def test_a_program_that_connects_to_a_peer_is_on_the_link(
    stock: Stock, link: socket.socket, peer: socket.socket, how: str
) -> None:
    stock.run(SyscallInterceptor({at(peer): at(link)}), TO + CONNECTS[how], *at(peer))
    assert heard(link) == b"hello"


def test_a_program_that_connects_elsewhere_gets_there(stock: Stock, link: socket.socket, peer: socket.socket) -> None:
    stock.run(SyscallInterceptor({Address(LOCAL, 1): at(link)}), TO + CONNECTS["blocking"], *at(peer))
    assert heard(peer) == b"hello"


def test_a_caller_that_ends_meanwhile_takes_no_other_with_it(
    stock: Stock, link: socket.socket, peer: socket.socket, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Seen in stories that kill nodes: the door had closed for all that was behind it."""
    opened, ending = os.open, ["the first"]

    def open_or_not(path: Any, *arguments: Any, **named: Any) -> int:
        if str(path).endswith("/mem") and ending:
            ending.pop()
            raise ProcessLookupError(errno.ESRCH, os.strerror(errno.ESRCH), path)
        return opened(path, *arguments, **named)

    monkeypatch.setattr(os, "open", open_or_not)
    stock.run(SyscallInterceptor({at(peer): at(link)}), f"{TO}for _ in range(2): {CONNECTS['blocking']}", *at(peer))
    assert not ending
    assert heard(link) == b"hello"


def test_a_call_with_an_address_that_is_none_fails_as_ever(stock: Stock, link: socket.socket) -> None:
    program = """
import ctypes
libc, s = ctypes.CDLL(None, use_errno=True), socket.socket()
assert libc.connect(s.fileno(), ctypes.c_void_p(8), 16) == -1
print(errno.errorcode[ctypes.get_errno()])"""
    assert stock.run(SyscallInterceptor({Address(LOCAL, 1): at(link)}), program) == ["EFAULT"]


# Cuts

SENDS = (
    TO
    + """
control, peer = socket.create_connection((host, int(sys.argv[3]))), None
while True:
    try:
        peer = peer or socket.create_connection((host, port))
        peer.sendall(b"x")
    except OSError:
        peer = None
    control.sendall(b"x")"""
)
"""For each byte to a peer, and for each that could not be sent, there is one on a way that nobody cuts."""


class Heard:
    """What comes to an address."""

    def __init__(self, address: Address) -> None:
        self._server = socket.create_server(address, backlog=1024)
        self._server.setblocking(False)
        self._connections: list[socket.socket] = []

    @property
    def address(self) -> Address:
        return at(self._server)

    def more(self) -> int:
        """How many bytes there are by now that were not there before."""
        with contextlib.suppress(BlockingIOError):
            while True:
                self._connections.append(self._server.accept()[0])
        return sum(map(self._taken, self._connections))

    def _taken(self, connection: socket.socket) -> int:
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
    """The links between a and b."""
    raft = {node: ports.first_free(BASE) for node in "ab"}
    routes = {link.source: Route(link, ports.first_free(BASE), raft[link.target]) for link in (AB, BA)}
    server = ToxiproxyServer(toxiproxy, ports.first_free(BASE), list(routes.values()), tmp_path / "toxiproxy.log")
    server.start()
    yield ToxiproxyNetwork(server, list(routes.values()), lambda _: None, lambda links: dict.fromkeys(links, 0)), routes
    server.stop()


AB, BA = Link("a", "b"), Link("b", "a")
ROUNDS = 10


@pytest.mark.parametrize("mode", Mode)
def test_once_a_link_is_cut_one_way_no_byte_gets_through_and_the_other_way_is_open(
    proxied: tuple[ToxiproxyNetwork, dict[str, Route]], stock: Stock, mode: Mode
) -> None:
    network, routes = proxied
    with contextlib.ExitStack() as exits:
        heard, sent = {}, {}
        for source, route in routes.items():
            heard[source] = exits.enter_context(contextlib.closing(Heard(route.upstream)))
            sent[source] = exits.enter_context(contextlib.closing(Heard(Address(LOCAL, 0))))
            stock.start(
                SyscallInterceptor({route.upstream: route.listen}), SENDS, *route.upstream, sent[source].address.port
            )
        for _ in range(ROUNDS):
            wait_until(heard["a"].more, "a is heard")
            network.cut([AB], mode)
            sent["a"].more()
            # What had passed the cut is written by another thread of Toxiproxy, on a busy machine after its answer.
            wait_until(lambda: sent["a"].more() > 20, "a has sent more")
            heard["a"].more()
            wait_until(lambda: sent["a"].more() > 20, "a has sent more once again")
            wait_until(heard["b"].more, "b is heard")
            assert heard["a"].more() == 0
            network.heal()


# Saves

SAVES = "file = os.open(sys.argv[1], os.O_CREAT | os.O_WRONLY)\nos.write(file, b'x')\n"
EACH_SAVE = {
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


@pytest.mark.parametrize("save", EACH_SAVE)
def test_a_save_takes_as_much_longer_as_is_said(stock: Stock, tmp_path: Path, save: str) -> None:
    door = SyscallInterceptor({})
    door.extra_s = 0.2
    timed = f"began_s = time.monotonic()\n{EACH_SAVE[save]}\nprint(time.monotonic() - began_s)"
    (took_s,) = stock.run(door, SAVES + timed, tmp_path / "file")
    assert float(took_s) >= 0.2


def test_a_save_fails_once(stock: Stock, tmp_path: Path) -> None:
    door = SyscallInterceptor({})
    door.fails_next = True
    assert stock.run(door, SAVES + TWICE, tmp_path / "file") == ["EIO", "saved"]


def test_a_program_is_killed_in_a_save_with_all_written_and_nothing_said(stock: Stock, tmp_path: Path) -> None:
    door = SyscallInterceptor({})
    door.kill_during_next_fsync(lambda: os.kill(process.pid, signal.SIGKILL))
    process = stock.start(door, SAVES + TWICE, tmp_path / "file")
    process.join(20)
    assert (process.exit_code, stock.said()) == (-signal.SIGKILL, [])
    assert (tmp_path / "file").read_bytes() == b"x"


def test_a_save_that_hangs_keeps_only_its_own_thread(stock: Stock, link: socket.socket, tmp_path: Path) -> None:
    door = SyscallInterceptor({Address(LOCAL, 1): at(link)})
    door.extra_s = FOREVER_S
    program = "threading.Thread(target=os.fsync, args=[file]).start()\nsocket.create_connection(('127.0.0.1', 1))"
    stock.start(door, SAVES + program, tmp_path / "file")
    link.accept()[0].close()


def test_a_slow_save_comes_to_an_end_however_many_signals_its_program_gets(stock: Stock, tmp_path: Path) -> None:
    door = SyscallInterceptor({})
    door.extra_s = 0.3
    program = """
signal.signal(signal.SIGALRM, lambda *_: None)
signal.setitimer(signal.ITIMER_REAL, 0.02, 0.02)
os.fsync(file)
signal.setitimer(signal.ITIMER_REAL, 0)
print("saved")"""
    assert stock.run(door, SAVES + program, tmp_path / "file") == ["saved"]


def test_a_program_is_paused_in_a_save_and_goes_on(stock: Stock, tmp_path: Path) -> None:
    door = SyscallInterceptor({})
    door.extra_s = 0.3
    process = stock.start(door, SAVES + "print('begins', flush=True)\nos.fsync(file)", tmp_path / "file")
    stock.says("begins")
    process.pause()
    process.resume()
    process.join(20)
    assert process.exit_code == 0


APPENDS = """
file = os.open(sys.argv[1], os.O_CREAT | os.O_WRONLY)
for turn in range(3):
    os.pwrite(file, b"synced", turn * 6)
    os.fdatasync(file)
os.pwrite(file, b"acknowledged", 18)
print("all is written", flush=True)
time.sleep(1000)"""


def test_what_a_program_has_synced_outlasts_a_loss_of_power_and_what_it_has_only_written_does_not(
    stock: Stock, tmp_path: Path
) -> None:
    data, door = tmp_path / "data", SyscallInterceptor({})
    data.mkdir()
    process = stock.start(door, APPENDS, data / "log")
    stock.says("all is written")
    process.kill()
    assert door.synced.discard_unsynced(data).bytes_of == {data / "log": 12}
    assert (data / "log").read_bytes() == b"synced" * 3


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
subprocess.run([sys.executable, "-c", code], check=True)""",
    "pwritev2": SYNCED_MIDWAY + "os.pwritev(log, [b'kept'], 3, os.RWF_DSYNC)",
    "msync": SYNCED_MIDWAY
    + """
import mmap
os.truncate(log, 4096)
mapped = mmap.mmap(log, 4096)
mapped[3:7] = b"kept"
mapped.flush()""",
    "sync": SYNCED_MIDWAY + "os.write(log, b'kept'); os.sync()",
}
"""Ways to have something on the disk without fsync or fdatasync."""
VOLATILE = {
    "written": "os.write(os.open(path, os.O_CREAT | os.O_WRONLY), b'lost')",
    "beside a file with O_SYNC": """
os.write(os.open("other", os.O_CREAT | os.O_WRONLY | os.O_SYNC), b"kept")
os.write(os.open(path, os.O_CREAT | os.O_WRONLY), b"lost")""",
    "after sync": "os.sync(); os.write(os.open(path, os.O_CREAT | os.O_WRONLY), b'lost')",
    "sync_file_range": """
import ctypes
log = os.open(path, os.O_CREAT | os.O_WRONLY)
os.write(log, b"lost")
assert ctypes.CDLL(None).sync_file_range(log, ctypes.c_long(0), ctypes.c_long(0), 7) == 0""",
}
"""Ways that promise nothing."""
THEN_WAITS = "\nprint('written', flush=True)\ntime.sleep(1000)"


def after_a_loss_of_power(stock: Stock, data: Path, program: str) -> bytes:
    """What is left of the file that this program writes as `path`."""
    data.mkdir()
    door = SyscallInterceptor({}, data)
    process = stock.start(door, f"os.chdir(sys.argv[1]); path = 'log'\n{program}{THEN_WAITS}", data)
    stock.says("written")
    process.kill()
    door.synced.discard_unsynced(data)
    return (data / "log").read_bytes()


@pytest.mark.parametrize("how", DURABLE)
def test_what_is_durable_without_fsync_outlasts_a_loss_of_power(stock: Stock, tmp_path: Path, how: str) -> None:
    assert b"kept" in after_a_loss_of_power(stock, tmp_path / "data", DURABLE[how])


@pytest.mark.parametrize("how", VOLATILE)
def test_what_only_looks_synced_is_lost_with_the_power(stock: Stock, tmp_path: Path, how: str) -> None:
    assert after_a_loss_of_power(stock, tmp_path / "data", VOLATILE[how]) == b""


def test_a_program_is_told_that_there_is_no_io_uring(stock: Stock) -> None:
    program = """
import ctypes
libc = ctypes.CDLL(None, use_errno=True)
assert libc.syscall(425, 1, None) == -1
print(errno.errorcode[ctypes.get_errno()])"""
    assert stock.run(SyscallInterceptor({}), program) == ["EPERM"]


# What is left


def test_what_a_program_has_started_is_paused_and_killed_with_it(stock: Stock) -> None:
    program = "print(subprocess.Popen(['sleep', '1000']).pid, flush=True); time.sleep(1000)"
    process = stock.start(SyscallInterceptor({}), program)
    sleeps = psutil.Process(int(wait_until(stock.said, "it has started another")[0]))
    process.pause()
    wait_until(lambda: sleeps.status() == psutil.STATUS_STOPPED, "the other is paused")
    process.kill()
    wait_until(lambda: not sleeps.is_running() or sleeps.status() == psutil.STATUS_ZOMBIE, "the other is dead")


def test_what_a_program_has_left_behind_is_killed(stock: Stock) -> None:
    process = stock.start(SyscallInterceptor({}), "print(subprocess.Popen(['sleep', '1000']).pid, flush=True)")
    process.join(20)
    assert process.exit_code == 0
    sleeps = int(stock.said()[0])
    wait_until(lambda: not psutil.pid_exists(sleeps) or psutil.Process(sleeps).status() == "zombie", "it is dead")


BUSY = (
    TO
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


def test_whatever_is_done_to_a_program_at_whatever_time_nothing_is_left(
    stock: Stock, link: socket.socket, tmp_path: Path
) -> None:
    rng, peer = random.Random(7), Address(LOCAL, 1)
    before = open_things()
    for turn in range(30):
        door = SyscallInterceptor({peer: at(link)})
        process = stock.start(door, BUSY, *peer, tmp_path / "file")
        if turn % 3:
            link.accept()[0].close()
        for _ in range(rng.randrange(4)):
            door.extra_s = rng.choice((0.0, 0.001, FOREVER_S))
            door.fails_next = rng.random() < 0.5
            process.pause()
            if rng.random() < 0.5:
                process.resume()
        # Whoever remembers a process keeps two descriptors of it.
        del process
        stock.end()
    assert open_things() == before
