"""The rows of the comparison. Each function injects faults, and yields what the programs see."""

import os
import signal
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from bench.api import UnsupportedError
from tools.network.backend import A_TO_B, B_TO_A, IDLE_S, NetworkBackend
from tools.network.probe import Probe

EVENT_S = 8.0
"""The wait for an expected event. It allows for a busy machine, but ends before Toxiproxy's keepalive at 15 s."""
LONG_SILENCE_S = 18.0
"""A wait that outlasts Toxiproxy's keepalive."""
PROXY_ACCEPTS = "the proxy accepts a connection before it has reached the server"
SKIPPED = "skipped"
HEARTBEATS = 60
MANY_CHUNKS = 400
"""26 MB, which is more than the sockets between the hosts hold."""

Steps = Callable[[NetworkBackend], Iterator[str]]


@dataclass(frozen=True)
class Observation:
    steps: Steps
    is_quick: bool
    """Whether it is a default test: it takes a few seconds, and a busy machine does not change its result."""
    difference: str
    """The reason why the bench differs from the kernel, if it does."""
    difference_without_interceptor: str
    """The same for the test's own client, whose syscalls the bench does not see."""

    def known_difference(self, path: str) -> str:
        return self.difference_without_interceptor if path == "client_address" else self.difference


OBSERVATIONS: dict[str, Observation] = {}


def observe(name: str, backend: NetworkBackend) -> str:
    """Run one observation in a new backend, and return its results."""
    with backend:
        backend.start("a")
        backend.start("b")
        try:
            return "; ".join(OBSERVATIONS[name].steps(backend))
        except UnsupportedError as error:
            return f"{SKIPPED} ({error})"


def row(
    name: str, *, quick: bool = False, differs: str = "", own_client: str | None = None
) -> Callable[[Steps], Steps]:
    """Register a function as an `Observation`. `own_client` replaces `differs` on the path `client_address`."""

    def register(steps: Steps) -> Steps:
        OBSERVATIONS[name] = Observation(steps, quick, differs, differs if own_client is None else own_client)
        return steps

    return register


def _share_of_heartbeats(count: int) -> str:
    words = {0: "none", HEARTBEATS: "all"}.get(count, "a few")
    return f"{words} ({count})"


# Cuts and power


@row("cut: blocking connect")
def blocking_connect(backend: NetworkBackend) -> Iterator[str]:
    backend.cut()
    yield backend.dial(None)


@row("cut: nonblocking connect; far accept", quick=True)
def nonblocking_connect(backend: NetworkBackend) -> Iterator[str]:
    backend.cut()
    yield backend.dial()
    yield backend.b.accept()


@row("cut: connect, then heal after 1.5 s", quick=True)
def connect_across_heal(backend: NetworkBackend) -> Iterator[str]:
    backend.cut()
    backend.dial(0)
    time.sleep(1.5)
    backend.heal()
    backend.a.finish_connect(EVENT_S)
    backend.a.send()
    backend.b.accept(EVENT_S)
    yield backend.b.receive(EVENT_S)


