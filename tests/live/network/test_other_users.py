"""The refusal of other users' connections by nodes, proxies, relays and Dask's dashboard."""

import contextlib
import os
import signal
import socket
import sys
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import psutil
import pytest

from bench.backends.live.ports import Ports
from bench.backends.live.waiting import wait_until
from bench.search.dask_cluster import dask_workers
from bench.systems.config.definition import load
from bench.systems.protocol import NodePlan
from bench.systems.spec import SystemSpec
from faults.host import host
from faults.links import LOCALHOST, Address, Link, Route
from faults.network import peers
from faults.network.child_sockets import can_guard_accepts, why_no_packet_drops
from faults.network.relay import TcpServer
from faults.network.toxiproxy import ToxiproxyServer
from faults.processes.managed import launch_program
from faults.processes.syscall_probe import why_unavailable
from faults.syscalls.accepts import AcceptGuard
from faults.syscalls.interceptor import SyscallInterceptor
from faults.syscalls.seccomp import can_stop_after_call

BASE = 21000
TIMEOUT_S = 20
SERVER = """
import select, socket, sys
listener = socket.create_server(("127.0.0.1", int(sys.argv[1])))
listener.setblocking(sys.argv[2] == "blocking")
while True:
    try:
        connection, (_, port) = listener.accept()
    except BlockingIOError:
        select.select([listener], [], [])
    else:
        with connection:
            connection.sendall(b"served" if port == connection.getpeername()[1] else b"wrong address")
"""
REFUSED_CLIENT = """
import select, socket
listener = socket.socket(socket.{family})
listener.bind({address!r})
listener.listen()
listener.setblocking({style!r} != "non-blocking")
client = socket.socket(listener.family)
client.connect(listener.getsockname())
client.sendall(b"refused")
if {client!r} == "gave up":
    client.close()
if {style!r} != "plain":
    select.select([listener], [], [])
connection, peer = listener.accept()
assert connection.getsockopt(socket.SOL_SOCKET, socket.SO_DOMAIN) == listener.family
assert connection.getpeername() == peer
assert connection.recv(100) == b""
"""


@pytest.fixture(autouse=True)
def _needs_guard() -> None:
    if why_no_packet_drops() or why_unavailable() or not can_stop_after_call():
        pytest.skip("this machine cannot refuse other users' connections")
    assert can_guard_accepts()  # Its probe is cached, and must not run in `as_other_user`.


@contextlib.contextmanager
def as_other_user() -> Iterator[None]:
    """During the block, make the checks in this process treat its own connections as another user's."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(peers, "os", SimpleNamespace(geteuid=lambda: -1))
        patch.setattr(peers, "ROOT", -1)
        yield


def response_of(address: Address, request: bytes = b"") -> bytes:
    with socket.create_connection(address, TIMEOUT_S) as client, contextlib.suppress(ConnectionError):
        client.sendall(request)
        return client.recv(100)
    return b""


@pytest.mark.parametrize("mode", ["blocking", "non-blocking"])
def test_a_guarded_program_serves_only_its_owner(mode: str, ports: Ports, tmp_path: Path) -> None:
    address = ports.first_free(BASE)
    argv = [sys.executable, "-c", SERVER, str(address.port), mode]
    interceptor = SyscallInterceptor({}, guard=AcceptGuard())
    program = launch_program(argv, env={}, output=tmp_path / "log", name="server", interceptor=interceptor)
    try:
        wait_until(lambda: host.is_listening(address), "the listener")
        with as_other_user():
            assert response_of(address) == b""
        assert response_of(address) == b"served"
    finally:
        program.kill()


def exit_code_when_guarded(source: str, folder: Path) -> int | None:
    interceptor = SyscallInterceptor({}, guard=AcceptGuard())
    argv = [sys.executable, "-c", source]
    program = launch_program(argv, env={}, output=folder / "log", name="server", interceptor=interceptor)
    try:
        program.join(TIMEOUT_S)
        return program.exit_code
    finally:
        program.kill()


@pytest.mark.parametrize("style", ["polling", "plain", "non-blocking"])
@pytest.mark.parametrize("client", ["gave up", "other user"])
def test_accept_returns_an_empty_connection_for_a_refused_one(style: str, client: str, tmp_path: Path) -> None:
    source = REFUSED_CLIENT.format(family="AF_INET", address=(LOCALHOST, 0), style=style, client=client)
    with as_other_user() if client == "other user" else contextlib.nullcontext():
        assert exit_code_when_guarded(source, tmp_path) == 0


@pytest.mark.parametrize(
    ("family", "address"), [("AF_UNIX", ""), ("AF_INET6", ("::1", 0)), ("AF_INET6", (f"::ffff:{LOCALHOST}", 0))]
)
def test_the_empty_connection_has_the_family_of_the_listener(family: str, address: Any, tmp_path: Path) -> None:
    try:
        with socket.socket(getattr(socket, family)) as probe:
            probe.bind(address)
    except OSError:
        pytest.skip("this machine lacks the address")
    source = REFUSED_CLIENT.format(family=family, address=address, style="polling", client="other user")
    with as_other_user():
        assert exit_code_when_guarded(source, tmp_path) == 0


def test_a_blocking_accept_ends_at_the_timeout_of_its_listener(tmp_path: Path) -> None:
    source = """
import ctypes, errno, socket, struct, sys
listener = socket.create_server(("127.0.0.1", 0))
listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, struct.pack("ll", 0, 50_000))
ctypes.CDLL(None, use_errno=True).accept(listener.fileno(), None, None)
sys.exit(ctypes.get_errno() != errno.EAGAIN)
"""
    assert exit_code_when_guarded(source, tmp_path) == 0


def test_only_a_signal_interrupts_a_blocking_accept(tmp_path: Path) -> None:
    source = """