@row("cut: send; both ends read", quick=True)
def send_in_cut(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.cut()
    backend.a.send()
    yield backend.a.receive()
    yield backend.b.receive()


@row("cut: send without end", quick=True)
def flood_in_cut(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.cut()
    yield backend.a.flood()


@row("cut: keepalive of the client")
def client_keepalive(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.a.set_keepalive()
    backend.cut()
    yield backend.a.receive(EVENT_S)


@row("cut: keepalive of the server")
def server_keepalive(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.b.set_keepalive()
    backend.cut()
    yield backend.b.receive(EVENT_S)


@row("cut: TCP_USER_TIMEOUT of the client", quick=True)
def client_user_timeout(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.a.set_user_timeout()
    backend.cut()
    backend.a.send()
    yield backend.a.receive(EVENT_S)


@row("cut: TCP_USER_TIMEOUT of the server", quick=True)
def server_user_timeout(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.b.set_user_timeout()
    backend.cut()
    backend.b.send()
    yield backend.b.receive(EVENT_S)


@row("cut: the server sends without end")
def server_flood_in_cut(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.cut()
    yield backend.b.flood()
    yield backend.a.receive()


def _give_up_in_cut(backend: NetworkBackend, impatient: Probe, other: Probe) -> Iterator[str]:
    backend.establish()
    impatient.set_keepalive()
    backend.cut()
    yield impatient.receive(EVENT_S)
    backend.heal()
    yield other.receive()
    other.send()
    result = other.receive(EVENT_S)
    yield "ends" if result.startswith(("EOF", "ECONNRESET")) else result


@row("cut: the server gives up; heal; the client reads, then sends")
def server_gives_up(backend: NetworkBackend) -> Iterator[str]:
    return _give_up_in_cut(backend, backend.b, backend.a)


@row("cut: the client gives up; heal; the server reads, then sends")
def client_gives_up(backend: NetworkBackend) -> Iterator[str]:
    return _give_up_in_cut(backend, backend.a, backend.b)


@row("a->b cut: b's keepalive; a reads", differs="a close does not cross a link that is cut in either direction")
def server_keepalive_without_way_back(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.b.set_keepalive()
    backend.cut([A_TO_B])
    yield backend.b.receive(EVENT_S)
    result = backend.a.receive()
    yield "ends" if result.startswith(("EOF", "ECONNRESET")) else result


@row("cut: peer closes; then heal")
def close_in_cut(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.cut()
    backend.a.close()
    yield backend.b.receive()
    backend.heal()
    yield backend.b.receive(EVENT_S)


@row("cut: peer half-closes", quick=True)
def half_close_in_cut(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.cut()
    backend.a.half_close()
    yield backend.b.receive()


@row("cut: peer resets; then heal")
def reset_in_cut(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.cut()
    backend.a.reset()
    yield backend.b.receive()
    backend.heal()
    yield backend.b.receive(LONG_SILENCE_S)


@row("cut: peer resets, heal, keepalive", quick=True)
def keepalive_after_lost_reset(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.b.set_keepalive()
    backend.cut()
    backend.a.reset()
    backend.heal()
    yield backend.b.receive(EVENT_S)


@row("cut: server killed; then heal", quick=True)
def server_killed_in_cut(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.cut()
    backend.kill("b")
    yield backend.a.receive()
    backend.heal()
    yield backend.a.receive(EVENT_S)


@row("cut: client killed", quick=True)
def client_killed_in_cut(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.cut()
    backend.kill("a")
    yield backend.b.receive()


@row("cut: connect to a killed peer", quick=True)
def connect_to_killed_peer(backend: NetworkBackend) -> Iterator[str]:
    backend.kill("b")
    backend.cut()
    yield backend.dial()


@row("cut: power-loss, reboot, heal", quick=True)
def reboot_in_cut(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.cut()
    backend.power_loss("b")
    backend.start("b")
    backend.heal()
    yield backend.a.receive()


@row("heal: idle connection", quick=True)
def idle_across_heal(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.cut()
    time.sleep(1)
    backend.heal()
    yield backend.a.receive()


@row("heal: bytes sent in a cut of 0.1 s", quick=True)
def short_cut(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.cut()
    backend.a.send()
    time.sleep(0.1)
    backend.heal()
    yield backend.b.receive(EVENT_S)


@row("heal: bytes sent in a cut of 4 s")
def medium_cut(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.cut()
    backend.a.send()
    time.sleep(4)
    backend.heal()
    yield backend.b.receive(9)


@row("heal: bytes sent in a cut of 15 s")
def long_cut(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.cut()
    backend.a.send()
    time.sleep(15)
    backend.heal()
    yield backend.b.receive(20)


@row("heal: request that was sent and closed", quick=True)
def closed_request(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.cut()
    backend.a.send()
    backend.a.close()
    time.sleep(1)
    backend.heal()
    yield backend.b.receive(EVENT_S)


@row("heal: request on a connection begun and given up", quick=True)
def abandoned_connect(backend: NetworkBackend) -> Iterator[str]:
    backend.cut()
    if backend.dial(0.5) != "silence":
        backend.a.send()
    backend.a.close()
    backend.heal()
    is_accepted = backend.b.accept().startswith("accepted")
    yield backend.b.receive() if is_accepted else "nothing"


@row("b->a cut: a connects; b accepts", quick=True)
def connect_without_way_back(backend: NetworkBackend) -> Iterator[str]:
    backend.cut([B_TO_A])
    yield backend.dial()
    yield backend.b.accept()


@row("a->b cut: a connects; b accepts")
def connect_without_way_there(backend: NetworkBackend) -> Iterator[str]:
    backend.cut([A_TO_B])
    yield backend.dial()
    yield backend.b.accept()


@row("b->a cut: a sends 60 heartbeats in 3 s")
def client_heartbeats(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.cut([B_TO_A])
    backend.a.send(count=HEARTBEATS, pause_s=0.05)
    yield _share_of_heartbeats(backend.b.count_bytes())


@row("a->b cut: b sends 60 heartbeats in 3 s")
def server_heartbeats(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.cut([A_TO_B])
    backend.b.send(count=HEARTBEATS, pause_s=0.05)
    yield _share_of_heartbeats(backend.a.count_bytes())


@row("b->a cut: a's first message after 1 s", quick=True)
def first_message_without_way_back(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.cut([B_TO_A])
    time.sleep(1)
    backend.a.send()
    yield backend.b.receive(EVENT_S)


@row("b->a cut: a's keepalive")
def keepalive_without_way_back(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.a.set_keepalive()
    backend.cut([B_TO_A])
    yield backend.a.receive(EVENT_S)


@row("cut: paused server resumes; then heal")
def paused_behind_cut(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    pid = backend.b.pid()
    os.kill(pid, signal.SIGSTOP)
    backend.a.send()
    time.sleep(IDLE_S)
    backend.cut()
    backend.a.send()
    os.kill(pid, signal.SIGCONT)
    yield f"{backend.b.count_bytes()} byte"
    backend.heal()
    yield f"{backend.b.count_bytes(EVENT_S, 1)} byte"


@row("cut: megabytes are unread")
def unread_before_cut(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.a.begin_stream(MANY_CHUNKS)
    time.sleep(1)
    backend.cut()
    count = backend.b.count_bytes(1)
    yield f"{'under' if count < 1e6 else 'over'} 1 MB arrive ({count})"


@row("cut: restart, heal; old and new connection")
def restart_in_cut(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.cut()
    backend.kill("b")
    backend.start("b")
    backend.heal()
    backend.a.send()
    result = backend.a.receive(EVENT_S)
    yield "ends" if result.startswith(("EOF", "ECONNRESET")) else result
    yield backend.dial(EVENT_S)


@row("cut: 600 connections; then heal")
def many_connections(backend: NetworkBackend) -> Iterator[str]:
    backend.b.serve_echoes()
    count = backend.a.connect_many(*backend.addresses["b"], 600, EVENT_S)
    backend.cut()
    backend.a.send_on_all()
    yield f"{backend.b.echoed_bytes(1, 0.5)} requests"
    backend.heal()
    yield f"{backend.b.echoed_bytes(count, EVENT_S)} requests"


@row("cut: short connections while the link flaps")
def flapping(backend: NetworkBackend) -> Iterator[str]:
    backend.b.serve_echoes()
    results: set[str] = set()
    with ThreadPoolExecutor(1) as client:
        for _ in range(20):
            pings = client.submit(backend.a.ping, *backend.addresses["b"], 5, 0.15)
            backend.cut()  # On a busy machine, all five can finish before this takes effect.
            late_ping = client.submit(backend.a.ping, *backend.addresses["b"], 1, 0.15)
            time.sleep(0.2)
            backend.heal()
            results.update(pings.result(), late_ping.result())
    yield " and ".join(sorted(results))


@row("power-loss: client reads", quick=True)
def server_without_power(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.power_loss("b")
    yield backend.a.receive()


@row("power-loss: server reads", quick=True)
def client_without_power(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.power_loss("a")
    yield backend.b.receive()


@row("power-loss: connect", quick=True)
def connect_without_power(backend: NetworkBackend) -> Iterator[str]:
    backend.power_loss("b")
    yield backend.dial()


@row("power-loss: keepalive")
def keepalive_without_power(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.a.set_keepalive()
    backend.power_loss("b")
    yield backend.a.receive(EVENT_S)


@row("reboot: client only reads")
def read_from_rebooted_server(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.power_loss("b")
    backend.start("b")
    yield backend.a.receive(LONG_SILENCE_S)


@row("reboot: server only reads")
def read_from_rebooted_client(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.power_loss("a")
    backend.start("a")
    yield backend.b.receive(LONG_SILENCE_S)


@row("reboot: client sends", quick=True)
def send_after_reboot(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.power_loss("b")
    backend.start("b")
    backend.a.send()
    yield backend.a.receive(EVENT_S)


@row("reboot: keepalive")
def keepalive_after_reboot(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.a.set_keepalive()
    backend.power_loss("b")
    backend.start("b")
    yield backend.a.receive(EVENT_S)


# A full accept queue


def _fill_accept_queue(backend: NetworkBackend) -> int:
    """Make b a stuck server with room for three connections, and return how many of six attempts succeed."""
    backend.b.listen(2)
    return backend.a.connect_many(*backend.addresses["b"], 6, 0.5)


@row("full queue: six connects", own_client=PROXY_ACCEPTS)
def connects_to_full_queue(backend: NetworkBackend) -> Iterator[str]:
    yield f"{_fill_accept_queue(backend)} succeed"


@row("full queue: connect; the server wakes up", quick=True, own_client=PROXY_ACCEPTS)
def connect_until_there_is_room(backend: NetworkBackend) -> Iterator[str]:
    _fill_accept_queue(backend)
    yield backend.dial(0.5)
    backend.b.serve_echoes()
    yield backend.a.finish_connect(EVENT_S)


@row("full queue: the server wakes up in a cut", quick=True)
def full_queue_in_cut(backend: NetworkBackend) -> Iterator[str]:
    _fill_accept_queue(backend)
    backend.cut()
    backend.a.send_on_all()
    backend.b.serve_echoes()
    yield f"{backend.b.echoed_bytes(1, 3)} requests"
    yield f"{backend.a.count_readable()} responses"


# Other faults, and none


@row("reject (reset): connect", quick=True)
def connect_under_reset(backend: NetworkBackend) -> Iterator[str]:
    backend.cut(action="reject with tcp reset")
    yield backend.dial()


@row("reject (reset): idle; then send", differs="refuse closes idle connections at once")
def idle_under_reset(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.cut(action="reject with tcp reset")
    yield backend.a.receive()
    backend.a.send()
    yield backend.a.receive()


@row("reject (ICMP): connect")
def connect_under_icmp(backend: NetworkBackend) -> Iterator[str]:
    backend.cut(action="reject")
    yield backend.dial()


@row("reject (ICMP): send", differs="refuse closes open connections")
def send_under_icmp(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.cut(action="reject")
    backend.a.send()
    yield backend.a.receive()


@row("kill: read; connect", quick=True)
def killed_server(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.kill("b")
    yield backend.a.receive(EVENT_S)
    yield backend.dial()


@row("pause: keepalive; connect")
def paused_server(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.a.set_keepalive()
    os.kill(backend.b.pid(), signal.SIGSTOP)
    yield backend.a.receive(6)
    yield backend.dial()


@row("pause: send without end")
def flood_to_paused_server(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    os.kill(backend.b.pid(), signal.SIGSTOP)
    yield backend.a.flood()


@row("no fault: peer resets", differs="Toxiproxy passes an RST on as a FIN")
def plain_reset(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.b.reset()
    yield backend.a.receive()


@row("no fault: response after a half-close", differs="Toxiproxy closes both directions at the first FIN")
def response_after_half_close(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.a.send()
    backend.a.half_close()
    backend.b.count_bytes()
    backend.b.send()
    yield backend.a.receive()


@row("no fault: getpeername is the dialled address", differs="the peer is the proxy", own_client="")
def peer_address(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    yield str(tuple(backend.a.peer()) == backend.addresses["b"])


@row("no fault: the source is the client's host", differs="the peer is the proxy")
def source_address(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    yield str(backend.b.peer()[0] == backend.addresses["a"].host)


@row("no fault: the source is the client's port", differs="the peer is the proxy")
def source_port(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    yield str(backend.b.peer()[1] == backend.a.own_port())


@row(
    "no fault: connect leaves its address unchanged",
    differs="the interceptor writes the proxy's address there",
    own_client="",
)
def unchanged_sockaddr(backend: NetworkBackend) -> Iterator[str]:
    yield str(backend.a.keeps_sockaddr(*backend.addresses["b"]))


@row(
    "no fault: nonblocking connect to a closed port",
    differs="the interceptor refuses it at once",
    own_client=PROXY_ACCEPTS,
)
def connect_to_closed_port(backend: NetworkBackend) -> Iterator[str]:
    backend.b.close_port()
    yield backend.dial()


@row("no fault: connect just before and after listen", own_client=PROXY_ACCEPTS)
def connect_around_listen(backend: NetworkBackend) -> Iterator[str]:
    backend.b.close_port()
    yield backend.dial(None)
    backend.b.listen()
    yield backend.dial(None)
    yield backend.b.accept(EVENT_S)


@row("no fault: 500 short connections")
def short_connections(backend: NetworkBackend) -> Iterator[str]:
    backend.b.serve_echoes()
    yield " and ".join(backend.a.ping(*backend.addresses["b"], 500, EVENT_S))


@row("limit: ends in a cut, behind megabytes")
def limit_ends_in_cut(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.limit(100)
    backend.a.begin_stream(MANY_CHUNKS)
    with ThreadPoolExecutor(1) as receiver:
        result = receiver.submit(backend.b.check_stream, MANY_CHUNKS)
        time.sleep(1)
        backend.cut()
        backend.speed_up()
        time.sleep(6)
        backend.heal()
    yield result.result()


@row("delay 50 ms: a cut in the middle of megabytes")
def cut_of_delayed_stream(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.delay(0.05)
    chunks = 60
    backend.a.begin_stream(chunks)
    with ThreadPoolExecutor(1) as receiver:
        result = receiver.submit(backend.b.check_stream, chunks)
        backend.cut()
        time.sleep(1)
        backend.heal()
    yield result.result()


@row("delay 5 ms: ends while the receiver does not read")
def delay_ends_before_stuck_receiver(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.delay(0.005)
    backend.a.begin_stream(MANY_CHUNKS)
    time.sleep(2)
    backend.speed_up()
    time.sleep(6)
    yield backend.b.check_stream(MANY_CHUNKS)


@row("delay 200 ms: connect within 300 ms", differs="a toxic does not delay the handshake")
def delayed_connect(backend: NetworkBackend) -> Iterator[str]:
    backend.delay(0.2)
    yield backend.dial(0.3)


@row("delay 200 ms: one message", quick=True)
def delayed_message(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.delay(0.2)
    backend.a.send()
    yield backend.b.receive(EVENT_S)


@row("delay 200 ms: 4 MB", differs="a toxic does not delay acknowledgements")
def delayed_transfer(backend: NetworkBackend) -> Iterator[str]:
    backend.establish()
    backend.delay(0.2)
    size = 4_000_000
    began_s = time.monotonic()
    with ThreadPoolExecutor(1) as sender:
        sender.submit(backend.a.send, size=size)
        received = backend.b.count_bytes(EVENT_S, size)
    took_s = time.monotonic() - began_s
    speed = "slow start" if took_s > 1 else "one trip"
    yield f"{speed} ({took_s:.1f} s)" if received == size else "incomplete"