import ctypes, errno, signal, socket, sys
listener = socket.create_server(("127.0.0.1", 0))
signal.signal(signal.SIGALRM, lambda *_: None)
signal.setitimer(signal.ITIMER_REAL, 0.3)
libc = ctypes.CDLL(None, use_errno=True)
libc.accept(listener.fileno(), None, None)
sys.exit(ctypes.get_errno() != errno.EINTR or signal.getitimer(signal.ITIMER_REAL) != (0, 0))
"""
    assert exit_code_when_guarded(source, tmp_path) == 0


def test_a_process_killed_in_a_blocking_accept_frees_its_port_at_once(tmp_path: Path) -> None:
    source = """
import os, signal, socket, time
listener = socket.create_server(("127.0.0.1", 0))
address = listener.getsockname()
if not (worker := os.fork()):
    listener.accept()
listener.close()
time.sleep(0.3)
os.kill(worker, signal.SIGKILL)
os.waitpid(worker, 0)
socket.create_server(address)
"""
    assert exit_code_when_guarded(source, tmp_path) == 0


def test_a_connection_stays_queued_while_the_program_has_no_free_descriptor(tmp_path: Path) -> None:
    source = """
import contextlib, errno, os, resource, socket
listener = socket.create_server(("127.0.0.1", 0))
listener.setblocking(False)
client = socket.create_connection(listener.getsockname())
resource.setrlimit(resource.RLIMIT_NOFILE, (40, 40))
with contextlib.suppress(OSError):
    while True:
        last = os.dup(1)
try:
    listener.accept()
except OSError as error:
    assert error.errno == errno.EMFILE
os.close(last)
listener.accept()
"""
    assert exit_code_when_guarded(source, tmp_path) == 0


def test_a_client_that_has_closed_its_socket_does_not_pass_for_root() -> None:
    with socket.create_server((LOCALHOST, 0)) as listener, socket.create_connection(listener.getsockname()) as client:
        connection, _ = listener.accept()
        with connection:
            assert peers.is_from_owner(connection)
            client.close()
            assert not peers.is_from_owner(connection)


def test_a_unix_socket_has_an_owner_too() -> None:
    ours, theirs = socket.socketpair()
    with ours, theirs:
        assert peers.is_from_owner(ours)
        with as_other_user():
            assert not peers.is_from_owner(ours)


def test_a_relay_serves_only_its_owner() -> None:
    def serve(client: socket.socket) -> None:
        with client:
            client.sendall(b"served")

    with contextlib.closing(TcpServer(serve, owner_only=True)) as server:
        with as_other_user():
            assert response_of(server.address) == b""
        assert response_of(server.address) == b"served"


@pytest.mark.parametrize(("owner_only", "first"), [(True, b"own"), (False, b"unknown")])
def test_a_guarded_proxy_drops_a_client_of_unknown_user(
    owner_only: bool, first: bytes, toxiproxy: Path, ports: Ports, tmp_path: Path
) -> None:
    with socket.create_server((LOCALHOST, 0)) as node:
        node.settimeout(TIMEOUT_S)
        route = Route(Link("n1", "n2"), ports.first_free(BASE), Address(*node.getsockname()))
        guarded = [route] if owner_only else []
        server = ToxiproxyServer(toxiproxy, ports.first_free(BASE), [route], tmp_path / "log", guarded=guarded)
        try:
            server.start()
            assert server.pid is not None
            os.kill(server.pid, signal.SIGSTOP)
            wait_until(lambda: psutil.Process(server.pid).status() == psutil.STATUS_STOPPED, "the pause")
            with socket.create_connection(route.listen) as closed:
                closed.sendall(b"unknown")
            os.kill(server.pid, signal.SIGCONT)
            with socket.create_connection(route.listen) as own:
                own.sendall(b"own")
                connection, _ = node.accept()
                with connection:
                    assert connection.recv(100) == first
        finally:
            server.stop()


@pytest.mark.parametrize("name", ["postgres", "patroni", "patroni_etcd", "galera", "rabbitmq", "vault", "pysyncobj"])
def test_a_shipped_system_whose_clients_can_run_code_is_guarded(name: str) -> None:
    assert load(SystemSpec.parse(name)).config.owner_only is True


@pytest.mark.parametrize(
    ("system", "role", "guarded"),
    [("redis", "", ["sentinel"]), ("valkey_sentinel", "sentinel", ["client", "sentinel"]), ("etcd", "", [])],
)
def test_a_config_guards_single_ports_or_roles(system: str, role: str, guarded: list[str], tmp_path: Path) -> None:
    at = {"client": Address(LOCALHOST, 1), "sentinel": Address(LOCALHOST, 2)}
    client = at["client"]
    node = NodePlan("n1", client, client, client, client, tmp_path, tmp_path, 0.0, {}, at, role=role)
    definition = SystemSpec.parse(system).definition
    assert [name for name, address in at.items() if definition.is_guarded(node, address)] == guarded


def test_a_local_dask_cluster_serves_only_its_search_and_its_owner() -> None:
    distributed = pytest.importorskip("distributed")
    with dask_workers("local", 1, lambda _: None):
        client = distributed.default_client()
        addresses = [client.scheduler.address, *client.nthreads()]
        assert {address.partition(":")[0] for address in addresses} == {"tls"}
        assert client.cluster.security.require_encryption
        dashboard = Address(LOCALHOST, client.cluster.scheduler.http_server.port)
        request = b"GET /health HTTP/1.0\r\n\r\n"
        with as_other_user():
            assert response_of(dashboard, request) == b""
        assert response_of(dashboard, request).startswith(b"HTTP/1.1 200")
